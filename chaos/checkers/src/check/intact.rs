//! Every delivered payload is one that its publisher sent to that topic, byte for byte.

use std::collections::HashSet;

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let sent: HashSet<_> = history
        .events
        .iter()
        .filter_map(|event| if let EventKind::Sent(message) = &event.kind { Some(*message) } else { None })
        .collect();
    let mut broken = Vec::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Broken { subscriber, fault } => {
                let name = &history.subscribers[usize::from(*subscriber)].name;
                broken.push(format!("{name} at {:.4} s: {fault}", event.at.as_secs_f64()));
            }
            EventKind::Delivered { subscriber, message, .. } if !sent.contains(message) => {
                let name = &history.subscribers[usize::from(*subscriber)].name;
                broken
                    .push(format!("{} was delivered to {name}, but never sent", history.describe(*message)));
            }
            EventKind::Delivered { subscriber, message, .. }
                if !history.is_subscribed(*subscriber, message.topic) =>
            {
                let name = &history.subscribers[usize::from(*subscriber)].name;
                broken.push(format!(
                    "{} was delivered to {name}, which has no matching subscription",
                    history.describe(*message)
                ));
            }
            _ => {}
        }
    }
    broken
}
