//! Group time: the time of day that stamps and deadlines use.
//!
//! It is the median of the wall clocks of the live nodes, advanced by this node's monotonic clock, and never goes
//! back. So a single clock that is wrong or jumps has no effect; on a single node the only clock decides. A node
//! that has just started and knows few other clocks continues from the last stamp in its log. Group time also follows
//! the stamps of applied entries: a leader behind the last stamp would let no deadline pass until it has caught up.
//!
//! A node without any stamp starts with its own clock. If the first majority shows that to be far ahead, it steps back once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::founding::SKEW_MS_MAX;
use holdfast_log::NodeId;
use holdfast_node_base::clock::{Clock, apart};
use smallvec::SmallVec;

/// Age at which the last known clock of another node no longer counts.
const CLOCK_AGE_MAX: Duration = Duration::from_secs(60);

/// One reading of the hub's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Now {
    /// Time since the start of the process.
    pub(crate) monotonic: Duration,
    /// Group time, milliseconds since 1970.
    pub(crate) group: u64,
}

/// Clocks of the hub.
pub(crate) struct HubClock {
    clock: Arc<dyn Clock>,
    time: GroupTime,
}

impl HubClock {
    /// Group time continues from `last`, the last stamp in the log in milliseconds.
    pub(crate) fn new(clock: Arc<dyn Clock>, last: u64) -> Self {
        let time = GroupTime::new(last, clock.monotonic());
        Self { clock, time }
    }

    /// Time since the start of the process.
    pub(crate) fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Wall clock of this node, milliseconds since 1970.
    pub(crate) fn wall(&self) -> u64 {
        self.clock.wall()
    }

    /// Reads both clocks.
    pub(crate) fn now(&self) -> Now {
        let monotonic = self.monotonic();
        Now { monotonic, group: self.time.now(monotonic) }
    }

    /// Follows the median of the clocks of a cluster of `nodes` nodes, of which this one is `own`.
    pub(crate) fn update(&mut self, own: NodeId, nodes: usize) {
        self.time.update((own, self.clock.wall()), self.clock.monotonic(), nodes);
    }

    /// Notes the wall clock that another node reports.
    pub(crate) fn receive_clock(&mut self, node: NodeId, wall: u64) {
        self.time.receive_clock(node, wall, self.clock.monotonic());
    }

    /// Notes the stamp of an applied entry.
    pub(crate) fn applied(&mut self, stamp: u64) {
        self.time.applied(stamp, self.clock.monotonic());
    }

    /// Difference between group time and the monotonic clock in milliseconds, for other threads.
    pub(crate) fn offset(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.time.offset)
    }
}

/// Group time of one node.
#[derive(Debug)]
struct GroupTime {
    /// Highest difference so far between group time and the monotonic clock, milliseconds.
    offset: Arc<AtomicU64>,
    /// Difference between the wall clocks of other nodes and this node's monotonic clock, and the time of the report.
    others: BTreeMap<NodeId, (u64, Duration)>,
    /// No stamp is known, so there is no time to continue from.
    unset: bool,
    /// The highest offset of an applied stamp, until a majority has checked the time of a node that started without one.
    unchecked: Option<u64>,
    /// Nodes whose clock was reported as wrong.
    reported: BTreeSet<NodeId>,
}

impl GroupTime {
    /// Continues from the last stamp in the log, milliseconds.
    fn new(last: u64, monotonic: Duration) -> Self {
        let ahead = last.saturating_sub(millis(monotonic));
        Self {
            offset: Arc::new(AtomicU64::new(ahead)),
            others: BTreeMap::new(),
            reported: BTreeSet::new(),
            unset: last == 0,
            unchecked: (last == 0).then_some(0),
        }
    }

    /// Notes the wall clock of another node.
    fn receive_clock(&mut self, node: NodeId, wall: u64, monotonic: Duration) {
        self.others.insert(node, (wall.saturating_sub(millis(monotonic)), monotonic));
    }

    /// Notes the stamp of an applied entry.
    fn applied(&mut self, stamp: u64, monotonic: Duration) {
        self.unset &= stamp == 0;
        let ahead = stamp.saturating_sub(millis(monotonic));
        self.unchecked = self.unchecked.map(|stamped| stamped.max(ahead));
        self.offset.fetch_max(ahead, Ordering::Relaxed);
    }

    /// Follows the median of the known clocks: that of this node, `own`, and those of the others. Ignores them while
    /// they are not a majority of `nodes`.
    fn update(&mut self, own: (NodeId, u64), monotonic: Duration, nodes: usize) {
        self.others.retain(|_, (_, reported)| monotonic.saturating_sub(*reported) < CLOCK_AGE_MAX);
        let ahead = own.1.saturating_sub(millis(monotonic));
        let mut clocks: SmallVec<[(u64, NodeId); 8]> =
            self.others.iter().map(|(node, (ahead, _))| (*ahead, *node)).collect();
        clocks.push((ahead, own.0));
        if clocks.len() <= nodes / 2 && !self.unset {
            return;
        }
        clocks.sort_unstable();
        // Of two clocks the one that is behind counts: waiting is safer than deleting early.
        let (median, _) = clocks[(clocks.len() - 1) / 2];
        let before = self.offset.fetch_max(median, Ordering::Relaxed);
        if let Some(stamped) = self.unchecked.take_if(|_| clocks.len() > (nodes / 2).max(2))
            && before > median.max(stamped) + SKEW_MS_MAX
        {
            self.offset.store(median.max(stamped), Ordering::Relaxed);
        }
        self.report_skew(&clocks, median);
    }

    /// Logs once which clocks are wrong. With two clocks it is unknown which one is.
    fn report_skew(&mut self, clocks: &[(u64, NodeId)], median: u64) {
        for (ahead, node) in clocks.iter().filter(|_| clocks.len() > 2) {
            if ahead.abs_diff(median) < SKEW_MS_MAX / 2 {
                self.reported.remove(node);
            } else if ahead.abs_diff(median) > SKEW_MS_MAX && self.reported.insert(*node) {
                tracing::warn!("{}", skew_text(*node, *ahead, median));
            }
        }
    }

    /// Group time, milliseconds since 1970.
    fn now(&self, monotonic: Duration) -> u64 {
        millis(monotonic) + self.offset.load(Ordering::Relaxed)
    }
}

/// The time in whole milliseconds.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn skew_text(node: NodeId, ahead: u64, median: u64) -> String {
    let apart = apart(ahead.abs_diff(median));
    let side = if ahead > median { "ahead of" } else { "behind" };
    let node = node.get();
    format!(
        "the clock of node {node} is {apart} {side} the others; it is ignored, but should be synchronized with NTP"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const HOURS: u64 = 5 * 3_600_000;

    #[test]
    fn a_single_clock_is_followed_forward_and_never_back() {
        let mut time = GroupTime::new(0, Duration::ZERO);
        time.update((NodeId::new(1), 10_000), SECOND, 1);
        assert_eq!(time.now(SECOND), 10_000);
        time.update((NodeId::new(1), 5_000), 2 * SECOND, 1);
        assert_eq!(time.now(2 * SECOND), 11_000);
    }

    #[test]
    fn one_wrong_clock_of_three_has_no_effect() {
        let mut time = GroupTime::new(0, Duration::ZERO);
        time.receive_clock(NodeId::new(2), 10_000, Duration::ZERO);
        time.receive_clock(NodeId::new(3), 10_010, Duration::ZERO);
        time.update((NodeId::new(1), 10_000), Duration::ZERO, 3);
        time.update((NodeId::new(1), 10_000 + HOURS), SECOND, 3);
        assert!(time.now(SECOND) <= 11_010, "{}", time.now(SECOND));
        time.receive_clock(NodeId::new(2), HOURS, SECOND);
        time.update((NodeId::new(1), 11_000), SECOND, 3);
        assert!(time.now(SECOND) <= 11_010, "{}", time.now(SECOND));
    }

    #[test]
    fn time_continues_from_the_last_stamp() {
        let mut time = GroupTime::new(50_000, SECOND);
        time.update((NodeId::new(1), 10_000), SECOND, 1);
        assert_eq!(time.now(2 * SECOND), 51_000);
    }

    #[test]
    fn a_node_that_has_just_started_does_not_follow_its_own_clock_alone() {
        let mut time = GroupTime::new(50_000, SECOND);
        time.update((NodeId::new(1), 50_000 + HOURS), SECOND, 3);
        assert_eq!(time.now(2 * SECOND), 51_000);
        time.receive_clock(NodeId::new(2), 60_000, SECOND);
        time.update((NodeId::new(1), 50_000 + HOURS), SECOND, 3);
        assert_eq!(time.now(2 * SECOND), 61_000);
        let mut blank = GroupTime::new(0, Duration::ZERO);
        blank.update((NodeId::new(1), 10_000), SECOND, 3);
        assert_eq!(blank.now(SECOND), 10_000);
    }

    #[test]
    fn time_follows_the_stamps_that_are_applied() {
        let mut time = GroupTime::new(50_000, SECOND);
        time.applied(50_000 + HOURS, SECOND);
        assert_eq!(time.now(2 * SECOND), 51_000 + HOURS);
        time.applied(50_000, 2 * SECOND);
        assert_eq!(time.now(2 * SECOND), 51_000 + HOURS);
    }

    #[test]
    fn a_clock_that_is_hours_off_is_named_with_its_sign() {
        let text = skew_text(NodeId::new(2), HOURS + 62_000, 1_000);
        assert!(text.starts_with("the clock of node 2 is 5h 01m 01s ahead of the others"), "{text}");
        assert!(skew_text(NodeId::new(2), 1_000, 91_000).contains("is 0h 01m 30s behind the others"));
    }

    #[test]
    fn a_new_node_gives_up_its_own_clock_if_that_is_ahead_but_no_applied_stamp() {
        for (stamp, expected) in [(0, HOURS), (2 * HOURS, 2 * HOURS)] {
            let (mut time, own) = (GroupTime::new(0, SECOND), (NodeId::new(3), 3 * HOURS));
            time.update(own, SECOND, 3);
            time.applied(stamp, SECOND);
            (1..3).for_each(|node| time.receive_clock(NodeId::new(node), HOURS, SECOND));
            time.update(own, SECOND, 3);
            assert_eq!(time.now(SECOND), expected);
        }
    }
}
