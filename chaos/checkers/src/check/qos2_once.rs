//! A message that is published and subscribed at QoS 2 is delivered to the application once.

use std::collections::HashSet;

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut seen = HashSet::new();
    let mut broken = Vec::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Delivered { subscriber, message, retained: false } => {
                let facts = &history.subscribers[usize::from(*subscriber)];
                let exact = facts.qos == 2 && history.publishers[usize::from(message.publisher)].qos == 2;
                // A group has its own promises: `shared_loses_none` and `shared_once`.
                if exact && facts.group.is_none() && !seen.insert((*subscriber, *message)) {
                    let when = event.at.as_secs_f64();
                    broken.push(format!(
                        "{} was delivered again to {} at {when:.4} s",
                        history.describe(*message),
                        facts.name
                    ));
                }
            }
            EventKind::Reused { subscriber, packet_id, held, came } => broken.push(format!(
                "packet identifier {packet_id} of {} was reused: it is not released for {}, and was received with {}",
                history.subscribers[usize::from(*subscriber)].name,
                history.describe(*held),
                history.describe(*came)
            )),
            _ => {}
        }
    }
    broken
}
