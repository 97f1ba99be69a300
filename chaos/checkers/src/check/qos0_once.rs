//! A message of QoS 0 is delivered at most once.

use std::collections::HashSet;

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut seen = HashSet::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let EventKind::Delivered { subscriber, message, retained: false } = event.kind else { continue };
        let publisher = &history.publishers[usize::from(message.publisher)];
        let facts = &history.subscribers[usize::from(subscriber)];
        if publisher.qos == 0 && !publisher.retain && !seen.insert((subscriber, message)) {
            let when = event.at.as_secs_f64();
            broken.push(format!(
                "{} was delivered again to {} at {when:.4} s",
                history.describe(message),
                facts.name
            ));
        }
    }
    broken
}
