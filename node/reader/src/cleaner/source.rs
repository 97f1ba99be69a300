//! The replica that is cleaned, together with the claims on it.

use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::message::{Excerpt, records};
use holdfast_node_channel::cleaning::CleaningTask;
use holdfast_node_state::partition::bundles::IndexedRange;
use prost::Message;

use super::claim_index::ClaimIndex;
use crate::bundles::read_bundle;

/// Bytes of one read.
const READ_BYTES: u64 = 128 * 1024;
/// Bytes that a step reads. Sessions that catch up wait for it, and the hub appends at most about as much.
const STEP_BYTES: u64 = 2 << 20;

/// What one step works on.
pub(super) struct Source<'a> {
    pub(super) reader: &'a Reader,
    pub(super) task: &'a CleaningTask,
    pub(super) claims: &'a mut ClaimIndex,
    pub(super) read_bytes: u64,
}

impl Source<'_> {
    /// Whether the step may read more.
    pub(super) fn has_budget(&self) -> bool {
        self.read_bytes < STEP_BYTES
    }

    /// Reads the first entries of some offsets, and moves their start behind them. No entries: those offsets are lost.
    pub(super) fn read(&mut self, unread: &mut Range<u64>) -> Result<Vec<Arc<Entry>>, ReadError> {
        let from = Offset::new(unread.start);
        let mut entries = match self.reader.read(self.task.partition.group(), from, READ_BYTES) {
            Err(ReadError::Lost { next }) => {
                unread.start = next.get().min(unread.end);
                return Ok(Vec::new());
            }
            other => other?,
        };
        self.read_bytes += entries.iter().map(|entry| entry.bytes()).sum::<u64>();
        entries.retain(|entry| entry.base.get() < unread.end);
        unread.start = entries.last().ok_or(ReadError::Beyond { next: from })?.end().get().min(unread.end);
        Ok(entries)
    }

    /// The records of a bundle that are still owed. `None`: the bundle is lost.
    pub(super) fn owed_in(
        &mut self,
        range: &IndexedRange,
        weight: f64,
    ) -> Result<Option<Vec<Excerpt>>, ReadError> {
        let partition = self.task.partition;
        let Some(offset) = range.bundle else { return Ok(None) };
        let Some(excerpts) = read_bundle(self.reader, partition, offset)? else { return Ok(None) };
        self.read_bytes += range.bytes;
        let entries = excerpts.into_iter().filter_map(|excerpt| excerpt.into_entry(partition.group()));
        Ok(Some(
            entries.flat_map(|entry| self.claims.select(&entry, &(range.from..range.to), weight)).collect(),
        ))
    }
}

/// Bytes that some excerpts take in a bundle.
pub(super) fn bytes_of(excerpts: &[Excerpt]) -> u64 {
    excerpts.iter().map(|excerpt| excerpt.encoded_len() as u64).sum()
}

pub(super) fn messages_of(excerpts: &[Excerpt]) -> u64 {
    excerpts.iter().map(|excerpt| records(&excerpt.payload).count() as u64).sum()
}
