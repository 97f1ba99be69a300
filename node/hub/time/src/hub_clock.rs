//! The clocks of the hub: reads the machine's, drives group time, and shares group time and the date with the other threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::time::{ClusterTime, DateOffsets, JUMP_MS_MIN};
use holdfast_log::NodeId;
use holdfast_node_base::clock::Clock;

use crate::date_jumps::DateJumps;
use crate::downtime;
use crate::group_time::{ClockDoubt, GroupTime, Report};
use crate::wall_clocks::WallClocks;

/// Time on its way after which a report would look like a clock that is behind.
const REPORT_DELAY_MS_MAX: u64 = JUMP_MS_MIN / 2;

/// One reading of the hub's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Time since the start of the process.
    pub monotonic: Duration,
    /// Group time, milliseconds since 1970.
    pub group: u64,
}

/// The clocks in the status of another node.
#[derive(Clone, Copy, Debug)]
pub struct ClockReport {
    /// Its [`HubClock::system_time`].
    pub system_time: u64,
    /// Its [`HubClock::reported_time`].
    pub group_time: Option<u64>,
    /// Whether it has a boot epoch.
    pub has_boot: bool,
}

/// Clocks of the hub.
pub struct HubClock {
    node: NodeId,
    clock: Arc<dyn Clock>,
    shared: Arc<ClusterTime>,
    time: GroupTime,
    walls: WallClocks,
    jumps: DateJumps,
}

impl HubClock {
    /// Group time continues from `last_stamp`, the last one in the log; 0: there is none. `lease` is the length of a lease.
    pub fn new(
        node: NodeId,
        clock: Arc<dyn Clock>,
        shared: Arc<ClusterTime>,
        last_stamp: u64,
        offsets: &DateOffsets,
        lease: Duration,
    ) -> Self {
        let time = GroupTime::new(
            (last_stamp > 0).then_some(last_stamp),
            clock.wall().max(clock.set_from()),
            millis(lease),
            millis(clock.monotonic()),
        );
        shared.group_base.store(time.base(), Ordering::Relaxed);
        shared.set_offsets(offsets.clone());
        clock.share(&shared);
        let jumps = DateJumps::new(offsets.clone(), last_stamp);
        Self { node, clock, shared, time, walls: WallClocks::default(), jumps }
    }

    /// Time since the start of the process.
    pub fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    /// The clock of this machine, milliseconds since 1970. It may jump, so no deadline uses it.
    pub fn system_time(&self) -> u64 {
        self.clock.wall()
    }

    /// Reads the monotonic clock and group time.
    pub fn now(&self) -> Now {
        let monotonic = self.monotonic();
        Now { monotonic, group: millis(monotonic) + self.time.base() }
    }

    /// The median of the clocks, milliseconds since 1970.
    pub fn date(&self) -> u64 {
        self.shared.date_at(millis(self.monotonic())).unwrap_or_else(|| self.system_time())
    }

    /// The base of group time, for other threads.
    pub fn offset(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.shared.group_base)
    }

    /// Whether group time is that of the cluster. Until then the node must propose nothing under its boot epoch.
    pub fn is_settled(&self) -> bool {
        self.time.is_settled()
    }

    /// The reason why it is not, if the node waits for its clock.
    pub fn doubt(&self) -> Option<ClockDoubt> {
        self.time.doubt()
    }

    /// Whether the node has to end its boot, because group time would jump under its clients.
    pub fn is_behind(&self) -> bool {
        self.time.is_behind()
    }

    /// Group time for the other nodes. `None` while it is of no use to them.
    pub fn reported_time(&self) -> Option<u64> {
        self.time.reported(millis(self.monotonic()))
    }

    /// The stamp that this leader gives to the proposal of another node, which has stamped it with `proposed`.
    pub fn stamp_for(&self, proposed: u64, has_boot: bool) -> u64 {
        match (self.is_settled(), has_boot) {
            (true, _) => self.now().group,
            (false, true) => proposed,
            // The log raises it to the last stamp of the group.
            (false, false) => 0,
        }
    }

    /// Begins a turn in a cluster of `nodes` nodes. Returns the offsets that should be committed, if they are new.
    pub fn begin_turn(&mut self, nodes: usize, has_boot: bool) -> Option<DateOffsets> {
        self.change(|time, _| time.begin_turn(has_boot));
        self.note_clock(self.node, self.system_time());
        let now = millis(self.monotonic());
        let median = self.walls.median(now);
        let offset_ms = self.jumps.offsets().current_ms();
        let dated_base = self.time.base().saturating_add_signed(offset_ms);
        // Group time as a date decides between two clocks, so one wrong clock of two moves nothing.
        let date = median.map(|median| dated_base.clamp(median.low, median.high));
        self.shared.set_date_base(date.unwrap_or(dated_base.max(self.clock.set_from())));
        if !self.is_settled() || !self.walls.has_majority(nodes) {
            self.jumps.restart_confirmation();
            return None;
        }
        if let Some(median) = median {
            self.change(|time, _| {
                time.follow_drift(median.low.saturating_add_signed(offset_ms.saturating_neg()))
            });
        }
        self.jumps.compare(self.time.base(), date, nodes, now)
    }

    /// The node has applied the grant of the boot epoch that it requested at the monotonic time `requested_at`. So it has
    /// all offsets that were committed before its start, and knows the members.
    pub fn boot_granted(&mut self, requested_at: Duration) {
        self.change(|time, now| time.boot_granted(millis(requested_at), now));
    }

    /// Settles group time in a cluster of `nodes` nodes, if the node has a boot epoch and has heard enough. `is_restored`: this is
    /// the first start after a restore or a recovery.
    pub fn settle(&mut self, nodes: usize, is_restored: bool) {
        let Self { time, walls, jumps, .. } = self;
        let now = millis(self.clock.monotonic());
        time.settle(
            nodes,
            is_restored,
            |logged| downtime::estimate(logged, walls, nodes, jumps.offsets(), now),
            now,
        );
        self.share_base();
    }

    /// The node accepts clients from now on. Its time must be settled.
    pub fn start_serving(&mut self) {
        self.time.start_serving();
    }

    /// Notes the clocks that another node reports.
    pub fn receive_report(&mut self, node: NodeId, report: ClockReport) {
        let group_time = match report.group_time {
            None => Report::Unknown,
            Some(time) if report.has_boot => Report::Settled(time),
            Some(time) => Report::Detached(time),
        };
        self.change(|time, now| time.receive(node, group_time, now));
        let is_late = report.group_time.is_some_and(|time| time + REPORT_DELAY_MS_MAX < self.now().group);
        if !is_late {
            self.note_clock(node, report.system_time);
        }
    }

    /// Notes the stamp of an applied entry.
    pub fn applied(&mut self, stamp: u64) {
        self.change(|time, now| time.stamp_applied(stamp, now));
    }

    /// Takes the offsets of the meta group.
    pub fn load_offsets(&mut self, offsets: &DateOffsets) {
        if self.jumps.offsets() != offsets {
            self.jumps.load(offsets.clone());
            self.shared.set_offsets(offsets.clone());
        }
    }

    /// Gives group time an event and the monotonic clock in ms.
    fn change(&mut self, event: impl FnOnce(&mut GroupTime, u64)) {
        event(&mut self.time, millis(self.clock.monotonic()));
        self.share_base();
    }

    fn share_base(&self) {
        // The workers read it all the time, and each store would take it out of their caches.
        if self.shared.group_base.load(Ordering::Relaxed) != self.time.base() {
            self.shared.group_base.store(self.time.base(), Ordering::Relaxed);
        }
    }

    fn note_clock(&mut self, node: NodeId, system_time: u64) {
        let if_set = (system_time >= self.clock.set_from()).then_some(system_time);
        self.walls.insert(node, if_set, millis(self.monotonic()));
    }
}

/// The time in whole milliseconds.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
