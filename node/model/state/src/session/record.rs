//! The replicated record of a session, which outlives its connections.
//!
//! The types are protobuf messages because they are both disk format and parts of log entries: fields are added and
//! never changed. A connected clean session has a record too, so that each client id has one owner.

use std::hash::Hasher as _;

use holdfast_codec::{Qos, RetainHandling, SubscribeOptions};
use holdfast_node_base::message::Record;
use holdfast_node_base::message::{WillMark, WillTag};
use holdfast_node_base::routing::hash;
use siphasher::sip::SipHasher13;

use super::order::{Ahead, WillOrder};

pub use super::positions::{Position, Positions, position};

/// Session Expiry Interval that means "never". MQTT 5.0, 3.1.2.11.2.
pub const NEVER: u32 = u32::MAX;

/// The connection that owns a session.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message, serde::Serialize, serde::Deserialize,
)]
pub struct Owner {
    /// Node of the connection.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Boot epoch of that node.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Worker thread of that node.
    #[prost(uint32, tag = "3")]
    pub worker: u32,
    /// Key of the connection within the worker.
    #[prost(uint64, tag = "4")]
    pub connection: u64,
}

impl Owner {
    /// Whether both connections belong to one boot of one node.
    pub fn has_boot_of(self, other: Self) -> bool {
        (self.node, self.boot) == (other.node, other.boot)
    }
}

/// A Will Message. MQTT 5.0, 3.1.3.2.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Will {
    /// Will Topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// Will Payload.
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: bytes::Bytes,
    /// Properties to forward, encoded as in a packet.
    #[prost(bytes = "bytes", tag = "3")]
    pub properties: bytes::Bytes,
    /// Will QoS, 0..=2.
    #[prost(uint32, tag = "4")]
    pub qos: u32,
    /// Will Retain.
    #[prost(bool, tag = "5")]
    pub retain: bool,
    /// Will Delay Interval, seconds.
    #[prost(uint32, tag = "6")]
    pub delay: u32,
    /// Message Expiry Interval, seconds.
    #[prost(uint32, optional, tag = "7")]
    pub expiry: Option<u32>,
    /// Lasting name of its client; empty if that is anonymous.
    #[prost(string, tag = "8")]
    pub username: String,
    /// Names and rights of its client. `None`: it has the rights of the ACL file.
    #[prost(message, optional, boxed, tag = "9")]
    pub client: Option<Box<WillClient>>,
    /// Whether it counts for the quota of `username` when it is retained. From feature level 6 on.
    #[prost(bool, tag = "10")]
    pub is_owned: bool,
    /// The listener of its client, if that has rules of its own. From feature level 7 on.
    #[prost(string, optional, tag = "11")]
    pub listener: Option<String>,
    /// The address of its client, if rules may ask for it. From feature level 9 on.
    #[prost(message, optional, boxed, tag = "12")]
    pub address: Option<Box<String>>,
    /// Set when the connection ends. With `connected_at` it has the epoch from the start.
    #[prost(message, optional, boxed, tag = "13")]
    pub order: Option<Box<WillOrder>>,
    /// Set in a retained will when the boot of its connection is closed. From feature level 17 on.
    #[prost(message, optional, boxed, tag = "14")]
    pub lost_boot: Option<Box<LostBoot>>,
    /// Group time of its CONNECT, ms. From feature level 18 on.
    #[prost(uint64, optional, tag = "15")]
    pub connected_at: Option<u64>,
    /// Set in a retained will when its node ends the connection: the group time of the client's last bytes, ms.
    #[prost(message, optional, boxed, tag = "16")]
    pub heard_at: Option<Box<u64>>,
}

/// A boot that was closed while it had connections.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LostBoot {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Its boot epoch.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Group time in milliseconds after which it has not renewed its lease. In a will it is not before the CONNECT.
    #[prost(uint64, tag = "3")]
    pub renewed_at: u64,
}

impl Will {
    /// Its tag, which every node and version computes alike.
    pub fn tag(&self) -> WillTag {
        let mut hasher = SipHasher13::new();
        hasher.write(self.topic.as_bytes());
        hasher.write(&self.payload);
        let [first, second, ..] = hasher.finish().to_le_bytes();
        WillTag([first, second])
    }

    /// The will of the connection with this epoch, by which subscribers sort it before the messages of later connections.
    pub(super) fn of_epoch(mut self, epoch: u64) -> Self {
        if self.connected_at.is_some() {
            self.order = Some(Box::new(WillOrder { epoch, ..WillOrder::default() }));
        }
        self
    }

    /// What lets its partition tell whether it is late.
    pub fn mark(&self) -> WillMark {
        // Only a dead node delays a will. Any other one replaces what other clients have retained [MQTT-3.1.2-17].
        let lost_at = self.lost_boot.as_ref().map_or(u64::MAX, |lost| lost.renewed_at);
        let heard_at = self.heard_at.as_deref().copied().or(self.connected_at).unwrap_or(lost_at);
        WillMark { tag: self.tag(), heard_at: heard_at.min(lost_at), lost_at }
    }

    /// The bytes with which it counts for quotas.
    pub fn bytes(&self) -> u64 {
        (self.topic.len() + self.properties.len() + self.payload.len()) as u64
    }
}

/// Names and rights of a client that has left a will.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WillClient {
    /// User name.
    #[prost(string, optional, tag = "1")]
    pub user: Option<String>,
    /// Common Name of its certificate.
    #[prost(string, optional, tag = "2")]
    pub common_name: Option<String>,
    /// Names of its roles.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
    /// JSON document of the rules that its provider has given it, instead of roles.
    #[prost(string, optional, tag = "4")]
    pub rules: Option<String>,
}

/// A subscription of a session.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Subscription {
    /// Topic Filter, with `$share/name/` when shared.
    #[prost(string, tag = "1")]
    pub filter: String,
    /// Subscription options byte. MQTT 5.0, 3.8.3.1.
    #[prost(uint32, tag = "2")]
    pub options: u32,
    /// Subscription Identifier; 0: none.
    #[prost(uint32, tag = "3")]
    pub id: u32,
    /// First offset that is delivered, in each partition that the filter covers.
    #[prost(message, required, tag = "4")]
    pub starts: Positions,
    /// Value of `holdfast-from` for which the log was replayed last; empty: none.
    #[prost(string, tag = "5")]
    pub replayed_from: String,
}

impl Subscription {
    /// Largest QoS at which it delivers.
    pub(super) fn qos(&self) -> Qos {
        let options = u8::try_from(self.options).ok().and_then(|byte| SubscribeOptions::from_u8(byte).ok());
        options.unwrap_or_default().qos
    }
}

/// Whether a subscription gets retained messages, by its Retain Handling. MQTT 5.0, 3.8.3.1.
pub fn retained_wanted(options: SubscribeOptions, existed: bool) -> bool {
    match options.retain_handling {
        RetainHandling::Send => true,
        RetainHandling::SendIfNew => !existed,
        RetainHandling::DoNotSend => false,
    }
}

/// State of an outgoing message that is not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// QoS 1, or QoS 2 before PUBREC: PUBLISH is to be sent (again).
    Published = 0,
    /// QoS 2 after PUBREC: PUBREL is to be sent (again).
    Released = 1,
}

/// One outgoing message of QoS 1 or 2 that is not finished.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Flight {
    /// Packet Identifier.
    #[prost(uint32, tag = "1")]
    pub packet_id: u32,
    /// Partition of the message.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// Offset of the message.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    /// QoS of the delivery, 1 or 2.
    #[prost(uint32, tag = "4")]
    pub qos: u32,
    /// State of the delivery.
    #[prost(enumeration = "Stage", tag = "5")]
    pub stage: i32,
    /// Topic of a retained message, because its entry may be truncated.
    #[prost(string, optional, tag = "6")]
    pub retained: Option<String>,
    /// `$share/name/filter` of a message of a shared subscription.
    #[prost(string, optional, tag = "7")]
    pub share: Option<String>,
    /// Whether it belongs to a replay of the log, so that it carries its position.
    #[prost(bool, tag = "8")]
    pub replayed: bool,
    /// Whether it was never sent: it was imported from a queue, or is a copy that has had no room.
    #[prost(bool, tag = "9")]
    pub is_unsent: bool,
    /// The Subscription Identifier that it is for; 0: for the subscriptions without one. `None`: for all that match, or for its
    /// shared subscription. From feature level 18 on.
    #[prost(uint32, optional, tag = "10")]
    pub subscription_id: Option<u32>,
}

/// Retained messages that are still to be sent for a new subscription.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PendingRetained {
    /// Topic Filter of the subscription.
    #[prost(string, tag = "1")]
    pub filter: String,
    /// Offsets below which retained messages are sent. Later ones are delivered from the log.
    #[prost(message, required, tag = "2")]
    pub below: Positions,
    /// Position after the last sent topic; empty at the start.
    #[prost(string, tag = "3")]
    pub position: String,
    /// Number of the replay in its session. Later subscriptions have higher ones.
    #[prost(uint64, tag = "4")]
    pub number: u64,
    /// Position of the last message that was sent, if the log is replayed and not the retained messages; else empty.
    #[prost(string, tag = "5")]
    pub log: String,
}

/// Cursor and window of a durable session.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Window {
    /// The session is caught up and has no flights. Its position is the higher of `next` and the delivery watermark of
    /// its node.
    #[prost(bool, tag = "1")]
    pub follows_tail: bool,
    /// Next offset to deliver, for each partition that the session reads.
    #[prost(message, required, tag = "2")]
    pub next: Positions,
    /// Unfinished messages below `next`, in the order in which they were sent.
    #[prost(message, repeated, tag = "3")]
    pub flights: Vec<Flight>,
    /// Retained messages that are still to be sent, in the order of their numbers. An operation has only those that have changed,
    /// so that its size does not depend on the number of subscriptions.
    #[prost(message, repeated, tag = "4")]
    pub retained_replays: Vec<PendingRetained>,
    /// Highest Packet Identifier that may have been used without a record of its message.
    #[prost(uint64, tag = "5")]
    pub reserved: u64,
    /// In an operation: all replays with lower numbers are done.
    #[prost(uint64, tag = "6")]
    pub replays_from: u64,
    /// Offsets above `next` that were delivered.
    #[prost(message, repeated, tag = "7")]
    pub ahead: Vec<Ahead>,
    /// Whether the client may hold Packet Identifiers of QoS 2 that were lost in a restore or a recovery. Earlier releases ignore it.
    #[prost(bool, tag = "8")]
    pub has_lost_ids: bool,
}

/// Adds a replay to a list that is sorted by number. Returns the one with the same number, which it replaces.
pub(super) fn put_replay(
    replays: &mut Vec<PendingRetained>,
    replay: PendingRetained,
) -> Option<PendingRetained> {
    match replays.binary_search_by_key(&replay.number, |other| other.number) {
        Ok(at) => Some(std::mem::replace(&mut replays[at], replay)),
        Err(at) => {
            if replays.is_empty() {
                // Each SUBSCRIBE adds one, and a vector would begin with room for four.
                replays.reserve_exact(1);
            }
            replays.insert(at, replay);
            None
        }
    }
}

/// An incoming QoS 2 message between PUBLISH and PUBREL.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Intent {
    /// Packet Identifier of the client.
    #[prost(uint32, tag = "1")]
    pub packet_id: u32,
    /// Hash of topic and payload. The same Packet Identifier with another hash is another message.
    #[prost(uint64, tag = "2")]
    pub hash: u64,
    /// Token of the message.
    #[prost(uint64, tag = "3")]
    pub token: u64,
    /// Partition of the topic.
    #[prost(uint32, optional, tag = "4")]
    pub partition: Option<u32>,
    /// Whether a partition that is sealed has stored the message. Its successor would not know a repeat.
    #[prost(bool, tag = "5")]
    pub is_stored: bool,
}

impl Intent {
    /// The hash of an exchange that was open when its directory was imported, or converted from layout 1.
    pub fn unkeyed_hash(record: &Record<'_>) -> u64 {
        hash(record.topic.as_bytes()) ^ hash(record.payload).rotate_left(17)
    }
}

/// An incoming QoS 2 message that was refused. Its client may not know that.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Refusal {
    /// Packet Identifier of the client.
    #[prost(uint32, tag = "1")]
    pub packet_id: u32,
    /// Hash of topic and payload.
    #[prost(uint64, tag = "2")]
    pub hash: u64,
}

/// A session without its subscriptions and its window.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Core {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Epoch of the owner. It rises with each committed CONNECT of the client id.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Epoch of the owner before; 0: there was none.
    #[prost(uint64, tag = "16")]
    pub previous_epoch: u64,
    /// Unique number of the session. It distinguishes a new session from a resumed one.
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
    /// The connection that owns the session; `None` while disconnected.
    #[prost(message, optional, tag = "4")]
    pub owner: Option<Owner>,
    /// Session Expiry Interval, seconds.
    #[prost(uint32, tag = "5")]
    pub expiry: u32,
    /// Group time, milliseconds, of the last connect or disconnect.
    #[prost(uint64, tag = "6")]
    pub since: u64,
    /// Will of the connection, until it is published or discarded.
    #[prost(message, optional, boxed, tag = "7")]
    pub will: Option<Box<Will>>,
    /// Protocol level of the last connection: 3, 4 or 5.
    #[prost(uint32, tag = "8")]
    pub level: u32,
    /// Keep Alive of the last connection, seconds.
    #[prost(uint32, tag = "9")]
    pub keep_alive: u32,
    /// Client address of the last connection.
    #[prost(string, tag = "10")]
    pub peer: String,
    /// User Name of the last connection, empty if none.
    #[prost(string, tag = "11")]
    pub username: String,
    /// Next token for an incoming QoS 2 message.
    #[prost(uint64, tag = "12")]
    pub next_token: u64,
    /// Incoming QoS 2 messages without PUBREL. Within its group, a session with many has further ones in rows of their own.
    #[prost(message, repeated, tag = "13")]
    pub intents: Vec<Intent>,
    /// Partitions that may hold tokens of the session, rising.
    #[prost(uint32, repeated, tag = "14")]
    pub token_partitions: Vec<u32>,
    /// The last refused incoming QoS 2 messages, oldest first.
    #[prost(message, repeated, tag = "15")]
    pub refused: Vec<Refusal>,
    /// Version of the row that the session of an integration has applied. Sessions of clients have 0.
    #[prost(uint64, tag = "30")]
    pub configured: u64,
    /// Lifecycle events that were wanted at the last CONNECT.
    #[prost(message, optional, boxed, tag = "20")]
    pub events: Option<Box<WantedEvents>>,
    /// Of a bridge: its session at the target.
    #[prost(message, optional, boxed, tag = "23")]
    pub target: Option<Box<TargetSession>>,
    /// Roles that a provider gave the client at the last CONNECT of a durable session. From feature level 17 on.
    #[prost(string, repeated, tag = "24")]
    pub roles: Vec<String>,
    /// See [`super::op::Attach::password_file`].
    #[prost(fixed32, tag = "25")]
    pub password_file: u32,
}

/// The state of an integration at its target: the session of a bridge, or what a database has stored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TargetSession {
    /// Server, protocol level and Client Identifier; for a database the cluster and the table of positions.
    /// A republish integration keeps the cluster and the version of its settings here.
    #[prost(string, tag = "1")]
    pub name: String,
    /// All subscriptions that it may have.
    #[prost(message, repeated, tag = "2")]
    pub filters: Vec<TargetFilter>,
    /// Epoch of the local owner that has recorded this.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// What the database has confirmed. A partition is missing after a seek.
    #[prost(message, repeated, tag = "4")]
    pub written: Vec<WrittenRange>,
    /// Offsets to which the cursor has to return, because the database has lost commits.
    #[prost(message, repeated, tag = "5")]
    pub rewind: Vec<Position>,
}

/// The offsets of a partition that a database has confirmed since the last seek.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct WrittenRange {
    /// Number of the partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Epoch of the first runner after that seek. Positions of another generation do not count.
    /// A republish integration keeps the number of its generation here, and no offsets.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// Offset of the first message; `None`: none has come.
    #[prost(uint64, optional, tag = "3")]
    pub first: Option<u64>,
    /// Offset behind the last confirmed message.
    #[prost(uint64, tag = "4")]
    pub next: u64,
}

/// A subscription of a bridge at its target.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TargetFilter {
    /// Topic Filter.
    #[prost(string, tag = "1")]
    pub filter: String,
    /// The requested QoS; `None`: it is unknown whether the subscription exists.
    #[prost(uint32, optional, tag = "2")]
    pub qos: Option<u32>,
}

/// Lifecycle events that are wanted of a connection.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WantedEvents {
    /// Its start.
    #[prost(bool, tag = "1")]
    pub connected: bool,
    /// Its end.
    #[prost(bool, tag = "2")]
    pub disconnected: bool,
    /// Verified user name of the client.
    #[prost(string, optional, tag = "3")]
    pub user: Option<String>,
}

/// A session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SessionRecord {
    /// Identity, owner, will and incoming QoS 2.
    #[prost(message, required, tag = "1")]
    pub core: Core,
    /// Subscriptions in byte order of their filters, so that every replica ends them in the same order.
    #[prost(message, repeated, tag = "2")]
    pub subscriptions: Vec<Subscription>,
    /// Cursor and window.
    #[prost(message, required, tag = "3")]
    pub window: Window,
}

impl SessionRecord {
    /// Whether the logs keep what it has not read: it is durable, or was resumed with a Session Expiry Interval of 0.
    pub fn has_claim(&self) -> bool {
        // Only the CONNECT of such a session reserves Packet Identifiers.
        self.core.durable() || self.window.reserved > 0
    }

    /// Inserts subscriptions in order. They are sorted, and their filters are new.
    pub fn add(&mut self, mut subscriptions: impl ExactSizeIterator<Item = Subscription>) {
        if self.subscriptions.is_empty() {
            // Most sessions have few subscriptions, and a vector would begin with room for four.
            self.subscriptions.reserve_exact(subscriptions.len());
        }
        if subscriptions.len() > 1 {
            self.subscriptions.extend(subscriptions);
            // The sort merges two sorted runs.
            self.subscriptions.sort_by(|one, other| one.filter.cmp(&other.filter));
        } else if let Some(one) = subscriptions.next() {
            let at = self.subscriptions.partition_point(|old| old.filter < one.filter);
            self.subscriptions.insert(at, one);
        }
    }
}

impl Core {
    /// Whether the session has had no connection since before this group time, ms.
    pub(crate) fn has_left_before(&self, time: u64) -> bool {
        self.owner.is_none() && self.since < time
    }

    /// Whether the session outlives its connection.
    pub fn durable(&self) -> bool {
        self.expiry > 0
    }

    /// Whether its plain subscriptions keep nothing that would be sent at QoS 0, because its client is absent. `queues_qos0` is
    /// `mqtt.queue_qos0_subscriptions`.
    pub fn misses_qos0(&self, queues_qos0: bool) -> bool {
        let is_integration = self.configured != 0;
        self.owner.is_none() && !queues_qos0 && !is_integration
    }

    /// Lowest token that may still be proposed. All lower ones are settled.
    pub fn lowest_open(&self) -> u64 {
        self.intents.iter().map(|intent| intent.token).min().unwrap_or(self.next_token)
    }

    /// Group time in milliseconds at which a disconnected session ends. `None` while it is connected, or if it never
    /// ends.
    pub fn ends_at(&self) -> Option<u64> {
        if self.owner.is_some() || self.expiry == NEVER {
            return None;
        }
        Some(self.since.saturating_add(u64::from(self.expiry) * 1_000))
    }

    /// Group time in milliseconds at which the will of a disconnected session is due: after its delay, or at the end
    /// of the session if that is earlier [MQTT-3.1.3-9].
    pub fn will_due_at(&self) -> Option<u64> {
        if self.owner.is_some() {
            return None;
        }
        let delay = self.will.as_ref()?.delay.min(self.expiry);
        Some(self.since.saturating_add(u64::from(delay) * 1_000))
    }
}
