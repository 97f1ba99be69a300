//! Group time, which stamps and deadlines use, and the date.
//!
//! A jump of the clocks is not the passing of time. Group time runs by the monotonic clock, follows the highest one of the
//! other nodes, and never falls. The wall clocks add only the time for which all nodes were stopped, and differences that
//! are too small for a jump. The date is their median. When it jumps, the meta group commits a new offset for the stamps.
//!
//! A *base* is a time minus the monotonic clock of this node, in ms. It stays the same while time passes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::time::{ClockJump, ClusterTime, DateOffsets, JUMP_MS_MIN};
use holdfast_log::NodeId;
use holdfast_node_base::clock::Clock;

use wall_clocks::{Median, WallClocks};

mod wall_clocks;

/// Time that a jump must last among several nodes. Each of them reports its clock and its group time meanwhile.
const CONFIRMATION_MS: u64 = 1_500;
/// Time on its way after which a report would look like a clock that is behind.
const REPORT_DELAY_MS_MAX: u64 = JUMP_MS_MIN / 2;
/// Time after the first majority of clocks in which further clocks may show a longer downtime.
const LATE_CLOCKS_MS: u64 = 60_000;
/// Time for which a node that is ready to serve waits for the clocks that would show the downtime.
const SERVING_DELAY_MS_MAX: u64 = 2_000;
/// 2020-01-01. An earlier stamp is of an unset clock, which releases before feature level 13 followed.
const STAMP_MIN: u64 = 1_577_836_800_000;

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
    shared: Arc<ClusterTime>,
    walls: WallClocks,
    offsets: DateOffsets,
    /// Whether `offsets` has all that was committed before this start. With older ones a jump would count as downtime.
    has_current_offsets: bool,
    /// The highest base to which the downtime of the cluster may still raise group time.
    downtime_limit: u64,
    /// Monotonic time in ms at which the downtime was first counted.
    downtime_counted_at: Option<u64>,
    /// Monotonic time in ms at which this node was first ready to serve.
    ready_at: Option<u64>,
    /// A node without any stamp starts with its own clock, and may step back at first: at most to this base, which others have.
    unchecked: Option<u64>,
    /// The first stamp whose date the clocks have not confirmed.
    unconfirmed_from: u64,
    /// Monotonic time in ms since which the offsets do not fit the clocks.
    outdated_since: Option<u64>,
}

impl HubClock {
    /// Group time continues from `last`, the last stamp in the log; 0: there is none.
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        shared: Arc<ClusterTime>,
        last: u64,
        offsets: &DateOffsets,
    ) -> Self {
        let start = if last == 0 { clock.wall().max(clock.set_from()) } else { last };
        shared.group_base.store(start.saturating_sub(millis(clock.monotonic())), Ordering::Relaxed);
        shared.set_offsets(offsets.clone());
        clock.share(&shared);
        Self {
            clock,
            shared,
            walls: WallClocks::default(),
            offsets: offsets.clone(),
            has_current_offsets: false,
            downtime_limit: u64::MAX,
            downtime_counted_at: None,
            ready_at: None,
            unchecked: (last == 0).then_some(0),
            unconfirmed_from: last + 1,
            outdated_since: None,
        }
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
        Now { monotonic, group: millis(monotonic) + self.base() }
    }

    /// The median of the clocks, milliseconds since 1970.
    pub(crate) fn date(&self) -> u64 {
        self.shared.date_at(millis(self.monotonic())).unwrap_or_else(|| self.wall())
    }

    /// Group time for the other nodes. `None` while this node may still have to correct it.
    pub(crate) fn settled_time(&self) -> Option<u64> {
        let is_settled = self.unchecked.is_none() && !self.may_lack_downtime();
        is_settled.then(|| self.now().group)
    }

    /// This node is otherwise ready to serve. Returns whether it may, because its group time will not jump any more.
    ///
    /// After such a jump the messages and sessions of its clients would be older by the downtime: they would expire early, and
    /// a backlog, which merges by stamps, would lose their order.
    pub(crate) fn settle_downtime(&mut self) -> bool {
        let now = millis(self.monotonic());
        let ready_at = *self.ready_at.get_or_insert(now);
        if self.may_lack_downtime() && now < ready_at + SERVING_DELAY_MS_MAX {
            return false;
        }
        // A majority of clocks has shown a downtime, and a later clock adds none. Without that majority, as in a recovery, it is
        // still to be counted.
        if self.downtime_counted_at.is_some() {
            self.downtime_limit = 0;
        }
        true
    }

    /// Notes the stamp that a serving node has given to its messages. A leader that has just started may not have that node's
    /// status yet, and would stamp them with the time before the downtime.
    pub(crate) fn records_proposed(&mut self, stamp: u64) {
        if self.may_lack_downtime() {
            self.applied(stamp);
        }
    }

    /// The base of group time, for other threads.
    pub(crate) fn offset(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.shared.group_base)
    }

    /// Notes the wall clock and the settled group time that another node reports.
    pub(crate) fn receive_clock(&mut self, node: NodeId, wall: u64, group_time: Option<u64>) {
        if let Some(time) = group_time {
            // That node has counted the downtime, or there was none.
            self.downtime_limit = 0;
            self.applied(time);
            self.step_back_to(time.saturating_sub(millis(self.monotonic())));
            self.unchecked = None;
            if time + REPORT_DELAY_MS_MAX < self.now().group {
                return;
            }
        }
        self.note_wall(node, wall);
    }

    /// Notes the stamp of an applied entry. A leader behind the last stamp would let no deadline pass until it has caught up.
    pub(crate) fn applied(&mut self, stamp: u64) {
        let base = stamp.saturating_sub(millis(self.monotonic()));
        self.unchecked = self.unchecked.map(|known| known.max(base));
        // One ms may come from rounding, by which two nodes would drive each other ahead for ever.
        if base > self.base() + 1 {
            self.raise_to(base);
        }
    }

    /// Takes the offsets of the meta group. `is_current`: it has applied an entry of its present term.
    pub(crate) fn load_offsets(&mut self, offsets: &DateOffsets, is_current: bool) {
        self.has_current_offsets |= is_current;
        if self.offsets != *offsets {
            self.offsets = offsets.clone();
            self.shared.set_offsets(offsets.clone());
            self.outdated_since = None;
        }
    }

    /// Follows the clocks of a cluster of `nodes` nodes. Returns the offsets that should be committed, if they are new.
    pub(crate) fn update(&mut self, local_node: NodeId, nodes: usize) -> Option<DateOffsets> {
        self.note_wall(local_node, self.clock.wall());
        let median = self.walls.median(millis(self.monotonic()));
        // Group time as a date decides between two clocks, so one wrong clock of two moves nothing.
        let date = median.map(|median| self.dated_base().clamp(median.low, median.high));
        let last_known = self.dated_base().max(self.clock.set_from());
        self.shared.set_date_base(date.unwrap_or(last_known));
        if let Some(median) = median.filter(|_| !self.has_current_offsets) {
            // A founder should not stamp the first entries by a clock that two others show to be ahead.
            self.step_back_to(median.high);
        }
        if !self.has_current_offsets || !self.walls.has_majority(nodes) {
            self.outdated_since = None;
            return None;
        }
        self.follow(median);
        let Some(offsets) = self.offsets_for(date) else {
            self.outdated_since = None;
            return None;
        };
        let now = millis(self.monotonic());
        let since = *self.outdated_since.get_or_insert(now);
        (nodes == 1 || now >= since + CONFIRMATION_MS).then_some(offsets)
    }

    fn may_lack_downtime(&self) -> bool {
        self.downtime_limit >= self.base() + JUMP_MS_MIN
    }

    /// Moves group time by the median of a majority. `None`: no clock is set.
    fn follow(&mut self, median: Option<Median>) {
        let Some(median) = median else {
            self.downtime_limit = 0;
            self.unchecked = None;
            return;
        };
        let to_group_time = self.offsets.current_ms().saturating_neg();
        let low = median.low.saturating_add_signed(to_group_time);
        let high = median.high.saturating_add_signed(to_group_time);
        // Of two clocks the one that is behind counts, until a third shows more: waiting is safer than deleting early.
        self.limit_downtime(high);
        self.raise_to(low.min(self.downtime_limit));
        if low < self.base() + JUMP_MS_MIN {
            self.raise_to(low);
        }
        if high - low < JUMP_MS_MIN {
            self.step_back_to(low);
            self.unchecked = None;
        }
    }

    /// Limits the downtime by a clock, which would make `base` the base of group time.
    fn limit_downtime(&mut self, base: u64) {
        let now = self.now();
        let counted_at = *self.downtime_counted_at.get_or_insert(millis(now.monotonic));
        let is_starting = millis(now.monotonic) < counted_at + LATE_CLOCKS_MS;
        let knows_last_date = self.offsets.unset_since.is_none() && self.dated_base() >= STAMP_MIN;
        // An operator may stop the nodes to correct clocks that have fallen back.
        let correction = self.offsets.correction_ms(now.group, base.saturating_sub(self.base()));
        let limit = if is_starting && knows_last_date { base.saturating_sub(correction) } else { 0 };
        self.downtime_limit = self.downtime_limit.min(limit);
    }

    /// The offsets that fit the base of the date, unless the committed ones do.
    fn offsets_for(&mut self, date: Option<u64>) -> Option<DateOffsets> {
        let now = self.now().group;
        let first_stamp = self.offsets.unset_since.unwrap_or(self.unconfirmed_from);
        let unset_since = date.is_none().then_some(first_stamp);
        let ahead_ms = date.map_or(0, |date| date.wrapping_sub(self.dated_base()).cast_signed());
        let has_jumped = ahead_ms.unsigned_abs() >= JUMP_MS_MIN;
        if date.is_some() && !has_jumped {
            self.unconfirmed_from = now + 1;
        }
        if !has_jumped && unset_since == self.offsets.unset_since {
            return None;
        }
        let mut offsets = self.offsets.clone();
        offsets.unset_since = unset_since;
        if has_jumped {
            offsets.add(ClockJump { stamp: now, ahead_ms }, first_stamp.min(now));
        }
        Some(offsets)
    }

    /// Gives up the clock with which a node without any stamp has started, if that is far ahead of `base`.
    fn step_back_to(&mut self, base: u64) {
        if let Some(known) = self.unchecked
            && self.base() >= base.max(known) + JUMP_MS_MIN
        {
            self.shared.group_base.store(base.max(known), Ordering::Relaxed);
        }
    }

    fn note_wall(&mut self, node: NodeId, wall: u64) {
        let wall = (wall >= self.clock.set_from()).then_some(wall);
        self.walls.insert(node, wall, millis(self.monotonic()));
    }

    fn raise_to(&self, base: u64) {
        self.shared.group_base.fetch_max(base, Ordering::Relaxed);
    }

    fn base(&self) -> u64 {
        self.shared.group_base.load(Ordering::Relaxed)
    }

    /// The base of the date that new stamps have.
    fn dated_base(&self) -> u64 {
        self.base().saturating_add_signed(self.offsets.current_ms())
    }
}

/// The time in whole milliseconds.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
