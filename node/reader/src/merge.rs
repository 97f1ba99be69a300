//! A page of history: messages of several partitions, merged in the order of their times.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use futures_util::future::try_join_all;
use holdfast_node_access::authorize;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage};
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::topic::dead_letter_source;
use holdfast_node_channel::history::{HistoryCursor, HistoryError, HistoryPage, HistoryQuery};

use crate::partition_reader::PartitionAnswer;
use crate::partitions::{PARALLEL_READS, Partitions};
use crate::questions::{FindRetries, FindStart, READ_BYTES_MAX, ReadMessages, Start};

/// Bytes of the log in the first answer of a partition. Later ones read four times as much as the one before, up to the
/// maximum.
const FIRST_BYTES: u64 = 16 * 1024;
/// Bytes that a page reads however long that takes: in a short log the answer does not depend on the load.
const READ_MIN: u64 = 1 << 20;

/// A page that is being read.
pub(crate) struct Merge {
    query: HistoryQuery,
    route: Routing,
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
    /// Counts the messages that a read has not found.
    fn count_missing(&mut self, answer: &PartitionAnswer) {
        self.page.removed += answer.removed;
        self.page.lost += answer.lost;
        if answer.removed > 0 {
            // Retention has cut the log since the page began. No removed message is younger than what follows the answer.
            self.page.complete_since = self.page.complete_since.max(Some(answer.time));
        }
    }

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
    /// As [`Partitions::ask`].
    pub(crate) async fn new(
        query: HistoryQuery,
        route: Routing,
        reader: &Partitions,
        now: Duration,
    ) -> Result<Self, HistoryError> {
        let covers = route.stored_cover(&query.filter.topics);
        let start = async |partition: Partition| {
            let next = query.from.next.get(partition.index()).copied();
            if !covers.contains(partition) {
                return Ok(Start { next: next.unwrap_or(0), ..Start::default() });
            }
            let reads_bundles = query.filter.reads_bundles;
            reader.ask(partition, &FindStart { next, time: query.from.after.time, reads_bundles }).await
        };
        let starts = try_join_all(route.all_partitions().map(&start)).await?;
        let complete_since = starts.iter().filter_map(|start| start.cut_at).max();
        let head = |(partition, Start { next, time, end, .. }): (Partition, Start)| {
            let below = query.below.get(partition.index()).copied().unwrap_or(end);
            let below = if covers.contains(partition) { below } else { 0 };
            let time = query.from.after.time.max(time);
            PartitionHead { partition, messages: VecDeque::new(), next, time, below, bytes: FIRST_BYTES }
        };
        let partitions: Vec<PartitionHead> = route.all_partitions().zip(starts).map(head).collect();
        let order = partitions.iter().enumerate();
        let order = order.filter_map(|(at, head)| Some(Reverse((head.position()?, at)))).collect();
        let asked = partitions.iter().zip(&query.from.next);
        let removed = asked
            .map(|(head, asked)| messages_between(head.partition.get(), *asked, head.next.min(head.below)))
            .sum();
        let page = HistoryPage { complete_since, removed, ..HistoryPage::default() };
        Ok(Self {
            partitions,
            order,
            draft: PageDraft { page, began: now, ..PageDraft::default() },
            query,
            route,
        })
    }

    /// Takes the messages that are read, and reads once more. Returns the page when it is complete.
    ///
    /// # Errors
    /// As [`Partitions::ask`].
    pub(crate) async fn step(
        &mut self,
        reader: &Partitions,
        now: Duration,
    ) -> Result<Option<HistoryPage>, HistoryError> {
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
                self.read(at, reader).await?;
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

    /// Reads on in a partition. If it is not local, those that would be read next are read at the same time.
    async fn read(&mut self, at: usize, reader: &Partitions) -> Result<(), HistoryError> {
        let is_remote =
            |head: &PartitionHead| head.messages.is_empty() && !reader.is_local(head.partition, 0);
        let mut heads = vec![at];
        while heads.len() < PARALLEL_READS
            && is_remote(&self.partitions[at])
            && let Some(&Reverse((position, next))) = self.order.peek()
            && position.time <= self.query.until
            && is_remote(&self.partitions[next])
        {
            self.order.pop();
            heads.push(next);
        }
        let answers = try_join_all(heads.iter().map(|at| self.ask(&self.partitions[*at], reader))).await?;
        heads.into_iter().zip(answers).for_each(|(at, answer)| self.add_answer(at, answer));
        Ok(())
    }

    async fn ask(&self, head: &PartitionHead, reader: &Partitions) -> Result<PartitionAnswer, HistoryError> {
        let question = ReadMessages {
            from: head.next,
            below: head.below,
            after: self.query.from.after,
            filter: self.query.filter.clone(),
            messages_max: self.query.messages_max - self.draft.page.messages.len(),
            bytes_max: head.bytes,
        };
        let mut answer = reader.ask(head.partition, &question).await?;
        if let Some(rules) = &self.query.filter.reader {
            // Another node does not know the rules of the reader.
            answer.messages.retain(|message| authorize(Some(rules), message.record().topic).is_some());
        }
        if self.route.is_sealed(head.partition.get())
            && dead_letter_source(&self.query.filter.topics).is_some()
        {
            self.add_later_retries(head.partition, &mut answer, reader).await?;
        }
        Ok(answer)
    }

    /// Adds the retries of dead letters in a sealed partition, whose marks are in the partitions of later generations.
    async fn add_later_retries(
        &self,
        sealed: Partition,
        answer: &mut PartitionAnswer,
        reader: &Partitions,
    ) -> Result<(), HistoryError> {
        let mut wanted: BTreeMap<Partition, Vec<u64>> = BTreeMap::new();
        for route in self.route.generations().take_while(|route| route.is_sealed(sealed.get())) {
            for letter in &answer.messages {
                wanted.entry(route.partition(letter.record().topic)).or_default().push(letter.offset);
            }
        }
        // Later generations have higher numbers, so the last retry of a letter replaces the earlier ones.
        let mut retried: BTreeMap<u64, u64> = answer.retried.drain(..).collect();
        for (partition, offsets) in wanted {
            let below = self.partitions[partition.index()].below;
            retried
                .extend(reader.ask(partition, &FindRetries { sealed: sealed.get(), offsets, below }).await?);
        }
        if self.query.filter.skips_retried {
            answer.messages.retain(|letter| !retried.contains_key(&letter.offset));
        } else {
            answer.retried.extend(retried);
        }
        Ok(())
    }

    fn add_answer(&mut self, at: usize, answer: PartitionAnswer) {
        let head = &mut self.partitions[at];
        if answer.next <= head.next {
            // The partition ends here, as after the loss of its end: a replica that is only behind does not answer.
            head.below = head.next;
        }
        self.draft.has_advanced |= answer.messages.is_empty() && answer.next > head.next;
        head.bytes = (head.bytes * 4).min(READ_BYTES_MAX);
        (head.next, head.time) = (answer.next, answer.time);
        self.draft.count_missing(&answer);
        self.draft
            .page
            .retried
            .extend(answer.retried.iter().map(|(offset, time)| ((head.partition, *offset), *time)));
        head.messages = answer.messages.into();
        self.draft.read_bytes += answer.bytes;
        self.order.extend(head.position().map(|next| Reverse((next, at))));
    }

    /// The page. `continues`: there may be more messages.
    fn finish(&mut self, continues: bool) -> HistoryPage {
        let next = self.partitions.iter().map(PartitionHead::resume_at).collect();
        let after = self.query.from.after;
        self.draft.page.next = continues.then_some(HistoryCursor { after, next });
        std::mem::take(&mut self.draft.page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_does_not_call_itself_complete_if_the_log_is_cut_while_it_is_read() {
        let mut draft = PageDraft::default();
        let since = [(0, 5), (10, 7), (1, 6)].map(|(removed, time)| {
            draft.count_missing(&PartitionAnswer { removed, time, ..PartitionAnswer::default() });
            draft.page.complete_since
        });
        assert_eq!((since, draft.page.removed), ([None, Some(7), Some(7)], 11));
    }
}
