//! The surroundings of a worker's parts: its identity, settings, time and counters, and the queues for requests and
//! events that leave it.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use holdfast_log::GroupId;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Limited;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Routing;
use holdfast_node_base::strategy::{SharedStrategies, SharedStrategy};
use holdfast_node_base::topic::bridge_state;
use holdfast_node_channel::share_policy::share_names;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::topic_rates::TopicBatch;
use holdfast_node_channel::{
    ConnectionKey, Event, ReadRequest, ReplayRequest, ReplyTo, Request, SecretCheck, ServiceCall,
};
use holdfast_node_state::session::op::Kind;
use holdfast_node_state::session::record::Owner;

use super::awaited::Awaited;
use super::counters::WorkerCounters;
use super::event_queue::EventQueue;
use super::local_demand::LocalDemand;
use super::settings::Settings;
use super::settle_times::SettleTimes;
use super::spare_buffers::SpareBuffers;
use super::topic_counts::TopicCounts;

/// Time as a worker sees it. The driver sets it before each call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Monotonic clock, milliseconds.
    pub monotonic: u64,
    /// Group time, milliseconds since 1970.
    pub group: u64,
}

/// Identity of a worker, and what it shares with other threads of its node.
#[derive(Clone, Debug)]
pub struct WorkerContext {
    /// Number of the worker.
    pub worker: u32,
    /// Number of workers of the node.
    pub workers: u32,
    /// Number of the node.
    pub node: u64,
    /// Boot epoch of the node; 0 while it does not serve.
    pub boot: u64,
    /// The table of slots.
    pub route: Routing,
    /// State that all threads of the node read.
    pub shared: Arc<SharedState>,
    /// Clients of all workers whose CONNECT was accepted.
    pub connected_clients: Arc<AtomicUsize>,
}

/// Batches that leave a worker at the end of a turn.
#[derive(Debug, Default)]
pub struct Outgoing {
    /// To the hub.
    pub requests: Vec<Request>,
    /// To the log reader.
    pub reads: Vec<ReadRequest>,
    /// To the thread that reads the history.
    pub replays: Vec<ReplayRequest>,
    /// Messages of each topic in an interval that is over, for the same thread.
    pub topic_counts: Option<TopicBatch>,
    /// To the password-hashing pool.
    pub secret_checks: Vec<SecretCheck>,
    /// To the HTTP services that authenticate clients.
    pub service_calls: Vec<ServiceCall>,
    /// To other workers, by number.
    pub peers: Vec<Vec<Event>>,
}

impl Outgoing {
    /// Empty batches, with one for each worker of the node.
    pub fn new(workers: usize) -> Self {
        Self { peers: (0..workers).map(|_| Vec::new()).collect(), ..Self::default() }
    }
}

/// The surroundings of a worker's parts.
pub struct Environment {
    /// Identity of the worker.
    pub context: WorkerContext,
    /// Limits and timings.
    pub settings: Arc<Settings>,
    /// Time of the current call.
    pub now: Now,
    /// Its part of the metrics.
    pub counters: WorkerCounters,
    /// What leaves at the end of the turn.
    pub out: Outgoing,
    /// Messages by topic in this second.
    pub topic_counts: TopicCounts,
    /// An interval, and the connections and causes whose drops were noted in it.
    pub noted_drops: (u32, std::collections::BTreeSet<(ConnectionKey, u8)>),
    /// What integrations and readers need of each message.
    pub demand: LocalDemand,
    /// Lifecycle events that are not in a batch yet.
    pub events: EventQueue,
    /// Times of the batches that are not settled.
    pub settle_times: SettleTimes,
    /// Buffers for the outputs of connections.
    pub spare_buffers: SpareBuffers,
    last_request: u64,
    /// Sessions that one turn handles of work that may concern all.
    pub step: usize,
    /// Subscriptions above which a message is a broadcast, and is delivered in such steps.
    pub receivers_max: usize,
}

impl Environment {
    /// Whether a topic is the state of a bridge with this client id, and clients may write their states.
    pub fn is_own_bridge_state(&self, client_id: &str, topic: &str) -> bool {
        self.settings.bridge_states
            && self.settings.retained_available
            && bridge_state::client_id(topic) == Some(client_id)
            && !client_id.contains('/')
    }

    /// The surroundings of a worker that has not run yet.
    pub fn new(context: WorkerContext, settings: Arc<Settings>, counters: WorkerCounters) -> Self {
        let out = Outgoing::new(context.workers as usize);
        Self {
            context,
            settings,
            now: Now::default(),
            counters,
            out,
            topic_counts: TopicCounts::default(),
            noted_drops: Default::default(),
            demand: LocalDemand::default(),
            events: EventQueue::default(),
            settle_times: SettleTimes::default(),
            spare_buffers: SpareBuffers::default(),
            last_request: 0,
            step: 1_024,
            receivers_max: 8_192,
        }
    }

    /// Follows a changed demand for names, copies and events.
    #[inline]
    pub fn update_demand(&mut self) {
        self.demand.update(self.context.shared.demand(), self.settings.events);
    }

    /// The strategy of `$share/name/filter`. A policy wins over the settings.
    pub fn strategy_of(&self, share: &str, mount_bytes: u32) -> SharedStrategy {
        let SharedStrategies { by_name, default } = &self.settings.shared_strategies;
        let of_policy = self
            .context
            .shared
            .share_policies
            .get()
            .of(share, mount_bytes)
            .and_then(|policy| policy.strategy);
        of_policy
            .or_else(|| share_names(share, mount_bytes).find_map(|name| by_name.get(name).copied()))
            .unwrap_or(*default)
    }

    /// The monotonic clock in whole seconds.
    #[inline]
    pub fn second(&self) -> u32 {
        u32::try_from(self.now.monotonic / 1_000).unwrap_or(u32::MAX)
    }

    /// A connection of this worker as session groups and other nodes name it.
    #[inline]
    pub fn owner(&self, key: ConnectionKey) -> Owner {
        let context = &self.context;
        Owner { node: context.node, boot: context.boot, worker: context.worker, connection: key.get() }
    }

    /// The return address of a request of a connection.
    #[inline]
    pub fn reply_to(&self, key: ConnectionKey, tag: u64) -> ReplyTo {
        ReplyTo { worker: self.context.worker, connection: key, tag }
    }

    /// A number for a request. It fits 32 bits, and comes back after as many requests.
    #[inline]
    pub fn next_request(&mut self) -> u64 {
        self.last_request = (self.last_request + 1) & 0xffff_ffff;
        self.last_request
    }

    /// Whether the rate limit allows another connect from this address.
    pub fn admits_address(&mut self, address: IpAddr) -> bool {
        let admitted = self.context.shared.limits().admits_address(address, self.now.monotonic);
        if !admitted {
            self.counters.limited(Limited::ConnectsAddress);
        }
        admitted
    }

    /// The date by which tokens, certificates and blocks are judged, ms since 1970.
    pub fn date(&self) -> u64 {
        self.context.shared.time.date_at(self.now.monotonic).unwrap_or(self.now.group)
    }

    /// Counts offsets that a durable session or a shared subscription has missed, unless they were counted at their cut.
    pub fn count_claimed_gap(&mut self, partition: u16, offsets: Range<u64>) {
        let counted_below = self.context.shared.cleaned[usize::from(partition)].counted_below();
        self.counters.lost_to_retention(messages_between(
            partition,
            offsets.start.max(counted_below),
            offsets.end,
        ));
    }

    /// Seconds that are left of the message's expiry, if it has one; `None`: it has expired [MQTT-3.3.2-5].
    #[inline]
    pub fn expiry_left(&self, record: &Record<'_>, stamp: u64) -> Option<Option<u32>> {
        record.expiry_left(stamp, self.now.group)
    }

    /// Sends an operation to a session group.
    pub fn send_session_op(&mut self, key: ConnectionKey, awaited: Awaited, group: GroupId, op: Kind) {
        let from = self.reply_to(key, awaited.tag());
        self.out.requests.push(Request::SessionOp { from, group, op: Box::new(op) });
    }

    /// Sends an operation to a session group; no answer comes.
    pub fn send_unanswered_op(&mut self, group: GroupId, op: Kind) {
        self.out.requests.push(Request::UnansweredSessionOp { group, op: Box::new(op) });
    }
}
