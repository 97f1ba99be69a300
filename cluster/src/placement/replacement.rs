//! The rule that suspends the automatic replacement of dead nodes.
//!
//! Many missing nodes point to a fault of the network or of a zone. Copies of all their data would overload the rest.

use std::collections::BTreeMap;

/// Liveness of a node that is neither drained nor replaced.
#[derive(Clone, Copy, Debug)]
pub struct NodeLiveness<'a> {
    /// Its zone, if it has one.
    pub zone: Option<&'a str>,
    /// Whether its lease has ended.
    pub is_missing: bool,
}

/// Whether two or more nodes are missing that are at least a quarter of all, or a whole zone.
pub fn is_replacement_blocked(nodes: &[NodeLiveness<'_>]) -> bool {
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
        let node = |at: usize| NodeLiveness { zone: Some(&names[at]), is_missing: at < missing };
        is_replacement_blocked(&(0..count).map(node).collect::<Vec<_>>())
    }

    #[test]
    fn nothing_is_replaced_while_a_quarter_of_the_nodes_or_a_zone_is_missing() {
        assert!(!is_blocked(4, 1, 1) && !is_blocked(9, 2, 1) && !is_blocked(30, 2, 3));
        assert!(is_blocked(8, 2, 1) && is_blocked(30, 8, 1) && is_blocked(30, 3, 3));
    }
}
