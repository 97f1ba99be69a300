//! Topic index of full log segments. It is local and can always be built again from the log.
//!
//! | key | value |
//! |---|---|
//! | `m` partition u16, segment u64 | empty: the index of the segment is complete |
//! | `x` partition u16, segment u64, topic | a block of the sorted topics up to this one |
//!
//! Big endian. A block has for each topic its text and its offsets, each behind its length as a varint. Offsets count within
//! the segment, as varint differences. The first byte of every key is its version. A row of version 1 has only the offsets of
//! the topic in its key. With the smaller segments of tests the first byte tells their size, so that no other size reads the rows.

use std::collections::BTreeMap;
use std::collections::HashMap;
use std::ops::Range;

use holdfast_log::{Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{is_wildcard, matches_filter};
use holdfast_node_channel::read_thresholds::ReadThresholds;
use prost::encoding::decode_varint;

use crate::pauses::Pauses;

/// Version of keys and values.
const VERSION: u8 = 2;
/// The version with a row for each topic, which is still read.
const VERSION_WITHOUT_BLOCKS: u8 = 1;
/// With segments of another size than the default one, the version is this plus the bits of that size.
const RESIZED: u8 = 0x80;
/// If more than one of this number of messages match, reading the whole segment is cheaper than reading single entries.
pub(crate) const DENSE: usize = 4;
/// Maximum number of rows in one scan.
const SCAN: usize = 32;
/// Results for wildcard filters that are kept, and the offsets and bytes of the filter that one may have.
const KEPT_MAX: usize = 4_096;
const KEPT_SIZE_MAX: usize = 256;
/// Reads of [`ReadThresholds::indexing_bytes`] in one step of a build. A segment of large messages has gigabytes, and sessions wait.
const STEP_READS: u64 = 64;
/// Topic under which lost messages are indexed. Every lookup finds them, so that a session counts the gap.
const LOST: &str = "";

/// The index of all partitions.
pub struct Index {
    reader: Reader,
    pub(crate) thresholds: ReadThresholds,
    /// The versions that are read. The first one is written.
    known_versions: Vec<u8>,
    /// First segment of each partition that may not be indexed.
    open: Vec<u64>,
    /// Versions of the segments that were looked at lately.
    versions: BTreeMap<(Partition, u64), u8>,
    /// Offsets by segment and filter: the devices of a fleet ask for the same wildcard filters.
    results: BTreeMap<(Partition, u64, String), Vec<u64>>,
    /// Runs of lost offsets by segment. The gap of a recovery is one run, which fills most of a segment.
    gaps: BTreeMap<(Partition, u64), Vec<Range<u64>>>,
    /// First segment of each partition that may have rows.
    kept: Vec<u64>,
    /// Pauses between two scans; `None`: sessions wait for them.
    pub(crate) pauses: Option<Pauses>,
    /// The segment that is read in part. There is only one, because its topics are in memory.
    unfinished: Option<SegmentBuild>,
    /// Scans of rows so far.
    #[cfg(test)]
    pub(crate) reads: std::cell::Cell<usize>,
}

/// The index of a segment, as far as that is read.
struct SegmentBuild {
    partition: Partition,
    segment: u64,
    /// The first offset that is not read.
    next: u64,
    topics: Topics,
}

impl Index {
    /// The index of the replicas of this node.
    pub fn new(reader: Reader, partitions: u16, thresholds: ReadThresholds) -> Self {
        let known_versions = if thresholds.segment_bits == ReadThresholds::default().segment_bits {
            vec![VERSION, VERSION_WITHOUT_BLOCKS]
        } else {
            vec![RESIZED + thresholds.segment_bits]
        };
        Self {
            reader,
            thresholds,
            known_versions,
            open: vec![0; usize::from(partitions)],
            versions: BTreeMap::new(),
            results: BTreeMap::new(),
            gaps: BTreeMap::new(),
            kept: vec![0; usize::from(partitions)],
            pauses: None,
            unfinished: None,
            #[cfg(test)]
            reads: Default::default(),
        }
    }

    /// Offsets from `from` on that may match, and the end of the search: that of the segment, or behind the first lost offset.
    /// `None` if the segment has no index, or if most of its messages match.
    pub fn lookup(
        &mut self,
        partition: Partition,
        from: u64,
        filters: &[String],
    ) -> Result<Option<(Vec<u64>, u64)>, ReadError> {
        let segment = self.thresholds.segment_of(from);
        if filters.iter().any(|filter| filter == "#") {
            return Ok(None);
        }
        let Some(version) = self.version(partition, segment)? else { return Ok(None) };
        let start = self.thresholds.segment_start(segment);
        let prefix = tagged(version, b'x', partition, segment);
        let mut offsets = Vec::new();
        for filter in filters {
            let (key, before) = ((partition, segment, filter.to_owned()), offsets.len());
            if let Some(kept) = self.results.get(&key) {
                offsets.extend(kept);
                continue;
            }
            self.search(&prefix, filter, &mut offsets)?;
            if is_wildcard(filter) && filter.len() + offsets.len() - before <= KEPT_SIZE_MAX {
                if self.results.len() == KEPT_MAX {
                    self.results.clear();
                }
                self.results.insert(key, offsets[before..].to_vec());
            }
        }
        let lost = self.first_lost((partition, segment), &prefix, from - start)?;
        // Another thread may have deleted the rows meanwhile.
        if self.reader.side_get(&tagged(version, b'm', partition, segment))?.is_none() {
            (self.versions, self.results, self.gaps) = Default::default();
            return Ok(None);
        }
        if (offsets.len() * DENSE) as u64 > self.thresholds.segment_offsets() {
            return Ok(None);
        }
        offsets.extend(lost);
        offsets.sort_unstable();
        offsets.dedup();
        let end = start + lost.map_or(self.thresholds.segment_offsets(), |lost| lost + 1);
        let offsets =
            offsets.into_iter().map(|offset| start + offset).filter(|offset| (from..end).contains(offset));
        Ok(Some((offsets.collect(), end)))
    }

    /// The first lost offset of a segment from `from` on. Both count within the segment.
    fn first_lost(
        &mut self,
        segment: (Partition, u64),
        prefix: &[u8],
        from: u64,
    ) -> Result<Option<u64>, ReadError> {
        if !self.gaps.contains_key(&segment) {
            let mut lost = Vec::new();
            self.search(prefix, LOST, &mut lost)?;
            if self.gaps.len() == KEPT_MAX {
                self.gaps.clear();
            }
            self.gaps.insert(segment, runs_of(&lost));
        }
        Ok(self.gaps[&segment].iter().find(|gap| from < gap.end).map(|gap| gap.start.max(from)))
    }

    /// Whether a segment has an index.
    pub(crate) fn whole(&mut self, partition: Partition, segment: u64) -> Result<bool, ReadError> {
        Ok(self.version(partition, segment)?.is_some())
    }

    fn version(&mut self, partition: Partition, segment: u64) -> Result<Option<u8>, ReadError> {
        let bounds = self.reader.bounds(partition.group());
        let is_full = bounds.is_some_and(|(_, next)| segment < self.thresholds.segment_of(next.get()));
        if self.versions.len() == KEPT_MAX {
            self.versions.clear();
        }
        for &version in self.known_versions.iter().filter(|_| is_full) {
            if !self.versions.contains_key(&(partition, segment))
                && self.reader.side_get(&tagged(version, b'm', partition, segment))?.is_some()
            {
                self.versions.insert((partition, segment), version);
            }
        }
        Ok(self.versions.get(&(partition, segment)).copied())
    }

    /// Appends the offsets that a filter matches in the segment whose rows have this prefix.
    fn search(&self, prefix: &[u8], filter: &str, offsets: &mut Vec<u64>) -> Result<(), ReadError> {
        // Every topic that matches begins with the levels before the first wildcard. `a/#` matches `a` too.
        let literal = &filter.as_bytes()[..filter.find(['+', '#']).unwrap_or(filter.len())];
        if let Some(parent) = filter.strip_suffix("/#").filter(|parent| parent.len() < literal.len()) {
            self.search(prefix, parent, offsets)?;
        }
        let is_exact = literal.len() == filter.len();
        let matches = |topic: &[u8]| {
            if is_exact {
                topic == literal
            } else {
                topic.starts_with(literal)
                    && str::from_utf8(topic).is_ok_and(|topic| matches_filter(filter, topic))
            }
        };
        self.scan(prefix, literal, is_exact, |topic, found| {
            if matches(topic) {
                decode(found, offsets);
            }
        })
    }

    /// Reports each topic of a segment with its offsets among these, and returns the runs of lost ones. The segment is that of the
    /// first offset. `None`: it has no index. Only the thread that deletes rows may call this.
    pub(crate) fn report_topics(
        &mut self,
        partition: Partition,
        offsets: Range<u64>,
        report: &mut impl FnMut(&[u8], &[u64]),
    ) -> Result<Option<Vec<Range<u64>>>, ReadError> {
        let segment = self.thresholds.segment_of(offsets.start);
        let Some(version) = self.version(partition, segment)? else { return Ok(None) };
        let start = self.thresholds.segment_start(segment);
        let mut lost = Vec::new();
        let mut of_topic = Vec::new();
        self.scan(&tagged(version, b'x', partition, segment), &[], false, |topic, found| {
            of_topic.clear();
            decode(found, &mut of_topic);
            of_topic.iter_mut().for_each(|offset| *offset += start);
            of_topic.retain(|offset| offsets.contains(offset));
            if topic == LOST.as_bytes() {
                lost = runs_of(&of_topic);
            } else if !of_topic.is_empty() {
                report(topic, &of_topic);
            }
        })?;
        Ok(Some(lost))
    }

    /// Reports topics with their encoded offsets, from the rows that may have one that is `literal` or begins with it.
    fn scan(
        &self,
        prefix: &[u8],
        literal: &[u8],
        is_exact: bool,
        mut report: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        let (mut from, mut limit) = (literal.to_vec(), 1);
        loop {
            #[cfg(test)]
            self.reads.set(self.reads.get() + 1);
            let rows = self.reader.side_scan(prefix, &from, limit)?;
            for (key, value) in &rows {
                let last = &key[prefix.len()..];
                let has_blocks = prefix[0] != VERSION_WITHOUT_BLOCKS;
                let (single, block) =
                    if has_blocks { (None, &**value) } else { (Some((last, &**value)), &[][..]) };
                topics_of(block).chain(single).for_each(|(topic, found)| report(topic, found));
                if is_exact || !last.starts_with(literal) {
                    return Ok(());
                }
                from = [last, &[0]].concat();
            }
            if rows.len() < std::mem::replace(&mut limit, SCAN) {
                return Ok(());
            }
            self.pauses.iter().for_each(Pauses::pause_if_due);
        }
    }

    /// Takes a step in indexing the next full segment of a partition, if there is one. An unfinished segment of any partition comes first.
    pub(crate) fn build_next(&mut self, partition: Partition) -> Result<(), ReadError> {
        if let Some(build) = self.unfinished.take().filter(|build| is_complete(&self.reader, build.partition))
        {
            return self.continue_build(build);
        }
        // Segments that are still to be copied must not count as indexed.
        let bounds = is_complete(&self.reader, partition).then(|| self.reader.bounds(partition.group()));
        let bounds = bounds.flatten().filter(|_| is_complete(&self.reader, partition));
        let Some((first, next)) = bounds else { return Ok(()) };
        let thresholds = self.thresholds;
        let open = &mut self.open[partition.index()];
        *open = (*open).max(thresholds.segment_of(first.get()));
        let segment = *open;
        self.forget(partition, thresholds.segment_of(first.get()))?;
        if thresholds.segment_start(segment + 1) > next.get() {
            return Ok(());
        }
        if !self.whole(partition, segment)? {
            // A recovery skips tens of thousands of segments.
            if let Err(ReadError::Lost { next }) =
                self.reader.read(partition.group(), Offset::new(thresholds.segment_start(segment)), 1)
                && thresholds.segment_of(next.get()) > segment
            {
                self.open[partition.index()] = thresholds.segment_of(next.get());
                return Ok(());
            }
            let next = thresholds.segment_start(segment);
            return self.continue_build(SegmentBuild { partition, segment, next, topics: Topics::default() });
        }
        self.open[partition.index()] = segment + 1;
        Ok(())
    }

    /// Deletes the rows of a partition whose replica was retired.
    pub(crate) fn remove(&mut self, partition: Partition) -> Result<(), ReadError> {
        for version in self.known_versions.clone() {
            if !self.reader.side_scan(&tagged(version, b'm', partition, 0)[..4], &[], 1)?.is_empty() {
                self.forget(partition, u64::MAX)?;
            }
        }
        self.unfinished.take_if(|build| build.partition == partition);
        let at = partition.index();
        (self.open[at], self.kept[at]) = (0, 0);
        Ok(())
    }

    /// Deletes the rows of segments below `segment`, which the log no longer contains.
    fn forget(&mut self, partition: Partition, segment: u64) -> Result<(), ReadError> {
        let kept = &mut self.kept[partition.index()];
        if *kept < segment {
            *kept = segment;
            self.versions.clear();
            for (version, tag) in
                self.known_versions.iter().flat_map(|&version| [(version, b'm'), (version, b'x')])
            {
                self.reader.side_delete_range(
                    &tagged(version, tag, partition, 0),
                    &tagged(version, tag, partition, segment),
                )?;
            }
        }
        Ok(())
    }

    /// Reads on in a segment, and stores its index at its end. After an error the segment begins anew.
    fn continue_build(&mut self, build: SegmentBuild) -> Result<(), ReadError> {
        let SegmentBuild { partition, segment, mut next, mut topics } = build;
        let ReadThresholds { indexing_bytes, block_bytes, .. } = self.thresholds;
        let start = self.thresholds.segment_start(segment);
        let end = self.thresholds.segment_start(segment + 1);
        let mut read_bytes = 0;
        while next < end {
            if read_bytes >= STEP_READS * indexing_bytes {
                self.unfinished = Some(SegmentBuild { partition, segment, next, topics });
                return Ok(());
            }
            let entries = match self.reader.read(partition.group(), Offset::new(next), indexing_bytes) {
                Ok(entries) => entries,
                // The log was cut meanwhile. Removed messages need no index.
                Err(ReadError::Truncated { first }) => {
                    next = first.get();
                    continue;
                }
                Err(ReadError::Lost { next: after }) => {
                    (next..after.get().min(end)).for_each(|offset| add(&mut topics, LOST, offset - start));
                    next = after.get();
                    continue;
                }
                Err(error) => return Err(error),
            };
            // Only a replica that has replaced the one of the first step can end so early.
            let Some(last) = entries.last() else { return Ok(()) };
            let reached = last.end().get();
            for entry in &entries {
                read_bytes += entry.bytes();
                for (offset, record) in (entry.base.get()..).zip(records(&entry.payload)) {
                    if (start..end).contains(&offset) && offset >= next {
                        add(&mut topics, record.topic, offset - start);
                    }
                }
            }
            next = reached;
        }
        let version = self.known_versions[0];
        let mut rows = blocks(&tagged(version, b'x', partition, segment), topics, block_bytes);
        rows.push((tagged(version, b'm', partition, segment), Some(Vec::new())));
        tracing::debug!("indexed a segment of partition {} below offset {end}", partition.get());
        self.reader.side_write(rows)?;
        self.open[partition.index()] = segment + 1;
        Ok(())
    }
}

/// Whether this node has a replica of the partition with all messages that are not truncated. Reads no disk.
pub fn is_complete(reader: &Reader, partition: Partition) -> bool {
    let Some((first, next)) = reader.bounds(partition.group()) else { return false };
    let before = || reader.read(partition.group(), Offset::new(first.get().saturating_sub(1)), 1);
    first.get() == 0 && next > first || matches!(before(), Ok(_) | Err(ReadError::Truncated { .. }))
}

/// The runs of consecutive offsets.
fn runs_of(offsets: &[u64]) -> Vec<Range<u64>> {
    offsets.chunk_by(|one, next| one + 1 == *next).map(|run| run[0]..run[0] + run.len() as u64).collect()
}

type Topics = HashMap<Box<str>, (u64, Vec<u8>), foldhash::fast::RandomState>;

fn add(topics: &mut Topics, topic: &str, offset: u64) {
    match topics.get_mut(topic) {
        Some((last, bytes)) => {
            varint(bytes, offset - *last);
            *last = offset;
        }
        None => {
            let mut bytes = Vec::new();
            varint(&mut bytes, offset);
            topics.insert(topic.into(), (offset, bytes));
        }
    }
}

fn varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    bytes.push((value & 0x7f) as u8);
}

fn decode(bytes: &[u8], offsets: &mut Vec<u64>) {
    let (mut offset, mut value, mut shift) = (0, 0u64, 0);
    for byte in bytes {
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            offset += value;
            offsets.push(offset);
            (value, shift) = (0, 0);
        } else {
            shift += 7;
        }
    }
}

fn blocks(prefix: &[u8], topics: Topics, block_bytes: usize) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let mut topics = Vec::from_iter(topics);
    topics.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let (mut rows, mut block) = (Vec::new(), Vec::new());
    for (count, (topic, (_, offsets))) in (1..).zip(&topics) {
        for field in [topic.as_bytes(), offsets] {
            varint(&mut block, field.len() as u64);
            block.extend_from_slice(field);
        }
        if block.len() >= block_bytes || count == topics.len() {
            rows.push(([prefix, topic.as_bytes()].concat(), Some(std::mem::take(&mut block))));
        }
    }
    rows
}

/// The topics of a block, each with its encoded offsets.
fn topics_of(mut block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut field = move || {
        let bytes = (!block.is_empty()).then(|| decode_varint(&mut block).ok())??;
        block.split_off(..bytes as usize)
    };
    std::iter::from_fn(move || Some((field()?, field()?)))
}

fn tagged(version: u8, tag: u8, partition: Partition, segment: u64) -> Vec<u8> {
    let mut key = vec![version, tag];
    key.extend_from_slice(&partition.get().to_be_bytes());
    key.extend_from_slice(&segment.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_come_back_as_they_went_in() {
        let wanted = [0u64, 1, 127, 128, 129, 20_000, 65_535];
        let mut topics = Topics::default();
        for offset in wanted {
            add(&mut topics, "a/b", offset);
        }
        let mut found = Vec::new();
        decode(&topics["a/b"].1, &mut found);
        assert_eq!(found, wanted);
    }
}
