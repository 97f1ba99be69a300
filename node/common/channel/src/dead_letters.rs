//! The dead letters that are owed in the whole cluster, and the room that they may take. The hub counts them for all threads.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use holdfast_node_state::partition::dead_letters::LetterCount;

/// Owed letters get this part of the disk.
const DISK_DIVISOR: u64 = 10;
/// Their room on any disk, at most. It also bounds their number, and with it the memory of their index.
const ROOM_BYTES_MAX: u64 = 1 << 30;
/// A source with less than this part of the room never stops, so that it does not pay for another one.
const SOURCE_DIVISOR: u64 = 10;

/// The owed dead letters at one time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LetterUsage {
    /// By the first two levels of their topics, such as `$dead_letter/orders`.
    pub sources: BTreeMap<String, LetterCount>,
    /// The bytes that all of them may take.
    pub room_bytes: u64,
    is_full: bool,
}

impl LetterUsage {
    /// The usage on a disk of this size.
    pub fn new(sources: BTreeMap<String, LetterCount>, disk_bytes: u64) -> Self {
        let room_bytes = (disk_bytes / DISK_DIVISOR).min(ROOM_BYTES_MAX);
        let is_full = sources.values().map(|count| count.bytes).sum::<u64>() >= room_bytes;
        Self { sources, room_bytes, is_full }
    }

    /// Whether further dead letters of a source are refused.
    pub fn is_stopped(&self, source: &str) -> bool {
        self.is_full
            && self.sources.get(source).is_some_and(|count| count.bytes >= self.room_bytes / SOURCE_DIVISOR)
    }
}

/// The last [`LetterUsage`].
#[derive(Debug, Default)]
pub struct LetterUsageCell(RwLock<Arc<LetterUsage>>);

impl LetterUsageCell {
    /// The last usage.
    pub fn get(&self) -> Arc<LetterUsage> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces it.
    pub fn set(&self, usage: LetterUsage) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(usage);
    }

    /// See [`LetterUsage::is_stopped`].
    pub fn is_stopped(&self, source: &str) -> bool {
        self.get().is_stopped(source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_a_tenth_of_the_disk_only_the_large_sources_stop() {
        let stopped = |large: u64, disk_bytes| {
            let sources = [("large", large), ("medium", 10), ("small", 9)];
            let sources = sources.map(|(name, bytes)| (name.to_owned(), LetterCount { letters: 1, bytes }));
            let usage = LetterUsage::new(sources.into(), disk_bytes);
            ["large", "medium", "small", "new"].map(|name| usage.is_stopped(name))
        };
        assert_eq!(stopped(80, 1_000), [false; 4]);
        assert_eq!(stopped(81, 1_000), [true, true, false, false]);
        assert_eq!(stopped(ROOM_BYTES_MAX, u64::MAX), [true, false, false, false]);
    }
}
