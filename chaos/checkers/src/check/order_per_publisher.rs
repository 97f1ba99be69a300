//! First deliveries are in order, for each subscriber, publisher and topic (a publisher here has one QoS). At QoS 0
//! this holds for messages of one connection.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use crate::history::{EventKind, History, Message};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut seen = HashSet::new();
    let reconnects = Reconnects::of(history);
    let mut newest: HashMap<(u16, u16, u16), Message> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let EventKind::Delivered { subscriber, message, retained: false } = &event.kind else { continue };
        let facts = &history.subscribers[usize::from(*subscriber)];
        // Members of a group receive parts of a stream in parallel, so none of them sees an order. A clean subscriber
        // may receive a message of QoS 1 for the first time when it is sent again.
        let publisher = &history.publishers[usize::from(message.publisher)];
        let late = facts.clean && publisher.qos == 1;
        // Each will belongs to another connection, and connections are closed in any order.
        if facts.group.is_some() || publisher.will || late || !seen.insert((*subscriber, *message)) {
            continue;
        }
        let newest = newest.entry((*subscriber, message.publisher, message.topic)).or_insert(*message);
        if message.seq < newest.seq && !reconnects.may_be_reordered(history, *message, *newest) {
            let when = event.at.as_secs_f64();
            broken.push(format!(
                "{} was delivered to {} at {when:.4} s, after #{}",
                history.describe(*message),
                facts.name,
                newest.seq
            ));
        } else {
            *newest = (*newest).max(*message);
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

    /// Whether the order of two messages is not promised.
    fn may_be_reordered(&self, history: &History, earlier: Message, later: Message) -> bool {
        let (Some(first), Some(last)) = (history.sent(earlier), history.sent(later)) else { return false };
        if history.disk_was_full(first) || history.disk_was_full(last) {
            return true;
        }
        let publisher = &history.publishers[usize::from(earlier.publisher)];
        // At QoS 0 only CONNECT is answered.
        let came = self.0.get(publisher.name.as_str()).filter(|_| publisher.qos == 0);
        came.is_some_and(|came| came.iter().any(|at| *at > first && *at <= last))
    }
}
