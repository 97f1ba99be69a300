//! Each acknowledged message and each due will has one of the four [ends](super::recipient::End) for each recipient that is entitled
//! to it. That a node has counted a drop is no end.

use std::collections::HashSet;

use super::recipient::{Owed, recipients};
use crate::sim::features::ERASER;
use crate::sim::ledger::Ledger;
use holdfast_chaos_checkers::history::{EventKind, History, Message, OrderEvent};

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<String> {
    let mut findings = Vec::new();
    let recipients = recipients(history, ledger);
    let repeated = repeated(history);
    for owed in owed(history, ledger) {
        let describe = || history.describe(owed.message);
        for recipient in recipients.iter().filter(|recipient| recipient.reads(owed.message)) {
            let name = recipient.name;
            if let Some(other_end) = recipient.second_end(owed, repeated.contains(&owed.message)) {
                findings.push(format!("{} reached {name}, although {other_end}", describe()));
            } else if recipient.end(owed).is_none() {
                findings.push(format!("{} never reached {name}, and is no dead letter", describe()));
            }
        }
    }
    findings
}

/// The messages that were acknowledged, and the wills that became due, after all consumers had subscribed. A consumer
/// cannot tell the deletions of retained messages apart, so those are left out.
pub(super) fn owed(history: &History, ledger: &Ledger) -> Vec<Owed> {
    let events = history.events.iter().filter(|event| event.at >= ledger.began);
    let owed = events.filter_map(|event| {
        let (EventKind::Acked(message) | EventKind::WillDue(message)) = event.kind else { return None };
        Some(Owed { message, sent: history.sent(message)?, acknowledged: event.at })
    });
    owed.filter(|owed| history.publishers[usize::from(owed.message.publisher)].name != ERASER).collect()
}

/// The messages that their publishers have sent more than once.
pub(super) fn repeated(history: &History) -> HashSet<Message> {
    let mut sent = HashSet::new();
    let published = history.events.iter().filter_map(|event| match event.kind {
        EventKind::Order(OrderEvent::Published { message, .. }) => Some(message),
        _ => None,
    });
    published.filter(|message| !sent.insert(*message)).collect()
}
