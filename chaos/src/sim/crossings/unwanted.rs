//! No consumer gets a message that its publisher's role forbids, or a message of its own under No Local [MQTT-3.8.3-3].

use crate::sim::features::forbidden_topic;
use holdfast_chaos_checkers::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut findings = Vec::new();
    for event in &history.events {
        let EventKind::Delivered { subscriber, message, retained } = event.kind else { continue };
        let name = &history.subscribers[usize::from(subscriber)].name;
        let publisher = &history.publishers[usize::from(message.publisher)];
        let describe = |why| format!("{} reached {name}, although {why}", history.describe(message));
        if forbidden_topic(&publisher.name) == Some(&history.topics[usize::from(message.topic)]) {
            findings.push(describe("its topic is forbidden"));
        } else if publisher.name == *name && !publisher.will && !retained {
            findings.push(describe("it has No Local"));
        }
    }
    findings
}
