//! Counts messages between offsets of a partition. A recovery lets a partition skip offsets, which were never messages.
//!
//! Only figures for operators depend on the gaps, and all threads make such figures. So the process has one table of them.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

/// A recovery skips a multiple of this many offsets and counters. The lost entries are assumed to have used fewer.
pub const RECOVERY_GAP: u64 = 1 << 32;
/// A reader is assumed to have read fewer messages that a recovery has lost.
const AHEAD_MAX: u64 = RECOVERY_GAP / 16;

/// The gaps of each partition, as its leader has reported them last.
static REPORTED: RwLock<BTreeMap<u32, ReportedGaps>> = RwLock::new(BTreeMap::new());

/// The offsets that recoveries have skipped in one partition.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OffsetGaps {
    /// The list is complete from this offset on. Releases before feature level 16 kept none.
    #[prost(uint64, tag = "1")]
    known_from: u64,
    /// In ascending order.
    #[prost(message, repeated, tag = "2")]
    gaps: Vec<OffsetGap>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct OffsetGap {
    #[prost(uint64, tag = "1")]
    start: u64,
    #[prost(uint64, tag = "2")]
    end: u64,
}

impl OffsetGaps {
    /// Whether a partition that ends at `next` should have the list even without a gap: an estimate would soon be wrong.
    pub fn is_needed_at(next: u64) -> bool {
        next >= RECOVERY_GAP / 2
    }

    /// The empty list of a partition that ends at `next`.
    pub fn new(next: u64) -> Self {
        // No gap fits below a lower offset.
        let known_from = if next < RECOVERY_GAP { 0 } else { next };
        Self { known_from, gaps: Vec::new() }
    }

    /// Adds a gap behind all others.
    pub fn push(&mut self, start: u64, end: u64) {
        self.gaps.push(OffsetGap { start, end });
    }
}

struct ReportedGaps {
    list: OffsetGaps,
    /// The end of the partition at the time of the report.
    known_below: u64,
}

impl ReportedGaps {
    fn messages_between(&self, from: u64, to: u64) -> u64 {
        let to = to.max(from);
        let start = self.list.known_from.clamp(from, to);
        let end = self.known_below.clamp(start, to);
        let overlap = |gap: &OffsetGap| gap.end.min(end).saturating_sub(gap.start.max(start));
        let skipped: u64 = self.list.gaps.iter().map(overlap).sum();
        estimate_between(from, start) + (end - start).saturating_sub(skipped) + estimate_between(end, to)
    }
}

/// Notes the gaps of a partition that ends at `next`.
pub fn set_gaps(partition: u32, list: OffsetGaps, next: u64) {
    let mut reported = REPORTED.write().unwrap_or_else(PoisonError::into_inner);
    reported.insert(partition, ReportedGaps { list, known_below: next });
}

/// Messages of a partition from the offset `from` up to `to`, without the gaps of recoveries.
pub fn messages_between(partition: impl Into<u32>, from: u64, to: u64) -> u64 {
    // The usual case needs no lock: no gap ends this low.
    if to < RECOVERY_GAP {
        return to.saturating_sub(from);
    }
    let reported = REPORTED.read().unwrap_or_else(PoisonError::into_inner);
    reported
        .get(&partition.into())
        .map_or_else(|| estimate_between(from, to), |gaps| gaps.messages_between(from, to))
}

/// As [`messages_between`], where the gaps are not known. Right for up to four billion messages, unless `from` lies in a gap.
pub fn estimate_between(from: u64, to: u64) -> u64 {
    Some(to.saturating_sub(from) % RECOVERY_GAP)
        .filter(|count| *count < RECOVERY_GAP - AHEAD_MAX)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A partition whose list began at `began`, and that was recovered at these offsets.
    fn reported(began: u64, recoveries: &[u64], known_below: u64) -> ReportedGaps {
        let mut list = OffsetGaps::new(began);
        recoveries.iter().for_each(|start| list.push(*start, start + RECOVERY_GAP));
        ReportedGaps { list, known_below }
    }

    #[test]
    fn the_gaps_of_recoveries_are_not_counted() {
        for gap in [0, RECOVERY_GAP, 3 * RECOVERY_GAP, 1 << 40] {
            assert_eq!([17, 10, 4].map(|end| estimate_between(10, gap + end)), [7, 0, 0]);
            assert_eq!(estimate_between(0, gap + 4_000_000_000), 4_000_000_000);
        }
    }

    #[test]
    fn more_than_four_billion_messages_are_counted() {
        let end = 5 * RECOVERY_GAP + 7;
        assert_eq!(reported(RECOVERY_GAP / 2, &[], end).messages_between(2, end), end - 2);
        assert_eq!(reported(10, &[10], end).messages_between(2, end), end - 2 - RECOVERY_GAP);
    }

    #[test]
    fn a_reader_of_lost_messages_is_behind_by_all_new_ones() {
        let end = RECOVERY_GAP + 10 + 3;
        let gaps = reported(10, &[10], end);
        assert_eq!(
            [4, 10, 12, 500, end, end + 1].map(|from| gaps.messages_between(from, end)),
            [9, 3, 3, 3, 0, 0]
        );
    }

    #[test]
    fn gaps_from_before_the_list_and_after_the_report_are_not_counted() {
        let gaps = reported(RECOVERY_GAP + 10, &[], RECOVERY_GAP + 20);
        assert_eq!(gaps.messages_between(4, 2 * RECOVERY_GAP + 30), 26);
    }
}
