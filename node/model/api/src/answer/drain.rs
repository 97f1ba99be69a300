//! The progress of a drain, and what a drained node keeps.
//!
//! It follows from a [`Cluster`] alone, so the command line also knows it from nodes of earlier versions.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Cluster, Node, NodeState, ReplicaState};
use crate::format::{counted, listed};

/// Voters that the meta group keeps even with fewer replicas, as long as the cluster has so many members.
const META_VOTERS_MIN: usize = 3;

/// The drain of a node. The node keeps the votes for which the other nodes are too few.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Drain {
    /// Whether the node leads no group, and has given up all votes that it does not keep.
    pub complete: bool,
    /// Number of partitions and session groups whose replicas stay on the node until another node joins.
    pub kept_replicas: usize,
    /// Whether the node keeps its vote in the meta group until another node joins.
    pub keeps_meta_vote: bool,
}

impl Drain {
    /// The drain of `node`. `None` if it is not draining.
    pub fn of(node: &Node, cluster: &Cluster) -> Option<Self> {
        if node.state != NodeState::Draining {
            return None;
        }
        let successors = cluster.nodes.iter().filter(|other| may_take_votes(other)).count();
        let replicas = cluster.replicas as usize;
        let mut meta_replicas = cluster.meta_group.iter().flat_map(|group| &group.replicas);
        let has_meta_vote =
            meta_replicas.any(|replica| replica.node == node.id && replica.state != ReplicaState::Learner);
        let other_votes = node.votes.saturating_sub(has_meta_vote.into());

        let kept_replicas = if successors < replicas { other_votes } else { 0 };
        let keeps_meta_vote = has_meta_vote && successors < replicas.max(META_VOTERS_MIN);
        let complete = node.leads == 0 && node.votes <= kept_replicas + usize::from(keeps_meta_vote);
        Some(Self { complete, kept_replicas, keeps_meta_vote })
    }

    /// What the node keeps, such as `its vote in the meta group`. `None`: nothing.
    pub fn kept(&self) -> Option<String> {
        let mut parts = Vec::new();
        parts.extend((self.kept_replicas > 0).then(|| counted(self.kept_replicas as u64, "replica")));
        parts.extend(self.keeps_meta_vote.then(|| "its vote in the meta group".to_owned()));
        (!parts.is_empty()).then(|| listed(&parts))
    }
}

/// Whether the cluster gives this node votes. A dead node gets them when it returns, unless it is replaced.
fn may_take_votes(node: &Node) -> bool {
    matches!(node.state, NodeState::Alive | NodeState::Dead | NodeState::Joining) && !node.placement.replaced
}

#[cfg(test)]
mod tests {
    use super::super::{Group, Replica};
    use super::*;

    /// A cluster whose node 1 is draining, leads nothing, and votes in the meta group and in `other_votes` groups.
    fn cluster(nodes: u64, replicas: u32, other_votes: usize) -> Cluster {
        let node = |id| Node {
            id,
            address: String::new(),
            state: if id == 1 { NodeState::Draining } else { NodeState::Alive },
            version: String::new(),
            feature_level: 1,
            replicas: other_votes + 1,
            votes: other_votes + 1,
            leads: 0,
            disk_full: false,
            catching_up: None,
            load: Default::default(),
            placement: Default::default(),
        };
        let voter = |node| Replica { node, state: ReplicaState::Follower, r#match: None, behind: 0 };
        let voters = (1..=nodes.min(3)).map(voter).collect();
        let meta = Group { id: 0, leader: None, preferred_leader: None, term: 1, replicas: voters };
        Cluster {
            replicas,
            nodes: (1..=nodes).map(node).collect(),
            meta_group: Some(meta),
            ..Cluster::default()
        }
    }

    fn drain(cluster: &Cluster) -> Drain {
        Drain::of(&cluster.nodes[0], cluster).expect("it is draining")
    }

    #[test]
    fn a_drain_is_complete_when_only_votes_are_left_that_nobody_can_take() {
        for (nodes, replicas) in [(2, 1), (3, 1), (3, 2)] {
            assert!(!drain(&cluster(nodes, replicas, 1)).complete, "a replica can still move");
            let done = drain(&cluster(nodes, replicas, 0));
            assert_eq!(done, Drain { complete: true, kept_replicas: 0, keeps_meta_vote: true });
        }
        for (nodes, replicas) in [(2, 2), (3, 3), (4, 5), (5, 5)] {
            let done = drain(&cluster(nodes, replicas, 6));
            assert!(done.complete);
            assert_eq!(done.kept().as_deref(), Some("6 replicas and its vote in the meta group"));
        }
        for (nodes, replicas) in [(4, 1), (4, 3), (5, 3), (6, 5)] {
            let waiting = drain(&cluster(nodes, replicas, 0));
            assert_eq!((waiting.complete, waiting.kept()), (false, None), "the meta vote can still move");
        }
    }

    #[test]
    fn a_replaced_node_takes_no_vote() {
        let mut cluster = cluster(4, 3, 6);
        cluster.nodes[3].state = NodeState::Dead;
        assert!(!drain(&cluster).complete, "it may return");
        cluster.nodes[3].placement.replaced = true;
        assert!(drain(&cluster).complete);
    }
}
