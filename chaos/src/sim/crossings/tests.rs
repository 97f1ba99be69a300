//! The oracles, on histories that are written by hand.

use std::time::Duration;

use super::{books_balance, heals, planned_move, retained_state, unwanted};
use crate::sim::consumer::INTEGRATION;
use crate::sim::features::{BRIDGE, CAMERA, ERASER, PRIVATE_TOPIC, SENSOR, SMALL};
use crate::sim::features::{DELAYER, OLD_DEVICE, PROBE_TOPICS, REFUSED_TOPIC};
use crate::sim::ledger::{Condition, Ledger, Retry};
use holdfast_chaos_checkers::history::{Event, EventKind, History, Message, PublisherFacts, SubscriberFacts};

const MESSAGE: Message = Message { publisher: 0, topic: 0, seq: 1 };
const RULED: Message = Message { publisher: 1, topic: 3, seq: 1 };
const DELAYED: Message = Message { publisher: 2, topic: 0, seq: 1 };
const NEXT: Message = Message { seq: 2, ..MESSAGE };
const WILL: Message = DELAYED;
const SHARE: &str = "jobs";

/// One consumer of everything at QoS 2. These messages are sent and acknowledged, from second 10 on.
fn history(share: Option<&str>, acknowledged: &[Message]) -> History {
    let publisher = |name: &str| PublisherFacts { name: name.to_owned(), qos: 2, retain: false, will: false };
    let consumer = SubscriberFacts {
        name: "consumer".to_owned(),
        filters: vec!["#".to_owned()],
        qos: 2,
        group: share.map(str::to_owned),
        clean: false,
    };
    let topics = PROBE_TOPICS.into_iter().chain([REFUSED_TOPIC]).map(str::to_owned).collect();
    let publishers = ["device", OLD_DEVICE, DELAYER].map(publisher).into();
    let mut history = History::new(topics, publishers, vec![consumer]);
    for message in acknowledged {
        add(&mut history, EventKind::Sent(*message));
        add(&mut history, EventKind::Acked(*message));
    }
    history
}

fn add(history: &mut History, kind: EventKind) {
    history.events.push(Event { at: second(10 + history.events.len() as u64), kind });
}

fn deliver(history: &mut History, message: Message) {
    add(history, EventKind::Delivered { subscriber: 0, message, retained: false });
}

fn second(number: u64) -> Duration {
    Duration::from_secs(number)
}

fn withdrawn() -> Condition {
    Condition::Withdrawn("consumer".to_owned())
}

fn slipped() -> Condition {
    Condition::Slipped("consumer".to_owned())
}

/// Makes the first two publishers retain their messages, and the third one a retained will.
fn retaining(mut history: History) -> History {
    history.publishers.iter_mut().for_each(|publisher| publisher.retain = true);
    history.publishers[2] = PublisherFacts { name: "lamp".to_owned(), qos: 2, retain: true, will: true };
    history
}

/// Whether a new subscriber may read this value.
fn may_read(history: &History, ledger: &Ledger, value: Option<Message>) -> bool {
    let mut history = history.clone();
    value.into_iter().for_each(|message| add(&mut history, EventKind::RetainedRead(message)));
    retained_state::check(&history, ledger).is_empty()
}

fn balances(history: &History, ledger: &Ledger) -> bool {
    books_balance::check(history, ledger).is_empty()
}

#[test]
fn a_subscriber_is_owed_a_message_unless_its_role_is_withdrawn_after_it_was_sent() {
    let mut history = history(None, &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(withdrawn(), second(1));
    ledger.end(&withdrawn(), second(2));
    assert!(!balances(&history, &ledger));
    ledger.begin(withdrawn(), second(20));
    assert!(balances(&history, &ledger));
    deliver(&mut history, MESSAGE);
    assert!(balances(&history, &Ledger::default()));
}

#[test]
fn a_change_is_no_reason_for_a_gap_that_the_subscriber_had_passed_before() {
    let mut history = history(None, &[MESSAGE, NEXT]);
    deliver(&mut history, NEXT);
    for condition in [withdrawn(), Condition::GivenUp("consumer".to_owned())] {
        for (begin, is_excused) in [(Duration::from_millis(10_500), true), (second(20), false)] {
            let mut ledger = Ledger::default();
            ledger.begin(condition.clone(), begin);
            assert_eq!(balances(&history, &ledger), is_excused, "{condition:?} from {begin:?}");
        }
    }
}

#[test]
fn a_message_that_was_given_up_or_refused_by_a_rule_must_not_arrive() {
    let mut history = history(None, &[RULED]);
    let mut forgotten = Ledger::default();
    forgotten.begin(Condition::GivenUp("consumer".to_owned()), Duration::from_millis(11_500));
    let mut refused = Ledger::default();
    refused.refusal_letters.insert(RULED);
    assert!(balances(&history, &forgotten) && balances(&history, &refused));
    deliver(&mut history, RULED);
    assert!(!balances(&history, &forgotten) && !balances(&history, &refused));
}

#[test]
fn a_reset_gives_up_no_message_that_is_sent_after_its_confirmation() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let reset = Condition::GivenUp(SHARE.to_owned());
    let mut ledger = Ledger::default();
    ledger.begin(reset.clone(), second(1));
    assert!(balances(&history, &ledger));
    ledger.end(&reset, second(2));
    assert!(!balances(&history, &ledger));
}

#[test]
fn a_slip_is_no_end_for_a_durable_session() {
    let history = history(None, &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(slipped(), second(1));
    assert!(!balances(&history, &ledger));
    let ended = Condition::SessionEnded("consumer".to_owned());
    ledger.begin(ended.clone(), second(2));
    ledger.end(&ended, second(3));
    assert!(balances(&history, &ledger));
}

#[test]
fn an_integration_may_drop_without_a_yes_only_what_comes_after_the_question() {
    for (message, asked, may_drop) in [(MESSAGE, 5, true), (MESSAGE, 20, false), (DELAYED, 20, true)] {
        let mut history = history(None, &[message]);
        history.subscribers[0].name = INTEGRATION.to_owned();
        let mut ledger = Ledger::default();
        ledger.begin(Condition::Asked(INTEGRATION.to_owned()), second(asked));
        ledger.begin(Condition::Slipped(INTEGRATION.to_owned()), second(21));
        assert_eq!(balances(&history, &ledger), may_drop, "{message:?}, asked at second {asked}");
    }
}

#[test]
fn a_delayed_message_ends_with_the_permission_of_its_publisher_only_after_a_yes() {
    let history = history(None, &[DELAYED]);
    let mut ledger = Ledger::default();
    ledger.begin(Condition::Slipped(DELAYER.to_owned()), second(20));
    assert!(!balances(&history, &ledger));
    ledger.begin(Condition::Withdrawn(DELAYER.to_owned()), second(20));
    assert!(balances(&history, &ledger));
}

#[test]
fn a_delayed_message_that_has_reached_one_subscriber_is_owed_to_all() {
    let mut history = history(None, &[DELAYED]);
    history.subscribers.push(SubscriberFacts { name: "other".to_owned(), ..history.subscribers[0].clone() });
    let mut ledger = Ledger::default();
    ledger.begin(Condition::Withdrawn(DELAYER.to_owned()), second(20));
    assert!(balances(&history, &ledger));
    deliver(&mut history, DELAYED);
    assert!(!balances(&history, &ledger));
}

#[test]
fn under_a_policy_neither_a_refusal_nor_a_lost_permission_replaces_the_dead_letter() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(withdrawn(), second(20));
    ledger.begin(slipped(), second(20));
    ledger.job_mut(SHARE, MESSAGE).is_refused = true;
    assert!(!balances(&history, &ledger));
    ledger.job_mut(SHARE, MESSAGE).dead_letters = 1;
    assert!(balances(&history, &ledger));
}

#[test]
fn without_a_policy_a_refusal_is_a_delivery_and_a_slip_is_no_end() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(Condition::NoPolicy(SHARE.to_owned()), second(0));
    assert!(!balances(&history, &ledger));
    ledger.begin(slipped(), second(20));
    ledger.begin(withdrawn(), second(20));
    assert!(!balances(&history, &ledger));
    ledger.job_mut(SHARE, MESSAGE).is_refused = true;
    assert!(balances(&history, &ledger));
}

#[test]
fn a_stored_retry_is_owed_anew() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.job_mut(SHARE, MESSAGE).dead_letters = 1;
    ledger.job_mut(SHARE, MESSAGE).retry = Retry::Stored(second(20));
    assert!(!balances(&history, &ledger));
    ledger.job_mut(SHARE, MESSAGE).retry = Retry::Delivered;
    assert!(balances(&history, &ledger));
}

#[test]
fn a_rule_excuses_only_the_messages_that_were_published_under_it() {
    let history = history(None, &[RULED]);
    for condition in [Condition::Expiring, Condition::Dropping] {
        for (begin, is_excused) in [(5, true), (20, false)] {
            let mut ledger = Ledger::default();
            ledger.begin(condition.clone(), second(begin));
            assert_eq!(balances(&history, &ledger), is_excused, "{condition:?} from second {begin}");
        }
    }
}

#[test]
fn a_cluster_has_healed_if_all_probes_are_accepted_and_arrive() {
    let probes = [0, 1, 2].map(|topic| Message { topic, ..MESSAGE });
    let mut ledger = Ledger::default();
    ledger.probes.push(0);
    let mut refusing = history(Some(SHARE), &probes[..2]);
    probes[..2].iter().for_each(|probe| deliver(&mut refusing, *probe));
    assert!(heals::check(&refusing, &ledger)[0].contains("accepts no message"));
    let mut history = history(Some(SHARE), &probes);
    assert!(heals::check(&history, &ledger)[0].contains("did not reach"));
    probes.iter().for_each(|probe| deliver(&mut history, *probe));
    assert!(heals::check(&history, &ledger).is_empty());
}

#[test]
fn a_message_expires_only_if_it_may_have_waited_for_its_interval() {
    for (passed, has_expired) in [(11_500, false), (14_000, true)] {
        let mut history = history(None, &[MESSAGE, NEXT]);
        history.publishers[0].name = SENSOR.to_owned();
        deliver(&mut history, NEXT);
        history.events[4].at = Duration::from_millis(passed);
        assert_eq!(balances(&history, &Ledger::default()), has_expired, "passed at {passed} ms");
    }
}

#[test]
fn a_message_that_is_too_large_is_delivered_to_a_subscriber_but_not_to_a_share() {
    let mut ledger = Ledger::default();
    let [plain, shared] = [None, Some(SHARE)].map(|share| {
        let mut history = history(share, &[MESSAGE]);
        history.publishers[0].name = CAMERA.to_owned();
        history.subscribers[0].name = format!("{SMALL}consumer");
        history
    });
    assert!(balances(&plain, &ledger));
    assert!(!balances(&shared, &ledger), "it is a dead letter");
    ledger.begin(Condition::NoPolicy(SHARE.to_owned()), second(0));
    assert!(!balances(&shared, &ledger));
}

#[test]
fn a_session_without_an_expiry_is_owed_its_backlog_until_its_connection_ends() {
    let history = history(None, &[MESSAGE]);
    let mut ledger = Ledger::default();
    assert!(!balances(&history, &ledger));
    ledger.begin(Condition::SessionEnded("consumer".to_owned()), second(30));
    assert!(balances(&history, &ledger));
}

#[test]
fn a_topic_retains_its_last_acknowledged_write_or_one_that_overlaps_it() {
    let ledger = Ledger::default();
    let mut history = retaining(history(None, &[MESSAGE, NEXT]));
    assert!(may_read(&history, &ledger, Some(NEXT)));
    assert!(!may_read(&history, &ledger, Some(MESSAGE)));
    assert!(!may_read(&history, &ledger, None));
    let deletion = Message { publisher: 1, ..MESSAGE };
    history.publishers[1].name = ERASER.to_owned();
    add(&mut history, EventKind::Sent(deletion));
    assert!(may_read(&history, &ledger, Some(NEXT)));
    assert!(may_read(&history, &ledger, None));
    add(&mut history, EventKind::Acked(deletion));
    assert!(!may_read(&history, &ledger, Some(NEXT)));
}

#[test]
fn a_message_is_no_write_while_it_is_a_dead_letter_of_a_rule() {
    let history = retaining(history(None, &[MESSAGE, NEXT]));
    let mut ledger = Ledger::default();
    ledger.refusal_letters.insert(NEXT);
    assert!(may_read(&history, &ledger, Some(MESSAGE)));
    assert!(!may_read(&history, &ledger, Some(NEXT)));
}

#[test]
fn a_timely_will_replaces_what_another_client_has_published_during_its_connection() {
    let mut history = retaining(history(None, &[MESSAGE]));
    add(&mut history, EventKind::Sent(WILL));
    add(&mut history, EventKind::Connected { client: "lamp".to_owned(), session_present: false });
    add(&mut history, EventKind::Sent(NEXT));
    add(&mut history, EventKind::Acked(NEXT));
    let mut ledger = Ledger::default();
    assert!(!may_read(&history, &ledger, Some(WILL)), "it is not due");
    add(&mut history, EventKind::WillDue(WILL));
    assert!(may_read(&history, &ledger, Some(NEXT)), "a fault may have made it late");
    ledger.timely_wills.insert(WILL);
    assert!(may_read(&history, &ledger, Some(WILL)));
    assert!(!may_read(&history, &ledger, Some(NEXT)));
    assert!(!may_read(&history, &ledger, Some(MESSAGE)));
}

#[test]
fn an_own_message_is_unwanted_also_behind_a_will_and_so_is_a_forbidden_one() {
    let ledger = Ledger::default();
    let mut history = retaining(history(None, &[MESSAGE]));
    history.publishers[0].name = "consumer".to_owned();
    assert!(balances(&history, &ledger));
    for message in [MESSAGE, WILL, MESSAGE] {
        deliver(&mut history, message);
    }
    assert_eq!(unwanted::check(&history).len(), 2);
    history.publishers[0].name = BRIDGE.to_owned();
    assert_eq!(unwanted::check(&history).len(), 0);
    history.topics[0] = PRIVATE_TOPIC.to_owned();
    assert_eq!(unwanted::check(&history).len(), 2);
}

#[test]
fn a_duplicate_in_a_planned_move_is_a_violation() {
    for share in [None, Some(SHARE)] {
        let mut history = history(share, &[MESSAGE]);
        deliver(&mut history, MESSAGE);
        deliver(&mut history, MESSAGE);
        let mut ledger = Ledger::default();
        assert!(planned_move::check(&history, &ledger).is_empty());
        ledger.planned_move = second(0)..second(20);
        assert_eq!(planned_move::check(&history, &ledger).len(), 1);
    }
}
