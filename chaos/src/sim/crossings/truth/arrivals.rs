//! What the receivers have got in a round without faults.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_chaos_checkers::history::{EventKind, History, Message};

use crate::sim::features::{may_delay, message_expiry};
use crate::sim::ledger::{Arrival, Ledger};

/// A round that has just ended.
pub(super) struct Round<'a> {
    pub(super) history: &'a History,
    pub(super) ledger: &'a Ledger,
    /// The time at which the receivers had left.
    pub(super) began: Duration,
    /// The time at which they returned.
    pub(super) returned: Duration,
}

impl Round<'_> {
    /// Whether a connection has ended, as by a late reshape. What it had not acknowledged comes again.
    pub(super) fn is_disturbed(&self) -> bool {
        self.events().any(|kind| matches!(kind, EventKind::Closed { .. } | EventKind::Killed(_)))
    }

    fn events(&self) -> impl Iterator<Item = &EventKind> {
        self.history.events.iter().rev().take_while(|event| event.at >= self.began).map(|event| &event.kind)
    }

    fn arrivals(&self) -> impl Iterator<Item = &Arrival> {
        self.ledger.arrivals.iter().filter(|arrival| arrival.at >= self.began)
    }

    /// What a receiver has got after its return.
    pub(super) fn backlog_of<'a>(&'a self, receiver: &'a str) -> impl Iterator<Item = &'a Arrival> {
        self.arrivals().filter(move |arrival| arrival.receiver == receiver && arrival.at >= self.returned)
    }

    /// Whether a message was published before this round, and has been a dead letter of the receiver.
    pub(super) fn is_retry(&self, receiver: &str, message: Message) -> bool {
        let is_letter = self.ledger.job(receiver, message).is_some_and(|job| job.dead_letters > 0);
        is_letter && self.events().all(|kind| *kind != EventKind::Sent(message))
    }

    /// The messages of this round for a receiver that have expired before its return.
    pub(super) fn expired_for(&self, receiver: &str) -> usize {
        let members = (0u16..).zip(&self.history.subscribers);
        let mut members =
            members.filter(|(_, facts)| facts.group.as_ref().unwrap_or(&facts.name) == receiver);
        let Some((member, _)) = members.next() else { return 0 };
        let has_expired = |message: &Message| {
            message_expiry(&self.history.publishers[usize::from(message.publisher)].name).is_some()
                && self.history.is_subscribed(member, message.topic)
                && self.backlog_of(receiver).all(|arrival| arrival.message != Some(*message))
        };
        self.events().filter(|kind| matches!(kind, EventKind::Acked(message) if has_expired(message))).count()
    }

    /// The last message of this round on a topic, if its publisher saw that no other one can be stored behind it.
    pub(super) fn last_on(history: &History, topic: u16, since: Duration) -> Option<Message> {
        let events = history.events.iter().rev().take_while(|event| event.at >= since);
        let mut on_topic = events.filter_map(|event| match event.kind {
            EventKind::Sent(message) | EventKind::Acked(message) if message.topic == topic => {
                Some((message, event))
            }
            _ => None,
        });
        let is_plain = |message: Message| !may_delay(&history.publishers[usize::from(message.publisher)]);
        let (last, acknowledged) = on_topic.next()?;
        let (before, _) = on_topic.next()?;
        let is_alone = acknowledged.kind == EventKind::Acked(last) && before == last;
        (is_alone && is_plain(last) && on_topic.all(|(message, _)| is_plain(message))).then_some(last)
    }

    /// The messages that have reached a receiver more often than they were published or retried.
    pub(super) fn find_repeats(&self) -> Vec<String> {
        let mut counts: BTreeMap<(&str, Message), u64> = BTreeMap::new();
        for arrival in self.arrivals() {
            if let Some(message) = arrival.message {
                *counts.entry((&arrival.receiver, message)).or_default() += 1;
            }
        }
        let judge = |((receiver, message), count): ((&str, Message), u64)| {
            let letters = self.ledger.job(receiver, message).map_or(0, |job| job.dead_letters);
            let described = self.history.describe(message);
            (count > letters.max(1))
                .then(|| format!("{described} reached {receiver} {count} times without a fault"))
        };
        counts.into_iter().filter_map(judge).collect()
    }
}
