//! Members that the responding node reaches, but that do not reach each other.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Cluster;

/// A node that has no connection to another one, or has not heard from it for 2.5 seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingLink {
    /// The node that reports it.
    pub node: u64,
    /// The other node.
    pub peer: u64,
}

impl Cluster {
    /// The first link that is missing between two of these nodes.
    pub fn missing_link_among(&self, nodes: &BTreeSet<u64>) -> Option<MissingLink> {
        self.missing_links
            .iter()
            .copied()
            .find(|link| nodes.contains(&link.node) && nodes.contains(&link.peer))
    }

    /// The most of these voters that all reach each other. Only those are sure to elect a leader.
    ///
    /// The time can double with each voter, and a group has only a few.
    pub fn linked_count(&self, voters: &BTreeSet<u64>) -> usize {
        let Some(link) = self.missing_link_among(voters) else { return voters.len() };
        let without = |node: u64| self.linked_count(&(voters - &BTreeSet::from([node])));
        without(link.node).max(without(link.peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_that_all_reach_each_other_count() {
        let count = |voters: u64, missing: &[(u64, u64)]| {
            let missing_links = missing.iter().map(|&(node, peer)| MissingLink { node, peer }).collect();
            Cluster { missing_links, ..Cluster::default() }.linked_count(&(1..=voters).collect())
        };
        assert_eq!(count(3, &[(1, 4)]), 3);
        assert_eq!(count(3, &[(1, 2), (2, 1)]), 2);
        assert_eq!(count(5, &[(1, 2), (3, 2), (2, 4)]), 4);
        assert_eq!(count(5, &[(1, 2), (3, 4)]), 3);
    }
}
