//! Routing of QoS 0 messages without RETAIN. They are in memory only, and nobody waits for them.
//!
//! The leader of the topic's partition is the router, wherever publisher and subscribers are. If that is this node,
//! records go to the sessions here and, once a turn, to the other workers and nodes with subscriptions. If it is
//! another node, they go to it through the hub, and come back as those of any publisher. On a single node everything
//! is routed here.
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

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::shared_state::LeaderView;
use holdfast_node_channel::sys_topics::Value;
use holdfast_node_channel::{Event, Qos0Batch, Request};

use super::connections::Connections;
use super::delivery::Delivery;
use super::environment::Environment;
use super::origin::{Message, Origin};
use super::shared::Dispatcher;

/// Bytes of records that leave together, unless one record is larger.
const BATCH_BYTES: usize = 256 * 1024;

/// Records that wait for the end of the turn, and the terms of earlier ones.
#[derive(Debug)]
pub(super) struct Qos0Router {
    /// By partition; a single node has one buffer.
    buffers: Vec<Qos0Buffer>,
    /// Partitions with records in their buffer.
    filled: Vec<Partition>,
    /// Number of term changes of session groups when they were read last; `None`: never.
    terms_seen: Option<u64>,
}

/// QoS 0 records of one partition.
#[derive(Debug, Default)]
struct Qos0Buffer {
    /// Highest term of a record that was routed here, or of the leader at a barrier.
    last_term: u64,
    /// Leader that the buffered records are for.
    lead: LeaderView,
    count: u32,
    bytes: Vec<u8>,
}

/// The partition of a record, and its leader: the router of the record.
#[derive(Clone, Copy, Debug)]
struct Destination {
    partition: Partition,
    lead: LeaderView,
}

/// The parts of a worker that a QoS 0 message passes through.
pub(super) struct Qos0Path<'a> {
    pub(super) router: &'a mut Qos0Router,
    pub(super) delivery: &'a mut Delivery,
    pub(super) dispatcher: &'a mut Dispatcher,
}

impl Qos0Path<'_> {
    /// Routes a record from a client: delivers it if this node is its router, else sends it to the router.
    pub(super) fn route(&mut self, conns: &mut Connections, record: &Record<'_>) {
        let shared = &conns.env.context.shared;
        if shared.is_single_node() {
            let to = Destination { partition: Partition::new(0), lead: LeaderView::SINGLE_NODE };
            return self.deliver_and_share(conns, record, to);
        }
        let partition = conns.env.context.route.partition(record.topic);
        let lead = shared.lead(partition);
        let to = Destination { partition, lead };
        if lead.is_local() {
            self.deliver_and_share(conns, record, to);
        } else if lead.is_remote() {
            self.router.buffer(&mut conns.env, self.dispatcher, record, to);
        } else {
            conns.env.counters.dropped(Dropped::NoLeader);
        }
    }

    fn deliver_and_share(&mut self, conns: &mut Connections, record: &Record<'_>, to: Destination) {
        if to.lead != LeaderView::SINGLE_NODE {
            self.router.read_terms(&mut conns.env, self.dispatcher);
        }
        if others_subscribe(&conns.env, to) {
            self.router.buffer(&mut conns.env, self.dispatcher, record, to);
        }
        if !self.delivery.subscriptions.wants_qos0() {
            return;
        }
        let buffer = &mut self.router.buffers[to.partition.index()];
        buffer.last_term = buffer.last_term.max(to.lead.term());
        let origin = Origin::Qos0 { stamp: conns.env.now.wall };
        let times = if Fault::LiveTwice.is_in(conns.env.settings.fault) { 2 } else { 1 };
        for _ in 0..times {
            self.delivery.deliver(conns, self.dispatcher, Message { record, expiry: record.expiry, origin });
        }
    }

    /// Delivers records that another worker or another node routed or sent.
    pub(super) fn receive(&mut self, conns: &mut Connections, batch: &Qos0Batch) {
        let env = &mut conns.env;
        env.context.shared.remove_qos0_bytes(env.context.worker, batch.bytes.len());
        let buffer = &mut self.router.buffers[batch.partition.index()];
        if batch.lead.term() < buffer.last_term {
            return env.counters.dropped_some(Dropped::LeaderMoved, batch.count);
        }
        buffer.last_term = batch.lead.term();
        let own_terms = self.dispatcher.set_router_terms(Arc::clone(&batch.terms));
        let (mut rest, mut topic) = (&batch.bytes[..], "");
        // The bytes of another node may be anything.
        while let Some((record, more)) = Record::decode_after(rest, topic) {
            (rest, topic) = (more, record.topic);
            if let Some(expiry) = conns.env.expiry_left(&record, batch.stamp) {
                let origin = Origin::Qos0 { stamp: batch.stamp };
                self.delivery.deliver(conns, self.dispatcher, Message { record: &record, expiry, origin });
            }
        }
        self.dispatcher.set_router_terms(own_terms);
    }

    /// Delivers new values of the `$SYS` topics to the sessions of this worker, and to the members of the shared
    /// subscriptions that it dispatches.
    pub(super) fn deliver_sys_topics(&mut self, conns: &mut Connections, values: &[Value]) {
        // These messages have no router whose terms could differ from those of the dispatcher.
        let own_terms = self.dispatcher.set_router_terms(Arc::default());
        let origin = Origin::Qos0 { stamp: conns.env.now.wall };
        for value in values.iter().filter(|value| !value.fixed) {
            let message = Message { record: &value.record(), expiry: None, origin };
            self.delivery.deliver(conns, self.dispatcher, message);
        }
        self.dispatcher.set_router_terms(own_terms);
    }
}

impl Qos0Router {
    pub(super) fn new(env: &Environment) -> Self {
        let context = &env.context;
        let count = if context.shared.is_single_node() { 1 } else { usize::from(context.route.partitions()) };
        let mut buffers = Vec::new();
        buffers.resize_with(count, Qos0Buffer::default);
        Self { buffers, filled: Vec::new(), terms_seen: None }
    }

    /// Drops the records of former leaders from now on. After a barrier the leader table has the confirmed terms.
    pub(super) fn barrier_passed(&mut self, env: &Environment) {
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
            self.flush(env, dispatcher);
            self.terms_seen = Some(env.context.shared.terms_changed());
            dispatcher.set_router_terms(env.context.shared.terms());
        }
    }

    /// Buffers a record for the other workers and nodes.
    fn buffer(
        &mut self,
        env: &mut Environment,
        dispatcher: &Dispatcher,
        record: &Record<'_>,
        to: Destination,
    ) {
        let Destination { partition, lead } = to;
        let buffer = &self.buffers[partition.index()];
        if buffer.count > 0 && (buffer.lead != lead || buffer.bytes.len() >= BATCH_BYTES) {
            self.send(env, dispatcher, partition);
        }
        let buffer = &mut self.buffers[partition.index()];
        if buffer.count == 0 {
            buffer.lead = lead;
            self.filled.push(partition);
        }
        buffer.count += 1;
        record.encode(&mut buffer.bytes);
    }

    /// End of turn: sends all buffered records.
    pub(super) fn flush(&mut self, env: &mut Environment, dispatcher: &Dispatcher) {
        while let Some(partition) = self.filled.pop() {
            self.send(env, dispatcher, partition);
        }
    }

    fn send(&mut self, env: &mut Environment, dispatcher: &Dispatcher, partition: Partition) {
        let buffer = &mut self.buffers[partition.index()];
        let count = std::mem::take(&mut buffer.count);
        if count == 0 {
            return;
        }
        let (lead, bytes) = (buffer.lead, Bytes::from(std::mem::take(&mut buffer.bytes)));
        let routed_here = lead.is_local();
        let terms = if routed_here { Arc::clone(dispatcher.router_terms()) } else { Arc::default() };
        let batch = Qos0Batch { partition, lead, count, bytes, stamp: env.now.wall, terms };
        let (context, shared) = (&env.context, &env.context.shared);
        for worker in 0..if routed_here { context.workers } else { 0 } {
            if worker != context.worker && shared.is_subscribed(worker) {
                shared.add_qos0_bytes(worker, batch.bytes.len());
                env.out.peers[worker as usize].push(Event::Qos0(batch.clone()));
            }
        }
        if !routed_here || shared.has_remote_interest(partition, lead) {
            if shared.try_add_hub_bytes(batch.bytes.len()) {
                env.out.requests.push(Request::Qos0(batch));
            } else {
                env.counters.dropped_some(Dropped::QueueFull, count);
            }
        }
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
    use super::*;

    #[test]
    fn records_of_a_lower_term_are_dropped() {
        let mut conns = Connections::sample();
        let (mut router, mut delivery) = (Qos0Router::new(&conns.env), Delivery::new(&conns.env));
        let mut dispatcher = Dispatcher::new(1);
        let mut receive = |term| {
            let (partition, lead) = (Partition::new(0), LeaderView::remote(term));
            let batch =
                Qos0Batch { partition, lead, count: 1, bytes: Bytes::new(), stamp: 0, terms: Arc::default() };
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
        let shared = holdfast_node_channel::shared_state::SharedState::new(conns.env.context.route, 1, false);
        shared.set_lead(Partition::new(0), LeaderView::remote(5));
        conns.env.context.shared = Arc::new(shared);
        let mut router = Qos0Router::new(&conns.env);
        router.barrier_passed(&conns.env);
        assert_eq!(router.buffers[0].last_term, 5);
    }
}
