//! First deliveries keep the order of their connection, whatever their topics and QoS, and the will comes last, but before
//! the messages of the client's next connection. The retained
//! messages of one topic keep their stored order, also where that inverts a connection.

use std::collections::{HashMap, HashSet};

use super::excuses::Excuses;
use super::order_facts::OrderFacts;
use crate::history::{EventKind, History, Message, OrderEvent};

pub(super) fn check(history: &History) -> Vec<String> {
    judge(history, &mut Excuses::default())
}

pub(super) fn judge(history: &History, excuses: &mut Excuses) -> Vec<String> {
    let facts = OrderFacts::of(history);
    let subscribers = (0u16..).zip(&history.subscribers).filter(|(_, subscriber)| subscriber.group.is_none());
    let inversions = subscribers.flat_map(|(index, _)| {
        let of_connections = facts.inversions(history, &[index], |_| true, |_| None, excuses);
        of_connections.into_iter().chain(facts.overtaken_wills(history, index, excuses))
    });
    inversions.map(|pair| pair.describe(history)).chain(retained_inversions(history, &facts)).collect()
}

fn retained_inversions(history: &History, facts: &OrderFacts) -> Vec<String> {
    let mut positions = HashMap::new();
    for (position, event) in history.events.iter().enumerate() {
        // A message that was sent twice may have two places in the log.
        if let EventKind::Order(OrderEvent::Stored { message, retain: true }) = event.kind
            && !facts.is_repeated(message)
        {
            positions.insert(message, position);
        }
    }
    let mut seen = HashSet::new();
    let mut newest: HashMap<(u16, u16), Message> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let EventKind::Delivered { subscriber, message, retained: false } = event.kind else { continue };
        let receiver = &history.subscribers[usize::from(subscriber)];
        if receiver.group.is_some()
            || !positions.contains_key(&message)
            || !seen.insert((subscriber, message))
        {
            continue;
        }
        let newest = newest.entry((subscriber, message.topic)).or_insert(message);
        if positions[&message] < positions[newest] {
            let [older, newer] = [message, *newest].map(|message| history.describe(message));
            broken
                .push(format!("{older}, is retained before {newer}, but reached {} after it", receiver.name));
        } else {
            *newest = message;
        }
    }
    broken
}
