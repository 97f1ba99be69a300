//! The part of a history that belongs to one witness.

use std::time::Duration;

use crate::history::{Event, EventKind, History, Message, OrderEvent};

/// Events this close to a message of the witness are shown.
const NEAR: Duration = Duration::from_secs(3);
/// Injected faults this close to a message of the witness are shown.
const FAULTS_NEAR: Duration = Duration::from_secs(15);

/// Up to `lines_max` events around the messages and clients that `witness` names. If there are more, events of its
/// messages are kept first, then injected faults, then other events near them.
pub fn excerpt(history: &History, witness: &str, lines_max: usize) -> Vec<String> {
    let ranked: Vec<(u8, &Event)> = history
        .events
        .iter()
        .filter_map(|event| Some((rank(history, witness, &event.kind)?, event)))
        .collect();
    let relevant: Vec<Duration> =
        ranked.iter().filter(|(rank, _)| *rank == 0).map(|(_, event)| event.at).collect();
    let near = |(rank, event): &(u8, &Event)| {
        let far = if *rank == 1 { FAULTS_NEAR } else { NEAR };
        *rank == 0 || relevant.is_empty() || relevant.iter().any(|at| event.at.abs_diff(*at) < far)
    };
    let mut kept: Vec<(u8, &Event)> = ranked.into_iter().filter(near).collect();
    let all = kept.len();
    // The sort is stable: within a rank the last events are kept, in their order.
    kept.reverse();
    kept.sort_by_key(|(rank, _)| *rank);
    kept.truncate(lines_max);
    kept.sort_by_key(|(_, event)| event.at);
    let mut lines: Vec<String> = kept
        .iter()
        .map(|(_, event)| format!("{:.6} {}", event.at.as_secs_f64(), describe(history, &event.kind)))
        .collect();
    if all > lines.len() {
        lines.insert(0, format!("... {} more", all - lines.len()));
    }
    lines
}

/// All events of clients and faults, one line each; without events that only nodes report.
pub fn lines(history: &History) -> impl Iterator<Item = String> {
    let shown = |event: &&Event| !is_internal(&event.kind);
    let line = |event: &Event| format!("{:.6} {}", event.at.as_secs_f64(), describe(history, &event.kind));
    history.events.iter().filter(shown).map(line)
}

/// Whether only nodes report this event.
fn is_internal(kind: &EventKind) -> bool {
    matches!(
        kind,
        EventKind::View(_)
            | EventKind::Logged { .. }
            | EventKind::Entry { .. }
            | EventKind::Led { .. }
            | EventKind::Known { .. }
            | EventKind::Derived { .. }
    )
}

/// Relevance of an event, 0 is the highest; `None` if it does not belong to the witness.
fn rank(history: &History, witness: &str, kind: &EventKind) -> Option<u8> {
    is_about(history, witness, kind).then_some(match kind {
        EventKind::Connected { .. }
        | EventKind::Unanswered { .. }
        | EventKind::View(_)
        | EventKind::Weather(_) => 2,
        EventKind::Killed(_)
        | EventKind::Struck(_)
        | EventKind::Isolated(_)
        | EventKind::Rejoined(_)
        | EventKind::Room(_) => 1,
        _ => 0,
    })
}

fn is_about(history: &History, witness: &str, kind: &EventKind) -> bool {
    let named = |message: &Message| witness.contains(&message_name(history, message));
    match kind {
        EventKind::Sent(message)
        | EventKind::Acked(message)
        | EventKind::WillDue(message)
        | EventKind::RetainedRead(message) => named(message),
        EventKind::Delivered { message, .. }
        | EventKind::RetainedSeen { message, .. }
        | EventKind::LiveSeen { message, .. } => named(message),
        EventKind::Connected { client, .. }
        | EventKind::Unanswered { client }
        | EventKind::Forgotten { client }
        | EventKind::Opened { client, .. }
        | EventKind::Closed { client, .. } => witness.contains(client.as_str()),
        EventKind::Served { client, connection, .. } => {
            witness.contains(&format!("connection {connection} "))
                && witness.contains(history.clients[usize::from(*client)].as_str())
        }
        EventKind::View(view) => witness.starts_with(&format!("partition {} ", view.partition)),
        EventKind::Weather(text) => !text.starts_with("a reader"),
        EventKind::Killed(_)
        | EventKind::Struck(_)
        | EventKind::Isolated(_)
        | EventKind::Rejoined(_)
        | EventKind::Sealed { .. }
        | EventKind::Room(_) => true,
        EventKind::Reused { .. } | EventKind::Broken { .. } | EventKind::Overdue { .. } => true,
        EventKind::Led { group, .. } | EventKind::Known { group, .. } | EventKind::Derived { group, .. } => {
            witness.starts_with(&format!("group {group} "))
        }
        EventKind::Order(OrderEvent::Published { message, .. } | OrderEvent::Stored { message, .. }) => {
            named(message)
        }
        EventKind::Order(_)
        | EventKind::Progress(_)
        | EventKind::Subscribed { .. }
        | EventKind::Entry { .. }
        | EventKind::Logged { .. } => false,
    }
}

fn message_name(history: &History, message: &Message) -> String {
    let topic = &history.topics[usize::from(message.topic)];
    let publisher = &history.publishers[usize::from(message.publisher)].name;
    format!("{topic} #{} of {publisher}", message.seq)
}

/// Names of nodes, given as one bit each.
fn nodes(bits: u64) -> String {
    let nodes = (0..u64::BITS).filter(|node| bits & 1 << node != 0);
    let nodes: Vec<String> = nodes.map(|node| format!("node {}", node + 1)).collect();
    nodes.join(" and ")
}

/// Text of an event, with names instead of indexes.
fn describe(history: &History, kind: &EventKind) -> String {
    let subscriber = |index: &u16| history.subscribers[usize::from(*index)].name.as_str();
    match kind {
        EventKind::Sent(message) => format!("sent {}", message_name(history, message)),
        EventKind::Acked(message) => format!("acknowledged {}", message_name(history, message)),
        EventKind::WillDue(message) => format!("due {}", message_name(history, message)),
        EventKind::Delivered { subscriber: to, message, retained } => {
            let how = if *retained { ", retained" } else { "" };
            format!("delivered {} to {}{how}", message_name(history, message), subscriber(to))
        }
        EventKind::Connected { client, session_present } => {
            format!("connected {client}, Session Present {}", u8::from(*session_present))
        }
        EventKind::Forgotten { client } => format!("storm: the session of {client} is forgotten"),
        EventKind::Unanswered { client } => format!("a CONNECT of {client} had no answer"),
        EventKind::Served { client, connection, node, began, .. } => format!(
            "{} received an answer on connection {connection} from node {} to its request of {:.6}",
            history.clients[usize::from(*client)],
            node + 1,
            began.as_secs_f64()
        ),
        EventKind::Struck(text) => format!("storm: {text}"),
        EventKind::Sealed { since } => {
            format!("storm: a reshape has sealed the partitions since {:.6}", since.as_secs_f64())
        }
        EventKind::Killed(count) => format!("storm: kill {count}"),
        EventKind::Isolated(bits) => format!("storm: {} isolated", nodes(*bits)),
        EventKind::Rejoined(bits) => format!("storm: {} no longer isolated", nodes(*bits)),
        EventKind::Room(room) => {
            format!("storm: {}", if *room { "all disks have free space" } else { "a disk is full" })
        }
        EventKind::RetainedRead(message) => {
            format!("retained after the storm: {}", message_name(history, message))
        }
        EventKind::RetainedSeen { message, asked } | EventKind::LiveSeen { message, asked } => {
            format!(
                "{}, for a SUBSCRIBE at {:.6}: {}",
                if matches!(kind, EventKind::LiveSeen { .. }) { "live" } else { "retained" },
                asked.as_secs_f64(),
                message_name(history, message)
            )
        }
        EventKind::View(view) => format!(
            "node {} reports: partition {}, term {}, leader {}, committed index {}, last index of its log {}",
            view.node + 1,
            view.partition,
            view.term,
            view.leader.map_or("unknown".to_owned(), |leader| format!("node {}", leader + 1)),
            view.committed,
            view.last
        ),
        EventKind::Order(OrderEvent::Published { connection, message }) => {
            format!("connection {connection} carries {}", message_name(history, message))
        }
        EventKind::Order(OrderEvent::Stored { message, .. }) => {
            format!("stored {}", message_name(history, message))
        }
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::PublisherFacts;

    #[test]
    fn faults_long_before_a_message_are_left_out_of_its_excerpt() {
        let publisher = PublisherFacts { name: "p".into(), qos: 1, retain: false, will: false };
        let mut history = History::new(vec!["t".into()], vec![publisher], Vec::new());
        let message = Message { publisher: 0, topic: 0, seq: 1 };
        let all =
            [(1, EventKind::Room(true)), (90, EventKind::Isolated(0b101)), (100, EventKind::Sent(message))];
        history.events = all.map(|(at, kind)| Event { at: Duration::from_secs(at), kind }).into();
        let lines = excerpt(&history, "t #1 of p is lost", 10);
        let wanted = ["90.000000 storm: node 1 and node 3 isolated", "100.000000 sent t #1 of p"];
        assert_eq!(lines, wanted);
    }

    #[test]
    fn an_excerpt_has_the_faults_and_the_events_of_the_named_client() {
        let mut history = History::new(vec!["t".into()], Vec::new(), Vec::new());
        let connected = |client: &str| EventKind::Connected { client: client.into(), session_present: true };
        let all =
            [connected("one"), EventKind::Struck("node 1 dies".into()), connected("two"), connected("one")];
        for (at, kind) in (1..).zip(all) {
            history.events.push(Event { at: Duration::from_secs(at), kind });
        }
        let lines = excerpt(&history, "something about one", 10);
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert_eq!(lines[1], "2.000000 storm: node 1 dies");
        assert_eq!(
            excerpt(&history, "something about one", 1),
            ["... 2 more", "2.000000 storm: node 1 dies"]
        );
    }
}
