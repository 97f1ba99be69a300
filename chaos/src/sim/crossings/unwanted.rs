//! No consumer gets a message that its publisher's role forbids, or a message of its own under No Local [MQTT-3.8.3-3].

use std::collections::HashMap;
use std::time::Duration;

use crate::sim::features::forbidden_topic;
use crate::sim::known_findings::{Finding, KnownFinding};
use crate::sim::ledger::{Condition, Ledger};
use holdfast_chaos_checkers::history::{EventKind, History, Message};

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    // By subscriber and topic: the time at which a will last arrived.
    let mut wills: HashMap<(u16, u16), Duration> = HashMap::new();
    for event in &history.events {
        let EventKind::Delivered { subscriber, message, retained } = event.kind else { continue };
        let name = &history.subscribers[usize::from(subscriber)].name;
        let publisher = &history.publishers[usize::from(message.publisher)];
        let describe = |why| format!("{} reached {name}, although {why}", history.describe(message));
        if publisher.will {
            wills.insert((subscriber, message.topic), event.at);
        } else if forbidden_topic(&publisher.name) == Some(&history.topics[usize::from(message.topic)]) {
            findings.push(Finding::unknown(describe("its topic is forbidden")));
        } else if publisher.name == *name && !retained {
            let will_arrived = wills.get(&(subscriber, message.topic)).copied();
            let is_repeat = may_follow_will(history, ledger, message, will_arrived, event.at);
            let kind = is_repeat.then_some(KnownFinding::RepeatIgnoresNoLocal);
            findings.push(Finding { witness: describe("it has No Local"), kind });
        }
    }
    findings
}

/// Whether a retained message has come back to its publisher behind a will on its topic.
fn may_follow_will(
    history: &History,
    ledger: &Ledger,
    message: Message,
    will_arrived: Option<Duration>,
    now: Duration,
) -> bool {
    let publisher = &history.publishers[usize::from(message.publisher)];
    let sent = history.sent(message).unwrap_or_default();
    // Without its role or its session, it may have missed the will.
    let conditions = [Condition::Slipped, Condition::Withdrawn, Condition::GivenUp];
    let may_have_missed_will =
        conditions.into_iter().any(|of| ledger.may_hold(&of(publisher.name.clone()), sent..now));
    publisher.retain
        && (will_arrived > Some(sent) || may_have_missed_will && has_will(history, message.topic))
}

fn has_will(history: &History, topic: u16) -> bool {
    history.events.iter().any(|event| {
        matches!(event.kind, EventKind::Sent(sent) if sent.topic == topic && history.publishers[usize::from(sent.publisher)].will)
    })
}
