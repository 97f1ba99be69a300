//! Specification of a group by its node, and status of a group for its node.

use std::collections::BTreeMap;

use crate::effects::Role;
use crate::id::{GroupId, Index, NodeId, Offset, ReplicaId, Stamp, Term};
use crate::members::Standing;

/// Specification of a group that has a replica on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSpec {
    /// The group.
    pub id: GroupId,
    /// Whether the log is the data of the group, and is kept until a log start is committed. Other groups
    /// keep only entries that their flushed state does not cover.
    pub history: bool,
    /// This node's replica.
    pub replica: ReplicaId,
    /// Founding voters with their nodes, this replica included, the same on every node. Ignored if the disk
    /// already has the group.
    pub voters: Vec<(ReplicaId, NodeId)>,
}

/// Replicas that can be asked for snapshots and entries, with their nodes.
pub(crate) type Contacts = BTreeMap<ReplicaId, NodeId>;

/// Changes of a group's derived state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateBatch {
    /// Keys to set.
    pub puts: Vec<(Vec<u8>, Vec<u8>)>,
    /// Keys to remove, after the puts.
    pub deletes: Vec<Vec<u8>>,
}

/// Status of a group on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// This node's replica.
    pub replica: ReplicaId,
    /// Role of the replica.
    pub role: Role,
    /// Whether the replica has stopped; see [`Fault`](crate::Fault).
    pub stopped: bool,
    /// Whether the replica still needs data from a peer or replays its log. Until then it neither votes nor
    /// acknowledges.
    pub recovering: bool,
    /// Whether this node has all records from the log start on. A replica without them is no copy of old
    /// records: promote no learner and remove no old replica before this is true.
    pub history_whole: bool,
    /// First index of the log.
    pub first: Index,
    /// Last index that the flushed state covers. A restart replays the entries after it.
    pub flushed: Index,
    /// Last index that was given to the node to apply.
    pub applied: Index,
    /// Last index that is known to be on a majority of disks.
    pub committed: Index,
    /// Last index of the log.
    pub last: Index,
    /// The first offset that can be read.
    pub first_offset: Offset,
    /// The offset of the next record to be committed.
    pub next_offset: Offset,
    /// Stamp of the last applied entry.
    pub stamp: Stamp,
    /// Bytes of the entries in the log.
    pub log_bytes: u64,
    /// Whether a joint change of voters is in progress, so that decisions need two majorities.
    pub joint: bool,
    /// The highest id that a replica of the group ever had.
    pub highest_replica: ReplicaId,
    /// All members, ordered by id. Only a leader knows how far the others are.
    pub replicas: Vec<ReplicaStatus>,
}

/// Status of one replica of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The replica.
    pub replica: ReplicaId,
    /// Node of the replica.
    pub node: NodeId,
    /// Standing among the members.
    pub standing: Standing,
    /// Last index that is known to be on its disk; `None` if unknown.
    pub matched: Option<Index>,
    /// Whether it has sent a message within the last election timeout.
    pub active: bool,
    /// Whether it has all records from the log start on; `None` if unknown.
    pub history_whole: Option<bool>,
}

impl GroupStatus {
    /// The term.
    pub fn term(&self) -> Term {
        self.role.term
    }
}
