//! Reads records for sessions from the replicas of this node: whole entries for its workers, excerpts for other nodes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::message::{Excerpt, Record, records};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{Trie, matches_filter};
use holdfast_node_channel::ReadRequest;
use holdfast_node_channel::cleaning::CleanedLog;
use holdfast_node_channel::read_thresholds::ReadThresholds;
use prost::Message;

use crate::advance::check_advance;
use crate::bundles::Bundles;
use crate::index::{Index, is_complete};
use crate::memory_index::MemoryIndex;
use crate::records_message::{FetchRecords, FetchedRecords};
use crate::summaries::{Narrowed, Summaries};
use crate::topic_source::TopicSource;

/// Reads of [`ReadThresholds::answer_bytes`] for one fetch, at most. A narrow filter needs fewer round trips with them.
const FETCH_READS_MAX: usize = 8;
/// A search is worth a summary if at most one of so many messages matches, in at least this part of a segment.
const SPARSE: u64 = 256;
const SPARSE_SEGMENT_DIVISOR: u64 = 16;
/// Filters with which entries are matched here to find that out. The session has to match them again.
const MATCHED_FILTERS_MAX: usize = 16;

/// Reads the replicas of this node.
pub(crate) struct RecordReader {
    pub(crate) reader: Reader,
    thresholds: ReadThresholds,
    index: Index,
    cleaned: Arc<[CleanedLog]>,
    pub(crate) recent: MemoryIndex,
    pub(crate) summaries: Summaries,
    /// Whether the index may have rows of each partition.
    is_indexed: Vec<bool>,
}

/// Result of a read. The fields are those of [`holdfast_node_channel::ReadAnswer`].
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) entries: Vec<Arc<Entry>>,
    pub(crate) through: u64,
    pub(crate) truncated: u64,
    pub(crate) cleaned_below: u64,
    pub(crate) missing: Vec<u64>,
}

/// The offset that a replica must have reached to answer a request. One that is behind would take messages for lost.
pub(crate) fn required_end(request: &ReadRequest) -> u64 {
    let last = if request.filters.is_empty() { request.offsets.last().copied() } else { Some(request.from) };
    last.map_or(0, |last| last.saturating_add(1))
}

fn bytes_of(excerpts: &[Excerpt]) -> u64 {
    excerpts.iter().map(|excerpt| excerpt.payload.len() as u64).sum()
}

impl RecordReader {
    pub(crate) fn new(reader: Reader, cleaned: Arc<[CleanedLog]>, thresholds: ReadThresholds) -> Self {
        let partitions = u16::try_from(cleaned.len()).expect("one for each partition");
        Self {
            cleaned,
            thresholds,
            index: Index::new(reader.clone(), partitions, thresholds),
            reader,
            recent: MemoryIndex::default(),
            summaries: Summaries::new(thresholds),
            is_indexed: vec![true; usize::from(partitions)],
        }
    }

    /// Whether this node has a replica of the partition.
    pub(crate) fn has_replica(&self, partition: Partition) -> bool {
        self.reader.bounds(partition.group()).is_some()
    }

    /// Deletes the index of the partitions of which this node has no replica any more.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn remove_retired(&mut self) -> Result<(), ReadError> {
        for partition in (0..).map(Partition::new).take(self.is_indexed.len()) {
            let has_replica = self.has_replica(partition);
            if std::mem::replace(&mut self.is_indexed[partition.index()], has_replica) && !has_replica {
                self.index.remove(partition)?;
                self.summaries.remove(partition);
            }
        }
        Ok(())
    }

    /// Takes a step in indexing the next full segment of a partition, if there is one.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn index_next(&mut self, partition: Partition) -> Result<(), ReadError> {
        match self.index.build_next(partition) {
            // The segment is indexed after its entries are repaired, given up, or copied.
            Err(ReadError::Damaged { .. } | ReadError::NotHeld { .. } | ReadError::Unknown(_)) => Ok(()),
            other => other,
        }
    }

    /// See [`Summaries::visit`].
    pub(crate) fn visit_summaries(&mut self, partition: Partition) {
        let (summaries, source) = self.summaries_with_source();
        summaries.visit(&source, partition);
    }

    /// See [`Summaries::step`].
    pub(crate) fn summarise_next(&mut self) -> Result<bool, ReadError> {
        let (summaries, mut source) = self.summaries_with_source();
        summaries.step(&mut source)
    }

    fn summaries_with_source(&mut self) -> (&mut Summaries, TopicSource<'_>) {
        (
            &mut self.summaries,
            TopicSource { reader: &self.reader, index: &mut self.index, cleaned: &self.cleaned },
        )
    }

    /// Scans of the stored index so far.
    #[cfg(test)]
    pub(crate) fn index_reads(&self) -> usize {
        self.index.reads.get()
    }

    /// Answers the request of a worker.
    ///
    /// # Errors
    /// [`ReadError`] if the records are damaged or not on this node, or the store has failed.
    pub(crate) fn read(&mut self, request: &ReadRequest) -> Result<Found, ReadError> {
        if request.filters.is_empty() {
            self.exact(request)
        } else {
            self.matching(request.partition, request.from, &request.filters)
        }
    }

    /// Answers the fetch of another node. `None`: it has to ask another replica.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn answer_fetch(
        &mut self,
        partition: Partition,
        question: Bytes,
    ) -> Result<Option<Bytes>, ReadError> {
        let Ok(question) = FetchRecords::decode(question) else { return Ok(None) };
        let answer = if question.filters.is_empty() {
            self.select_offsets(partition, &question.offsets)
        } else {
            self.select_matches(partition, &question)
        };
        match answer {
            Err(error @ ReadError::Store(_)) => Err(error),
            answer => Ok(answer.ok().map(|answer| answer.encode_to_vec().into())),
        }
    }

    /// The records at the first of these offsets, up to [`ReadThresholds::answer_bytes`].
    fn select_offsets(&self, partition: Partition, offsets: &[u64]) -> Result<FetchedRecords, ReadError> {
        let (mut answer, mut bytes, mut entries) = (FetchedRecords::default(), 0, Vec::new());
        let mut bundle = Vec::new();
        for offset in offsets.iter().copied() {
            if offset < answer.through || bytes >= self.thresholds.answer_bytes {
                continue;
            }
            answer.through = offset.saturating_add(1);
            if !self.take_or_kept(partition, offset, &mut bundle, &mut entries)? {
                answer.missing.push(offset);
            }
            if let Some(entry) = entries.pop() {
                let before = answer.excerpts.len();
                Excerpt::select(&entry, |at, _| offsets.binary_search(&at).is_ok(), &mut answer.excerpts);
                bytes += bytes_of(&answer.excerpts[before..]);
                answer.through = entry.end().get();
            }
        }
        Ok(answer)
    }

    /// The next records that match, about [`ReadThresholds::answer_bytes`] at most.
    fn select_matches(
        &mut self,
        partition: Partition,
        question: &FetchRecords,
    ) -> Result<FetchedRecords, ReadError> {
        let (mut trie, mut matches) = (Trie::new(), Vec::new());
        for filter in &question.filters {
            trie.insert(filter, 0_u8);
        }
        let mut answer = FetchedRecords { through: question.from, ..FetchedRecords::default() };
        for round in 0..FETCH_READS_MAX {
            let from = answer.through;
            let found = match self.matching(partition, from, &question.filters) {
                // The session has to get what comes before a gap or a damaged entry first.
                Ok(Found { truncated: 1.., .. }) | Err(_) if round > 0 => break,
                found => found?,
            };
            (answer.through, answer.truncated) = (found.through, answer.truncated.max(found.truncated));
            answer.cleaned_below = answer.cleaned_below.max(found.cleaned_below);
            let mut is_wanted = |offset: u64, record: &Record<'_>| {
                matches.clear();
                trie.matches(record.topic, &mut matches);
                offset >= from && !matches.is_empty()
            };
            for entry in &found.entries {
                Excerpt::select(entry, &mut is_wanted, &mut answer.excerpts);
                // An entry may reach beyond the segment that was searched.
                answer.through = answer.through.max(entry.end().get());
            }
            if answer.through == from || bytes_of(&answer.excerpts) >= self.thresholds.answer_bytes / 2 {
                break;
            }
        }
        Ok(answer)
    }

    /// As [`RecordReader::search`]. Only a complete replica reports a gap: another one may have what this one lacks.
    fn matching(&mut self, partition: Partition, from: u64, filters: &[String]) -> Result<Found, ReadError> {
        let was_complete = is_complete(&self.reader, partition);
        self.summaries.touch(filters);
        let found = match self.search(partition, from, filters) {
            // The cut may have come during the search.
            Err(ReadError::Truncated { first }) => {
                let bundles = Bundles::below(first.get(), &self.reader, &self.cleaned, partition)?;
                let may_match =
                    |filter: &str, offsets| self.summaries.may_be_owed(partition, offsets, filter);
                let kept = bundles.search_narrowed(from, filters, may_match)?;
                for offsets in kept.read_in_vain {
                    self.summaries.want_bundle(partition, offsets, filters);
                }
                let truncated = if kept.is_gap { kept.through } else { 0 };
                Found {
                    entries: kept.entries,
                    through: kept.through,
                    truncated,
                    cleaned_below: bundles.log_start(),
                    missing: Vec::new(),
                }
            }
            other => other?,
        };
        let is_doubtful = found.truncated > from || found.through == from;
        if is_doubtful && !(was_complete && is_complete(&self.reader, partition)) {
            return Err(ReadError::NotHeld { first: Offset::new(found.through) });
        }
        Ok(found)
    }

    /// Reads the entries that contain the requested offsets.
    fn exact(&self, request: &ReadRequest) -> Result<Found, ReadError> {
        let mut found = Found::default();
        let mut bundle = Vec::new();
        for offset in &request.offsets {
            if !self.take_or_kept(request.partition, *offset, &mut bundle, &mut found.entries)? {
                found.missing.push(*offset);
            }
        }
        Ok(found)
    }

    /// As [`RecordReader::take`], also below the start of the log. Returns false if the record no longer exists. `bundle` keeps the
    /// last bundle for the next offset.
    fn take_or_kept(
        &self,
        partition: Partition,
        offset: u64,
        bundle: &mut Vec<Arc<Entry>>,
        entries: &mut Vec<Arc<Entry>>,
    ) -> Result<bool, ReadError> {
        let first = match self.take(partition, offset, entries) {
            Err(ReadError::Truncated { first }) => first.get(),
            other => return Ok(other?.is_none()),
        };
        if bundle.last().is_none_or(|last| last.end().get() <= offset) {
            *bundle = Bundles::below(first, &self.reader, &self.cleaned, partition)?.around(offset)?;
        }
        let kept = bundle.iter().find(|entry| (entry.base.get()..entry.end().get()).contains(&offset));
        entries.extend(kept.cloned());
        Ok(kept.is_some())
    }

    /// Reads the entry that contains `offset`, unless it is the last one of `entries`. If it is lost, returns the first offset after it.
    fn take(
        &self,
        partition: Partition,
        offset: u64,
        entries: &mut Vec<Arc<Entry>>,
    ) -> Result<Option<u64>, ReadError> {
        if entries.last().is_some_and(|entry| offset < entry.end().get()) {
            return Ok(None);
        }
        match self.reader.read(partition.group(), Offset::new(offset), 1) {
            Ok(read) => entries.extend(read.into_iter().next()),
            Err(ReadError::Lost { next }) => {
                return Ok(Some(next.get()));
            }
            Err(ReadError::Beyond { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Reads entries that may contain a match, from `from` on, up to [`ReadThresholds::answer_bytes`].
    pub(crate) fn search(
        &mut self,
        partition: Partition,
        from: u64,
        filters: &[String],
    ) -> Result<Found, ReadError> {
        let group = partition.group();
        let mut found = Found { through: from, ..Found::default() };
        let (first, end) = self.reader.bounds(group).ok_or(ReadError::Unknown(group))?;
        if first.get() > found.through {
            return Err(ReadError::Truncated { first });
        }
        let mut bytes = 0;
        let mut has_summarised = false;
        while found.through < end.get() && bytes < self.thresholds.answer_bytes {
            let start = found.through;
            if self.pass_skipped(partition, from, &mut found) {
                continue;
            }
            // One step for each answer keeps a summary at the end of the log, and builds it while this thread is never free.
            if !has_summarised {
                let (summaries, mut source) = self.summaries_with_source();
                has_summarised = summaries.catch_up(&mut source, partition, start..end.get(), filters)?;
            }
            let entries_before = found.entries.len();
            let lost_below = match self.candidates(partition, start..end.get(), filters)? {
                Some(candidates) => {
                    let bytes_left = self.thresholds.answer_bytes - bytes;
                    self.take_candidates(partition, candidates, bytes_left, &mut found)?
                }
                None => {
                    let lost_below = self.take_all(partition, &mut found)?;
                    if self.summaries.lacks(partition, start, filters)
                        && self.is_read_in_vain(&found.entries[entries_before..], filters)
                    {
                        self.summaries.want(partition, start, end.get(), filters);
                    }
                    lost_below
                }
            };
            bytes += found.entries[entries_before..].iter().map(|entry| entry.bytes()).sum::<u64>();
            if let Some(next) = lost_below
                && !self.pass_skipped(partition, from, &mut found)
            {
                if found.through > from {
                    // The session has to get what comes before the gap first.
                    break;
                }
                found.truncated = next;
                found.through = next;
            }
            check_advance(partition, start, found.through)?;
        }
        Ok(found)
    }

    /// Moves a search behind the gap of a recovery, if it stands in one. That never had a message, so it does not end an answer.
    fn pass_skipped(&self, partition: Partition, from: u64, found: &mut Found) -> bool {
        let Some(gap) = self.reader.skipped_around(partition.group(), Offset::new(found.through)) else {
            return false;
        };
        // A search that begins in the gap reports it, so that its worker lets further sessions skip it.
        if found.through == from.max(found.truncated) {
            found.truncated = gap.end.get();
        }
        found.through = gap.end.get();
        true
    }

    /// Whether these entries fill much of an answer, and have no match.
    fn is_read_in_vain(&self, entries: &[Arc<Entry>], filters: &[String]) -> bool {
        let matches = |record: Record<'_>| filters.iter().any(|filter| matches_filter(filter, record.topic));
        filters.len() <= MATCHED_FILTERS_MAX
            && entries.iter().map(|entry| entry.bytes()).sum::<u64>() >= self.thresholds.answer_bytes / 4
            && !entries.iter().flat_map(|entry| records(&entry.payload)).any(matches)
    }

    /// As [`Index::lookup`]. If the summaries know all filters, the search may end many segments later. `unread` ends with the log.
    fn candidates(
        &mut self,
        partition: Partition,
        unread: Range<u64>,
        filters: &[String],
    ) -> Result<Option<(Vec<u64>, u64)>, ReadError> {
        let from = unread.start;
        let candidates = match self.summaries.lookup(partition, from, filters) {
            None => self.segment_candidates(partition, unread, filters)?,
            Some(Narrowed { mut offsets, mut end, unresolved }) => {
                // A replica that was retired and created again may be shorter than its summaries.
                end = end.min(unread.end);
                if !unresolved.is_empty() {
                    let Some((others, others_end)) =
                        self.segment_candidates(partition, unread, &unresolved)?
                    else {
                        return Ok(None);
                    };
                    offsets.extend(others);
                    end = end.min(others_end);
                }
                offsets.retain(|offset| *offset < end);
                offsets.sort_unstable();
                offsets.dedup();
                Some((offsets, end))
            }
        };
        // The log may have been cut meanwhile, and the session has to learn of its gap.
        let is_kept = self.reader.bounds(partition.group()).is_some_and(|(first, _)| first.get() <= from);
        Ok(if is_kept { candidates } else { None })
    }

    /// As [`Index::lookup`], from the stored index or from that in memory.
    fn segment_candidates(
        &mut self,
        partition: Partition,
        unread: Range<u64>,
        filters: &[String],
    ) -> Result<Option<(Vec<u64>, u64)>, ReadError> {
        let from = unread.start;
        let group = partition.group();
        let segment = self.thresholds.segment_of(from);
        let last = Offset::new(self.thresholds.segment_start(segment + 1) - 1);
        // A fleet resumes in the segment that was open before a recovery, and a look into the stored index costs each device a seek.
        let was_open = self.reader.skipped_around(group, last).is_some();
        let mut candidates = None;
        if was_open || !self.index.whole(partition, segment)? {
            candidates = self.recent.lookup(&self.reader, self.thresholds, partition, from, filters);
        }
        if candidates.is_none() {
            candidates = self.index.lookup(partition, from, filters)?;
        }
        if let Some((offsets, end)) = &candidates {
            let searched_min = self.thresholds.segment_offsets() / SPARSE_SEGMENT_DIVISOR;
            if end - from >= searched_min.max(offsets.len() as u64 * SPARSE) {
                self.summaries.want(partition, from, unread.end, filters);
            }
        }
        Ok(candidates)
    }

    /// Takes the entries at the offsets of an index, up to `bytes_max`. If the search stops at a gap, returns the end of the gap.
    fn take_candidates(
        &self,
        partition: Partition,
        (offsets, end): (Vec<u64>, u64),
        bytes_max: u64,
        found: &mut Found,
    ) -> Result<Option<u64>, ReadError> {
        let mut bytes = 0;
        for offset in offsets {
            let entries_before = found.entries.len();
            if let Some(next) = self.take(partition, offset, &mut found.entries)? {
                found.through = offset;
                return Ok(Some(next));
            }
            let Some(taken) = found.entries.get(entries_before) else { continue };
            bytes += taken.bytes();
            if bytes >= bytes_max {
                found.through = taken.end().get();
                return Ok(None);
            }
        }
        found.through = end;
        Ok(None)
    }

    /// Takes the next entries, whether they match or not. If the search stands at a gap, returns the end of the gap.
    fn take_all(&self, partition: Partition, found: &mut Found) -> Result<Option<u64>, ReadError> {
        let from = Offset::new(found.through);
        let entries = match self.reader.read(partition.group(), from, self.thresholds.answer_bytes) {
            Err(ReadError::Lost { next }) => return Ok(Some(next.get())),
            other => other?,
        };
        found.through = entries.last().map_or(from, |last| last.end()).get();
        // The first entry may begin in an indexed segment, where it was taken already.
        let taken_below = found.entries.last().map_or_else(Offset::default, |last| last.end());
        found.entries.extend(entries.into_iter().filter(|entry| entry.base >= taken_below));
        Ok(None)
    }
}
