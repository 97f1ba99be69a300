//! Counters of one worker: plain numbers that are published in batches.

use metrics::{Counter, Gauge, counter, gauge};

/// Names of the packet types, by the number in their first byte (MQTT 5.0, 2.1.2).
const PACKETS: [&str; 16] = [
    "reserved",
    "connect",
    "connack",
    "publish",
    "puback",
    "pubrec",
    "pubrel",
    "pubcomp",
    "subscribe",
    "suback",
    "unsubscribe",
    "unsuback",
    "pingreq",
    "pingresp",
    "disconnect",
    "auth",
];

const QOS: [&str; 3] = ["0", "1", "2"];

/// Reason why a message was not delivered to a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::manual_non_exhaustive, reason = "the hidden variant is in use, and only not released")]
pub enum Dropped {
    /// QoS 0: the socket of the client is too slow.
    OutgoingFull,
    /// Its Message Expiry Interval has passed.
    Expired,
    /// It is larger than the client's Maximum Packet Size.
    PacketTooLarge,
    /// The hard limit of retention removed it before the session got it.
    RetentionGap,
    /// QoS 0: the client is not connected.
    Disconnected,
    /// QoS 0: its partition had no known leader.
    NoLeader,
    /// QoS 0: the leader of its partition changed meanwhile.
    LeaderMoved,
    /// QoS 0: the queue to another node was full.
    QueueFull,
    /// QoS 2 of a shared subscription: it was bound to a session that has ended.
    SessionEnded,
    /// A will for a topic that begins with `$`. It was removed at CONNECT.
    ReservedTopic,
    /// A message or a will for a topic that its client may not publish to.
    NotAuthorized,
    /// QoS 0: a rate limit of the client.
    Limited,
    /// The copy of a QoS 0 message for integrations was not stored.
    IntegrationCopy,
    /// A lifecycle event other than `connected` and `disconnected` was not stored.
    LifecycleEvent,
    /// The retained copy of a Sparkplug birth was not stored.
    BirthCertificate,
    /// The subscriber answered with a Reason Code of 0x80 or above.
    Refused,
    /// A topic rule has refused it.
    TopicRule,
}

impl Dropped {
    pub(super) const LABELS: [&str; 17] = [
        "outgoing_full",
        "expired",
        "packet_too_large",
        "retention_gap",
        "disconnected",
        "no_leader",
        "leader_moved",
        "queue_full",
        "session_ended",
        "reserved_topic",
        "not_authorized",
        "limited",
        "integration_copy",
        "lifecycle_event",
        "birth_certificate",
        "refused",
        "topic_rule",
    ];

    /// Name in metrics and events.
    pub fn label(self) -> &'static str {
        Self::LABELS[self as usize]
    }

    /// Counts messages outside of workers, which have [`Counters`].
    pub fn add(self, messages: u32) {
        counter!("holdfast_messages_dropped_total", "reason" => Self::LABELS[self as usize])
            .increment(u64::from(messages));
    }
}

/// Result of an attempt to connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connect {
    /// Accepted.
    Accepted,
    /// The CONNECT was malformed.
    Malformed,
    /// The protocol version is not supported.
    Version,
    /// The Client Identifier is not allowed.
    ClientId,
    /// The client is not authorized.
    Unauthorized,
    /// Too many connections, or too little disk space.
    Quota,
    /// The session group does not answer.
    Unavailable,
    /// No complete CONNECT arrived in time.
    Timeout,
    /// The socket was closed for a newer one before a complete CONNECT arrived.
    Evicted,
    /// The client closed the connection while it waited for the node.
    Abandoned,
    /// TLS, WebSocket or the PROXY header failed before it.
    Transport,
    /// Another reason.
    Other,
}

impl Connect {
    pub(super) const LABELS: [&str; 12] = [
        "accepted",
        "malformed",
        "version",
        "client_id",
        "unauthorized",
        "quota",
        "unavailable",
        "timeout",
        "evicted",
        "abandoned",
        "transport",
        "other",
    ];

    /// Counts an attempt outside of workers, which have [`Counters`].
    pub fn add(self) {
        counter!("holdfast_connects_total", "result" => Self::LABELS[self as usize]).increment(1);
    }
}

/// Reason why a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closed {
    /// The client sent DISCONNECT.
    Client,
    /// The socket was closed without DISCONNECT.
    Network,
    /// No packet arrived within one and a half times the Keep Alive.
    KeepAlive,
    /// Another connection took the session over.
    TakenOver,
    /// The client violated the protocol.
    Protocol,
    /// An operator disconnected the client.
    Admin,
    /// The client exceeded a limit.
    Quota,
    /// The node is stopping.
    Shutdown,
}

impl Closed {
    const LABELS: [&str; 8] =
        ["client", "network", "keep_alive", "taken_over", "protocol", "admin", "quota", "shutdown"];
}

/// A limit that has held up or refused something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limited {
    /// Messages from a client.
    MessagesIn,
    /// Bytes from a client.
    BytesIn,
    /// SUBSCRIBE packets of a client.
    Subscribes,
    /// Messages of a client that are written to the log.
    MessagesLogged,
    /// Messages to a client.
    MessagesOut,
    /// Connects with one client id.
    ConnectsClientId,
    /// Connects from one address.
    ConnectsAddress,
    /// Connects to this node.
    ConnectsNode,
    /// Sessions of the cluster.
    Sessions,
    /// Messages from all clients of the cluster.
    ClusterIn,
    /// Messages to all clients of the cluster.
    ClusterOut,
    /// A quota of a role.
    Quota,
    /// A node is near its memory limit.
    Memory,
    /// The index of retained messages has no room for another topic.
    RetainedIndex,
    /// A client publishes faster than the cluster commits.
    BackPressure,
    /// A QoS 0 message was delivered and not retained, because the disks are full.
    RetainedDisk,
}

impl Limited {
    const LABELS: [&str; 16] = [
        "messages_in",
        "bytes_in",
        "subscribes",
        "messages_logged",
        "messages_out",
        "connects_client_id",
        "connects_address",
        "connects_node",
        "sessions",
        "cluster_messages_in",
        "cluster_messages_out",
        "quota",
        "memory",
        "retained_index",
        "back_pressure",
        "retained_disk",
    ];

    /// Name of the limit.
    pub fn label(self) -> &'static str {
        Self::LABELS[self as usize]
    }

    /// Counts a use of the limit outside of workers, which have [`Counters`].
    pub fn add(self) {
        counter!("holdfast_limited_total", "limit" => Self::LABELS[self as usize]).increment(1);
    }
}

/// Counts of one worker since the last [`Counters::publish`]: `counters.packets_in[3] += 1`.
///
/// Each worker has its own. The recorder adds them up.
pub struct Counters {
    /// Received packets, by type.
    pub packets_in: [u64; 16],
    /// Sent packets, by type.
    pub packets_out: [u64; 16],
    /// Bytes of received packets, by type.
    pub bytes_in: [u64; 16],
    /// Bytes of sent packets, by type.
    pub bytes_out: [u64; 16],
    /// Messages from clients, by QoS.
    pub messages_in: [u64; 3],
    /// Messages to clients, by QoS.
    pub messages_out: [u64; 3],
    /// Opened connections.
    pub opened: u64,
    /// Refused messages from clients. Only the totals have this sum; the metrics have the reasons.
    pub publishes_refused: u64,
    pub(super) dropped: [u64; Dropped::LABELS.len()],
    pub(super) connects: [u64; Connect::LABELS.len()],
    limited: [u64; Limited::LABELS.len()],
    pub(super) closed: [u64; 8],
    handles: Box<Handles>,
}

struct Handles {
    packets_in: [Counter; 16],
    packets_out: [Counter; 16],
    bytes_in: [Counter; 16],
    bytes_out: [Counter; 16],
    messages_in: [Counter; 3],
    messages_out: [Counter; 3],
    dropped: [Counter; Dropped::LABELS.len()],
    connects: [Counter; Connect::LABELS.len()],
    limited: [Counter; Limited::LABELS.len()],
    closed: [Counter; 8],
    connections: Gauge,
}

impl Counters {
    /// Creates handles of this process's recorder, with all counts at zero. Called after the recorder is installed.
    pub fn new() -> Self {
        Self {
            packets_in: [0; 16],
            packets_out: [0; 16],
            bytes_in: [0; 16],
            bytes_out: [0; 16],
            messages_in: [0; 3],
            messages_out: [0; 3],
            opened: 0,
            publishes_refused: 0,
            dropped: [0; Dropped::LABELS.len()],
            connects: [0; Connect::LABELS.len()],
            limited: [0; Limited::LABELS.len()],
            closed: [0; 8],
            handles: Box::new(Handles::new()),
        }
    }

    /// Counts a message that was not delivered.
    #[inline]
    pub fn drop_message(&mut self, reason: Dropped) {
        self.dropped[reason as usize] += 1;
    }

    /// Counts messages that were not delivered.
    pub fn drop_messages(&mut self, reason: Dropped, messages: u64) {
        self.dropped[reason as usize] += messages;
    }

    /// Counts a use of a limit.
    pub fn limit(&mut self, limit: Limited) {
        self.limited[limit as usize] += 1;
    }

    /// Counts an attempt to connect.
    pub fn connect(&mut self, result: Connect) {
        self.connects[result as usize] += 1;
    }

    /// Counts the end of an opened connection.
    pub fn close(&mut self, reason: Closed) {
        self.closed[reason as usize] += 1;
    }

    /// Adds all counts to the recorder and resets them. Each call costs some atomic additions, so it is called once a
    /// turn.
    pub fn publish(&mut self) {
        let closed: u64 = self.closed.iter().sum();
        let change = self.opened as f64 - closed as f64;
        if change != 0.0 {
            self.handles.connections.increment(change);
        }
        self.opened = 0;
        self.publishes_refused = 0;
        let handles = &*self.handles;
        flush(&mut self.packets_in, &handles.packets_in);
        flush(&mut self.packets_out, &handles.packets_out);
        flush(&mut self.bytes_in, &handles.bytes_in);
        flush(&mut self.bytes_out, &handles.bytes_out);
        flush(&mut self.messages_in, &handles.messages_in);
        flush(&mut self.messages_out, &handles.messages_out);
        flush(&mut self.dropped, &handles.dropped);
        flush(&mut self.connects, &handles.connects);
        flush(&mut self.closed, &handles.closed);
        flush(&mut self.limited, &handles.limited);
    }
}

impl Default for Counters {
    fn default() -> Self {
        Self::new()
    }
}

impl Handles {
    fn new() -> Self {
        let both = |name: &'static str, label: &'static str, value: &'static str, direction: &'static str| counter!(name, label => value, "direction" => direction);
        let packets = |name, direction| PACKETS.map(|packet| both(name, "type", packet, direction));
        let messages = |direction| QOS.map(|qos| both("holdfast_messages_total", "qos", qos, direction));
        Self {
            packets_in: packets("holdfast_packets_total", "in"),
            packets_out: packets("holdfast_packets_total", "out"),
            bytes_in: packets("holdfast_packet_bytes_total", "in"),
            bytes_out: packets("holdfast_packet_bytes_total", "out"),
            messages_in: messages("in"),
            messages_out: messages("out"),
            dropped: Dropped::LABELS
                .map(|reason| counter!("holdfast_messages_dropped_total", "reason" => reason)),
            connects: Connect::LABELS.map(|result| counter!("holdfast_connects_total", "result" => result)),
            limited: Limited::LABELS.map(|limit| counter!("holdfast_limited_total", "limit" => limit)),
            closed: Closed::LABELS.map(|reason| counter!("holdfast_disconnects_total", "reason" => reason)),
            connections: gauge!("holdfast_connections"),
        }
    }
}

fn flush(values: &mut [u64], handles: &[Counter]) {
    for (value, handle) in values.iter_mut().zip(handles) {
        if *value > 0 {
            handle.increment(std::mem::take(value));
        }
    }
}
