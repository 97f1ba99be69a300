//! Routing of QoS 0 messages without RETAIN. They are in memory only, and nobody waits for them.
//!
//! The leader of the topic's partition is the router, wherever publisher and subscribers are. If that is this node,
//! records go to the sessions here and, once a turn, to the other workers and nodes with subscriptions. If it is
//! another node, they go to it through the hub, and come back as those of any publisher. On a single node everything
//! is routed here. A record that needs dependencies gets them from the hub, which then gives it to all workers.
//!
//! Before a planned move of a leader the hub pauses its partition. New records are then deferred in their sessions, and all later
//! publishes of these connections behind them.
//!
//! Invariant: a session gets the messages of one publisher and topic in the order in which they were published, also
//! while leaders change. A term has one leader, there is one path to and from it, and a worker that has seen records of
//! a higher term drops those of a lower one. In a cluster a subscription gets nothing before its barrier. From then on
//! the worker drops the terms that had ended before: on another node the client may have got messages of a later one.
//!
//! Invariant: of the dispatchers of a shared subscription only that one assigns a record whose term the router names.
//!
//! Invariant: a session that moved here from another node gets nothing twice. The other node delivered what was routed
//! before, however late it arrives here.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_node_backlog::Source;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::message::{Awaits, PathMasks};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::shared_state::LeaderView;
use holdfast_node_channel::sys_topics::Value;
use holdfast_node_channel::{BatchOrder, ConnectionKey};
use holdfast_node_channel::{Event, Qos0Batch, Qos0Pause, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_session::DeferredPublish;
use holdfast_node_tail::origin::{Message, Origin};

use crate::worker::connection::connections::Connections;
use crate::worker::delivery::Delivery;
use crate::worker::delivery::arrivals::{self, Undelivered};
use crate::worker::delivery::event_backlog::EventBacklog;
use crate::worker::shared::Dispatcher;

/// Bytes of records that leave together, unless one record is larger.
const BATCH_BYTES: usize = 256 * 1024;

/// Records that wait for the end of the turn, and the terms of earlier ones.
#[derive(Debug)]
pub(crate) struct Qos0Router {
    /// By partition; a single node has one.
    buffers: Vec<Qos0Buffers>,
    /// Partitions with records in their buffers.
    filled: Vec<Partition>,
    /// Batches for the hub. Those of a turn leave together, because they may depend on each other.
    sealed: Vec<Request>,
    /// Batches that this worker delivers in a later turn, as it would those of another worker.
    own: Vec<Qos0Batch>,
    /// Whether the buffers or `own` have such records. The later ones of the turn must not pass them.
    has_own_records: bool,
    /// Bytes that were ever left to the hub for delivery here, and those of them that the workers have got.
    hub_bytes: u64,
    routed_bytes: u64,
    /// Number of term changes of session groups when they were read last; `None`: never.
    terms_seen: Option<u64>,
    /// The last notice of paused partitions, and whether the hub waits for its confirmation.
    pause: Arc<Qos0Pause>,
    is_pause_unconfirmed: bool,
    /// Connections whose first deferred publish waits for the end of a pause.
    paused_connections: BTreeSet<ConnectionKey>,
}

/// QoS 0 records of one partition.
#[derive(Debug, Default)]
struct Qos0Buffers {
    /// Highest term of a record that was routed here, or of the leader at a barrier.
    last_term: u64,
    /// Leader that the buffered records are for.
    lead: LeaderView,
    /// Records that this worker has delivered or another node routes, and those that are left to the hub.
    direct: Qos0Buffer,
    through_hub: Qos0Buffer,
}

#[derive(Debug, Default)]
struct Qos0Buffer {
    count: u32,
    bytes: Vec<u8>,
    order: BatchOrder,
}

impl Qos0Buffer {
    /// Returns the bytes of the record.
    #[inline]
    fn push(&mut self, record: &Record<'_>, paths: PathMasks) -> usize {
        let before = self.bytes.len();
        self.count += 1;
        record.encode(&mut self.bytes);
        self.order.paths.include(paths);
        self.order.follows_unsettled |= record.order.awaits() == Awaits::Proposed;
        self.bytes.len() - before
    }
}

/// The connection of a record, its partition, and the paths that it depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Qos0Origin {
    pub(crate) key: ConnectionKey,
    pub(crate) partition: Partition,
    pub(crate) paths: PathMasks,
}

/// The partition of a record, and its leader: the router of the record.
#[derive(Clone, Copy, Debug)]
struct Destination {
    partition: Partition,
    lead: LeaderView,
}

/// The parts of a worker that a QoS 0 message passes through.
pub(crate) struct Qos0Path<'a> {
    pub(crate) router: &'a mut Qos0Router,
    pub(crate) delivery: &'a mut Delivery,
    pub(crate) dispatcher: &'a mut Dispatcher,
}

impl Qos0Path<'_> {
    /// Routes a record from a client: delivers it if this node is its router, else sends it to the router.
    pub(crate) fn route(&mut self, conns: &mut Connections, record: &Record<'_>, origin: Qos0Origin) {
        let (shared, Qos0Origin { key, partition, paths }) = (&conns.env.context.shared, origin);
        // On a single node all workers have got a message before its publisher is answered.
        let (to, direct_max) = if shared.is_single_node() {
            (Destination { partition: Partition::new(0), lead: LeaderView::SINGLE_NODE }, Awaits::Committed)
        } else {
            (Destination { partition, lead: shared.lead(partition) }, Awaits::Nothing)
        };
        if to.lead.is_remote() {
            self.router.buffers(&mut conns.env, self.dispatcher, to).direct.push(record, paths);
            return;
        }
        if !to.lead.is_local() {
            return conns.env.counters.dropped(Dropped::NoLeader);
        }
        if to.lead != LeaderView::SINGLE_NODE {
            self.router.read_terms(&mut conns.env, self.dispatcher);
        }
        let needs_hub = record.order.awaits() > direct_max
            || record.order.is_numbered()
                && *conns.known_publisher(key).inbound.paths.routed_through() > self.router.routed_bytes;
        if needs_hub {
            let bytes =
                self.router.buffers(&mut conns.env, self.dispatcher, to).through_hub.push(record, paths);
            self.router.hub_bytes += bytes as u64;
            *conns.known_publisher(key).inbound.paths.routed_through() = self.router.hub_bytes;
        } else {
            self.deliver_and_share(conns, record, to);
        }
    }

    fn deliver_and_share(&mut self, conns: &mut Connections, record: &Record<'_>, to: Destination) {
        let wants_qos0 = self.delivery.subscriptions.wants_qos0();
        if wants_qos0 && !self.router.has_own_records && self.delivery.events.is_behind(&conns.env) {
            // This worker has delivered the buffered records already.
            self.router.seal_all(&mut conns.env, self.dispatcher);
            self.router.has_own_records = true;
        }
        if self.router.has_own_records || others_subscribe(&conns.env, to) {
            self.router
                .buffers(&mut conns.env, self.dispatcher, to)
                .direct
                .push(record, PathMasks::default());
        }
        if !wants_qos0 || self.router.has_own_records {
            return;
        }
        let buffer = &mut self.router.buffers[to.partition.index()];
        buffer.last_term = buffer.last_term.max(to.lead.term());
        if self.delivery.order.has_publisher(record.publisher) {
            let (mut bytes, terms) = (Vec::new(), Arc::clone(self.dispatcher.router_terms()));
            record.encode(&mut bytes);
            let source = Source::Qos0 {
                records: bytes.into(),
                dependencies: Bytes::new(),
                stamp: conns.env.now.group,
                terms,
            };
            arrivals::receive_qos0(conns, self.delivery, self.dispatcher, &source, None);
            return;
        }
        let origin = Origin::Qos0 { stamp: conns.env.now.group };
        let times = if Fault::LiveTwice.is_in(conns.env.settings.fault) { 2 } else { 1 };
        for _ in 0..times {
            self.delivery.deliver(conns, self.dispatcher, Message { record, expiry: record.expiry, origin });
        }
    }

    /// Delivers records that another worker or another node routed or sent. Returns those that are left for a later turn.
    pub(crate) fn receive(&mut self, conns: &mut Connections, batch: &Qos0Batch) -> Option<Qos0Batch> {
        let buffer = &mut self.router.buffers[batch.partition.index()];
        let left = if batch.lead.term() < buffer.last_term {
            conns.env.counters.dropped_some(Dropped::LeaderMoved, batch.count);
            Undelivered::default()
        } else {
            buffer.last_term = batch.lead.term();
            self.deliver_batch(conns, batch)
        };
        let delivered_bytes = batch.bytes.len() - left.bytes;
        conns.env.context.shared.remove_qos0_bytes(conns.env.context.worker, delivered_bytes);
        (left.bytes > 0).then(|| Qos0Batch {
            count: batch.count.saturating_sub(left.after),
            bytes: batch.bytes.slice(delivered_bytes..),
            hashes: Arc::default(),
            ..batch.clone()
        })
    }

    fn deliver_batch(&mut self, conns: &mut Connections, batch: &Qos0Batch) -> Undelivered {
        let mut passed = Vec::new();
        // With two workers nobody shares the hashes of the other one's batch.
        let is_worthwhile = arrivals::is_sifted(&conns.env, batch.count as usize)
            && (conns.env.context.workers > 2 || !batch.lead.is_local());
        let sources = std::iter::once((0, &batch.bytes[..]));
        let is_sifted = is_worthwhile
            && self
                .delivery
                .subscriptions
                .sieve()
                .is_some_and(|sieve| sieve.sift(&batch.hashes, sources, 0..usize::MAX, &mut passed));
        let source = Source::Qos0 {
            records: batch.bytes.clone(),
            dependencies: batch.order.dependencies.clone(),
            stamp: batch.stamp,
            terms: Arc::clone(&batch.terms),
        };
        arrivals::receive_qos0(conns, self.delivery, self.dispatcher, &source, is_sifted.then_some(&passed))
    }

    /// Delivers new values of the `$SYS` topics to the sessions of this worker, and to the members of the shared
    /// subscriptions that it dispatches.
    pub(crate) fn deliver_sys_topics(&mut self, conns: &mut Connections, values: &[Value]) {
        // These messages have no router whose terms could differ from those of the dispatcher.
        let own_terms = self.dispatcher.set_router_terms(Arc::default());
        let origin = Origin::Qos0 { stamp: conns.env.now.group };
        for value in values.iter().filter(|value| !value.fixed) {
            let message = Message { record: &value.record(), expiry: None, origin };
            self.delivery.deliver(conns, self.dispatcher, message);
        }
        self.dispatcher.set_router_terms(own_terms);
    }
}

impl Qos0Router {
    pub(crate) fn new(env: &Environment) -> Self {
        let context = &env.context;
        let count = if context.shared.is_single_node() { 1 } else { usize::from(context.route.partitions()) };
        let mut buffers = Vec::new();
        buffers.resize_with(count, Qos0Buffers::default);
        Self {
            buffers,
            filled: Vec::new(),
            terms_seen: None,
            sealed: Vec::new(),
            own: Vec::new(),
            has_own_records: false,
            hub_bytes: 0,
            routed_bytes: 0,
            pause: Arc::default(),
            is_pause_unconfirmed: false,
            paused_connections: BTreeSet::new(),
        }
    }

    /// Follows a notice of the hub. Returns the connections whose deferred publishes may continue.
    pub(crate) fn set_pause(&mut self, pause: Arc<Qos0Pause>) -> BTreeSet<ConnectionKey> {
        self.pause = pause;
        self.is_pause_unconfirmed = true;
        std::mem::take(&mut self.paused_connections)
    }

    /// The last notice.
    pub(crate) fn pause(&self) -> &Qos0Pause {
        &self.pause
    }

    /// Confirms the last notice. It has to be the last request of a turn.
    pub(crate) fn confirm_pause(&mut self, env: &mut Environment) {
        if std::mem::take(&mut self.is_pause_unconfirmed) {
            env.out
                .requests
                .push(Request::Qos0Paused { worker: env.context.worker, number: self.pause.number });
        }
    }

    /// Whether QoS 0 messages to a topic have to be deferred.
    #[inline]
    pub(crate) fn is_paused(&self, route: Routing, topic: &str) -> bool {
        !self.pause.partitions.is_empty() && self.pause.partitions.contains(&route.partition(topic))
    }

    /// Whether the first deferred publish of a connection is such a message. The next notice then returns the connection.
    pub(crate) fn waits_for_pause(
        &mut self,
        route: Routing,
        key: ConnectionKey,
        first: Option<&DeferredPublish>,
    ) -> bool {
        let routed = first.filter(|first| first.partition.is_none() && !self.pause.partitions.is_empty());
        let record = routed.and_then(|first| Record::decode(&first.record));
        let waits = record.is_some_and(|(record, _)| self.is_paused(route, record.topic));
        if waits {
            self.paused_connections.insert(key);
        }
        waits
    }

    /// Drops the records of former leaders from now on. After a barrier the leader table has the confirmed terms.
    pub(crate) fn barrier_passed(&mut self, env: &Environment) {
        let context = &env.context;
        if !context.shared.is_single_node() {
            for (partition, buffer) in context.route.all_partitions().zip(&mut self.buffers) {
                buffer.last_term = buffer.last_term.max(context.shared.lead(partition).term());
            }
        }
    }

    /// Reads the terms of the session groups again if one has changed.
    fn read_terms(&mut self, env: &mut Environment, dispatcher: &mut Dispatcher) {
        if self.terms_seen != Some(env.context.shared.terms_changed()) {
            // The buffered records were dispatched under the old terms.
            self.seal_all(env, dispatcher);
            self.terms_seen = Some(env.context.shared.terms_changed());
            dispatcher.set_router_terms(env.context.shared.terms());
        }
    }

    /// The buffers for the next record of a partition.
    #[inline]
    fn buffers(
        &mut self,
        env: &mut Environment,
        dispatcher: &Dispatcher,
        Destination { partition, lead }: Destination,
    ) -> &mut Qos0Buffers {
        let buffers = &self.buffers[partition.index()];
        let bytes = buffers.direct.bytes.len() + buffers.through_hub.bytes.len();
        if bytes == 0 {
            self.filled.push(partition);
        } else if buffers.lead != lead || bytes >= BATCH_BYTES {
            self.seal(env, dispatcher, partition);
        }
        let buffers = &mut self.buffers[partition.index()];
        buffers.lead = lead;
        buffers
    }

    /// The workers have got so many of the bytes that were left to the hub.
    pub(crate) fn routed(&mut self, bytes: usize) {
        self.routed_bytes += bytes as u64;
    }

    /// The bytes that they have not got.
    pub(crate) fn unrouted_bytes(&self) -> usize {
        (self.hub_bytes - self.routed_bytes) as usize
    }

    /// End of turn: sends all buffered records.
    pub(crate) fn flush(
        &mut self,
        env: &mut Environment,
        dispatcher: &Dispatcher,
        events: &mut EventBacklog,
    ) {
        self.seal_all(env, dispatcher);
        self.own.drain(..).for_each(|batch| events.push(Event::Qos0(batch), env));
        self.has_own_records = false;
        // The hub may hold a batch that follows unsettled records. No other one of the turn may pass it.
        if self.sealed.iter_mut().filter_map(order_of).any(|order| order.follows_unsettled) {
            self.sealed.iter_mut().filter_map(order_of).for_each(|order| order.follows_unsettled = true);
        }
        env.out.requests.append(&mut self.sealed);
    }

    fn seal_all(&mut self, env: &mut Environment, dispatcher: &Dispatcher) {
        while let Some(partition) = self.filled.pop() {
            self.seal(env, dispatcher, partition);
        }
    }

    fn seal(&mut self, env: &mut Environment, dispatcher: &Dispatcher, partition: Partition) {
        let Qos0Buffers { lead, ref mut direct, ref mut through_hub, .. } = self.buffers[partition.index()];
        let [direct, through_hub] = [direct, through_hub].map(|buffer| {
            (buffer.count > 0).then(|| {
                let Qos0Buffer { count, bytes, order } = std::mem::take(buffer);
                let terms =
                    if lead.is_local() { Arc::clone(dispatcher.router_terms()) } else { Arc::default() };
                Qos0Batch {
                    partition,
                    lead,
                    count,
                    bytes: bytes.into(),
                    stamp: env.now.group,
                    terms,
                    order,
                    hashes: Arc::default(),
                }
            })
        });
        if let Some(batch) = direct {
            self.send(env, batch);
        }
        self.sealed.extend(through_hub.map(|batch| Request::RouteQos0(env.context.worker, batch)));
    }

    fn send(&mut self, env: &mut Environment, batch: Qos0Batch) {
        let (Qos0Batch { partition, lead, count, .. }, routed_here) = (&batch, batch.lead.is_local());
        let (context, shared) = (&env.context, &env.context.shared);
        for worker in 0..if routed_here { context.workers } else { 0 } {
            if worker != context.worker && shared.is_subscribed(worker) {
                shared.add_qos0_bytes(worker, batch.bytes.len());
                env.out.peers[worker as usize].push(Event::Qos0(batch.clone()));
            }
        }
        if routed_here && self.has_own_records {
            shared.add_qos0_bytes(context.worker, batch.bytes.len());
            self.own.push(batch.clone());
        }
        if !routed_here || shared.has_remote_interest(*partition, *lead) {
            if shared.try_add_hub_bytes(batch.bytes.len()) {
                self.sealed.push(Request::Qos0(batch));
            } else {
                env.counters.dropped_some(Dropped::QueueFull, *count);
            }
        }
    }
}

fn order_of(request: &mut Request) -> Option<&mut BatchOrder> {
    match request {
        Request::Qos0(batch) | Request::RouteQos0(_, batch) => Some(&mut batch.order),
        _ => None,
    }
}

/// Whether another worker or another node may want QoS 0 messages.
fn others_subscribe(env: &Environment, to: Destination) -> bool {
    let (context, shared) = (&env.context, &env.context.shared);
    let mut others = (0..context.workers).filter(|worker| *worker != context.worker);
    others.any(|worker| shared.is_subscribed(worker)) || shared.has_remote_interest(to.partition, to.lead)
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{Qos, Version};
    use holdfast_node_channel::shared_state::SharedState;

    use super::*;
    use crate::worker::publish::publisher::{AckForm, Publisher};
    use holdfast_node_session::Ack;

    #[test]
    fn a_paused_record_and_the_later_publishes_of_its_connection_wait_for_the_end_of_the_pause() {
        let mut conns = Connections::sample();
        let route = conns.env.context.route;
        let paused = route.partition("a");
        conns.env.context.shared = Arc::new(SharedState::new(route, 1, false));
        let mut router = Qos0Router::new(&conns.env);
        let (mut delivery, mut dispatcher) = (Delivery::new(&conns.env), Dispatcher::new(1));
        let mut path = Qos0Path { router: &mut router, delivery: &mut delivery, dispatcher: &mut dispatcher };
        let mut publisher = Publisher::new(route.partitions());
        let key = conns.add_client("diver", Version::V5, 0);
        let mut end_turn = |publisher: &mut Publisher, conns: &mut Connections, pause: Qos0Pause| {
            publisher.deferring.extend(path.router.set_pause(Arc::new(pause)));
            publisher.continue_deferred(conns, &mut path);
            publisher.send_batches(&mut conns.env);
            path.router.flush(&mut conns.env, path.dispatcher, &mut path.delivery.events);
            path.router.confirm_pause(&mut conns.env);
            std::mem::take(&mut conns.env.out.requests)
        };
        let record = Record { qos: Qos::AtMostOnce, ..Record::sample("a", b"x") };
        publisher.defer(&mut conns, key, DeferredPublish::qos0(&record));
        let form = AckForm { ack: Ack::PubAck, packet_id: 1 };
        publisher.publish_logged(&mut conns, key, Record::sample("b", b"y"), form);
        let sent = end_turn(
            &mut publisher,
            &mut conns,
            Qos0Pause { number: 1, partitions: [paused].into(), ..Qos0Pause::default() },
        );
        assert!(matches!(sent[..], [Request::Qos0Paused { number: 1, .. }]), "{sent:?}");
        conns.env.context.shared.set_lead(paused, LeaderView::remote(6));
        let sent = end_turn(&mut publisher, &mut conns, Qos0Pause { number: 2, ..Qos0Pause::default() });
        let [Request::Publish(_), Request::Qos0(batch), Request::Qos0Paused { number: 2, .. }] = &sent[..]
        else {
            panic!("{sent:?}")
        };
        assert_eq!((batch.count, batch.lead), (1, LeaderView::remote(6)));
    }

    #[test]
    fn records_of_a_lower_term_are_dropped() {
        let mut conns = Connections::sample();
        let (mut router, mut delivery) = (Qos0Router::new(&conns.env), Delivery::new(&conns.env));
        let mut dispatcher = Dispatcher::new(1);
        let mut receive = |term| {
            let (partition, lead) = (Partition::new(0), LeaderView::remote(term));
            let batch = Qos0Batch {
                order: Default::default(),
                partition,
                lead,
                count: 1,
                bytes: Bytes::new(),
                stamp: 0,
                terms: Arc::default(),
                hashes: Arc::default(),
            };
            let mut path =
                Qos0Path { router: &mut router, delivery: &mut delivery, dispatcher: &mut dispatcher };
            path.receive(&mut conns, &batch);
            path.router.buffers[0].last_term
        };
        assert_eq!([2, 1, 3].map(&mut receive), [2, 2, 3]);
    }

    #[test]
    fn a_barrier_ends_the_terms_of_former_leaders_before_any_record_of_the_new_one() {
        let mut conns = Connections::sample();
        let shared = SharedState::new(conns.env.context.route, 1, false);
        shared.set_lead(Partition::new(0), LeaderView::remote(5));
        conns.env.context.shared = Arc::new(shared);
        let mut router = Qos0Router::new(&conns.env);
        router.barrier_passed(&conns.env);
        assert_eq!(router.buffers[0].last_term, 5);
    }
}
