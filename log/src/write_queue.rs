//! Synced writes of the log. One is in flight at a time, on any thread, while the engine fills the next.
//!
//! Invariant: each write has the hard states that belong to its entries, so no commit index on disk is ahead of the log and no
//! entry is ahead of its term.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::id::{GroupId, Index};
use crate::key::{self, hard_state::HardState};
use crate::lineage::Lineage;
use crate::store::{Batch, Range, Space, Store, StoreError};

/// Number of a write. The first one has 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteNumber(u64);

/// The open write, and the one in flight.
pub(crate) struct WriteQueue {
    store: Arc<dyn Store>,
    /// Changes of the open write.
    pub(crate) batch: Batch,
    /// Hard states that differ from those on disk. A commit index alone is not worth a sync, so they wait for a write.
    hard_states: BTreeMap<GroupId, HardState>,
    cuts: Vec<Cut>,
    /// Whether the hard states have to be written even without other changes.
    is_requested: bool,
    in_flight: Option<LogWrite>,
    /// Ticks since the write in flight was taken.
    age_ticks: u32,
    synced: WriteNumber,
    /// Bytes of all writes that were taken.
    taken_bytes: u64,
    /// `None` on a node without peers.
    pub(crate) lineage: Option<Lineage>,
}

/// Entries whose files are deleted after the write: before it, a start would still expect them.
type Cut = (GroupId, std::ops::Range<Index>);

/// A synced write of the log, from [`Engine::take_write`](crate::Engine::take_write).
#[derive(Clone)]
#[must_use = "the engine takes no other write before this one is finished"]
pub struct LogWrite {
    number: WriteNumber,
    bytes: u64,
    /// Locked while it runs. The engine has a clone, with which it can wait for the write, or do it itself.
    stage: Arc<Mutex<Stage>>,
}

enum Stage {
    Waiting { store: Arc<dyn Store>, batch: Batch, cuts: Vec<Cut> },
    Done(Result<(), StoreError>),
}

/// Proof that a write has run, for [`Engine::written`](crate::Engine::written).
#[derive(Debug)]
#[must_use = "it may have failed"]
pub struct FinishedWrite {
    number: WriteNumber,
    result: Result<(), StoreError>,
}

impl LogWrite {
    /// Writes and syncs, unless the engine has done so meanwhile.
    pub fn run(self) -> FinishedWrite {
        let mut stage = self.stage.lock().expect("no write panics");
        let result = match &*stage {
            Stage::Done(result) => result.clone(),
            Stage::Waiting { store, batch, cuts } => write(&**store, batch, cuts),
        };
        *stage = Stage::Done(result.clone());
        FinishedWrite { number: self.number, result }
    }
}

fn write(store: &dyn Store, batch: &Batch, cuts: &[Cut]) -> Result<(), StoreError> {
    store.write_log(batch, true)?;
    cuts.iter().try_for_each(|(group, entries)| {
        let (from, to) = (key::entry::key(*group, entries.start), key::entry::key(*group, entries.end));
        store.reclaim(Range { space: Space::Entry, from: &from, to: &to })
    })
}

impl WriteQueue {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            store,
            batch: Batch::default(),
            hard_states: BTreeMap::new(),
            cuts: Vec::new(),
            is_requested: false,
            in_flight: None,
            age_ticks: 0,
            synced: WriteNumber::default(),
            taken_bytes: 0,
            lineage: None,
        }
    }

    /// The last write that is on disk.
    pub(crate) fn synced(&self) -> WriteNumber {
        self.synced
    }

    /// The write that takes new changes.
    pub(crate) fn open(&self) -> WriteNumber {
        WriteNumber(self.taken_writes() + 1)
    }

    pub(crate) fn taken_writes(&self) -> u64 {
        self.synced.0 + u64::from(self.in_flight.is_some())
    }

    pub(crate) fn taken_bytes(&self) -> u64 {
        self.taken_bytes
    }

    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.batch.bytes() + self.in_flight.as_ref().map_or(0, |write| write.bytes)
    }

    /// Ticks for which a write has been in flight.
    pub(crate) fn age_ticks(&self) -> Option<u32> {
        self.in_flight.as_ref().map(|_| self.age_ticks)
    }

    pub(crate) fn tick(&mut self) {
        self.age_ticks = self.age_ticks.saturating_add(1);
        if let Some(lineage) = &mut self.lineage {
            lineage.tick();
        }
    }

    /// The entries up to its commit index must be in the open write, or an earlier one.
    pub(crate) fn set_hard_state(&mut self, group: GroupId, hard_state: HardState) {
        self.hard_states.insert(group, hard_state);
    }

    /// Makes the open write due if a hard state has changed.
    pub(crate) fn request_hard_states(&mut self) {
        self.is_requested = !self.hard_states.is_empty();
    }

    /// Frees the disk space of entries that the open write deletes.
    pub(crate) fn reclaim_after(&mut self, group: GroupId, entries: std::ops::Range<Index>) {
        self.cuts.push((group, entries));
    }

    /// Whether [`WriteQueue::take`] returns a write.
    pub(crate) fn is_due(&self) -> bool {
        self.in_flight.is_none()
            && (self.has_changes() || self.lineage.as_ref().is_some_and(Lineage::is_write_due))
    }

    /// Whether a group needs a write.
    fn has_changes(&self) -> bool {
        self.is_requested || !self.batch.is_empty()
    }

    /// Ends the open write, if it has changes and none is in flight.
    pub(crate) fn take(&mut self) -> Option<LogWrite> {
        if !self.is_due() {
            return None;
        }
        let has_changes = self.has_changes();
        let (mut batch, cuts) = (std::mem::take(&mut self.batch), std::mem::take(&mut self.cuts));
        for (group, hard_state) in std::mem::take(&mut self.hard_states) {
            batch.put(Space::Meta, &key::hard_state::key(group), hard_state.encode());
        }
        let (number, bytes) = (self.open(), batch.bytes());
        if let Some(lineage) = &mut self.lineage {
            lineage.put_peers(&mut batch);
            // If the positions of peers counted, idle nodes would answer each other's writes for ever.
            if has_changes {
                lineage.count_write(&mut batch);
            }
        }
        let stage = Arc::new(Mutex::new(Stage::Waiting { store: Arc::clone(&self.store), batch, cuts }));
        (self.is_requested, self.age_ticks) = (false, 0);
        self.taken_bytes += bytes;
        Some(self.in_flight.insert(LogWrite { number, bytes, stage }).clone())
    }

    pub(crate) fn finish(
        &mut self,
        FinishedWrite { number, result }: FinishedWrite,
    ) -> Result<(), StoreError> {
        result?;
        if number > self.synced {
            (self.synced, self.in_flight) = (number, None);
            if let Some(lineage) = &mut self.lineage {
                lineage.write_synced();
            }
        }
        Ok(())
    }

    /// Waits for the write in flight, then does the open one on this thread if it is due.
    pub(crate) fn sync(&mut self) -> Result<(), StoreError> {
        while let Some(write) = self.in_flight.clone().or_else(|| self.take()) {
            self.finish(write.run())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Term;
    use crate::store::MemoryStore;

    fn queue_with_a_write_in_flight() -> (Arc<MemoryStore>, WriteQueue, LogWrite) {
        let store = Arc::new(MemoryStore::new());
        let mut queue = WriteQueue::new(store.clone());
        queue.batch.put(Space::Meta, b"key", "first");
        let write = queue.take().unwrap();
        queue.batch.put(Space::Meta, b"key", "second");
        (store, queue, write)
    }

    #[test]
    fn the_next_write_is_taken_when_the_last_one_is_finished() {
        let (_, mut queue, write) = queue_with_a_write_in_flight();
        assert!(queue.take().is_none());
        queue.finish(write.run()).unwrap();
        assert_eq!((queue.synced(), queue.take().unwrap().number), (WriteNumber(1), WriteNumber(2)));
    }

    #[test]
    fn a_write_that_the_engine_has_done_itself_is_not_repeated_and_confirms_no_later_one() {
        let (store, mut queue, write) = queue_with_a_write_in_flight();
        queue.sync().unwrap();
        queue.batch.put(Space::Meta, b"key", "third");
        let _third = queue.take().unwrap();
        queue.finish(write.run()).unwrap();
        assert_eq!(store.get(Space::Meta, b"key").unwrap().unwrap(), "second");
        assert_eq!((queue.synced(), queue.age_ticks()), (WriteNumber(2), Some(0)));
    }

    #[test]
    fn a_failure_on_another_thread_also_fails_the_engine_that_waits() {
        let (store, mut queue, write) = queue_with_a_write_in_flight();
        store.fail_sync();
        let failed = write.run();
        assert!(queue.sync().is_err() && queue.finish(failed).is_err());
        assert_eq!(queue.synced(), WriteNumber(0));
    }

    #[test]
    fn a_hard_state_alone_is_written_only_on_request() {
        let mut queue = WriteQueue::new(Arc::new(MemoryStore::new()));
        queue.request_hard_states();
        queue.set_hard_state(
            GroupId::new(1),
            HardState { term: Term::new(1), vote: None, commit: Index::new(7) },
        );
        assert!(!queue.is_due());
        queue.request_hard_states();
        assert!(queue.is_due());
    }
}
