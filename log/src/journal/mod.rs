//! Logs of all groups: recent entries in memory, in front of the store.
//!
//! The engine writes while readers on other threads read. Each group's tail has its own lock, which is held
//! for accesses to memory and never during a disk read.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::effects::LostEntry;
use crate::entry::Entry;
use crate::envelope::{Header, Kind};
use crate::group_table::GroupTable;
use crate::id::{GroupId, Index, Offset, Term};
use crate::journal::open::load_tail;
use crate::key::{self, entry::RaftEntry, mark::Mark};
use crate::ledger::Ledger;
use crate::log_item::LogItem;
use crate::store::{Batch, Space, Store, StoreError};
use crate::stored_entries;
use crate::tail::Tail;
use crate::throttle::ReadThrottle;

mod open;

pub(crate) use open::marks;

/// Bytes of applied entries that a group without history keeps in memory.
const NO_HISTORY_CACHE_BYTES: u64 = 256 * 1024;

/// Limit of damaged entries that are remembered. The others are found again by the next read.
const DAMAGED_MAX: usize = 64;

/// Every group's tail, and the store behind them.
pub(crate) struct Journal {
    store: Arc<dyn Store>,
    tails: GroupTable<RwLock<Tail>>,
    cached_bytes: AtomicU64,
    cached_bytes_max: AtomicU64,
    pub(crate) mark_bytes: u64,
    /// Damaged entries found since the last [`Journal::take_damaged`].
    damaged: Mutex<BTreeSet<(GroupId, Index)>>,
    /// Entries given up since the last [`Journal::take_lost`].
    lost: Mutex<Vec<LostEntry>>,
    pub(crate) read_throttle: ReadThrottle,
}

/// Reason why entries could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JournalError {
    /// The entry is below the first index of the log.
    Compacted,
    /// This entry is damaged or missing.
    Damaged(Index, String),
    /// These entries are damaged or missing, and all others are intact. The text describes the first of them.
    DamagedEntries(BTreeSet<Index>, String),
    /// The store failed.
    Store(StoreError),
}

impl From<StoreError> for JournalError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl Journal {
    /// Creates a journal without groups. `cached_bytes_max` bounds the memory of all tails together;
    /// `mark_bytes` is the distance between two marks.
    pub(crate) fn new(store: Arc<dyn Store>, cached_bytes_max: u64, mark_bytes: u64) -> Self {
        Self {
            store,
            tails: GroupTable::default(),
            cached_bytes: AtomicU64::new(0),
            cached_bytes_max: cached_bytes_max.into(),
            mark_bytes,
            damaged: Mutex::default(),
            lost: Mutex::default(),
            read_throttle: ReadThrottle::default(),
        }
    }

    pub(crate) fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// Bytes of entries in memory.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.cached_bytes.load(Ordering::Relaxed)
    }

    /// Adds a group, which cannot be read yet. Returns false if its number is too high.
    pub(crate) fn add_group(&self, group: GroupId) -> bool {
        let found = self.tails.get_or_make(group, || RwLock::new(Tail::closed())).is_some();
        if found {
            self.close(group);
        }
        found
    }

    /// Removes a group.
    pub(crate) fn remove_group(&self, group: GroupId) {
        self.replace(group, Tail::removed());
    }

    /// Loads the log of one group from disk: its marks, and all entries from the last mark on that is not
    /// above `commit`. A group without history keeps little in memory, because only a follower that lags
    /// reads its log again.
    pub(crate) fn open(
        &self,
        group: GroupId,
        origin: (Index, Term),
        commit: Index,
        history: bool,
    ) -> Result<(), JournalError> {
        let mut tail = load_tail(&*self.store, group, (origin, commit))?;
        if !history {
            tail.cached_bytes_max = NO_HISTORY_CACHE_BYTES;
        }
        self.replace(group, tail);
        Ok(())
    }

    /// Closes a group: nothing of it can be read until it is opened again.
    pub(crate) fn close(&self, group: GroupId) {
        self.replace(group, Tail::closed());
    }

    fn replace(&self, group: GroupId, tail: Tail) {
        let mut current = self.tail_mut(group);
        self.cached_bytes.fetch_add(tail.cached_bytes(), Ordering::Relaxed);
        self.cached_bytes.fetch_sub(current.cached_bytes(), Ordering::Relaxed);
        *current = tail;
    }

    /// Notes that records below `offset` are missing until [`Journal::prepend_history`].
    pub(crate) fn set_missing_below(&self, group: GroupId, offset: Offset) {
        self.tail_mut(group).missing_below = Some(offset);
    }

    /// Puts the complete copy of a group's history in front of its log, which then begins after `origin`.
    /// `copied` are the marks and the bytes of the copy, `end` is its last entry.
    pub(crate) fn prepend_history(
        &self,
        (group, origin): (GroupId, (Index, Term)),
        copied: (Vec<Mark>, u64),
        end: LogItem,
        batch: &mut Batch,
    ) {
        let mut tail = self.tail_mut(group);
        let before = tail.cached_bytes();
        for mark in tail.prepend_history(origin, copied, end) {
            batch.put(Space::Meta, &key::mark::key(group, mark.index), mark.encode());
        }
        self.cached_bytes.fetch_add(tail.cached_bytes() - before, Ordering::Relaxed);
    }

    /// Adds a missing mark, which the next write puts on disk.
    pub(crate) fn insert_mark(&self, group: GroupId, mark: Mark) {
        let mut tail = self.tail_mut(group);
        let at = tail.marks.partition_point(|other| other.index < mark.index);
        if tail.marks.get(at).is_none_or(|other| other.index != mark.index) {
            tail.marks.insert(at, mark);
        }
    }

    /// Notes that the history is whole as it is, because no peer has older records.
    pub(crate) fn set_history_whole(&self, group: GroupId) {
        self.tail_mut(group).missing_below = None;
    }

    /// Remembers a damaged entry for its repair, and returns the error for the reader.
    fn report_damaged(&self, group: GroupId, index: Index, detail: String) -> JournalError {
        let mut damaged = self.damaged.lock().expect("no holder of this lock panics");
        if damaged.len() < DAMAGED_MAX {
            damaged.insert((group, index));
        }
        JournalError::Damaged(index, detail)
    }

    /// Returns the damaged entries found since the last call.
    pub(crate) fn take_damaged(&self) -> BTreeSet<(GroupId, Index)> {
        std::mem::take(&mut *self.damaged.lock().expect("no holder of this lock panics"))
    }

    /// Gives up an entry that no replica can read: an item without records takes its place. `lowest` is the lowest
    /// term that it can have had.
    pub(crate) fn give_up(&self, (group, index): (GroupId, Index), lowest: Term) -> Result<(), StoreError> {
        // Each term begins with an empty entry of Raft's, so any other entry has the term of the one before it.
        let term = match stored_entries::item(&*self.store, group, index.next())? {
            Some(Ok(next @ LogItem::Entry(_))) => next.term(),
            _ => lowest,
        };
        let mut batch = Batch::default();
        let value = RaftEntry::unreadable(group, term, index).encode();
        batch.put(Space::Entry, &key::entry::key(group, index), value);
        self.store.write_log(&batch, true)?;
        self.lost.lock().expect("no holder of this lock panics").push(LostEntry { group, index });
        Ok(())
    }

    /// Returns the entries given up since the last call.
    pub(crate) fn take_lost(&self) -> Vec<LostEntry> {
        std::mem::take(&mut *self.lost.lock().expect("no holder of this lock panics"))
    }

    /// Locks a group's tail for reading. Panics for an unknown group.
    pub(crate) fn tail(&self, group: GroupId) -> RwLockReadGuard<'_, Tail> {
        self.find(group).expect("the engine knows its groups")
    }

    /// Locks a group's tail for reading; `None` if the group is unknown.
    pub(crate) fn find(&self, group: GroupId) -> Option<RwLockReadGuard<'_, Tail>> {
        let tail = self.tails.get(group)?.read().expect("no holder of this lock panics");
        (!tail.removed).then_some(tail)
    }

    fn tail_mut(&self, group: GroupId) -> RwLockWriteGuard<'_, Tail> {
        let tail = self.tails.get(group).expect("the engine knows its groups");
        tail.write().expect("no holder of this lock panics")
    }

    /// Appends items to a group, in memory and in the batch. Replaces the present items from the first index
    /// on.
    pub(crate) fn append(&self, group: GroupId, items: Vec<LogItem>, batch: &mut Batch) {
        let Some(first) = items.first().map(LogItem::index) else { return };
        let mut tail = self.tail_mut(group);
        let before = tail.cached_bytes();
        if first <= tail.last() {
            let end = tail.last().next();
            batch.delete_range(Space::Entry, &key::entry::key(group, first), &key::entry::key(group, end));
            batch.delete_range(Space::Meta, &key::mark::key(group, first), &key::mark::key(group, end));
            tail.truncate(first);
        }
        assert_eq!(first, tail.last().next(), "a log has no gaps");
        for item in items {
            batch.put(Space::Entry, &key::entry::key(group, item.index()), item.to_disk());
            if let Some(mark) = tail.push(item, Some(self.mark_bytes)) {
                batch.put(Space::Meta, &key::mark::key(group, mark.index), mark.encode());
            }
        }
        let after = tail.cached_bytes();
        drop(tail);
        self.cached_bytes.fetch_add(after, Ordering::Relaxed);
        self.cached_bytes.fetch_sub(before, Ordering::Relaxed);
    }

    /// Makes all entries up to `applied` visible to readers.
    pub(crate) fn set_applied(&self, group: GroupId, applied: Index, ledger: &Ledger) {
        let mut tail = self.tail_mut(group);
        tail.applied = applied;
        tail.next = ledger.next;
        tail.start = tail.start.max(ledger.start);
        tail.applied_start = ledger.start;
        tail.stamp = ledger.stamp;
        let mut freed = 0;
        while tail.cached_bytes() > tail.cached_bytes_max {
            let Some(bytes) = tail.evict() else { break };
            freed += bytes;
        }
        self.cached_bytes.fetch_sub(freed, Ordering::Relaxed);
    }

    /// Raises the log start of a group, at most to its next offset.
    pub(crate) fn raise_start(&self, group: GroupId, start: Offset) {
        let mut tail = self.tail_mut(group);
        tail.start = tail.start.max(start.min(tail.next));
    }

    /// Changes the bound of all tails together.
    pub(crate) fn set_cached_bytes_max(&self, bytes_max: u64) {
        self.cached_bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Evicts entries until the memory limit is kept, from the largest tail first. Every group keeps its last
    /// entry.
    pub(crate) fn evict(&self) {
        let bytes_max = self.cached_bytes_max.load(Ordering::Relaxed);
        while self.cached_bytes.load(Ordering::Relaxed) > bytes_max {
            let sizes = self.tails.iter().map(|(group, tail)| {
                (tail.read().expect("no holder of this lock panics").cached_bytes(), group)
            });
            let Some((_, group)) = sizes.max() else { return };
            let goal = bytes_max - bytes_max / 16;
            let mut tail = self.tail_mut(group);
            let mut freed = 0;
            while self.cached_bytes.load(Ordering::Relaxed) - freed > goal {
                let Some(bytes) = tail.evict() else { break };
                freed += bytes;
            }
            self.cached_bytes.fetch_sub(freed, Ordering::Relaxed);
            if freed == 0 {
                return;
            }
        }
    }

    /// Evicts the entries of a group up to and including `last`. The last applied entry stays.
    pub(crate) fn evict_through(&self, group: GroupId, last: Index) {
        let freed = self.tail_mut(group).evict_through(last);
        self.cached_bytes.fetch_sub(freed, Ordering::Relaxed);
    }

    /// Deletes the entries and marks of a group's log up to and including `origin`, in memory and in the
    /// batch.
    pub(crate) fn cut(&self, group: GroupId, origin: (Index, Term), batch: &mut Batch) {
        let mut tail = self.tail_mut(group);
        let (from, to) = (tail.origin.0.next(), origin.0.next());
        batch.delete_range(Space::Entry, &key::entry::key(group, from), &key::entry::key(group, to));
        batch.delete_range(Space::Meta, &key::mark::key(group, from), &key::mark::key(group, to));
        let freed = tail.cut(origin);
        self.cached_bytes.fetch_sub(freed, Ordering::Relaxed);
    }

    /// Whether an entry is only on disk.
    pub(crate) fn is_cold(&self, group: GroupId, index: Index) -> bool {
        index < self.tail(group).first_cached()
    }

    /// Returns the items of `low..high`, about `bytes_max` bytes and at least one. Reads from disk only what
    /// is not in memory.
    pub(crate) fn entries(
        &self,
        group: GroupId,
        (low, high): (Index, Index),
        bytes_max: u64,
    ) -> Result<Vec<LogItem>, JournalError> {
        let tail = self.tail(group);
        if low <= tail.origin.0 {
            return Err(JournalError::Compacted);
        }
        let mut found = Vec::new();
        let mut left = bytes_max;
        let mut at = low;
        let first_cached = tail.first_cached();
        if low < first_cached {
            drop(tail);
            found = self.scan(group, (low, high.min(first_cached)), bytes_max)?;
            left = left.saturating_sub(found.iter().map(LogItem::bytes).sum());
            at = found.last().map_or(low, |item| item.index().next());
            if at < first_cached || left == 0 {
                return Ok(found);
            }
        } else {
            drop(tail);
        }
        let tail = self.tail(group);
        while at < high {
            let Some(item) = tail.get(at) else { break };
            if !found.is_empty() && item.bytes() > left {
                break;
            }
            left = left.saturating_sub(item.bytes());
            found.push(item.clone());
            at = at.next();
        }
        Ok(found)
    }

    /// Returns the term at an index.
    pub(crate) fn term(&self, group: GroupId, index: Index) -> Result<Term, JournalError> {
        let tail = self.tail(group);
        if let Some(term) = tail.term(index) {
            return Ok(term);
        }
        if index < tail.origin.0 {
            return Err(JournalError::Compacted);
        }
        drop(tail);
        match self.get(group, index)? {
            Some(item) => Ok(item.term()),
            None => Err(self.report_damaged(group, index, "the entry is missing".into())),
        }
    }

    /// Reads items of `low..high` from disk, without gaps, and verifies them.
    pub(crate) fn scan(
        &self,
        group: GroupId,
        (low, high): (Index, Index),
        bytes_max: u64,
    ) -> Result<Vec<LogItem>, JournalError> {
        let (mut found, mut left, mut fault) = (Vec::new(), bytes_max, None);
        let mut expected = low;
        stored_entries::scan(&*self.store, group, (low, high), &mut |index, value| {
            if index != expected {
                fault = Some((expected, "the entry is missing".into()));
                return false;
            }
            let bytes = value.as_ref().map_or(0, |value| value.len() as u64);
            if !found.is_empty() && bytes > left {
                return false;
            }
            match stored_entries::verify(group, expected, value) {
                Ok(item) => found.push(item),
                Err(detail) => fault = Some((expected, detail)),
            }
            left = left.saturating_sub(bytes);
            expected = expected.next();
            fault.is_none()
        })?;
        match fault {
            // The items before the damaged one are intact and useful.
            Some(_) if !found.is_empty() => Ok(found),
            Some((index, detail)) => Err(self.report_damaged(group, index, detail)),
            None if found.is_empty() && low < high => {
                Err(self.report_damaged(group, low, "the entry is missing".into()))
            }
            None => Ok(found),
        }
    }

    fn get(&self, group: GroupId, index: Index) -> Result<Option<LogItem>, JournalError> {
        let item = stored_entries::item(&*self.store, group, index)?.transpose();
        item.map_err(|detail| self.report_damaged(group, index, detail))
    }

    /// The next offset as of an applied index: the records of entries up to it are below, all others are not.
    pub(crate) fn next_at(&self, group: GroupId, index: Index) -> Result<Offset, JournalError> {
        let tail = self.find(group).ok_or(JournalError::Compacted)?;
        if let Some(next) = tail.next_at(index) {
            return Ok(next);
        }
        if index < tail.origin.0 {
            return Err(JournalError::Compacted);
        }
        let (held, next) = (tail.first_cached(), tail.next_at(tail.first_cached().before()));
        drop(tail);
        let base = self.base_from(group, index.next(), held)?.map(|(_, base)| base);
        base.or(next).ok_or(JournalError::Compacted)
    }

    /// Reads applied records from disk: a binary search between two marks, then a scan.
    pub(crate) fn read_cold(
        &self,
        group: GroupId,
        from: Offset,
        bytes_max: u64,
    ) -> Result<Vec<Arc<Entry>>, JournalError> {
        // The group may have been retired since the caller checked.
        let tail = self.find(group).ok_or(JournalError::Compacted)?;
        let end = tail.applied.next();
        let Some((mut low, mut high)) = tail.search(from) else { return Err(JournalError::Compacted) };
        drop(tail);
        let start = low;
        // Invariant: the base at `low` is at or below `from`, the one at `high` is above or unknown.
        while low.next() < high {
            let middle = Index::new(low.get() + (high.get() - low.get()) / 2);
            match self.base_from(group, middle, high)? {
                Some((index, base)) if base <= from => low = index,
                _ => high = middle,
            }
        }
        let found = self.scan_from((group, from), (low, end), bytes_max)?;
        if found.first().is_some_and(|entry| entry.base <= from) {
            return Ok(found);
        }
        // No earlier entry has the record if the scan began at or below it: it is in a gap.
        if matches!(self.get(group, low)?, Some(LogItem::Entry(entry)) if entry.base <= from) {
            return Ok(found);
        }
        // A damaged header has misled the search. A scan from the mark finds the record or the damage.
        self.scan_from((group, from), (start, end), bytes_max)
    }

    /// Reads applied records from an offset on, by a scan from index `low` on.
    fn scan_from(
        &self,
        (group, from): (GroupId, Offset),
        (mut low, end): (Index, Index),
        bytes_max: u64,
    ) -> Result<Vec<Arc<Entry>>, JournalError> {
        let mut found: Vec<Arc<Entry>> = Vec::new();
        while found.is_empty() && low < end {
            let items = self.scan(group, (low, end), bytes_max)?;
            low = items.last().map_or(end, |item| item.index().next());
            for item in items {
                match item {
                    LogItem::Entry(entry) if entry.count > 0 && entry.end() > from => found.push(entry),
                    LogItem::Entry(entry) if found.is_empty() && entry.base > from => {
                        self.note_skipped(&entry)
                    }
                    _ => {}
                }
            }
        }
        Ok(found)
    }

    /// Remembers the offsets before an entry if it is that of a recovery, which has skipped them.
    fn note_skipped(&self, entry: &Entry) {
        if let Kind::Recovered { gap } = entry.kind
            && let Some(start) = entry.base.get().checked_sub(gap)
            && let Some(tail) = self.find(entry.group)
        {
            tail.gaps.skipped.insert(Offset::new(start)..entry.base);
        }
    }

    /// Finds the first entry with an envelope from `index` on and below `high`, and returns it with its base.
    /// The entry is not verified: it only guides the search, whose result is.
    fn base_from(
        &self,
        group: GroupId,
        index: Index,
        high: Index,
    ) -> Result<Option<(Index, Offset)>, JournalError> {
        let mut at = index;
        while at < high {
            let value = stored_entries::value(&*self.store, group, at)?;
            let value = value.unwrap_or_else(|| Err("the entry is missing".into()));
            let value = value.map_err(|detail| self.report_damaged(group, at, detail))?;
            if !key::entry::is_raft_entry(&value) {
                let header = Header::peek(&value)
                    .map_err(|error| self.report_damaged(group, at, error.to_string()))?;
                return Ok(Some((at, header.base)));
            }
            at = at.next();
        }
        Ok(None)
    }
}

/// Marks of one group, oldest first.
type Marks = VecDeque<Mark>;
