//! An index from filter keys to the records of the tails. Without it, each reader that lags would match each record.
//!
//! It is built in blocks of offsets, for the shapes that readers ask for, and dropped when nobody has asked for a while.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_node_sieve::{FilterKey, Shape};

use crate::origin::{Candidate, records_from};
use crate::tail::Tail;

/// Offsets of a block. Building one takes a fraction of a millisecond.
const BLOCK_OFFSETS: u64 = 4_096;
/// New offsets for which the last block is extended. Fewer are matched faster than sorted in.
const EXTEND_FROM: u64 = 16;
/// Rows that a block counts for, besides its own.
const BLOCK_ROWS: usize = 8;

/// The index of all partitions.
#[derive(Debug)]
pub(crate) struct Index {
    blocks: BTreeMap<BlockKey, Block>,
    rows: usize,
    /// Above it, readers match for themselves.
    rows_max: usize,
    /// Whether a reader has asked since the last [`Index::free_if_unused`].
    is_used: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BlockKey {
    partition: u16,
    first: u64,
    shape: Shape,
}

#[derive(Debug)]
struct Block {
    /// The records below this offset have their rows.
    end: u64,
    /// Sorted.
    rows: Vec<Row>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    hash: u32,
    /// Counts from the first offset of the block.
    offset: u32,
    /// As [`Candidate::rest_bytes`].
    rest_bytes: u32,
}

/// The records within some offsets that may match a reader's filters.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) offsets: Range<u64>,
    /// By offset.
    pub(crate) candidates: Vec<Candidate>,
}

impl Index {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let rows_max = usize::try_from(bytes_max).unwrap_or(usize::MAX) / size_of::<Row>();
        Self { blocks: BTreeMap::new(), rows: 0, rows_max, is_used: false }
    }

    pub(crate) fn clear(&mut self) {
        self.blocks.clear();
        self.rows = 0;
    }

    pub(crate) fn free_if_unused(&mut self) {
        if !std::mem::take(&mut self.is_used) {
            self.clear();
        }
    }

    /// Drops the blocks of a partition whose records the tail has evicted.
    pub(crate) fn evict(&mut self, partition: u16, below: u64) {
        let is_evicted = |key: &BlockKey| key.partition == partition && key.first + BLOCK_OFFSETS <= below;
        for (_, block) in self.blocks.extract_if(.., |key, _| is_evicted(key)) {
            self.rows -= BLOCK_ROWS + block.rows.len();
        }
    }

    /// Whether an eviction from `old` up to `new` has passed the end of a block.
    pub(crate) fn ends_block(old: u64, new: u64) -> bool {
        old / BLOCK_OFFSETS != new / BLOCK_OFFSETS
    }

    /// The candidates for sorted keys from an offset on, as far as its block is indexed. Adds its work to `looked`, in records.
    pub(crate) fn find(
        &mut self,
        tail: &Tail,
        partition: u16,
        from: u64,
        keys: &[FilterKey],
        looked: &mut u64,
    ) -> Found {
        self.is_used = true;
        let first = from - from % BLOCK_OFFSETS;
        let mut end = tail.next.min(first + BLOCK_OFFSETS);
        let mut candidates = Vec::new();
        for keys in keys.chunk_by(|one, other| one.shape == other.shape) {
            let key = BlockKey { partition, first, shape: keys[0].shape };
            self.extend(tail, key, looked);
            let Some(block) = self.blocks.get(&key).filter(|block| block.end > from) else {
                return Found::default();
            };
            end = end.min(block.end);
            *looked += keys.len() as u64;
            for key in keys {
                candidates.extend(block.candidates(first, key.hash, from));
            }
        }
        candidates.retain(|candidate| candidate.offset < end);
        candidates.sort_unstable_by_key(|candidate| candidate.offset);
        Found { offsets: from..end, candidates }
    }

    /// Builds a block, or adds the records that have come since.
    fn extend(&mut self, tail: &Tail, key: BlockKey, looked: &mut u64) {
        let end = tail.next.min(key.first + BLOCK_OFFSETS);
        let from = self.blocks.get(&key).map_or(key.first, |block| block.end);
        let is_full = end == key.first + BLOCK_OFFSETS;
        let is_worthwhile = from + EXTEND_FROM <= end || is_full && from < end;
        if !is_worthwhile || self.rows >= self.rows_max {
            return;
        }
        let block = self.blocks.entry(key).or_insert_with(|| {
            self.rows += BLOCK_ROWS;
            Block { end, rows: Vec::new() }
        });
        let before = block.rows.len();
        for entry in tail.entries_from(from).take_while(|entry| entry.base.get() < end) {
            for (offset, record, bytes) in records_from(entry, from).take_while(|(offset, ..)| *offset < end)
            {
                *looked += 1;
                let offset = (offset - key.first) as u32;
                let rest_bytes = u32::try_from(bytes.len()).expect("an entry is below 4 GiB");
                block.rows.extend(key.shape.hash(record.topic).map(|hash| Row { hash, offset, rest_bytes }));
            }
        }
        // The stable sort merges the old rows in linear time.
        block.rows.sort();
        block.end = end;
        self.rows += block.rows.len() - before;
    }
}

impl Block {
    /// The records with a hash, from an offset on. `first` is the first offset of the block.
    fn candidates(&self, first: u64, hash: u32, from: u64) -> impl Iterator<Item = Candidate> {
        let lowest = Row { hash, offset: (from - first) as u32, rest_bytes: 0 };
        let rows = &self.rows[self.rows.partition_point(|row| *row < lowest)..];
        rows.iter().take_while(move |row| row.hash == hash).map(move |row| Candidate {
            offset: first + u64::from(row.offset),
            rest_bytes: Some(row.rest_bytes),
        })
    }
}
