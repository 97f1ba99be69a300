//! The bundle index of a partition: where the owed records of the cleaned part of its log are. See docs/internals/log-cleaning.md.
//!
//! Invariant: an owed record below `end` lies in a bundle of the index, or in one of its gaps. Ranges do not overlap.

mod update;
mod bloom;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::message::records;
use prost::Message;

use crate::changes::Changes;

pub use bloom::level_hashes;
pub use update::BundleUpdate;

/// Key of the row with `end`. Followed by the end of a range, it is the key of that range.
pub(super) const BUNDLES: u8 = b'b';

/// Offsets whose owed records are in one bundle, or are missing.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexedRange {
    /// First offset.
    #[prost(uint64, tag = "1")]
    pub from: u64,
    /// The offset behind the last one.
    #[prost(uint64, tag = "2")]
    pub to: u64,
    /// The offset of the bundle itself. `None`: the range is a gap.
    #[prost(uint64, optional, tag = "3")]
    pub bundle: Option<u64>,
    /// Bytes of the bundle's entry.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// Records in the bundle.
    #[prost(uint64, tag = "5")]
    pub messages: u64,
    #[prost(bytes = "vec", tag = "6")]
    levels: Vec<u8>,
}

impl IndexedRange {
    fn gap(offsets: Range<u64>) -> Self {
        Self { from: offsets.start, to: offsets.end, ..Self::default() }
    }

    /// Whether a Topic Filter with these [`level_hashes`] may match a record of the bundle.
    pub fn may_match(&self, levels: &[u64]) -> bool {
        // The last levels differ most between topics.
        levels.iter().rev().all(|level| bloom::may_contain(&self.levels, *level))
    }
}

/// The index. Clones share their ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BundleIndex {
    /// By their ends.
    ranges: BTreeMap<u64, Arc<IndexedRange>>,
    end: u64,
}

impl BundleIndex {
    /// The offset up to which the log is cleaned. What is cut beyond it is a gap.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The ranges that end above an offset, in order.
    pub fn ranges_from(&self, offset: u64) -> impl DoubleEndedIterator<Item = &Arc<IndexedRange>> {
        self.ranges.range(offset.saturating_add(1)..).map(|(_, range)| range)
    }

    /// The last range that lies wholly below an offset.
    pub fn range_before(&self, offset: u64) -> Option<&Arc<IndexedRange>> {
        self.ranges.range(..=offset).next_back().map(|(_, range)| range)
    }

    /// The first offset of the log that a session at this position needs.
    pub fn needed_from(&self, position: u64) -> u64 {
        self.ranges_from(position).filter_map(|range| range.bundle).fold(position.max(self.end), u64::min)
    }

    /// Applies the update that an entry carries.
    pub fn apply(&mut self, update: BundleUpdate, entry: &Entry, changes: &mut Changes) {
        if update.term != entry.term.get() || update.from >= update.to {
            return;
        }
        // The log was cut up to here when its cleaning began.
        self.add_gap(self.end..update.from, changes);
        if update.is_gap {
            self.add_gap(update.from..update.to, changes);
        } else {
            self.clear(update.from..update.to, changes);
        }
        if let (Some(first), Some(last)) = (update.excerpts.first(), update.excerpts.last()) {
            let range = IndexedRange {
                from: first.base,
                to: last.base + records(&last.payload).count() as u64,
                bundle: Some(entry.base.get()),
                bytes: entry.bytes(),
                messages: update.messages,
                levels: update.levels,
            };
            self.insert(range, changes);
        }
        self.end = self.end.max(update.to);
        changes.put(vec![BUNDLES], &self.end);
    }

    /// The log begins at `start` from now on. The ranges of the bundles below it become gaps.
    pub fn log_cut(&mut self, start: u64, changes: &mut Changes) {
        let is_cut = |range: &&Arc<IndexedRange>| range.bundle.is_some_and(|offset| offset < start);
        let cut: Vec<_> = self.ranges.values().filter(is_cut).map(|range| range.from..range.to).collect();
        cut.into_iter().for_each(|offsets| self.add_gap(offsets, changes));
        // Every reader that is further back finds a gap anyway.
        let is_passed = (1..start).contains(&self.end);
        if is_passed && self.ranges.values().all(|range| range.bundle.is_none()) {
            self.clear(0..self.end, changes);
            self.end = 0;
            changes.delete(vec![BUNDLES]);
        }
    }

    /// Adds a stored row, by its key without the first byte. `None`: it cannot be decoded.
    pub(super) fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        if key.is_empty() {
            self.end = u64::decode(value).ok()?;
        } else {
            let range = IndexedRange::decode(value).ok().filter(|range| key == range.to.to_be_bytes())?;
            self.ranges.insert(range.to, Arc::new(range));
        }
        Some(())
    }

    fn add_gap(&mut self, mut offsets: Range<u64>, changes: &mut Changes) {
        if offsets.is_empty() {
            return;
        }
        if let Some(before) = self.ranges.get(&offsets.start).filter(|before| before.bundle.is_none()) {
            offsets.start = before.from;
        }
        self.clear(offsets.clone(), changes);
        self.insert(IndexedRange::gap(offsets), changes);
    }

    /// Removes what the index has for some offsets. Of a range that lies partly among them, the rest becomes a gap.
    fn clear(&mut self, offsets: Range<u64>, changes: &mut Changes) {
        let overlapping = self.ranges_from(offsets.start).take_while(|range| range.from < offsets.end);
        for old in overlapping.cloned().collect::<Vec<_>>() {
            self.ranges.remove(&old.to);
            changes.delete(key(old.to));
            for rest in [old.from..offsets.start, offsets.end..old.to] {
                if !rest.is_empty() {
                    self.insert(IndexedRange::gap(rest), changes);
                }
            }
        }
    }

    fn insert(&mut self, range: IndexedRange, changes: &mut Changes) {
        changes.put(key(range.to), &range);
        self.ranges.insert(range.to, Arc::new(range));
    }
}

fn key(end: u64) -> Vec<u8> {
    [&[BUNDLES][..], &end.to_be_bytes()].concat()
}
