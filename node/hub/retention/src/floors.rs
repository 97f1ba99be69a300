//! The floor of one partition, as its leader knows it in one term.
//!
//! A session group reports the lowest offset that its committed sessions needed when its search began. A position is
//! chosen up to one `span` before it is committed: a SUBSCRIBE takes the end of the log, a replay, reset or seek takes
//! an offset that it holds here. So a report counts only up to the lowest offset that could be chosen a span before its
//! search. With this limit it stays valid for the whole term.
//!
//! A new leader has no samples of the span before its term, and knows no holds of the last one. A span grows with the lease, and
//! leaders may change more often than that. So it waits only until those who have asked for these holds could commit them,
//! and until it has a span of samples, it tells from the stamps of the log where a SUBSCRIBE may have begun.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_channel::kept_history::{Keeper, KeeperKind};

/// Intervals between samples in one span. A stalled node takes no samples, so a stall counts as one interval.
const SPAN_INTERVALS: u32 = 15;
/// Samples that are kept. A report whose search is older than all of them is ignored.
const SAMPLES_MAX: usize = 1_024;
/// Time in which a node that is connected commits a position that it has held. It is above the span of the default lease.
const CONNECTED_COMMIT_MAX: Duration = Duration::from_secs(20);

/// The lowest offsets of a partition that may be needed. None is above `horizon`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floors {
    /// Every position below this offset is committed.
    pub horizon: u64,
    /// Of durable sessions and shared subscriptions.
    pub sessions: u64,
    /// Of replays, integrations and consumer groups, which need whole ranges.
    pub ranges: u64,
}

impl Floors {
    fn at(offset: u64) -> Self {
        Self { horizon: offset, sessions: offset, ranges: offset }
    }

    fn lowest(self, other: Self) -> Self {
        Self {
            horizon: self.horizon.min(other.horizon),
            sessions: self.sessions.min(other.sessions),
            ranges: self.ranges.min(other.ranges),
        }
    }
}

/// What a session group needs of a partition.
#[derive(Clone, Debug)]
pub(crate) struct GroupFloors {
    pub(crate) floors: Floors,
    /// Whose floor `floors.ranges` is.
    pub(crate) keeper: Keeper,
}

impl GroupFloors {
    fn lower(&mut self, offset: u64, keeper: &Keeper) {
        if offset < self.floors.ranges {
            self.keeper.clone_from(keeper);
        }
        self.floors = self.floors.lowest(Floors::at(offset));
    }
}

/// An offset below which no position was chosen since a time.
#[derive(Debug)]
struct Sample {
    time: Duration,
    lowest: u64,
    keeper: Keeper,
}

/// Reports of the session groups and holds for one partition. All times are monotonic.
#[derive(Debug)]
pub struct PartitionFloor {
    interval: Duration,
    /// The oldest first. Their offsets never fall.
    samples: VecDeque<Sample>,
    reports: BTreeMap<GroupId, GroupFloors>,
    /// Time from which on the positions that earlier leaders have held are committed. `None`: a node is out of reach.
    earlier_holds_end: Option<Duration>,
}

impl PartitionFloor {
    /// `span`: longest time from the choice of a position to its commit.
    pub(crate) fn new(span: Duration) -> Self {
        Self {
            interval: span / SPAN_INTERVALS,
            samples: VecDeque::new(),
            reports: BTreeMap::new(),
            earlier_holds_end: None,
        }
    }

    /// Notes the next offset of the partition, if the last sample is old enough.
    pub fn sample(&mut self, now: Duration, next: u64) {
        if self.samples.back().is_none_or(|last| now >= last.time + self.interval) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(Sample {
                time: now,
                lowest: next,
                keeper: Keeper::of(KeeperKind::Recent),
            });
        }
    }

    /// Notes that every node that may serve is connected, so that none has to wait with a commit.
    pub fn all_nodes_connected(&mut self, now: Duration) {
        self.earlier_holds_end.get_or_insert(now + CONNECTED_COMMIT_MAX);
    }

    /// Keeps the log from `offset` until every session group has reported a search that began a span from now.
    pub(crate) fn hold(&mut self, offset: u64, keeper: &Keeper) {
        for sample in self.samples.iter_mut().rev().take_while(|sample| offset < sample.lowest) {
            sample.lowest = offset;
            sample.keeper.clone_from(keeper);
        }
        self.reports.values_mut().for_each(|report| report.lower(offset, keeper));
    }

    /// Notes the lowest offsets that a session group needs. Its search did not begin before `searched_at`. By the stamps of the
    /// log, no SUBSCRIBE has begun below `subscribed_from` in the span before that.
    pub(crate) fn report(
        &mut self,
        group: GroupId,
        mut report: GroupFloors,
        searched_at: Duration,
        subscribed_from: u64,
    ) {
        let earlier = self.samples.partition_point(|sample| sample.time < searched_at);
        let has_first_sample = (1..SAMPLES_MAX).contains(&self.samples.len());
        let have_earlier_holds_ended = self.earlier_holds_end.is_some_and(|end| searched_at >= end);
        let sample = match earlier.checked_sub(1 + SPAN_INTERVALS as usize) {
            Some(at) => &self.samples[at],
            None if has_first_sample && have_earlier_holds_ended => {
                report.lower(subscribed_from, &Keeper::of(KeeperKind::Recent));
                // It has all holds of this term.
                &self.samples[0]
            }
            None => return,
        };
        report.lower(sample.lowest, &sample.keeper);
        self.reports.insert(group, report);
    }

    /// What keeps the floor of the ranges where it is.
    pub fn keeper(&self, session_groups: u16) -> Keeper {
        let is_complete = self.reports.len() == usize::from(session_groups);
        let lowest = self.reports.values().min_by_key(|report| report.floors.ranges).filter(|_| is_complete);
        lowest.map_or_else(|| Keeper::of(KeeperKind::Reports), |report| report.keeper.clone())
    }

    /// The floors of all session groups; 0 until all have reported.
    pub fn floors(&self, session_groups: u16) -> Floors {
        let is_complete = self.reports.len() == usize::from(session_groups);
        self.reports
            .values()
            .map(|report| report.floors)
            .reduce(Floors::lowest)
            .filter(|_| is_complete)
            .unwrap_or_default()
    }

    /// Whether a session group may have a position below an offset.
    pub fn may_be_below(&self, group: GroupId, offset: u64) -> bool {
        self.reports.get(&group).is_none_or(|report| report.floors.sessions < offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: u64 = 15;
    const GROUPS: [GroupId; 2] = [GroupId::new(1), GroupId::new(2)];

    fn time(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn needing(offset: u64) -> GroupFloors {
        GroupFloors { floors: Floors::at(offset), keeper: Keeper::named(KeeperKind::Integration, "orders") }
    }

    /// A partition that gets one message a second.
    fn sampled(seconds: impl Iterator<Item = u64>) -> PartitionFloor {
        let mut partition = PartitionFloor::new(time(SPAN));
        seconds.for_each(|second| partition.sample(time(second), second));
        partition
    }

    #[test]
    fn a_floor_needs_all_groups_and_the_report_of_a_silent_group_stays_valid() {
        let mut partition = sampled(0..100);
        partition.report(GROUPS[0], needing(u64::MAX), time(50), 0);
        partition.report(GROUPS[1], needing(u64::MAX), time(SPAN), 0);
        assert_eq!(partition.floors(2).sessions, 0);
        partition.report(GROUPS[1], needing(20), time(90), 0);
        assert_eq!(partition.floors(2).sessions, 20);
        partition.report(GROUPS[1], needing(70), time(99), 0);
        assert_eq!(partition.floors(2).sessions, 49 - SPAN);
    }

    #[test]
    fn a_hold_ends_with_a_search_that_begins_a_span_later() {
        let mut partition = sampled(0..50);
        partition.hold(3, &Keeper::of(KeeperKind::Hold));
        (50..100).for_each(|second| partition.sample(time(second), second));
        for (searched_at, floor) in [(50 + SPAN, 3), (51 + SPAN, 50)] {
            partition.report(GROUPS[0], needing(u64::MAX), time(searched_at), 0);
            assert_eq!(partition.floors(1).sessions, floor);
        }
    }

    #[test]
    fn the_keeper_is_whatever_has_the_lowest_floor() {
        let mut partition = sampled(0..100);
        assert_eq!(partition.keeper(1).kind(), KeeperKind::Reports);
        partition.report(GROUPS[0], needing(90), time(99), 0);
        assert_eq!(partition.keeper(1).kind(), KeeperKind::Recent);
        partition.report(GROUPS[0], needing(20), time(99), 0);
        partition.hold(30, &Keeper::named(KeeperKind::Replay, "late"));
        assert_eq!(partition.keeper(1).name, "orders");
        partition.report(GROUPS[0], needing(90), time(99), 0);
        assert_eq!((partition.keeper(1).name.as_str(), partition.floors(1).ranges), ("late", 30));
    }

    #[test]
    fn a_new_leader_waits_for_a_long_span_only_while_a_node_is_out_of_reach() {
        let mut partition = PartitionFloor::new(time(245));
        (0..100).for_each(|second| partition.sample(time(second), 1_000 + second));
        let floor_at = |partition: &mut PartitionFloor, second| {
            partition.report(GROUPS[0], needing(u64::MAX), time(second), 500);
            partition.floors(1).horizon
        };
        assert_eq!(floor_at(&mut partition, 50), 0);
        partition.all_nodes_connected(time(50));
        assert_eq!([69, 70].map(|second| floor_at(&mut partition, second)), [0, 500]);
        partition.hold(400, &Keeper::default());
        assert_eq!(floor_at(&mut partition, 99), 400);
    }

    #[test]
    fn a_pause_of_the_node_is_one_step() {
        let mut partition = sampled((0..16).chain([1_000]));
        partition.report(GROUPS[0], needing(u64::MAX), time(1_001), 0);
        assert_eq!(partition.floors(1).sessions, 1);
    }

    /// Positions are committed late, reports arrive late and out of order, and the leader changes.
    #[test]
    fn a_floor_is_never_above_a_cursor() {
        let mut draws = 0_u64;
        let mut below = |bound: u64| {
            draws += 1;
            holdfast_node_base::routing::hash(&draws.to_le_bytes()) % bound
        };
        // Group, offset, and time of the commit or of the search.
        let (mut cursors, mut reports) = (Vec::<(GroupId, u64, u64)>::new(), Vec::new());
        let (mut partition, mut first) = (PartitionFloor::new(time(SPAN)), 0);
        for now in 0..50_000 {
            partition.sample(time(now), now);
            let group = GROUPS[below(2) as usize];
            match below(200) {
                0 => partition = PartitionFloor::new(time(SPAN)),
                1..5 => {
                    let offset = first + below(now - first + 1);
                    partition.hold(offset, &Keeper::default());
                    cursors.push((group, offset, now + below(SPAN + 1)));
                }
                5..10 => cursors.push((group, now, now + below(SPAN + 1))),
                10..30 => cursors.retain(|_| below(2) == 0),
                30..100 => {
                    let committed = cursors.iter().filter(|(of, _, at)| *of == group && *at <= now);
                    reports.push((group, committed.map(|(_, offset, _)| *offset).min(), now));
                }
                _ if reports.is_empty() => {}
                _ => {
                    let (group, floor, at) = reports.swap_remove(below(reports.len() as u64) as usize);
                    partition.report(group, needing(floor.unwrap_or(u64::MAX)), time(at), 0);
                }
            }
            first = first.max(partition.floors(2).sessions);
            assert!(cursors.iter().all(|(_, offset, _)| first <= *offset), "{now}: {first} {cursors:?}");
        }
        assert!(first > 49_000, "the log is cut only up to {first}");
    }
}
