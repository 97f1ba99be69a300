//! When faults and actions have ended and the consumers read, every node accepts messages, and those reach every consumer.
//! A bridge gets rid of its queue without help.

use std::collections::HashSet;

use super::books_balance::owed;
use super::recipient::recipients;
use crate::sim::features::PROBE_TOPICS;
use crate::sim::ledger::{Ledger, StuckBridge};
use holdfast_chaos_checkers::history::{EventKind, History};

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<String> {
    let mut broken = refusing_nodes(history, ledger);
    let mut probes = owed(history, ledger);
    probes.retain(|owed| ledger.probes.contains(&owed.message.publisher));
    for recipient in recipients(history, ledger) {
        let mut wanted = probes.iter().map(|probe| probe.message).filter(|probe| recipient.reads(*probe));
        if let Some(missed) = wanted.find(|probe| !recipient.delivered.contains_key(probe)) {
            broken.push(format!(
                "after the faults, {} did not reach {}",
                history.describe(missed),
                recipient.name
            ));
        }
    }
    broken.extend(ledger.stuck_bridge.map(|StuckBridge { forbidden, behind }| {
        format!("{behind} allowed messages stay behind the forbidden {}", history.describe(forbidden))
    }));
    broken
}

/// Describes each probe for which a topic has taken no message.
pub(super) fn refusing_nodes(history: &History, ledger: &Ledger) -> Vec<String> {
    let acknowledged = history.events.iter().filter_map(|event| match event.kind {
        EventKind::Acked(message) => Some((message.publisher, &*history.topics[usize::from(message.topic)])),
        _ => None,
    });
    let acknowledged: HashSet<(u16, &str)> = acknowledged.collect();
    let refused = ledger.probes.iter().filter_map(|probe| {
        let topic = PROBE_TOPICS.into_iter().find(|topic| !acknowledged.contains(&(*probe, *topic)))?;
        Some(format!(
            "the node of {} accepts no message to {topic}",
            history.publishers[usize::from(*probe)].name
        ))
    });
    refused.collect()
}
