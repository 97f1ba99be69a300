//! Entries of the same index and term are the same on all nodes, and so are committed entries.

use std::collections::HashMap;

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut of_term: HashMap<(u32, u64, u64), (u32, u16)> = HashMap::new();
    let mut committed_as: HashMap<(u32, u64), (u64, u16)> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let EventKind::Logged { node, group, index, term, sum, committed } = event.kind else { continue };
        let (first, other) = *of_term.entry((group, index, term)).or_insert((sum, node));
        if first != sum {
            broken.push(format!(
                "group {group} index {index} term {term} differs between node {} and node {}",
                node + 1,
                other + 1
            ));
        }
        if committed {
            let (first, other) = *committed_as.entry((group, index)).or_insert((term, node));
            if first != term {
                broken.push(format!(
                    "group {group} index {index} is committed with term {term} on node {} and with term {first} on \
                     node {}",
                    node + 1,
                    other + 1
                ));
            }
        }
    }
    broken
}
