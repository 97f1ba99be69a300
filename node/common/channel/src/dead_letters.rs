//! The dead letters that are owed in the whole cluster, and the room that they may take. The hub counts them for all threads.
//!
//! The letters that any client can cause are *bounded*: they have a room of their own, in which the oldest give way to new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::topic::REFUSED_LETTERS;
use holdfast_node_state::partition::dead_letters::LetterCount;

/// Owed letters get this part of the disk.
const DISK_DIVISOR: u64 = 10;
/// Their room on any disk, at most. It also bounds their number, and with it the memory of their index.
const ROOM_BYTES_MAX: u64 = 1 << 30;
/// A source with less than this part of the room never stops, so that it does not pay for another one.
const SOURCE_DIVISOR: u64 = 10;
/// The bounded letters get this part of the room once more.
const BOUNDED_DIVISOR: u64 = 2;
/// Senders of refused messages that are a source of their own, about. The status of each node lists all sources.
const SENDERS_MAX: usize = 64;
/// Bytes of the name of such a source, at most.
const SENDER_BYTES_MAX: usize = 128;
/// The source of all further senders.
const OTHER_SENDERS: &str = "others";
/// Time in which a node writes about one room of refused messages, at most. Unit: ms.
const WRITE_PERIOD: u64 = 10_000;

/// The owed dead letters at one time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LetterUsage {
    /// By the first two levels of their topics, such as `$dead_letter/orders`.
    pub sources: BTreeMap<String, LetterCount>,
    /// The bytes that those may take that are not bounded.
    pub room_bytes: u64,
    /// The sources that have lost bounded letters since they last had none.
    pub overflowed: BTreeSet<String>,
    is_full: bool,
    senders: usize,
}

impl LetterUsage {
    /// The usage on a disk of this size.
    pub fn new(sources: BTreeMap<String, LetterCount>, disk_bytes: u64) -> Self {
        let room_bytes = (disk_bytes / DISK_DIVISOR).min(ROOM_BYTES_MAX);
        let is_full = sources.values().map(|count| count.unbounded_bytes()).sum::<u64>() >= room_bytes;
        let senders = sources.keys().filter(|source| source.starts_with(REFUSED_LETTERS)).count();
        Self { sources, room_bytes, overflowed: BTreeSet::new(), is_full, senders }
    }

    /// The bytes that the bounded letters may take.
    pub fn bounded_room_bytes(&self) -> u64 {
        self.room_bytes / BOUNDED_DIVISOR
    }

    /// Whether further dead letters of a source are refused, unless they are bounded.
    pub fn is_stopped(&self, source: &str) -> bool {
        let is_large = |count: &LetterCount| count.unbounded_bytes() >= self.room_bytes / SOURCE_DIVISOR;
        self.is_full && self.sources.get(source).is_some_and(is_large)
    }
}

/// The refused messages that this node has written in one period. The usage shows them only later.
#[derive(Debug, Default)]
struct RecentLetters {
    period: u64,
    /// By source.
    bytes: BTreeMap<String, u64>,
}

/// The last [`LetterUsage`].
#[derive(Debug, Default)]
pub struct LetterUsageCell {
    usage: RwLock<Arc<LetterUsage>>,
    recent: Mutex<RecentLetters>,
}

impl LetterUsageCell {
    /// Counts a refused message of a user, or else of a client id, at a time in ms. Returns its source, and whether it may be written:
    /// a flood that would only replace its own letters must not fill the disk with history.
    pub fn admit_refused(&self, name: &str, bytes: usize, now: u64) -> (String, bool) {
        let usage = self.get();
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.period != now / WRITE_PERIOD {
            *recent = RecentLetters { period: now / WRITE_PERIOD, ..RecentLetters::default() };
        }
        let is_level = (1..=SENDER_BYTES_MAX).contains(&name.len())
            && !name.contains(['/', '+', '#'])
            && !has_disallowed(name);
        let own = [REFUSED_LETTERS, name].concat();
        let uncounted = recent.bytes.keys().filter(|source| !usage.sources.contains_key(*source));
        let has_place = usage.sources.contains_key(&own)
            || recent.bytes.contains_key(&own)
            || usage.senders + uncounted.count() < SENDERS_MAX;
        let source = if is_level && has_place { own } else { [REFUSED_LETTERS, OTHER_SENDERS].concat() };
        let (room, total) = (usage.bounded_room_bytes(), recent.bytes.values().sum::<u64>());
        let written = recent.bytes.entry(source.clone()).or_default();
        // The room is 0 until the hub has counted.
        let may_write = room == 0 || total <= room || *written <= room / SENDERS_MAX as u64;
        *written += if may_write { bytes as u64 } else { 0 };
        (source, may_write)
    }

    /// The last usage.
    pub fn get(&self) -> Arc<LetterUsage> {
        Arc::clone(&self.usage.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces it.
    pub fn set(&self, usage: LetterUsage) {
        *self.usage.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(usage);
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
            let sources = sources
                .map(|(name, bytes)| (name.to_owned(), LetterCount { letters: 1, bytes, bounded_bytes: 0 }));
            let usage = LetterUsage::new(sources.into(), disk_bytes);
            ["large", "medium", "small", "new"].map(|name| usage.is_stopped(name))
        };
        assert_eq!(stopped(80, 1_000), [false; 4]);
        assert_eq!(stopped(81, 1_000), [true, true, false, false]);
        assert_eq!(stopped(ROOM_BYTES_MAX, u64::MAX), [true, false, false, false]);
    }

    #[test]
    fn bounded_letters_stop_nobody_and_late_senders_share_one_source() {
        let count = LetterCount { letters: 1, bytes: 1_000, bounded_bytes: 1_000 };
        let usage = |senders: usize| {
            LetterUsage::new(
                (0..senders).map(|name| (format!("{REFUSED_LETTERS}{name}"), count)).collect(),
                1_000,
            )
        };
        assert!(!usage(1).is_stopped("$dead_letter/refused:0"));
        let cell = |senders| {
            let cell = LetterUsageCell::default();
            cell.set(usage(senders));
            cell
        };
        let source = |cell: &LetterUsageCell, name: &str| {
            cell.admit_refused(name, 1, 0).0[REFUSED_LETTERS.len()..].to_owned()
        };
        assert_eq!(
            ["ann", "a/b", "", "a\n"].map(|name| source(&cell(1), name)),
            ["ann", "others", "others", "others"]
        );
        assert_eq!(["ann", "7"].map(|name| source(&cell(SENDERS_MAX), name)), ["others", "7"]);
        let burst = cell(0);
        assert_eq!(
            (0..400).map(|name| source(&burst, &name.to_string())).collect::<BTreeSet<_>>().len(),
            SENDERS_MAX + 1
        );
    }

    #[test]
    fn a_flood_writes_one_room_in_a_period_and_leaves_others_their_part() {
        let cell = LetterUsageCell::default();
        cell.set(LetterUsage::new(BTreeMap::new(), 20_000));
        assert_eq!((0..100).filter(|_| cell.admit_refused("flooder", 100, 0).1).count(), 11);
        assert!(cell.admit_refused("modest", 100, 0).1 && cell.admit_refused("flooder", 100, WRITE_PERIOD).1);
    }
}
