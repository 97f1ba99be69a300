//! Topic index of full log segments. It is local and can always be built again from the log.
//!
//! | key | value |
//! |---|---|
//! | `m` partition u16, segment u64 | empty: the index of the segment is complete |
//! | `x` partition u16, segment u64, topic | offsets within the segment, as varint differences |
//!
//! Big endian. The version of both is [`VERSION`], the first byte of every key.

use std::collections::HashMap;

use holdfast_log::{Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{is_wildcard, matches_filter};

use crate::pauses::Pauses;

/// Version of keys and values.
const VERSION: u8 = 1;
/// Number of offsets in a segment.
const SEGMENT: u64 = 65_536;
/// If more than one of this number of messages match, reading the whole segment is cheaper than reading single entries.
const DENSE: usize = 4;
/// Maximum number of rows in one scan.
const SCAN: usize = 512;
/// Bytes that are read at once to build an index.
const BUILD_BYTES: u64 = 1024 * 1024;
/// Topic under which lost messages are indexed. Every lookup finds them, so that a session counts the gap.
const LOST: &str = "";

/// The index of all partitions.
pub(crate) struct Index {
    reader: Reader,
    /// First segment of each partition that may not be indexed.
    open: Vec<u64>,
    /// First segment of each partition after the last ones that a recovery has skipped. These have no index.
    after_gap: Vec<u64>,
    /// First segment of each partition that may have rows.
    kept: Vec<u64>,
    /// Pauses between two scans; `None`: sessions wait for them.
    pub(crate) pauses: Option<Pauses>,
}

impl Index {
    pub(crate) fn new(reader: Reader, partitions: u16) -> Self {
        Self {
            reader,
            open: vec![0; usize::from(partitions)],
            after_gap: vec![0; usize::from(partitions)],
            kept: vec![0; usize::from(partitions)],
            pauses: None,
        }
    }

    /// Offsets from `from` on that may match, and the end of their segment. `None` if the segment has no index, or if
    /// most of its messages match.
    pub(crate) fn lookup(
        &mut self,
        partition: Partition,
        from: u64,
        filters: &[String],
    ) -> Result<Option<(Vec<u64>, u64)>, ReadError> {
        let segment = from / SEGMENT;
        if filters.iter().any(|filter| filter == "#") || !self.whole(partition, segment)? {
            return Ok(None);
        }
        let start = segment * SEGMENT;
        let mut offsets = Vec::new();
        for filter in filters.iter().map(String::as_str).chain([LOST]) {
            if is_wildcard(filter) {
                self.wildcard(partition, segment, filter, &mut offsets)?;
            } else {
                self.exact(partition, segment, filter, &mut offsets)?;
            }
        }
        if offsets.len() * DENSE > usize::try_from(SEGMENT).unwrap_or(usize::MAX) {
            return Ok(None);
        }
        offsets.sort_unstable();
        offsets.dedup();
        let offsets = offsets.into_iter().map(|offset| start + offset).filter(|offset| *offset >= from);
        Ok(Some((offsets.collect(), start + SEGMENT)))
    }

    /// Whether a segment has an index.
    pub(crate) fn whole(&mut self, partition: Partition, segment: u64) -> Result<bool, ReadError> {
        if (self.after_gap[partition.index()]..self.open[partition.index()]).contains(&segment) {
            return Ok(true);
        }
        Ok(self.reader.side_get(&marker(partition, segment))?.is_some())
    }

    fn exact(
        &self,
        partition: Partition,
        segment: u64,
        topic: &str,
        offsets: &mut Vec<u64>,
    ) -> Result<(), ReadError> {
        if let Some(row) = self.reader.side_get(&key(partition, segment, topic))? {
            decode(&row, offsets);
        }
        Ok(())
    }

    fn wildcard(
        &self,
        partition: Partition,
        segment: u64,
        filter: &str,
        offsets: &mut Vec<u64>,
    ) -> Result<(), ReadError> {
        // Every topic that matches begins with the levels before the first wildcard. `a/#` matches `a` too.
        let literal = &filter[..filter.find(['+', '#']).unwrap_or(filter.len())];
        if let Some(parent) = filter.strip_suffix("/#").filter(|parent| parent.len() < literal.len()) {
            self.exact(partition, segment, parent, offsets)?;
        }
        let (all, prefix) = (key(partition, segment, ""), key(partition, segment, literal));
        let mut from = Vec::new();
        loop {
            self.pauses.iter().for_each(Pauses::pause_if_due);
            let rows = self.reader.side_scan(&prefix, &from, SCAN)?;
            for (row, value) in &rows {
                let topic = std::str::from_utf8(&row[all.len()..]).unwrap_or_default();
                if matches_filter(filter, topic) {
                    decode(value, offsets);
                }
            }
            match rows.last() {
                Some((last, _)) if rows.len() == SCAN => {
                    from = last[prefix.len()..].to_vec();
                    from.push(0);
                }
                _ => return Ok(()),
            }
        }
    }

    /// Builds the index of the next full segment of a partition, if there is one.
    pub(crate) fn build_next(&mut self, partition: Partition) -> Result<(), ReadError> {
        // Segments that are still to be copied must not count as indexed.
        let bounds = is_complete(&self.reader, partition).then(|| self.reader.bounds(partition.group()));
        let bounds = bounds.flatten().filter(|_| is_complete(&self.reader, partition));
        let Some((first, next)) = bounds else { return Ok(()) };
        let open = &mut self.open[partition.index()];
        *open = (*open).max(first.get() / SEGMENT);
        let segment = *open;
        self.forget(partition, first.get() / SEGMENT)?;
        if (segment + 1) * SEGMENT > next.get() {
            return Ok(());
        }
        if self.reader.side_get(&marker(partition, segment))?.is_none() {
            // A recovery skips tens of thousands of segments.
            if let Err(ReadError::Lost { next }) =
                self.reader.read(partition.group(), Offset::new(first_of(segment)), 1)
                && segment_of(next.get()) > segment
            {
                self.after_gap[partition.index()] = segment_of(next.get());
                self.open[partition.index()] = segment_of(next.get());
                return Ok(());
            }
            self.build(partition, segment)?;
        }
        self.open[partition.index()] = segment + 1;
        Ok(())
    }

    /// Deletes the rows of a partition whose replica was retired.
    pub(crate) fn remove(&mut self, partition: Partition) -> Result<(), ReadError> {
        if !self.reader.side_scan(&marker(partition, 0)[..4], &[], 1)?.is_empty() {
            self.forget(partition, u64::MAX)?;
        }
        let at = partition.index();
        (self.open[at], self.after_gap[at], self.kept[at]) = (0, 0, 0);
        Ok(())
    }

    /// Deletes the rows of segments below `segment`, which the log no longer contains.
    fn forget(&mut self, partition: Partition, segment: u64) -> Result<(), ReadError> {
        let kept = &mut self.kept[partition.index()];
        if *kept < segment {
            *kept = segment;
            for tag in [b'm', b'x'] {
                self.reader
                    .side_delete_range(&tagged(tag, partition, 0), &tagged(tag, partition, segment))?;
            }
        }
        Ok(())
    }

    fn build(&self, partition: Partition, segment: u64) -> Result<(), ReadError> {
        let (start, end) = (segment * SEGMENT, (segment + 1) * SEGMENT);
        let mut topics = Topics::default();
        let mut next = start;
        while next < end {
            let entries = match self.reader.read(partition.group(), Offset::new(next), BUILD_BYTES) {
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
            let Some(last) = entries.last() else { break };
            let reached = last.end().get();
            for entry in &entries {
                for (offset, record) in (entry.base.get()..).zip(records(&entry.payload)) {
                    if (start..end).contains(&offset) && offset >= next {
                        add(&mut topics, record.topic, offset - start);
                    }
                }
            }
            next = reached;
        }
        let mut rows: Vec<(Vec<u8>, Option<Vec<u8>>)> = topics
            .into_iter()
            .map(|(topic, (_, offsets))| (key(partition, segment, &topic), Some(offsets)))
            .collect();
        rows.sort_unstable();
        rows.push((marker(partition, segment), Some(Vec::new())));
        Ok(self.reader.side_write(rows)?)
    }
}

/// Whether this node has a replica of the partition with all messages that are not truncated. Reads no disk.
pub(crate) fn is_complete(reader: &Reader, partition: Partition) -> bool {
    let Some((first, next)) = reader.bounds(partition.group()) else { return false };
    let before = || reader.read(partition.group(), Offset::new(first.get().saturating_sub(1)), 1);
    first.get() == 0 && next > first || matches!(before(), Ok(_) | Err(ReadError::Truncated { .. }))
}

/// Number of the segment of an offset.
pub(crate) fn segment_of(offset: u64) -> u64 {
    offset / SEGMENT
}

/// The first offset of a segment.
pub(crate) fn first_of(segment: u64) -> u64 {
    segment * SEGMENT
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

fn marker(partition: Partition, segment: u64) -> Vec<u8> {
    tagged(b'm', partition, segment)
}

fn key(partition: Partition, segment: u64, topic: &str) -> Vec<u8> {
    let mut key = tagged(b'x', partition, segment);
    key.extend_from_slice(topic.as_bytes());
    key
}

fn tagged(tag: u8, partition: Partition, segment: u64) -> Vec<u8> {
    let mut key = vec![VERSION, tag];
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
