//! Raft's interface to the log of one group.

use std::cell::Cell;
use std::sync::Arc;

use raft::eraftpb::{self, ConfState, Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::group::GroupSpec;
use crate::id::{GroupId, Index, Term};
use crate::journal::{Journal, JournalError};
use crate::key::hard_state::HardState;
use crate::log_item::LogItem;

/// Log of one group, as Raft reads it.
pub(crate) struct GroupStorage {
    journal: Arc<Journal>,
    group: GroupId,
    /// Whether reads of old entries are throttled. False for groups without a history: they keep few entries,
    /// and a returning node cannot serve clients without them.
    throttled: bool,
    first: RaftState,
    /// Last entry that a follower needed and no replica can read. The follower needs a snapshot of it or a later one.
    last_unreadable: Cell<(Index, Term)>,
}

impl GroupStorage {
    /// `hard_state` and `members` are Raft's initial state. Raft keeps its own copy from then on.
    pub(crate) fn new(
        journal: Arc<Journal>,
        spec: &GroupSpec,
        hard_state: &HardState,
        members: ConfState,
    ) -> Self {
        let raft = eraftpb::HardState {
            term: hard_state.term.get(),
            vote: hard_state.vote.map_or(0, |replica| replica.get()),
            commit: hard_state.commit.get(),
            ..eraftpb::HardState::default()
        };
        let (group, throttled) = (spec.id, spec.history);
        let last_unreadable = Cell::default();
        Self { journal, group, throttled, first: RaftState::new(raft, members), last_unreadable }
    }
}

impl Storage for GroupStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.first.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        let range = (Index::new(low), Index::new(high));
        // Only reads for a follower can be deferred.
        let cold = self.throttled && context.can_async() && self.journal.is_cold(self.group, range.0);
        if cold && !self.journal.read_throttle.may_read() {
            self.journal.read_throttle.defer(self.group, context);
            return Err(StorageError::LogTemporarilyUnavailable.into());
        }
        let mut items = match self.journal.entries(self.group, range, bytes_max) {
            // Raft reads again at the next heartbeat. A peer may have repaired the entry by then.
            Err(JournalError::Damaged(..)) if context.can_async() => {
                return Err(StorageError::LogTemporarilyUnavailable.into());
            }
            other => other.map_err(to_raft)?,
        };
        if let Some(at) = items.iter().position(LogItem::is_unreadable) {
            let unreadable = (items[at].index(), items[at].term());
            items.truncate(at);
            if items.is_empty() {
                self.last_unreadable.set(self.last_unreadable.get().max(unreadable));
                return Err(StorageError::Compacted.into());
            }
        }
        if cold {
            self.journal.read_throttle.spend(items.iter().map(LogItem::bytes).sum());
        }
        Ok(items.iter().map(LogItem::to_raft).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let tail = self.journal.tail(self.group);
        if index > tail.last().get() {
            return Err(StorageError::Unavailable.into());
        }
        drop(tail);
        self.journal.term(self.group, Index::new(index)).map(|term| term.get()).map_err(to_raft)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.journal.tail(self.group).origin.0.next().get())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.journal.tail(self.group).last().get())
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        // This is only the lowest index that a snapshot has. The snapshot itself is sent beside Raft, and is
        // usually newer.
        let origin = self.journal.tail(self.group).origin.max(self.last_unreadable.get());
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (origin.0.get(), origin.1.get());
        metadata.set_conf_state(self.first.conf_state.clone());
        Ok(snapshot)
    }
}

fn to_raft(error: JournalError) -> raft::Error {
    match error {
        JournalError::Compacted => StorageError::Compacted.into(),
        // Raft panics at other errors. This one says that the entries are not available here.
        JournalError::Damaged(..) | JournalError::DamagedEntries(..) => StorageError::Compacted.into(),
        JournalError::Store(error) => StorageError::Other(Box::new(error)).into(),
    }
}
