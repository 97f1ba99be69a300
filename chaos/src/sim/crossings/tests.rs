//! The two checkers, on histories that are written by hand.

use std::time::Duration;

use super::{books_balance, heals};
use crate::sim::features::{OLD_DEVICE, PROBE_TOPICS};
use crate::sim::ledger::{Condition, Ledger, Retry, ShareStatus};
use holdfast_chaos_checkers::history::{Event, EventKind, History, Message, PublisherFacts, SubscriberFacts};

const MESSAGE: Message = Message { publisher: 0, topic: 0, seq: 1 };
const RULED: Message = Message { publisher: 1, topic: 1, seq: 1 };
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
    let topics = PROBE_TOPICS.map(str::to_owned).into();
    let mut history = History::new(topics, vec![publisher("device"), publisher(OLD_DEVICE)], vec![consumer]);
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
    let next = Message { seq: 2, ..MESSAGE };
    let mut history = history(None, &[MESSAGE, next]);
    deliver(&mut history, next);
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
    refused.rule_letters.insert(RULED);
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
fn under_a_policy_a_counted_drop_does_not_replace_the_dead_letter() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(withdrawn(), second(20));
    ledger.dropped.insert("not_authorized".to_owned(), 1);
    assert!(!balances(&history, &ledger));
    ledger.job_mut(SHARE, MESSAGE).dead_letters = 1;
    assert!(balances(&history, &ledger));
}

#[test]
fn without_a_policy_a_drop_needs_a_cause_and_a_count() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(Condition::NoPolicy(SHARE.to_owned()), second(0));
    ledger.dropped.insert("not_authorized".to_owned(), 1);
    assert!(!balances(&history, &ledger), "no member has lost its permission");
    ledger.begin(withdrawn(), second(20));
    assert!(balances(&history, &ledger));
    ledger.dropped.clear();
    assert!(!balances(&history, &ledger), "it is not counted");
}

#[test]
fn a_stored_retry_is_owed_anew_and_each_counted_dead_letter_has_to_arrive() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.job_mut(SHARE, MESSAGE).dead_letters = 1;
    ledger.job_mut(SHARE, MESSAGE).retry = Retry::Stored(second(20));
    assert!(!balances(&history, &ledger));
    ledger.job_mut(SHARE, MESSAGE).retry = Retry::Delivered;
    assert!(balances(&history, &ledger));
    ledger.shares.insert(SHARE.to_owned(), ShareStatus { unfinished: 0, dead_letters: 2 });
    assert!(!balances(&history, &ledger));
}

#[test]
fn a_rule_excuses_only_the_messages_that_were_published_under_it() {
    let history = history(None, &[RULED]);
    for condition in [Condition::Expiring, Condition::Dropping] {
        for (begin, is_excused) in [(5, true), (20, false)] {
            let mut ledger = Ledger::default();
            ledger.dropped.insert("topic_rule".to_owned(), 1);
            ledger.begin(condition.clone(), second(begin));
            assert_eq!(balances(&history, &ledger), is_excused, "{condition:?} from second {begin}");
        }
    }
}

#[test]
fn a_cluster_has_healed_if_all_probes_are_accepted_and_arrive_and_no_share_has_a_message_left() {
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
    ledger.shares.insert(SHARE.to_owned(), ShareStatus { unfinished: 1, dead_letters: 0 });
    assert!(heals::check(&history, &ledger)[0].contains("unfinished"));
}
