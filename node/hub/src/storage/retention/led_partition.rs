//! A partition that this node leads, in one term: how far its log may be cut and cleaned. Pure. Times are monotonic.

use std::time::Duration;

use holdfast_log::Term;
use holdfast_node_channel::cleaning::{CleaningLimits, RoomLimits};
use holdfast_node_state::partition::bundles::BundleIndex;

use super::floors::{Floors, PartitionFloor};
use super::room::PartitionRoom;
use super::targets::Targets;
use super::view_cuts::ViewCuts;

/// Time for which the hard limit waits for holds and for the reports of session groups.
const HORIZON_WAIT_MAX: Duration = Duration::from_secs(60);
/// Time for which it waits for rounds of cleaning that fail.
const FAILING_MAX: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct LedPartition {
    pub(super) term: Term,
    pub(super) floor: PartitionFloor,
    pub(super) view_cuts: ViewCuts,
    /// The last start of the log that was proposed in this term.
    pub(super) proposed_start: u64,
    /// The end of the updates of the bundle index that were proposed in this term.
    pub(super) proposed_cleaning: u64,
    /// The lowest hold since the last round of cleaning began.
    pub(super) lowest_hold: u64,
    /// Time since which its cleaning fails.
    pub(super) failing_since: Option<Duration>,
    /// Its limits while its disks are short of room, as of the last round of retention.
    pub(super) room: Option<PartitionRoom>,
    /// A time at which the hard limit wanted a start that the log has not reached, and that start.
    hard_since: Option<(Duration, u64)>,
}

impl LedPartition {
    /// `span`: longest time from the choice of a position to its commit.
    pub(super) fn new(term: Term, span: Duration) -> Self {
        Self {
            term,
            floor: PartitionFloor::new(span),
            view_cuts: ViewCuts::default(),
            proposed_start: 0,
            proposed_cleaning: 0,
            lowest_hold: u64::MAX,
            failing_since: None,
            room: None,
            hard_since: None,
        }
    }

    /// The limits of a round that begins now.
    pub(super) fn cleaning_limits(
        &mut self,
        now: Duration,
        targets: Targets,
        floors: Floors,
        index: &BundleIndex,
        hard_bytes: u64,
    ) -> CleaningLimits {
        let pending = self.hard_since.filter(|(_, start)| *start > targets.first);
        self.hard_since = pending.or((targets.hard > 0).then_some((now, targets.hard)));
        let overdue = self.hard_since.filter(|(since, _)| now >= *since + HORIZON_WAIT_MAX);
        let room = self.room.map(|room| RoomLimits {
            cut_below: floors.ranges,
            history_bytes_max: room.history_bytes_max,
            offline_bytes_max: room.offline_bytes_max,
        });
        CleaningLimits {
            session_floor: floors.sessions,
            wanted_start: wanted_start(targets, floors, index),
            horizon: overdue.map_or(floors.horizon, |(_, start)| start.max(floors.horizon)),
            hard_bytes,
            hard_start: targets.hard,
            is_disk_low: targets.is_disk_low,
            room,
        }
    }

    /// Whether the hard limit cuts without a round.
    pub(super) fn has_given_up_cleaning(&self, now: Duration) -> bool {
        self.failing_since.is_some_and(|since| now >= since + FAILING_MAX)
    }
}

/// The start that age and size want, as far as the readers of whole ranges allow it. What is cleaned goes too.
fn wanted_start(targets: Targets, floors: Floors, index: &BundleIndex) -> u64 {
    targets.soft.max(targets.for_room).max(index.end()).min(floors.ranges)
}

/// The start of a log at which no session loses a record.
pub(super) fn lossless_start(targets: Targets, floors: Floors, index: &BundleIndex) -> u64 {
    wanted_start(targets, floors, index).max(targets.hard).min(index.needed_from(floors.sessions))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: Targets = Targets { first: 0, soft: 80, hard: 50, for_room: 0, is_disk_low: false };

    #[test]
    fn the_hard_limit_passes_a_consumer_group_at_once_and_a_session_only_by_cleaning() {
        let start = |sessions: u64, ranges| {
            let floors = Floors { horizon: 90, sessions, ranges };
            lossless_start(TARGETS, floors, &BundleIndex::default())
        };
        assert_eq!([start(90, 90), start(90, 60), start(90, 10), start(10, 90)], [80, 60, 50, 10]);
    }

    #[test]
    fn a_shortage_passes_no_consumer_group() {
        let mut led = LedPartition::new(Term::new(1), Duration::from_secs(5));
        let floors = Floors { horizon: 90, sessions: 10, ranges: 60 };
        let targets = Targets { soft: 30, for_room: 85, ..TARGETS };
        led.room = Some(PartitionRoom { history_bytes_max: 0, offline_bytes_max: 0, copy_bytes_max: 0 });
        let limits = led.cleaning_limits(Duration::ZERO, targets, floors, &BundleIndex::default(), 1);
        assert_eq!((limits.wanted_start, limits.room.map(|room| room.cut_below)), (60, Some(60)));
    }

    #[test]
    fn a_hold_delays_the_hard_limit_for_a_minute() {
        let mut led = LedPartition::new(Term::new(1), Duration::from_secs(5));
        let horizons = [(0, 50), (59, 60), (60, 70)].map(|(second, hard)| {
            let targets = Targets { hard, ..TARGETS };
            led.cleaning_limits(
                Duration::from_secs(second),
                targets,
                Floors::default(),
                &BundleIndex::default(),
                1,
            )
            .horizon
        });
        assert_eq!(horizons, [0, 0, 50]);
    }
}
