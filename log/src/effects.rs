//! Output of the engine as values. The driver keeps one [`Effects`] and reuses it every turn.

use std::sync::Arc;

use crate::bulk::Bulk;
use crate::committed_entry::CommittedEntry;
use crate::fault::Fault;
use crate::heartbeat::NodeHeartbeat;
use crate::id::{GroupId, Index, NodeId, ReplicaId, Term};
use crate::members::Members;
use crate::message::Message;

/// Output of one turn. The driver drains all of it before the next turn.
#[derive(Debug, Default)]
pub struct Effects {
    /// Filled by `collect`: messages that wait for no write of this node, such as those of a leader.
    pub send_now: Vec<Message>,
    /// Filled by `collect`: node heartbeats with their receivers, which may leave before the sync. Empty until
    /// [`Engine::allow_hibernation`](crate::Engine::allow_hibernation) is called on this or another node.
    pub heartbeats: Vec<(NodeId, NodeHeartbeat)>,
    /// Filled by `collect` and `commit`: votes and acknowledgements whose write has ended.
    pub send_after: Vec<Message>,
    /// Filled by `collect` and `commit`: entries to apply, in order within each group.
    pub committed: Vec<CommittedEntry>,
    /// Filled by `collect` and `commit`: changes of leadership, in order within each group. Apply `committed`
    /// first: it has the entries that a new leader needs.
    pub roles: Vec<(GroupId, Role)>,
    /// Filled by `collect`: answers to `Engine::read_index`.
    pub reads: Vec<ReadReady>,
    /// Filled by `collect`: snapshots, histories and requests for them. Send them on a separate stream, so
    /// that they do not delay other messages. Any of them may be lost.
    pub bulk: Vec<Bulk>,
    /// Filled by `collect`: groups whose state was replaced by a snapshot of this index. The driver drops the
    /// state that it had derived and loads [`Engine::state`](crate::Engine::state) before it applies
    /// `committed`, which continues after this index.
    pub installed: Vec<(GroupId, Index)>,
    /// Filled by `collect` with `Config::in_steps`: the state of a snapshot, in parts before `installed` names its group.
    pub snapshot_rows: Vec<SnapshotRows>,
    /// Filled by `collect` and `commit`: new members of groups, in order. If this replica is no longer a
    /// member, delete its data with [`Engine::retire`](crate::Engine::retire).
    pub members: Vec<(GroupId, Arc<Members>)>,
    /// Replicas that have stopped, with the reason. They neither vote nor acknowledge any more.
    pub stopped: Vec<(GroupId, Fault)>,
    /// Filled by `collect`: entries that no replica can read. Readers get [`ReadError::Lost`] for their records.
    ///
    /// [`ReadError::Lost`]: crate::ReadError::Lost
    pub lost: Vec<LostEntry>,
}

/// A part of the derived state of a snapshot.
#[derive(Debug)]
pub struct SnapshotRows {
    /// The group.
    pub group: GroupId,
    /// Whether the driver has to drop the state that it has.
    pub is_first: bool,
    /// Keys and values, in the order of the keys.
    pub rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Entry that no replica can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostEntry {
    /// The group.
    pub group: GroupId,
    /// Index of the entry.
    pub index: Index,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.send_now.is_empty()
            && self.heartbeats.is_empty()
            && self.send_after.is_empty()
            && self.committed.is_empty()
            && self.roles.is_empty()
            && self.reads.is_empty()
            && self.bulk.is_empty()
            && self.installed.is_empty()
            && self.snapshot_rows.is_empty()
            && self.members.is_empty()
            && self.stopped.is_empty()
            && self.lost.is_empty()
    }

    /// Empties all lists and keeps their memory.
    pub fn clear(&mut self) {
        self.send_now.clear();
        self.heartbeats.clear();
        self.send_after.clear();
        self.committed.clear();
        self.roles.clear();
        self.reads.clear();
        self.bulk.clear();
        self.installed.clear();
        self.snapshot_rows.clear();
        self.members.clear();
        self.stopped.clear();
        self.lost.clear();
    }
}

/// Role of a replica in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Role {
    /// Whether the replica leads **and has applied the first entry of its term**, so that it accepts
    /// proposals.
    pub leads: bool,
    /// Term of the replica.
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<ReplicaId>,
}

/// Answer to [`Engine::read_index`](crate::Engine::read_index): a read of the group's state is current once
/// everything up to `index` is applied here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    /// The group.
    pub group: GroupId,
    /// Token of the request.
    pub token: u64,
    /// Index that has to be applied before the read.
    pub index: Index,
}
