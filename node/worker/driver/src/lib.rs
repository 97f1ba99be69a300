//! The thread of a worker: connects a [`Worker`], which does no I/O, to sockets, clock and mailbox.
//!
//! Each connection has a task that reads it; one task writes to all of them. It runs after all readable connections
//! were read, so that the results need only one write per receiver and one batch per thread.

mod connection;
mod newcomers;
mod connect_queue;
mod hang_up;
mod drain;
mod events;
mod output;
mod input_budget;
mod layered;
mod reasons;
mod revocation;
mod tcp_probes;
mod ticks;
mod task;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_codec::ReasonCode;
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_authentication::Verifiers;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::metrics::{Latencies, listener_connections};
use holdfast_node_channel::history::{HistoryError, HistoryPage, HistoryRequest};
use holdfast_node_channel::thread_progress::{Progress, ThreadKind};
use holdfast_node_channel::{
    Accepted, ConnectionKey, Event, Mailbox, ReadRequest, ReplayPage, ReplayRequest, Request, Wake,
};
use holdfast_node_context::close::Close;
use holdfast_node_context::environment::{Now, Outgoing};
use holdfast_node_transport::{TransportConfig, TransportLayers};
use holdfast_node_worker::worker::{UnreadInput, Worker};
use slab::Slab;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;

use connect_queue::ConnectQueue;
use connection::{ConnectionReader, Reader};
use input_budget::InputBudget;
use layered::{Encoder, Layered};
use revocation::RevocationCheck;
use task::Name;
use ticks::{IDLE_CONNECTIONS_MAX, IdleTicks, TICK};

pub use hang_up::{LEFT_AFTER_MS, has_left, which_have_hung_up};

/// Bytes read from a socket at a time.
pub(crate) const READ_BYTES: usize = 64 * 1024;

/// Channels of a worker.
pub struct Channels {
    /// The worker's own mailbox.
    pub inbox: Arc<Mailbox<Event>>,
    /// Notified when the mailbox receives an event.
    pub wakeup: Arc<Notify>,
    /// The hub.
    pub hub: Arc<Mailbox<Request>>,
    /// The log reader.
    pub reads: Arc<Mailbox<ReadRequest>>,
    /// The thread that reads the history.
    pub history: Arc<Mailbox<HistoryRequest>>,
    /// The threads that verify what clients show.
    pub verifiers: Verifiers,
    /// All workers, by number.
    pub peers: Vec<Arc<Mailbox<Event>>>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Group time minus monotonic time, in milliseconds. Workers use group time as the time of day.
    pub clock_offset: Arc<AtomicU64>,
    /// Transport layers of each listener, by its number.
    pub transports: Arc<[TransportConfig]>,
}

impl Channels {
    /// The time for the next call of the worker.
    pub fn now(&self) -> Now {
        let monotonic = u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        Now { monotonic, group: monotonic + self.clock_offset.load(Ordering::Relaxed) }
    }

    /// Sends the batches of a turn.
    pub fn send(&self, outgoing: &mut Outgoing) {
        // First, so that no later message overtakes their QoS 0 through the hub.
        for (peer, events) in self.peers.iter().zip(&mut outgoing.peers) {
            peer.send(events);
        }
        if outgoing.requests.iter().all(Request::can_wait) {
            self.hub.send_lazily(&mut outgoing.requests);
        } else {
            self.hub.send(&mut outgoing.requests);
        }
        self.reads.send(&mut outgoing.reads);
        if let Some(counts) = outgoing.topic_counts.take() {
            self.history.send_one(HistoryRequest::Counted(counts));
        }
        for request in outgoing.replays.drain(..) {
            self.read_history(request);
        }
        self.verifiers.send(&mut outgoing.secret_checks, &mut outgoing.service_calls);
    }

    /// Asks for a page of the log that is replayed to a session.
    fn read_history(&self, ReplayRequest { from, query }: ReplayRequest) {
        let inbox = Arc::clone(&self.inbox);
        let reply = move |page: Result<HistoryPage, HistoryError>| {
            if let Err(error) = &page {
                tracing::warn!(%error, "cannot replay the log to a client");
            }
            let (connection, tag) = (from.connection, from.tag);
            inbox.send_one(Event::Replay(Box::new(ReplayPage { connection, tag, page: page.ok() })));
        };
        self.history.send_one(HistoryRequest::Page(Box::new(query), Box::new(reply)));
    }
}

/// Wakes the thread of a worker.
pub struct NotifyWake(pub Arc<Notify>);

impl Wake for NotifyWake {
    fn wake(&self) {
        self.0.notify_one();
    }
}

/// State that the tasks of a worker share. All of them run on one thread.
pub(crate) struct Driver {
    pub(crate) worker: RefCell<Worker>,
    pub(crate) buffer: RefCell<Vec<u8>>,
    /// Decoded bytes of a connection with transport layers.
    plain: RefCell<Vec<u8>>,
    encoder: RefCell<Encoder>,
    connect_queue: RefCell<ConnectQueue>,
    /// Monotonic time of the last search for clients that have given up, ms.
    swept_at: Cell<u64>,
    input_budget: RefCell<InputBudget>,
    revocation: RefCell<RevocationCheck>,
    sockets: RefCell<Slab<Socket>>,
    socket_of_slot: RefCell<Vec<Option<usize>>>,
    end_turn: Notify,
    turn_ending: Cell<bool>,
    idle_ticks: IdleTicks,
    /// A step is a batch of the mailbox, or a tick that finds it empty.
    progress: Progress,
    channels: Channels,
    deliver: metrics::Histogram,
    /// Open connections of each listener, by its number.
    listeners: Vec<metrics::Gauge>,
    /// Time of the first event of this turn.
    turn_began: Cell<Option<Duration>>,
    /// Time from which on no socket is read before the mailbox is handled.
    mailbox_due_at: Cell<Duration>,
}

struct Socket {
    key: ConnectionKey,
    /// Number of the listener.
    listener: usize,
    write: OwnedWriteHalf,
    /// `None`: MQTT directly over TCP.
    layers: Option<layered::Shared>,
}

impl Socket {
    fn has_unsent(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| layers.borrow().has_unsent())
    }

    fn is_blocked(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| layers.borrow().is_blocked())
    }

    fn is_revoked(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| layers.borrow().layers.is_revoked())
    }

    fn finish(&self) {
        if let Some(layers) = &self.layers {
            layers.borrow_mut().finish(&self.write);
        }
    }
}

/// Runs a worker until it has received [`Event::Stop`] and its connections are closed.
///
/// # Errors
/// [`std::io::Error`] if the runtime cannot be created. The thread ends.
pub fn run(worker: Worker, channels: Channels) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async move {
        let listeners = channels.transports.iter().map(|transport| listener_connections(&transport.name));
        let driver = Rc::new(Driver {
            listeners: listeners.collect(),
            input_budget: RefCell::new(InputBudget::new(worker.settings().unfinished_bytes_max)),
            progress: worker.context().shared.threads.watch(ThreadKind::Worker),
            worker: RefCell::new(worker),
            buffer: RefCell::new(vec![0; READ_BYTES]),
            plain: RefCell::default(),
            encoder: RefCell::default(),
            connect_queue: RefCell::default(),
            swept_at: Cell::new(0),
            revocation: RefCell::default(),
            sockets: RefCell::new(Slab::new()),
            socket_of_slot: RefCell::new(Vec::new()),
            end_turn: Notify::new(),
            turn_ending: Cell::new(false),
            idle_ticks: IdleTicks::default(),
            channels,
            deliver: Latencies::new().deliver,
            turn_began: Cell::new(None),
            mailbox_due_at: Cell::default(),
        });
        task::spawn_local(Name::EndTurn, end_turns(Rc::clone(&driver)));
        task::spawn_local(Name::Tick, tick(Rc::clone(&driver)));
        events::run(driver).await;
    });
    Ok(())
}

async fn tick(driver: Rc<Driver>) {
    loop {
        let has_open_turn = driver.turn_ending.get();
        events::handle_quiet(&driver);
        driver.set_now();
        let large_packet_waits_since = driver.input_budget.borrow().waits_since();
        let input = UnreadInput { bytes: &|key| driver.unread_bytes(key), large_packet_waits_since };
        driver.worker.borrow_mut().tick(|key| driver.has_unread(key), &input);
        if driver.channels.inbox.is_empty() {
            driver.progress.step();
        }
        driver.sweep_newcomers();
        driver.close_revoked();
        driver.close_stalled_senders();
        driver.request_end_of_turn();
        if driver.worker.borrow().has_ended() {
            driver.channels.wakeup.notify_one();
        }
        // The end of a turn may start a timer.
        let is_settled = !has_open_turn && large_packet_waits_since.is_none();
        let next_timer = driver.worker.borrow().next_timer_ms().filter(|_| is_settled);
        let rest = driver.idle_ticks.count(next_timer.map(Duration::from_millis));
        let may_rest = driver.sockets.borrow().len() <= IDLE_CONNECTIONS_MAX
            && driver.connect_queue.borrow().is_empty()
            && !driver.worker.borrow().needs_each_tick();
        driver.idle_ticks.sleep(if may_rest { rest } else { TICK }).await;
    }
}

async fn end_turns(driver: Rc<Driver>) {
    let mut outgoing = Outgoing::new(driver.channels.peers.len());
    let mut dirty = Vec::new();
    let mut downloads = VecDeque::new();
    loop {
        driver.end_turn.notified().await;
        driver.turn_ending.set(false);
        driver.worker.borrow_mut().end_turn(&mut outgoing);
        driver.channels.send(&mut outgoing);
        if !driver.channels.inbox.is_empty() {
            // The hub may have left out the wake-up before this turn added a filter or began to wait.
            driver.channels.inbox.announce();
        }
        driver.worker.borrow_mut().take_dirty(&mut dirty);
        output::write_all(&driver, &mut dirty, &mut downloads);
        if let Some(began) = driver.turn_began.take() {
            driver.deliver.record(driver.channels.clock.monotonic() - began);
        }
        driver.resume_large_packets();
        let has_called = driver.call_newcomers();
        if driver.worker.borrow().has_more() || has_called || !downloads.is_empty() {
            driver.end_turn_soon();
            tokio::task::yield_now().await;
        }
    }
}

impl Driver {
    pub(crate) fn set_now(&self) {
        self.worker.borrow_mut().now = self.channels.now();
    }

    /// Ends the turn after all events that are ready now were handled.
    pub(crate) fn end_turn_soon(&self) {
        // In this order, the tick of a worker that has rested finds the turn ended.
        self.request_end_of_turn();
        self.idle_ticks.reset();
    }

    fn request_end_of_turn(&self) {
        if !self.turn_ending.replace(true) {
            self.end_turn.notify_one();
        }
    }

    fn accept(self: &Rc<Self>, accepted: Accepted) {
        let Accepted { stream, peer, permit, listener: number, place } = accepted;
        let listener = usize::from(number);
        let transport = &self.channels.transports[listener];
        let layers = TransportLayers::new(transport, peer);
        let opened = TcpStream::from_std(stream).map_err(|error| error.to_string());
        let (stream, layers) =
            match opened.and_then(|stream| Ok((stream, layers.map_err(|error| error.to_string())?))) {
                Ok(opened) => opened,
                Err(error) => {
                    tracing::debug!(%peer, %error, "a connection failed before it was served");
                    return;
                }
            };
        let layers = layers.map(Layered::new);
        let (read, write) = stream.into_split();
        let mut worker = self.worker.borrow_mut();
        let key = worker.accept(peer);
        if let Some(conn) = worker.conn(key) {
            conn.peer.set_listener(number, transport.clients.clone());
        }
        drop(worker);
        let at = self.sockets.borrow_mut().insert(Socket { key, listener, write, layers: layers.clone() });
        self.listeners[listener].increment(1.0);
        let mut places = self.socket_of_slot.borrow_mut();
        let slot = key.slot as usize;
        if places.len() <= slot {
            places.resize(slot + 1, None);
        }
        places[slot] = Some(at);
        drop(places);
        let socket = Reader { half: read, permit, layers };
        task::spawn_local(Name::Connection, ConnectionReader::new(Rc::clone(self), key, socket, place));
    }

    fn resume_large_packets(&self) {
        let mut worker = self.worker.borrow_mut();
        // It follows the memory limit.
        self.input_budget.borrow_mut().set_bytes(worker.settings().unfinished_bytes_max);
        for key in worker.resumed() {
            self.input_budget.borrow_mut().release(*key);
        }
        while let Some(key) = self.input_budget.borrow_mut().next_admitted(worker.now.monotonic) {
            if let Some(waker) = worker.conn(key).and_then(|conn| conn.waker.as_ref()) {
                waker.wake_by_ref();
            }
        }
    }

    /// Closes connections whose unfinished packet holds up those of others, unless this node is the slow one.
    fn close_stalled_senders(&self) {
        let mut worker = self.worker.borrow_mut();
        for key in self.input_budget.borrow().stalled(worker.now.monotonic) {
            if worker
                .conn(key)
                .is_some_and(|conn| conn.output_blocked() || conn.awaits_rest() && !self.has_unread(key))
            {
                let reason = "it sends a large packet too slowly, and other clients need the buffer space (mqtt.incoming_node_bytes)";
                worker.close_because(
                    key,
                    Close::ByBroker(ReasonCode::QuotaExceeded),
                    ProviderReason::limit("mqtt.incoming_node_bytes", reason),
                );
            }
        }
    }

    /// Closes connections whose client certificate has been revoked since they were opened.
    fn close_revoked(&self) {
        let sockets = self.sockets.borrow();
        for key in self.revocation.borrow_mut().step(&self.channels.transports, &sockets) {
            let reason = reasons::revoked();
            self.worker.borrow_mut().close_because(key, Close::ByBroker(ReasonCode::NotAuthorized), reason);
        }
    }

    /// Removes the transport layers of a connection: from now on, MQTT is written directly.
    fn drop_layers(&self, key: ConnectionKey) {
        let at = self.socket_of_slot.borrow().get(key.slot as usize).copied().flatten();
        let mut sockets = self.sockets.borrow_mut();
        if let Some(socket) = at.and_then(|at| sockets.get_mut(at)).filter(|socket| socket.key == key) {
            socket.layers = None;
        }
    }

    /// Closes the socket of a connection, and removes the connection.
    pub(crate) fn remove(&self, key: ConnectionKey) {
        let mut worker = self.worker.borrow_mut();
        let Some(conn) = worker.conn(key) else { return };
        let waker = conn.waker.take();
        worker.remove(key);
        self.input_budget.borrow_mut().release(key);
        drop(worker);
        if let Some(at) = self.socket_of_slot.borrow_mut().get_mut(key.slot as usize).and_then(Option::take) {
            let socket = self.sockets.borrow_mut().remove(at);
            self.listeners[socket.listener].decrement(1.0);
        }
        if let Some(waker) = waker {
            waker.wake();
        }
        self.end_turn_soon();
        if self.worker.borrow().has_ended() {
            self.channels.wakeup.notify_one();
        }
    }
}
