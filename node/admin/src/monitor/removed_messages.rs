//! The event of undelivered messages that retention has removed.

use holdfast_node_api::format::{counted, listed};
use holdfast_node_channel::cleaning::{HOLDERS_MAX, LossCause, LossPeriod};
use serde::{Deserialize, Serialize};

/// The losses of one period in the partitions that a node led.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RemovedMessages {
    node: u64,
    /// Start of the period, ms since 1970.
    since: u64,
    pub(crate) cause: LossCause,
    messages: u64,
    /// The sessions and shared subscriptions that lost most. Empty: they are not known.
    pub(crate) sessions: Vec<String>,
    /// The first of them, if it is a session.
    pub(crate) client_id: Option<String>,
    /// Whether `messages` may be wrong. Each leader counts what it drops, and may fail or report later than the others.
    #[serde(default)]
    is_estimate: bool,
}

impl RemovedMessages {
    pub(super) fn new(node: u64, has_peers: bool, LossPeriod { from, total, .. }: &LossPeriod) -> Self {
        Self {
            node,
            since: *from,
            is_estimate: has_peers && total.cause == LossCause::DropOldest,
            cause: total.cause,
            messages: total.messages,
            sessions: total.holders.iter().map(|holder| holder.name.clone()).collect(),
            client_id: total
                .holders
                .first()
                .filter(|holder| !holder.is_shared)
                .map(|holder| holder.name.clone()),
        }
    }

    /// Whether both describe one period. Then the greater one is the later description.
    pub(super) fn has_period_of(&self, other: &Self) -> bool {
        (self.node, self.since, self.cause) == (other.node, other.since, other.cause)
    }

    /// Whether both have one cause, and both counts are exact or both are upper bounds.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.cause == other.cause && self.sessions.is_empty() == other.sessions.is_empty()
    }

    /// Adds the losses of another period or leader. The sessions of the larger loss come first.
    pub(super) fn add(&mut self, other: &Self) {
        let mut other = other.clone();
        if other.messages > self.messages {
            std::mem::swap(self, &mut other);
        }
        self.messages += other.messages;
        self.is_estimate |= other.is_estimate;
        other.sessions.retain(|name| !self.sessions.contains(name));
        self.sessions.extend(other.sessions);
    }

    pub(crate) fn sentence(&self) -> String {
        let about = if self.is_estimate && !self.sessions.is_empty() { "About " } else { "" };
        let messages = format!("{about}{}", counted(self.messages, "undelivered message"));
        let subject = match self.sessions.len() {
            0 => format!("Up to {messages}"),
            HOLDERS_MAX.. => format!("{messages} for {} and others", self.sessions[0]),
            _ => format!("{messages} for {}", listed(&self.sessions)),
        };
        let verb = if self.messages == 1 { "was" } else { "were" };
        format!("{subject} {verb} removed by retention: {}.", self.cause.reason())
    }
}
