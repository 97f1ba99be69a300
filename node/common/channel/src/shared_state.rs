//! Values that the threads of a node share without messages: leaders of the partitions, terms of the session groups,
//! interest in QoS 0 messages, and the number of their bytes in queues.
//!
//! A value may be slightly out of date, which does no harm: a QoS 0 message carries the term in which it was routed,
//! and a node that has seen a higher term drops it.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use holdfast_log::GroupId;
use holdfast_node_access::logins::Logins;
use holdfast_node_access::{Policy, Secrets};
use holdfast_node_api::answer::{Bottleneck, StartFault};
use holdfast_node_base::cluster_time::ClusterTime;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::limits::SharedLimits;
use holdfast_node_base::metrics::NodeTotals;
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_integration::topic_rules::TopicRuleCell;

use crate::absent_filters::AbsentFilters;
use crate::byte_count::ByteCount;
use crate::capture::Captures;
use crate::cleaning::CleanedLog;
use crate::client_log::ClientLog;
use crate::connect_waits::ConnectWaits;
use crate::dead_letters::LetterUsageCell;
use crate::delays::{Delays, WaitKind};
use crate::demand::SharedDemand;
use crate::dropped_deliveries::DroppedDeliveries;
use crate::liveness::Liveness;
use crate::memory_pressure::MemoryPressure;
use crate::next_round::NextRound;
use crate::publish_load::PublishLoad;
use crate::read_thresholds::ReadThresholds;
use crate::reconnects::Reconnects;
use crate::refused_backlogs::RefusedBacklogsCell;
use crate::retained_usage::RetainedUsages;
use crate::share_limit::ShareLimit;
use crate::share_policy::SharePolicyCell;
use crate::shared_payloads::SharedPayloads;
use crate::slow_readers::SlowReaders;
use crate::thread_progress::WatchedThreads;
use crate::ticket_keys::TicketKeys;
use crate::worker_interest::WorkerInterest;

/// Maximum number of bytes of QoS 0 messages that wait for the hub, or for a worker if they come from other nodes.
const QOS0_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Client events, topic rates and verified secrets each get this part of `memory_max`.
const TABLE_MEMORY_DIVISOR: u64 = 32;

/// Leader of a partition (this node, another one, or unknown) and its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderView(u64);

impl LeaderView {
    /// View of a single node, which leads all partitions.
    pub const SINGLE_NODE: Self = Self::local(0);

    /// The leader is unknown.
    pub const fn unknown(term: u64) -> Self {
        Self(term << 2)
    }

    /// This node leads.
    pub const fn local(term: u64) -> Self {
        Self(term << 2 | 1)
    }

    /// Another node leads.
    pub const fn remote(term: u64) -> Self {
        Self(term << 2 | 2)
    }

    /// Whether this node leads.
    pub const fn is_local(self) -> bool {
        self.0 & 1 != 0
    }

    /// Whether another node leads.
    pub const fn is_remote(self) -> bool {
        self.0 & 2 != 0
    }

    /// The term.
    pub const fn term(self) -> u64 {
        self.0 >> 2
    }
}

/// Terms in which no other node wants the QoS 0 messages of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unwanted {
    /// No other node is connected.
    Always,
    /// All other nodes have reported for this term that they have no filters. In a later term they may have some.
    InTerm(u64),
    /// Another node may want them.
    Never,
}

/// Shared values of a node.
#[derive(Debug)]
pub struct SharedState {
    single_node: bool,
    has_shares: AtomicBool,
    ignore_local_replicas: bool,
    /// The planted fault, for code that has no settings.
    pub fault: Option<Fault>,
    /// See [`SharedState::allows`]. 0 until the hub sets it, which allows nothing.
    feature_level: AtomicU32,
    /// Whether each session group is local, and each partition.
    local: [Box<[AtomicBool]>; 2],
    /// [`Unwanted`] by partition: 0 is always, `u64::MAX` is never. No leader has one of these terms.
    unwanted: Box<[AtomicU64]>,
    leads: Box<[AtomicU64]>,
    /// Terms of the session groups in their order, and the number of changes.
    terms: Box<[AtomicU64]>,
    terms_changed: AtomicU64,
    workers: Box<[WorkerState]>,
    /// Bytes of QoS 0 messages on their way to the hub.
    hub_bytes: AtomicUsize,
    totals: NodeTotals,
    /// Users and rules; `None`: none are configured.
    policy: RwLock<Option<Arc<Policy>>>,
    /// The files of `access.secrets_dir`.
    secrets: RwLock<Arc<Secrets>>,
    /// What this node remembers about clients that authenticate.
    pub logins: Logins,
    /// Recent events of the clients of this node.
    pub client_log: Arc<ClientLog>,
    /// The packet captures.
    pub captures: Captures,
    /// Connects and takeovers of the last minute.
    pub reconnects: Reconnects,
    limits: SharedLimits,
    demand: SharedDemand,
    /// The lease, and the progress of the hub.
    pub liveness: Liveness,
    /// Group time and the date.
    pub time: Arc<ClusterTime>,
    /// Whether new state is refused.
    pub memory: MemoryPressure,
    /// See [`SharedState::table_bytes_max`].
    table_bytes_max: AtomicUsize,
    read_thresholds: OnceLock<ReadThresholds>,
    storage_refusal: RwLock<Option<String>>,
    /// By partition: whether full disks leave it no majority with room.
    full: Box<[AtomicBool]>,
    /// The backlogs that get no more messages, because the disks are nearly full.
    pub refused_backlogs: RefusedBacklogsCell,
    /// Retained messages of the users with a quota.
    pub retained_usages: RetainedUsages,
    /// Windows of slow clients between their connections.
    pub slow_readers: SlowReaders,
    /// Filters of sessions that have just disconnected.
    pub absent_filters: AbsentFilters,
    /// The policies of shared subscriptions.
    pub share_policies: SharePolicyCell,
    /// The limit of the number of shared subscriptions.
    pub share_limit: ShareLimit,
    /// The topic rules in force.
    pub topic_rules: TopicRuleCell,
    /// The last messages that sessions have passed without a successful delivery.
    pub dropped_deliveries: DroppedDeliveries,
    /// Whether the cluster has dead letters, or an integration or a policy of shared subscriptions that may get some.
    pub expects_dead_letters: AtomicBool,
    /// The dead letters that are owed.
    pub dead_letters: LetterUsageCell,
    /// Group time at which the cluster has continued after a restore or a recovery, ms; 0: this process has seen none.
    pub recovered_at: AtomicU64,
    /// Monotonic time until which new clients are refused, because a drain moves the others, ms.
    pub refuses_clients_until: AtomicU64,
    /// Whether a Kafka consumer waits for records. The hub clears it when it says that there are some.
    pub kafka_waits: AtomicBool,
    /// QoS 0 messages that wait behind full output buffers.
    pub queued_qos0: ByteCount,
    /// The payloads that connections write from.
    pub payloads: SharedPayloads,
    /// Those of them that are large.
    pub large_outputs: ByteCount,
    /// Large messages that wait for room among them.
    pub large_waiting: ByteCount,
    /// The other payloads, and the output buffers that have grown.
    pub outputs: ByteCount,
    /// Messages that wait for room among them.
    pub outputs_waiting: ByteCount,
    /// The waits for room in either budget.
    pub output_delays: Delays,
    /// The waits of messages that the workers have got and not delivered.
    pub delivery_delays: Delays,
    /// By [`WaitKind`].
    client_waits: [Delays; WaitKind::ALL.len()],
    /// The waits of clients whose CONNECT is not read, or who have given up.
    pub connect_waits: ConnectWaits,
    /// The keys of TLS session tickets. The listeners have them before this state exists.
    pub ticket_keys: OnceLock<Arc<TicketKeys>>,
    /// The progress of the threads.
    pub threads: WatchedThreads,
    bottlenecks: RwLock<Vec<Bottleneck>>,
    start_faults: RwLock<Vec<StartFault>>,
    /// Unsettled publishes of the workers.
    pub publish_load: PublishLoad,
    /// Until when the workers may leave their sockets unread.
    pub next_round: NextRound,
    /// The cleaned part of each partition.
    pub cleaned: Arc<[CleanedLog]>,
    /// The routing of the cluster.
    pub route: Routing,
}

#[derive(Debug, Default)]
struct WorkerState {
    /// Whether it has a subscription.
    subscribed: AtomicBool,
    /// Whether it has a subscription to `$SYS` topics.
    reads_sys_topics: AtomicBool,
    /// Bytes of QoS 0 messages on their way to it.
    qos0_bytes: AtomicUsize,
    interest: Arc<WorkerInterest>,
}

impl SharedState {
    /// Shared values of a node with this number of workers. `single_node`: there are no other nodes.
    pub fn new(route: Routing, workers: usize, single_node: bool) -> Self {
        Self {
            single_node,
            has_shares: AtomicBool::new(false),
            ignore_local_replicas: false,
            fault: None,
            feature_level: AtomicU32::new(0),
            local: [route.session_groups(), route.partitions()]
                .map(|count| (0..count).map(|_| AtomicBool::new(true)).collect()),
            unwanted: route.all_partitions().map(|_| AtomicU64::new(0)).collect(),
            leads: route.all_partitions().map(|_| AtomicU64::new(0)).collect(),
            terms: route.all_session_groups().map(|_| AtomicU64::new(0)).collect(),
            terms_changed: AtomicU64::new(0),
            share_policies: SharePolicyCell::default(),
            share_limit: ShareLimit::default(),
            topic_rules: TopicRuleCell::default(),
            dropped_deliveries: DroppedDeliveries::default(),
            workers: (0..workers).map(|_| WorkerState::default()).collect(),
            route,
            cleaned: route.all_partitions().map(|_| CleanedLog::default()).collect(),
            hub_bytes: AtomicUsize::new(0),
            totals: NodeTotals::default(),
            policy: RwLock::default(),
            secrets: RwLock::default(),
            logins: Logins::default(),
            client_log: Arc::default(),
            captures: Captures::default(),
            reconnects: Reconnects::default(),
            limits: SharedLimits::default(),
            demand: SharedDemand::default(),
            liveness: Liveness::default(),
            time: Arc::default(),
            memory: MemoryPressure::default(),
            table_bytes_max: AtomicUsize::new(usize::MAX),
            read_thresholds: OnceLock::new(),
            storage_refusal: RwLock::default(),
            full: route.all_partitions().map(|_| AtomicBool::new(false)).collect(),
            refused_backlogs: RefusedBacklogsCell::default(),
            retained_usages: RetainedUsages::default(),
            slow_readers: SlowReaders::default(),
            absent_filters: AbsentFilters::default(),
            expects_dead_letters: AtomicBool::new(false),
            dead_letters: LetterUsageCell::default(),
            recovered_at: AtomicU64::new(0),
            refuses_clients_until: AtomicU64::new(0),
            kafka_waits: AtomicBool::new(false),
            queued_qos0: ByteCount::default(),
            large_outputs: ByteCount::default(),
            large_waiting: ByteCount::default(),
            payloads: SharedPayloads::default(),
            outputs: ByteCount::default(),
            outputs_waiting: ByteCount::default(),
            output_delays: Delays::new(workers),
            delivery_delays: Delays::new(workers),
            client_waits: WaitKind::ALL.map(|_| Delays::new(workers)),
            connect_waits: ConnectWaits::default(),
            ticket_keys: OnceLock::new(),
            threads: WatchedThreads::default(),
            bottlenecks: RwLock::default(),
            start_faults: RwLock::default(),
            next_round: NextRound::default(),
            publish_load: PublishLoad::new(workers),
        }
    }

    /// Whether a feature may be used. It follows `Meta::presumes`, so the first clients of a new cluster need not wait for its level.
    pub fn allows(&self, feature: Feature) -> bool {
        feature.is_allowed_at(self.feature_level.load(Ordering::Acquire))
    }

    /// Sets the level of [`SharedState::allows`]. Called by the hub in each turn.
    pub fn set_feature_level(&self, level: u32) {
        // A store would take the neighbouring fields out of the caches of the workers.
        if self.feature_level.load(Ordering::Acquire) != level {
            self.feature_level.store(level, Ordering::Release);
        }
    }

    /// Gives client events, topic rates and verified secrets their shares of `memory_max`. Client events keep their first one.
    pub fn set_memory_max(&self, memory_max: u64) {
        let bytes_max = usize::try_from(memory_max / TABLE_MEMORY_DIVISOR).unwrap_or(usize::MAX);
        self.table_bytes_max.store(bytes_max, Ordering::Relaxed);
        self.client_log.set_bytes_max(bytes_max);
        self.logins.set_verified_bytes_max(bytes_max);
    }

    /// Bytes of the messages that wait for sockets, as far as the budgets of the node count them.
    pub fn output_bytes(&self) -> usize {
        self.outputs.get() + self.large_outputs.get() + self.queued_qos0.get()
    }

    /// The part of `memory_max` that [`SharedState::set_memory_max`] gives each table.
    pub fn table_bytes_max(&self) -> usize {
        self.table_bytes_max.load(Ordering::Relaxed)
    }

    /// Sets other sizes than the default ones for the readers of the log, in a test. Called before a reader is created.
    pub fn set_read_thresholds(&self, thresholds: ReadThresholds) {
        assert_eq!(*self.read_thresholds.get_or_init(|| thresholds), thresholds, "no reader has begun");
    }

    /// The sizes for the readers of the log.
    pub fn read_thresholds(&self) -> ReadThresholds {
        *self.read_thresholds.get_or_init(ReadThresholds::default)
    }

    /// The limit of the storage because of which messages are refused, in words. `None`: they are not, or it is unknown.
    pub fn storage_refusal(&self) -> Option<String> {
        self.storage_refusal.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets [`SharedState::storage_refusal`].
    pub fn set_storage_refusal(&self, cause: Option<String>) {
        *self.storage_refusal.write().unwrap_or_else(PoisonError::into_inner) = cause;
    }

    /// The longest recent waits of clients for one kind of answer.
    pub fn client_waits(&self, kind: WaitKind) -> &Delays {
        &self.client_waits[kind as usize]
    }

    /// The resources that this node is short of.
    pub fn bottlenecks(&self) -> Vec<Bottleneck> {
        self.bottlenecks.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets [`SharedState::bottlenecks`]. Called by the watchdog.
    pub fn set_bottlenecks(&self, bottlenecks: Vec<Bottleneck>) {
        *self.bottlenecks.write().unwrap_or_else(PoisonError::into_inner) = bottlenecks;
    }

    /// The files with which this node would not start again.
    pub fn start_faults(&self) -> Vec<StartFault> {
        self.start_faults.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets [`SharedState::start_faults`]. Called by the thread `files`.
    pub fn set_start_faults(&self, faults: Vec<StartFault>) {
        *self.start_faults.write().unwrap_or_else(PoisonError::into_inner) = faults;
    }

    /// Whether a partition has no room for the messages of clients.
    #[inline]
    pub fn is_full(&self, partition: Partition) -> bool {
        self.full[partition.index()].load(Ordering::Acquire)
    }

    /// Sets [`SharedState::is_full`]. Called by the hub.
    pub fn set_full(&self, partition: Partition, is_full: bool) {
        self.full[partition.index()].store(is_full, Ordering::Release);
    }

    /// Sets the test mode in which the node serves as if it had a replica of the meta group only.
    #[must_use]
    pub fn ignoring_local_replicas(self, ignore_local_replicas: bool) -> Self {
        Self { ignore_local_replicas, ..self }
    }

    /// Whether this node may serve clients and operators from its own replica of `group`. Otherwise it asks another node.
    pub fn is_local(&self, group: GroupId) -> bool {
        group == META || self.local_flag(group).is_some_and(|local| local.load(Ordering::Acquire))
    }

    /// Sets whether a session group or partition is local. Called by the hub. Returns whether that has changed.
    pub fn set_local(&self, group: GroupId, is_local: bool) -> bool {
        self.local_flag(group).is_some_and(|local| local.swap(is_local, Ordering::AcqRel) != is_local)
    }

    fn local_flag(&self, group: GroupId) -> Option<&AtomicBool> {
        match Partition::of_group(group) {
            _ if self.ignore_local_replicas => None,
            Some(partition) => self.local[1].get(partition.index()),
            None => self.local[0].get((group.get() as usize).checked_sub(1)?),
        }
    }

    /// Users and rules. `None`: none are configured, so every client may do everything. Read once per CONNECT, not per
    /// message: connections keep what they need.
    pub fn policy(&self) -> Option<Arc<Policy>> {
        self.policy.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets users and rules for clients that connect from now on.
    pub fn set_policy(&self, policy: Arc<Policy>) {
        *self.policy.write().unwrap_or_else(PoisonError::into_inner) = Some(policy);
    }

    /// The files of `access.secrets_dir`, as they were last read.
    pub fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&self.secrets.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the files of `access.secrets_dir`.
    pub fn set_secrets(&self, secrets: Secrets) {
        *self.secrets.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(secrets);
    }

    /// The demand for names, copies and events.
    #[inline]
    pub fn demand(&self) -> &SharedDemand {
        &self.demand
    }

    /// Rate limits.
    pub fn limits(&self) -> &SharedLimits {
        &self.limits
    }

    /// Whether there are no other nodes.
    #[inline]
    pub fn is_single_node(&self) -> bool {
        self.single_node
    }

    /// Whether the cluster has a shared subscription.
    pub fn has_shares(&self) -> bool {
        self.has_shares.load(Ordering::Relaxed)
    }

    /// Sets [`SharedState::has_shares`].
    pub fn set_has_shares(&self, has_shares: bool) {
        self.has_shares.store(has_shares, Ordering::Relaxed);
    }

    /// Leader of a partition.
    #[inline]
    pub fn lead(&self, partition: Partition) -> LeaderView {
        LeaderView(self.leads[partition.index()].load(Ordering::Acquire))
    }

    /// Sets the leader of a partition. Called by the hub.
    pub fn set_lead(&self, partition: Partition, lead: LeaderView) {
        self.leads[partition.index()].store(lead.0, Ordering::Release);
    }

    /// Number of changes of the terms of session groups.
    #[inline]
    pub fn terms_changed(&self) -> u64 {
        self.terms_changed.load(Ordering::Acquire)
    }

    /// The terms of the session groups, by their index.
    pub fn terms(&self) -> Arc<[u64]> {
        self.terms.iter().map(|term| term.load(Ordering::Acquire)).collect()
    }

    /// Sets the term of a session group. Called by the hub.
    pub fn set_term(&self, index: usize, term: u64) {
        if self.terms[index].swap(term, Ordering::AcqRel) != term {
            self.terms_changed.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Whether another node may want the QoS 0 messages that this node routes as leader of a partition.
    #[inline]
    pub fn has_remote_interest(&self, partition: Partition, lead: LeaderView) -> bool {
        let unwanted = self.unwanted[partition.index()].load(Ordering::Acquire);
        unwanted != 0 && unwanted != lead.term()
    }

    /// Sets when no other node wants the QoS 0 messages of a partition. Called by the hub.
    pub fn set_unwanted(&self, partition: Partition, unwanted: Unwanted) {
        let term = match unwanted {
            Unwanted::Always => 0,
            Unwanted::InTerm(term) => term,
            Unwanted::Never => u64::MAX,
        };
        self.unwanted[partition.index()].store(term, Ordering::Release);
    }

    /// The stored records for which a worker has to be woken.
    pub fn interest_of(&self, worker: u32) -> &Arc<WorkerInterest> {
        &self.workers[worker as usize].interest
    }

    /// Whether a worker has a subscription.
    #[inline]
    pub fn is_subscribed(&self, worker: u32) -> bool {
        self.workers[worker as usize].subscribed.load(Ordering::Acquire)
    }

    /// Sets whether a worker has a subscription. Called by the worker.
    pub fn set_subscribed(&self, worker: u32, subscribed: bool) {
        self.workers[worker as usize].subscribed.store(subscribed, Ordering::Release);
    }

    /// Whether a worker has a subscription to `$SYS` topics.
    pub fn reads_sys_topics(&self, worker: u32) -> bool {
        self.workers[worker as usize].reads_sys_topics.load(Ordering::Acquire)
    }

    /// Sets whether a worker has a subscription to `$SYS` topics. Called by the worker.
    pub fn set_reads_sys_topics(&self, worker: u32, reads: bool) {
        self.workers[worker as usize].reads_sys_topics.store(reads, Ordering::Release);
    }

    /// Totals of the node's counters.
    pub fn totals(&self) -> &NodeTotals {
        &self.totals
    }

    /// Counts bytes of QoS 0 messages that are sent to a worker.
    pub fn add_qos0_bytes(&self, worker: u32, bytes: usize) {
        self.workers[worker as usize].qos0_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes of QoS 0 messages that a worker has received.
    pub fn remove_qos0_bytes(&self, worker: u32, bytes: usize) {
        self.workers[worker as usize].qos0_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether a worker has room for more QoS 0 messages of other nodes.
    pub fn has_room(&self, worker: u32) -> bool {
        self.workers[worker as usize].qos0_bytes.load(Ordering::Relaxed) <= QOS0_BYTES_MAX
    }

    /// Whether more than `bytes` wait for any of the workers.
    pub fn is_any_above(&self, bytes: usize) -> bool {
        self.workers.iter().any(|worker| worker.qos0_bytes.load(Ordering::Relaxed) > bytes)
    }

    /// Counts bytes of QoS 0 messages that are sent to the hub. `false`: there is no room, and they must be dropped.
    pub fn try_add_hub_bytes(&self, bytes: usize) -> bool {
        let room = self.hub_bytes.load(Ordering::Relaxed) <= QOS0_BYTES_MAX;
        if room {
            self.hub_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        room
    }

    /// Counts bytes of QoS 0 messages that the hub has received.
    pub fn remove_hub_bytes(&self, bytes: usize) {
        self.hub_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_view_has_a_kind_and_a_term() {
        for (lead, here, elsewhere) in [
            (LeaderView::unknown(7), false, false),
            (LeaderView::local(7), true, false),
            (LeaderView::remote(7), false, true),
        ] {
            assert_eq!((lead.is_local(), lead.is_remote(), lead.term()), (here, elsewhere, 7));
        }
        assert!(LeaderView::SINGLE_NODE.is_local() && LeaderView::default() == LeaderView::unknown(0));
    }

    #[test]
    fn bytes_that_wait_for_the_hub_are_limited() {
        let shared = SharedState::new(Routing::new(1, 1), 1, false);
        assert!(shared.try_add_hub_bytes(QOS0_BYTES_MAX + 1));
        assert!(!shared.try_add_hub_bytes(1));
        shared.remove_hub_bytes(QOS0_BYTES_MAX + 1);
        assert!(shared.try_add_hub_bytes(1));
    }
}
