//! The hub: the thread that owns the log engine and the replicated state machines.
//!
//! A turn handles the requests of the workers and the messages of other nodes, packs the requests into one proposal per
//! group, hands one write for all groups to the log writer, applies committed entries, and sends the results to the
//! workers in batches; `turn.rs` has the order. The hub uses no sockets, and waits for the disk only in rare operations such as the move of a replica.
//!
//! Invariant: a `Settled`, `Attached` or `OpCommitted` is sent only after its entry is committed, which the engine
//! reports only after a majority has synced it.

mod open;
mod idle;
mod turn;
mod requests;
mod append;
mod committed;
mod clock_jumps;
mod replication;
mod query_kinds;
mod reshape;
mod queries;
mod delayed;
mod dead_letters;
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
mod agenda;
mod peers;
mod groups;
mod worker_queues;
mod wakeups;
mod rounds;
mod stop_phase;

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use holdfast_log::{GroupId, LogWrite};
use holdfast_node_base::message::PathMasks;
use holdfast_node_base::metrics::set_commit_interval;
use holdfast_node_base::routing::META;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{Event, Qos0Batch, Request};
use holdfast_node_state::session::op::{Detach, Kind};
use holdfast_node_state::session::record::Owner;
use holdfast_node_time::HubClock;

use access::control::AccessControl;
use agenda::Agenda;
use delivery::feeds::{self, PartitionFeeds};
use delivery::fetches::Fetches;
use delivery::retained_reads::RetainedReads;
use delivery::sys_topics::SysTopicsPublisher;
use groups::table::Groups;
use idle::IdleTimer;
use integrations::Integrations;
use kafka::KafkaRelay;
use membership::leadership;
use membership::lease::BootLease;
use membership::members::ClusterNodes;
use peers::link::Peers;
use proposals::on_commit::OnApplied;
use queries::cluster_view::ClusterView;
use queries::node_questions::NodeQuestions;
use serving::Serving;
use sessions::session_limit::NewSessions;
use shared::exchange::ShareExchange;
use stop_phase::StopPhase;
use storage::log_writer;
use storage::maintenance::Maintenance;
use worker_queues::WorkerQueues;

pub use groups::error::HubError;
pub use membership::placement::PlacementSettings;
pub use open::{HubConfig, OpenError, OpenedHub, open};
pub use peers::link::NonMemberAnswer;
pub use peers::peer_message::is_node_heartbeat;
pub use storage::disk_space::StorageLimits;

/// Time after which an idle hub begins a turn.
pub(crate) const TICK: Duration = Duration::from_millis(50);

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
    dead_letters: dead_letters::DeadLetters,
    integrations: Integrations,
    new_sessions: NewSessions,
    reshape: reshape::Reshape,
    agenda: Agenda,
    /// What the other threads of this node read without a message.
    shared: Arc<SharedState>,
}

impl Hub {
    /// Settles group time, if the node has heard enough.
    fn settle_clock(&mut self) {
        let meta = self.groups.meta();
        let has_recovered = self.shared.recovered_at.load(std::sync::atomic::Ordering::Acquire) > 0;
        self.clock.settle(meta.count(), has_recovered || self.nodes.is_recovering(meta));
    }

    /// Number of this node.
    pub fn node(&self) -> u64 {
        self.groups.node.get()
    }

    /// Whether this node serves clients.
    pub fn serving(&self) -> bool {
        self.lease.serving()
    }

    /// Number of the stages of reshapes that this node has seen begin. Each closes all boots.
    pub fn reshape_stages(&self) -> u64 {
        self.groups.meta().reshapes().last.changes
    }

    /// Monotonic time at which the next renewal of the lease is due.
    pub fn renewal_due_at(&self) -> Duration {
        self.lease.renew_at
    }

    /// The current boot epoch.
    fn boot(&self) -> Option<u64> {
        self.serving.as_ref().map(|serving| serving.boot)
    }

    /// Whether the last boot epoch was granted during a reshape, so that it serves nobody.
    fn is_paused(&self) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.stage.is_some())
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
            clock_doubt: self.clock.doubt(),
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
    /// It calls `turned` after each turn.
    pub fn run(mut self, turned: fn()) -> Result<(), HubError> {
        let mut requests = Vec::new();
        if self.maintenance.flush_on_thread {
            let progress = self.shared.threads.watch(ThreadKind::LogWriter);
            log_writer::spawn(self.detach_writes(), self.workers.inbox(), progress)?;
        }
        let progress = self.shared.threads.watch(ThreadKind::Hub);
        let mut idle = IdleTimer::default();
        while self.stop != StopPhase::Stopping {
            idle.wait(&mut self, &mut requests);
            self.turn(&mut requests)?;
            progress.step();
            turned();
        }
        leadership::hand_over_leaders(&mut self)?;
        self.flush_before_exit()
    }

    /// From now on the caller runs the writes of the log, and answers each with [`Request::Written`].
    pub fn detach_writes(&mut self) -> mpsc::Receiver<LogWrite> {
        let (writer, writes) = mpsc::channel();
        self.groups.writer = Some(writer);
        writes
    }

    /// Lets publishes wait for [`HubConfig::commit_interval`] only beside a fleet, and for longer on a congested node.
    pub fn adapt_commit_interval(&mut self) {
        self.workers.rounds.follows_load = true;
        set_commit_interval(self.workers.rounds.wait_max());
    }

    /// Paces the rounds as if a fleet put so many records into each, for a simulation.
    pub fn assume_fleet(&mut self, round_records: u64) {
        self.workers.rounds.fleet_records_min = round_records;
    }

    /// Lets a sweep change so few sessions that a simulation needs several.
    pub fn set_sweep_step(&mut self, sessions: u32) {
        self.maintenance.sweep_step = sessions;
    }

    /// Entries that the replicas of this node have applied, and queries that it has begun since its start.
    pub fn entries_and_queries(&self) -> (u64, u64) {
        (self.groups.statuses().map(|status| status.applied.get()).sum(), self.peers.queries.sent.started)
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
            if ended.stage.is_none() {
                tracing::warn!(boot = ended.boot, "this node stops serving: {reason}");
            }
            for group in ended.dispatchers.groups() {
                self.workers.send_to_all(|| Event::DispatcherTerm(group, 0));
            }
        }
        self.new_sessions = NewSessions::default();
        self.workers.boot_changed(None);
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
