//! A retained message is the last one that was acknowledged before the reader subscribed, or a later one. At QoS 2,
//! where nothing is published twice, it is never older than one that was read before.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{EventKind, History, Message};

pub(super) fn check(history: &History) -> Vec<String> {
    // By topic: messages that were acknowledged, or read at QoS 2, in order of time. Later readers must not get an
    // older one.
    let mut floors: HashMap<u16, Vec<(Duration, Message)>> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        match event.kind {
            EventKind::Acked(message) if retains(history, message) => {
                floors.entry(message.topic).or_default().push((event.at, message));
            }
            EventKind::RetainedSeen { message, asked } => {
                let floor = floors.entry(message.topic).or_default();
                let before = floor.iter().filter(|(at, _)| *at < asked).map(|(_, floor)| *floor).max();
                let passed = |before: &Message| {
                    before.seq > message.seq && !history.disk_was_full_for(&[*before, message])
                };
                if let Some(before) = before.filter(passed) {
                    let when = event.at.as_secs_f64();
                    let found = history.describe(message);
                    broken.push(format!(
                        "{found}, was read at {when:.4} s, after {}",
                        history.describe(before)
                    ));
                }
                if history.publishers[usize::from(message.publisher)].qos == 2 {
                    floor.push((event.at, message));
                }
            }
            _ => {}
        }
    }
    broken
}

fn retains(history: &History, message: Message) -> bool {
    history.publishers[usize::from(message.publisher)].retain
}
