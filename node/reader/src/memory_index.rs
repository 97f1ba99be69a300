//! Topic indexes in memory, for segments without a stored one that many sessions read: mostly the open segment, when a fleet resumes.

use std::collections::{BTreeMap, HashMap};

use holdfast_log::{Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{is_wildcard, matches_filter};
use holdfast_node_channel::read_thresholds::ReadThresholds;

use crate::index::{DENSE, is_complete};

/// Reads of the same offsets after which a segment is indexed. One reader is faster without.
const REREADS_MIN: u32 = 4;
/// Memory of all indexes, about; then they are forgotten.
const BYTES_MAX: usize = 128 << 20;
/// Memory of a topic without its text and offsets, and of a segment without its topics.
const ITEM_BYTES: usize = 96;
/// Wildcard filters of one segment whose matches are kept.
const WILDCARDS_MAX: usize = 16;

/// The indexes of one log reader.
#[derive(Default)]
pub(crate) struct MemoryIndex {
    segments: BTreeMap<(Partition, u64), Segment>,
    bytes: usize,
}

/// Offsets count from the start of the segment.
#[derive(Default)]
struct Segment {
    highest_read: u64,
    rereads: u32,
    /// The offsets below it are lost, as in the segment in which the gap of a recovery ends.
    first: u64,
    /// The offsets below it are indexed.
    next: u64,
    topics: BTreeMap<Box<str>, Vec<u16>>,
    wildcards: HashMap<String, Vec<u16>>,
}

impl MemoryIndex {
    /// As [`crate::index::Index::lookup`], up to the end of what is indexed.
    pub(crate) fn lookup(
        &mut self,
        reader: &Reader,
        thresholds: ReadThresholds,
        partition: Partition,
        from: u64,
        filters: &[String],
    ) -> Option<(Vec<u64>, u64)> {
        if self.bytes > BYTES_MAX {
            *self = Self::default();
        }
        let start = thresholds.segment_start(thresholds.segment_of(from));
        let segment = self.segments.entry((partition, start)).or_insert_with(|| {
            self.bytes += ITEM_BYTES;
            Segment::default()
        });
        segment.rereads = segment.rereads.saturating_add(u32::from(from <= segment.highest_read));
        segment.highest_read = segment.highest_read.max(from);
        if segment.rereads < REREADS_MIN || filters.iter().any(|filter| filter == "#") {
            return None;
        }
        // A replica that still copies its history reports it as truncated.
        if !is_complete(reader, partition) {
            return None;
        }
        self.bytes += segment.extend(reader, thresholds, partition, start);
        let (end, mut offsets) = (start + segment.next, Vec::new());
        for filter in filters {
            offsets.extend(
                segment
                    .matches(filter)
                    .iter()
                    .map(|offset| start + u64::from(*offset))
                    .filter(|offset| *offset >= from),
            );
        }
        // A session in the gap learns of it from the log.
        if !(start + segment.first..end).contains(&from) || (offsets.len() * DENSE) as u64 > end - from {
            return None;
        }
        offsets.sort_unstable();
        offsets.dedup();
        Some((offsets, end))
    }
}

impl Segment {
    /// Indexes further entries. Returns the memory that this takes. It stops before one that cannot be read.
    fn extend(
        &mut self,
        reader: &Reader,
        thresholds: ReadThresholds,
        partition: Partition,
        start: u64,
    ) -> usize {
        let (from, end, mut bytes) = (start + self.next, start + thresholds.segment_offsets(), 0);
        let entries = match (from < end)
            .then(|| reader.read(partition.group(), Offset::new(from), thresholds.indexing_bytes))
        {
            Some(Ok(entries)) => entries,
            Some(Err(ReadError::Truncated { first })) if is_complete(reader, partition) => {
                self.next = first.get().min(end) - start;
                return 0;
            }
            Some(Err(ReadError::Lost { next })) if self.topics.is_empty() => {
                self.first = next.get().min(end) - start;
                self.next = self.first;
                return 0;
            }
            _ => return 0,
        };
        let all = entries.iter().flat_map(|entry| (entry.base.get()..).zip(records(&entry.payload)));
        for (offset, record) in all.filter(|(offset, _)| (from..end).contains(offset)) {
            let of_topic = self.topics.entry(record.topic.into()).or_insert_with(|| {
                bytes += ITEM_BYTES + record.topic.len();
                Vec::new()
            });
            let wildcards =
                self.wildcards.iter_mut().filter(|(filter, _)| matches_filter(filter, record.topic));
            for offsets in wildcards.map(|(_, offsets)| offsets).chain([of_topic]) {
                offsets.push((offset - start) as u16);
                bytes += 2 * size_of::<u16>();
            }
        }
        // A bundle has an offset and no record.
        self.next = entries.last().map_or(from, |last| last.end().get().min(end)) - start;
        bytes
    }

    fn matches(&mut self, filter: &str) -> &[u16] {
        if !is_wildcard(filter) {
            return self.topics.get(filter).map_or(&[], Vec::as_slice);
        }
        if !self.wildcards.contains_key(filter) {
            if self.wildcards.len() == WILDCARDS_MAX {
                self.wildcards.clear();
            }
            let literal = filter.split(['+', '#']).next().unwrap_or_default();
            let below =
                self.topics.range(Box::from(literal)..).take_while(|(topic, _)| topic.starts_with(literal));
            // `a/#` matches `a` too.
            let parent = literal.strip_suffix('/').and_then(|parent| self.topics.get_key_value(parent));
            let found = below.chain(parent).filter(|(topic, _)| matches_filter(filter, topic));
            self.wildcards
                .insert(filter.to_owned(), found.flat_map(|(_, offsets)| offsets).copied().collect());
        }
        &self.wildcards[filter]
    }
}
