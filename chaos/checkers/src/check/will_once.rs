//! A will that is due reaches every durable subscriber, and no will is delivered twice.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use crate::history::{EventKind, History, Message, SubscriberFacts};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut subscribed: HashMap<u16, Duration> = HashMap::new();
    let mut due: Vec<(Message, Duration)> = Vec::new();
    let mut delivered: HashSet<(u16, Message)> = HashSet::new();
    let mut broken = Vec::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Subscribed { subscriber } => {
                subscribed.entry(*subscriber).or_insert(event.at);
            }
            EventKind::WillDue(will) => due.push((*will, event.at)),
            EventKind::Delivered { subscriber, message, retained: false }
                if history.publishers[usize::from(message.publisher)].will =>
            {
                let facts = &history.subscribers[usize::from(*subscriber)];
                if !delivered.insert((*subscriber, *message)) && facts.qos == 2 && facts.group.is_none() {
                    broken.push(format!(
                        "{} was delivered again to {}",
                        history.describe(*message),
                        facts.name
                    ));
                }
            }
            _ => {}
        }
    }
    let is_durable = |facts: &SubscriberFacts| facts.group.is_none() && !facts.clean;
    for (subscriber, facts) in (0u16..).zip(&history.subscribers).filter(|(_, facts)| is_durable(facts)) {
        let Some(since) = subscribed.get(&subscriber) else { continue };
        let wanted =
            due.iter().filter(|(will, at)| at > since && history.is_subscribed(subscriber, will.topic));
        let lost = wanted.filter(|(will, _)| !delivered.contains(&(subscriber, *will)));
        broken.extend(lost.map(|(will, at)| {
            let when = at.as_secs_f64();
            format!("{}, due at {when:.4} s, never reached {}", history.describe(*will), facts.name)
        }));
    }
    broken
}
