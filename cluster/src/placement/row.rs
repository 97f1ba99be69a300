//! A row of the placement table, and the members of a group that it is compared with.

use holdfast_log::{GroupId, NodeId, ReplicaId};

/// The replicas that a group should have.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PlacementRow {
    /// Number of the group.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Number of changes of the row, from 1.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The target replicas, each on another node. The first is the preferred leader.
    #[prost(message, repeated, tag = "3")]
    pub targets: Vec<TargetReplica>,
    /// Id for the next new replica. All lower ones are used.
    #[prost(uint64, tag = "4")]
    pub next_replica: u64,
}

/// A replica that a group should have.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TargetReplica {
    /// Id of the replica.
    #[prost(uint64, tag = "1")]
    pub replica: u64,
    /// Number of its node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
}

/// A replica that a group has, as its leader reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// Id of the replica.
    pub replica: ReplicaId,
    /// Node of the replica.
    pub node: NodeId,
    /// Whether it votes.
    pub votes: bool,
}

impl PlacementRow {
    /// The first row of a group. Its replicas have the numbers of their nodes as ids. The meta group sets `next_replica`.
    pub fn first(group: GroupId, nodes: &[NodeId]) -> Self {
        let targets =
            nodes.iter().map(|node| TargetReplica { replica: node.get(), node: node.get() }).collect();
        Self { group: group.get(), version: 1, targets, next_replica: 0 }
    }

    /// Id and node of each target replica.
    pub fn replicas(&self) -> impl Iterator<Item = (ReplicaId, NodeId)> {
        self.targets.iter().map(|target| (ReplicaId::new(target.replica), NodeId::new(target.node)))
    }

    /// Nodes of the target replicas, the preferred leader first.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.replicas().map(|(_, node)| node)
    }

    /// Whether a replica is a target.
    pub fn lists(&self, replica: ReplicaId) -> bool {
        self.replicas().any(|(target, _)| target == replica)
    }
}
