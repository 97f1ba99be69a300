//! The last replacements of retained messages, so that a scan finds what a topic had when its subscription started.
//! They are not stored.

use std::collections::VecDeque;

/// Replacements that one partition remembers, and all partitions of a node. Each takes 24 bytes.
const PARTITION_MAX: usize = 16_384;
const NODE_MAX: usize = 1 << 20;

/// A message that a topic retains or has retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetainedVersion {
    /// Its offset.
    pub offset: u64,
    /// Length of its record.
    pub bytes: u32,
}

#[derive(Debug, Default)]
pub(super) struct Replacements {
    /// The offset of a message, ascending, and the message that it has replaced.
    recent: VecDeque<(u64, RetainedVersion)>,
    capacity: usize,
}

impl Replacements {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            recent: VecDeque::new(),
            capacity: PARTITION_MAX.min(NODE_MAX / partitions.next_power_of_two()),
        }
    }

    pub(super) fn push(&mut self, offset: u64, old: RetainedVersion) {
        if self.recent.len() >= self.capacity {
            self.recent.pop_front();
        }
        self.recent.push_back((offset, old));
    }

    /// Goes back from a message to the first one below an offset.
    pub(super) fn follow(&self, mut version: RetainedVersion, below: u64) -> Option<RetainedVersion> {
        while version.offset >= below {
            let at = self.recent.binary_search_by_key(&version.offset, |(offset, _)| *offset).ok()?;
            version = self.recent[at].1;
        }
        Some(version)
    }
}
