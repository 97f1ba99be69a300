//! Operations of a session group's log: one [`Ops`] per entry, applied in order.

mod subscription_change;
mod share_window;
mod reshape;

pub use super::watermarks::Watermark;
pub use reshape::{
    MovedCredential, MovedMember, MovedNames, MovedRow, MovedRows, OfSession, ReshapeOp, ReshapeStep, RowKind,
};
pub use share_window::{Assignment, FailedDelivery, FailureCause, ShareReport, ShareWindow};
pub use subscription_change::{ChangeSubscription, SubscriptionChange, SubscriptionOutcome};

use holdfast_node_base::routing::hash;
use holdfast_node_base::share_shard::Shards;

use super::consumer_groups::ConsumerGroupsOp;
use super::order::WillOrder;
use super::record::{
    Core, Intent, Owner, PendingRetained, Position, Subscription, TargetSession, WantedEvents, Will, Window,
};
use crate::access::AccessOp;
use crate::producer::ProducerEpoch;

/// All operations of one entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ops {
    /// The operations, in the order in which they are applied.
    #[prost(message, repeated, tag = "1")]
    pub ops: Vec<Op>,
    /// The proposer has the outcomes of its proposals up to this sequence.
    #[prost(uint64, tag = "2")]
    pub received: u64,
}

/// One operation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Op {
    /// Kind of the operation. `None` is an operation of a later version: the replica stops.
    #[prost(
        oneof = "Kind",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 20, 21, 23, 50, 51, 52, 53, 54, 55"
    )]
    pub kind: Option<Kind>,
}

impl From<Kind> for Op {
    fn from(kind: Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

/// Kinds of operations.
#[derive(Clone, PartialEq, prost::Oneof)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each CONNECT an allocation")]
pub enum Kind {
    /// A CONNECT.
    #[prost(message, tag = "1")]
    Attach(Attach),
    /// The end of a connection.
    #[prost(message, tag = "2")]
    Detach(Detach),
    /// A SUBSCRIBE of a durable session.
    #[prost(message, tag = "3")]
    Subscribe(Subscribe),
    /// An UNSUBSCRIBE of a durable session.
    #[prost(message, tag = "4")]
    Unsubscribe(Unsubscribe),
    /// Cursor and window of a durable session.
    #[prost(message, tag = "5")]
    Window(WindowOp),
    /// Incoming QoS 2 messages, before they are proposed to their partitions.
    #[prost(message, tag = "6")]
    Intents(Intents),
    /// PUBRELs of incoming QoS 2 messages.
    #[prost(message, tag = "7")]
    Release(Release),
    /// The deadlines of sessions and wills that the entry's stamp has passed.
    #[prost(message, tag = "8")]
    Expire(Expire),
    /// A task of the outbox is committed in the other group.
    #[prost(message, tag = "9")]
    OutboxDone(OutboxDone),
    /// The removal of a session by an operator.
    #[prost(message, tag = "10")]
    Forget(Forget),
    /// Next offsets of the caught-up sessions of a node.
    #[prost(message, tag = "11")]
    Watermark(Watermark),
    /// A member joins a shared subscription.
    #[prost(message, tag = "12")]
    ShareJoin(ShareJoin),
    /// A member leaves a shared subscription.
    #[prost(message, tag = "13")]
    ShareLeave(ShareLeave),
    /// Cursor and assignments of a shared subscription.
    #[prost(message, tag = "14")]
    ShareWindow(ShareWindow),
    /// The messages of an owner that lost its session are all settled.
    #[prost(message, tag = "15")]
    OwnerReleased(OwnerReleased),
    /// All partitions refuse this producer epoch.
    #[prost(message, tag = "50")]
    ProducerFenced(ProducerEpoch),
    /// A node that was fenced is about to use this producer epoch.
    #[prost(message, tag = "51")]
    RegisterProducer(ProducerEpoch),
    /// An operator changes a subscription of an absent client.
    #[prost(message, tag = "20")]
    ChangeSubscription(ChangeSubscription),
    /// Changes of credentials.
    #[prost(message, tag = "16")]
    Access(AccessOp),
    /// A version of the row of an integration.
    #[prost(message, tag = "21")]
    Configure(Configure),
    /// The session of a bridge at its target.
    #[prost(message, tag = "23")]
    RecordTarget(RecordTarget),
    /// A step of the work that closed boots and deadlines cause. From feature level 8 on.
    #[prost(message, tag = "52")]
    Sweep(Sweep),
    /// Changes Kafka consumer groups.
    #[prost(message, tag = "53")]
    ConsumerGroups(ConsumerGroupsOp),
    /// A step of a reshape. From feature level 16 on.
    #[prost(message, tag = "54")]
    Reshape(ReshapeOp),
    /// The last lease renewal of a boot that the next entry of the proposer closes. From feature level 17 on.
    #[prost(message, tag = "55")]
    LastRenewal(LastRenewal),
}

/// The session of a bridge at its target, replaced as a whole.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RecordTarget {
    /// Client Identifier of the local session.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// The session at the target, with the epoch of the local owner.
    #[prost(message, required, tag = "2")]
    pub target: TargetSession,
}

/// A CONNECT. MQTT 5.0, 3.1.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attach {
    /// Client Identifier, given or assigned.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// The connection.
    #[prost(message, required, tag = "2")]
    pub owner: Owner,
    /// Clean Start (Clean Session of 3.x).
    #[prost(bool, tag = "3")]
    pub clean_start: bool,
    /// Session Expiry Interval in seconds; of 3.x: 0 or the broker's limit.
    #[prost(uint32, tag = "4")]
    pub expiry: u32,
    /// Will.
    #[prost(message, optional, tag = "5")]
    pub will: Option<Will>,
    /// Protocol level: 3, 4, 5.
    #[prost(uint32, tag = "6")]
    pub level: u32,
    /// Keep Alive, seconds.
    #[prost(uint32, tag = "7")]
    pub keep_alive: u32,
    /// Address of the client.
    #[prost(string, tag = "8")]
    pub peer: String,
    /// User Name, empty if none.
    #[prost(string, tag = "9")]
    pub username: String,
    /// Sessions belong to users: the client gets a session that exists only if it has no owner, its own, or that of
    /// `replaced_user`. Its `roles` may let it end that of another user.
    #[prost(bool, tag = "10")]
    pub checks_user: bool,
    /// A user that no longer exists, whose session the client replaces.
    #[prost(string, tag = "11")]
    pub replaced_user: String,
    /// Term of the leader that was asked. The operation counts only in entries of that term.
    #[prost(uint64, optional, tag = "12")]
    pub term: Option<u64>,
    /// Lifecycle events to write; `None`: none.
    #[prost(message, optional, boxed, tag = "20")]
    pub events: Option<Box<WantedEvents>>,
    /// Quotas that the leader checks. It removes them before it proposes.
    #[prost(message, optional, boxed, tag = "21")]
    pub quotas: Option<Box<AttachQuotas>>,
    /// `None`: the client has no role, or has not authenticated. From feature level 17 on.
    #[prost(message, optional, boxed, tag = "22")]
    pub roles: Option<Box<AttachRoles>>,
    /// Hash of the path of its listener's password file, which outlasts the name of the listener; 0: none. From feature level 19 on.
    #[prost(fixed32, tag = "23")]
    pub password_file: u32,
}

/// The roles of an authenticated client, for `replaceable_sessions`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AttachRoles {
    /// Their names.
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
    /// Whether the session stores the names, because they cannot be looked up while the client is offline.
    #[prost(bool, tag = "2")]
    pub are_stored: bool,
    /// Owner epoch of the session of another user, if a role of that user lets these roles end it. The leader sets it.
    #[prost(uint64, optional, tag = "3")]
    pub replaceable_epoch: Option<u64>,
}

/// The quotas of a user that concern a CONNECT.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct AttachQuotas {
    /// Its sessions.
    #[prost(uint64, optional, tag = "1")]
    pub sessions: Option<u64>,
    /// Its retained messages.
    #[prost(uint64, optional, tag = "2")]
    pub retained_messages: Option<u64>,
    /// Their bytes.
    #[prost(uint64, optional, tag = "3")]
    pub retained_bytes: Option<u64>,
}

impl Attach {
    /// Whether the client may have a session of this user.
    pub fn may_have_session_of(&self, user: &str) -> bool {
        !self.checks_user || [&*self.username, &*self.replaced_user, ""].contains(&user)
    }

    /// Whether the client ends this session of another user. `live_owner` is the connection that has it now.
    ///
    /// Each CONNECT raises the epoch, so a session that was resumed or got another user after the leader's decision stays.
    pub fn replaces(&self, core: &Core, live_owner: Option<Owner>) -> bool {
        let replaceable_epoch = self.roles.as_ref().and_then(|roles| roles.replaceable_epoch);
        live_owner.is_none() && replaceable_epoch == Some(core.epoch)
    }
}

/// The end of a connection whose messages are all settled. An owner that lost its session hands over its window.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Detach {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Epoch of the connection.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The client sent DISCONNECT without requesting its will.
    #[prost(bool, tag = "3")]
    pub discard_will: bool,
    /// Session Expiry Interval from DISCONNECT. MQTT 5.0, 3.14.2.2.2.
    #[prost(uint32, optional, tag = "4")]
    pub expiry: Option<u32>,
    /// Last cursor and window.
    #[prost(message, optional, tag = "5")]
    pub window: Option<Window>,
    /// The event `disconnected`, if it is wanted.
    #[prost(message, optional, boxed, tag = "6")]
    pub event: Option<Box<DetachEvent>>,
    /// For the will, if the connection has published lately.
    #[prost(message, optional, boxed, tag = "7")]
    pub will_order: Option<Box<WillOrder>>,
    /// For a retained will: the group time of the client's last bytes, ms. From feature level 18 on.
    #[prost(uint64, optional, tag = "8")]
    pub heard_at: Option<u64>,
}

/// Values of the event `disconnected` that only the node of the connection knows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DetachEvent {
    /// Reason why the connection has ended.
    #[prost(string, tag = "1")]
    pub reason: String,
    /// Verified user name of the client.
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
}

/// The messages of an owner that lost its session, or never had it, are all settled.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OwnerReleased {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Epoch of the owner.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// A SUBSCRIBE.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Subscribe {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Owner epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// New or replaced subscriptions, with their starts.
    #[prost(message, repeated, tag = "3")]
    pub subscriptions: Vec<Subscription>,
    /// Retained messages that are to be sent for them.
    #[prost(message, repeated, tag = "4")]
    pub owed: Vec<PendingRetained>,
}

/// An UNSUBSCRIBE.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Unsubscribe {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Owner epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Topic Filters.
    #[prost(string, repeated, tag = "3")]
    pub filters: Vec<String>,
    /// Number of the request in its connection. Shared subscriptions that are joined by a later request are kept.
    #[prost(uint64, tag = "4")]
    pub number: u64,
}

/// Applies a version of the row of an integration to its session.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Configure {
    /// Client Identifier of the session.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Version of the row.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// Version with which the row began.
    #[prost(uint64, tag = "3")]
    pub created: u64,
    /// All subscriptions, in byte order of their filters.
    #[prost(message, repeated, tag = "4")]
    pub subscriptions: Vec<ConfiguredFilter>,
    /// Offset of each partition, in their order. It counts where the session has no cursor.
    #[prost(message, repeated, tag = "5")]
    pub starts: Vec<Position>,
    /// Whether new filters get the retained messages.
    #[prost(bool, tag = "6")]
    pub retained: bool,
    /// Commands of operators, in their order.
    #[prost(message, repeated, tag = "7")]
    pub cursor_changes: Vec<CursorChange>,
    /// Version that the session must have applied last. Otherwise nothing changes.
    #[prost(uint64, tag = "8")]
    pub replaces: u64,
}

/// A subscription of an integration.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ConfiguredFilter {
    /// Topic Filter.
    #[prost(string, tag = "1")]
    pub filter: String,
    /// Subscription options byte. MQTT 5.0, 3.8.3.1.
    #[prost(uint32, tag = "2")]
    pub options: u32,
    /// The only open partition that it reads; `None`: all partitions.
    #[prost(uint32, optional, tag = "3")]
    pub partition: Option<u32>,
    /// The sealed partitions that it reads beside that one.
    #[prost(uint32, repeated, tag = "4")]
    pub sealed: Vec<u32>,
}

/// A change of the cursor of an integration.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CursorChange {
    /// Version of the row before the command. A session with a later one has carried it out.
    #[prost(uint64, tag = "1")]
    pub after: u64,
    /// New positions. Unfinished messages of their partitions are forgotten.
    #[prost(message, repeated, tag = "2")]
    pub seek: Vec<Position>,
    /// An unfinished message that is forgotten.
    #[prost(message, optional, tag = "3")]
    pub skip: Option<Position>,
}

/// Cursor and window, replaced as a whole.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WindowOp {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Owner epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The window.
    #[prost(message, required, tag = "3")]
    pub window: Window,
}

/// Incoming QoS 2 messages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Intents {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Owner epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The messages. Each replaces one with the same Packet Identifier.
    #[prost(message, repeated, tag = "3")]
    pub intents: Vec<Intent>,
    /// Packet Identifiers of earlier messages that were refused.
    #[prost(uint32, repeated, tag = "4")]
    pub refused: Vec<u32>,
    /// Intents above which all move from the core to rows of their own; 0: they stay. From feature level 17 on.
    #[prost(uint32, tag = "5")]
    pub core_intents_max: u32,
}

/// PUBRELs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Release {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Owner epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Packet Identifiers.
    #[prost(uint32, repeated, tag = "3")]
    pub packet_ids: Vec<u32>,
}

/// End due sessions and publish due wills.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Expire {}

/// Disconnect sessions of closed boots, end due sessions and publish due wills.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Sweep {
    /// Sessions that each of these changes, here and in later entries.
    #[prost(uint32, tag = "1")]
    pub sessions_max: u32,
}

/// The last lease renewal of a boot that has ended.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LastRenewal {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Its boot epoch.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Group time in milliseconds. `None`: it is unknown, so the stamp of this entry counts, which is later.
    #[prost(uint64, optional, tag = "3")]
    pub stamp: Option<u64>,
}

/// A task of the outbox is done.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OutboxDone {
    /// Number of the outbox entry.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Of a will: its place in the log, encoded as a dependency. It changes no state.
    #[prost(bytes = "bytes", tag = "2")]
    pub will_place: bytes::Bytes,
}

impl OutboxDone {
    /// The end of a task that has stored no will.
    pub fn new(number: u64) -> Self {
        Self { number, ..Self::default() }
    }
}

/// Removal of a session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forget {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Only if the session belongs to this subject. From feature level 18 on.
    #[prost(string, optional, tag = "2")]
    pub subject: Option<String>,
}

/// A member joins.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareJoin {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier of the member.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// Incarnation of the member's session. Messages that are bound to an older one are released.
    #[prost(uint64, tag = "4")]
    pub incarnation: u64,
    /// Offsets at which the shared subscription starts if this is its first member.
    #[prost(message, repeated, tag = "3")]
    pub starts: Vec<Position>,
    /// The request of the client.
    #[prost(message, required, tag = "5")]
    pub at: RequestNumber,
    /// How the shared subscription is divided if this is its first member. From feature level 16 on.
    #[prost(message, optional, tag = "6")]
    pub shards: Option<Shards>,
}

impl ShareJoin {
    /// Asks for this number of shards, as far as the filter has partitions for them.
    #[must_use]
    pub fn with_shards(self, count: u32) -> Self {
        let count = count.min(u32::try_from(self.starts.len()).unwrap_or(u32::MAX));
        let request = format!("{}/{}/{}", self.at.epoch, self.at.number, self.client_id);
        let shards = (count > 1).then(|| Shards { count, generation: hash(request.as_bytes()) });
        Self { shards, ..self }
    }
}

/// A member leaves.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareLeave {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier of the member.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// The request of the client. A member that has joined by a later request stays.
    #[prost(message, required, tag = "3")]
    pub at: RequestNumber,
}

/// Order of the requests of one client id, over all its sessions. It is needed because joins and leaves of one client
/// may reach a shared subscription from two nodes, in any order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct RequestNumber {
    /// Owner epoch.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// Number of the request in its connection; 0: from the start.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

impl Kind {
    /// Whether the operation counts in an entry of this term. The window of an earlier dispatcher, which may be
    /// proposed late to the next leader, must not replace that of the current one.
    pub fn counts_in(&self, term: u64) -> bool {
        match self {
            Self::ShareWindow(window) => window.term == term,
            Self::Attach(attach) => attach.term.is_none_or(|asked| asked == term),
            _ => true,
        }
    }
}
