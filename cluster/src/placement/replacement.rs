//! The time at which dead nodes are replaced automatically, and the rule that suspends it.
//!
//! Many missing nodes point to a fault of the network or of a zone. Copies of all their data would overload the rest.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::NodeId;

/// Liveness of a node that is neither drained nor replaced.
#[derive(Clone, Copy, Debug)]
pub struct NodeLiveness<'a> {
    /// Its id.
    pub node: NodeId,
    /// Its zone, if it has one.
    pub zone: Option<&'a str>,
    /// Whether its lease has ended.
    pub is_missing: bool,
}

/// The missing nodes, as one process has observed them. Times are monotonic.
#[derive(Debug, Default)]
pub struct MissingNodes {
    /// Time since which a node is missing while its replacement is not blocked.
    since: BTreeMap<NodeId, Duration>,
    is_blocked: bool,
}

impl MissingNodes {
    /// Notes which of these nodes are missing now. It forgets all others.
    pub fn observe(&mut self, nodes: &[NodeLiveness<'_>], now: Duration) {
        self.is_blocked = is_replacement_blocked(nodes);
        // When the first of many nodes returns, the others get the whole time to follow.
        let since = |node| self.since.get(&node).copied().filter(|_| !self.is_blocked).unwrap_or(now);
        self.since =
            nodes.iter().filter(|one| one.is_missing).map(|one| (one.node, since(one.node))).collect();
    }

    /// Whether too many nodes are missing for an automatic replacement.
    pub fn is_replacement_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Whether a node has been missing for `replace_after`, and its replacement was not blocked in that time.
    pub fn is_due(&self, node: NodeId, now: Duration, replace_after: Duration) -> bool {
        !self.is_blocked && self.since.get(&node).is_some_and(|since| now >= *since + replace_after)
    }
}

/// Whether two or more nodes are missing that are at least a quarter of all, or a whole zone.
fn is_replacement_blocked(nodes: &[NodeLiveness<'_>]) -> bool {
    let mut zones: BTreeMap<&str, Vec<bool>> = BTreeMap::new();
    for node in nodes {
        if let Some(zone) = node.zone {
            zones.entry(zone).or_default().push(node.is_missing);
        }
    }
    let missing = nodes.iter().filter(|node| node.is_missing).count();
    missing >= 2 && missing * 4 >= nodes.len()
        || zones.values().any(|zone| zone.len() >= 2 && !zone.contains(&false))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first `missing` of `count` nodes are missing. Zones have `per_zone` nodes.
    fn is_blocked(count: usize, missing: usize, per_zone: usize) -> bool {
        let names: Vec<String> = (0..count).map(|at| (at / per_zone).to_string()).collect();
        let node = |at: usize| NodeLiveness {
            node: NodeId::new(at as u64 + 1),
            zone: Some(&names[at]),
            is_missing: at < missing,
        };
        is_replacement_blocked(&(0..count).map(node).collect::<Vec<_>>())
    }

    #[test]
    fn nothing_is_replaced_while_a_quarter_of_the_nodes_or_a_zone_is_missing() {
        assert!(!is_blocked(4, 1, 1) && !is_blocked(9, 2, 1) && !is_blocked(30, 2, 3));
        assert!(is_blocked(8, 2, 1) && is_blocked(30, 8, 1) && is_blocked(30, 3, 3));
    }

    #[test]
    fn the_wait_for_a_replacement_begins_anew_after_a_block_and_after_a_return() {
        let mut missing = MissingNodes::default();
        // Returns whether node 1 of four is due after ten seconds.
        let mut is_due = |second, down: &[u64]| {
            let liveness =
                |id| NodeLiveness { node: NodeId::new(id), zone: None, is_missing: down.contains(&id) };
            let now = Duration::from_secs(second);
            missing.observe(&[1, 2, 3, 4].map(liveness), now);
            missing.is_due(NodeId::new(1), now, Duration::from_secs(10))
        };
        assert!(!is_due(0, &[1]) && !is_due(9, &[1]) && is_due(10, &[1]));
        assert!(!is_due(11, &[1, 2]) && !is_due(100, &[1, 2]), "two of four block it");
        assert!(!is_due(101, &[1]) && !is_due(109, &[1]) && is_due(110, &[1]));
        assert!(!is_due(111, &[]) && !is_due(112, &[1]) && is_due(122, &[1]));
    }
}
