//! One connection: its input and output, and its session once it has one.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_codec::{Limits, Version, decode_fixed_header};
use holdfast_node_access::{ClientCertificate, Mechanism, SecurityContext};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::sockets::{Permit, Sockets};
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{IntegrationClient, Session};
use holdfast_node_state::session::op::Attach;

use super::connection_index::Followed;
use super::delivery_cutoff::DeliveryCutoff;
use super::output_memory::OutputMemory;
use super::retained_will::RetainedWill;
use super::tap::Tap;
use holdfast_node_authentication::Attempt;

/// Bytes from which an unfinished packet is gathered instead of being copied with each read.
const LARGE_BYTES: usize = 16 * 1024;
/// Unanswered SUBSCRIBEs and UNSUBSCRIBEs of one connection at which reading pauses.
const OPEN_REQUESTS_MAX: u16 = 32;

/// Address of a client, and its share of the limit of its listener.
#[derive(Debug)]
pub struct Peer {
    address: SocketAddr,
    /// `None`: all of it is unset.
    details: Option<Box<PeerDetails>>,
    /// Number of its listener.
    listener: u16,
    /// Whether it is a web page of another site, which must show a password or token.
    pub is_foreign_page: bool,
    /// Whether it has asked for a Keep Alive that the TCP probes of its socket do not respect yet.
    pub must_postpone_probes: bool,
    /// Whether it has closed its socket while it waited for its CONNACK. Then the socket is read although the connection is paused.
    pub has_hung_up: bool,
}

/// What most connections lack once they have a session.
#[derive(Debug, Default)]
struct PeerDetails {
    certificate: Option<Arc<ClientCertificate>>,
    /// Connected clients of its listener, if that has a limit of its own.
    clients: Option<Arc<Sockets>>,
    /// Counts this client among them until the connection ends.
    permit: Option<Permit>,
    claimed_id: Option<Arc<str>>,
}

impl Peer {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            details: None,
            listener: 0,
            is_foreign_page: false,
            must_postpone_probes: false,
            has_hung_up: false,
        }
    }

    /// Address of the client. Behind a proxy it is the one that the proxy names.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the address that a proxy names.
    pub fn set_address(&mut self, address: SocketAddr) {
        self.address = address;
    }

    /// Verified certificate of the client; `None`: it has shown none.
    pub(crate) fn certificate(&self) -> Option<&Arc<ClientCertificate>> {
        self.details.as_ref()?.certificate.as_ref()
    }

    /// Sets the certificate that the TLS layer has verified.
    pub fn set_certificate(&mut self, certificate: ClientCertificate) {
        self.details.get_or_insert_default().certificate = Some(Arc::new(certificate));
    }

    /// Sets the listener and its limit.
    pub fn set_listener(&mut self, number: u16, clients: Option<Arc<Sockets>>) {
        self.listener = number;
        if clients.is_some() {
            self.details.get_or_insert_default().clients = clients;
        }
    }

    /// Number of its listener.
    pub(crate) fn listener(&self) -> usize {
        usize::from(self.listener)
    }

    /// Counts this client for its listener. `false`: the listener has no room for it.
    pub(crate) fn admit(&mut self) -> bool {
        let Some(details) = &mut self.details else { return true };
        let Some(clients) = details.clients.as_ref().filter(|_| details.permit.is_none()) else {
            return true;
        };
        details.permit = clients.try_admit().ok().map(|mut permit| {
            permit.identified();
            permit
        });
        details.permit.is_some()
    }

    /// Whether its listener had no room for it.
    pub(crate) fn lacks_permit(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.clients.is_some() && details.permit.is_none())
    }

    /// Stops counting this client for its listener.
    pub(crate) fn release_permit(&mut self) {
        if let Some(details) = &mut self.details {
            details.permit = None;
        }
    }

    /// Client id of a CONNECT that is not answered yet.
    pub(crate) fn claimed_id(&self) -> Option<&str> {
        self.details.as_ref()?.claimed_id.as_deref()
    }

    pub(crate) fn claim_id(&mut self, client_id: &str) {
        self.details.get_or_insert_default().claimed_id = Some(client_id.into());
    }

    /// Forgets [`Peer::claimed_id`], and returns it.
    pub(crate) fn take_claimed_id(&mut self) -> Option<Arc<str>> {
        let claimed_id = self.details.as_mut()?.claimed_id.take();
        // Only a listener with a limit gives a permit.
        self.details.take_if(|details| details.certificate.is_none() && details.clients.is_none());
        claimed_id
    }
}

/// State of a connection.
#[derive(Debug)]
pub enum Phase {
    /// The CONNECT packet is not complete.
    AwaitingConnect {
        /// Second of the monotonic clock at which its time is over.
        due: u32,
    },
    /// The client is being authenticated. `None`: the client is refused, and the answer waits for its time.
    Authenticating(Option<Box<PendingAuthentication>>),
    /// The CONNECT is being committed. Later packets of the client stay unread until then.
    Connecting(Box<PendingConnack>),
    /// The connection owns a session.
    Open(Box<Session>),
    /// Nothing more is read. The connection closes once its output is written.
    Closing,
}

/// Values of a CONNECT that are needed for its CONNACK.
#[derive(Debug)]
pub struct PendingConnack {
    /// Protocol version.
    pub version: Version,
    /// Whether the client is another broker's bridge.
    pub bridge: bool,
    /// Keep Alive, seconds.
    pub keep_alive: u16,
    /// Whether the broker assigned the client id.
    pub assigned: bool,
    /// Receive Maximum of the client.
    pub receive_maximum: u16,
    /// Whether the CONNECT has that property.
    pub(crate) states_receive_maximum: bool,
    /// Maximum Packet Size of the client, bytes.
    pub packet_max: u32,
    /// Topic Alias Maximum of the client.
    pub topic_alias_maximum: u16,
    /// Keep Alive of the broker, if it replaces that of the client.
    pub server_keep_alive: Option<u16>,
    /// Session Expiry Interval of the broker, if it replaces that of the client.
    pub server_expiry: Option<u32>,
    /// Request Response Information.
    pub response_information: bool,
    /// Rules for the client; `None`: no access is configured.
    pub access: Option<Box<SecurityContext>>,
    /// What the client gets for its own check of the broker.
    pub scram: Option<ScramProof>,
    /// The integration that connects. It gets no CONNACK.
    pub integration: Option<Box<IntegrationClient>>,
    /// Whether a bridge asks for the id of this cluster.
    pub wants_cluster_id: bool,
    /// Whether the CONNECT has a will.
    pub has_will: bool,
    /// Whether Request Problem Information is 0.
    pub(crate) declines_reasons: bool,
    /// Monotonic time of the CONNECT, plus the time for which a rate limit delays it, ms.
    pub(crate) waits_since: u64,
    /// Monotonic time from which it counts in the window of CONNECTs, ms. `None`: it does not.
    pub(crate) sent_at: Option<u64>,
}

/// The CONNACK of a resumed session, until its subscriptions are in place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldConnack {
    /// Whether a `connected` event waits for it.
    pub(crate) has_event: bool,
}

/// The last message of a SCRAM exchange.
#[derive(Debug)]
pub struct ScramProof {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The message.
    pub message: Vec<u8>,
}

/// A CONNECT that is well formed: the operation that commits it, and the values for its CONNACK.
#[derive(Debug)]
pub struct AcceptedConnect {
    /// Values for the CONNACK.
    pub pending: PendingConnack,
    /// The operation.
    pub attach: Attach,
}

/// A client that is being authenticated.
#[derive(Debug)]
pub struct PendingAuthentication {
    /// Its CONNECT.
    pub connect: AcceptedConnect,
    /// What the providers have said, and who is asked next.
    pub attempt: Attempt,
    /// Monotonic time of the CONNECT, ms.
    pub since: u64,
    /// A refusal is sent after a multiple of this time, ms.
    pub refusal_interval: u64,
}

/// Keep Alive timer of a connection, in whole seconds of the monotonic clock.
#[derive(Debug)]
pub struct KeepAlive {
    /// Second in which bytes came last.
    pub last_packet_at: u32,
    /// Seconds without a byte after which the connection closes; 0: it never does.
    limit: u32,
}

impl KeepAlive {
    /// Starts at `second` with the Keep Alive of the CONNECT, in seconds. The limit is one and a half times as long
    /// [MQTT-3.1.2-22].
    pub fn start(&mut self, second: u32, keep_alive: u16) {
        let keep_alive = u32::from(keep_alive);
        *self = Self { last_packet_at: second, limit: keep_alive + keep_alive.div_ceil(2) };
    }

    /// The Keep Alive itself, seconds.
    pub(crate) fn seconds(&self) -> u32 {
        self.limit * 2 / 3
    }

    /// The limit, seconds; `None`: there is none.
    pub fn limit(&self) -> Option<u32> {
        (self.limit > 0).then_some(self.limit)
    }

    /// Whether the client was silent for longer than the limit. More than the limit must have passed, because whole
    /// seconds must not cut it short.
    pub(crate) fn is_over(&self, second: u32) -> bool {
        self.limit > 0 && second > self.last_packet_at + self.limit
    }
}

/// What a QoS 0 message has to know of its receiver, kept beside the output: a look at the session would cost more than all the
/// rest of a delivery.
#[derive(Clone, Copy, Debug)]
pub struct DirectReceiver {
    /// Protocol version.
    pub version: Version,
    /// Largest packet that the client accepts, bytes.
    pub packet_max: u32,
}

/// A list of a worker.
#[derive(Clone, Copy, Debug)]
pub enum List {
    /// Connections that keep an output buffer.
    Buffered = 1,
    /// Connections with output.
    Output = 2,
    /// Sessions that catch up.
    CatchingUp = 4,
    /// Connections that are not read, because their next PUBLISH waits for room among the unsettled ones.
    Paused = 8,
    /// Connections with QoS 0 messages that wait behind their output.
    Queued = 16,
    /// Connections with a shared payload in their output.
    LargeOutput = 32,
    /// Connections that wait until the node has room for a large message.
    AwaitsRoom = 64,
    /// Connections that were paused, and whose next PUBLISH has had its turn. It keeps that while it waits for something else.
    HasTurn = 128,
    /// Connections whose publishes may be waiting for their answers.
    Publishing = 256,
}

/// The lists that a connection is in.
#[derive(Clone, Copy, Debug, Default)]
pub struct Listed(u16);

impl Listed {
    /// Notes that the connection is in a list. Returns whether it was not.
    #[inline]
    pub fn enter(&mut self, list: List) -> bool {
        let before = self.0;
        self.0 |= list as u16;
        self.0 != before
    }

    /// Whether the connection is in a list.
    pub fn has(self, list: List) -> bool {
        self.0 & list as u16 != 0
    }

    /// Notes that the connection is in a list no more.
    #[inline]
    pub fn leave(&mut self, list: List) {
        self.0 &= !(list as u16);
    }
}

/// A connection.
#[derive(Debug)]
pub struct Conn {
    /// See [`ConnectionKey`].
    pub generation: u32,
    /// State of the connection.
    pub phase: Phase,
    /// The client's side: its address, and the limit of its listener.
    pub peer: Peer,
    /// Bytes for the socket. An idle connection has no buffer.
    pub output: Vec<u8>,
    /// Bytes: reading pauses while more than twice as much waits for the socket. Messages stop at half of this value,
    /// so only answers that the client does not read can exceed it.
    pub output_max: usize,
    /// Number of bytes of `output` that are written.
    pub written: usize,
    /// The shared payloads between the bytes of `output`, and its part of the node's budget.
    pub(crate) memory: OutputMemory,
    /// Messages that were put into `output`. The number wraps.
    pub delivered: u32,
    /// `None`: there is no session, or it has topic aliases or a rate limit.
    pub direct: Option<DirectReceiver>,
    /// Bytes that are not handled: a part of a packet, or packets that wait.
    pub input: Vec<u8>,
    /// Bytes that have been read from the socket, with those of TLS and WebSocket. The number wraps.
    pub(crate) received: u32,
    /// Bytes of a refused PUBLISH that are still to come.
    pub(crate) to_discard: u32,
    /// Whether `input` may hold complete packets, because reading was paused when they came.
    pub input_waits: bool,
    /// Lists of the worker that it is in.
    pub listed: Listed,
    /// Whether the socket accepts no more bytes. The driver waits until it does.
    pub blocked: bool,
    /// Whether the driver wants to be told the next time that a pause of its reads may have ended.
    pub reports_resume: bool,
    /// Keep Alive timer.
    pub keep_alive: KeepAlive,
    /// Time of its CONNECT: earlier QoS 0 messages are not for its session.
    pub qos0_cutoff: DeliveryCutoff,
    /// `Some`: its output begins with a CONNACK that may not be written yet.
    pub(crate) held_connack: Option<HeldConnack>,
    /// The last broadcast and the last change of access that its session has got.
    pub(crate) followed: Followed,
    /// `None`: its packets are not captured.
    pub(crate) tap: Option<Box<Tap>>,
    /// `None`: it has no will, or one without RETAIN.
    pub(crate) retained_will: Option<Box<RetainedWill>>,
}

impl Conn {
    pub(crate) fn new(generation: u32, peer: SocketAddr, second: u32, output_max: usize) -> Self {
        Self {
            generation,
            phase: Phase::AwaitingConnect { due: second },
            peer: Peer::new(peer),
            output: Vec::new(),
            output_max,
            written: 0,
            memory: OutputMemory::default(),
            delivered: 0,
            direct: None,
            input: Vec::new(),
            received: 0,
            to_discard: 0,
            input_waits: false,
            listed: Listed::default(),
            blocked: false,
            reports_resume: false,
            keep_alive: KeepAlive { last_packet_at: second, limit: 0 },
            qos0_cutoff: DeliveryCutoff::default(),
            held_connack: None,
            followed: Followed::default(),
            tap: None,
            retained_will: None,
        }
    }

    /// The key of the connection, which is in `slot`.
    pub(crate) fn key(&self, slot: u32) -> ConnectionKey {
        ConnectionKey { slot, generation: self.generation }
    }

    /// The session, once the connection has one.
    #[inline]
    pub fn session(&mut self) -> Option<&mut Session> {
        match &mut self.phase {
            Phase::Open(session) => Some(session),
            _ => None,
        }
    }

    /// Sets `direct` after a change of the session or of its limits.
    pub(crate) fn find_direct(&mut self) {
        self.direct = self.session().filter(|session| session.is_direct()).map(|session| DirectReceiver {
            version: session.version,
            packet_max: session.client.packet_max,
        });
    }

    /// Bytes that wait for the socket.
    #[inline]
    pub fn unwritten(&self) -> usize {
        self.buffered() + self.memory.shared_bytes()
    }

    /// Those of them that are in `output`.
    #[inline]
    fn buffered(&self) -> usize {
        self.output.len() - self.written
    }

    /// Whether bytes of a shared payload are among them.
    #[inline]
    pub fn has_shared_output(&self) -> bool {
        self.memory.shared_bytes() > 0
    }

    /// The first of them that lie in one piece.
    #[inline]
    pub fn next_output(&self) -> &[u8] {
        self.memory.next(&self.output, self.written)
    }

    /// The socket has accepted so many bytes of [`Conn::next_output`].
    #[inline]
    pub fn advance_output(&mut self, bytes: usize) {
        self.memory.advance(&mut self.written, bytes);
    }

    /// Whether a further message has to wait.
    #[inline(always)]
    pub(crate) fn is_output_full(&mut self, env: &Environment) -> bool {
        self.listed.has(List::Queued) || self.memory.is_full(self.buffered(), env)
    }

    /// Counts bytes that were read from the socket.
    #[inline]
    pub fn count_received(&mut self, bytes: usize) {
        self.received = self.received.wrapping_add(bytes as u32);
    }

    /// Whether no CONNECT has come yet.
    #[inline]
    pub fn awaits_connect(&self) -> bool {
        matches!(self.phase, Phase::AwaitingConnect { .. })
    }

    /// Gives a connection without CONNECT more time.
    pub fn postpone_connect_timeout(&mut self, seconds: u32) {
        if let Phase::AwaitingConnect { due } = &mut self.phase {
            *due = due.saturating_add(seconds);
        }
    }

    /// The monotonic time since which it waits for its CONNACK, ms. A refusal that is delayed on purpose does not count.
    pub fn awaits_connack_since(&self) -> Option<u64> {
        let pending = match &self.phase {
            Phase::Authenticating(Some(login)) if !login.attempt.awaits_client() => &login.connect.pending,
            Phase::Connecting(pending) => pending,
            _ => return None,
        };
        // The client may have been slow to answer a challenge.
        Some(pending.waits_since.max(u64::from(self.keep_alive.last_packet_at) * 1_000))
    }

    /// Whether the CONNECT was accepted and the connection is not closing.
    pub fn has_connected(&self) -> bool {
        matches!(self.phase, Phase::Connecting(_) | Phase::Open(_))
    }

    /// Whether the connection is closing.
    pub fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Closing)
    }

    /// Whether the packet that begins with this byte must wait for an earlier one.
    pub(crate) fn defers(&self, first: u8) -> bool {
        matches!(&self.phase, Phase::Open(session) if session.defers(first))
    }

    /// Whether packets of the client wait for the broker, and not for the client itself.
    pub(crate) fn has_deferred_input(&self) -> bool {
        self.input_waits && matches!(self.phase, Phase::Open(_)) && !self.output_blocked()
    }

    /// Whether `input` is a part of a large packet. It is not worth a look before the rest has arrived.
    pub fn awaits_rest(&self) -> bool {
        self.awaited_packet_bytes().is_some()
    }

    /// The size of that packet.
    pub fn awaited_packet_bytes(&self) -> Option<usize> {
        if self.input.len() < LARGE_BYTES {
            return None;
        }
        Some(decode_fixed_header(&self.input, &Limits::WIDEST).ok()??.packet_bytes())
            .filter(|bytes| *bytes > self.input.len())
    }

    /// The number of these new bytes that belong to a refused PUBLISH.
    #[inline]
    pub(crate) fn discard(&mut self, bytes: usize) -> usize {
        let discarded = bytes.min(self.to_discard as usize);
        self.to_discard -= discarded as u32;
        discarded
    }

    /// Whether reading is paused: a packet must wait, or an answer must be sent first or be read by the client.
    #[inline]
    pub fn reads_paused(&self) -> bool {
        let waits = match &self.phase {
            Phase::Authenticating(pending) => {
                !pending.as_ref().is_some_and(|one| one.attempt.awaits_client())
            }
            Phase::Connecting(_) | Phase::Closing => true,
            Phase::Open(session) => {
                self.listed.has(List::Paused)
                    || session.requests.unanswered >= OPEN_REQUESTS_MAX
                    || self.input.first().is_some_and(|first| session.defers(*first))
            }
            Phase::AwaitingConnect { .. } => false,
        };
        waits || self.output_blocked()
    }

    /// Whether the client does not read its answers: messages stop earlier, so the rest of the output are answers.
    #[inline]
    pub fn output_blocked(&self) -> bool {
        self.buffered() > 2 * self.output_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mqtt_3_1_2_22_the_limit_is_one_and_a_half_times_keep_alive() {
        let mut keep_alive = KeepAlive { last_packet_at: 0, limit: 0 };
        assert!(!keep_alive.is_over(u32::MAX), "no limit");
        keep_alive.start(100, 5);
        assert_eq!(keep_alive.limit(), Some(8));
        assert!(!keep_alive.is_over(108) && keep_alive.is_over(109));
    }
}
