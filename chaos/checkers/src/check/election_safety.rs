//! A group has at most one leader in a term: in the views of all nodes, and among the nodes that send as leader.

use std::collections::HashMap;

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut leaders: HashMap<(u16, u64), (u16, u16)> = HashMap::new();
    let mut seen: HashMap<(u32, u64), u16> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        if let EventKind::Led { node, group, term, .. } = event.kind {
            let first = *seen.entry((group, term)).or_insert(node);
            if first != node {
                broken.push(format!(
                    "group {group} has node {} as leader in term {term} at {:.4} s, and had node {} before",
                    node + 1,
                    event.at.as_secs_f64(),
                    first + 1
                ));
            }
        }
        let EventKind::View(view) = event.kind else { continue };
        let Some(leader) = view.leader else { continue };
        let (first, witness) = *leaders.entry((view.partition, view.term)).or_insert((leader, view.node));
        if first != leader {
            broken.push(format!(
                "partition {} has node {} as leader of term {} according to node {} at {:.4} s, and node {} according to node {}",
                view.partition,
                leader + 1,
                view.term,
                view.node + 1,
                event.at.as_secs_f64(),
                first + 1,
                witness + 1
            ));
        }
    }
    broken
}
