//! Finds the nodes whose silence leaves a group without a majority.

use std::collections::BTreeSet;

use holdfast_node_api::answer::{Cluster, NodeState, ReplicaState};
use holdfast_node_api::node_names::NodeNames;

/// The silent voters of the groups that have no majority, as one node sees them.
pub(crate) struct LostMajority {
    pub(super) silent: BTreeSet<u64>,
    /// Any so many of them bring the majority back.
    needed: usize,
}

impl LostMajority {
    pub(crate) fn find(cluster: &Cluster) -> Option<Self> {
        let silent = cluster
            .nodes
            .iter()
            .filter(|node| node.placement.unreachable && node.state != NodeState::Removed);
        let silent: BTreeSet<u64> = silent.map(|node| node.id).collect();
        let groups = cluster.session_groups.iter().chain(&cluster.meta_group).map(|group| &group.replicas);
        let (mut named, mut needed, mut sets) = (BTreeSet::new(), 0, BTreeSet::new());
        for replicas in groups.chain(cluster.partitions.iter().map(|partition| &partition.replicas)) {
            let voters: BTreeSet<u64> = replicas
                .iter()
                .filter(|replica| replica.state != ReplicaState::Learner)
                .map(|replica| replica.node)
                .collect();
            let gone = &voters & &silent;
            if let lacking @ 1.. = gone.len().saturating_sub(voters.len().saturating_sub(1) / 2) {
                needed = needed.max(lacking);
                named.extend(gone.iter().copied());
                sets.insert(gone);
            }
        }
        let needed = if sets.len() > 1 { named.len() } else { needed };
        (needed > 0).then_some(Self { silent: named, needed })
    }

    /// Says which nodes to start.
    pub(crate) fn sentence(&self, names: &NodeNames) -> String {
        let nodes = names.listed_as_subject(self.silent.iter().copied());
        let which = match self.needed {
            _ if self.silent.len() == 1 => return format!("{nodes} does not respond. Start it."),
            count if count == self.silent.len() => "them".to_owned(),
            1 => "one of them".to_owned(),
            count => format!("{count} of them"),
        };
        format!("{nodes} do not respond. Start {which}.")
    }
}
