//! Reads messages of one partition for the history.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, Offset, ReadError, Reader, Stamp};
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage};
use holdfast_node_base::message::records;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::topic::{dead_letter_source, is_wildcard};
use holdfast_node_channel::cleaning::CleanedLog;
use holdfast_node_channel::history::HistoryFilter;
use holdfast_node_channel::read_thresholds::ReadThresholds;
use holdfast_node_channel::thread_progress::Progress;

use crate::advance::check_advance;
use crate::bundles::Bundles;
use crate::dead_letter_index::DeadLetterIndex;
use crate::index::{Index, is_complete};
use crate::pauses::Pauses;

/// Bytes that a look into the topic index of a segment counts for, with a wildcard and without.
const SCAN_BYTES: u64 = 256 * 1024;
const LOOKUP_BYTES: u64 = 16 * 1024;
/// Results of such looks that are kept for the next reads of the same pages. Each has 128 KiB at most.
const LOOKUPS_MAX: usize = 64;
/// Bytes of entries that are read at once.
const READ_BYTES: u64 = 64 * 1024;

/// Reads messages of one partition.
pub(crate) struct PartitionReader {
    reader: Reader,
    index: Index,
    dead_letters: DeadLetterIndex,
    progress: Progress,
    cleaned: Arc<[CleanedLog]>,
    /// The last looks into the index, the newest one last.
    lookups: VecDeque<Lookup>,
    /// `None`: all partitions have begun at offset 0.
    route: Option<Routing>,
}

/// The messages that may match, and the end of the search. `None`: the entries have to be read.
type Found = Option<(Arc<[u64]>, u64)>;

/// A look into the topic index of one segment.
struct Lookup {
    partition: Partition,
    /// The offsets for which it holds. A gap divides a segment.
    offsets: Range<u64>,
    topics: String,
    found: Found,
}

/// A question for messages of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionQuestion<'a> {
    pub(crate) partition: Partition,
    /// First offset that is looked at.
    pub(crate) from: u64,
    /// Offsets from here on are not looked at.
    pub(crate) below: u64,
    /// Only messages after this position.
    pub(crate) after: HistoryPosition,
    pub(crate) filter: &'a HistoryFilter,
    /// Messages of the answer, at most.
    pub(crate) messages_max: usize,
    /// Bytes of the log after which the answer ends.
    pub(crate) bytes_max: u64,
}

/// Messages of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct PartitionAnswer {
    /// In the order of their offsets.
    pub(crate) messages: Vec<LoggedMessage>,
    /// All messages below this offset were looked at.
    pub(crate) next: u64,
    /// No message from `next` on is older than this time, ms since 1970.
    pub(crate) time: u64,
    /// Messages that retention had removed.
    pub(crate) removed: u64,
    /// Messages that no replica can read.
    pub(crate) lost: u64,
    /// Bytes that were read.
    pub(crate) bytes: u64,
    /// The dead letters among the messages that were retried: offset and time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retried: Vec<(u64, u64)>,
}

impl PartitionAnswer {
    fn is_full(&self, question: &PartitionQuestion<'_>) -> bool {
        self.next >= question.below
            || self.bytes >= question.bytes_max
            || self.messages.len() >= question.messages_max
    }

    /// Takes the messages of an entry that the question asks for.
    fn take(&mut self, question: &PartitionQuestion<'_>, entry: &Entry) {
        self.time = entry.stamp.get();
        let base = entry.base.get();
        let mut walk = records(&entry.payload);
        walk.skip_records(self.next.saturating_sub(base));
        for (offset, record) in (self.next.max(base)..).zip(walk) {
            if self.next >= question.below || self.messages.len() >= question.messages_max {
                return;
            }
            self.next = offset + 1;
            let partition = question.partition;
            let position = HistoryPosition { time: self.time, partition: partition.get(), offset };
            let filter = question.filter;
            if position > question.after
                && (filter.selects_all || filter.reads(&record) && filter.selects(&record))
            {
                let mut bytes = Vec::new();
                record.encode(&mut bytes);
                self.messages.push(LoggedMessage {
                    partition,
                    offset,
                    stamp: self.time,
                    record: bytes.into(),
                });
            }
        }
        self.next = self.next.max(entry.end().get());
    }
}

impl PartitionReader {
    pub(crate) fn new(reader: Reader, cleaned: Arc<[CleanedLog]>, thresholds: ReadThresholds) -> Self {
        let partitions = u16::try_from(cleaned.len()).expect("one for each partition");
        Self {
            cleaned,
            index: Index::new(reader.clone(), partitions, thresholds),
            progress: Progress::default(),
            dead_letters: DeadLetterIndex::new(reader.clone(), partitions),
            reader,
            lookups: VecDeque::new(),
            route: None,
        }
    }

    /// The same reader for a cluster that may have been reshaped.
    pub(crate) fn with_route(self, route: Routing) -> Self {
        Self { route: Some(route), ..self }
    }

    /// The same reader, which marks the steps of long work for its thread.
    pub(crate) fn with_progress(self, progress: Progress) -> Self {
        Self { progress, ..self }
    }

    /// The same reader, with pauses between its reads of the log and of the index.
    pub(crate) fn with_pauses(mut self, pauses: Pauses) -> Self {
        self.index.pauses = Some(pauses);
        self
    }

    /// The first offset that a partition has ever had.
    fn began_at(&self, partition: Partition) -> u64 {
        self.route.map_or(0, |route| route.generation_of(partition).first_offset())
    }

    /// The owed messages below the start of the log, for questions about what a session waits for. No page of the history has them.
    pub(crate) fn bundles(&self, partition: Partition) -> Result<Bundles<'_>, ReadError> {
        // `between_cuts` refuses what was read with an index that is older than the log.
        Bundles::below(0, &self.reader, &self.cleaned, partition)
    }

    /// Runs a read of both the log and its bundles, from an offset on.
    ///
    /// # Errors
    /// Those of `read`, and [`ReadError::NotHeld`] if the log was cut meanwhile, or the hub has not published its index since the
    /// last cut. The read may then have found an owed record in neither place, so it has to be repeated.
    pub(crate) fn between_cuts<T>(
        &mut self,
        partition: Partition,
        from: u64,
        read: impl FnOnce(&mut Self) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let known_start = self.bundles(partition)?.log_start().min(self.bounds(partition).0);
        let result = read(self);
        let (first, _) = self.bounds(partition);
        if first > from.max(known_start).max(self.began_at(partition)) {
            return Err(ReadError::NotHeld { first: Offset::new(first) });
        }
        result
    }

    /// Looks for messages in the segment of an offset, and adds what that costs to `bytes`. The search ends behind `from`.
    fn lookup(
        &mut self,
        partition: Partition,
        from: u64,
        topics: &str,
        bytes: &mut u64,
    ) -> Result<Found, ReadError> {
        // The index does not tell that messages were removed.
        if from < self.bounds(partition).0 {
            return Ok(None);
        }
        let holds = |kept: &&Lookup| {
            kept.partition == partition && kept.offsets.contains(&from) && kept.topics == topics
        };
        if let Some(kept) = self.lookups.iter().rev().find(holds) {
            return Ok(kept.found.clone());
        }
        let thresholds = self.index.thresholds;
        let segment = thresholds.segment_of(from);
        if topics == "#" || !self.index.whole(partition, segment)? {
            return Ok(None);
        }
        let filters = [topics.to_owned()];
        // A look from the start of the segment also serves a search that goes backwards, unless a gap ends it too early.
        let mut start = thresholds.segment_start(segment);
        let mut found = self.index.lookup(partition, start, &filters)?;
        if found.as_ref().is_some_and(|(_, end)| *end <= from) {
            start = from;
            found = self.index.lookup(partition, start, &filters)?;
        }
        let end = found.as_ref().map_or(thresholds.segment_start(segment + 1), |(_, end)| *end);
        let found: Found = found.map(|(offsets, end)| (offsets.into(), end));
        *bytes += if is_wildcard(topics) { SCAN_BYTES } else { LOOKUP_BYTES };
        if self.lookups.len() >= LOOKUPS_MAX {
            self.lookups.pop_front();
        }
        let [topics] = filters;
        self.lookups.push_back(Lookup { partition, offsets: start..end, topics, found: found.clone() });
        Ok(found)
    }

    /// Reads messages of a partition. This is the only function that reads them for the history.
    ///
    /// # Errors
    /// [`ReadError`] if this node does not have the messages, or if they are damaged.
    pub(crate) fn read(&mut self, question: &PartitionQuestion<'_>) -> Result<PartitionAnswer, ReadError> {
        // One turn of the thread may have thousands of reads, and at its low priority they take long on a busy machine.
        self.progress.step();
        let bytes_max = question.bytes_max.min(self.index.thresholds.answer_bytes);
        let question = &PartitionQuestion { bytes_max, ..*question };
        let topics = &*question.filter.topics;
        if let Some(owner) = dead_letter_source(topics) {
            return self.read_dead_letters(question, owner);
        }
        let mut answer = PartitionAnswer { next: question.from, ..PartitionAnswer::default() };
        // It counts for the page, and not for this read, which has to get on.
        let mut scanned = 0;
        while !answer.is_full(question) && scanned < SCAN_BYTES {
            let from = answer.next;
            match self.lookup(question.partition, from, topics, &mut scanned)? {
                Some((offsets, end)) => {
                    let first = offsets.partition_point(|offset| *offset < answer.next);
                    for offset in offsets[first..].iter().copied() {
                        if answer.is_full(question) {
                            break;
                        }
                        if offset >= answer.next {
                            answer.next = offset;
                            self.read_entries(question, 1, &mut answer)?;
                        }
                    }
                    if !answer.is_full(question) {
                        answer.next = answer.next.max(end);
                    }
                }
                None => {
                    if !self.read_entries(question, READ_BYTES, &mut answer)? {
                        break;
                    }
                }
            }
            check_advance(question.partition, from, answer.next)?;
        }
        answer.bytes += scanned;
        answer.time = answer.time.max(self.time_before(question.partition, answer.next));
        Ok(answer)
    }

    /// The same for the dead letters of one owner.
    fn read_dead_letters(
        &mut self,
        question: &PartitionQuestion<'_>,
        owner: &str,
    ) -> Result<PartitionAnswer, ReadError> {
        let (partition, skips_retried) = (question.partition, question.filter.skips_retried);
        // The mark of a retry may be anywhere behind its letter.
        let (first, end) = self.bounds(partition);
        // A partition that a reshape has opened begins above 0, and has no index of bundles before its first cut.
        let is_cut = self.began_at(partition) < first;
        if question.filter.reads_bundles && is_cut && question.from < first {
            return self.read_kept(question, first);
        }
        self.index_dead_letters_below(partition, end)?;
        let mut answer = PartitionAnswer { next: question.from, ..PartitionAnswer::default() };
        if answer.next < first {
            self.read_entries(question, 1, &mut answer)?;
        }
        let rows_max = self.index.thresholds.dead_letter_rows;
        let offsets = self.dead_letters.offsets(partition, owner, skips_retried, answer.next, rows_max)?;
        for &offset in &offsets {
            if offset >= answer.next && !answer.is_full(question) {
                answer.next = offset.min(question.below);
                self.read_entries(question, 1, &mut answer)?;
            }
        }
        if offsets.len() < rows_max && !answer.is_full(question) {
            answer.next = answer.next.max(end.min(question.below));
        }
        for message in std::mem::take(&mut answer.messages) {
            match self.dead_letters.retried_at(partition, owner, message.offset)? {
                Some(_) if skips_retried => continue,
                retried_at => answer.retried.extend(retried_at.map(|time| (message.offset, time))),
            }
            answer.messages.push(message);
        }
        answer.time = answer.time.max(self.time_before(partition, answer.next));
        Ok(answer)
    }

    /// The next messages that log cleaning has kept below `first`, the start of the log.
    fn read_kept(&self, question: &PartitionQuestion<'_>, first: u64) -> Result<PartitionAnswer, ReadError> {
        let bundles = Bundles::below(first, &self.reader, &self.cleaned, question.partition)?;
        let kept = bundles.search(question.from, std::slice::from_ref(&question.filter.topics))?;
        let mut answer = PartitionAnswer { next: question.from, ..PartitionAnswer::default() };
        for entry in &kept.entries {
            if !answer.is_full(question) {
                answer.next = answer.next.max(entry.base.get());
                answer.take(question, entry);
            }
        }
        if !answer.is_full(question) {
            answer.next = kept.through;
        }
        answer.bytes = kept.bytes;
        Ok(answer)
    }

    /// Offset and time of those dead letters of a sealed partition whose retry is marked in `partition`.
    ///
    /// # Errors
    /// As [`PartitionReader::read`].
    pub(crate) fn sealed_retries(
        &mut self,
        partition: Partition,
        sealed: u16,
        offsets: &[u64],
    ) -> Result<Vec<(u64, u64)>, ReadError> {
        // The present end, because new messages may come faster than they are indexed.
        let (_, end) = self.bounds(partition);
        self.index_dead_letters_below(partition, end)?;
        let mut retried = Vec::new();
        for &offset in offsets {
            retried.extend(
                self.dead_letters.sealed_retried_at(partition, sealed, offset)?.map(|time| (offset, time)),
            );
        }
        Ok(retried)
    }

    /// This takes long in a large log that has no index yet. Each round has advanced, so it counts as a step of the thread.
    fn index_dead_letters_below(&mut self, partition: Partition, end: u64) -> Result<(), ReadError> {
        while self.dead_letters.advance(partition, end, &mut self.index)? {
            self.progress.step();
        }
        Ok(())
    }

    /// Indexes the next dead letters of a partition. Returns whether there may be more.
    pub(crate) fn index_dead_letters(&mut self, partition: Partition) -> bool {
        // A list reports the error. Until then a damaged entry may be repaired.
        self.dead_letters.advance(partition, u64::MAX, &mut self.index).unwrap_or(false)
    }

    /// Reads the entry at the next offset and following ones, about `bytes_max` bytes. Returns whether there was one.
    fn read_entries(
        &self,
        question: &PartitionQuestion<'_>,
        bytes_max: u64,
        answer: &mut PartitionAnswer,
    ) -> Result<bool, ReadError> {
        self.index.pauses.iter().for_each(Pauses::pause_if_due);
        match self.reader.read(question.partition.group(), Offset::new(answer.next), bytes_max) {
            Ok(entries) => {
                for entry in &entries {
                    if answer.is_full(question) {
                        break;
                    }
                    answer.bytes += entry.bytes();
                    answer.take(question, entry);
                }
                Ok(!entries.is_empty())
            }
            Err(ReadError::Truncated { first }) => {
                answer.removed +=
                    messages_between(question.partition.get(), answer.next, first.get().min(question.below));
                answer.next = first.get();
                Ok(true)
            }
            Err(ReadError::Lost { next }) => {
                answer.lost +=
                    messages_between(question.partition.get(), answer.next, next.get().min(question.below));
                answer.next = next.get();
                Ok(true)
            }
            Err(ReadError::Beyond { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// One message; `None` if it does not exist or is deleted.
    ///
    /// # Errors
    /// As [`PartitionReader::read`].
    pub(crate) fn message(
        &mut self,
        partition: Partition,
        offset: u64,
    ) -> Result<Option<LoggedMessage>, ReadError> {
        let (first, next) = self.bounds(partition);
        if !(first..next).contains(&offset) {
            let bundles = self.bundles(partition)?;
            return Ok(bundles.messages(&bundles.around(offset)?).find(|message| message.offset == offset));
        }
        let question = PartitionQuestion {
            partition,
            from: offset,
            below: offset + 1,
            after: HistoryPosition::default(),
            filter: &HistoryFilter::all(),
            messages_max: 1,
            bytes_max: 1,
        };
        Ok(self.read(&question)?.messages.pop().filter(|message| !message.record().is_copy()))
    }

    /// The first offset of a partition whose message is after this position, or the next one that will be stored.
    ///
    /// # Errors
    /// As [`PartitionReader::read`].
    pub(crate) fn first_after(
        &mut self,
        partition: Partition,
        after: HistoryPosition,
    ) -> Result<u64, ReadError> {
        let (_, below) = self.bounds(partition);
        let filter = HistoryFilter::all();
        let mut question = PartitionQuestion {
            partition,
            from: self.start(partition, None, after.time)?,
            below,
            after,
            filter: &filter,
            messages_max: 1,
            bytes_max: READ_BYTES,
        };
        while question.from < below {
            let answer = self.read(&question)?;
            if let Some(message) = answer.messages.first() {
                return Ok(message.offset);
            }
            check_advance(partition, question.from, answer.next)?;
            question.from = answer.next;
        }
        Ok(below)
    }

    /// The offset at which a reader begins: `next`, or for its first page one that is close to its time.
    ///
    /// # Errors
    /// [`ReadError::NotHeld`] while older messages are still copied to this node, and [`ReadError::Unknown`] if it has no
    /// replica. Another node has them.
    pub(crate) fn start(&self, partition: Partition, next: Option<u64>, time: u64) -> Result<u64, ReadError> {
        let (first, end) = self.bounds(partition);
        let begins = || Some(self.offset_before(partition, time)).filter(|found| *found > first);
        let next = next.or_else(begins).unwrap_or(0);
        if next >= first && end > 0 {
            return Ok(next);
        }
        match self.reader.read(partition.group(), Offset::new(first.saturating_sub(1)), 1) {
            Err(error @ (ReadError::NotHeld { .. } | ReadError::Unknown(_))) => Err(error),
            _ => Ok(first),
        }
    }

    /// Whether this node has a replica of the partition with its whole history.
    pub(crate) fn is_complete(&self, partition: Partition) -> bool {
        is_complete(&self.reader, partition)
    }

    /// The first offset of a partition and the next one that will be stored.
    pub(crate) fn bounds(&self, partition: Partition) -> (u64, u64) {
        self.reader.bounds(partition.group()).map_or((0, 0), |(first, next)| (first.get(), next.get()))
    }

    /// The offset before the gaps of recoveries that end at `below` or have it, as far as reads have met them.
    pub(crate) fn before_skipped(&self, partition: Partition, mut below: u64) -> u64 {
        while let Some(last) = below.checked_sub(1)
            && let Some(gap) = self.reader.skipped_around(partition.group(), Offset::new(last))
        {
            below = gap.start.get();
        }
        below
    }

    /// An offset below which all messages are older than this time. It is close to the first one that is not.
    pub(crate) fn offset_before(&self, partition: Partition, time: u64) -> u64 {
        let around = self.reader.marks_around(partition.group(), Stamp::new(time));
        around.map_or(0, |[(offset, _), _]| offset.get())
    }

    /// An offset from which on all messages are younger than this time. It is close to the first one that is.
    pub(crate) fn offset_after(&self, partition: Partition, time: u64) -> u64 {
        let around = self.reader.marks_around(partition.group(), Stamp::new(time.saturating_add(1)));
        around.map_or(0, |[_, (offset, _)]| offset.get())
    }

    /// The first offset at or after each of these rising times, which are `step` ms apart. A quiet partition has many steps
    /// between two marks, so its entries are read, the newest first, until `budget` bytes are used. The rest is estimated.
    pub(crate) fn offsets_at(
        &self,
        partition: Partition,
        times: &[u64],
        step: u64,
        budget: &mut u64,
    ) -> Vec<u64> {
        let marks = |time: &u64| self.reader.marks_around(partition.group(), Stamp::new(*time));
        // The first mark may be older than the first message. An estimate must not count messages before that one.
        let ((first, _), oldest) = (self.bounds(partition), self.first_time(partition).unwrap_or(0));
        let mut offsets = Vec::with_capacity(times.len());
        for between in times.chunk_by(|one, other| marks(one) == marks(other)).rev() {
            let wide =
                marks(&between[0]).filter(|[from, to]| *budget > 0 && to.1.get() > from.1.get() + step / 4);
            let exact = wide.and_then(|[(from, _), (to, _)]| Some((self.entries(partition, from, to)?, to)));
            *budget = budget.saturating_sub(
                exact.iter().flat_map(|(entries, _)| entries).map(|entry| entry.bytes()).sum(),
            );
            offsets.extend(between.iter().rev().map(|time| match &exact {
                Some((entries, end)) => {
                    let at = entries.partition_point(|entry| entry.stamp.get() < *time);
                    entries.get(at).map_or(*end, |entry| entry.base).get()
                }
                None if *time <= oldest => first,
                None => self.offset_about(partition, time - 1),
            }));
        }
        offsets.reverse();
        offsets
    }

    /// The entries between two offsets; `None` if they cannot be read.
    fn entries(&self, partition: Partition, mut from: Offset, to: Offset) -> Option<Vec<Arc<Entry>>> {
        let mut all = Vec::new();
        while from < to {
            match self.reader.read(partition.group(), from, READ_BYTES) {
                Ok(entries) => {
                    from = entries.last()?.end();
                    all.extend(entries);
                }
                Err(ReadError::Lost { next }) => from = next,
                Err(_) => return None,
            }
        }
        Some(all)
    }

    /// The offset at a time, estimated between two marks.
    fn offset_about(&self, partition: Partition, time: u64) -> u64 {
        let around = self.reader.marks_around(partition.group(), Stamp::new(time));
        let Some([(from, began), (to, ended)]) = around else { return 0 };
        let (from, to, began, ended) = (from.get(), to.get(), began.get(), ended.get());
        if time >= ended {
            return to;
        }
        let passed = u128::from(time.saturating_sub(began));
        let share = u128::from(messages_between(partition.get(), from, to)) * passed
            / u128::from((ended - began).max(1));
        from + u64::try_from(share).unwrap_or(0)
    }

    /// A time before which no message from this offset on was stored.
    pub(crate) fn time_before(&self, partition: Partition, offset: u64) -> u64 {
        self.reader.stamp_before(partition.group(), Offset::new(offset)).map_or(0, Stamp::get)
    }

    /// Time of the first message that is kept; `None` if there is none.
    pub(crate) fn first_time(&self, partition: Partition) -> Option<u64> {
        // The first mark may be much older than the first message, and the log may begin with a gap.
        let mut from = Offset::new(self.bounds(partition).0);
        loop {
            match self.reader.read(partition.group(), from, 1) {
                Err(ReadError::Lost { next }) => from = next,
                other => return Some(other.ok()?.first()?.stamp.get()),
            }
        }
    }

    /// Time since which the partition has all messages, if older ones are deleted.
    pub(crate) fn cut_at(&self, partition: Partition) -> Option<u64> {
        let (first, _) = self.bounds(partition);
        let began_at = self.began_at(partition);
        (first > began_at).then(|| self.time_before(partition, first))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_log::{
        Body, BootEpoch, Config, Effects, GroupSpec, MemoryStore, NodeId, Proposal, ReplicaId, Sequence,
        Startup,
    };
    use holdfast_node_base::message::{EntryFlags, Record, assemble};
    use holdfast_node_channel::sys_topics::Value;
    use holdfast_node_integration::dead_letter::encode_retry_mark;

    use super::*;

    /// A log with an entry for each time. Its first message goes to `a/rare`, and `count - 1` others go to `a/b`.
    fn log(times: impl Iterator<Item = u64>, count: u32) -> PartitionReader {
        let body = messages(count);
        log_of(times.map(|time| (time, body.clone())))
    }

    fn messages(count: u32) -> Body {
        let mut records = Vec::new();
        for topic in (0..count).map(|at| if at == 0 { "a/rare" } else { "a/b" }) {
            Value { topic: topic.to_owned(), text: String::new(), fixed: false }
                .record()
                .encode(&mut records);
        }
        Body::Records { count, bytes: assemble(EntryFlags::default(), &records).into() }
    }

    /// A log with these entries and their times.
    fn log_of(entries: impl Iterator<Item = (u64, Body)>) -> PartitionReader {
        let (group, replica, node) = (Partition::new(0).group(), ReplicaId::new(1), NodeId::new(1));
        let spec = GroupSpec { id: group, history: true, replica, voters: vec![(replica, node)] };
        let mut startup =
            Startup::new(Arc::new(MemoryStore::new()), Config::default(), 1, vec![spec]).unwrap();
        startup.state(group, &mut |_, _| {}).unwrap();
        while startup.replay(group, 1_000).unwrap().is_some() {}
        let mut engine = startup.start(std::time::Duration::ZERO).unwrap();
        for (seq, entry) in (1..).zip(entries.map(Some).chain([None])) {
            while engine.is_busy() {
                let mut effects = Effects::default();
                engine.collect(&mut effects).unwrap();
                engine.commit(&mut effects).unwrap();
            }
            let Some((time, body)) = entry else { break };
            engine
                .propose(Proposal {
                    group,
                    node,
                    boot: BootEpoch::new(1),
                    seq: Sequence::new(seq),
                    body,
                    stamp: Stamp::new(time),
                })
                .unwrap();
        }
        PartitionReader::new(engine.reader(), [CleanedLog::default()].into(), ReadThresholds::default())
    }

    #[test]
    fn a_segment_of_many_bytes_is_indexed_in_steps() {
        let (log, partition) = (log(1..=256, 4).reader, Partition::new(0));
        let thresholds = ReadThresholds { segment_bits: 9, indexing_bytes: 8, ..ReadThresholds::default() };
        let mut index = Index::new(log, 1, thresholds);
        let is_unfinished = |_: &u32| {
            index.build_next(partition).unwrap();
            !index.whole(partition, 0).unwrap()
        };
        let steps = (0..128).take_while(is_unfinished).count();
        assert!((2..128).contains(&steps), "{steps}");
        let found = index.lookup(partition, 0, &["a/rare".to_owned()]).unwrap();
        assert_eq!(found, Some(((0..512).step_by(4).collect(), 512)));
    }

    #[test]
    fn a_read_scans_the_index_of_one_segment_and_the_next_read_does_not_scan_it_again() {
        let (mut reader, partition) = (log(1..=256, 512), Partition::new(0));
        (0..2).for_each(|_| reader.index.build_next(partition).unwrap());
        let mut read = |topics, from| {
            let (filter, after) = (&HistoryFilter::topics(topics), HistoryPosition::default());
            let question = PartitionQuestion {
                partition,
                from,
                below: 2 << 16,
                after,
                filter,
                messages_max: 1,
                bytes_max: 1,
            };
            let answer = reader.read(&question).unwrap();
            (answer.next, answer.bytes / SCAN_BYTES)
        };
        assert_eq!([read("+/rare", 0), read("+/rare", 1)], [(1, 1), (513, 0)]);
        assert_eq!(read("+/none", 0), (1 << 16, 1));
        assert_eq!([read("a/rare/#", 1).0, read("a/ra/#", 1).0], [513, 1 << 16]);
    }

    #[test]
    fn dead_letters_are_read_without_the_messages_between_them_and_a_mark_shows_their_retry() {
        let partition = Partition::new(0);
        let encode = |topic| {
            let mut record = Vec::new();
            Record::sample(topic, b"job").encode(&mut record);
            record
        };
        let entry = |record: Vec<u8>| Body::Records {
            count: 1,
            bytes: assemble(EntryFlags::default(), &record).into(),
        };
        let own = "$dead_letter_shared/crew/jobs";
        let mark = encode_retry_mark(
            &LoggedMessage { partition, offset: 70_000, stamp: 0, record: encode(own).into() },
            holdfast_node_base::routing::Routing::new(1, 1),
        );
        let traffic = || std::iter::repeat_n(messages(500), 140);
        let letters = [own, "$dead_letter_shared/other/jobs"].map(encode).map(entry);
        let bodies = traffic()
            .chain(letters)
            .chain(traffic())
            .chain([entry(encode(own)), entry(mark)])
            .chain(traffic());
        for indexed_segments in [0, 3] {
            let mut reader = log_of((1..).zip(bodies.clone()));
            (0..indexed_segments).for_each(|_| reader.index.build_next(partition).unwrap());
            let mut read = |skips_retried| {
                let filter =
                    &HistoryFilter { skips_retried, ..HistoryFilter::topics("$dead_letter_shared/crew/#") };
                let (after, below) = (HistoryPosition::default(), 210_004);
                let question = PartitionQuestion {
                    partition,
                    from: 0,
                    below,
                    after,
                    filter,
                    messages_max: 9,
                    bytes_max: 4_096,
                };
                let answer = reader.read(&question).unwrap();
                assert_eq!(answer.next, below, "one small read reaches the end");
                (answer.messages.iter().map(|letter| letter.offset).collect::<Vec<_>>(), answer.retried)
            };
            assert_eq!(read(false), (vec![70_000, 140_002], vec![(70_000, 284)]));
            assert_eq!(read(true), (vec![140_002], vec![]));
        }
    }

    #[test]
    fn the_messages_of_a_quiet_partition_count_in_the_steps_in_which_they_came() {
        let reader = log([1_000, 1_001, 1_002, 4_000].into_iter(), 2);
        let times = [1_000, 2_000, 3_000, 4_000, u64::MAX];
        assert_eq!(reader.offsets_at(Partition::new(0), &times, 1_000, &mut 9_000), [0, 6, 6, 6, 8]);
        assert_eq!(reader.first_time(Partition::new(0)), Some(1_000));
    }

    #[test]
    fn no_message_counts_before_the_first_one_if_the_log_begins_with_an_entry_without_messages() {
        let boot = Body::CloseBoot { node: NodeId::new(1), boot: BootEpoch::new(0) };
        let reader = log_of([(900, boot), (1_010, messages(5)), (1_020, messages(5))].into_iter());
        assert_eq!(reader.offsets_at(Partition::new(0), &[1_000, u64::MAX], 1_000, &mut 9_000), [0, 10]);
    }
}
