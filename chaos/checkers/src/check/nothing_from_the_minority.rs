//! An isolated node acknowledges nothing that it is asked from then on. A minority of several nodes stops when its
//! leases have ended.
//!
//! The majority is that of the voters of the meta group, which are five at most. Three isolated nodes of seven may be that
//! majority. Then they may continue, and the others have to stop.

use std::time::Duration;

use crate::history::{EventKind, History};

/// Length of a lease, and some time for threads to be scheduled.
const LEASE: Duration = Duration::from_secs(7);
/// Nodes that may be a majority of the voters of the meta group in a large cluster.
const META_MAJORITY: u32 = 3;

/// Fewer than half of the nodes, which reach only each other.
struct Isolation {
    /// One bit for each node.
    nodes: u64,
    /// Time from which on only one side may answer.
    from: Duration,
    /// Whether it is known that these nodes lack the majority.
    is_minority: bool,
    /// Their answers, which are violations as soon as that is known.
    answers: Vec<String>,
}

pub(super) fn check(history: &History) -> Vec<String> {
    let mut isolations: Vec<Isolation> = Vec::new();
    let mut broken = Vec::new();
    for event in &history.events {
        match event.kind {
            EventKind::Isolated(nodes) if 2 * nodes.count_ones() < u32::from(history.nodes) => {
                let from = event.at + if nodes.count_ones() == 1 { Duration::ZERO } else { LEASE };
                let is_minority = nodes.count_ones() < META_MAJORITY;
                isolations.push(Isolation { nodes, from, is_minority, answers: Vec::new() });
            }
            EventKind::Rejoined(nodes) => isolations.retain(|isolation| isolation.nodes != nodes),
            EventKind::Served { client, node, began, repeat, .. } => {
                let began = history.majority_needed_after(began, repeat);
                for isolation in isolations.iter_mut().filter(|isolation| began > isolation.from) {
                    if isolation.nodes & 1 << node == 0 {
                        isolation.is_minority = true;
                    } else {
                        isolation.answers.push(format!(
                            "node {} answered {} at {:.4} s to a request of {:.4} s, but was isolated since {:.4} s",
                            node + 1,
                            history.clients[usize::from(client)],
                            event.at.as_secs_f64(),
                            began.as_secs_f64(),
                            isolation.from.as_secs_f64()
                        ));
                    }
                    if isolation.is_minority {
                        broken.append(&mut isolation.answers);
                    }
                }
            }
            _ => {}
        }
    }
    broken
}
