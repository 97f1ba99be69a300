//! A simulated client: settings, connection state, and the handling of received bytes.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_chaos_checkers::history::{EventKind, Message};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level, Packet, Will};

use super::consumer::{Consumer, Lifetime};
use super::publisher::Publisher;
use super::recorder::Recorder;
use super::subscriber::Subscriber;
use crate::audit::Reply;
use crate::workload::payload;

/// Session expiry in seconds; longer than any simulation, also when a wall clock jumps.
const EXPIRY: u32 = 600_000;
/// Keep Alive in seconds, for clients that use it, and the microseconds between their PINGREQs.
const KEEP_ALIVE: u16 = 2;
const PING_MICROS: u64 = 900_000;

pub(super) enum Role {
    Publisher(Publisher),
    Subscriber(Subscriber),
    Consumer(Box<Consumer>),
    /// Reads retained messages. `asked` is the time of its SUBSCRIBE; `last` is true after the storm.
    Reader {
        filter: &'static str,
        asked: Duration,
        last: bool,
    },
    /// Has a will and does nothing else.
    WillOnly,
    /// A client of the audit, with the packets that this has not taken yet.
    Auditor(VecDeque<Reply>),
}

/// Will of a client, with a new payload for each connection.
pub(super) struct WillMessage {
    pub(super) publisher: u16,
    pub(super) topic: u16,
    pub(super) name: String,
    /// Will Delay Interval, in seconds.
    pub(super) delay: u32,
    /// Number of the will of the current connection.
    pub(super) seq: u64,
}

pub(super) struct Client {
    pub(super) name: String,
    pub(super) level: Level,
    pub(super) clean: bool,
    pub(super) role: Role,
    pub(super) will_message: Option<WillMessage>,
    pub(super) receive_maximum: u16,
    /// Maximum Packet Size. Only a client without a will has one.
    pub(super) packet_bytes_max: Option<u32>,
    /// Pause after the broker has ended its connection, beside a random one, in microseconds.
    pub(super) restart_micros: u64,
    /// Whether it has ever received a successful CONNACK.
    has_connected: bool,
    pub(super) pings: bool,
    /// If set, the client connects only to this node.
    pub(super) only_node: Option<usize>,
    /// Whether the client reconnects elsewhere if an answer takes too long.
    pub(super) impatient: bool,
    /// Node that the client does not choose for its next connection.
    pub(super) avoids: Option<usize>,
    connection: Option<Connection>,
    /// Time of the next connection, in microseconds.
    pub(super) reconnect_at: u64,
    /// Whether the client stays away permanently.
    pub(super) retired: bool,
    /// Earliest time of the next PINGREQ, in microseconds.
    ping_at: u64,
}

/// Connection of a client, from its CONNECT on.
struct Connection {
    /// Number of its socket.
    socket: u64,
    /// Time of its CONNECT.
    asked: Duration,
    /// Whether CONNACK was received.
    online: bool,
    /// Whether DISCONNECT was sent.
    sent_disconnect: bool,
    /// Received bytes of an incomplete packet.
    read: Vec<u8>,
}

impl Role {
    pub(super) fn publisher(&self) -> Option<&Publisher> {
        match self {
            Role::Publisher(publisher) => Some(publisher),
            Role::Consumer(consumer) => consumer.publisher.as_ref(),
            _ => None,
        }
    }

    pub(super) fn publisher_mut(&mut self) -> Option<&mut Publisher> {
        match self {
            Role::Publisher(publisher) => Some(publisher),
            Role::Consumer(consumer) => consumer.publisher.as_mut(),
            _ => None,
        }
    }
}

impl Client {
    pub(super) fn new(name: String, level: Level, clean: bool, role: Role) -> Client {
        Client {
            name,
            level,
            clean,
            role,
            will_message: None,
            receive_maximum: 0,
            packet_bytes_max: None,
            restart_micros: 0,
            has_connected: false,
            pings: false,
            only_node: None,
            impatient: false,
            avoids: None,
            connection: None,
            reconnect_at: 0,
            retired: false,
            ping_at: 0,
        }
    }

    /// Number of its socket, while it is connected.
    pub(super) fn socket(&self) -> Option<u64> {
        self.connection.as_ref().map(|connection| connection.socket)
    }

    /// Whether it is connected and has received CONNACK.
    pub(super) fn is_online(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.online)
    }

    fn lifetime(&self) -> Lifetime {
        match &self.role {
            _ if self.clean => Lifetime::EndsWithConnection,
            Role::Consumer(consumer) => consumer.lifetime,
            _ => Lifetime::Durable,
        }
    }

    /// Begins a connection. Returns its CONNECT.
    pub(super) fn connect(&mut self, socket: u64, recorder: &mut Recorder) -> Vec<u8> {
        let (asked, read) = (recorder.at(), Vec::new());
        self.connection = Some(Connection { socket, asked, online: false, sent_disconnect: false, read });
        if let Role::Consumer(consumer) = &mut self.role {
            consumer.on_connecting(recorder);
        }
        let is_durable = matches!(self.lifetime(), Lifetime::Durable | Lifetime::DurableOnce);
        let connect = Connect {
            level: self.level,
            client_id: &self.name,
            clean: self.clean,
            keep_alive: if self.pings { KEEP_ALIVE } else { 0 },
            expiry: if is_durable { EXPIRY } else { 0 },
            receive_maximum: self.receive_maximum,
        };
        let mut out = Vec::new();
        match (&mut self.will_message, self.packet_bytes_max) {
            (None, None) => wire::connect(&mut out, &connect),
            (None, Some(bytes_max)) => wire::connect_limited(&mut out, &connect, None, bytes_max),
            (Some(will_message), _) => {
                will_message.seq += 1;
                let message = will_message.message();
                recorder.record(EventKind::Sent(message));
                recorder.published(message);
                let payload = payload::encode(message, &will_message.name);
                let retain = recorder.history.publishers[usize::from(message.publisher)].retain;
                let will =
                    Will { topic: &will_message.name, payload: &payload, delay: will_message.delay, retain };
                wire::connect_with(&mut out, &connect, Some(&will), None);
            }
        }
        out
    }

    /// Ends the connection on the side of the client.
    pub(super) fn disconnected(&mut self, recorder: &mut Recorder) {
        let Some(connection) = self.connection.take() else { return };
        match &mut self.role {
            Role::Subscriber(role) => role.drop_delayed_acks(),
            Role::Consumer(role) => role.on_disconnected(recorder),
            Role::Publisher(role) if connection.online => role.on_disconnected(recorder),
            _ => {}
        }
        if let Some(will_message) = &self.will_message
            && connection.online
            && !connection.sent_disconnect
            && (will_message.delay == 0 || self.retired)
        {
            recorder.record(EventKind::WillDue(will_message.message()));
        }
    }

    /// Appends DISCONNECT.
    pub(super) fn send_disconnect(&mut self, out: &mut Vec<u8>) {
        if let Some(connection) = &mut self.connection {
            connection.sent_disconnect = true;
        }
        wire::disconnect(out);
    }

    /// Handles received bytes, and appends the answers to `out`. Returns false if the broker refused or ended the
    /// connection.
    ///
    /// # Errors
    /// Description of the fault if the bytes are not MQTT. The caller counts it as a failure.
    pub(super) fn input(
        &mut self,
        bytes: &[u8],
        out: &mut Vec<u8>,
        recorder: &mut Recorder,
    ) -> Result<bool, String> {
        let Some(connection) = &mut self.connection else { return Ok(false) };
        let mut read = std::mem::take(&mut connection.read);
        read.extend_from_slice(bytes);
        let mut used = 0;
        let mut open = true;
        loop {
            match wire::take(&read[used..], self.level) {
                Err(fault) => return Err(format!("{}: {fault}", self.name)),
                Ok(None) => break,
                Ok(Some((_, taken))) if self.packet_bytes_max.is_some_and(|max| taken > max as usize) => {
                    return Err(format!(
                        "{}: a packet of {taken} bytes exceeds its Maximum Packet Size",
                        self.name
                    ));
                }
                Ok(Some((packet, taken))) => {
                    open &= self.on_packet(&packet, out, recorder);
                    used += taken;
                }
            }
        }
        read.drain(..used);
        if let Some(connection) = &mut self.connection {
            connection.read = read;
        }
        Ok(open)
    }

    fn on_packet(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) -> bool {
        match *packet {
            Packet::Connack { code: 0, session_present, .. } => {
                self.on_connack(session_present, out, recorder)
            }
            Packet::Connack { .. } | Packet::Disconnect { .. } => return false,
            _ => match &mut self.role {
                Role::Publisher(role) => role.on_packet(packet, out, recorder),
                Role::Subscriber(role) => role.on_packet(packet, out, recorder),
                Role::Consumer(role) => return role.on_packet(packet, out, recorder),
                Role::Reader { asked, last, .. } => record_retained(packet, (*asked, *last), out, recorder),
                Role::Auditor(replies) => replies.extend(Reply::of(packet, out)),
                Role::WillOnly => {}
            },
        }
        true
    }

    fn on_connack(&mut self, has_flag: bool, out: &mut Vec<u8>, recorder: &mut Recorder) {
        let connect_sent = self.connection.as_ref().map_or(recorder.at(), |connection| connection.asked);
        if let Some(connection) = &mut self.connection {
            connection.online = true;
            recorder.served(connection.asked);
        }
        // MQTT 3.1 has no Session Present, so its clients rely on their sessions.
        let session_present =
            if self.level == Level::V3 { self.has_connected && !self.clean } else { has_flag };
        self.has_connected = true;
        if self.level != Level::V3 && self.lifetime() != Lifetime::EndsWithConnection {
            recorder.record(EventKind::Connected { client: self.name.clone(), session_present });
        }
        match &mut self.role {
            Role::Subscriber(role) => role.on_connected(session_present, out, recorder),
            Role::Consumer(role) => role.subscriber.on_connected(session_present, out, recorder),
            Role::Reader { filter, asked, .. } => {
                wire::subscribe(out, self.level, 1, &[(filter, 1)]);
                *asked = recorder.record(EventKind::Weather("a reader asks"));
            }
            Role::Publisher(_) | Role::WillOnly | Role::Auditor(_) => {}
        }
        if let Some(publisher) = self.role.publisher_mut() {
            publisher.on_connected(connect_sent, session_present, out, recorder);
        }
    }

    /// Appends the delayed acknowledgements, the SUBSCRIBE and the PINGREQ that are due.
    pub(super) fn send_due(&mut self, out: &mut Vec<u8>, recorder: &mut Recorder) {
        let now = recorder.now();
        match &mut self.role {
            Role::Subscriber(role) => role.send_due_acks(out, recorder),
            Role::Consumer(role) => {
                role.subscriber.send_due_acks(out, recorder);
                role.send_due_subscribe(out, recorder);
            }
            _ => {}
        }
        if self.ping_due(now) {
            self.ping_at = now + PING_MICROS;
            wire::ping(out);
        }
    }

    /// Whether [`Client::send_due`] has something to send.
    pub(super) fn has_due(&self, now: u64) -> bool {
        self.ping_due(now)
            || match &self.role {
                Role::Subscriber(role) => role.is_ack_due(now),
                Role::Consumer(role) => role.subscriber.is_ack_due(now) || role.is_subscribe_due(now),
                _ => false,
            }
    }

    /// Whether a PINGREQ is due.
    fn ping_due(&self, now: u64) -> bool {
        let open = |connection: &Connection| connection.online && !connection.sent_disconnect;
        self.pings && self.connection.as_ref().is_some_and(open) && now >= self.ping_at
    }

    /// Time of its oldest unanswered request, if any.
    pub(super) fn waits_since(&self) -> Option<Duration> {
        let connection = self.connection.as_ref()?;
        match &self.role {
            Role::Publisher(role) if connection.online => role.waits_since(),
            _ => (!connection.online).then_some(connection.asked),
        }
    }

    /// Whether it is connected and has nothing in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.retired
            || match &self.role {
                Role::Publisher(role) => self.is_online() && role.is_idle(),
                Role::Subscriber(role) => self.is_online() && role.is_idle(),
                Role::Consumer(role) => {
                    self.is_online()
                        && role.subscriber.is_idle()
                        && role.publisher.iter().all(Publisher::is_idle)
                }
                Role::Reader { .. } | Role::WillOnly | Role::Auditor(_) => self.is_online(),
            }
    }
}

impl WillMessage {
    pub(super) fn message(&self) -> Message {
        Message { publisher: self.publisher, topic: self.topic, seq: self.seq }
    }
}

fn record_retained(
    packet: &Packet<'_>,
    (asked, last): (Duration, bool),
    out: &mut Vec<u8>,
    recorder: &mut Recorder,
) {
    let Packet::Publish { qos, retain, topic, packet_id, payload, .. } = *packet else { return };
    if qos == 1 {
        wire::ack(out, wire::Ack::Puback, packet_id);
    }
    match payload::decode(payload, topic) {
        Ok(message) if !retain => {
            recorder.record(EventKind::LiveSeen { message, asked });
        }
        Ok(message) => {
            recorder.record(EventKind::RetainedSeen { message, asked });
            if last {
                recorder.record(EventKind::RetainedRead(message));
            }
        }
        Err(_) => {
            recorder.record(EventKind::Weather("a retained message is broken"));
        }
    }
}
