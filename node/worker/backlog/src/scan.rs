//! Goes through the records of a backlog for one turn. It leaves out those that the index of the tails excludes, and counts the
//! others against a budget, so that a reader that finds nothing does not hold up the worker.

use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::message::Record;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::Head;
use holdfast_node_tail::TailSearch;
use holdfast_node_tail::origin::{OffsetRecords, records_from};

use crate::reader::BacklogReader;

/// Records that cost about as much as the step of one session.
const RECORDS_PER_STEP: u64 = 16;
/// Readers that may use up their budgets in one turn.
const TURN_READERS: u64 = 4;

/// Records that the sessions of a worker look at in one turn, about. Its dispatchers have as many.
pub fn turn_records(env: &Environment) -> u64 {
    TURN_READERS * RECORDS_PER_STEP * env.step as u64
}

/// The entry in which a lag goes on.
pub(crate) struct NextEntry {
    pub(crate) entry: Arc<Entry>,
    pub(crate) partition: u16,
    /// Offset of the lag.
    pub(crate) from: u64,
    /// Otherwise it is of a page, and the index does not know it.
    pub(crate) is_in_tail: bool,
}

/// The records of a [`NextEntry`] that are still to come.
pub(crate) struct EntryRecords<'a> {
    next: &'a NextEntry,
    records: OffsetRecords<'a>,
    uses_index: bool,
}

/// The state of one reader in one turn.
pub(crate) struct Scan {
    search: TailSearch,
    /// Value of `Tails::looked` at which the reader yields.
    looked_max: u64,
}

impl Scan {
    pub(crate) fn new(reader: &mut impl BacklogReader) -> Self {
        let budget = RECORDS_PER_STEP * reader.worker().0.step as u64;
        Self { search: TailSearch::new(reader.filter_count()), looked_max: reader.tails().looked() + budget }
    }

    #[inline]
    pub(crate) fn is_over(&self, reader: &impl BacklogReader) -> bool {
        reader.tails().looked() >= self.looked_max
    }

    #[inline]
    pub(crate) fn records<'a>(
        &mut self,
        reader: &impl BacklogReader,
        next: &'a NextEntry,
    ) -> EntryRecords<'a> {
        let uses_index = next.is_in_tail && self.search.is_started(next.partition);
        if !uses_index {
            return EntryRecords { next, records: records_from(&next.entry, next.from), uses_index };
        }
        // The index knows where a record begins, which saves the walk from the start of the entry.
        let mut records = records_from(&next.entry, 0);
        let from = next.from.max(records.offset());
        records.skip_to(&next.entry, self.search.seek(reader.tails(), next.partition, from));
        EntryRecords { next, records, uses_index }
    }

    /// The next record that may be for the reader, with its offset and the bytes that begin with it.
    #[inline(always)]
    pub(crate) fn next<'a>(
        &mut self,
        reader: &impl BacklogReader,
        rest: &mut EntryRecords<'a>,
    ) -> Option<(u64, Record<'a>, &'a [u8])> {
        let NextEntry { entry, partition, .. } = rest.next;
        if rest.uses_index && rest.records.offset() < entry.end().get() {
            let candidate = self.search.seek(reader.tails(), *partition, rest.records.offset());
            rest.records.skip_to(entry, candidate);
        }
        reader.tails().count_looked(1);
        rest.records.next()
    }

    /// The new offset and head of a lag: the first record of the entry that the reader wants, or else a place behind the entry.
    #[inline]
    pub(crate) fn find(
        &mut self,
        reader: &mut impl BacklogReader,
        next: &NextEntry,
        mut is_ahead: impl FnMut(u64) -> bool,
    ) -> (u64, Head) {
        let mut rest = self.records(reader, next);
        while let Some((offset, record, _)) = self.next(reader, &mut rest) {
            if !is_ahead(offset) && reader.wants(&record) {
                self.search.hit();
                return (offset, Head::Stamp(next.entry.stamp.get()));
            }
            if next.is_in_tail && self.search.miss() {
                self.search.start(next.partition, || reader.filter_keys());
                rest.uses_index = self.search.is_started(next.partition);
            }
        }
        (rest.records.offset().max(next.entry.end().get()), Head::Unknown)
    }
}
