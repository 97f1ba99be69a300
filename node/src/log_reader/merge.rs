//! A page of history: messages of several partitions, merged in the order of their times.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use holdfast_log::ReadError;

use super::partition_reader::{PartitionQuestion, PartitionReader};
use crate::history::{HistoryCursor, HistoryPage, HistoryPosition, HistoryQuery, LoggedMessage};
use crate::routing::{Partition, Routing};

/// Bytes of the log in the first answer of a partition. Later ones read four times as much as the one before, up to the
/// maximum.
const FIRST_BYTES: u64 = 16 * 1024;
const NEXT_BYTES_MAX: u64 = 256 * 1024;
/// Bytes that a page reads however long that takes: in a short log the answer does not depend on the load.
const READ_MIN: u64 = 1 << 20;
/// Reads without a result after which a partition has ended here, as after the loss of its end: about five seconds.
const MISSED_MAX: u32 = 1_000;

/// A page that is being read.
pub(super) struct Merge {
    query: HistoryQuery,
    partitions: Vec<PartitionHead>,
    /// Position of the next message of each partition, or a position before it if that is not read yet.
    order: BinaryHeap<Reverse<(HistoryPosition, usize)>>,
    draft: PageDraft,
}

/// The page so far, and what it has cost.
#[derive(Default)]
struct PageDraft {
    page: HistoryPage,
    message_bytes: usize,
    read_bytes: u64,
    /// Monotonic time of the request.
    began: Duration,
    /// Whether the next page would begin behind this one. Until then no bound ends it, or its reader would never get on.
    has_advanced: bool,
}

impl PageDraft {
    /// Whether a bound of the query ends the page. `must_read`: the next message is not read yet.
    fn is_complete(&self, query: &HistoryQuery, must_read: bool, now: Duration) -> bool {
        let is_full = self.page.messages.len() >= query.messages_max || self.message_bytes >= query.bytes_max;
        let is_late = self.read_bytes >= READ_MIN && now - self.began >= query.time_max;
        is_full || must_read && self.has_advanced && (is_late || self.read_bytes >= query.read_max)
    }
}

/// The next messages of a partition.
struct PartitionHead {
    partition: Partition,
    messages: VecDeque<LoggedMessage>,
    /// First offset after them.
    next: u64,
    /// No message from there on is older than this time.
    time: u64,
    below: u64,
    /// Bytes of its next read.
    bytes: u64,
    /// Reads in a row that found nothing, because this node is behind the one that knew the end.
    missed: u32,
}

impl PartitionHead {
    /// Position of its next message, or one before it if that is not read yet. `None`: there are no more.
    fn position(&self) -> Option<HistoryPosition> {
        let (partition, offset) = (self.partition.get(), self.next);
        let unread = HistoryPosition { time: self.time, partition, offset };
        let next = self.messages.front().map(LoggedMessage::position);
        next.or_else(|| (self.next < self.below).then_some(unread))
    }

    /// Offset at which the next page begins.
    fn resume_at(&self) -> u64 {
        self.messages.front().map_or(self.next, |message| message.offset)
    }
}

impl Merge {
    /// Finds the place in each partition.
    ///
    /// # Errors
    /// As [`PartitionReader::start`].
    pub(super) fn new(
        query: HistoryQuery,
        route: Routing,
        reader: &PartitionReader,
        now: Duration,
    ) -> Result<Self, ReadError> {
        let covers = route.covers(&query.filter.topics);
        let head = |partition: Partition| -> Result<PartitionHead, ReadError> {
            let (_, end) = reader.bounds(partition);
            let next = query.from.next.get(partition.index()).copied();
            let next = reader.start(partition, next, query.from.after.time)?;
            let below = query.below.get(partition.index()).copied().unwrap_or(end);
            let below = if covers.contains(partition) { below } else { 0 };
            let time = query.from.after.time.max(reader.time_before(partition, next));
            Ok(PartitionHead {
                partition,
                messages: VecDeque::new(),
                next,
                time,
                below,
                bytes: FIRST_BYTES,
                missed: 0,
            })
        };
        let partitions = route.all_partitions().map(head).collect::<Result<Vec<_>, _>>()?;
        let order = partitions.iter().enumerate();
        let order = order.filter_map(|(at, head)| Some(Reverse((head.position()?, at)))).collect();
        let complete_since = route.all_partitions().filter_map(|partition| reader.cut_at(partition)).max();
        let asked = partitions.iter().zip(&query.from.next);
        let removed = asked.map(|(head, asked)| head.next.min(head.below).saturating_sub(*asked)).sum();
        let page = HistoryPage { complete_since, removed, ..HistoryPage::default() };
        Ok(Self { partitions, order, draft: PageDraft { page, began: now, ..PageDraft::default() }, query })
    }

    /// Takes the messages that are read, and reads once more. Returns the page when it is complete.
    ///
    /// # Errors
    /// As [`PartitionReader::read`].
    pub(super) fn step(
        &mut self,
        reader: &mut PartitionReader,
        now: Duration,
    ) -> Result<Option<HistoryPage>, ReadError> {
        while let Some(Reverse((position, at))) = self.order.pop() {
            self.draft.page.looked_until = Some(position.time);
            if position.time > self.query.until {
                continue;
            }
            if self.draft.is_complete(&self.query, self.partitions[at].messages.is_empty(), now) {
                return Ok(Some(self.finish(true)));
            }
            let head = &mut self.partitions[at];
            let Some(message) = head.messages.pop_front() else {
                self.read(at, reader)?;
                return Ok(None);
            };
            self.order.extend(head.position().map(|next| Reverse((next, at))));
            self.draft.message_bytes += message.record.len();
            self.draft.page.messages.push(message);
            self.draft.has_advanced = true;
        }
        self.draft.page.looked_until = None;
        Ok(Some(self.finish(false)))
    }

    /// Whether the next messages are not on this node yet.
    pub(super) fn waits(&self) -> bool {
        self.partitions.iter().any(|head| head.missed > 0)
    }

    fn read(&mut self, at: usize, reader: &mut PartitionReader) -> Result<(), ReadError> {
        let head = &mut self.partitions[at];
        let answer = reader.read(&PartitionQuestion {
            partition: head.partition,
            from: head.next,
            below: head.below,
            after: self.query.from.after,
            filter: &self.query.filter,
            messages_max: self.query.messages_max - self.draft.page.messages.len(),
            bytes_max: head.bytes,
        })?;
        head.missed = if answer.next > head.next { 0 } else { head.missed + 1 };
        if head.missed > MISSED_MAX {
            (head.below, head.missed) = (head.next, 0);
        }
        self.draft.has_advanced |= answer.messages.is_empty() && answer.next > head.next;
        head.bytes = (head.bytes * 4).min(NEXT_BYTES_MAX);
        (head.next, head.time) = (answer.next, answer.time);
        self.draft.page.removed += answer.removed;
        self.draft.page.lost += answer.lost;
        head.messages = answer.messages.into();
        self.draft.read_bytes += answer.bytes;
        self.order.extend(head.position().map(|next| Reverse((next, at))));
        Ok(())
    }

    /// The page. `continues`: there may be more messages.
    fn finish(&mut self, continues: bool) -> HistoryPage {
        let next = self.partitions.iter().map(PartitionHead::resume_at).collect();
        let after = self.query.from.after;
        self.draft.page.next = continues.then_some(HistoryCursor { after, next });
        std::mem::take(&mut self.draft.page)
    }
}
