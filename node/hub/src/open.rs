//! Opening a hub: replays the log of a data directory, and founds the cluster or takes a boot epoch.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use holdfast_cluster::link::Net;
use holdfast_cluster::rollback::CheckedNet;
use holdfast_cluster::{Identity, Member, Placement};
use holdfast_log::{Config, GroupId, GroupSpec, LogError, NodeId, Reader, Startup, Store};
use holdfast_node_access::FileAccess;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_base::topic::RoutingRuleError;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::sys_topics::SysTopics;
use holdfast_node_channel::{Event, LogAccess, Mailbox, Request};
use holdfast_node_state::meta::ClusterKey;
use holdfast_node_time::HubClock;

use crate::Hub;
use crate::access::control::AccessControl;
use crate::delivery::feeds::PartitionFeeds;
use crate::delivery::fetches::Fetches;
use crate::delivery::retained_reads::RetainedReads;
use crate::delivery::sys_topics::SysTopicsPublisher;
use crate::groups::error::HubError;
use crate::groups::leaders::Leaders;
use crate::groups::reads::subscribe_time_max;
use crate::groups::state_machines::{StateMachineError, StateMachines};
use crate::groups::table::Groups;
use crate::integrations::Integrations;
use crate::kafka::KafkaRelay;
use crate::membership::feature_level::{KnownLevel, full_stop_advice};
use crate::membership::lease::BootLease;
use crate::membership::members::{ClusterNodes, LocalNode};
use crate::membership::placement::{PlacementPlanner, PlacementSettings};
use crate::membership::replicas::should_be_local;
use crate::peers::link::{NonMemberAnswer, Peers};
use crate::queries::node_questions::NodeQuestions;
use crate::rounds::Rounds;
use crate::sessions::session_limit::NewSessions;
use crate::shared::exchange::ShareExchange;
use crate::stop_phase::StopPhase;
use crate::storage::disk_space::StorageLimits;
use crate::storage::maintenance::Maintenance;
use crate::worker_queues::WorkerQueues;

/// Bytes of log that are replayed at a time.
const REPLAY_BYTES: u64 = 4 * 1024 * 1024;
/// Turns in which a single node must be able to serve. Each turn elects, founds, grants or closes something, so a
/// few are enough.
const TURNS_MAX: usize = 1_000;

/// Everything that a hub needs beside its data directory.
pub struct HubConfig {
    /// Identity of the data directory.
    pub identity: Identity,
    /// Store of the data directory.
    pub store: Arc<dyn Store>,
    /// Settings of the log engine.
    pub log: Config,
    /// Seed of all random decisions of the engine.
    pub seed: u64,
    /// Random key of the cluster, if this node founds it.
    pub founding_key: ClusterKey,
    /// Limits of the storage.
    pub limits: StorageLimits,
    /// Requested replicas of each group.
    pub replicas: u32,
    /// Settings for the placement of replicas.
    pub placement: PlacementSettings,
    /// Clock of the process.
    pub clock: Arc<dyn Clock>,
    /// Mailbox of the hub.
    pub inbox: Arc<Mailbox<Request>>,
    /// Mailbox of each worker.
    pub workers: Vec<Arc<Mailbox<Event>>>,
    /// Whether state is flushed, and in [`Hub::run`] the log is written, on threads of their own. A simulation has none.
    pub flush_on_thread: bool,
    /// `storage.commit_interval`.
    pub commit_interval: Duration,
    /// Name of the sync mode (`storage.fsync`), for the admin API.
    pub fsync: String,
    /// Highest feature level that this node knows.
    pub level: u32,
    /// A fault that is injected to test the checkers.
    pub fault: Option<Fault>,
    /// Test mode: the node serves as if it had a replica of the meta group only.
    pub ignore_local_replicas: bool,
    /// Address of the cluster link, as other nodes reach it.
    pub advertised: String,
    /// Nodes of the cluster that the data directory names, this one included: the founders, or the members at the
    /// time of its join. Empty on a single node.
    pub members: Vec<Member>,
    /// Whether this node joined an existing cluster.
    pub joined: bool,
    /// Network to the other nodes.
    pub net: Box<dyn Net + Send>,
    /// Answers questions of nodes that are no members.
    pub answer_non_member: NonMemberAnswer,
    /// Length of a lease: time after which the other nodes take over from a silent one.
    pub lease: Duration,
    /// Users, rules and settings from the files of this node.
    pub access: Arc<FileAccess>,
    /// Interval between two publications of the `$SYS` topics; zero: they are not served.
    pub sys_interval: Duration,
}

/// An error that prevents the opening of a hub.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log cannot be opened, or is damaged.
    #[error("cannot open the log")]
    Log(#[from] LogError),
    /// The derived state is damaged, or was written by a later version.
    #[error(transparent)]
    Machine(#[from] StateMachineError),
    /// The identity file is damaged.
    #[error("the routing rules in the file IDENTITY cannot be used")]
    RoutingRules(#[from] RoutingRuleError),
    /// The first turns failed.
    #[error(transparent)]
    Hub(#[from] HubError),
    /// The meta group granted no boot epoch.
    #[error("no boot epoch was granted")]
    NoBoot,
}

/// An opened hub, and the parts of it that other threads use.
pub struct OpenedHub {
    /// The hub, ready to run.
    pub hub: Hub,
    /// Reads the log from other threads.
    pub reader: Reader,
    /// Boot epoch of this process; 0 if the other nodes have to grant it first, which `Event::Boot` then reports.
    pub boot: u64,
    /// Difference between group time and the monotonic clock in milliseconds. The hub keeps it up to date.
    pub clock_offset: Arc<AtomicU64>,
    /// Values that all threads of the node read.
    pub shared: Arc<SharedState>,
    /// Whether this node serves. The hub keeps it up to date.
    pub serving: Arc<AtomicBool>,
    /// Number of groups, and the partition of each slot.
    pub route: Routing,
}

impl OpenedHub {
    /// The access to the log that reader threads need.
    pub fn log_access(&self) -> LogAccess {
        LogAccess {
            reader: self.reader.clone(),
            hub: self.hub.workers.inbox(),
            shared: Arc::clone(&self.shared),
        }
    }

    /// The address that the cluster has stored for this node. `None` if it is the only member.
    pub fn registered_address(&self) -> Option<String> {
        let groups = &self.hub.groups;
        // After a recovery the rows still name the lost nodes, and the members of the meta group do not.
        let members = groups.engine.members(META);
        let is_alone = members.is_some_and(|members| members.all().all(|(_, node, _)| node == groups.node));
        groups.meta().node(groups.node.get()).filter(|_| !is_alone).map(|row| row.address.clone())
    }

    /// Connects the Kafka thread, which gets its events in this mailbox. Returns its number among the workers.
    pub fn connect_kafka(&mut self, inbox: Arc<Mailbox<Event>>) -> u32 {
        let Hub { workers, access, groups, kafka, integrations, .. } = &mut self.hub;
        // A single node has had turns already, whose topology nobody got.
        *kafka = KafkaRelay::default();
        inbox.send_one(Event::Boot(self.boot));
        workers.kafka = Some(inbox);
        access.add_kafka(groups.meta(), integrations, workers);
        workers.numbers().end
    }
}

/// Opens a hub and applies all entries that are known to be committed. On a single node every group then has a
/// leader, and all earlier boots of this node are closed.
///
/// # Errors
/// [`OpenError`] if the data directory is damaged or belongs to another cluster or version. The caller ends the
/// process.
pub fn open(config: HubConfig) -> Result<OpenedHub, OpenError> {
    let route = Routing::of_shape(&config.identity.shape())?;
    let node = NodeId::new(config.identity.node_id);
    let (single_node, worker_count) = (config.members.is_empty(), config.workers.len());
    let shared = shared_state(&config, route);
    let groups = open_groups(&config, Leaders::new(node, Arc::clone(&shared)), route)?;
    // Group time continues from the last stamp in the log, whatever the clock says now.
    let last = groups.statuses().map(|status| status.stamp.get()).max().unwrap_or(0);
    let (now, offsets) = (config.clock.monotonic(), groups.meta().date_offsets());
    let clock = HubClock::new(node, config.clock, Arc::clone(&shared.time), last, offsets, config.lease);
    let mut lease = BootLease::new(config.lease, single_node, config.seed);
    lease.cluster.load(groups.meta(), now);
    let subscribe_time_max = subscribe_time_max(single_node, config.lease);
    let sys_topics = SysTopics::new(node.get(), config.sys_interval, now);
    let local = LocalNode {
        identity: config.identity,
        advertised: config.advertised,
        founding_key: config.founding_key,
        replicas: config.replicas,
        fsync: config.fsync,
        level: KnownLevel::new(config.level),
        other_directory: None,
        routing_checked: false,
    };
    let net = CheckedNet::new(config.net, config.seed, config.lease);
    let mut hub = Hub {
        groups,
        peers: Peers::new(node, config.seed, net, single_node, config.answer_non_member),
        workers: WorkerQueues::new(config.inbox, config.workers, &shared),
        clock,
        lease,
        serving: None,
        nodes: ClusterNodes::new(local, config.members, PlacementPlanner::new(config.placement)),
        feeds: PartitionFeeds::new(route, config.seed, Arc::clone(&shared)),
        shares: ShareExchange::default(),
        maintenance: Maintenance::new(config.limits, config.flush_on_thread, subscribe_time_max),
        sys_topics: SysTopicsPublisher::new(sys_topics, Arc::clone(&shared)),
        access: AccessControl::new(Arc::clone(&shared), config.access, worker_count),
        lists: VecDeque::new(),
        stop: StopPhase::default(),
        hand_over_reply: None,
        node_questions: NodeQuestions::new(node, config.seed),
        kafka: KafkaRelay::default(),
        fetches: Fetches::new(config.seed),
        retained_reads: RetainedReads::default(),
        agenda: Default::default(),
        retained_scans: Default::default(),
        releases: Default::default(),
        dead_letters: Default::default(),
        integrations: Integrations::default(),
        new_sessions: NewSessions::default(),
        reshape: Default::default(),
        shared: Arc::clone(&shared),
    };
    hub.workers.rounds = Rounds::new(config.commit_interval);
    begin(&mut hub, single_node)?;
    Ok(OpenedHub {
        reader: hub.groups.reader.clone(),
        boot: hub.boot().filter(|_| hub.serving()).unwrap_or(0),
        clock_offset: hub.clock.offset(),
        shared,
        serving: hub.lease.flag(),
        route,
        hub,
    })
}

/// Makes a new hub follow its meta group. A single node then serves at once.
fn begin(hub: &mut Hub, single_node: bool) -> Result<(), OpenError> {
    hub.nodes.local.level.check(hub.groups.meta())?;
    hub.access.load(hub.groups.meta(), &mut hub.integrations, &mut hub.workers);
    hub.shut_out_old_releases();
    if !single_node && hub.nodes.forced_raise(hub.groups.meta()).is_some() {
        tracing::warn!(
            "this node waits for a majority of its own version: {}",
            full_stop_advice(hub.groups.meta())
        );
    }
    hub.update_peers();
    if single_node {
        serve_as_single_node(hub)?;
    }
    Ok(())
}

fn shared_state(config: &HubConfig, route: Routing) -> Arc<SharedState> {
    let shared = SharedState::new(route, config.workers.len(), config.members.is_empty());
    let mut shared = shared.ignoring_local_replicas(config.ignore_local_replicas);
    shared.fault = config.fault;
    // After a restore or a recovery the meta group still has the former id.
    shared.demand().cluster_id.get_or_init(|| config.identity.cluster_id.clone());
    Arc::new(shared)
}

/// Opens the log engine and the state machines.
fn open_groups(config: &HubConfig, leaders: Leaders, route: Routing) -> Result<Groups, OpenError> {
    let node = leaders.node();
    let placement = initial_placement(node, &config.members);
    let specs = specs(config, route, &placement)?;
    let existing: BTreeSet<GroupId> = specs.iter().map(|spec| spec.id).collect();
    let log = Config { sabotage: Fault::of_log(config.fault), in_steps: true, ..config.log.clone() };
    let mut startup = Startup::new(Arc::clone(&config.store), log, config.seed, specs)?;
    let mut machines = StateMachines::new(route, node, config.limits.retained_cache_bytes, config.fault);
    restore_all(&mut startup, &mut machines, route, &existing)?;
    let mut engine = startup.start(config.clock.monotonic())?;
    engine.allow_hibernation();
    if !config.members.is_empty() {
        engine.track_lineage()?;
    }
    // Any other replica is opened when its leader reports it. A single node has no such reports.
    // The groups that a reshape has added are founded in the first turns.
    let is_whole = config.members.is_empty() && machines.meta.reshapes().last.changes == 0;
    let is_needed = |group: &GroupId| *group == META || is_whole;
    for group in route.all_groups().filter(|group| is_needed(group) && !existing.contains(group)) {
        let spec = placement.blank_spec(group, is_partition(group));
        engine.open(if group == META { with_meta_replica_ids(spec, node, &config.members) } else { spec })?;
    }
    let mut groups = Groups::new(engine, machines, leaders, route);
    groups.fault = config.fault;
    groups.queues_qos0 = config.limits.queues_qos0;
    for group in route.all_groups().filter(|_| !config.members.is_empty()) {
        groups.leaders.shared().set_local(group, should_be_local(&groups, group, false));
    }
    Ok(groups)
}

/// Runs turns until this node serves. It needs no other node.
fn serve_as_single_node(hub: &mut Hub) -> Result<(), OpenError> {
    let mut none = Vec::new();
    for _ in 0..TURNS_MAX {
        // A reshape may take any number of turns, and needs the other threads. The wait for a clock takes minutes.
        if hub.serving() || hub.is_paused() || hub.clock.doubt().is_some() {
            return Ok(());
        }
        hub.turn(&mut none)?;
    }
    Err(OpenError::NoBoot)
}

fn restore_all(
    startup: &mut Startup,
    machines: &mut StateMachines,
    route: Routing,
    existing: &BTreeSet<GroupId>,
) -> Result<(), OpenError> {
    for group in existing.iter().copied() {
        restore(startup, machines, group)?;
        // The meta group comes first, and has the key.
        machines.index_publishers();
    }
    for (partition, next) in route.all_partitions().zip(&mut machines.next_offsets) {
        *next = startup.reader().bounds(partition.group()).map_or(0, |(_, next)| next.get());
    }
    // The last process has counted the sessions that expire in the replay.
    machines.forget_expired();
    Ok(())
}

fn initial_placement(node: NodeId, founders: &[Member]) -> Placement {
    match founders {
        [] => Placement::of_one(node),
        _ => Placement::of_founders(node, founders.iter().map(|member| NodeId::new(member.node)).collect()),
    }
}

/// Replaces the node numbers in the specification of a new replica of the meta group by the ids that the cluster has granted.
fn with_meta_replica_ids(mut spec: GroupSpec, own: NodeId, members: &[Member]) -> GroupSpec {
    let voters = spec.voters.iter_mut().map(|(replica, node)| (replica, *node));
    for (replica, node) in voters.chain([(&mut spec.replica, own)]) {
        if let Some(member) = members.iter().find(|member| member.node == node.get()) {
            *replica = member.meta_replica_id();
        }
    }
    spec
}

fn is_partition(group: GroupId) -> bool {
    Partition::of_group(group).is_some()
}

/// The replicas that the data directory contains, or with which a founder starts.
fn specs(config: &HubConfig, route: Routing, placement: &Placement) -> Result<Vec<GroupSpec>, LogError> {
    let stored = Startup::groups(&*config.store)?;
    if config.joined || !stored.is_empty() {
        return Ok(stored);
    }
    let groups = route.all_groups();
    Ok(groups.map(|group| placement.spec(group, is_partition(group))).collect())
}

fn restore(startup: &mut Startup, machines: &mut StateMachines, group: GroupId) -> Result<(), OpenError> {
    machines.load_rows(group, |visit| startup.state(group, visit))??;
    while let Some(batch) = startup.replay(group, REPLAY_BYTES)? {
        for committed in batch {
            let (_, changes) = machines.apply(&committed)?;
            startup.persist(group, committed.entry().index, changes)?;
        }
    }
    Ok(())
}
