//! Input of the planner: the state of each node and each group.

use holdfast_log::{NodeId, ReplicaId};

use super::row::{GroupMember, PlacementRow, TargetReplica};

/// State of a node that is not removed.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Its zone. `None`: it is a zone of its own.
    pub zone: Option<String>,
    /// It is drained, or dead and to be replaced.
    pub is_leaving: bool,
    /// It runs, and is not under maintenance.
    pub is_available: bool,
    /// Its disk is full.
    pub is_full: bool,
    /// Bytes that it stores.
    pub stored_bytes: u64,
    /// Stored bytes above which it gets no replica, and gives replicas away.
    pub low_bytes: u64,
}

/// State of a group that has a row.
#[derive(Clone, Debug)]
pub struct GroupFacts {
    /// Its row in the placement table.
    pub row: PlacementRow,
    /// Partitions and session groups are balanced separately.
    pub is_partition: bool,
    /// Bytes of one replica.
    pub bytes: u64,
    /// Its members. Empty if no leader has reported them.
    pub members: Vec<GroupMember>,
    /// Highest id that a member ever had.
    pub highest: ReplicaId,
    /// Whether it has a leader, without which no replica moves.
    pub has_leader: bool,
}

impl GroupFacts {
    /// The member on a node.
    pub(super) fn member(&self, node: NodeId) -> Option<&GroupMember> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Whether the replica on a node votes.
    pub(super) fn votes(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.votes)
    }

    /// Whether a node has a target replica.
    pub(super) fn is_target(&self, node: NodeId) -> bool {
        self.row.nodes().any(|target| target == node)
    }

    /// Nodes with a target replica that does not vote yet.
    pub(super) fn incoming(&self) -> impl Iterator<Item = NodeId> {
        self.row.nodes().filter(|node| !self.votes(*node))
    }

    /// Nodes with a member that is no target.
    pub(super) fn outgoing(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().map(|member| member.node).filter(|node| !self.is_target(*node))
    }

    /// Whether the group has not reached its row yet.
    pub(super) fn is_moving(&self) -> bool {
        self.incoming().chain(self.outgoing()).next().is_some()
    }

    /// The target for a node: its member if it has one, else a new replica.
    pub(super) fn target_on(&mut self, node: NodeId) -> TargetReplica {
        if let Some(member) = self.member(node) {
            return TargetReplica { replica: member.replica.get(), node: node.get() };
        }
        let replica = self.row.next_replica.max(self.highest.get() + 1);
        self.row.next_replica = replica + 1;
        TargetReplica { replica, node: node.get() }
    }

    /// Corrects the ids of targets that cannot be reached: a leader that followed an earlier row has removed the
    /// replica, has added a later id first, or has added another replica on its node.
    pub(super) fn correct_ids(&mut self) {
        // After a recovery the group may know ids that the row does not. Such a member could never be removed.
        self.row.next_replica = self.row.next_replica.max(self.highest.get() + 1);
        for (at, (replica, node)) in self.row.replicas().enumerate().collect::<Vec<_>>() {
            if self.member(node).map_or(replica <= self.highest, |member| member.replica != replica) {
                self.row.targets[at] = self.target_on(node);
            }
        }
    }
}
