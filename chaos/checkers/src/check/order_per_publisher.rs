//! First deliveries are in order, for each subscriber, publisher and topic (a publisher here has one QoS). At QoS 0
//! this holds for messages of one connection.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::excuses::{Excuse, Excuses};
use crate::history::{EventKind, History, Message};

pub(super) fn check(history: &History) -> Vec<String> {
    judge(history, &mut Excuses::default())
}

pub(super) fn judge(history: &History, excuses: &mut Excuses) -> Vec<String> {
    let mut seen = HashSet::new();
    let reconnects = Reconnects::of(history);
    let mut newest: HashMap<(u16, u16, u16), Message> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let EventKind::Delivered { subscriber, message, retained: false } = &event.kind else { continue };
        let facts = &history.subscribers[usize::from(*subscriber)];
        let publisher = &history.publishers[usize::from(message.publisher)];
        // Members of a group receive parts of a stream in parallel, so none of them sees an order. Each will belongs to
        // another connection, and connections are closed in any order.
        if facts.group.is_some() || publisher.will || !seen.insert((*subscriber, *message)) {
            continue;
        }
        let newest = newest.entry((*subscriber, message.publisher, message.topic)).or_insert(*message);
        if message.seq >= newest.seq {
            *newest = *message;
        } else if facts.clean && publisher.qos == 1 {
            // It may receive a message of QoS 1 for the first time when that is sent again.
            excuses.add(Excuse::CleanSubscriber);
        } else if let Some(excuse) = reconnects.excuse(history, *message, *newest) {
            excuses.add(excuse);
        } else {
            let when = event.at.as_secs_f64();
            broken.push(format!(
                "{} was delivered to {} at {when:.4} s, after #{}",
                history.describe(*message),
                facts.name,
                newest.seq
            ));
        }
    }
    broken
}

/// Times at which publishers of QoS 0 connected. Messages from before may still be on their way through the old node.
struct Reconnects<'a>(HashMap<&'a str, Vec<Duration>>);

impl<'a> Reconnects<'a> {
    fn of(history: &'a History) -> Self {
        let mut reconnects: HashMap<&str, Vec<Duration>> = HashMap::new();
        for event in &history.events {
            if let EventKind::Served { client, .. } = event.kind {
                let name = history.clients[usize::from(client)].as_str();
                reconnects.entry(name).or_default().push(event.at);
            }
        }
        Reconnects(reconnects)
    }

    /// Why the order of two messages is not promised, if it is not.
    fn excuse(&self, history: &History, earlier: Message, later: Message) -> Option<Excuse> {
        let first = history.sent(earlier)?;
        let last = history.sent(later)?;
        if history.disk_was_full(first) || history.disk_was_full(last) {
            return Some(Excuse::FullDisk);
        }
        let publisher = &history.publishers[usize::from(earlier.publisher)];
        // At QoS 0 only CONNECT is answered.
        let came = self.0.get(publisher.name.as_str()).filter(|_| publisher.qos == 0);
        came?.iter().any(|at| *at > first && *at <= last).then_some(Excuse::Qos0Reconnect)
    }
}
