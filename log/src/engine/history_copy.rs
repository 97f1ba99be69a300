//! Copies the history of groups after a snapshot. Peers are asked for entries that are applied on both sides,
//! and therefore the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::peer_rotation::{Candidates, PeerRotation, SilentNodes};
use super::transfer_queue::{PeerFrame, TRANSFERS_MAX};
use crate::bulk::BulkBody;
use crate::error::LogError;
use crate::group::{Contacts, GroupSpec};
use crate::id::{GroupId, Index, Term};
use crate::journal::{self, Journal};
use crate::key;
use crate::key::history::{CopiedPart, HistoryRecord};
use crate::key::mark::Mark;
use crate::key::origin::Origin;
use crate::log_item::LogItem;
use crate::store::{Batch, Space};
use crate::write_queue::WriteQueue;

/// Histories that this node copies, at most one per group.
pub(super) struct HistoryCopies {
    journal: Arc<Journal>,
    /// Size of an answer, in bytes.
    chunk_bytes: u64,
    copies: BTreeMap<GroupId, HistoryCopy>,
    /// Last group whose request no peer has answered. The groups after it come first.
    last_unanswered: GroupId,
}

/// Entries that a peer has sent.
pub(super) struct ReceivedEntries {
    /// First requested entry.
    pub(super) asked: Index,
    /// First sent entry, and the term of the one before it.
    pub(super) first: (Index, Term),
    /// The entries, as they are on disk.
    pub(super) values: Vec<Bytes>,
    /// Whether the peer knows that they are committed.
    pub(super) is_committed: bool,
}

/// Copy of a history that is in progress.
struct HistoryCopy {
    record: HistoryRecord,
    /// Marks of the copied entries.
    marks: Vec<Mark>,
    rotation: PeerRotation,
}

impl HistoryCopy {
    /// Continues the copy of a record on disk.
    fn new(journal: &Journal, group: GroupId, record: HistoryRecord) -> Result<Self, LogError> {
        let range = (Index::new(0), record.end.0.next());
        let marks = journal::marks(&**journal.store(), group, range);
        let marks = marks.map_err(|error| LogError::of(group, error))?.into();
        Ok(Self { record, marks, rotation: PeerRotation::default() })
    }

    /// Checks that the entries continue the copy, and adds them to the batch. `None` if they do not.
    fn check_entries(
        &self,
        group: GroupId,
        values: &[Bytes],
        mark_bytes: u64,
        batch: &mut Batch,
    ) -> Option<(CopiedPart, Vec<Mark>)> {
        let mut part = self.record.copied?;
        let mut marks = Vec::new();
        for value in values {
            let index = part.next.0;
            let item = LogItem::from_disk(group, index, value.clone()).ok()?;
            let (end, term) = self.record.end;
            if index > end || item.term() < part.next.1 || (index == end && item.term() != term) {
                return None;
            }
            if let LogItem::Entry(entry) = &item {
                if part.offset.is_some_and(|offset| !entry.header().follows(offset)) {
                    return None;
                }
                let last = marks.last().or(self.marks.last());
                let first = self.marks.first().or(marks.first());
                let is_due = first.zip(last).is_none_or(|(first, last): (&Mark, &Mark)| {
                    part.bytes - last.before >= mark_bytes || last.is_outdated_at(entry.stamp, first)
                });
                if is_due {
                    let mark = Mark { index, base: entry.base, stamp: entry.stamp, before: part.bytes };
                    batch.put(Space::Meta, &key::mark::key(group, index), mark.encode());
                    marks.push(mark);
                }
                part.offset = Some(entry.end());
            } else if item.is_unreadable() {
                // Its records are missing, so the next base is higher.
                part.offset = None;
            }
            batch.put(Space::Entry, &key::entry::key(group, index), value.clone());
            part.bytes += item.bytes();
            part.next = (index.next(), item.term());
        }
        Some((part, marks))
    }

    /// Whether all entries are copied, and end at the offset where the snapshot began.
    fn is_complete(&self) -> bool {
        self.record.copied.is_some_and(|part| {
            part.next.0 > self.record.end.0 && part.offset.is_none_or(|offset| offset == self.record.from)
        })
    }

    /// The next entry to copy.
    fn next(&self) -> Index {
        self.record.copied.map_or(Index::default(), |part| part.next.0)
    }

    /// Requests the next entries, about `bytes` bytes. `None` if no peer is known.
    fn next_request(&mut self, group: GroupId, bytes: u64, peers: Candidates<'_>) -> Option<PeerFrame> {
        self.rotation.skip_silent(peers);
        let to = self.rotation.peer(peers.contacts)?;
        let body = BulkBody::HistoryWanted {
            from: self.next(),
            to: self.record.end.0.next(),
            bytes,
            uncommitted: false,
        };
        Some(PeerFrame { group, to, body })
    }

    /// Restarts the copy at entry `first`; `before` is the term of the entry before it.
    fn restart(&mut self, group: GroupId, (first, before): (Index, Term), batch: &mut Batch) {
        let (low, high) = (Index::new(0), self.record.end.0.next());
        batch.delete_range(Space::Entry, &key::entry::key(group, low), &key::entry::key(group, high));
        batch.delete_range(Space::Meta, &key::mark::key(group, low), &key::mark::key(group, high));
        self.marks.clear();
        self.record.copied =
            Some(CopiedPart { first: (first, before), next: (first, before), offset: None, bytes: 0 });
    }
}

impl HistoryCopies {
    /// Creates a copier that requests about `chunk_bytes` bytes at a time.
    pub(super) fn new(journal: Arc<Journal>, chunk_bytes: u64) -> Self {
        Self { journal, chunk_bytes, copies: BTreeMap::new(), last_unanswered: GroupId::default() }
    }

    /// Begins or continues a copy, as its record on disk says.
    pub(super) fn begin(&mut self, group: GroupId, record: HistoryRecord) -> Result<(), LogError> {
        self.copies.insert(group, HistoryCopy::new(&self.journal, group, record)?);
        Ok(())
    }

    /// Bytes that the copy of a group has so far; 0 without a copy.
    pub(super) fn copied_bytes(&self, group: GroupId) -> u64 {
        self.copies.get(&group).and_then(|copy| copy.record.copied).map_or(0, |part| part.bytes)
    }

    /// Ends the copy of a group. Its record stays on disk.
    pub(super) fn remove(&mut self, group: GroupId) {
        self.copies.remove(&group);
    }

    /// Advances the time by one tick, and appends the requests that are due to `out`.
    pub(super) fn tick(
        &mut self,
        contacts_of: impl Fn(GroupId) -> Contacts,
        silent_nodes: &mut SilentNodes,
        out: &mut Vec<PeerFrame>,
    ) {
        let last = self.last_unanswered;
        let mut order: Vec<_> = self.copies.keys().map(|group| (*group <= last, *group)).collect();
        order.sort_unstable();
        let mut due = Vec::new();
        for (_, group) in order.into_iter().take(TRANSFERS_MAX) {
            let contacts = contacts_of(group);
            let copy = self.copies.get_mut(&group).expect("it was just seen");
            if copy.rotation.give_up_node_if_silent(&contacts, silent_nodes) {
                self.last_unanswered = group;
            }
            if copy.rotation.tick() {
                due.push((group, contacts));
            }
        }
        for (group, contacts) in due {
            let copy = self.copies.get_mut(&group).expect("it was just seen");
            let peers = Candidates { contacts: &contacts, silent_nodes };
            out.extend(copy.next_request(group, self.chunk_bytes, peers));
        }
    }

    /// Adds entries of a peer to the copy of a running group, and returns the next request. Puts the
    /// copy in front of the log when it is complete.
    pub(super) fn on_entries(
        &mut self,
        spec: &GroupSpec,
        entries: &ReceivedEntries,
        peers: Candidates<'_>,
        writes: &mut WriteQueue,
    ) -> Result<Option<PeerFrame>, LogError> {
        let group = spec.id;
        let Some(copy) = self.copies.get_mut(&group) else { return Ok(None) };
        let (mut batch, next) = (Batch::default(), copy.next());
        if entries.asked != next {
            // The answer belongs to an earlier request, perhaps from before a crash.
            return Ok(None);
        }
        if entries.first.0 != next {
            // The peer has cut its log since, so this log may begin there as well.
            copy.restart(group, entries.first, &mut batch);
        }
        let checked = copy.check_entries(group, &entries.values, self.journal.mark_bytes, &mut batch);
        let Some((part, marks)) = checked else {
            copy.rotation.next_peer();
            return Ok(None);
        };
        copy.record.copied = Some(part);
        copy.marks.extend(marks);
        copy.rotation.answered();
        if part.next.0 <= copy.record.end.0 {
            batch.put(Space::Meta, &key::history::key(group), copy.record.encode());
            writes.batch.append(batch);
            return Ok(if entries.values.is_empty() {
                None
            } else {
                copy.next_request(group, self.chunk_bytes, peers)
            });
        }
        if !copy.is_complete() {
            (copy.record.copied, copy.marks) = (None, Vec::new());
            copy.rotation.next_peer();
            return Ok(None);
        }
        // Readers get the copy from the disk, and the marks of the log are written anew.
        writes.sync()?;
        self.finish(spec, entries.values.last(), batch).map(|()| None)
    }

    /// Puts the complete copy in front of the log. `end` is its last entry.
    fn finish(&mut self, spec: &GroupSpec, end: Option<&Bytes>, mut batch: Batch) -> Result<(), LogError> {
        let group = spec.id;
        let copy = self.copies.remove(&group).expect("the copy is in progress");
        let part = copy.record.copied.expect("a complete copy has entries");
        batch.delete(Space::Meta, &key::history::key(group));
        match end {
            // The peer has no older entries, so the log stays as it is.
            None => self.journal.set_history_whole(group),
            Some(value) => {
                let end =
                    LogItem::from_disk(group, copy.record.end.0, value.clone()).expect("it was just checked");
                let origin = (part.first.0.before(), part.first.1);
                batch.put(Space::Meta, &key::origin::key(group), Origin::new(spec, origin).encode());
                self.journal.prepend_history((group, origin), (copy.marks, part.bytes), end, &mut batch);
            }
        }
        Ok(self.journal.store().write_log(&batch, true)?)
    }
}

/// Answers a peer that requests entries to complete its history or to replace damaged ones. `None` if this
/// replica does not have them. Only applied entries are sent, because those are the same on every replica.
pub(super) fn read_entries(
    journal: &Journal,
    (group, applied): (GroupId, Index),
    (from, to): (Index, Index),
    bytes_max: u64,
) -> Option<BulkBody> {
    let (origin, whole) = {
        let tail = journal.tail(group);
        (tail.origin, tail.missing_below.is_none())
    };
    if to.before() > applied || (!whole && from <= origin.0) {
        return None;
    }
    let first = from.max(origin.0.next());
    if first >= to {
        let (before, values) = (origin.1, Vec::new());
        return Some(BulkBody::History { asked: from, first, before, values, is_committed: true });
    }
    // If the entries are damaged here too, another peer has to send them.
    let found = journal.entries(group, (first, to), bytes_max);
    let (Ok(items), Ok(before)) = (found, journal.term(group, first.before())) else { return None };
    let values = items.iter().map(LogItem::to_disk).collect();
    Some(BulkBody::History { asked: from, first, before, values, is_committed: true })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{NodeId, Offset, ReplicaId};
    use crate::key::entry::RaftEntry;
    use crate::store::{MemoryStore, Store};

    const GROUP: GroupId = GroupId::new(1);
    const TERM: Term = Term::new(1);

    fn spec() -> GroupSpec {
        GroupSpec { id: GROUP, history: true, replica: ReplicaId::new(1), voters: Vec::new() }
    }

    fn contacts() -> Contacts {
        (2..4).map(|id| (ReplicaId::new(id), NodeId::new(id))).collect()
    }

    /// A log that begins after entry 8, and whose history is to be copied.
    fn copies() -> HistoryCopies {
        let journal = Journal::new(Arc::new(MemoryStore::new()) as Arc<dyn Store>, 1 << 20, 1 << 20);
        journal.add_group(GROUP);
        let end = (Index::new(8), TERM);
        journal.open(GROUP, end, end.0, true).expect("the memory does not fail");
        journal.set_missing_below(GROUP, Offset::new(0));
        let mut copies = HistoryCopies::new(Arc::new(journal), 100);
        let record = HistoryRecord { end, from: Offset::new(0), copied: None };
        copies.begin(GROUP, record).expect("the memory does not fail");
        copies
    }

    /// Passes the entries of `range` to the copy, as the answer to a request from `asked` on. Returns what is
    /// requested next.
    fn answer(copies: &mut HistoryCopies, asked: u64, range: std::ops::Range<u64>) -> Vec<PeerFrame> {
        let entry = |index| {
            let (index, bytes) = (Index::new(index), Bytes::new());
            LogItem::Raft(Arc::new(RaftEntry { kind: 0, group: GROUP, term: TERM, index, bytes })).to_disk()
        };
        let (asked, first) = (Index::new(asked), (Index::new(range.start), TERM));
        let entries =
            ReceivedEntries { asked, first, values: range.map(entry).collect(), is_committed: true };
        let (contacts, silent_nodes, mut out) = (contacts(), SilentNodes::default(), Vec::new());
        let peers = Candidates { contacts: &contacts, silent_nodes: &silent_nodes };
        let mut writes = WriteQueue::new(Arc::clone(copies.journal.store()));
        out.extend(
            copies.on_entries(&spec(), &entries, peers, &mut writes).expect("the memory does not fail"),
        );
        writes.sync().expect("the memory does not fail");
        out
    }

    #[test]
    fn a_complete_copy_is_put_in_front_of_the_log() {
        let mut copies = copies();
        let next = answer(&mut copies, 0, 6..8);
        assert!(matches!(next[0].body, BulkBody::HistoryWanted { from, .. } if from == Index::new(8)));
        assert_eq!(copies.journal.tail(GROUP).origin.0, Index::new(8));
        assert!(answer(&mut copies, 8, 8..9).is_empty());
        let tail = copies.journal.tail(GROUP);
        assert_eq!((tail.origin.0, tail.missing_below), (Index::new(5), None));
    }

    #[test]
    fn the_answer_to_an_earlier_request_is_ignored() {
        let mut copies = copies();
        answer(&mut copies, 0, 6..8);
        assert!(answer(&mut copies, 0, 6..9).is_empty());
        assert_eq!(copies.journal.tail(GROUP).missing_below, Some(Offset::new(0)));
    }
}
