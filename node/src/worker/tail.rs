//! The newest committed entries of each partition that this worker received. Sessions that lag a little read them from
//! here instead of the disk.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_log::Entry;

use crate::routing::Partition;

/// Tails of all partitions.
#[derive(Debug)]
pub(super) struct Tails {
    partitions: Vec<Tail>,
    bytes: u64,
    /// Bytes of entries that are kept at most. The log's own cache shares them.
    bytes_max: u64,
    /// Partition whose oldest entry was evicted last.
    evict: usize,
}

/// Tail of one partition.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: VecDeque<Arc<Entry>>,
    /// Next offset. Every session has the messages below it, or lags.
    next: u64,
}

impl Tails {
    pub(super) fn new(partitions: usize, bytes_max: u64) -> Self {
        let mut tails = Self { partitions: Vec::new(), bytes: 0, bytes_max, evict: 0 };
        tails.partitions.resize_with(partitions, Tail::default);
        tails
    }

    /// Entries come from these offsets on, one for each partition. Older entries are forgotten, because there may be a
    /// gap.
    pub(super) fn start(&mut self, next: &[u64]) {
        self.bytes = 0;
        for (tail, next) in self.partitions.iter_mut().zip(next) {
            tail.entries.clear();
            tail.next = *next;
        }
    }

    /// The next offset of a partition.
    pub(super) fn next(&self, partition: u16) -> u64 {
        self.partitions[usize::from(partition)].next
    }

    /// The next offset of each partition.
    pub(super) fn all_next(&self) -> Vec<u64> {
        self.partitions.iter().map(|tail| tail.next).collect()
    }

    /// Adds the next entry of a partition.
    pub(super) fn push(&mut self, partition: Partition, entry: Arc<Entry>) {
        self.bytes += entry.bytes();
        let tail = &mut self.partitions[partition.index()];
        debug_assert_eq!(tail.next, entry.base.get(), "entries come without gaps");
        tail.next = entry.end().get();
        tail.entries.push_back(entry);
        while self.bytes > self.bytes_max {
            self.evict = (self.evict + 1) % self.partitions.len();
            if let Some(old) = self.partitions[self.evict].entries.pop_front() {
                self.bytes -= old.bytes();
            }
        }
    }

    /// The entry that holds `offset`, if it is still in memory.
    pub(super) fn entry(&self, partition: u16, offset: u64) -> Option<&Arc<Entry>> {
        let entries = &self.partitions[usize::from(partition)].entries;
        if entries.front()?.base.get() > offset {
            return None;
        }
        let at = entries.partition_point(|entry| entry.end().get() <= offset);
        entries.get(at)
    }
}
