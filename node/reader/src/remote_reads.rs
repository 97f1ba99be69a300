//! Reads of partitions that are not local, as fetches.
//!
//! Sessions with nearly the same cursor share a fetch with the union of their filters. Answers are cached: a session with a
//! small window asks for the rest of one many times.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::Entry;
use holdfast_node_base::message::records;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::Trie;
use holdfast_node_channel::{Fetch, FetchKind, ReadRequest};
use prost::Message;

use crate::record_reader::{Found, required_end};
use crate::records_message::{FetchRecords, FetchedRecords};

/// Fetches by filters that are open for one partition. Further reads wait, and share the next one.
const OPEN_MAX: usize = 4;
/// Distance in offsets up to which a cursor shares the fetch of an earlier one.
const NEAR: u64 = 4_096;
/// Filters after which no further read joins a fetch. Each costs a look into the topic index.
const FILTERS_MAX: usize = 256;
/// Bytes of filters in one fetch. A session with more asks for wider filters.
const FILTER_BYTES_MAX: usize = 1 << 20;
/// Bytes of all cached answers.
const CACHE_BYTES: usize = 16 << 20;
/// Bytes that a cached answer counts for at least, which limits their number.
const CACHED_BYTES_MIN: usize = 16 << 10;

/// Reads that wait for other nodes.
#[derive(Default)]
pub(crate) struct RemoteReads {
    /// Tag of the newest fetch.
    last: u64,
    /// Open fetches by offsets, with the part that is answered.
    by_offsets: BTreeMap<u64, (ReadRequest, Found)>,
    /// Open fetches by filters.
    by_filters: BTreeMap<u64, SharedFetch>,
    partitions: BTreeMap<Partition, PartitionReads>,
    /// The newest one last.
    cache: VecDeque<CachedAnswer>,
    cached_bytes: usize,
    /// Fetches that the caller has to send.
    pub(crate) fetches: Vec<Fetch>,
    /// Answers that the caller has to send.
    pub(crate) answers: Vec<(ReadRequest, Found)>,
}

/// The reads by filters of one partition.
#[derive(Default)]
struct PartitionReads {
    /// Tags of its open fetches.
    open: Vec<u64>,
    /// Reads without a fetch, the oldest one first.
    waiting: VecDeque<ReadRequest>,
}

struct SharedFetch {
    partition: Partition,
    from: u64,
    filters: BTreeSet<String>,
    reads: Vec<ReadRequest>,
}

struct CachedAnswer {
    partition: Partition,
    from: u64,
    found: Found,
    /// Indexes of the entries with a match, for each filter of the fetch.
    matches: BTreeMap<String, Vec<usize>>,
    bytes: usize,
}

impl RemoteReads {
    /// Adds a read. [`RemoteReads::start_fetches`] follows after the last one of a turn.
    pub(crate) fn add(&mut self, read: ReadRequest) {
        if read.filters.is_empty() {
            return self.fetch_offsets(read, Found::default());
        }
        if let Some(found) = self.cache.iter().rev().find_map(|cached| cached.answer(&read)) {
            return self.answers.push((read, found));
        }
        let reads = self.partitions.entry(read.partition).or_default();
        let open = reads.open.iter().find(|tag| self.by_filters[*tag].covers(&read));
        match open.and_then(|tag| self.by_filters.get_mut(tag)) {
            Some(fetch) => fetch.reads.push(read),
            None => reads.waiting.push_back(read),
        }
    }

    /// Starts fetches for the reads that wait, as far as there is room.
    pub(crate) fn start_fetches(&mut self) {
        self.partitions.retain(|_, reads| {
            while reads.open.len() < OPEN_MAX
                && let Some(shared) = SharedFetch::take(&mut reads.waiting)
            {
                self.last += 1;
                reads.open.push(self.last);
                self.fetches.push(fetch(self.last, &shared.reads[0], &shared.question()));
                self.by_filters.insert(self.last, shared);
            }
            !reads.open.is_empty()
        });
    }

    /// Handles the answer to a fetch. Without a sound one the fetch is repeated.
    pub(crate) fn receive(&mut self, tag: u64, answer: Option<Bytes>) {
        if let Some((mut read, mut found)) = self.by_offsets.remove(&tag) {
            if let Some(part) = decode(read.partition, answer) {
                read.offsets.retain(|offset| *offset >= part.through);
                found.entries.extend(part.entries);
                found.missing.extend(part.missing);
            }
            return self.fetch_offsets(read, found);
        }
        let Some(mut shared) = self.by_filters.remove(&tag) else { return };
        let (partition, members) = (shared.partition, std::mem::take(&mut shared.reads));
        let cached = decode(partition, answer).map(|found| CachedAnswer::new(shared, found));
        let reads = self.partitions.entry(partition).or_default();
        reads.open.retain(|open| *open != tag);
        for read in members.into_iter().rev() {
            match cached.as_ref().and_then(|cached| cached.answer(&read)) {
                Some(found) => self.answers.push((read, found)),
                None => reads.waiting.push_front(read),
            }
        }
        if let Some(cached) = cached.filter(|cached| cached.found.through > cached.from) {
            self.cached_bytes += cached.bytes;
            self.cache.push_back(cached);
        }
        while self.cached_bytes > CACHE_BYTES {
            self.evict_oldest();
        }
    }

    /// Frees the memory of the oldest cached answer.
    pub(crate) fn evict_oldest(&mut self) {
        self.cached_bytes -= self.cache.pop_front().map_or(0, |oldest| oldest.bytes);
    }

    fn fetch_offsets(&mut self, read: ReadRequest, found: Found) {
        if read.offsets.is_empty() {
            return self.answers.push((read, found));
        }
        self.last += 1;
        let question = FetchRecords { offsets: read.offsets.clone(), ..FetchRecords::default() };
        self.fetches.push(fetch(self.last, &read, &question));
        self.by_offsets.insert(self.last, (read, found));
    }
}

fn fetch(tag: u64, read: &ReadRequest, question: &FetchRecords) -> Fetch {
    let (partition, below, question) = (read.partition, required_end(read), question.encode_to_vec().into());
    Fetch { kind: FetchKind::Records, tag, partition, below, question, timeout: None }
}

fn decode(partition: Partition, answer: Option<Bytes>) -> Option<Found> {
    let FetchedRecords { excerpts, through, truncated, cleaned_below, missing } =
        FetchedRecords::decode(answer?).ok()?;
    let entries = excerpts.into_iter().map(|excerpt| excerpt.into_entry(partition.group()));
    Some(Found { entries: entries.collect::<Option<_>>()?, through, truncated, cleaned_below, missing })
}

impl SharedFetch {
    /// Takes the oldest read, and those that can share its fetch.
    fn take(waiting: &mut VecDeque<ReadRequest>) -> Option<Self> {
        let ReadRequest { partition, from, .. } = *waiting.front()?;
        let mut shared = Self { partition, from, filters: BTreeSet::new(), reads: Vec::new() };
        for read in std::mem::take(waiting) {
            if shared.is_near(&read) && shared.filters.len() < FILTERS_MAX {
                shared.filters.extend(read.filters.iter().cloned());
                shared.reads.push(read);
            } else {
                waiting.push_back(read);
            }
        }
        Some(shared)
    }

    fn is_near(&self, read: &ReadRequest) -> bool {
        read.from.checked_sub(self.from).is_some_and(|ahead| ahead <= NEAR)
    }

    /// Whether a read can join although the fetch is sent.
    fn covers(&self, read: &ReadRequest) -> bool {
        self.is_near(read) && read.filters.iter().all(|filter| self.filters.contains(filter))
    }

    fn question(&self) -> FetchRecords {
        let filters = if self.filters.iter().map(String::len).sum::<usize>() <= FILTER_BYTES_MAX {
            self.filters.iter().cloned().collect()
        } else {
            self.filters.iter().map(|filter| widest(filter)).collect::<BTreeSet<_>>().into_iter().collect()
        };
        FetchRecords { from: self.from, filters, offsets: Vec::new() }
    }
}

impl CachedAnswer {
    /// Matches each record once, for all sessions.
    fn new(fetch: SharedFetch, found: Found) -> Self {
        let (mut trie, mut bytes) = (Trie::new(), CACHED_BYTES_MIN);
        for (number, filter) in fetch.filters.iter().enumerate() {
            trie.insert(filter, number);
            bytes += filter.len();
        }
        let (mut lists, mut matching) = (vec![Vec::new(); fetch.filters.len()], Vec::new());
        for (at, entry) in found.entries.iter().enumerate() {
            records(&entry.payload).for_each(|record| trie.matches(record.topic, &mut matching));
            matching.sort_unstable();
            matching.dedup();
            bytes += size_of::<Entry>() + entry.payload.len() + size_of_val(&*matching);
            matching.drain(..).for_each(|number| lists[number].push(at));
        }
        let matches = fetch.filters.into_iter().zip(lists).collect();
        Self { partition: fetch.partition, from: fetch.from, found, matches, bytes }
    }

    /// The answer to a read. `None`: its offset or one of its filters was not searched.
    fn answer(&self, read: &ReadRequest) -> Option<Found> {
        let Found { ref entries, through, truncated, cleaned_below, .. } = self.found;
        let is_searched = read.from == self.from || (self.from..through).contains(&read.from);
        if read.partition != self.partition || !is_searched {
            return None;
        }
        let mut indexes: Vec<usize> = Vec::new();
        for filter in read.filters.iter() {
            let list = self.matches.get(filter)?;
            indexes.extend(&list[list.partition_point(|at| entries[*at].end().get() <= read.from)..]);
        }
        indexes.sort_unstable();
        indexes.dedup();
        let entries = indexes.into_iter().map(|at| Arc::clone(&entries[at])).collect();
        Some(Found { entries, through, truncated, cleaned_below, missing: Vec::new() })
    }
}

/// The widest filter that covers this one. `#` matches no topic that begins with `$`.
fn widest(filter: &str) -> String {
    match filter.split('/').next() {
        Some(level) if level.starts_with('$') => format!("{level}/#"),
        _ => "#".to_owned(),
    }
}
