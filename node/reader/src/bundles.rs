//! Reads below the start of a log, where only the bundles of owed records are left.

use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::{Excerpt, records};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{Trie, matches_filter};
use holdfast_node_channel::cleaning::{CleanedLog, IndexAtCut};
use holdfast_node_state::partition::bundles::{BundleUpdate, IndexedRange, level_hashes};

/// Bytes of bundles after which a search ends.
const SEARCH_BYTES: u64 = 256 * 1024;
/// Filters from which on a trie is faster than a match with each.
const TRIE_FILTERS: usize = 4;

/// The cleaned part of one replica, as of its last cut.
pub(crate) struct Bundles<'a> {
    reader: &'a Reader,
    partition: Partition,
    cut: Arc<IndexAtCut>,
}

/// The result of a search.
#[derive(Default)]
pub(crate) struct KeptRecords {
    /// Excerpts with a match, in ascending order.
    pub(crate) entries: Vec<Arc<Entry>>,
    /// All offsets below this one were searched.
    pub(crate) through: u64,
    /// Whether these offsets are a gap.
    pub(crate) is_gap: bool,
    /// Bytes that were read.
    pub(crate) bytes: u64,
    /// The offsets of the bundles that were read and had no match.
    pub(crate) read_in_vain: Vec<Range<u64>>,
}

/// The records of the bundle at an offset. `None`: no replica can read it.
pub(crate) fn read_bundle(
    reader: &Reader,
    partition: Partition,
    offset: u64,
) -> Result<Option<Vec<Excerpt>>, ReadError> {
    match reader.read(partition.group(), Offset::new(offset), 1).as_deref() {
        Ok([entry, ..]) => Ok(BundleUpdate::of_entry(entry).map(|bundle| bundle.excerpts)),
        Err(ReadError::Lost { .. }) => Ok(None),
        // It has moved, or the replica was replaced. The read begins again with a newer index.
        Ok([]) | Err(ReadError::Truncated { .. } | ReadError::Beyond { .. }) => {
            Err(ReadError::NotHeld { first: Offset::new(offset) })
        }
        Err(error) => Err(error.clone()),
    }
}

impl<'a> Bundles<'a> {
    /// The part below `first`, which the caller has found to be the start of the log.
    ///
    /// # Errors
    /// [`ReadError::NotHeld`] if the hub has not applied that cut. An older index would show owed records as lost.
    pub(crate) fn below(
        first: u64,
        reader: &'a Reader,
        logs: &[CleanedLog],
        partition: Partition,
    ) -> Result<Self, ReadError> {
        let cut = logs[partition.index()].index();
        if cut.start < first {
            return Err(ReadError::NotHeld { first: Offset::new(first) });
        }
        Ok(Self { reader, partition, cut })
    }

    /// The start of the log.
    pub(crate) fn log_start(&self) -> u64 {
        self.cut.start
    }

    /// The next records from `from` on that match, or the gap that begins there.
    pub(crate) fn search(&self, from: u64, filters: &[String]) -> Result<KeptRecords, ReadError> {
        self.search_narrowed(from, filters, |_, _| true)
    }

    /// The same, but a bundle is read only for a filter that `may_match` some of its offsets.
    pub(crate) fn search_narrowed(
        &self,
        from: u64,
        filters: &[String],
        may_match: impl Fn(&str, Range<u64>) -> bool,
    ) -> Result<KeptRecords, ReadError> {
        let gap = |through| KeptRecords { through, is_gap: true, ..KeptRecords::default() };
        let end = self.cut.index.end().min(self.cut.start);
        if from >= end {
            return Ok(gap(self.cut.start));
        }
        let levels: Vec<Vec<u64>> = filters.iter().map(|filter| level_hashes(filter).collect()).collect();
        let mut found = KeptRecords { through: end, ..KeptRecords::default() };
        for range in self.cut.index.ranges_from(from).take_while(|range| range.from < end) {
            let offsets = range.from.max(from)..range.to.min(end);
            let is_gap = self.bundle_of(range).is_none();
            let is_wanted = |(filter, levels): (&String, &Vec<u64>)| {
                range.may_match(levels) && (is_gap || may_match(filter, offsets.clone()))
            };
            if !filters.iter().zip(&levels).any(is_wanted) {
                continue;
            }
            let excerpts = if found.bytes < SEARCH_BYTES { self.read(range)? } else { None };
            let Some(excerpts) = excerpts else {
                // The session has to get what comes before a gap first.
                return Ok(if range.from > from {
                    KeptRecords { through: range.from, ..found }
                } else {
                    gap(range.to)
                });
            };
            found.bytes += range.bytes;
            let entries_before = found.entries.len();
            found.entries.extend(self.matching(excerpts, from..end, filters));
            if found.entries.len() == entries_before {
                found.read_in_vain.push(offsets);
            }
        }
        Ok(found)
    }

    /// All records from the bundle at an offset, or the gap there. The first ones may lie before that offset.
    pub(crate) fn next_bundle(&self, from: u64) -> Result<KeptRecords, ReadError> {
        let mut kept = KeptRecords { through: self.cut.start, ..KeptRecords::default() };
        match self.cut.index.ranges_from(from).next() {
            Some(range) if range.from > from => kept.through = kept.through.min(range.from),
            Some(range) => {
                let excerpts = self.read(range)?;
                kept.through = kept.through.min(range.to);
                kept.is_gap = excerpts.is_none();
                let into_entry = |excerpt: Excerpt| excerpt.into_entry(self.partition.group());
                kept.entries.extend(excerpts.into_iter().flatten().filter_map(into_entry));
            }
            None => {}
        }
        Ok(kept)
    }

    /// The excerpts of the bundle that has the record at an offset, if there is one.
    pub(crate) fn around(&self, offset: u64) -> Result<Vec<Arc<Entry>>, ReadError> {
        let Some(range) = self.cut.index.ranges_from(offset).next().filter(|range| range.from <= offset)
        else {
            return Ok(Vec::new());
        };
        let excerpts = self.read(range)?.unwrap_or_default();
        Ok(excerpts.into_iter().filter_map(|excerpt| excerpt.into_entry(self.partition.group())).collect())
    }

    /// The last kept message to a topic up to a group time, and whether the search ended before `bytes_max` were read.
    pub(crate) fn last_message(
        &self,
        topic: &str,
        until: u64,
        bytes_max: u64,
    ) -> Result<(Option<LoggedMessage>, bool), ReadError> {
        let levels: Vec<u64> = level_hashes(topic).collect();
        let mut bytes = 0;
        for range in self.cut.index.ranges_from(0).rev().filter(|range| range.may_match(&levels)) {
            if bytes >= bytes_max {
                return Ok((None, false));
            }
            bytes += range.bytes;
            let entries = self.around(range.from)?;
            let found = self
                .messages(&entries)
                .filter(|message| message.stamp <= until && message.record().topic == topic)
                .last();
            if found.is_some() {
                return Ok((found, true));
            }
        }
        Ok((None, true))
    }

    /// The messages of some excerpts, without those that were imported for one recipient.
    pub(crate) fn messages(&self, entries: &[Arc<Entry>]) -> impl Iterator<Item = LoggedMessage> {
        entries.iter().flat_map(move |entry| {
            let published =
                (entry.base.get()..).zip(records(&entry.payload)).filter(|(_, record)| !record.is_copy());
            published.map(move |(offset, record)| {
                let mut bytes = Vec::new();
                record.encode(&mut bytes);
                LoggedMessage {
                    partition: self.partition,
                    offset,
                    stamp: entry.stamp.get(),
                    record: bytes.into(),
                }
            })
        })
    }

    /// `None`: the range is a gap.
    fn read(&self, range: &IndexedRange) -> Result<Option<Vec<Excerpt>>, ReadError> {
        self.bundle_of(range).map_or(Ok(None), |offset| read_bundle(self.reader, self.partition, offset))
    }

    /// The offset of the bundle of a range, if the log has it.
    fn bundle_of(&self, range: &IndexedRange) -> Option<u64> {
        // A recovery may have continued from a replica that lacked the start of the log.
        range.bundle.filter(|offset| *offset >= self.cut.start)
    }

    /// The matching records within some offsets. They are copied, so that one of them does not keep its bundle in memory.
    fn matching(
        &self,
        excerpts: Vec<Excerpt>,
        offsets: Range<u64>,
        filters: &[String],
    ) -> impl Iterator<Item = Arc<Entry>> {
        let trie = (filters.len() >= TRIE_FILTERS).then(|| {
            let mut trie = Trie::new();
            for filter in filters {
                trie.insert(filter, 0_u8);
            }
            trie
        });
        let mut found = Vec::new();
        let mut matches = |topic: &str| {
            let Some(trie) = &trie else { return filters.iter().any(|filter| matches_filter(filter, topic)) };
            found.clear();
            trie.matches(topic, &mut found);
            !found.is_empty()
        };
        let group = self.partition.group();
        let mut selected = Vec::new();
        for excerpt in excerpts {
            if records(&excerpt.payload).any(|record| matches(record.topic))
                && let Some(entry) = excerpt.into_entry(group)
            {
                Excerpt::select(
                    &entry,
                    |offset, record| offsets.contains(&offset) && matches(record.topic),
                    &mut selected,
                );
            }
        }
        selected.into_iter().filter_map(move |excerpt| excerpt.into_entry(group))
    }
}
