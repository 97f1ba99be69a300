//! Retention: removes the start of the partitions' logs, as far as age and size allow it and no session needs it.
//!
//! The leader of a partition decides. It asks the leaders of all session groups for their floors, in rounds. Where sessions are
//! in the way, log cleaning first copies what they are owed.

mod cleaning;
mod kept_history;
mod claims;
mod losses;
mod targets;
mod spared;
mod reports;
mod consumer_groups;
mod dead_letters;
mod absence;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::{Body, GroupId, NodeId, Offset, Stamp};
use holdfast_node_base::housekeeping;
use holdfast_node_base::metrics::{count_cleaning_copies, set_cleaning_round};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kafka::{KafkaEvent, PlannedCut};
use holdfast_node_channel::kept_history::Keeper;
use holdfast_node_retention::{GroupReport, LedPartition, NextCut, PartitionLoad, RangeReader, divide_room};
use holdfast_node_state::partition::view_removals::NoteRemovals;
use holdfast_node_state::partition::{CommandKind, Settle};
use holdfast_node_time::{Now, millis};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries;
use crate::peers::link::Peers;
use crate::proposals::on_commit::OnCommit;
use cleaning::Cleaning;
use dead_letters::with_dead_letters;
use losses::Losses;
use reports::{FloorReport, FloorSearches};
use targets::StorageView;

pub(crate) use claims::ReadClaims;
pub(crate) use reports::ReadFloors;
pub(crate) use targets::own_history_limit;

/// Interval between two rounds.
const RETENTION_INTERVAL: Duration = Duration::from_secs(10);
/// The same while a node is short of room, and drops the oldest messages. The files shrink three rounds after a drop.
const HURRIED_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between two queries to a group that is searching its sessions.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a round goes on with the last report of a silent group.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Interval between two updates of the figures of the led partitions.
const FIGURES_INTERVAL: Duration = Duration::from_secs(1);
/// Time of each tick that searches for floors get: a twentieth.
const SEARCH_TIME: Duration = Duration::from_micros(2_500);

/// The state of retention.
#[derive(Debug)]
pub(crate) struct Retention {
    subscribe_time_max: Duration,
    next_round: Duration,
    /// Whether rounds have the [`HURRIED_INTERVAL`].
    is_hurried: bool,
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
    /// The applied index of each session group at its last report.
    applied: BTreeMap<GroupId, u64>,
    figures_at: Duration,
    pub(crate) cleaning: Cleaning,
    pub(crate) losses: Losses,
}

impl Retention {
    /// `subscribe_time_max`: longest time from a SUBSCRIBE to its SUBACK.
    pub(crate) fn new(subscribe_time_max: Duration) -> Self {
        count_cleaning_copies(0);
        set_cleaning_round(Duration::ZERO, 0);
        Self {
            subscribe_time_max,
            next_round: housekeeping::period(RETENTION_INTERVAL),
            is_hurried: false,
            partitions: BTreeMap::new(),
            searches: FloorSearches::default(),
            search_at: Duration::ZERO,
            search_time: Duration::ZERO,
            missing: BTreeSet::new(),
            asked: BTreeSet::new(),
            ask_at: Duration::ZERO,
            is_cut_due: false,
            applied: BTreeMap::new(),
            figures_at: Duration::ZERO,
            cleaning: Cleaning::default(),
            losses: Losses::default(),
        }
    }

    /// Makes the next round due at once.
    pub(crate) fn check_soon(&mut self) {
        self.next_round = Duration::ZERO;
    }

    /// Sets whether a node is short of room, and drops the oldest messages.
    pub(crate) fn set_hurried(&mut self, is_hurried: bool) {
        if is_hurried && !self.is_hurried {
            self.check_soon();
        }
        self.is_hurried = is_hurried;
    }

    /// Notes which groups this node leads, and the ends of its partitions. Returns whether a round begins.
    pub(crate) fn tick(&mut self, now: Duration, groups: &Groups, peers: &Peers) -> bool {
        self.searches.follow_leaders(now, groups);
        let may_serve = groups.meta().nodes().filter(|(_, node)| node.boot > node.closed);
        let are_all_connected = may_serve
            .map(|(number, _)| NodeId::new(number))
            .all(|node| node == groups.node || peers.is_up(node));
        self.partitions.retain(|partition, led| groups.leaders.leads_in(partition.group()) == Some(led.term));
        for (group, term) in groups.led() {
            let Some(partition) = Partition::of_group(group) else { continue };
            let led = self
                .partitions
                .entry(partition)
                .or_insert_with(|| LedPartition::new(term, self.subscribe_time_max));
            led.floor.sample(now, groups.machines.next_offsets[partition.index()]);
            if are_all_connected {
                led.floor.all_nodes_connected(now);
            }
        }
        if now < self.next_round {
            return false;
        }
        let interval = housekeeping::period(RETENTION_INTERVAL);
        self.next_round = now + if self.is_hurried { interval.min(HURRIED_INTERVAL) } else { interval };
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
    pub(crate) fn hold(&mut self, partition: Partition, offset: u64, keeper: &Keeper) {
        if let Some(led) = self.partitions.get_mut(&partition) {
            led.hold(offset, keeper);
        }
    }

    /// The offset below which a log is cleaned, or this node has proposed to clean or remove it.
    pub(crate) fn proposed_start(&self, partition: Partition, groups: &Groups) -> u64 {
        let proposed =
            self.partitions.get(&partition).map_or(0, |led| led.proposed_start.max(led.proposed_cleaning));
        proposed.max(groups.bundles(partition).end())
    }

    /// Handles the answer to a query that began at `asked_at`; `None`: the group is silent.
    fn reported(&mut self, group: GroupId, report: Option<FloorReport>, asked_at: Now, groups: &Groups) {
        self.asked.remove(&group);
        if let Some(report) = report {
            let Some(age) = report.age else { return };
            let searched_at = asked_at.monotonic.saturating_sub(Duration::from_millis(age));
            // One span for the SUBSCRIBE, and one in which a record that is stamped may wait for its commit.
            let committed_before = asked_at.group.saturating_sub(age + 2 * millis(self.subscribe_time_max));
            self.applied.insert(group, report.applied);
            for (partition, led) in &mut self.partitions {
                let number = u32::from(partition.get());
                let Some(&sessions) = report.floors.get(&number) else { continue };
                let readers = report.integrations.iter().filter(|one| one.partition == number);
                let readers = readers.map(|one| RangeReader {
                    kept_from: one.kept_from(*partition, groups),
                    keeper: &one.keeper,
                    in_view: one.view.map(|view| (view, one.floor)),
                    is_forgotten: one.is_forgotten,
                });
                let subscribed_from = groups
                    .engine
                    .log_start_for(partition.group(), Stamp::new(committed_before), u64::MAX)
                    .map_or(0, Offset::get);
                let report =
                    GroupReport { sessions, readers: readers.collect(), searched_at, subscribed_from };
                led.report(group, &report, groups.route.sealed_end(*partition));
            }
        }
        self.is_cut_due |= self.missing.remove(&group) && self.missing.is_empty();
    }
}

/// Continues searches and the round, once in each turn of the hub.
pub(crate) fn advance(hub: &mut Hub, now: Duration) {
    // A group time that is not settled may be ahead.
    if hub.clock.is_settled() && std::mem::take(&mut hub.maintenance.retention.is_cut_due) {
        update_rooms(hub);
        let in_use = hub.maintenance.retention.cleaning.current();
        propose_log_starts(hub, |partition| Some(partition) != in_use);
        mark_quiet_logs(hub);
        kept_history::report_kept_history(hub);
        cleaning::begin_if_due(hub);
    }
    if let Some(cleaned) = cleaning::advance(hub) {
        propose_log_starts(hub, |partition| partition == cleaned);
    }
    let own = &mut hub.maintenance.retention;
    if now >= own.figures_at {
        own.figures_at = now + FIGURES_INTERVAL;
        for partition in own.partitions.keys() {
            update_figures(&mut hub.groups, *partition, hub.maintenance.limits.hard_bytes);
        }
    }
    if now >= own.search_at {
        hub.groups.follow_log_starts();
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
    // A group time that is not settled may be ahead, and 0 keeps everything.
    let asked_at =
        Now { monotonic: now, group: if hub.clock.is_settled() { hub.clock.now().group } else { 0 } };
    for group in due {
        leader_queries::ask(hub, group, &query, ANSWER_MAX, move |hub, report| {
            hub.maintenance.retention.reported(group, report, asked_at, &hub.groups);
        });
    }
}

/// The Kafka thread has searched the records that a cut takes from consumer groups. `None`: it has failed.
pub(crate) fn removals_found(hub: &mut Hub, cut: &PlannedCut, found: Option<BTreeMap<u64, u64>>) {
    let retention = &mut hub.maintenance.retention;
    let may_cut = found.is_some() && retention.cleaning.current() != Some(cut.partition);
    if let Some(led) = retention.partitions.get_mut(&cut.partition) {
        led.searched(cut, found);
    }
    if may_cut && hub.clock.is_settled() && !hub.groups.is_reshaping() {
        propose_log_starts(hub, |partition| partition == cut.partition);
    }
}

/// Whether the next turn of the hub has work here, because a commit of this turn lets the cleaning go on.
pub(crate) fn has_work(hub: &Hub) -> bool {
    cleaning::is_ready(hub) && !hub.groups.is_reshaping()
}

/// Appends an empty entry behind the last records of quiet logs. Otherwise these would count as young as the next record.
fn mark_quiet_logs(hub: &mut Hub) {
    let Hub { groups, maintenance, clock, serving: Some(serving), .. } = hub else { return };
    let now = Stamp::new(clock.now().group);
    for &partition in maintenance.retention.partitions.keys() {
        let group = partition.group();
        if groups.leads(group)
            && serving.proposals.pending(group) == 0
            && groups.engine.awaits_mark(group, now)
        {
            serving.proposals.push_command(partition, CommandKind::Settle(Settle {}), OnCommit::Nothing);
        }
    }
}

/// Gives the led partitions their limits for the nodes that are short of room.
fn update_rooms(hub: &mut Hub) {
    let Hub { groups, peers, maintenance, .. } = hub;
    let others = peers.connected_nodes().filter_map(|node| Some((node, peers.node_figures(node)?.shortage?)));
    let own = maintenance.shortage.map(|shortage| (groups.node, shortage));
    let shortages: BTreeMap<_, _> = others.chain(own).collect();
    let mut rooms = Vec::new();
    if !shortages.is_empty() {
        let load = |partition: Partition| PartitionLoad {
            members: groups.members(partition.group()),
            log_bytes: groups.retention[partition.index()].log_bytes,
            used: groups.retention[partition.index()].owed.room,
        };
        rooms = divide_room(&groups.route.all_partitions().map(load).collect::<Vec<_>>(), &shortages);
    }
    for (partition, led) in &mut maintenance.retention.partitions {
        led.room = rooms.get(partition.index()).copied().flatten();
        if led.room.is_none() {
            // It would be outdated at the next shortage.
            groups.retention[partition.index()].owed.room = None;
        }
    }
}

/// Renews the figures of a led partition that need no round.
fn update_figures(groups: &mut Groups, partition: Partition, hard_bytes: u64) {
    let bundles = &groups.machines.partitions[partition.index()].bundles;
    let report = &mut groups.retention[partition.index()];
    let is_first = std::mem::replace(&mut report.hard_bytes, hard_bytes) == 0;
    if is_first {
        // Until the first round, all that was kept counts as owed.
        report.owed.kept_bytes = bundles.ranges_from(0).map(|range| range.bytes).sum();
        report.owed.bytes = report.owed.kept_bytes;
    }
    report.log_bytes = groups.engine.status(partition.group()).map_or(0, |status| status.log_bytes);
    report.kept_messages = bundles.ranges_from(0).map(|range| range.messages).sum();
    let cleaned = &groups.leaders.shared().cleaned[partition.index()];
    report.counted_below = cleaned.counted_below();
    report.history_start = cleaned.history_start();
    let letters = groups.machines.partitions[partition.index()].dead_letters.counts();
    report.dead_letters = letters.map(|(source, count)| (source.to_owned(), count)).collect();
}

/// Proposes new starts of some logs. A session loses records by that only where the log cannot be cleaned.
fn propose_log_starts(hub: &mut Hub, is_chosen: impl Fn(Partition) -> bool) {
    let Hub { groups, peers, maintenance, clock, workers, integrations, serving: Some(serving), .. } = hub
    else {
        return;
    };
    let now = clock.now();
    let view = StorageView::new(groups, peers, &maintenance.space, &maintenance.limits, now.group);
    let Retention { partitions, losses, .. } = &mut maintenance.retention;
    for (&partition, led) in partitions.iter_mut().filter(|(partition, _)| is_chosen(**partition)) {
        if groups.leaders.leads_in(partition.group()) != Some(led.term) {
            continue;
        }
        let targets = view.targets(partition, led.room);
        groups.leaders.shared().cleaned[partition.index()].history_ended(targets.soft.max(targets.first));
        let floors = with_dead_letters(led.floor.floors(groups.route.session_groups()), partition, groups);
        let index = groups.bundles(partition);
        let searched = workers.kafka.is_some().then_some(partition);
        match led.next_cut(now.monotonic, targets, floors, index, searched) {
            Some(NextCut::Propose(cut, last_offsets)) => {
                if !last_offsets.is_empty() {
                    let views = integrations.views.values().map(|view| view.created).collect();
                    let note = CommandKind::NoteRemovals(NoteRemovals { last_offsets, views });
                    serving.proposals.push_command(partition, note, OnCommit::Nothing);
                }
                losses.announce_uncleaned(partition, cut.lost, index, now.group);
                serving.proposals.push(
                    partition.group(),
                    Body::LogStart(Offset::new(cut.start)),
                    OnCommit::Nothing,
                );
            }
            Some(NextCut::Search(planned)) => workers.send_to_kafka(KafkaEvent::FindRemovals(planned)),
            None => {}
        }
    }
}
