//! Maintenance by the clock: deadlines of sessions and retained messages, disk space, retention, and flushes of derived
//! state.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_api::answer::NodeStorage;
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_channel::{FlushResult, Request};
use holdfast_node_retention::Shortage;
use holdfast_node_state::meta::MetaKind;
use holdfast_node_state::partition::{CommandKind, Purge};
use holdfast_node_state::session::op::Sweep;
use holdfast_node_state::session::op::{Expire, Kind};
use holdfast_node_state::session::{Backlog, BacklogCount};
use holdfast_node_time::Now;

use super::backup::Backups;
use super::busy_times::BusyTimes;
use super::disk_space::{DiskSpace, DiskUsage, StorageLimits, lacks_room};
use super::garbage_schedule::{GarbageSchedule, StoreSample, is_short};
use super::headroom::{Headroom, NodeSpace};
use super::replication_meters::ReplicationMeters;
use super::retention::Retention;
use super::shortage::shortage;
use super::sync_times::{FirstSlow, OtherDisks, SyncTimes};
use crate::access::queries::delete_ended_blocks;
use crate::groups::error::HubError;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::proposals::queue::ProposalQueue;
use crate::worker_queues::WorkerQueues;

/// Interval between two counts of the backlog of a session group.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);
/// Sessions whose backlog is counted in one turn, so that the count delays nothing else.
const COUNTED_MAX: usize = 128;
/// Turns in a row that count. Then the count pauses for a tick, so that it takes a small part of the time.
const COUNTING_TURNS: u32 = 4;
/// Pause after a group for each turn that it took, so a large absent fleet costs less than a hundredth of a core.
const PAUSE_PER_TURN: Duration = Duration::from_millis(80);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Sessions that a sweep changes, about 2 ms. A group has at most one sweep in a tick.
const SWEEP_STEP: u32 = 256;
/// The same for all groups that a node leads.
const SWEPT_MAX: u32 = 2_048;
/// Used part of the available space from which the largest backlogs are refused. The history behind them is freed only by
/// cleaning, which begins when it is an eighth of the log, and the rest of the space has to last until that has copied them.
const REFUSING_PERCENT: u64 = 75;
/// The same with `drop_oldest`, which needs the space before it for the time in which the files shrink.
const REFUSING_AFTER_DROPS_PERCENT: u64 = 95;

/// Maintenance of one node.
#[derive(Debug)]
pub(crate) struct Maintenance {
    pub(crate) limits: StorageLimits,
    pub(crate) space: DiskSpace,
    pub(super) headroom: Headroom,
    /// As of the last look at the garbage.
    pub(crate) shortage: Option<Shortage>,
    pub(crate) syncs: SyncTimes,
    pub(crate) busy: BusyTimes,
    pub(crate) meters: ReplicationMeters,
    pub(crate) retention: Retention,
    pub(crate) backups: Backups,
    /// Backlog of each session group that this node leads. Counting looks at each session, so it is done in steps.
    backlogs: BTreeMap<GroupId, BacklogCount>,
    /// Groups that have still to be counted in this pass. The last one is counted now.
    uncounted: Vec<GroupId>,
    backlog_at: Duration,
    /// Turns that have counted the present group.
    counting_turns: u32,
    deadlines_at: Duration,
    garbage: GarbageSchedule,
    /// A flush is running.
    flushing: bool,
    pub(crate) flush_on_thread: bool,
    pub(crate) sweep_step: u32,
}

/// Action that the hub carries out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MaintenanceAction {
    /// Propose the end of sessions and retained messages whose deadline has passed.
    ProposeExpired,
    /// Update the gauges, and the backlogs that are refused.
    UpdateGauges,
    /// Compact the logs, and check the members of shared subscriptions.
    CleanUp,
    /// Begin the next turn at once.
    WakeHub,
}

impl Maintenance {
    /// `subscribe_time_max`: longest time from a SUBSCRIBE to its SUBACK. `flush_on_thread`: derived state is flushed
    /// on a thread of its own, and not within the turn.
    pub(crate) fn new(limits: StorageLimits, flush_on_thread: bool, subscribe_time_max: Duration) -> Self {
        Self {
            limits,
            space: DiskSpace::default(),
            headroom: Headroom::default(),
            shortage: None,
            syncs: SyncTimes::default(),
            meters: ReplicationMeters::default(),
            busy: BusyTimes::default(),
            retention: Retention::new(subscribe_time_max),
            backups: Backups::default(),
            backlogs: BTreeMap::new(),
            uncounted: Vec::new(),
            backlog_at: Duration::ZERO,
            counting_turns: 0,
            deadlines_at: Duration::ZERO,
            garbage: GarbageSchedule::default(),
            flushing: false,
            sweep_step: SWEEP_STEP,
            flush_on_thread,
        }
    }

    /// Messages that the sessions have still to get, in the groups that this node leads.
    pub(crate) fn backlog(&self) -> Backlog {
        self.backlogs.values().map(BacklogCount::total).fold(Backlog::default(), Backlog::plus)
    }

    /// Backlog and client id of the sessions of a group that are furthest behind, in this order.
    pub(crate) fn furthest_behind(&self, group: GroupId) -> impl Iterator<Item = &(u64, String)> {
        self.backlogs.get(&group).into_iter().flat_map(BacklogCount::furthest)
    }

    /// Client ids of connected clients that were far behind at the last count.
    pub(crate) fn slow_consumers(&self) -> impl Iterator<Item = &String> {
        self.backlogs.values().flat_map(BacklogCount::slow)
    }

    /// Whether this node has no room for more retained topics.
    pub(crate) fn is_index_full(&self, groups: &Groups) -> bool {
        groups.machines.retained_memory.index_bytes() >= self.limits.retained_index_bytes
    }

    /// Tells the workers whether any node has none.
    pub(crate) fn check_index(&self, groups: &Groups, peers: &Peers) {
        let is_full = self.is_index_full(groups) || peers.has_full_index();
        groups.leaders.shared().memory.set_index_full(is_full);
    }

    /// Does what is due by the clock and appends actions for the rest.
    ///
    /// # Errors
    /// [`HubError`] if the disk cannot be read. The caller ends the process.
    pub(crate) fn run(
        &mut self,
        now: Now,
        groups: &Groups,
        peers: &Peers,
        actions: &mut Vec<MaintenanceAction>,
    ) -> Result<(), HubError> {
        if now.monotonic >= self.deadlines_at {
            self.deadlines_at = now.monotonic + crate::TICK;
            groups
                .leaders
                .shared()
                .memory
                .set_low_elsewhere(peers.connected_nodes().any(|node| peers.is_memory_low(node)));
            actions.push(MaintenanceAction::ProposeExpired);
            self.backlogs.retain(|group, _| groups.leads(*group));
            if self.retention.tick(now.monotonic, groups, peers) {
                actions.push(MaintenanceAction::CleanUp);
                self.garbage.round_began(now.monotonic);
            }
        }
        self.count_backlog(now.monotonic, groups);
        if self.backlog_at <= now.monotonic {
            actions.push(MaintenanceAction::WakeHub);
        }
        if self.space.is_check_due(now.monotonic, &self.limits) {
            let usage = groups.reader.usage()?;
            let partitions = groups.statuses().filter(|status| Partition::of_group(status.group).is_some());
            let usage = DiskUsage {
                used: usage.log_bytes + usage.state_bytes,
                free: usage.free_bytes,
                total: usage.total_bytes,
                state: usage.state_bytes,
                messages: partitions.map(|status| status.log_bytes).sum(),
            };
            self.space.refuses_backlogs = groups.leaders.shared().refused_backlogs.is_in_use();
            if self.space.update(usage, &self.limits, peers.any_full()) {
                self.retention.check_soon();
            }
            self.find_refusing(groups, peers);
            self.update_headroom(now.monotonic, groups, peers);
            self.retention.set_hurried(self.is_any_short(peers));
            groups.leaders.shared().set_storage_refusal(self.refusal_cause(groups, peers));
            let first_slow = match peers.first_slow() {
                None => FirstSlow::None,
                Some(node) if node < groups.node => FirstSlow::Lower,
                Some(_) => FirstSlow::Higher,
            };
            self.syncs.check(now.monotonic, OtherDisks { medians: peers.sync_times(), first_slow });
            actions.push(MaintenanceAction::UpdateGauges);
        } else if !self.space.refusing().is_empty() {
            // A full node that starts refuses until its peers are connected, and may serve before the next check.
            self.find_refusing(groups, peers);
        }
        Ok(())
    }

    /// Finds the groups that have no majority with room.
    fn find_refusing(&mut self, groups: &Groups, peers: &Peers) {
        let is_full = |node| {
            if node == groups.node {
                Some(self.space.is_full())
            } else {
                peers.is_up(node).then(|| peers.is_full(node))
            }
        };
        let checked = groups.route.all_groups().filter(|group| self.space.is_any_full() && *group != META);
        let refusing = checked.filter(|group| lacks_room(&groups.members(*group), is_full)).collect();
        self.space.set_refusing(refusing);
        for partition in groups.route.all_partitions() {
            groups.leaders.shared().set_full(partition, self.space.refuses(partition.group()));
        }
    }

    /// Whether this node or another one has that setting, and is short of room.
    fn is_any_short(&self, peers: &Peers) -> bool {
        let usage = self.space.usage();
        let mut others = peers.connected_nodes().filter_map(|node| peers.node_figures(node));
        (self.limits.drops_oldest && is_short(usage.used, self.limits.available_bytes(usage)))
            || others.any(|figures| figures.shortage.is_some())
    }

    fn update_headroom(&mut self, now: Duration, groups: &Groups, peers: &Peers) {
        let DiskUsage { used, free, .. } = self.space.usage();
        let own =
            NodeSpace { node: groups.node, stored: used, free, storage: self.space.report(&self.limits) };
        let others = peers.connected_nodes().filter_map(|node| {
            let figures = peers.node_figures(node)?;
            let storage = figures.storage?.into();
            Some(NodeSpace { node, stored: figures.stored_bytes, free: figures.disk_free_bytes, storage })
        });
        let nodes: Vec<_> = others.chain([own]).collect();
        let percent = if self.limits.drops_oldest { REFUSING_AFTER_DROPS_PERCENT } else { REFUSING_PERCENT };
        self.headroom.find_nearly_full(&nodes, percent);
        self.headroom.update(now, nodes.into_iter());
    }

    /// Whether an entry may be stored that a reader has to write before it releases the log.
    pub(crate) fn admit_for_reader(&mut self, partition: Partition, bytes: usize, groups: &Groups) -> bool {
        let group = partition.group();
        !self.space.refuses(group) || self.headroom.admit(&groups.members(group), bytes)
    }

    /// The limit because of which messages are refused: that of this node, or else that of another one.
    fn refusal_cause(&self, groups: &Groups, peers: &Peers) -> Option<String> {
        if self.space.refusing().is_empty() {
            let cause = "the disks are nearly full, and it would add to one of the largest backlogs";
            return self.space.refuses_backlogs.then(|| cause.to_owned());
        }
        let own = self.space.report(&self.limits).cause(groups.node.get());
        let of_peer = |node| NodeStorage::from(peers.node_figures(node)?.storage?).cause(node.get());
        own.or_else(|| peers.connected_nodes().find_map(of_peer))
    }

    /// Counts the backlog of one session group after the other, in steps.
    fn count_backlog(&mut self, now: Duration, groups: &Groups) {
        if now < self.backlog_at {
            return;
        }
        self.backlog_at = now + BACKLOG_INTERVAL;
        self.uncounted.retain(|group| groups.leads(*group));
        if self.uncounted.is_empty() {
            self.uncounted.extend(groups.led_session_groups());
        }
        let Some(group) = self.uncounted.pop() else { return };
        let count = self.backlogs.entry(group).or_default();
        count.starts.clone_from(&groups.log_starts);
        count.queues_qos0 = groups.queues_qos0;
        if !count.step(groups.machines.sessions_of(group), groups.route, &groups.ends(), COUNTED_MAX) {
            self.uncounted.push(group);
            self.counting_turns += 1;
            self.backlog_at =
                if self.counting_turns.is_multiple_of(COUNTING_TURNS) { now + crate::TICK } else { now };
        } else {
            self.backlog_at = now
                + (PAUSE_PER_TURN * std::mem::take(&mut self.counting_turns))
                    .clamp(BACKLOG_INTERVAL, PAUSE_MAX);
        }
    }

    /// Removes the parts of the logs that are no longer needed, unless a backup reads the store.
    ///
    /// # Errors
    /// [`HubError`] if the disk failed. The caller ends the process.
    pub(crate) fn cut_logs(&mut self, groups: &mut Groups) -> Result<(), HubError> {
        if self.backups.any_reading() {
            return Ok(());
        }
        groups.engine.queue_cuts()?;
        if self.space.is_full() {
            // A compaction frees only what is deleted already.
            groups.engine.sync_log()?;
            groups.engine.request_compaction();
        }
        Ok(())
    }

    /// Lets the next flush collect the garbage of the store, if that is due.
    pub(crate) fn check_garbage(&mut self, now: Duration, groups: &mut Groups) {
        if self.flushing || !self.garbage.take_due_check(now) {
            return;
        }
        let usage = self.space.usage();
        let written = groups.engine.figures();
        let sample = StoreSample {
            at: now,
            log_written: written.log_bytes,
            state_written: written.state_bytes,
            live: groups.statuses().map(|status| status.log_bytes).sum(),
            used: usage.used,
            log_files: usage.used.saturating_sub(usage.state),
            available: self.limits.available_bytes(usage),
            is_full: self.space.is_full(),
            has_garbage_left: groups.engine.has_garbage_left(),
        };
        // The garbage of an unfinished collection would count as messages.
        if self.limits.drops_oldest && !sample.has_garbage_left {
            let partitions = groups.statuses().filter(|status| Partition::of_group(status.group).is_some());
            let messages = partitions.map(|status| status.log_bytes).sum();
            self.shortage = shortage(sample, self.garbage.uncollected_bytes(sample), messages);
        }
        // A backup keeps what it reads. A flush that finds no room ends the process.
        if self.backups.any_reading() || usage.free < self.limits.reserve_bytes / 2 {
            return;
        }
        if let Some(request) = self.garbage.add_sample(sample) {
            groups.engine.request_garbage_collection(request);
        }
    }

    /// Starts a flush of derived state if one is due.
    ///
    /// # Errors
    /// [`HubError`] if the flush fails or its thread cannot be started. The caller ends the process.
    pub(crate) fn flush_if_due(
        &mut self,
        groups: &mut Groups,
        workers: &WorkerQueues,
    ) -> Result<(), HubError> {
        let frees_memory = groups.engine.wants_idle_flush() && !self.space.is_full();
        if self.flushing || !(groups.engine.wants_flush() || frees_memory) {
            return Ok(());
        }
        let flush = groups.engine.flush_begin()?;
        if !self.flush_on_thread {
            groups.engine.flush_end(flush.run()?);
            return Ok(());
        }
        let inbox = workers.inbox();
        self.flushing = true;
        let spawned = std::thread::Builder::new().name("flush".to_owned()).spawn(move || {
            inbox.send_one(Request::Flushed(FlushResult(flush.run())));
        });
        spawned.map_err(HubError::Thread)?;
        Ok(())
    }

    /// A write of the log has ended after `time`.
    pub(crate) fn log_written(&mut self, time: Duration, groups: &Groups) {
        self.syncs.record(time);
        self.busy.write_ended(time);
        groups.latencies.fsync.record(time);
        groups.leaders.shared().liveness.count_commit();
    }

    /// Whether a flush is running on its thread.
    pub(crate) fn is_flushing(&self) -> bool {
        self.flushing
    }

    /// The flush on its thread has ended.
    pub(crate) fn flush_ended(&mut self) {
        self.flushing = false;
        // The size from before a collection would make the shortage seem larger.
        if self.shortage.is_some() {
            self.space.check_soon();
        }
    }
}

/// Proposes the end of sessions, retained messages and blocks whose time is over, in the groups that this node leads.
/// `now` is group time in milliseconds.
pub(crate) fn propose_expired(now: u64, sweep_step: u32, groups: &Groups, proposals: &mut ProposalQueue) {
    let sweep_step = sweep_step.min(SWEPT_MAX / groups.led_session_groups().count().max(1) as u32);
    for (group, _) in groups.led() {
        if let Some(partition) = Partition::of_group(group) {
            if groups.machines.partitions[partition.index()].due(now) && proposals.begin_expiry(group) {
                proposals.push_command(partition, CommandKind::Purge(Purge {}), OnCommit::Nothing);
            }
        } else if group != META {
            let sessions = groups.machines.sessions_of(group);
            let sweeps = sessions.is_sweep_due(now, sweep_step);
            if (sweeps || sessions.is_deadline_due(now)) && proposals.begin_expiry(group) {
                let op = if sweeps {
                    Kind::Sweep(Sweep { sessions_max: sweep_step })
                } else {
                    Kind::Expire(Expire {})
                };
                proposals.push_op(group, op, OnApplied::Nothing);
            }
        }
    }
    if groups.leads(META)
        && proposals.pending(META) == 0
        && let Some(op) = delete_ended_blocks(now, groups)
    {
        proposals.push_meta(MetaKind::Access(op), OnCommit::Nothing);
    }
}
