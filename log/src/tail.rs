//! Recent entries of one group's log in memory, with the marks of the whole log. No IO.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::entry::Entry;
use crate::id::{Index, Offset, Stamp, Term};
use crate::key::mark::Mark;
use crate::known_gaps::KnownGaps;
use crate::log_item::LogItem;

/// Bytes up to which the last applied entry stays in memory whatever the limit of the cache is. Each group has such an entry.
const PINNED_BYTES_MAX: u64 = 64 * 1024;

/// The position of an entry that has left the memory.
#[derive(Clone, Copy, Debug)]
struct EvictedEntry {
    index: Index,
    term: Term,
    /// The offset after it.
    end: Offset,
}

/// Part of one group's log that is in memory.
///
/// Invariant: the indices of `items` are dense and end at the end of the log. Invariant: everything
/// after `applied` is in `items`, and the item at `applied` is there or in `evicted`.
/// Invariant: marks rise in index, base, stamp and bytes, and the first
/// one stands at the first entry with an envelope that is still in the log.
#[derive(Debug)]
pub(crate) struct Tail {
    /// Each item with the offset after it.
    items: VecDeque<(Offset, LogItem)>,
    /// The entry right before `items`, if it was the last applied one when it was evicted.
    evicted: Option<EvictedEntry>,
    /// Bytes of `items`.
    cached_bytes: u64,
    /// Limit of `cached_bytes`. It is low for a group without history, whose old entries are rarely read.
    pub(crate) cached_bytes_max: u64,
    /// Bytes of all entries that the group ever had. Approximate after a cut between two marks.
    total_bytes: u64,
    pub(crate) marks: VecDeque<Mark>,
    /// Index and term of the last entry before the log.
    pub(crate) origin: (Index, Term),
    /// The last applied index. Readers see nothing above it.
    pub(crate) applied: Index,
    /// The ledger's log start and next offset at `applied`.
    pub(crate) start: Offset,
    /// The same by the applied entries alone.
    pub(crate) applied_start: Offset,
    pub(crate) next: Offset,
    pub(crate) stamp: Stamp,
    /// Records below this offset are missing here, because the copy of the history is not complete.
    pub(crate) missing_below: Option<Offset>,
    /// The group was removed.
    pub(crate) removed: bool,
    /// A read keeps this handle while it is at the disk, so what it finds never reaches a tail that replaces this one.
    pub(crate) gaps: Arc<KnownGaps>,
}

impl Tail {
    /// An empty log after `origin`.
    pub(crate) fn new(origin: (Index, Term)) -> Self {
        Self {
            items: VecDeque::new(),
            evicted: None,
            cached_bytes: 0,
            cached_bytes_max: u64::MAX,
            total_bytes: 0,
            marks: VecDeque::new(),
            origin,
            applied: origin.0,
            start: Offset::default(),
            applied_start: Offset::default(),
            next: Offset::default(),
            stamp: Stamp::default(),
            missing_below: None,
            removed: false,
            gaps: Arc::default(),
        }
    }

    /// Tail of a group that cannot be read now.
    pub(crate) fn closed() -> Self {
        Self { missing_below: Some(Offset::new(u64::MAX)), ..Self::new((Index::new(0), Term::new(0))) }
    }

    /// Tail of a group that was removed.
    pub(crate) fn removed() -> Self {
        Self { removed: true, ..Self::closed() }
    }

    /// Sets the marks of a log on disk, whose items from `from` on will be pushed next.
    pub(crate) fn load_marks(&mut self, marks: VecDeque<Mark>, from: Index) {
        assert!(self.items.is_empty(), "resumed once, at the start");
        self.total_bytes = marks
            .iter()
            .take_while(|mark| mark.index <= from)
            .last()
            .or(marks.front())
            .map_or(0, |mark| mark.before);
        self.marks = marks;
    }

    /// Appends one item. Returns the mark that has to be written with it, if one is due. Without `mark_bytes` only the
    /// first entry of a log gets one.
    pub(crate) fn push(&mut self, item: LogItem, mark_bytes: Option<u64>) -> Option<Mark> {
        assert!(self.items.is_empty() || item.index() == self.last().next(), "items are dense");
        let end = match &item {
            LogItem::Entry(entry) => entry.end(),
            LogItem::Raft(_) => {
                let last_end = self.items.back().map(|(end, _)| *end);
                last_end.or(self.evicted.map(|entry| entry.end)).unwrap_or_default()
            }
        };
        let is_due = |entry: &Entry| {
            let Some((first, last)) = self.marks.front().zip(self.marks.back()) else { return true };
            let bytes = self.total_bytes.saturating_sub(last.before);
            entry.index > last.index
                && mark_bytes.is_some_and(|limit| bytes >= limit || last.is_outdated_at(entry.stamp, first))
        };
        let mark = match &item {
            LogItem::Entry(entry) if is_due(entry) => Some(Mark {
                index: entry.index,
                base: entry.base,
                stamp: entry.stamp,
                before: self.total_bytes,
            }),
            _ => None,
        };
        self.marks.extend(mark);
        self.cached_bytes += item.bytes();
        self.total_bytes += item.bytes();
        self.items.push_back((end, item));
        mark
    }

    /// Removes all items from `from` on, because another leader replaces them.
    pub(crate) fn truncate(&mut self, from: Index) {
        assert!(from > self.applied, "what is applied is never replaced");
        while self.items.back().is_some_and(|(_, item)| item.index() >= from) {
            let (_, item) = self.items.pop_back().expect("it was just seen");
            self.cached_bytes -= item.bytes();
            self.total_bytes -= item.bytes();
        }
        while self.marks.back().is_some_and(|mark| mark.index >= from) {
            self.marks.pop_back();
        }
    }

    /// Evicts the oldest item, if it is applied, and returns its bytes. The item at `applied` stays, or its position if it is
    /// large, so that the end of the log is known after a truncation.
    pub(crate) fn evict(&mut self) -> Option<u64> {
        let (end, first) = self.items.front()?;
        self.evicted = match first {
            _ if first.index() < self.applied => None,
            LogItem::Entry(entry) if entry.index == self.applied && entry.bytes() > PINNED_BYTES_MAX => {
                Some(EvictedEntry { index: entry.index, term: entry.term, end: *end })
            }
            _ => return None,
        };
        let bytes = first.bytes();
        self.items.pop_front();
        self.cached_bytes -= bytes;
        Some(bytes)
    }

    /// Deletes the log up to and including `origin`, and returns the bytes that this frees in memory.
    pub(crate) fn cut(&mut self, origin: (Index, Term)) -> u64 {
        assert!(origin.0 < self.applied, "only what is applied is cut, and never all of it");
        self.origin = origin;
        while self.marks.front().is_some_and(|mark| mark.index <= origin.0) {
            self.marks.pop_front();
        }
        self.evict_through(origin.0)
    }

    /// Evicts the items up to and including `last`, as far as [`Tail::evict`] does. Returns their bytes.
    pub(crate) fn evict_through(&mut self, last: Index) -> u64 {
        let cached_before = self.cached_bytes;
        while self.first_cached() <= last && self.evict().is_some() {}
        if self.items.capacity() / 4 > self.items.len() {
            self.items.shrink_to(self.items.len() * 2);
        }
        cached_before - self.cached_bytes
    }

    /// The last index of the log.
    pub(crate) fn last(&self) -> Index {
        self.items.back().map_or(self.last_without_items(), |(_, item)| item.index())
    }

    /// The last index of the log while `items` is empty.
    fn last_without_items(&self) -> Index {
        self.evicted.map_or(self.origin.0, |entry| entry.index)
    }

    /// The first index that is in memory, or the one after the end.
    pub(crate) fn first_cached(&self) -> Index {
        self.items.front().map_or(self.last_without_items().next(), |(_, item)| item.index())
    }

    /// The item at an index, if it is in memory.
    pub(crate) fn get(&self, index: Index) -> Option<&LogItem> {
        let at = index.get().checked_sub(self.first_cached().get())?;
        Some(&self.items.get(usize::try_from(at).ok()?)?.1)
    }

    /// The term at an index; `None` if only the disk has the item.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        match self.evicted {
            _ if index == self.origin.0 => Some(self.origin.1),
            Some(entry) if entry.index == index => Some(entry.term),
            _ => self.get(index).map(LogItem::term),
        }
    }

    /// The first offset that can be read.
    pub(crate) fn first_offset(&self) -> Offset {
        // Without a mark there is no record: the log begins after a snapshot.
        let start = self.marks.front().map_or(self.next, |mark| self.start.max(mark.base));
        start.max(self.missing_below.unwrap_or_default()).min(self.next)
    }

    /// Puts the complete copy of the history in front of the log, which then begins after `origin`. The copy
    /// has these `marks` and `bytes`, and `end` as its last entry. Returns the marks whose position in the
    /// log has changed.
    pub(crate) fn prepend_history(
        &mut self,
        origin: (Index, Term),
        (marks, bytes): (Vec<Mark>, u64),
        end: LogItem,
    ) -> Vec<Mark> {
        assert!(origin.0 < self.origin.0, "a history has at least one entry");
        assert_eq!(end.index(), self.origin.0, "a history ends where the log began");
        if self.evicted.is_none() && self.items.front().is_none_or(|(_, item)| item.index() > self.applied) {
            // The last applied entry is always known, whatever is truncated above it.
            self.cached_bytes += end.bytes();
            self.items.push_front((self.next, end));
        }
        // Raft entries have no offset. Those at the front of the log did not know the next offset after the
        // history.
        let base = self.missing_below.unwrap_or_default();
        self.items.iter_mut().for_each(|(end, _)| *end = base.max(*end));
        let mut moved = std::mem::take(&mut self.marks);
        moved.iter_mut().for_each(|mark| mark.before += bytes);
        self.total_bytes += bytes;
        self.marks = marks.into();
        self.marks.extend(&moved);
        self.origin = origin;
        self.missing_below = None;
        moved.into()
    }

    /// Applied entries with records that end above `from`, about `bytes_max` bytes; `None` if the first
    /// of them may be on disk only.
    pub(crate) fn read(&self, from: Offset, bytes_max: u64) -> Option<Vec<Arc<Entry>>> {
        let at = self.items.partition_point(|(end, _)| *end <= from);
        let whole = self.first_cached() == self.origin.0.next();
        let follows_evicted = self.evicted.is_some_and(|entry| entry.end <= from);
        let covered = at > 0
            || whole
            || follows_evicted
            || matches!(self.items.front(), Some((_, LogItem::Entry(e))) if e.base <= from);
        if !covered {
            return None;
        }
        let mut left = bytes_max;
        let mut found = Vec::new();
        for (_, item) in self.items.range(at..) {
            if item.index() > self.applied {
                break;
            }
            let LogItem::Entry(entry) = item else { continue };
            if entry.count == 0 {
                continue;
            }
            if !found.is_empty() && entry.bytes() > left {
                break;
            }
            left = left.saturating_sub(entry.bytes());
            found.push(Arc::clone(entry));
        }
        Some(found)
    }

    /// The next offset as of an applied index: the base of the first entry above it. `None` where only the disk
    /// knows.
    pub(crate) fn next_at(&self, index: Index) -> Option<Offset> {
        if index >= self.applied {
            return Some(self.next);
        }
        let at = index.next().get().checked_sub(self.first_cached().get())?;
        let base = self.items.range(usize::try_from(at).ok()?..).find_map(|(_, item)| match item {
            LogItem::Entry(entry) => Some(entry.base),
            LogItem::Raft(_) => None,
        });
        Some(base.unwrap_or(self.next))
    }

    /// Finds the range of indices with the entry of this offset by the marks: from the first index, below the
    /// second. `None` if no mark is at or below the offset.
    pub(crate) fn search(&self, offset: Offset) -> Option<(Index, Index)> {
        let at = self.marks.partition_point(|mark| mark.base <= offset);
        let low = self.marks.get(at.checked_sub(1)?)?;
        let high = self.marks.get(at).map_or(self.applied.next(), |mark| mark.index);
        Some((low.index, high.min(self.applied.next())))
    }

    /// The marks around a time: the last one before it and the next one, each as offset and stamp. The ends of the log
    /// take the place of missing marks.
    pub(crate) fn marks_around(&self, stamp: Stamp) -> [(Offset, Stamp); 2] {
        let first = self.first_offset();
        let end = (self.next, self.stamp);
        let place = |mark: &Mark| (mark.base.clamp(first, self.next), mark.stamp);
        let at = self.marks.partition_point(|mark| mark.stamp < stamp);
        let before = self.marks.get(at.saturating_sub(1)).map_or(end, place);
        let after = if at == 0 { before } else { self.marks.get(at).map_or(end, place) };
        [before, after]
    }

    /// Stamp of the last mark at or before an offset: no record from there on is older.
    pub(crate) fn stamp_before(&self, offset: Offset) -> Stamp {
        let at = self.marks.partition_point(|mark| mark.base <= offset);
        self.marks.get(at.saturating_sub(1)).map_or(self.stamp, |mark| mark.stamp)
    }

    /// The last entry that may be cut so that the last `bytes` bytes of the log stay, and the entry at
    /// `limit`.
    pub(crate) fn cut_to_size(&self, bytes: u64, limit: Index) -> Option<Index> {
        let fits = |mark: &Mark| self.total_bytes.saturating_sub(mark.before) > bytes && mark.index <= limit;
        let at = self.marks.partition_point(fits).checked_sub(1)?;
        Some(self.marks[at].index.before()).filter(|cut| *cut > self.origin.0)
    }

    /// Bytes of the log.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.marks.front().map_or(0, |mark| mark.before))
    }

    /// See `Reader::spans`.
    pub(crate) fn spans(&self) -> Vec<(std::ops::Range<u64>, u64)> {
        let later_marks = self.marks.iter().skip(1).map(|mark| (mark.base, mark.before));
        let ends = later_marks.chain([(self.next, self.total_bytes)]);
        let first = self.first_offset();
        let spans = self.marks.iter().zip(ends).map(|(mark, (end, before_end))| {
            (mark.base.max(first).get()..end.min(self.next).get(), before_end.saturating_sub(mark.before))
        });
        spans.filter(|(offsets, _)| !offsets.is_empty()).collect()
    }

    /// Bytes of the entries after `index`. Entries between two marks are taken to be of one size.
    pub(crate) fn bytes_after(&self, index: Index) -> u64 {
        let at = self.marks.partition_point(|mark| mark.index <= index);
        let Some(low) = at.checked_sub(1).map(|at| self.marks[at]) else { return self.log_bytes() };
        let (high_index, high_bytes) = self
            .marks
            .get(at)
            .map_or((self.last().next(), self.total_bytes), |mark| (mark.index, mark.before));
        let entries = high_index.get().saturating_sub(low.index.get()).max(1);
        let entries_after = high_index.get().saturating_sub(index.next().get());
        let between_marks = high_bytes.saturating_sub(low.before).saturating_mul(entries_after) / entries;
        self.total_bytes.saturating_sub(high_bytes) + between_marks
    }

    /// Bytes in memory.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.cached_bytes
    }

    /// See `Engine::awaits_mark`.
    pub(crate) fn awaits_mark(&self, now: Stamp) -> bool {
        let marks = self.marks.front().zip(self.marks.back());
        marks.is_some_and(|(first, last)| {
            self.next > last.base.max(self.start) && last.is_outdated_at(now, first)
        })
    }

    /// Log start for a retention; see `Engine::log_start_for`.
    pub(crate) fn retention_start(&self, older_than: Stamp, bytes_max: u64) -> Option<Offset> {
        // Entries before a mark are not younger than the mark. So all entries before a mark that is older
        // than the limit may be deleted.
        let by_age = if self.stamp < older_than && self.next > self.start {
            Some(self.next)
        } else {
            let old = self.marks.partition_point(|mark| mark.stamp < older_than);
            old.checked_sub(1).map(|at| self.marks[at].base)
        };
        let over =
            self.marks.partition_point(|mark| self.total_bytes.saturating_sub(mark.before) > bytes_max);
        // The log cannot be cut behind its last mark, even if the rest is above the limit.
        let by_bytes = (over > 0).then(|| self.marks[over.min(self.marks.len() - 1)].base);
        by_age.max(by_bytes).map(|offset| offset.min(self.next)).filter(|offset| *offset > self.start)
    }

    /// The last entry that may be cut so that all records from `offset` on stay, and the entry at `limit` and
    /// all above it. Cuts are right before marks, so that the marks stay exact.
    pub(crate) fn cut_before(&self, offset: Offset, limit: Index) -> Option<Index> {
        let fits = |mark: &Mark| mark.base <= offset && mark.index <= limit;
        let at = self.marks.partition_point(fits).checked_sub(1)?;
        Some(self.marks[at].index.before()).filter(|cut| *cut > self.origin.0)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::id::GroupId;
    use crate::key::entry::RaftEntry;

    fn raft_entry(index: u64, term: u64) -> LogItem {
        let (term, index, bytes) = (Term::new(term), Index::new(index), Bytes::new());
        LogItem::Raft(Arc::new(RaftEntry { kind: 0, group: GroupId::new(1), term, index, bytes }))
    }

    #[test]
    fn marks_say_where_a_time_is_in_the_log() {
        let mut tail = Tail::new((Index::new(0), Term::new(1)));
        let mark = |at: u64| Mark {
            index: Index::new(at),
            base: Offset::new(at * 10),
            stamp: Stamp::new(at * 100),
            before: at,
        };
        tail.load_marks([1, 2, 3].map(mark).into(), Index::new(3));
        (tail.next, tail.stamp) = (Offset::new(38), Stamp::new(390));
        let around =
            |stamp| tail.marks_around(Stamp::new(stamp)).map(|(offset, stamp)| (offset.get(), stamp.get()));
        assert_eq!(around(50), [(10, 100), (10, 100)]);
        assert_eq!(around(200), [(10, 100), (20, 200)]);
        assert_eq!(around(201), [(20, 200), (30, 300)]);
        assert_eq!(around(500), [(30, 300), (38, 390)]);
        assert_eq!([9, 10, 29, 99].map(|at| tail.stamp_before(Offset::new(at)).get()), [100, 100, 200, 300]);
    }

    #[test]
    fn marks_say_how_many_bytes_follow_an_index() {
        let mut tail = Tail::new((Index::new(20), Term::new(1)));
        let mark = |(index, before)| Mark {
            index: Index::new(index),
            base: Offset::default(),
            stamp: Stamp::default(),
            before,
        };
        tail.load_marks([(5, 100), (15, 200), (16, 1_200)].map(mark).into(), Index::new(16));
        tail.total_bytes = 1_250;
        let after = [0, 4, 5, 14, 15, 17, 20, 99].map(|index| tail.bytes_after(Index::new(index)));
        assert_eq!(after, [1_150, 1_150, 1_140, 1_050, 50, 30, 0, 0]);
    }

    #[test]
    fn the_last_index_is_known_after_a_history_is_prepended_and_the_log_truncated() {
        // The log begins after entry 44, which is applied; 45 is not committed.
        let mut tail = Tail::new((Index::new(44), Term::new(3)));
        tail.missing_below = Some(Offset::new(20));
        tail.push(raft_entry(45, 3), Some(100));
        tail.prepend_history((Index::new(7), Term::new(1)), (Vec::new(), 900), raft_entry(44, 3));
        // Another leader has another entry there.
        tail.truncate(Index::new(45));
        assert_eq!(tail.last(), Index::new(44));
        tail.push(raft_entry(45, 4), Some(100));
        assert_eq!(tail.term(Index::new(45)), Some(Term::new(4)));
    }

    #[test]
    fn the_end_of_the_log_is_known_after_a_large_last_entry_is_evicted() {
        let mut tail = Tail::new((Index::new(0), Term::new(0)));
        let payload = Bytes::from(vec![7; 100_000]);
        let entry = Entry::excerpt(GroupId::new(1), Offset::new(0), 3, Stamp::default(), payload);
        tail.push(
            LogItem::Entry(Arc::new(Entry { index: Index::new(1), term: Term::new(2), ..entry })),
            Some(100),
        );
        assert_eq!(tail.evict(), None, "it is not applied");
        tail.applied = Index::new(1);
        assert!(tail.evict().is_some());
        tail.push(raft_entry(2, 3), Some(100));
        assert_eq!(tail.read(Offset::new(2), 1), None, "only the disk has it");
        tail.truncate(Index::new(2));
        assert_eq!((tail.last(), tail.first_cached()), (Index::new(1), Index::new(2)));
        assert_eq!((tail.term(Index::new(1)), tail.cached_bytes()), (Some(Term::new(2)), 0));
        assert_eq!([2, 3].map(|from| tail.read(Offset::new(from), 1)), [None, Some(Vec::new())]);
    }
}
