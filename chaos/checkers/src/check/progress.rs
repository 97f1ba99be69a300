//! While links are only thin or lossy, there is no election, no lease ends, no client is closed, and each publisher gets
//! acknowledgements.

use super::Violation;
use crate::history::{EventKind, History, ProgressEvent};

/// Finds what went wrong while nothing else failed. This is no [`Promise`](super::Promise): few histories have such a time.
pub fn progress(history: &History) -> Vec<Violation> {
    let mut is_judged = false;
    let mut violations = Vec::new();
    for event in &history.events {
        let what = match &event.kind {
            EventKind::Progress(ProgressEvent::Judged(from_now_on)) => {
                is_judged = *from_now_on;
                continue;
            }
            _ if !is_judged => continue,
            EventKind::Progress(ProgressEvent::Elected { group }) => format!("{group} had an election"),
            EventKind::Led { group, term, .. } => format!("group {group} had an election for term {term}"),
            EventKind::Progress(ProgressEvent::LeaseEnded { node }) => {
                format!("node {} stopped serving", node + 1)
            }
            EventKind::Progress(ProgressEvent::Disconnected { client, why }) => {
                format!("{client} was closed ({why})")
            }
            EventKind::Closed { client, .. } => format!("{client} was closed"),
            EventKind::Progress(ProgressEvent::Acknowledged { client, bytes, bytes_min })
                if bytes < bytes_min =>
            {
                format!("{client} had only {bytes} of at least {bytes_min} bytes acknowledged")
            }
            _ => continue,
        };
        let witness =
            format!("{what} by {:.4} s, while links were only thin or lossy", event.at.as_secs_f64());
        violations.push(Violation { promise: "progress", witness });
    }
    violations
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::history::Event;

    fn judged(from_now_on: bool) -> EventKind {
        EventKind::Progress(ProgressEvent::Judged(from_now_on))
    }

    fn acknowledged(bytes: u64) -> EventKind {
        EventKind::Progress(ProgressEvent::Acknowledged { client: "flood".into(), bytes, bytes_min: 10 })
    }

    fn witnesses(kinds: impl IntoIterator<Item = EventKind>) -> Vec<String> {
        let mut history = History::default();
        history.events.extend((1..).zip(kinds).map(|(at, kind)| Event { at: Duration::from_secs(at), kind }));
        progress(&history).into_iter().map(|violation| violation.witness).collect()
    }

    /// Each event that is a violation, with the beginning of its witness.
    fn setbacks() -> [(EventKind, &'static str); 6] {
        let disconnected = ProgressEvent::Disconnected { client: "a".into(), why: "reset".into() };
        [
            (
                EventKind::Progress(ProgressEvent::Elected { group: "partition 3".into() }),
                "partition 3 had an election",
            ),
            (EventKind::Led { node: 0, group: 7, term: 2, holds: Vec::new() }, "group 7 had an election"),
            (EventKind::Progress(ProgressEvent::LeaseEnded { node: 1 }), "node 2 stopped serving"),
            (EventKind::Progress(disconnected), "a was closed (reset)"),
            (EventKind::Closed { client: "b".into(), connection: 1 }, "b was closed"),
            (acknowledged(9), "flood had only 9 of at least 10 bytes"),
        ]
    }

    #[test]
    fn each_setback_on_a_thin_link_is_detected() {
        for (setback, words) in setbacks() {
            let found = witnesses([judged(true), acknowledged(10), setback, judged(false)]);
            assert!(found.len() == 1 && found[0].starts_with(words), "{words}: {found:?}");
        }
    }

    #[test]
    fn a_setback_is_no_violation_while_other_faults_may_act() {
        for (setback, words) in setbacks() {
            let found = witnesses([setback.clone(), judged(true), judged(false), setback]);
            assert!(found.is_empty(), "{words}: {found:?}");
        }
    }
}
