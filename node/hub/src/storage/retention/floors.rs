//! The floor of one partition, as its leader knows it in one term.
//!
//! A session group reports the lowest offset that its committed sessions needed when its search began. A position is
//! chosen up to one `span` before it is committed: a SUBSCRIBE takes the end of the log, a replay, reset or seek takes
//! an offset that it holds here. So a report counts only up to the lowest offset that could be chosen a span before its
//! search. With this limit it stays valid for the whole term.
//!
//! A new leader knows no holds of the last one. It has no floor until all reports are a span younger than its term.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_log::GroupId;

/// Intervals between samples in one span. A stalled node takes no samples, so a stall counts as one interval.
const SPAN_INTERVALS: u32 = 15;
/// Samples that are kept. A report whose search is older than all of them is ignored.
const SAMPLES_MAX: usize = 1_024;

/// The lowest offsets of a partition that may be needed. None is above `horizon`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Floors {
    /// Every position below this offset is committed.
    pub(super) horizon: u64,
    /// Of durable sessions and shared subscriptions.
    pub(super) sessions: u64,
    /// Of replays, integrations and consumer groups, which need whole ranges.
    pub(super) ranges: u64,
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

/// Reports of the session groups and holds for one partition. All times are monotonic.
#[derive(Debug)]
pub(super) struct PartitionFloor {
    interval: Duration,
    /// Times, oldest first, each with an offset below which no position was chosen since.
    samples: VecDeque<(Duration, u64)>,
    reports: BTreeMap<GroupId, Floors>,
}

impl PartitionFloor {
    /// `span`: longest time from the choice of a position to its commit.
    pub(super) fn new(span: Duration) -> Self {
        Self { interval: span / SPAN_INTERVALS, samples: VecDeque::new(), reports: BTreeMap::new() }
    }

    /// Notes the next offset of the partition, if the last sample is old enough.
    pub(super) fn sample(&mut self, now: Duration, next: u64) {
        if self.samples.back().is_none_or(|(last, _)| now >= *last + self.interval) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((now, next));
        }
    }

    /// Keeps the log from `offset` until every session group has reported a search that began a span from now.
    pub(super) fn hold(&mut self, offset: u64) {
        self.samples.iter_mut().for_each(|(_, lowest)| *lowest = offset.min(*lowest));
        self.reports.values_mut().for_each(|floors| *floors = floors.lowest(Floors::at(offset)));
    }

    /// Notes the lowest offsets that a session group needs. Its search did not begin before `searched_at`.
    pub(super) fn report(&mut self, group: GroupId, floors: Floors, searched_at: Duration) {
        let earlier = self.samples.partition_point(|(time, _)| *time < searched_at);
        if let Some(at) = earlier.checked_sub(1 + SPAN_INTERVALS as usize) {
            self.reports.insert(group, floors.lowest(Floors::at(self.samples[at].1)));
        }
    }

    /// The floors of all session groups; 0 until all have reported.
    pub(super) fn floors(&self, session_groups: u16) -> Floors {
        let is_complete = self.reports.len() == usize::from(session_groups);
        self.reports.values().copied().reduce(Floors::lowest).filter(|_| is_complete).unwrap_or_default()
    }

    /// Whether a session group may have a position below an offset.
    pub(super) fn may_be_below(&self, group: GroupId, offset: u64) -> bool {
        self.reports.get(&group).is_none_or(|floors| floors.sessions < offset)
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

    /// A partition that gets one message a second.
    fn sampled(seconds: impl Iterator<Item = u64>) -> PartitionFloor {
        let mut partition = PartitionFloor::new(time(SPAN));
        seconds.for_each(|second| partition.sample(time(second), second));
        partition
    }

    #[test]
    fn a_floor_needs_all_groups_and_the_report_of_a_silent_group_stays_valid() {
        let mut partition = sampled(0..100);
        partition.report(GROUPS[0], Floors::at(u64::MAX), time(50));
        partition.report(GROUPS[1], Floors::at(u64::MAX), time(SPAN));
        assert_eq!(partition.floors(2).sessions, 0);
        partition.report(GROUPS[1], Floors::at(20), time(90));
        assert_eq!(partition.floors(2).sessions, 20);
        partition.report(GROUPS[1], Floors::at(70), time(99));
        assert_eq!(partition.floors(2).sessions, 49 - SPAN);
    }

    #[test]
    fn a_hold_ends_with_a_search_that_begins_a_span_later() {
        let mut partition = sampled(0..50);
        partition.hold(3);
        (50..100).for_each(|second| partition.sample(time(second), second));
        for (searched_at, floor) in [(50 + SPAN, 3), (51 + SPAN, 50)] {
            partition.report(GROUPS[0], Floors::at(u64::MAX), time(searched_at));
            assert_eq!(partition.floors(1).sessions, floor);
        }
    }

    #[test]
    fn a_pause_of_the_node_is_one_step() {
        let mut partition = sampled((0..16).chain([1_000]));
        partition.report(GROUPS[0], Floors::at(u64::MAX), time(1_001));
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
                    partition.hold(offset);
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
                    partition.report(group, Floors::at(floor.unwrap_or(u64::MAX)), time(at));
                }
            }
            first = first.max(partition.floors(2).sessions);
            assert!(cursors.iter().all(|(_, offset, _)| first <= *offset), "{now}: {first} {cursors:?}");
        }
        assert!(first > 49_000, "the log is cut only up to {first}");
    }
}
