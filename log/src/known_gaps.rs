//! The offsets without records that reads have met in one log. Only the first read of a gap searches the disk for it.
//!
//! Invariant: a gap is among applied entries, so it stays a gap for as long as the tail that it belongs to.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::RwLock;

use crate::id::Offset;

/// Ranges of one kind that are kept. Then the lowest is forgotten, which retention removes first.
const RANGES_MAX: usize = 1_024;

/// The gaps of one log. All threads that read it share them.
#[derive(Debug, Default)]
pub(crate) struct KnownGaps {
    /// Offsets that reads have found no record for, whatever the cause.
    pub(crate) lost: OffsetRanges,
    /// Offsets that recoveries have skipped. They never had a record in this log.
    pub(crate) skipped: OffsetRanges,
}

/// The start of each range, by its end.
#[derive(Debug, Default)]
pub(crate) struct OffsetRanges(RwLock<BTreeMap<Offset, Offset>>);

impl KnownGaps {
    /// The end of a known gap that has this offset.
    pub(crate) fn end_of(&self, offset: Offset) -> Option<Offset> {
        self.lost.around(offset).or_else(|| self.skipped.around(offset)).map(|gap| gap.end)
    }
}

impl OffsetRanges {
    pub(crate) fn insert(&self, offsets: Range<Offset>) {
        let mut starts = self.0.write().expect("no holder of this lock panics");
        let start = starts.entry(offsets.end).or_insert(offsets.start);
        *start = offsets.start.min(*start);
        if starts.len() > RANGES_MAX {
            starts.pop_first();
        }
    }

    /// The range that has this offset.
    pub(crate) fn around(&self, offset: Offset) -> Option<Range<Offset>> {
        let starts = self.0.read().expect("no holder of this lock panics");
        let (end, start) = starts.range((Bound::Excluded(offset), Bound::Unbounded)).next()?;
        (*start <= offset).then_some(*start..*end)
    }
}
