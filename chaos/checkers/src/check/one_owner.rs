//! One client id has one served connection at a time.
//!
//! Nodes report it directly in simulations. Otherwise it follows from the answers: if a request that was sent after
//! another connection had its first answer is answered, then its connection is the later owner. No two connections may
//! each be later than the other.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut broken = by_node_events(history);
    broken.extend(by_answers(history));
    broken
}

fn by_node_events(history: &History) -> Vec<String> {
    let mut owners: HashMap<&str, u64> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Opened { client, connection } => {
                if let Some(owner) = owners.insert(client, *connection) {
                    let when = event.at.as_secs_f64();
                    broken.push(format!(
                        "connection {connection} of {client} is served at {when:.4} s, while connection {owner} is still served"
                    ));
                }
            }
            EventKind::Overdue { connection, node, since } => broken.push(format!(
                "connection {connection} of node {} lost its session at {:.4} s and is still served at {:.4} s",
                node + 1,
                since.as_secs_f64(),
                event.at.as_secs_f64()
            )),
            EventKind::Closed { client, connection } if owners.get(client.as_str()) == Some(connection) => {
                owners.remove(client.as_str());
            }
            _ => {}
        }
    }
    broken
}

/// First answer on a connection, and its last request that was answered.
#[derive(Clone, Copy)]
struct Span {
    connection: u64,
    node: u16,
    first_answer: Duration,
    last_question: Duration,
    last_answer: Duration,
}

fn by_answers(history: &History) -> Vec<String> {
    let mut spans: BTreeMap<u16, BTreeMap<u64, Span>> = BTreeMap::new();
    for event in &history.events {
        let EventKind::Served { client, connection, node, began, repeat } = event.kind else { continue };
        let began = history.majority_needed_after(began, repeat);
        let first =
            Span { connection, node, first_answer: event.at, last_question: began, last_answer: event.at };
        let span = spans.entry(client).or_default().entry(connection).or_insert(first);
        if began >= span.last_question {
            (span.last_question, span.last_answer) = (began, event.at);
        }
    }
    let mut broken = Vec::new();
    for (client, spans) in spans {
        let name = &history.clients[usize::from(client)];
        let mut spans: Vec<Span> = spans.into_values().collect();
        spans.sort_by_key(|span| span.first_answer);
        for (at, one) in spans.iter().enumerate() {
            // A connection whose first answer came after the last request of another one cannot be the older of both.
            let later = spans[at + 1..].iter().take_while(|other| other.first_answer < one.last_question);
            let overlapping = later.filter(|other| other.last_question > one.first_answer);
            broken.extend(overlapping.map(|other| {
                let when = |at: Duration| format!("{:.4} s", at.as_secs_f64());
                format!(
                    "connection {} of {name} to node {} received an answer at {} to its request of {}, after connection \
                     {} to node {} had its first answer at {}; that one received an answer to its request of {}, after {}",
                    one.connection,
                    one.node + 1,
                    when(one.last_answer),
                    when(one.last_question),
                    other.connection,
                    other.node + 1,
                    when(other.first_answer),
                    when(other.last_question),
                    when(one.first_answer),
                )
            }));
        }
    }
    broken
}
