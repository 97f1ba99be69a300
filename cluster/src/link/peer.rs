//! State of one peer: its queues, its main connection and its figures.
//!
//! Invariant: `Up` and `Down` of a node alternate in the inbox, and its frames arrive between them.

use std::array;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_log::NodeId;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::addresses::{PeerAddresses, canonical};
use super::close_code::CloseCode;
use super::congestion::saturated_time;
use super::frame::Frame;
use super::hello::{Hello, Purpose};
use super::inbox::Inbox;
use super::lane::{Lane, QUEUES, SPECS};
use super::net::{Incoming, Peer, PeerFigures};
use super::queue::Queue;

/// Size of an `Up` or `Down` item for the limit of the inbox, in bytes.
const CHANGE_BYTES: usize = 64;
/// Time in which a connection has to answer to keep its place. The new one waits for its hello meanwhile, for three seconds.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a peer.
pub(super) struct PeerState {
    pub node: NodeId,
    addresses: Mutex<PeerAddresses>,
    pub queues: [Queue; QUEUES],
    /// Wakes the task that connects to the peer.
    pub wake_dialer: Notify,
    status: Mutex<PeerStatus>,
    /// Number of the main connection, 0 while there is none.
    generation: AtomicU64,
    sent: AtomicU64,
    received: AtomicU64,
}

#[derive(Default)]
struct PeerStatus {
    main: Option<MainConnection>,
    /// The connection on which this node sends its bulk lane.
    bulk: Option<quinn::Connection>,
    /// Sum over the connections that have ended.
    ended: PathCounters,
    /// Where the peer was last seen outside the main connection, or else where that has ended.
    seen_at: Option<SocketAddr>,
    generations: u64,
    removed: bool,
    /// Whether a hello of the peer has arrived.
    has_answered: bool,
    /// Why the last attempt to connect failed, if a certificate was the cause.
    refusal: Option<String>,
}

impl PeerStatus {
    fn replace_bulk(&mut self, bulk: Option<quinn::Connection>) {
        if let Some(ended) = std::mem::replace(&mut self.bulk, bulk) {
            self.ended = self.ended.add(&ended);
        }
    }
}

struct MainConnection {
    connection: quinn::Connection,
    start_number: u64,
    uuid: String,
    /// Newest protocol version of the peer.
    protocol_max: u32,
}

/// Packet counters of QUIC connections.
#[derive(Clone, Copy, Default)]
struct PathCounters {
    sent: u64,
    lost: u64,
    congestion: u64,
    acknowledgements: u64,
    saturated: Duration,
}

impl PathCounters {
    /// Adds the counters of a connection.
    fn add(self, connection: &quinn::Connection) -> Self {
        let stats = connection.stats();
        let path = stats.path;
        Self {
            sent: self.sent + path.sent_packets,
            lost: self.lost + path.lost_packets,
            congestion: self.congestion + path.congestion_events,
            acknowledgements: self.acknowledgements + stats.frame_rx.acks,
            saturated: self.saturated + saturated_time(connection),
        }
    }
}

impl PeerState {
    pub(super) fn new(peer: Peer) -> Self {
        Self {
            node: peer.node,
            addresses: Mutex::new(PeerAddresses::new(peer.address)),
            queues: array::from_fn(|queue_index| Queue::new(SPECS[queue_index].queue_bytes_max)),
            wake_dialer: Notify::new(),
            status: Mutex::default(),
            generation: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
        }
    }

    /// Number of the main connection. `None` while there is none.
    pub(super) fn generation(&self) -> Option<u64> {
        Some(self.generation.load(Ordering::Acquire)).filter(|number| *number != 0)
    }

    pub(super) fn addresses(&self) -> MutexGuard<'_, PeerAddresses> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The address for the next connection.
    pub(super) fn address(&self) -> String {
        self.addresses().current()
    }

    /// Notes where a peer may be that is not connected, and dials it soon.
    pub(super) fn learn_address(&self, address: String) {
        if self.generation().is_none() {
            self.addresses().learn(address);
            self.wake_dialer.notify_one();
        }
    }

    /// Notes that an authenticated hello of the peer has come from `source`.
    pub(super) fn seen_at(&self, source: SocketAddr) {
        self.lock().seen_at = Some(source);
    }

    /// The address from which the peer has last sent. It needs no name server, and holds if the peer has moved unawares.
    pub(super) fn last_seen(&self) -> Option<SocketAddr> {
        let status = self.lock();
        status.main.as_ref().map(|main| main.connection.remote_address()).or(status.seen_at).map(canonical)
    }

    /// Notes that the peer has agreed to dial back.
    pub(super) fn will_dial_back(&self) {
        self.lock().has_answered = true;
    }

    pub(super) fn set_refusal(&self, refusal: Option<String>) {
        self.lock().refusal = refusal;
    }

    pub(super) fn refusal(&self) -> Option<String> {
        self.lock().refusal.clone()
    }

    pub(super) fn has_answered(&self) -> bool {
        self.lock().has_answered
    }

    /// Refuses a hello from `source` that would replace a main connection to another address, if that still answers.
    pub(super) async fn check_duplicate(&self, hello: &Hello, source: SocketAddr) -> Result<(), CloseCode> {
        let is_replaced = |main: &&MainConnection| {
            let redials = main.start_number == hello.start_number && hello.purpose == Purpose::Main as i32;
            main.uuid == hello.node_uuid && (main.start_number < hello.start_number || redials)
        };
        let main = self.lock().main.as_ref().filter(is_replaced).map(|main| main.connection.clone());
        // Two processes cannot have one address, so the earlier one has ended.
        match main.filter(|main| main.remote_address() != source) {
            Some(main) if self.answers(&main).await => Err(CloseCode::Duplicate),
            _ => Ok(()),
        }
    }

    /// Whether the other end of the main connection acknowledges a packet. Its link does so even while its hub waits.
    async fn answers(&self, main: &quinn::Connection) -> bool {
        let probe = Frame::Raft(Vec::new()).encode().expect("an empty frame is small");
        let before = main.stats().frame_rx.acks;
        let deadline = Instant::now() + PROBE_TIMEOUT;
        while main.close_reason().is_none() && Instant::now() < deadline {
            if main.stats().frame_rx.acks > before {
                return true;
            }
            // The frames of a full queue serve as probes too.
            let _ = self.queues[Lane::Control.queue_index()].push(probe.clone());
            sleep(PROBE_INTERVAL).await;
        }
        false
    }

    /// Makes `connection` the main one and closes the older one. Returns its number.
    pub(super) fn set_connected(
        &self,
        connection: &quinn::Connection,
        hello: &Hello,
        inbox: &Inbox,
    ) -> Result<u64, CloseCode> {
        let mut status = self.lock();
        if status.removed {
            return Err(CloseCode::UnknownNode);
        }
        match &status.main {
            Some(main) if main.uuid != hello.node_uuid => return Err(CloseCode::SameId),
            Some(main) if main.start_number > hello.start_number => return Err(CloseCode::Stale),
            _ => self.disconnect(&mut status, CloseCode::Replaced, inbox),
        }
        status.generations += 1;
        status.seen_at = None;
        status.refusal = None;
        status.has_answered = true;
        status.main = Some(MainConnection {
            connection: connection.clone(),
            start_number: hello.start_number,
            uuid: hello.node_uuid.clone(),
            protocol_max: hello.protocol_max,
        });
        self.generation.store(status.generations, Ordering::Release);
        inbox.push(Incoming::Up { node: self.node, start_number: hello.start_number }, CHANGE_BYTES);
        self.wake_dialer.notify_one();
        Ok(status.generations)
    }

    /// Handles the end of the main connection with the number `generation`.
    pub(super) fn connection_ended(&self, generation: u64, inbox: &Inbox) {
        let mut status = self.lock();
        if self.generation() == Some(generation) {
            self.disconnect(&mut status, CloseCode::Done, inbox);
        }
    }

    /// Closes the main connection if the peer speaks only older protocol versions.
    pub(super) fn close_below_protocol(&self, version: u32, inbox: &Inbox) {
        let mut status = self.lock();
        if status.main.as_ref().is_some_and(|main| main.protocol_max < version) {
            self.disconnect(&mut status, CloseCode::Protocol, inbox);
        }
    }

    /// Closes the main connection permanently: the node is no longer a peer.
    pub(super) fn remove(&self, inbox: &Inbox) {
        let mut status = self.lock();
        status.removed = true;
        self.disconnect(&mut status, CloseCode::UnknownNode, inbox);
    }

    /// Handles the request to dial back. A main connection from an earlier start of the peer has ended and gets
    /// closed. A node with another directory is refused, so it cannot close anything.
    pub(super) fn end_earlier_start(&self, hello: &Hello, inbox: &Inbox) -> Result<(), CloseCode> {
        let mut status = self.lock();
        match &status.main {
            Some(main) if main.uuid != hello.node_uuid => return Err(CloseCode::SameId),
            Some(main) if main.start_number < hello.start_number => {
                self.disconnect(&mut status, CloseCode::Replaced, inbox)
            }
            _ => {}
        }
        self.wake_dialer.notify_one();
        Ok(())
    }

    /// Number of the main connection. `None` if it belongs to another start of the peer.
    pub(super) fn generation_of(&self, start_number: u64) -> Option<u64> {
        let status = self.lock();
        let main = status.main.as_ref()?;
        (main.start_number == start_number).then_some(status.generations)
    }

    /// Notes the connection of the bulk lane, or its end, for the figures.
    pub(super) fn set_bulk(&self, connection: Option<quinn::Connection>) {
        self.lock().replace_bulk(connection);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn figures(&self) -> PeerFigures {
        let status = self.lock();
        let open = status.main.iter().map(|main| &main.connection).chain(&status.bulk);
        let PathCounters { sent, lost, congestion, acknowledgements, saturated } =
            open.fold(status.ended, PathCounters::add);
        PeerFigures {
            node: self.node,
            up: status.main.is_some(),
            rtt: status.main.as_ref().map(|main| main.connection.rtt()),
            window_bytes: status.main.as_ref().map_or(0, |main| main.connection.stats().path.cwnd),
            sent_packets: sent,
            lost_packets: lost,
            congestion_events: congestion,
            acknowledgements,
            saturated,
            sent_bytes: self.sent.load(Ordering::Relaxed),
            received_bytes: self.received.load(Ordering::Relaxed),
            queued_bytes: array::from_fn(|queue_index| self.queues[queue_index].bytes()),
            dropped: array::from_fn(|queue_index| self.queues[queue_index].dropped()),
        }
    }

    fn disconnect(&self, status: &mut PeerStatus, code: CloseCode, inbox: &Inbox) {
        let Some(main) = status.main.take() else { return };
        status.ended = status.ended.add(&main.connection);
        status.seen_at.get_or_insert(main.connection.remote_address());
        status.replace_bulk(None);
        self.generation.store(0, Ordering::Release);
        code.close(&main.connection);
        for queue in &self.queues {
            queue.clear();
        }
        inbox.push(Incoming::Down { node: self.node }, CHANGE_BYTES);
        self.wake_dialer.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, PeerStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
