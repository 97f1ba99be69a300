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
    /// Bytes that the next read for a follower may return. Without them it gets no entries; see `flow.rs`.
    pub(super) allowed_bytes: Cell<Option<u64>>,
    /// The last term that was read from disk. Each append to a follower that waits for its turn names the same entry.
    cold_term: Cell<Option<(Index, Term)>>,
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
        Self {
            journal,
            group,
            throttled,
            first: RaftState::new(raft, members),
            last_unreadable: Cell::default(),
            allowed_bytes: Cell::default(),
            cold_term: Cell::default(),
        }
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
        let mut bytes_max = max_size.into().unwrap_or(u64::MAX);
        // Only reads for a follower can be deferred.
        if context.can_async() {
            let Some(allowed) = self.allowed_bytes.take() else { return Ok(Vec::new()) };
            bytes_max = bytes_max.min(allowed);
        }
        let range = (Index::new(low), Index::new(high));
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
        let index = Index::new(index);
        let tail = self.journal.tail(self.group);
        if index > tail.last() {
            return Err(StorageError::Unavailable.into());
        }
        let read_before = || self.cold_term.get().filter(|(read, _)| *read == index).map(|(_, term)| term);
        if let Some(term) = tail.term(index).or_else(read_before) {
            return Ok(term.get());
        }
        drop(tail);
        // An entry leaves the memory only when it is applied, so its term stays.
        let term = self.journal.term(self.group, index).map_err(to_raft)?;
        self.cold_term.set(Some((index, term)));
        Ok(term.get())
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
