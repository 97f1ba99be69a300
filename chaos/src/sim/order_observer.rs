//! Records what only the nodes know about order: waits that were given up, connections that were lost with their node or taken
//! over, and the stored order of messages. It draws no random number.

use std::collections::BTreeMap;

use holdfast_chaos_checkers::history::OrderEvent;
use holdfast_log::Offset;
use holdfast_node_base::message::records;

use super::client::{Client, Role};
use super::host::Host;
use super::node::Node;
use super::recorder::{ConnectionRef, Recorder};
use super::socket::Socket;
use super::worker_thread::Sockets;
use crate::workload::payload;

/// Size of one read from the log, in bytes.
const READ_BYTES: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct OrderObserver {
    /// The last connection of each client, until it is interrupted.
    connections: Vec<ConnectionRef>,
    /// By client: the number of its CONNECTs since the last one without an answer.
    unanswered: BTreeMap<usize, u32>,
    /// By client: the connection that got its session last.
    last_opened: BTreeMap<usize, u64>,
    /// Offset up to which the log was read, by partition.
    read_up_to: BTreeMap<u16, u64>,
    /// Stages of reshapes that any node has seen begin.
    reshape_stages: u64,
    /// Waits that all workers have given up.
    pub(super) timeouts: u64,
}

impl OrderObserver {
    /// A client sends CONNECT, which takes its last connection over.
    pub(super) fn connecting(&mut self, new: ConnectionRef, recorder: &mut Recorder) {
        self.interrupt(|last| last.client == new.client, recorder);
        self.connections.push(new);
        self.unanswered.entry(new.client.into()).and_modify(|since| *since += 1);
    }

    /// A client leaves before its CONNACK. That CONNECT may still take a later connection over.
    pub(super) fn left_unanswered(&mut self, client: usize) {
        self.unanswered.insert(client, 0);
    }

    /// A connection has got its session. If a later connection had it before, this late CONNECT has taken that one over.
    pub(super) fn opened(&mut self, connection: u64, socket: &Socket, recorder: &mut Recorder) {
        if let Some(later) =
            self.last_opened.insert(socket.client, connection).filter(|last| *last > connection)
        {
            recorder.order(OrderEvent::Superseded { connection: later });
        }
    }

    /// A node no longer serves a connection. It counts as taken over if a CONNECT without an answer came just before it, or if
    /// there was any such CONNECT and the client has not ended the connection.
    pub(super) fn closed(&self, connection: u64, socket: &Socket, recorder: &mut Recorder) {
        if self.unanswered.get(&socket.client).is_some_and(|since| *since <= 1 || !socket.ended) {
            recorder.order(OrderEvent::Superseded { connection });
        }
    }

    /// Records the connections of nodes that may have lost their lease.
    pub(super) fn record_lost_nodes(&mut self, hosts: &[Host], recorder: &mut Recorder) {
        // A reshape also ends the boot of a node that is cut off, and has not heard of it yet.
        let stages =
            hosts.iter().filter_map(|host| Some(host.node.as_ref()?.hub.reshape_stages())).max().unwrap_or(0);
        if stages > self.reshape_stages {
            self.reshape_stages = stages;
            self.interrupt(|_| true, recorder);
        }
        for (index, host) in (0u16..).zip(hosts) {
            if host.frozen() || host.node.as_ref().is_none_or(|node| !node.is_serving() || node.is_stalled())
            {
                self.interrupt(|last| last.node == index, recorder);
            }
        }
    }

    fn interrupt(&mut self, is_hit: impl Fn(&ConnectionRef) -> bool, recorder: &mut Recorder) {
        for ConnectionRef { connection, .. } in self.connections.extract_if(.., |last| is_hit(last)) {
            recorder.order(OrderEvent::Interrupted { connection });
        }
    }

    /// Records new timeouts of each worker for its subscribers, and for all groups, which any worker may dispatch.
    pub(super) fn record_timeouts(
        &mut self,
        (host, node): (usize, &mut Node),
        clients: &[Client],
        sockets: &Sockets,
        recorder: &mut Recorder,
    ) {
        for worker in 0..node.workers() {
            let count = node.take_order_timeouts(worker);
            if count == 0 {
                continue;
            }
            self.timeouts += count;
            for (index, client) in clients.iter().enumerate() {
                let Role::Subscriber(role) = &client.role else { continue };
                let mut own = sockets.values().filter(|socket| socket.client == index);
                if role.is_member() || own.any(|socket| (socket.host, socket.worker) == (host, worker)) {
                    recorder.order(OrderEvent::TimedOut { subscriber: role.index() });
                }
            }
        }
    }

    /// Records the messages that this node is the first to have committed.
    pub(super) fn record_stored(&mut self, node: &Node, recorder: &mut Recorder) {
        for partition in node.route.all_partitions() {
            let Some((first, end)) = node.reader.bounds(partition.group()) else { continue };
            let up_to = self.read_up_to.entry(partition.get()).or_default();
            *up_to = first.get().max(*up_to);
            if *up_to >= end.get() {
                continue;
            }
            // Another replica has what is damaged here.
            for entry in
                node.reader.read(partition.group(), Offset::new(*up_to), READ_BYTES).unwrap_or_default()
            {
                *up_to = entry.end().get();
                for record in records(&entry.payload) {
                    if let Ok(message) = payload::decode(record.payload, record.topic.as_bytes()) {
                        recorder.order(OrderEvent::Stored { message, retain: record.retain });
                    }
                }
            }
        }
    }
}
