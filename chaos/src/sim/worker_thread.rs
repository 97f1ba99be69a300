//! A worker of a simulated node, with the part of its driver that reads and writes sockets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use holdfast_node_base::metrics::Counters;
use holdfast_node_channel::{ConnectionKey, Event, Mailbox, ReadRequest, Request};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::WorkerContext;
use holdfast_node_worker::worker::{List, Worker};

use super::inbox::Inbox;
use super::node_config::NodeConfig;
use super::socket::Socket;

/// Sockets by number.
pub(super) type Sockets = BTreeMap<u64, Socket>;

/// Output of a worker.
pub(super) enum Batch {
    Hub(Vec<Request>),
    Reads(Vec<ReadRequest>),
    Peer(usize, Vec<Event>),
    Write(u32),
}

pub(super) struct WorkerThread {
    pub(super) worker: Worker,
    pub(super) inbox: Inbox<Event>,
    pub(super) batches: VecDeque<Batch>,
    pub(super) turn_open: bool,
    pub(super) ticked_at: u64,
    pub(super) reads: u64,
    /// Timeouts of the worker that the history has.
    pub(super) order_timeouts: u64,
    /// Socket numbers by slot of the worker.
    pub(super) slots: Vec<Option<u64>>,
}

impl WorkerThread {
    pub(super) fn new(context: WorkerContext, config: &NodeConfig, inbox: Arc<Mailbox<Event>>) -> Self {
        let mut worker =
            Worker::new(context, Arc::clone(&config.settings), WorkerCounters::new(Counters::new()));
        config.step.into_iter().for_each(|step| worker.set_step(step));
        let (batches, slots) = (VecDeque::new(), Vec::new());
        Self {
            worker,
            inbox: Inbox::new(inbox),
            batches,
            turn_open: false,
            ticked_at: 0,
            reads: 0,
            order_timeouts: 0,
            slots,
        }
    }

    /// Takes new events from the inbox, if the hub is not waiting for its disk.
    pub(super) fn take_events(&mut self, ready: bool) {
        if ready {
            self.inbox.fill();
        }
    }

    pub(super) fn input(&mut self, key: ConnectionKey, bytes: &[u8]) {
        let used = self.worker.input(key, bytes);
        if let Some(conn) = self.worker.conn(key)
            && used < bytes.len()
        {
            conn.input = bytes[used..].to_vec();
        }
        self.turn_open = true;
    }

    /// Writes the output of a connection to its socket, as far as there is room. Closes the connection if it is to be
    /// closed.
    pub(super) fn write(&mut self, slot: u32, sockets: &mut Sockets) {
        let Some(number) = self.slots.get(slot as usize).copied().flatten() else { return };
        let (Some(conn), Some(socket)) = (self.worker.conn_at(slot), sockets.get_mut(&number)) else {
            return;
        };
        let Some(key) = socket.key else { return };
        conn.listed.leave(List::Output);
        let mut broken = false;
        let before = conn.unwritten();
        while !conn.blocked && conn.unwritten() > 0 {
            let next = conn.next_output();
            let bytes = next.len().min(socket.room());
            broken = socket.abandoned && socket.ended;
            socket.to_client.extend_from_slice(&next[..bytes]);
            conn.blocked = bytes < next.len();
            conn.advance_output(bytes);
        }
        let (done, room, closing) = (conn.unwritten() == 0, conn.unwritten() < before, conn.is_closing());
        if done {
            self.worker.written(slot);
        } else if room {
            self.worker.compact(slot);
        }
        if room {
            self.worker.output_written(slot);
        }
        if broken || closing {
            self.remove(key, number, sockets);
        }
        self.turn_open |= self.worker.has_more();
    }

    pub(super) fn remove(&mut self, key: ConnectionKey, number: u64, sockets: &mut Sockets) {
        self.worker.remove(key);
        self.slots[key.slot as usize] = None;
        if let Some(socket) = sockets.get_mut(&number) {
            socket.key = None;
        }
        self.turn_open = true;
    }
}
