//! The hub: the thread that owns the log engine and the replicated state machines.
//!
//! A turn handles the requests of the workers and the messages of other nodes, packs the requests into one proposal per
//! group, hands one write for all groups to the log writer, applies committed entries, and sends the results to the
//! workers in batches. The hub uses no sockets, and waits for the disk only in rare operations such as the move of a replica.
//!
//! Invariant: a `Settled`, `Attached` or `OpCommitted` is sent only after its entry is committed, which the engine
//! reports only after a majority has synced it.

mod open;
mod idle;
mod requests;
mod append;
mod committed;
mod clock_jumps;
mod replication;
mod query_kinds;
mod queries;
mod delayed;
mod kafka;
mod storage;
mod access;
mod integrations;
mod membership;
mod serving;
mod shared;
mod sessions;
mod credentials;
mod delivery;
mod proposals;
mod peers;
mod groups;
mod worker_queues;
mod commit_interval;
mod adaptive_interval;
mod lockstep;
mod stop_phase;

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use holdfast_log::{GroupId, LogWrite, Refusal};
use holdfast_node_base::message::PathMasks;
use holdfast_node_base::metrics::{set_commit_interval, set_retained_index_bytes};
use holdfast_node_base::routing::META;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::{Event, Qos0Batch, Request};
use holdfast_node_state::meta::{HIBERNATION_LEVEL, MetaKind};
use holdfast_node_state::session::op::{Detach, Kind};
use holdfast_node_state::session::record::Owner;
use holdfast_node_time::HubClock;

use access::control::AccessControl;
use delivery::feeds::{self, PartitionFeeds};
use delivery::fetches::Fetches;
use delivery::retained_reads::RetainedReads;
use delivery::sys_topics::SysTopicsPublisher;
use delivery::{barriers, fetches};
use groups::table::Groups;
use idle::IdleTimer;
use integrations::Integrations;
use kafka::KafkaRelay;
use lockstep::Lockstep;
use membership::lease::BootLease;
use membership::members::ClusterNodes;
use membership::{leadership, lease_renewal, replicas};
use peers::link::Peers;
use proposals::on_commit::{OnApplied, OnCommit};
use proposals::results;
use queries::cluster_view::ClusterView;
use queries::node_questions::NodeQuestions;
use queries::{gauges, list};
use replication::Replication;
use serving::Serving;
use sessions::session_limit::{self, NewSessions};
use sessions::{takeover_driver, watermarks};
use shared::exchange::ShareExchange;
use shared::orphans;
use stop_phase::StopPhase;
use storage::maintenance::{Maintenance, MaintenanceAction, propose_expired};
use storage::{log_writer, retention};
use worker_queues::WorkerQueues;

pub use groups::error::HubError;
pub use membership::placement::PlacementSettings;
pub use open::{HubConfig, OpenError, OpenedHub, open};
pub use peers::link::NonMemberAnswer;
pub use peers::peer_message::is_node_heartbeat;
pub use storage::disk_space::StorageLimits;

/// Time after which an idle hub begins a turn.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// Rounds of proposing and applying in one turn. The progress of one group may lead to proposals for others.
const ROUNDS_MAX: usize = 64;
/// Time that the rounds after the first may take.
const ROUNDS_TIME_MAX: Duration = Duration::from_millis(5);

/// The hub of one node.
pub struct Hub {
    groups: Groups,
    peers: Peers,
    workers: WorkerQueues,
    clock: HubClock,
    lease: BootLease,
    /// State under the current boot epoch; `None` without one.
    serving: Option<Serving>,
    nodes: ClusterNodes,
    feeds: PartitionFeeds,
    shares: ShareExchange,
    maintenance: Maintenance,
    sys_topics: SysTopicsPublisher,
    access: AccessControl,
    /// Queries for lists, of which each turn answers one.
    lists: VecDeque<Query>,
    stop: StopPhase,
    /// The main thread, while it waits for the hand-over before it ends the workers.
    hand_over_reply: Option<mpsc::Sender<()>>,
    node_questions: NodeQuestions,
    kafka: KafkaRelay,
    /// Reads of the log that pass between the reader threads of two nodes.
    fetches: Fetches,
    retained_reads: RetainedReads,
    retained_scans: delivery::retained::ScanQueue,
    releases: delayed::Releases,
    integrations: Integrations,
    new_sessions: NewSessions,
    lockstep: Lockstep,
    /// What the other threads of this node read without a message.
    shared: Arc<SharedState>,
}

impl Hub {
    /// Number of this node.
    pub fn node(&self) -> u64 {
        self.groups.node.get()
    }

    /// Whether this node serves clients.
    pub fn serving(&self) -> bool {
        self.lease.serving()
    }

    /// Monotonic time at which the next renewal of the lease is due.
    #[doc(hidden)]
    pub fn renewal_due_at(&self) -> Duration {
        self.lease.renew_at
    }

    /// The current boot epoch.
    fn boot(&self) -> Option<u64> {
        self.serving.as_ref().map(|serving| serving.boot)
    }

    /// Whether the owner is a connection of this node and boot.
    fn is_of_this_boot(&self, owner: Owner) -> bool {
        owner.node == self.node() && self.boot() == Some(owner.boot)
    }

    fn view(&self) -> ClusterView<'_> {
        ClusterView {
            groups: &self.groups,
            shared: &self.shared,
            peers: &self.peers,
            nodes: &self.nodes,
            lease: &self.lease,
            serving: self.serving.as_ref(),
            stopping: self.stop.is_leaving(),
            maintenance: &self.maintenance,
            now: self.clock.now(),
            is_time_settled: self.clock.is_settled(),
            wide_filters: self.feeds.local.wide_len(),
        }
    }

    /// Proposes an operation for a session group. It is dropped if this node has no boot epoch.
    fn push_op(&mut self, group: GroupId, op: Kind, on_applied: OnApplied) {
        if let Some(serving) = &mut self.serving {
            serving.proposals.push_op(group, op, on_applied);
        }
    }

    /// Takes QoS 0 messages. `worker` is their sender, if it has left the delivery on this node to the hub.
    fn route_qos0(&mut self, batch: Qos0Batch, worker: Option<u32>) {
        let (batch, now) = (feeds::rounds::RoundBatch { batch, worker }, self.clock.monotonic());
        let proposals = self.serving.as_mut().map(|serving| &mut serving.proposals);
        feeds::rounds::add_to_round(&mut self.feeds, proposals, &self.groups, batch, now);
    }

    /// Proposes the end of a connection whose will depends on `paths`.
    fn propose_detach(&mut self, detach: Detach, paths: PathMasks) {
        let now = self.clock.now();
        if let Some(serving) = &mut self.serving {
            feeds::rounds::propose_detach(&mut serving.proposals, &self.groups, detach, paths, now);
        }
    }

    /// Runs until [`Request::Stop`].
    ///
    /// # Errors
    /// [`HubError`] if the disk failed, an entry cannot be applied, or this node was removed. The caller ends the
    /// process.
    pub fn run(self) -> Result<(), HubError> {
        self.run_observed(|| ())
    }

    /// As [`Hub::run`], and calls `turned` after each turn.
    #[doc(hidden)]
    pub fn run_observed(mut self, turned: fn()) -> Result<(), HubError> {
        let mut requests = Vec::new();
        if self.maintenance.flush_on_thread {
            log_writer::spawn(self.detach_writes(), self.workers.inbox())?;
        }
        let mut idle = IdleTimer::default();
        while self.stop != StopPhase::Stopping {
            idle.wait(&mut self, &mut requests);
            self.turn(&mut requests)?;
            turned();
        }
        leadership::hand_over_leaders(&mut self)?;
        self.flush_before_exit()
    }

    /// From now on the caller runs the writes of the log, and answers each with [`Request::Written`].
    #[doc(hidden)]
    pub fn detach_writes(&mut self) -> mpsc::Receiver<LogWrite> {
        let (writer, writes) = mpsc::channel();
        self.groups.writer = Some(writer);
        writes
    }

    /// Lets the commit interval follow the load, up to [`HubConfig::commit_interval`].
    #[doc(hidden)]
    pub fn adapt_commit_interval(&mut self) {
        self.workers.interval.make_adaptive(&mut self.lockstep);
        set_commit_interval(self.workers.interval.length());
    }

    /// Lets a sweep change so few sessions that a simulation needs several.
    #[doc(hidden)]
    pub fn set_sweep_step(&mut self, sessions: u32) {
        self.maintenance.sweep_step = sessions;
    }

    /// Entries that the replicas of this node have applied, and queries that it has begun since its start.
    #[doc(hidden)]
    pub fn entries_and_queries(&self) -> (u64, u64) {
        (self.groups.statuses().map(|status| status.applied.get()).sum(), self.peers.queries.sent.started)
    }

    /// Time until the next turn, if nothing arrives.
    #[doc(hidden)]
    pub fn timeout(&self) -> Duration {
        let (now, interval) = (self.clock.monotonic(), &self.workers.interval);
        let events = self.serving.as_ref().and_then(|serving| serving.outbox.events_due_at());
        let barriers = self.serving.as_ref().and_then(|serving| serving.barriers.due_at());
        let timeout = events
            .into_iter()
            .chain(barriers)
            .chain(self.lockstep.due_at(now))
            .min()
            .map_or(TICK, |due| due.saturating_sub(now).min(TICK));
        if interval.is_empty() { timeout } else { timeout.min(interval.left(now)) }
    }

    /// Handles a batch of requests. Without requests it does what is due by the clock.
    ///
    /// # Errors
    /// As [`Hub::run`].
    pub fn turn(&mut self, requests: &mut Vec<Request>) -> Result<(), HubError> {
        let start = self.clock.monotonic();
        clock_jumps::follow_clocks(&mut self.clock, &self.groups, self.serving.as_mut());
        let has_lease = self.lease.serving() && !self.lease.is_over(start);
        self.peers.check_lineages(&mut self.groups, start, has_lease)?;
        self.receive_from_peers()?;
        // After a pause of the process, no request may be answered under the old lease.
        self.check_lease();
        self.workers.limit_turn(requests, self.stop == StopPhase::Stopping);
        delivery::retained::continue_scans(self);
        self.handle_requests(requests)?;
        feeds::send_unlogged(self);
        barriers::start_requested(self);
        if let Some(serving) = &mut self.serving {
            serving.outbox.start_events(start, &self.groups, &mut serving.proposals);
        }
        fetches::advance(self);
        if self.groups.meta().level() >= HIBERNATION_LEVEL {
            self.groups.engine.allow_hibernation();
        }
        self.groups.engine.set_bulk_arriving(!self.peers.bulk_senders().is_empty());
        self.groups.engine.tick(self.clock.monotonic());
        lease_renewal::advance_lease(self);
        self.run_maintenance()?;
        if self.peers.is_status_due(self.clock.monotonic()) {
            self.send_status();
            leadership::forget_absent_leaders(self);
        }
        self.sys_topics.publish_if_due(self.clock.now(), &self.groups, &mut self.workers);
        replicas::advance(self)?;
        self.propose_feature_level();
        for (group, role) in self.groups.resolved_leaders() {
            self.role_changed(group, role);
        }
        leadership::continue_hand_over(self);
        leadership::balance_leaders(self);
        takeover_driver::tick(self);
        credentials::advance(self);
        query_kinds::advance(self);
        self.run_until_idle()?;
        self.maintenance.check_index(&self.groups, &self.peers);
        leadership::announce_changes(&mut self.groups, &mut self.peers);
        feeds::send_batches(self);
        results::send(&self.groups, &mut self.peers);
        let answered = query_kinds::answer_ready(self);

        self.finish_reads();
        watermarks::advance(self);
        integrations::advance(self);
        self.kafka.send_topology(start, &self.groups, &self.peers, &self.workers);
        self.confirm_access_changes();
        takeover_driver::flush(self);
        if let Some(serving) = &mut self.serving {
            serving.dispatchers.check_deadlines(self.clock.monotonic(), &mut self.workers);
        }
        self.shares.flush(&mut self.peers, &mut self.workers);
        self.workers.flush();
        self.peers.net().flush();
        self.lease.publish_serving();
        list::answer_next(self);
        self.node_questions.check_deadlines(self.clock.monotonic());
        session_limit::advance(self);
        query_kinds::send_queries(&self.groups, &mut self.peers, &self.clock);
        self.peers.net().flush();
        self.count_turn(start);
        // An answer may have made proposals.
        if answered || self.peers.has_local_input() || retention::has_work(self) {
            self.workers.wake_hub();
        }
        self.nodes.check_local_node(self.groups.meta(), self.serving.is_some())
    }

    /// Counts the time of the turn that began at `start`.
    fn count_turn(&mut self, start: Duration) {
        let now = self.clock.monotonic();
        self.maintenance.busy.hub += now - start;
        self.workers.interval.work.busy += now - start;
        let link = || self.peers.net().busy_time().unwrap_or_default();
        self.workers.interval.follow_load(&mut self.lockstep, now, link);
    }

    /// Proposes and applies until all that is left waits for the disk or for another node.
    fn run_until_idle(&mut self) -> Result<(), HubError> {
        let mut deadline = None;
        for round in 0..ROUNDS_MAX {
            let new = match self.propose() {
                Err(Refusal::Closed) => {
                    self.stop_serving(membership::lease::LEASE_REVOKED);
                    false
                }
                other => other.map_err(HubError::Refused)?,
            };
            if round > 0 && !new && !replication::is_busy(&self.groups, &self.lockstep) {
                return Ok(());
            }
            self.commit_and_apply()?;
            let now = self.clock.monotonic();
            if now > *deadline.get_or_insert(now + ROUNDS_TIME_MAX) {
                break;
            }
        }
        // The next turn begins at once and does the rest.
        self.workers.wake_hub();
        Ok(())
    }

    /// Sends the proposals of this turn to the leaders. Returns whether there were new ones.
    fn propose(&mut self) -> Result<bool, Refusal> {
        takeover_driver::flush(self);
        watermarks::copy_before_takeovers(self);
        // The first entries of a boot close the earlier ones, and their stamps start the expiry of sessions.
        let Some(serving) = self.serving.as_mut().filter(|_| self.clock.is_settled()) else {
            return Ok(false);
        };
        serving.proposals.send(self.clock.now(), serving.takeovers.gate(), &mut self.groups, &mut self.peers)
    }

    /// Writes the log and applies committed entries. They may lead to new proposals.
    fn commit_and_apply(&mut self) -> Result<(), HubError> {
        let mut effects = std::mem::take(&mut self.groups.effects);
        let Self { groups, peers, feeds, lockstep, maintenance, clock, .. } = self;
        let parts = Replication { groups, peers, feeds, lockstep, maintenance };
        replication::send_and_write(parts, clock, &mut effects)?;
        let start = self.clock.monotonic();
        if let Some((group, fault)) = effects.stopped.first() {
            return Err(HubError::of_replica(*group, fault));
        }
        effects.lost.drain(..).for_each(|lost| self.groups.entry_lost(lost));
        self.install_snapshots(&mut effects)?;
        let any = !effects.committed.is_empty();
        for committed in effects.committed.drain(..) {
            self.apply(&committed)?;
        }
        for (group, role) in effects.roles.drain(..) {
            self.role_changed(group, role);
            replicas::update_local(self, group);
        }
        for (group, _) in effects.members.drain(..) {
            replicas::update_local(self, group);
            if self.groups.leads(group) {
                // Other nodes open and retire their replicas by the report of the leader.
                self.peers.send_status_soon();
            }
        }
        for ready in effects.reads.drain(..) {
            self.peers.queries.received.confirmed(&ready);
            if let Some(serving) = &mut self.serving {
                serving.barriers.confirmed(&ready);
                serving.reads.ready(ready);
            }
        }
        if any {
            self.groups.latencies.apply.record(self.clock.monotonic() - start);
        }
        effects.clear();
        self.groups.effects = effects;
        Ok(())
    }

    /// Extends the lease by the renewals that count, and stops serving if it is over.
    fn check_lease(&mut self) {
        self.lease.count_renewals(|| self.groups.applied(META));
        self.lease.publish_end(self.boot(), &self.shared.liveness);
        if self.lease.is_over(self.clock.monotonic()) {
            self.stop_serving(membership::lease::LEASE_ENDED);
        }
    }

    /// Begins to serve: all earlier boots of this node are closed.
    fn start_serving(&mut self) {
        let Some(serving) = &mut self.serving else { return };
        tracing::debug!(boot = serving.boot, "this node serves");
        self.clock.start_serving();
        for group in self.groups.route.all_groups() {
            self.start_leader_duties(group);
        }
        self.groups.machines.index_publishers();
        self.access.load(self.groups.meta(), &mut self.integrations, &mut self.workers);
        self.workers.boot_changed(self.boot());
        self.send_status();
    }

    /// Ends the boot epoch: all clients are disconnected, and a new epoch is requested.
    fn stop_serving(&mut self, reason: &str) {
        if !self.lease.end() {
            return;
        }
        if let Some(ended) = self.serving.take() {
            tracing::warn!(boot = ended.boot, "this node stops serving: {reason}");
            for group in ended.dispatchers.groups() {
                self.workers.send_to_all(|| Event::DispatcherTerm(group, 0));
            }
        }
        self.new_sessions = NewSessions::default();
        self.workers.boot_changed(None);
    }

    /// Does what is due by the clock: deadlines, disk space, retention, flushes.
    fn run_maintenance(&mut self) -> Result<(), HubError> {
        let now = self.clock.now();
        if self.groups.engine.is_stalled()
            && !self.peers.is_single_node()
            && self.maintenance.syncs.note_stall(now.monotonic)
        {
            tracing::warn!("a write to the log hangs: this node transfers leadership to other nodes");
            self.peers.send_status_soon();
        }
        let mut actions = Vec::new();
        self.maintenance.run(now, &self.groups, &self.peers, &mut actions)?;
        for action in actions {
            match (action, &mut self.serving) {
                (MaintenanceAction::ProposeExpired, Some(serving)) if self.clock.is_settled() => {
                    self.groups.machines.sessions.iter_mut().for_each(|group| group.free_memory());
                    propose_expired(
                        now.group,
                        self.maintenance.sweep_step,
                        &self.groups,
                        &mut serving.proposals,
                    );
                    serving.proposals.push_delayed();
                    delayed::release_due(self, now);
                }
                (MaintenanceAction::ProposeExpired, _) => {}
                (MaintenanceAction::WakeHub, _) => self.workers.wake_hub(),
                (MaintenanceAction::CleanUp, _) => {
                    orphans::check(self);
                    self.maintenance.cut_logs(&mut self.groups)?;
                }
                (MaintenanceAction::UpdateGauges, serving) => {
                    let resent = serving.as_mut().map_or(0, |serving| serving.proposals.take_resent());
                    self.peers.traffic.resent(resent);
                    set_commit_interval(self.workers.interval.length());
                    set_retained_index_bytes(self.groups.machines.retained_memory.index_bytes());
                    self.maintenance.busy.publish(now.monotonic, self.peers.net().busy_time());
                    self.maintenance.meters.sample(
                        now.monotonic,
                        &self.groups,
                        &self.peers,
                        self.lease.serving(),
                    );
                    gauges::update_gauges(&self.view(), &self.maintenance)?;
                }
            }
        }
        retention::advance(self, now.monotonic);
        self.maintenance.check_garbage(now.monotonic, &mut self.groups);
        self.maintenance.flush_if_due(&mut self.groups, &self.workers)
    }

    /// Proposes a higher feature level when all nodes know it, if this node leads the meta group.
    fn propose_feature_level(&mut self) {
        let Some(serving) = self.serving.as_mut().filter(|_| self.groups.leads(META)) else { return };
        let level = self.nodes.local.level.proposal(self.clock.monotonic(), self.groups.meta());
        if let Some(level) = level {
            serving.proposals.push_meta(MetaKind::RaiseLevel(level), OnCommit::Nothing);
        }
    }

    /// Syncs and flushes everything before the process ends.
    fn flush_before_exit(mut self) -> Result<(), HubError> {
        let mut requests = Vec::new();
        self.groups.writer = None;
        self.workers.inbox().take(&mut requests);
        // No publish may stay behind in the commit interval.
        requests.push(Request::Stop);
        self.turn(&mut requests)?;
        // The store must not close while another thread uses it.
        while self.maintenance.is_flushing() {
            self.workers.wait(self.clock.monotonic(), TICK, &mut requests);
            self.turn(&mut requests)?;
        }
        Ok(self.groups.engine.flush_state()?)
    }
}
