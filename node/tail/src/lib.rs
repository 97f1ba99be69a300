//! The newest committed entries of each partition that this worker received. Sessions that lag a little read them from
//! here instead of the disk.
//!
//! The tail of a partition that is not local has only the records that matched the interest of this node at their time. So
//! it serves a reader only from the offset on at which the feed had the reader's filters.

pub mod read_partitions;
pub mod origin;

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::routing::Partition;
use holdfast_node_session::Lag;

use origin::LogPosition;

/// Tails of all partitions.
#[derive(Debug)]
pub struct Tails {
    partitions: Vec<Tail>,
    bytes: u64,
    /// Bytes of entries that are kept at most. The log's own cache shares them.
    bytes_max: u64,
    /// Partition whose oldest entry was evicted last.
    evict: usize,
}

/// Tail of one partition.
#[derive(Debug, Default)]
struct Tail {
    /// Each with its end, so that a search loads no entry.
    entries: VecDeque<(u64, Arc<Entry>)>,
    /// Next offset. Every session has the messages below it, or lags.
    next: u64,
    /// From this offset on, everything that the feed has brought is in memory.
    first: u64,
    /// From this offset on, the feed has brought whole entries.
    whole_from: u64,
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
        let mut tails = Self { partitions: Vec::new(), bytes: 0, bytes_max, evict: 0 };
        tails.partitions.resize_with(partitions, Tail::default);
        tails
    }

    /// Entries come from these offsets on, one for each partition. Older entries are forgotten, because there may be a
    /// gap.
    pub fn start(&mut self, next: &[u64]) {
        self.bytes = 0;
        for (tail, next) in self.partitions.iter_mut().zip(next) {
            *tail = Tail::at(*next);
        }
    }

    /// The feed of a partition continues at `next`, after a gap.
    pub fn restart(&mut self, partition: Partition, next: u64) {
        let old = std::mem::replace(&mut self.partitions[partition.index()], Tail::at(next));
        self.bytes -= old.entries.iter().map(|(_, entry)| memory(entry)).sum::<u64>();
    }

    /// No further record below `next` has matched the interest of this node.
    pub fn skip_unmatched(&mut self, partition: Partition, next: u64) {
        let tail = &mut self.partitions[partition.index()];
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
        self.bytes += memory(&entry);
        let tail = &mut self.partitions[partition.index()];
        debug_assert_eq!(tail.next, entry.base.get(), "entries come without gaps");
        tail.next = entry.end().get();
        tail.entries.push_back((tail.next, entry));
        while self.bytes > self.bytes_max {
            self.evict = (self.evict + 1) % self.partitions.len();
            if let Some((end, old)) = self.partitions[self.evict].entries.pop_front() {
                self.bytes -= memory(&old);
                self.partitions[self.evict].first = end;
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
}

impl Tail {
    fn at(next: u64) -> Self {
        Self { entries: VecDeque::new(), next, first: next, whole_from: next }
    }

    fn at_or_after(&self, offset: u64) -> Option<&Arc<Entry>> {
        Some(&self.entries.get(self.entries.partition_point(|(end, _)| *end <= offset))?.1)
    }
}

/// Bytes that an entry takes. The excerpt of one small record is less than its fields.
fn memory(entry: &Entry) -> u64 {
    entry.bytes() + size_of::<Entry>() as u64
}

#[cfg(test)]
mod tests {
    use holdfast_log::{Offset, Stamp};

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
    fn an_evicted_record_is_not_taken_for_one_that_did_not_match() {
        let mut tails = Tails::new(1, memory(&entry(0)));
        for offset in [3, 7] {
            tails.skip_unmatched(PARTITION, offset);
            tails.push(PARTITION, entry(offset));
        }
        assert_eq!((read(&tails, 3, 0), read(&tails, 4, 0)), (TailRead::Missing, TailRead::Entry(&entry(7))));
    }
}
