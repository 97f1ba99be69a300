//! The entries of all partitions, within one limit of bytes.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::SelectedRecords;
use holdfast_node_channel::arrivals::Piece;
use holdfast_node_session::Lag;
use holdfast_node_sieve::FilterKey;

use crate::index::{Found, Index};
use crate::origin::LogPosition;
use crate::tail::Tail;

/// The index takes at most this part of the bytes of the tails, besides them.
const INDEX_DIVISOR: u64 = 4;
/// Bytes that a record counts for in [`Tails::passed_bytes`] if the feed has left it out.
const SKIPPED_RECORD_BYTES: u64 = 64;

/// Tails of all partitions.
#[derive(Debug)]
pub struct Tails {
    partitions: Vec<Tail>,
    bytes: u64,
    /// Bytes of entries that are kept at most. The log's own cache shares them.
    bytes_max: u64,
    /// Partition whose oldest entry was evicted last.
    evict: usize,
    /// Readers build it as they need it.
    index: RefCell<Index>,
    looked: Cell<u64>,
    passed_bytes: u64,
}

/// Result of a read of the tail.
#[derive(Debug, PartialEq, Eq)]
pub enum TailRead<'a> {
    /// The next entry. No record before it is for the reader.
    Entry(&'a Arc<Entry>),
    /// No further record is for the reader.
    End,
    /// The next record has to be read from the log.
    Missing,
}

impl Tails {
    /// Empty tails that keep at most `bytes_max` together.
    pub fn new(partitions: usize, bytes_max: u64) -> Self {
        let mut tails = Self {
            partitions: Vec::new(),
            bytes: 0,
            bytes_max,
            evict: 0,
            index: Index::new(bytes_max / INDEX_DIVISOR).into(),
            looked: Cell::new(0),
            passed_bytes: 0,
        };
        tails.partitions.resize_with(partitions, Tail::default);
        tails
    }

    /// Changes the limit. The next entry evicts what exceeds it, and readers build the index again.
    pub fn set_bytes_max(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
        self.index = Index::new(bytes_max / INDEX_DIVISOR).into();
    }

    /// Entries come from these offsets on, one for each partition. Older entries are forgotten, because there may be a
    /// gap.
    pub fn start(&mut self, next: &[u64]) {
        self.bytes = 0;
        self.index.get_mut().clear();
        for (tail, next) in self.partitions.iter_mut().zip(next) {
            *tail = Tail::at(*next);
        }
    }

    /// The feed of a partition continues at `next`, after a gap.
    pub fn restart(&mut self, partition: Partition, next: u64) {
        self.index.get_mut().evict(partition.get(), u64::MAX);
        let old = std::mem::replace(&mut self.partitions[partition.index()], Tail::at(next));
        self.bytes -= old.pieces.iter().map(|(_, piece)| memory(piece)).sum::<u64>();
    }

    /// No further record below `next` has matched the interest of this node.
    pub fn skip_unmatched(&mut self, partition: Partition, next: u64) {
        let tail = &mut self.partitions[partition.index()];
        self.passed_bytes += next.saturating_sub(tail.next) * SKIPPED_RECORD_BYTES;
        (tail.next, tail.whole_from) = (next, next);
    }

    /// The next offset of a partition.
    #[inline]
    pub fn next(&self, partition: u16) -> u64 {
        self.partitions[usize::from(partition)].next
    }

    /// The next offset of each partition.
    pub fn all_next(&self) -> Vec<u64> {
        self.partitions.iter().map(|tail| tail.next).collect()
    }

    /// The next offsets of the partitions in which a reader lags. The tails of the `stalled` ones may be out of date, so the
    /// reader has to reach their real ends.
    pub fn ends_of(&self, lags: &[Lag], stalled: &[Partition]) -> Vec<LogPosition> {
        let end = |partition| {
            if stalled.contains(&Partition::new(partition)) { u64::MAX } else { self.next(partition) }
        };
        lags.iter().map(|lag| LogPosition::new(lag.partition, end(lag.partition))).collect()
    }

    /// Adds the next entry of a partition.
    pub fn push(&mut self, partition: Partition, entry: Arc<Entry>) {
        self.push_piece(partition, entry.base.get()..entry.end().get(), Piece::Entry(partition, entry));
    }

    /// Adds the records of a feed in one piece, however scattered they are. No other record of their range has matched.
    pub fn push_selected(&mut self, records: &Arc<SelectedRecords>) {
        if let Some((first, last)) = records.entries.first().zip(records.entries.last()) {
            let offsets = first.base.get()..last.end().get();
            self.skip_unmatched(records.partition, offsets.start);
            self.push_piece(records.partition, offsets, Piece::Selected(Arc::clone(records)));
        }
        self.skip_unmatched(records.partition, records.through);
    }

    fn push_piece(&mut self, partition: Partition, offsets: Range<u64>, piece: Piece) {
        self.bytes += memory(&piece);
        self.passed_bytes += piece.bytes();
        let tail = &mut self.partitions[partition.index()];
        debug_assert_eq!(tail.next, offsets.start, "entries come without gaps");
        tail.next = offsets.end;
        tail.pieces.push_back((tail.next, piece));
        while self.bytes > self.bytes_max {
            self.evict = (self.evict + 1) % self.partitions.len();
            if let Some((end, old)) = self.partitions[self.evict].pieces.pop_front() {
                self.bytes -= memory(&old);
                let first = std::mem::replace(&mut self.partitions[self.evict].first, end);
                if Index::ends_block(first, end) {
                    self.index.get_mut().evict(self.evict as u16, end);
                }
            }
        }
    }

    /// The entry that holds `offset`, if it is still in memory.
    #[inline]
    pub fn entry(&self, partition: u16, offset: u64) -> Option<&Arc<Entry>> {
        self.partitions[usize::from(partition)].at_or_after(offset).filter(|entry| entry.base.get() <= offset)
    }

    /// The next entry for a reader that lags.
    #[inline]
    pub fn read(&self, lag: &Lag) -> TailRead<'_> {
        let tail = &self.partitions[usize::from(lag.partition)];
        if lag.next < tail.first.max(lag.fed_from.min(tail.whole_from)) {
            return TailRead::Missing;
        }
        tail.at_or_after(lag.next).map_or(TailRead::End, TailRead::Entry)
    }

    /// Bytes by which the partitions have grown since the start of the worker, about.
    pub fn passed_bytes(&self) -> u64 {
        self.passed_bytes
    }

    /// Records that readers with a backlog have looked at so far. It measures their work.
    #[inline]
    pub fn looked(&self) -> u64 {
        self.looked.get()
    }

    /// A reader has looked at records, here or in a page of the log.
    #[inline]
    pub fn count_looked(&self, records: u64) {
        self.looked.set(self.looked.get() + records);
    }

    /// Frees the index if no reader has used it since the last call.
    pub fn free_unused_index(&mut self) {
        self.index.get_mut().free_if_unused();
    }

    pub(crate) fn tail(&self, partition: u16) -> &Tail {
        &self.partitions[usize::from(partition)]
    }

    /// As [`Index::find`].
    pub(crate) fn find(&self, partition: u16, from: u64, keys: &[FilterKey]) -> Found {
        let mut looked = 0;
        let found = self.index.borrow_mut().find(self.tail(partition), partition, from, keys, &mut looked);
        self.count_looked(looked);
        found
    }
}

/// Bytes that a piece takes. The excerpt of one small record is less than its fields.
fn memory(piece: &Piece) -> u64 {
    piece.bytes() + (piece.entries().len() * size_of::<Entry>()) as u64
}

#[cfg(test)]
mod tests {
    use holdfast_log::{Offset, Stamp};
    use holdfast_node_channel::arrivals::EntrySummary;

    use super::*;

    const PARTITION: Partition = Partition::new(0);

    fn entry(offset: u64) -> Arc<Entry> {
        Arc::new(Entry::excerpt(PARTITION.group(), Offset::new(offset), 1, Stamp::new(0), "x".into()))
    }

    fn read(tails: &Tails, next: u64, fed_from: u64) -> TailRead<'_> {
        tails.read(&Lag { fed_from, ..Lag::new(0, next) })
    }

    #[test]
    fn a_tail_with_gaps_serves_a_reader_only_from_the_start_of_its_filters() {
        let mut tails = Tails::new(1, u64::MAX);
        tails.restart(PARTITION, 2);
        tails.skip_unmatched(PARTITION, 5);
        tails.push(PARTITION, entry(5));
        tails.skip_unmatched(PARTITION, 9);
        assert_eq!(read(&tails, 1, 0), TailRead::Missing);
        assert_eq!(read(&tails, 2, 0), TailRead::Entry(&entry(5)));
        assert_eq!((read(&tails, 6, 6), read(&tails, 6, 7)), (TailRead::End, TailRead::Missing));
        assert_eq!((tails.entry(0, 4), tails.entry(0, 5)), (None, Some(&entry(5))));
        // Whole entries serve every reader.
        tails.push(PARTITION, entry(9));
        assert_eq!(read(&tails, 9, 10), TailRead::Entry(&entry(9)));
    }

    #[test]
    fn scattered_records_of_a_feed_are_one_piece_and_are_found_by_their_offsets() {
        let mut tails = Tails::new(1, u64::MAX);
        let entries = [3, 5, 8].map(entry).to_vec();
        let summary = EntrySummary::of(&entries);
        let records = SelectedRecords {
            partition: PARTITION,
            is_first: true,
            from: 0,
            through: 10,
            entries,
            summary,
            passed: Vec::new(),
        };
        tails.push_selected(&Arc::new(records));
        assert_eq!((tails.tail(0).pieces.len(), tails.next(0)), (1, 10));
        assert_eq!([4, 5, 9].map(|offset| tails.entry(0, offset)), [None, Some(&entry(5)), None]);
        assert_eq!((read(&tails, 6, 0), read(&tails, 9, 0)), (TailRead::Entry(&entry(8)), TailRead::End));
        assert_eq!(tails.tail(0).entries_from(4).count(), 2);
    }

    #[test]
    fn an_evicted_record_is_not_taken_for_one_that_did_not_match() {
        let mut tails = Tails::new(1, memory(&Piece::Entry(PARTITION, entry(0))));
        for offset in [3, 7] {
            tails.skip_unmatched(PARTITION, offset);
            tails.push(PARTITION, entry(offset));
        }
        assert_eq!((read(&tails, 3, 0), read(&tails, 4, 0)), (TailRead::Missing, TailRead::Entry(&entry(7))));
    }
}
