//! Status of a replica, and the part of its log that may be cut.

use super::Replica;
use crate::group::{GroupStatus, ReplicaStatus};
use crate::id::{Index, NodeId, Offset, ReplicaId};
use crate::members::Standing;
use crate::tail::Tail;

/// Bytes of entries that a group without history keeps although all replicas have them. A thousand windows of an integration
/// would fill a small disk, and nothing could free it.
const STORED_BY_ALL_BYTES_MAX: u64 = 1 << 20;

impl Replica {
    /// Returns the present status.
    pub(crate) fn status(&self) -> GroupStatus {
        let tail = self.journal.tail(self.spec.id);
        GroupStatus {
            group: self.spec.id,
            replica: self.spec.replica,
            role: self.role_now(),
            stopped: self.is_stopped(),
            recovering: false,
            history_whole: tail.missing_below.is_none(),
            first: tail.origin.0.next(),
            flushed: self.progress.flushed,
            applied: self.progress.applied,
            committed: Index::new(self.raft.state().raft_log.committed),
            last: tail.last(),
            first_offset: tail.first_offset(),
            next_offset: tail.next,
            stamp: tail.stamp,
            log_bytes: tail.log_bytes(),
            highest_replica: self.progress.members.highest(),
            joint: self.progress.members.is_joint(),
            replicas: self.progress.members.all().map(|member| self.replica_status(member, &tail)).collect(),
        }
    }

    fn replica_status(
        &self,
        (replica, node, standing): (ReplicaId, NodeId, Standing),
        tail: &Tail,
    ) -> ReplicaStatus {
        let raft = self.raft.state();
        if replica == self.spec.replica {
            let (matched, active, history_whole) = (
                Some(Index::new(raft.raft_log.persisted)),
                !self.is_stopped(),
                Some(tail.missing_below.is_none()),
            );
            return ReplicaStatus { replica, node, standing, matched, active, history_whole };
        }
        let progress = raft.prs().get(replica.get()).filter(|_| self.raft.is_leader());
        ReplicaStatus {
            replica,
            node,
            standing,
            matched: progress.map(|progress| Index::new(progress.matched)),
            active: self.peers.is_active(replica),
            history_whole: self.peers.is_history_whole(replica),
        }
    }

    /// The last entry that every voter has on disk. A leader knows it from its peers, a follower from
    /// messages of a leader. It never falls, because voters do not lose entries.
    pub(super) fn stored_by_all_now(&self) -> Index {
        let raft = self.raft.state();
        if !self.raft.is_leader() {
            return self.peers.stored_by_all;
        }
        let matched = raft.prs().iter().map(|(_, progress)| progress.matched).min();
        self.peers.stored_by_all.max(Index::new(matched.unwrap_or(0)))
    }

    /// Whether entries below the log start stay only because the flushed state does not cover them.
    pub(crate) fn cut_waits_for_flush(&self) -> bool {
        let tail = self.journal.tail(self.spec.id);
        let cut = |limit| tail.cut_before(tail.start, limit);
        tail.start.get() > 0 && cut(self.progress.kept_index()) > cut(self.progress.flushed)
    }

    /// The last entry that this replica may cut from its log; `None` if there is nothing to cut.
    ///
    /// It is never above the flushed state. A group with history is cut only by its log start. Other groups
    /// keep `keep` entries, and up to `bytes` bytes that a voter may lack. A voter that lags by more gets a
    /// snapshot. Of large entries that all replicas have, fewer are kept.
    pub(crate) fn cut_point(&self, keep: u64, bytes: u64) -> Option<Index> {
        let tail = self.journal.tail(self.spec.id);
        let limit = self.progress.flushed;
        if tail.missing_below.is_some() {
            return None;
        }
        if self.spec.history {
            return tail.cut_before(tail.start, limit);
        }
        let kept = |limit: Index| Index::new(limit.get().saturating_sub(keep));
        let stored_by_all = limit.min(self.stored_by_all_now());
        let by_count = tail.cut_before(Offset::new(u64::MAX), kept(stored_by_all));
        let by_size = tail.cut_to_size(STORED_BY_ALL_BYTES_MAX, stored_by_all);
        by_count.max(by_size).max(tail.cut_to_size(bytes, kept(limit)))
    }
}
