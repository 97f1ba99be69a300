//! The lineage of a data directory: its starts, each with a random id and a count of synced writes. An old copy lacks a
//! position that the original has announced to its peers.
//!
//! Invariant: a position is part of the write that it counts, and [`Lineage::synced`] returns it only after that write. So
//! no power cut takes an announced position away.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::NodeId;
use crate::key::lineage::{self as record, WritePosition};
use crate::key::{self, RecordError};
use crate::store::{Batch, Range, Space, Store, StoreError};

/// Starts that a directory remembers. It takes a position before them for its own.
const STARTS_MAX: u64 = 1_024;
/// Ticks for which a peer's position waits for a write of the log, before it gets one of its own: a second by default.
const UNSTORED_TICKS_MAX: u32 = 20;

/// Reason why a lineage cannot be read.
#[derive(Debug)]
pub(crate) enum LineageError {
    Store(StoreError),
    Record(RecordError),
}

/// The lineage of this directory, and what it knows of its peers' directories.
#[derive(Debug)]
pub struct Lineage {
    /// The last position of each earlier start, by its number.
    earlier: BTreeMap<u64, WritePosition>,
    /// The position in the last write that was begun.
    written: WritePosition,
    synced_writes: u64,
    peers: BTreeMap<NodeId, WritePosition>,
    /// Peers whose position differs from the one on disk.
    unstored: BTreeSet<NodeId>,
    unstored_ticks: u32,
}

impl Lineage {
    /// Reads the lineage, and begins a start with this random id. Writes nothing.
    pub(crate) fn load(store: &dyn Store, start_id: u64) -> Result<Self, LineageError> {
        let earlier = read_positions(store, record::STARTS)?;
        let start = earlier.keys().next_back().map_or(1, |last| last + 1);
        let peers = read_positions(store, record::PEERS)?;
        Ok(Self {
            earlier,
            written: WritePosition { start, start_id, writes: 0 },
            synced_writes: 0,
            peers: peers.into_iter().map(|(node, position)| (NodeId::new(node), position)).collect(),
            unstored: BTreeSet::new(),
            unstored_ticks: 0,
        })
    }

    /// The position that may be announced. `None` before the first write of this start.
    pub fn synced(&self) -> Option<WritePosition> {
        (self.synced_writes > 0).then_some(WritePosition { writes: self.synced_writes, ..self.written })
    }

    /// Whether this directory has passed the position, in this start or an earlier one.
    pub fn contains(&self, position: WritePosition) -> bool {
        let reached = if position.start >= self.written.start {
            self.synced()
        } else if let Some(last) = self.earlier.get(&position.start) {
            Some(*last)
        } else {
            // The start is forgotten, and a healthy node must never be refused.
            return true;
        };
        reached.is_some_and(|last| last.start_id == position.start_id && last.writes >= position.writes)
    }

    /// The last position that a peer has announced.
    pub fn of_peer(&self, node: NodeId) -> Option<WritePosition> {
        self.peers.get(&node).copied()
    }

    /// Records the position of a peer. The next write stores it.
    pub fn set_peer(&mut self, node: NodeId, position: WritePosition) {
        let before = self.peers.insert(node, position);
        if before != Some(position) {
            self.unstored.insert(node);
        }
        // Starts are rare, and copies are most often made between two of them.
        if before.is_none_or(|before| before.start_id != position.start_id) {
            self.request_write();
        }
    }

    pub(crate) fn tick(&mut self) {
        self.unstored_ticks = self.unstored_ticks.saturating_add(u32::from(!self.unstored.is_empty()));
    }

    /// Makes a write due, if a position of a peer is not stored.
    pub(crate) fn request_write(&mut self) {
        if !self.unstored.is_empty() {
            self.unstored_ticks = UNSTORED_TICKS_MAX;
        }
    }

    pub(crate) fn is_write_due(&self) -> bool {
        self.unstored_ticks >= UNSTORED_TICKS_MAX
    }

    /// Adds the positions of peers to a write.
    pub(crate) fn put_peers(&mut self, batch: &mut Batch) {
        for node in std::mem::take(&mut self.unstored) {
            batch.put(Space::Meta, &record::peer_key(node), record::encode(self.peers[&node]));
        }
        self.unstored_ticks = 0;
    }

    /// Counts a write, and adds the new position to it.
    pub(crate) fn count_write(&mut self, batch: &mut Batch) {
        let start = self.written.start;
        if self.written.writes == 0 && start > STARTS_MAX {
            batch.delete(Space::Meta, &record::start_key(start - STARTS_MAX));
        }
        self.written.writes += 1;
        batch.put(Space::Meta, &record::start_key(start), record::encode(self.written));
    }

    /// The last write that was begun is on disk.
    pub(crate) fn write_synced(&mut self) {
        self.synced_writes = self.written.writes;
    }
}

/// The positions in a range of keys, by the number in the key.
fn read_positions(
    store: &dyn Store,
    [from, to]: [[u8; 1]; 2],
) -> Result<BTreeMap<u64, WritePosition>, LineageError> {
    let mut records = Vec::new();
    store
        .scan(Range { space: Space::Meta, from: &from, to: &to }, &mut |key, value| {
            records
                .extend(key::number_of(key).map(|number| record::decode(value).map(|value| (number, value))));
            true
        })
        .map_err(LineageError::Store)?;
    records.into_iter().collect::<Result<_, _>>().map_err(LineageError::Record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::MemoryStore;

    /// A start with this many writes. Returns its last position.
    fn run(store: &MemoryStore, start_id: u64, writes: usize) -> WritePosition {
        let mut lineage = Lineage::load(store, start_id).unwrap();
        for _ in 0..writes {
            let mut batch = Batch::default();
            lineage.count_write(&mut batch);
            store.write_log(&batch, true).unwrap();
            lineage.write_synced();
        }
        lineage.synced().unwrap()
    }

    fn contains(store: &MemoryStore, position: WritePosition) -> bool {
        Lineage::load(store, 0).unwrap().contains(position)
    }

    #[test]
    fn a_copy_never_gains_the_later_positions_of_its_original() {
        let [original, copy] = [MemoryStore::new(), MemoryStore::new()];
        let copied = run(&copy, 7, 3);
        let later = [run(&original, 7, 4), run(&original, 8, 1), run(&original, 9, 1)];
        for start_id in 20..25 {
            assert!(contains(&copy, copied) && contains(&original, copied));
            assert!(
                later.iter().all(|position| contains(&original, *position) && !contains(&copy, *position))
            );
            run(&copy, start_id, 10);
        }
    }

    #[test]
    fn the_oldest_starts_are_forgotten_and_count_as_known() {
        let store = MemoryStore::new();
        let first = run(&store, 1, 1);
        for start_id in 2..STARTS_MAX + 3 {
            run(&store, start_id, 1);
        }
        assert_eq!(Lineage::load(&store, 0).unwrap().earlier.len() as u64, STARTS_MAX);
        assert!(contains(&store, first));
    }
}
