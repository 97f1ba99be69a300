//! Feeds: how the messages of each partition reach the workers of this node, and those of the partitions that it leads
//! reach other nodes.
//!
//! ```text
//! local partition:   own replica -- whole entries --> workers
//! other partition:   leader -- records that match this node's interest, with offsets --> hub --> workers
//! QoS 0:             leader -- messages that match this node's interest --> hub --> workers
//! ```
//!
//! A QoS 0 message waits for the records that its leader has fed before it, so it does not overtake a retained one.
//! With a local replica it waits only for retained QoS 0 records, and is delivered without them if the replica lags too far.

pub(crate) mod rounds;
pub(crate) mod path_progress;
pub(crate) mod pausing;

use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::Lane;
use holdfast_log::{Entry, GroupId, NodeId, Offset};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::records;
use holdfast_node_base::message::{Path, Via};
use holdfast_node_base::metrics::{Direction, Dropped};
use holdfast_node_base::routing::{Cover, Partition, Routing};
use holdfast_node_channel::shared_state::{SharedState, Unwanted};
use holdfast_node_channel::{FilterChange, Qos0Batch};
use holdfast_node_feed::message::{
    ChangeKind, FeedBatch, FeedBatches, FeedMessage, FeedMessageKind, InterestUpdate,
};
use holdfast_node_feed::{
    FeedSink, FeedSources, LocalInterest, PartitionLeader, PartitionLogs, RemoteInterest,
};

use super::pauses::{PauseRequests, PausedGroups};
use super::qos0::{Qos0Exchange, count_dropped};
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::{self, PeerMessageKind};
use crate::stop_phase::StopPhase;
use crate::worker_queues::WorkerQueues;

/// Interval between two checks of the sources of all partitions. A replica may have been added or removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of one read of the log.
const READ_BYTES: u64 = 256 * 1024;
/// Changes of interest after which a turn applies no further message.
const TURN_CHANGES_MAX: usize = 4_096;

/// Interest, feeds and QoS 0 messages of one node, in both directions.
#[derive(Debug)]
pub(crate) struct PartitionFeeds {
    /// Filters of this node's sessions.
    pub(crate) local: LocalInterest,
    /// Filters that were reported to this node.
    remote: RemoteInterest,
    /// Messages about them that wait for a later turn, and the changes that this one has applied.
    updates: VecDeque<(NodeId, InterestUpdate)>,
    turn_changes: usize,
    /// By partition.
    pub(crate) sinks: Vec<FeedSink>,
    sources: FeedSources,
    qos0: Qos0Exchange,
    round: Vec<rounds::RoundBatch>,
    paths: path_progress::PathProgress,
    pub(crate) paused: PausedGroups,
    pause_requests: PauseRequests,
    /// Partitions whose leader or source may have to change.
    changed: BTreeSet<Partition>,
    /// Time at which all partitions count as changed.
    check_at: Duration,
}

impl PartitionFeeds {
    /// `seed` differs for each process.
    pub(crate) fn new(route: Routing, seed: u64, shared: Arc<SharedState>) -> Self {
        // The multiplication separates the versions of processes whose seeds are close.
        let version = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        // The feed of a sealed partition stays closed, and the tails of the workers stand at its end.
        let sink =
            |partition| FeedSink::at(partition, route.sealed_end(partition).unwrap_or(route.first_offset()));
        Self {
            local: LocalInterest::new(route.partitions(), version),
            remote: RemoteInterest::new(seed),
            updates: VecDeque::new(),
            turn_changes: 0,
            sinks: route.all_partitions().map(sink).collect(),
            sources: FeedSources::default(),
            qos0: Qos0Exchange::new(shared),
            round: Vec::new(),
            paths: path_progress::PathProgress::default(),
            paused: PausedGroups::default(),
            pause_requests: PauseRequests::default(),
            changed: BTreeSet::new(),
            check_at: Duration::ZERO,
        }
    }

    /// The next offset of each partition for the workers.
    pub(crate) fn next_offsets(&self) -> impl Iterator<Item = u64> {
        self.sinks.iter().map(FeedSink::next)
    }

    /// Adds and removes filters of a worker.
    pub(crate) fn change_filters(&mut self, changes: Vec<FilterChange>, route: Routing) {
        for change in changes {
            let cover = change.partition.map_or_else(|| route.covers(&change.filter), Cover::One);
            if !self.local.change(change, cover) {
                continue;
            }
            if let Cover::One(partition) = cover {
                self.changed.insert(partition);
            } else {
                self.check_at = Duration::ZERO;
            }
        }
    }

    /// Notes that the leader of a group or this node's replica of it has changed.
    pub(crate) fn group_changed(&mut self, group: GroupId) {
        self.changed.extend(Partition::of_group(group));
        self.qos0.leaders_changed();
    }

    /// Starts again with a node whose connection has begun or ended.
    pub(crate) fn set_connected(&mut self, node: NodeId, connected: bool, groups: &Groups) {
        self.local.remove_peer(node);
        self.updates.retain(|(from, _)| *from != node);
        self.remote.set_connected(node, connected);
        self.sinks.iter_mut().for_each(|sink| sink.remove_node(node));
        self.sources.remove_node(node);
        self.check_at = Duration::ZERO;
        self.publish_unwanted(groups.route.open_partitions(), groups);
    }

    /// Passes an entry of this node's replica to the workers and to the feeds of other nodes.
    pub(crate) fn entry_applied(
        &mut self,
        partition: Partition,
        entry: &Arc<Entry>,
        workers: &mut WorkerQueues,
    ) {
        let sink = &mut self.sinks[partition.index()];
        if sink.accept_entry(entry) {
            workers.send_entry(partition, entry);
            self.qos0.release(partition, |after| sink.expects_records_below(after), workers);
        }
        self.sources.entry_applied(partition, entry, &mut self.remote);
    }

    /// Whether a filter of a node matches a record of an entry, or its filters are not known in the term of the entry.
    pub(crate) fn may_want(&mut self, node: NodeId, partition: Partition, entry: &Entry) -> bool {
        !self.remote.is_complete(node, partition, entry.term.get())
            || records(&entry.payload)
                .any(|record| self.remote.interested_nodes(partition, record.topic).contains(&node))
    }

    /// Lets the feed to a node report its offset in this turn: a subscription waits for it.
    pub(crate) fn report_soon(&mut self, partition: Partition, node: NodeId) {
        self.sources.report_soon(partition, node);
    }

    fn forward_to_interested(
        &mut self,
        sender: NodeId,
        batch: &Qos0Batch,
        groups: &Groups,
        peers: &mut Peers,
    ) {
        let Qos0Batch { partition, lead, stamp, .. } = *batch;
        for selected in self.remote.select(partition, lead.term(), &batch.bytes) {
            let after = self.qos0_after(partition, selected.node, groups);
            let terms = self.qos0.terms_for(selected.node, &batch.terms, &groups.leaders);
            let routed = peer_message::Qos0Batch::new(partition, lead, selected.count, selected.records);
            self.qos0.forward(
                selected.node,
                peer_message::Qos0Batch {
                    stamp,
                    terms,
                    after,
                    dependencies: batch.order.dependencies.clone(),
                    sender: sender.get(),
                    ..routed
                },
                peers,
            );
        }
    }

    /// The offset that a node has to reach before it delivers the QoS 0 messages that are routed now.
    fn qos0_after(&self, partition: Partition, node: NodeId, groups: &Groups) -> u64 {
        let (end, state) = (groups.end(partition), &groups.machines.partitions[partition.index()]);
        self.sources.matches_below(partition, node, end).or(state.retained_qos0_end()).unwrap_or(end)
    }

    fn apply_updates(&mut self, groups: &Groups) {
        while self.turn_changes < TURN_CHANGES_MAX
            && let Some((from, update)) = self.updates.pop_front()
        {
            self.turn_changes += update.changes.len();
            self.receive_update(from, update, groups);
        }
    }

    fn receive_update(&mut self, from: NodeId, update: InterestUpdate, groups: &Groups) {
        let mut changed = BTreeSet::new();
        let mut wide_addition = None;
        for change in update.changes {
            let partition = change.partition.and_then(|number| groups.route.numbered(number));
            let Some(kind) = change.kind.filter(|_| partition.is_some() == change.partition.is_some()) else {
                continue;
            };
            if !self.remote.apply(from, partition, &kind) {
                continue;
            }
            changed.insert(partition);
            if partition.is_none() && matches!(kind, ChangeKind::Add(_) | ChangeKind::Remove(_)) {
                // Each of these would visit all feeds, and one visit has the same effect.
                wide_addition =
                    Some(kind).filter(|kind| matches!(kind, ChangeKind::Add(_))).or(wide_addition);
            } else {
                self.sources.apply(from, partition, &kind, groups);
            }
        }
        if let Some(kind) = wide_addition {
            self.sources.apply(from, None, &kind, groups);
        }
        if let Some(version) = update.version {
            self.remote.set_version(from, version);
        }
        if changed.contains(&None) {
            self.publish_unwanted(groups.route.open_partitions(), groups);
        } else {
            self.publish_unwanted(changed.into_iter().flatten(), groups);
        }
    }

    /// Tells the workers which QoS 0 messages they need not pass to the hub.
    fn publish_unwanted(&self, partitions: impl Iterator<Item = Partition>, groups: &Groups) {
        let otherwise = if self.remote.has_peers() { Unwanted::Never } else { Unwanted::Always };
        for partition in partitions {
            let unwanted = self.remote.unwanted_term(partition).map_or(otherwise, Unwanted::InTerm);
            groups.leaders.shared().set_unwanted(partition, unwanted);
        }
    }

    fn receive_batches(&mut self, from: NodeId, batches: Vec<FeedBatch>, workers: &mut WorkerQueues) {
        for batch in batches {
            let Some(sink) = self.sinks.get_mut(batch.partition as usize) else { continue };
            let Some(records) = sink.accept_batch(from, batch, &self.local) else { continue };
            let partition = records.partition;
            self.paths.feed_passed(partition, &records.passed);
            workers.send_selected(records);
            self.qos0.release(partition, |after| sink.expects_records_below(after), workers);
        }
    }

    /// Chooses the node that gets the filters of a partition, and the source of its records.
    fn choose_source(
        &mut self,
        partition: Partition,
        groups: &Groups,
        peers: &Peers,
        workers: &mut WorkerQueues,
    ) {
        if groups.route.is_sealed(partition.get()) {
            return;
        }
        let (group, sink) = (partition.group(), &mut self.sinks[partition.index()]);
        let is_local = groups.is_local(group);
        // During an election the former leader keeps the filters: it may win again.
        if let Some(node) = groups.leaders.leader(group) {
            let leader = PartitionLeader { node, term: groups.leaders.lead(group).term() };
            let gets_filters = if node == groups.node { !is_local } else { peers.is_up(node) };
            self.local.set_leader(partition, gets_filters.then_some(leader));
        }
        if !is_local {
            sink.follow_leader(&mut self.local);
        } else if let Some(gap) = sink.follow_replica(groups.end(partition), &mut self.local) {
            workers.send_selected(gap);
        }
        self.qos0.release(partition, |after| sink.expects_records_below(after), workers);
    }
}

impl PartitionLogs for Groups {
    fn end(&self, partition: Partition) -> u64 {
        self.machines.next_offsets[partition.index()]
    }

    fn read(&self, partition: Partition, from: u64) -> Vec<Arc<Entry>> {
        // The log reader handles truncation and damage, when the sessions read what the feed has skipped.
        self.reader.read(partition.group(), Offset::new(from), READ_BYTES).unwrap_or_default()
    }
}

/// Handles a message of a node, which may be this one.
pub(crate) fn receive(
    groups: &mut Groups,
    workers: &mut WorkerQueues,
    feeds: &mut PartitionFeeds,
    (from, message): (NodeId, FeedMessage),
    now: Duration,
) {
    match message.kind {
        Some(FeedMessageKind::Update(update)) => {
            feeds.updates.push_back((from, update));
            feeds.apply_updates(groups);
        }
        Some(FeedMessageKind::Acknowledged(version)) => feeds.local.acknowledged(from, version),
        Some(FeedMessageKind::Batches(frame)) => feeds.receive_batches(from, frame.batches, workers),
        Some(FeedMessageKind::Await(frame)) => {
            path_progress::receive_questions(feeds, groups, from, &frame.marks, now)
        }
        Some(FeedMessageKind::Applied(frame)) => {
            path_progress::receive_answers(feeds, groups, workers, &frame.marks)
        }
        Some(FeedMessageKind::Pause(request)) => {
            feeds.paused.pause(from, request.number, pausing::known_terms(request.terms, groups.route), now)
        }
        Some(FeedMessageKind::Paused(number)) => feeds.pause_requests.answered(from, number),
        Some(FeedMessageKind::Resume(successors)) => {
            for (group, term) in pausing::known_terms(successors.terms, groups.route) {
                feeds.paused.resume(group, term);
            }
        }
        None => {}
    }
}

/// Delivers QoS 0 messages of another node to the workers. Those for this node as leader also go to other nodes.
pub(crate) fn receive_qos0(hub: &mut Hub, from: NodeId, frame: peer_message::Qos0Batches) {
    let Hub { feeds, groups, peers, workers, clock, .. } = hub;
    let now = clock.now();
    let is_awaited = frame.batches.iter().any(|batch| !batch.dependencies.is_empty());
    for batch in frame.batches {
        peers.traffic.forwarded(Direction::In, batch.count);
        if feeds.paths.is_overtaken(Path { sender: batch.sender, via: Via::Router(from.get()) }) {
            count_dropped(groups.leaders.shared(), Dropped::LeaderMoved, batch.count);
            continue;
        }
        let Some(partition) = groups.route.numbered(batch.partition) else {
            tracing::warn!(%from, "dropped a QoS 0 batch for unknown partition {}", batch.partition);
            continue;
        };
        let mut after = batch.after;
        let Some(batch) = feeds.qos0.accept(partition, batch, now.group, groups) else { continue };
        if batch.lead.is_local() {
            after = feeds.qos0_after(partition, groups.node, groups);
            feeds.forward_to_interested(from, &batch, groups, peers);
        }
        let sink = &feeds.sinks[partition.index()];
        if sink.follows_replica() && !feeds.qos0.may_wait_for_replica() {
            feeds.qos0.release(partition, |_| false, workers);
            feeds.qos0.deliver(&batch, workers);
        } else if sink.expects_records_below(after) || feeds.qos0.is_waiting(partition) {
            feeds.qos0.defer(batch, after, now.monotonic);
        } else {
            feeds.qos0.deliver(&batch, workers);
        }
    }
    for (path, point) in frame.marks.iter().filter_map(|mark| Some((mark.path()?, mark.point()))) {
        if path.via == Via::Router(groups.node.get()) {
            feeds.qos0.mark_forwards(path, point);
        }
        feeds.paths.round_ended(path, point, feeds.qos0.deferred_count(), is_awaited);
    }
}

/// Sends the QoS 0 messages of this turn. They wait for no commit.
pub(crate) fn route_qos0(hub: &mut Hub) {
    let Hub { feeds, groups, peers, workers, clock, serving, .. } = hub;
    let mut proposals = serving.as_mut().map(|serving| &mut serving.proposals);
    if let Some(proposals) = proposals.as_mut().filter(|_| !feeds.round.is_empty()) {
        rounds::add_dependencies(&mut feeds.round, proposals, clock.now());
    }
    rounds::finish(feeds, proposals, groups, peers, workers);
    feeds.qos0.flush(peers);
}

/// Applies the filters of other nodes, chooses the sources of the feeds, and reports the filters of this node.
pub(crate) fn exchange_interest(hub: &mut Hub) {
    let Hub { feeds, groups, peers, workers, clock, .. } = hub;
    let now = clock.monotonic();
    feeds.apply_updates(groups);
    feeds.turn_changes = 0;
    if feeds.remote.remove_cleared() || !feeds.updates.is_empty() {
        workers.wake_hub();
    }
    if now >= feeds.check_at {
        feeds.check_at = now + CHECK_INTERVAL;
        feeds.qos0.expire(now, |partition| feeds.sinks[partition.index()].follows_replica(), workers);
        feeds.changed.extend(groups.route.open_partitions());
    }
    feeds.local.keeps_former_leaders = Fault::AcceptFormerFeed.is_in(groups.fault);
    feeds.sources.fault = groups.fault;
    while let Some(partition) = feeds.changed.pop_first() {
        feeds.choose_source(partition, groups, peers, workers);
    }
    feeds
        .remote
        .acknowledge(|node, version| send(peers, node, Lane::Rpc, FeedMessageKind::Acknowledged(version)));
    if feeds.local.send(|node, update| send(peers, node, Lane::Rpc, FeedMessageKind::Update(update))) {
        workers.wake_hub();
    }
}

/// Sends the records of this turn. The workers of this node get theirs before any publisher here is answered.
pub(crate) fn send_batches(hub: &mut Hub) {
    let Hub { feeds, groups, peers, workers, clock, serving, stop, .. } = hub;
    let (now, mut own) = (clock.monotonic(), Vec::new());
    if Fault::AcceptFormerFeed.is_in(groups.fault) {
        // The fault shows when a report of a former leader overtakes the records of the present one.
        feeds.sources.schedule_reports(0, &*groups);
    }
    let has_more = feeds.sources.catch_up(now, &mut feeds.remote, &*groups);
    let got_room = feeds.sources.send(now, |node, batches| {
        if node == groups.node {
            own.extend(batches);
            return true;
        }
        send(peers, node, Lane::Feed, FeedMessageKind::Batches(FeedBatches { batches }))
    });
    feeds.receive_batches(groups.node, own, workers);
    if has_more || got_room || !feeds.changed.is_empty() {
        workers.wake_hub();
    }
    if !feeds.paths.is_idle() {
        path_progress::answer_nodes(feeds, groups, peers, now);
        path_progress::answer_workers(feeds, groups, peers, workers, now);
        path_progress::ask_nodes(feeds, groups, peers, now);
    }
    if !feeds.paused.is_idle() {
        // The workers end before the hub hands its last leaders over.
        feeds.paused.set_workers(if *stop == StopPhase::Stopping { 0 } else { workers.len() });
        let dispatches =
            |group, term| serving.as_ref().is_some_and(|serving| serving.dispatchers.is_ready(group, term));
        pausing::resume_own_groups(feeds, groups, peers, dispatches);
        pausing::update_workers(feeds, groups, peers, workers, now);
    }
    if feeds.pause_requests.is_open() {
        pausing::continue_request(feeds, groups, peers, workers, now);
    }
}

fn send(peers: &mut Peers, to: NodeId, lane: Lane, kind: FeedMessageKind) -> bool {
    peers.send_on(to, lane, PeerMessageKind::Feed(FeedMessage { kind: Some(kind) })).is_ok()
}
