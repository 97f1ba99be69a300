//! A partition that this node leads, in one term: how far its log may be cut and cleaned. Times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{GroupId, Term};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::cleaning::{CleaningLimits, RoomLimits};
use holdfast_node_channel::kafka::PlannedCut;
use holdfast_node_channel::kept_history::Keeper;
use holdfast_node_state::partition::bundles::BundleIndex;

use crate::cut::{Cut, Targets, lossless_start, wanted_start};
use crate::floors::{Floors, GroupFloors, PartitionFloor};
use crate::room::PartitionRoom;
use crate::view_cuts::{CutStep, ViewCuts};

/// Time for which the hard limit waits for holds and for the reports of session groups.
const HORIZON_WAIT_MAX: Duration = Duration::from_secs(60);
/// Time for which it waits for rounds of cleaning that fail.
const FAILING_MAX: Duration = Duration::from_secs(120);

/// What a session group needs of one partition.
#[derive(Debug)]
pub struct GroupReport<'a> {
    /// The lowest position of its sessions, shared subscriptions and integrations.
    pub sessions: u64,
    /// Those that need whole ranges.
    pub readers: Vec<RangeReader<'a>>,
    /// Its search did not begin before this time.
    pub searched_at: Duration,
    /// By the stamps of the log, no SUBSCRIBE has begun below this offset in the span before that.
    pub subscribed_from: u64,
}

/// A replay, a consumer group, or an integration with a limit.
#[derive(Debug)]
pub struct RangeReader<'a> {
    /// The first offset that its limit keeps.
    pub kept_from: u64,
    /// Its kind and name.
    pub keeper: &'a Keeper,
    /// For a consumer group: its view and its position.
    pub in_view: Option<(u64, u64)>,
    /// Whether it has been away for minutes.
    pub is_forgotten: bool,
}

/// The next step towards a cut.
#[derive(Debug, PartialEq, Eq)]
pub enum NextCut {
    /// Propose it. It takes unread records from consumer groups, up to these offsets by view.
    Propose(Cut, BTreeMap<u64, u64>),
    /// Let the Kafka thread find these offsets.
    Search(PlannedCut),
}

/// The state of retention for one partition.
#[derive(Debug)]
pub struct LedPartition {
    /// The term in which this node leads it.
    pub term: Term,
    /// What the session groups need of it.
    pub floor: PartitionFloor,
    view_cuts: ViewCuts,
    /// The last start of the log that was proposed in this term.
    pub proposed_start: u64,
    /// The end of the updates of the bundle index that were proposed in this term.
    pub proposed_cleaning: u64,
    /// The lowest hold since the last round of cleaning began.
    pub lowest_hold: u64,
    /// Time since which its cleaning fails.
    pub failing_since: Option<Duration>,
    /// Its limits while its disks are short of room, as of the last round of retention.
    pub room: Option<PartitionRoom>,
    /// A time at which the hard limit wanted a start that the log has not reached, and that start.
    hard_since: Option<(Duration, u64)>,
}

impl LedPartition {
    /// `span`: longest time from the choice of a position to its commit.
    pub fn new(term: Term, span: Duration) -> Self {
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

    /// Keeps the log from `offset` until the session groups report the positions that are chosen now.
    pub fn hold(&mut self, offset: u64, keeper: &Keeper) {
        self.floor.hold(offset, keeper);
        self.lowest_hold = self.lowest_hold.min(offset);
    }

    /// Takes the report of a session group. `sealed_end`: the end of the partition, if a reshape has sealed it.
    pub fn report(&mut self, group: GroupId, report: &GroupReport<'_>, sealed_end: Option<u64>) {
        self.view_cuts.report(group, report.readers.iter().filter_map(|reader| reader.in_view).collect());
        // A replay of a forgotten session would keep the whole log from making room.
        let readers = report.readers.iter().filter(|reader| !(reader.is_forgotten && self.room.is_some()));
        let lowest = readers.map(|reader| (reader.kept_from, reader.keeper)).min();
        // A reader that has drained a sealed partition stays at its end, and must not hold the bundles behind it.
        let held = |floor| if sealed_end.is_some_and(|end| floor >= end) { u64::MAX } else { floor };
        let floors = Floors {
            horizon: u64::MAX,
            sessions: held(report.sessions),
            ranges: held(lowest.map_or(u64::MAX, |(floor, _)| floor)),
        };
        let keeper = lowest.map(|(_, keeper)| keeper.clone()).unwrap_or_default();
        self.floor.report(group, GroupFloors { floors, keeper }, report.searched_at, report.subscribed_from);
    }

    /// Takes the answer to [`NextCut::Search`]. `None`: the search has failed.
    pub fn searched(&mut self, cut: &PlannedCut, found: Option<BTreeMap<u64, u64>>) {
        self.view_cuts.searched(cut, found);
    }

    /// What to do for a cut now, if anything. `searched` is this partition, if a Kafka thread can search it.
    pub fn next_cut(
        &mut self,
        now: Duration,
        targets: Targets,
        floors: Floors,
        index: &BundleIndex,
        searched: Option<Partition>,
    ) -> Option<NextCut> {
        let lossless = lossless_start(targets, floors, index);
        let wanted = if self.has_given_up_cleaning(now) { lossless.max(targets.hard) } else { lossless };
        // The log refuses a start below that of an earlier entry.
        if wanted <= targets.first || wanted < self.proposed_start {
            return None;
        }
        let first = targets.first.max(self.proposed_start);
        let step = match searched {
            Some(partition) if wanted > first => self.view_cuts.next_step(partition, first, wanted),
            _ => CutStep::Cut { start: wanted, last_offsets: BTreeMap::new() },
        };
        match step {
            CutStep::Cut { start, last_offsets } => {
                self.proposed_start = start;
                Some(NextCut::Propose(Cut::new(first, start, targets, floors, index), last_offsets))
            }
            CutStep::Search(planned) => Some(NextCut::Search(planned)),
            CutStep::Wait => None,
        }
    }

    /// The limits of a round that begins now.
    pub fn cleaning_limits(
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
    fn has_given_up_cleaning(&self, now: Duration) -> bool {
        self.failing_since.is_some_and(|since| now >= since + FAILING_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: Targets = Targets { first: 0, soft: 80, hard: 50, for_room: 0, is_disk_low: false };

    #[test]
    fn the_hard_limit_cuts_past_a_session_only_after_cleaning_has_failed_for_long() {
        let mut led = LedPartition::new(Term::new(1), Duration::from_secs(5));
        led.failing_since = Some(Duration::ZERO);
        let floors = Floors { horizon: 90, sessions: 10, ranges: 90 };
        let mut cut_at = |now| match led.next_cut(now, TARGETS, floors, &BundleIndex::default(), None) {
            Some(NextCut::Propose(cut, _)) => (cut.start, cut.lost),
            other => panic!("{other:?}"),
        };
        assert_eq!([cut_at(FAILING_MAX / 2), cut_at(FAILING_MAX)], [(10, 10..10), (50, 10..50)]);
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
