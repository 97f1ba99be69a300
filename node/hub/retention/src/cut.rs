//! A cut of a log, and the holders that it has to respect.
//!
//! Invariant: a cut passes a holder only for `retention.hard_bytes`, and then names the owed records that it loses.

use std::ops::Range;

use holdfast_node_state::partition::bundles::BundleIndex;

use crate::floors::Floors;

/// Where age, size and disks want a log to begin, whoever needs it. An offset of 0 wants no cut.
#[derive(Clone, Copy, Debug, Default)]
pub struct Targets {
    /// The present start.
    pub first: u64,
    /// The start by age and size.
    pub soft: u64,
    /// The start by `retention.hard_bytes`.
    pub hard: u64,
    /// The start at which the history fits a [`crate::PartitionRoom`].
    pub for_room: u64,
    /// Whether a replica is on a disk above `storage.low`.
    pub is_disk_low: bool,
}

/// Whoever holds a log, with the lowest position among them.
#[derive(Clone, Copy, Debug)]
enum Holder {
    /// Sessions, shared subscriptions, integrations and dead letters. They are owed single records, which bundles may keep.
    Owed(u64),
    /// Replays, consumer groups and backups. They need every record.
    Range(u64),
}

/// A new start of a log.
#[derive(Debug, PartialEq, Eq)]
pub struct Cut {
    /// The first offset that stays.
    pub start: u64,
    /// Offsets that may have owed records or their bundles. The caller announces their loss.
    pub lost: Range<u64>,
}

impl Cut {
    /// The cut from `first` to `start`.
    ///
    /// # Panics
    /// If it passes a holder beyond the hard limit, or loses an owed record that it does not name.
    pub(crate) fn new(first: u64, start: u64, targets: Targets, floors: Floors, index: &BundleIndex) -> Self {
        let lost = lossless_start(targets, floors, index).max(first).min(start)..start;
        for holder in [Holder::Owed(floors.sessions), Holder::Range(floors.ranges)] {
            let needed_from = match holder {
                Holder::Owed(position) => index.needed_from(position),
                Holder::Range(position) => position,
            };
            let passed = needed_from.max(first)..start;
            let is_announced = matches!(holder, Holder::Range(_)) || lost.start <= passed.start;
            assert!(
                passed.is_empty() || start <= targets.hard && is_announced,
                "the cut {first}..{start} passes {holder:?}"
            );
        }
        Self { start, lost }
    }
}

/// The start that age and size want, as far as the readers of whole ranges allow it. What is cleaned goes too.
pub(crate) fn wanted_start(targets: Targets, floors: Floors, index: &BundleIndex) -> u64 {
    targets.soft.max(targets.for_room).max(index.end()).min(floors.ranges)
}

/// The start of a log at which no session loses a record.
pub(crate) fn lossless_start(targets: Targets, floors: Floors, index: &BundleIndex) -> u64 {
    wanted_start(targets, floors, index).max(targets.hard).min(index.needed_from(floors.sessions))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: Targets = Targets { first: 0, soft: 80, hard: 50, for_room: 0, is_disk_low: false };

    fn cut(start: u64, sessions: u64, ranges: u64) -> Cut {
        Cut::new(5, start, TARGETS, Floors { horizon: 90, sessions, ranges }, &BundleIndex::default())
    }

    #[test]
    fn the_hard_limit_passes_a_consumer_group_at_once_and_a_session_only_by_cleaning() {
        let start = |sessions: u64, ranges| {
            let floors = Floors { horizon: 90, sessions, ranges };
            lossless_start(TARGETS, floors, &BundleIndex::default())
        };
        assert_eq!([start(90, 90), start(90, 60), start(90, 10), start(10, 90)], [80, 60, 50, 10]);
    }

    #[test]
    fn a_cut_for_the_hard_limit_names_what_sessions_lose() {
        assert_eq!(
            [cut(50, 10, 90).lost, cut(50, 0, 90).lost, cut(50, 60, 10).lost],
            [10..50, 5..50, 50..50]
        );
    }

    #[test]
    #[should_panic(expected = "passes Owed(60)")]
    fn no_other_cut_passes_a_session() {
        cut(61, 60, 90);
    }

    #[test]
    #[should_panic(expected = "passes Range(60)")]
    fn no_other_cut_passes_a_consumer_group() {
        cut(61, 90, 60);
    }
}
