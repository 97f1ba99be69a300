//! The two checkers, on histories that are written by hand.

use std::time::Duration;

use super::known_findings::KnownFinding;
use super::{books_balance, heals};
use crate::sim::features::{DELAYER, OLD_DEVICE, PROBE_TOPICS, REFUSED_TOPIC};
use crate::sim::ledger::{Condition, Ledger, Retry};
use holdfast_chaos_checkers::history::{Event, EventKind, History, Message, PublisherFacts, SubscriberFacts};

const MESSAGE: Message = Message { publisher: 0, topic: 0, seq: 1 };
const RULED: Message = Message { publisher: 1, topic: 3, seq: 1 };
const DELAYED: Message = Message { publisher: 2, topic: 0, seq: 1 };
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

/// The kind of each finding of the books.
fn kinds(history: &History, ledger: &Ledger) -> Vec<Option<KnownFinding>> {
    books_balance::check(history, ledger).into_iter().map(|finding| finding.kind).collect()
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
fn a_slip_is_no_end_and_explains_only_the_loss_of_messages_that_waited_during_it() {
    let history = history(None, &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(slipped(), second(1));
    ledger.end(&slipped(), second(2));
    assert_eq!(kinds(&history, &ledger), [None]);
    ledger.begin(slipped(), second(20));
    assert_eq!(kinds(&history, &ledger), [Some(KnownFinding::SlipLosesBacklog)]);
}

#[test]
fn a_delayed_message_ends_with_the_permission_of_its_publisher_only_after_a_yes() {
    let history = history(None, &[DELAYED]);
    let mut ledger = Ledger::default();
    ledger.begin(Condition::Slipped(DELAYER.to_owned()), second(20));
    assert_eq!(kinds(&history, &ledger), [Some(KnownFinding::SlipLosesDelayed)]);
    ledger.begin(Condition::Withdrawn(DELAYER.to_owned()), second(20));
    assert!(balances(&history, &ledger));
}

#[test]
fn under_a_policy_neither_a_refusal_nor_a_lost_permission_replaces_the_dead_letter() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(withdrawn(), second(20));
    ledger.begin(slipped(), second(20));
    ledger.job_mut(SHARE, MESSAGE).is_refused = true;
    assert_eq!(kinds(&history, &ledger), [None]);
    ledger.job_mut(SHARE, MESSAGE).dead_letters = 1;
    assert!(balances(&history, &ledger));
}

#[test]
fn without_a_policy_a_refusal_is_a_delivery_and_a_drop_for_a_slip_is_a_known_finding() {
    let history = history(Some(SHARE), &[MESSAGE]);
    let mut ledger = Ledger::default();
    ledger.begin(Condition::NoPolicy(SHARE.to_owned()), second(0));
    assert_eq!(kinds(&history, &ledger), [None]);
    ledger.begin(slipped(), second(20));
    assert_eq!(kinds(&history, &ledger), [Some(KnownFinding::ShareDropsDenied)]);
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
    assert!(heals::check(&refusing, &ledger)[0].witness.contains("accepts no message"));
    let mut history = history(Some(SHARE), &probes);
    assert!(heals::check(&history, &ledger)[0].witness.contains("did not reach"));
    probes.iter().for_each(|probe| deliver(&mut history, *probe));
    assert!(heals::check(&history, &ledger).is_empty());
}
