//! Retention: removes the start of the partitions' logs, as far as age and size allow it and no session needs it.
//!
//! The leader of a partition decides. It asks the leaders of all session groups for their floors, in rounds.

mod reports;
mod consumer_groups;
mod floors;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::{Body, GroupId, Offset, Stamp, Term};
use holdfast_node_base::routing::Partition;

use crate::Hub;
use crate::groups::group_time::millis;
use crate::groups::table::Groups;
use crate::peers::leader_queries;
use crate::proposals::on_commit::OnCommit;
use floors::PartitionFloor;
use reports::{FloorReport, FloorSearches};

pub(crate) use reports::ReadFloors;

/// Interval between two rounds.
const RETENTION_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between two queries to a group that is searching its sessions.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a round goes on with the last report of a silent group.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Time of each tick that searches for floors get: a twentieth.
const SEARCH_TIME: Duration = Duration::from_micros(2_500);

/// The state of retention.
#[derive(Debug)]
pub(crate) struct Retention {
    subscribe_time_max: Duration,
    next_round: Duration,
    partitions: BTreeMap<Partition, LedPartition>,
    searches: FloorSearches,
    /// End of the current tick, and the time that searches have had in it.
    search_at: Duration,
    search_time: Duration,
    /// Session groups that have not reported in this round.
    missing: BTreeSet<GroupId>,
    /// Session groups with an open query.
    asked: BTreeSet<GroupId>,
    ask_at: Duration,
    is_cut_due: bool,
}

/// A partition that this node leads.
#[derive(Debug)]
struct LedPartition {
    term: Term,
    floor: PartitionFloor,
    /// The last start of the log that was proposed in this term.
    proposed_start: u64,
}

impl Retention {
    /// `subscribe_time_max`: longest time from a SUBSCRIBE to its SUBACK.
    pub(crate) fn new(subscribe_time_max: Duration) -> Self {
        Self {
            subscribe_time_max,
            next_round: RETENTION_INTERVAL,
            partitions: BTreeMap::new(),
            searches: FloorSearches::default(),
            search_at: Duration::ZERO,
            search_time: Duration::ZERO,
            missing: BTreeSet::new(),
            asked: BTreeSet::new(),
            ask_at: Duration::ZERO,
            is_cut_due: false,
        }
    }

    /// Makes the next round due at once.
    pub(crate) fn check_soon(&mut self) {
        self.next_round = Duration::ZERO;
    }

    /// Notes which groups this node leads, and the ends of its partitions. Returns whether a round begins.
    pub(crate) fn tick(&mut self, now: Duration, groups: &Groups) -> bool {
        self.searches.follow_leaders(now, groups);
        self.partitions.retain(|partition, led| groups.leaders.leads_in(partition.group()) == Some(led.term));
        for (group, term) in groups.led() {
            let Some(partition) = Partition::of_group(group) else { continue };
            let new =
                LedPartition { term, floor: PartitionFloor::new(self.subscribe_time_max), proposed_start: 0 };
            let led = self.partitions.entry(partition).or_insert(new);
            led.floor.sample(now, groups.machines.next_offsets[partition.index()]);
        }
        if now < self.next_round {
            return false;
        }
        self.next_round = now + RETENTION_INTERVAL;
        // The hard limit does not wait for a round that has not ended.
        self.is_cut_due |= !self.missing.is_empty();
        self.missing = groups.route.all_session_groups().filter(|_| !self.partitions.is_empty()).collect();
        true
    }

    /// Number of the partitions that this node leads.
    pub(crate) fn led_partitions(&self) -> usize {
        self.partitions.len()
    }

    /// Keeps a log from `offset` until the session groups report the positions that are chosen now.
    pub(crate) fn hold(&mut self, partition: Partition, offset: u64) {
        if let Some(led) = self.partitions.get_mut(&partition) {
            led.floor.hold(offset);
        }
    }

    /// The offset below which this node has proposed to remove a log.
    pub(crate) fn proposed_start(&self, partition: Partition) -> u64 {
        self.partitions.get(&partition).map_or(0, |led| led.proposed_start)
    }

    /// Handles the answer to a query that began at `asked_at`; `None`: the group is silent.
    fn reported(&mut self, group: GroupId, report: Option<FloorReport>, asked_at: Duration, groups: &Groups) {
        self.asked.remove(&group);
        if let Some(report) = report {
            let Some(age) = report.age else { return };
            let searched_at = asked_at.saturating_sub(Duration::from_millis(age));
            for (partition, led) in &mut self.partitions {
                let number = u32::from(partition.get());
                let Some(floor) = report.floors.get(&number) else { continue };
                let integrations = report.integrations.iter().filter(|one| one.partition == number);
                let floor = integrations.map(|one| one.kept_from(*partition, groups)).fold(*floor, u64::min);
                led.floor.report(group, floor, searched_at);
            }
        }
        self.is_cut_due |= self.missing.remove(&group) && self.missing.is_empty();
    }
}

/// Continues searches and the round, once in each turn of the hub.
pub(crate) fn advance(hub: &mut Hub, now: Duration) {
    if std::mem::take(&mut hub.maintenance.retention.is_cut_due) {
        propose_log_starts(hub);
    }
    let own = &mut hub.maintenance.retention;
    if now >= own.search_at {
        (own.search_at, own.search_time) = (now + crate::TICK, Duration::ZERO);
    }
    let began = hub.clock.monotonic();
    if own.search_time < SEARCH_TIME && own.searches.step(now, &hub.groups) {
        own.search_time += hub.clock.monotonic() - began;
        hub.workers.wake_hub();
    }
    if own.missing.is_empty() || now < own.ask_at {
        return;
    }
    own.ask_at = now + ASK_INTERVAL;
    let query =
        ReadFloors { partitions: own.partitions.keys().map(|partition| partition.get().into()).collect() };
    let due: Vec<GroupId> = own.missing.iter().copied().filter(|group| own.asked.insert(*group)).collect();
    for group in due {
        leader_queries::ask(hub, group, &query, ANSWER_MAX, move |hub, mut report| {
            if let Some(report) = &mut report {
                raise_floors_on_low_disks(hub, report);
            }
            hub.maintenance.retention.reported(group, report, now, &hub.groups);
        });
    }
}

/// Leaves out the sessions that have been absent for long, in the partitions with a replica on a low disk. They count a gap.
fn raise_floors_on_low_disks(hub: &mut Hub, report: &mut FloorReport) {
    let Hub { groups, peers, maintenance, clock, .. } = hub;
    let (Some(hold), space) = (maintenance.limits.low_disk_hold, &maintenance.space) else { return };
    let is_low_here = space.is_full() || space.low_bytes().is_some_and(|low| space.usage().used > low);
    let held_from = Stamp::new(clock.now().group.saturating_sub(millis(hold)));
    for (number, floor) in &report.on_low_disk {
        let Some(group) = groups.route.numbered(*number).map(Partition::group) else { continue };
        let mut others =
            groups.members(group).into_iter().filter_map(|member| peers.node_figures(member.node));
        if is_low_here
            || others.any(|figures| figures.low_bytes.is_some_and(|low| figures.stored_bytes > low))
        {
            let shares = floor
                .shares
                .max(groups.engine.log_start_for(group, held_from, u64::MAX).map_or(0, Offset::get));
            report.floors.insert(*number, floor.sessions.min(shares));
        }
    }
}

/// Proposes new starts of the logs by age and size. A log is not cut beyond its floor, except by the hard limit.
fn propose_log_starts(hub: &mut Hub) {
    let Hub { groups, peers, maintenance, clock, serving: Some(serving), .. } = hub else { return };
    let (engine, limits) = (&groups.engine, maintenance.limits);
    let older_than = Stamp::new(clock.now().group.saturating_sub(millis(limits.age)));
    let own_bytes_max = own_partition_bytes_max(groups, maintenance.space.retention_bytes());
    for (partition, led) in &mut maintenance.retention.partitions {
        let group = partition.group();
        // All replicas of a partition begin at the same offset, so the node with the least room decides.
        let others = groups
            .members(group)
            .into_iter()
            .filter_map(|one| peers.node_figures(one.node)?.partition_bytes_max);
        let bytes = others.chain(own_bytes_max).fold(limits.bytes, u64::min);
        let soft = engine.log_start_for(group, older_than, bytes).map_or(0, Offset::get);
        let hard = engine.log_start_for(group, Stamp::new(0), limits.hard_bytes).map_or(0, Offset::get);
        let start = soft.min(led.floor.floor(groups.route.session_groups())).max(hard);
        let first = engine.status(group).map_or(0, |status| status.first_offset.get());
        // The log refuses a start below that of an earlier entry.
        if start > first && start >= led.proposed_start && groups.leaders.leads_in(group) == Some(led.term) {
            led.proposed_start = start;
            serving.proposals.push(group, Body::LogStart(Offset::new(start)), OnCommit::Nothing);
        }
    }
}

/// Bytes that each partition of this node may have, so that all together fit `node_bytes`. `None`: they fit.
pub(crate) fn own_partition_bytes_max(groups: &Groups, node_bytes: Option<u64>) -> Option<u64> {
    let on_disk = groups.statuses().filter(|status| Partition::of_group(status.group).is_some());
    let bytes = partition_bytes_max(on_disk.map(|status| status.log_bytes).collect(), node_bytes?);
    (bytes < u64::MAX).then_some(bytes)
}

/// The size to which the largest partitions are cut so that all together have `total` bytes (max-min fairness).
fn partition_bytes_max(mut sizes: Vec<u64>, mut total: u64) -> u64 {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = total / (sizes.len() - at) as u64;
        if *size > share {
            return share;
        }
        total -= size;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_partitions_share_what_the_small_ones_leave() {
        assert_eq!(partition_bytes_max(vec![10, 80, 10], 100), u64::MAX);
        assert_eq!(partition_bytes_max(vec![10, 500, 0], 100), 90);
        assert_eq!(partition_bytes_max(vec![60, 500, 10], 100), 45);
    }
}
