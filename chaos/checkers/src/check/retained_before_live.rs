//! A new subscription gets each topic that was acknowledged before its SUBSCRIBE as retained, before any live message. At QoS 2,
//! where nothing is published twice, the values of a topic only rise.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{EventKind, History, Message};

/// Live messages wait for 5 s by the clock of the node.
const HOLD: Duration = Duration::from_secs(4);
/// No log is cut before this age.
const RETENTION_MIN: Duration = Duration::from_secs(1);

/// What a subscription has got.
#[derive(Default)]
struct Subscription {
    last: BTreeMap<u16, Message>,
    first_live: Option<Duration>,
}

pub(super) fn check(history: &History) -> Vec<String> {
    let mut acked: BTreeMap<u16, Vec<(Duration, Message)>> = BTreeMap::new();
    let mut sent: BTreeMap<u16, u64> = BTreeMap::new();
    let mut subscriptions: BTreeMap<Duration, Subscription> = BTreeMap::new();
    let mut broken = Vec::new();
    let publisher = |message: Message| &history.publishers[usize::from(message.publisher)];
    for event in &history.events {
        let (message, asked, is_live) = match event.kind {
            EventKind::RetainedSeen { message, asked } => (message, asked, false),
            EventKind::LiveSeen { message, asked } => (message, asked, true),
            EventKind::Sent(message) if publisher(message).retain => {
                let last = sent.entry(message.topic).or_default();
                *last = message.seq.max(*last);
                continue;
            }
            EventKind::Acked(message) if publisher(message).retain => {
                acked.entry(message.topic).or_default().push((event.at, message));
                continue;
            }
            _ => continue,
        };
        let subscription = subscriptions.entry(asked).or_default();
        let mut report = |message, fault| {
            broken.push(format!(
                "{}, {fault}, for the SUBSCRIBE at {:.6} s",
                history.describe(message),
                asked.as_secs_f64()
            ));
        };
        if is_live && subscription.first_live.is_none() && event.at < asked + HOLD {
            let missing = acked.iter().filter(|(topic, _)| !subscription.last.contains_key(topic));
            for (_, before) in missing.filter_map(|(_, all)| all.iter().rfind(|(at, _)| *at < asked)) {
                // A replaced value needs the log, and a replica that has seen the replacement.
                let is_in_log = history.nodes <= 1
                    && history.sent(*before).is_some_and(|at| event.at < at + RETENTION_MIN);
                if is_in_log || sent.get(&before.topic) == Some(&before.seq) {
                    report(*before, "was not retained before the first live message");
                }
            }
        }
        subscription.first_live = subscription.first_live.or(is_live.then_some(event.at));
        if !is_live && subscription.first_live.is_some_and(|at| at < asked + HOLD) {
            report(message, "came as retained after a live message");
        }
        let last =
            subscription.last.insert(message.topic, message).filter(|_| subscription.first_live.is_some());
        if publisher(message).qos == 2
            && last
                .is_some_and(|last| last.seq >= message.seq && !history.disk_was_full_for(&[last, message]))
        {
            report(message, "is not newer than the value before it");
        }
    }
    broken
}
