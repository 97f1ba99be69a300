//! Messages between nodes about the owners of sessions. Any of them may be lost.

use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::{Attach, Detach};
use holdfast_node_state::session::record::Owner;
use holdfast_node_state::session::{Attached, PreviousOwner};

/// Messages of one turn for one node. Another node that receives them passes them on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// Node that has written them.
    #[prost(uint64, tag = "1")]
    pub from: u64,
    /// Boot of that node.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Rises with each batch of the boot.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// Destination.
    #[prost(uint64, tag = "4")]
    pub to: u64,
    /// The messages, in order.
    #[prost(message, repeated, tag = "5")]
    pub messages: Vec<Message>,
}

/// One message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    /// `None` is a kind of a later version, which is ignored.
    #[prost(oneof = "MessageKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16")]
    pub kind: Option<MessageKind>,
}

/// Kinds of messages.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum MessageKind {
    /// To the leader: a client has connected.
    #[prost(message, tag = "1")]
    RequestAttach(Box<RequestAttach>),
    /// The connection owns the session, and no previous owner can publish.
    #[prost(message, tag = "2")]
    Attached(Box<Attached>),
    /// The same for a session that is too large for one message.
    #[prost(message, tag = "3")]
    AttachedPart(AttachedPart),
    /// The connection does not get the session.
    #[prost(message, tag = "4")]
    AttachRefused(AttachRefused),
    /// Read the input of a connection: its client has connected again.
    #[prost(message, tag = "5")]
    DrainInput(DrainInput),
    /// The input for the request with this number is read. A connection that has ended answers by its `Detach`.
    #[prost(uint64, tag = "6")]
    InputDrained(u64),
    /// A connection has lost its session.
    #[prost(message, tag = "7")]
    SessionLost(SessionLost),
    /// The end of a previous owner whose node reaches the leader only through another node.
    #[prost(message, tag = "8")]
    Released(Box<Detach>),
    /// Asks whether a node runs.
    #[prost(message, tag = "10")]
    Probe(()),
    /// Answer to a probe.
    #[prost(message, tag = "11")]
    Alive(()),
    /// Fence a producer epoch in all partitions.
    #[prost(message, tag = "12")]
    FenceProducer(ProducerEpoch),
    /// All partitions have committed the fence.
    #[prost(message, tag = "13")]
    ProducerFenced(ProducerEpoch),
    /// A partition has refused records of this producer epoch of the receiver.
    #[prost(message, tag = "14")]
    EpochRefused(ProducerEpoch),
    /// Asks for a report of each session group that the receiver leads.
    #[prost(message, tag = "15")]
    FreshnessQuery(FreshnessQuery),
    /// The state of the receiver in a session group.
    #[prost(message, tag = "9")]
    GroupReport(GroupReport),
    /// To the leader: a resumed session has got its CONNACK.
    #[prost(message, tag = "16")]
    Resumed(Resumed),
}

/// A connection that has resumed a session, and gets QoS 0 from now on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Resumed {
    /// Client id of the session.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Owner epoch of the connection.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// A CONNECT. Repeating it changes nothing, because the connection identifies it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestAttach {
    /// The operation, with the term of the leader that may propose it.
    #[prost(message, required, tag = "1")]
    pub attach: Attach,
    /// The node is full: the client may only take the place of its own connection there.
    #[prost(bool, tag = "2")]
    pub only_replaces: bool,
    /// Rises with each repetition.
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
    /// Bytes of a large answer that have arrived.
    #[prost(uint64, tag = "4")]
    pub received: u64,
    /// The connection has ended. The request only finds out whether an earlier attempt has made it the owner.
    #[prost(bool, tag = "5")]
    pub has_ended: bool,
}

/// A part of an encoded [`Attached`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct AttachedPart {
    /// Client id of the CONNECT.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// The connection that has sent the CONNECT.
    #[prost(message, required, tag = "2")]
    pub owner: Owner,
    /// Position of the part in the encoded answer.
    #[prost(uint64, tag = "3")]
    pub start: u64,
    /// Bytes of the part.
    #[prost(bytes = "vec", tag = "4")]
    pub bytes: Vec<u8>,
    /// Length of the encoded answer.
    #[prost(uint64, tag = "5")]
    pub total: u64,
    /// Hash of the encoded answer. Parts with different hashes do not belong together.
    #[prost(fixed64, tag = "6")]
    pub hash: u64,
}

/// Reason why a CONNECT is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ConnectRefusal {
    /// The session belongs to another user.
    NotAuthorized = 0,
    /// There are too many sessions or connections.
    QuotaExceeded = 1,
}

/// The refusal of a CONNECT.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AttachRefused {
    /// Client id of the CONNECT.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// The connection that has sent the CONNECT.
    #[prost(message, required, tag = "2")]
    pub owner: Owner,
    /// The refused attempt. A later one may still be accepted.
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
    /// A [`ConnectRefusal`].
    #[prost(enumeration = "ConnectRefusal", tag = "4")]
    pub reason: i32,
}

/// Request to read the input of a connection.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct DrainInput {
    /// The connection.
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    /// Number of the request at the leader.
    #[prost(uint64, tag = "2")]
    pub request: u64,
}

/// A connection that has lost its session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SessionLost {
    /// Client id of the session.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// The connection, as the session group knows it.
    #[prost(message, required, tag = "2")]
    pub previous: PreviousOwner,
}

/// Question of a node to the leaders of session groups.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct FreshnessQuery {
    /// Producer epoch of the node. A group that has a lower one registers it.
    #[prost(message, required, tag = "1")]
    pub producer: ProducerEpoch,
    /// Monotonic time of the node, milliseconds.
    #[prost(uint64, tag = "2")]
    pub asked_at: u64,
}

/// The state of one boot of a node in a session group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupReport {
    /// Number of the session group.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Time of the query; `None`: the report answers none.
    #[prost(uint64, optional, tag = "2")]
    pub asked_at: Option<u64>,
    /// Highest producer epoch that the boot has registered.
    #[prost(message, required, tag = "3")]
    pub registered: ProducerEpoch,
    /// Whether that epoch is fenced.
    #[prost(bool, tag = "4")]
    pub is_fenced: bool,
    /// Its connections that have lost their session and not released it. The pages together have all of them.
    #[prost(message, repeated, tag = "5")]
    pub lost: Vec<SessionLost>,
    /// Position of this page in the report.
    #[prost(message, required, tag = "6")]
    pub page: ReportPage,
}

/// Position of a [`GroupReport`] among the pages of one report.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReportPage {
    /// Boot of the leader.
    #[prost(uint64, tag = "1")]
    pub boot: u64,
    /// Rises with each report of that boot.
    #[prost(uint64, tag = "2")]
    pub report: u64,
    /// Number of pages before this one.
    #[prost(uint64, tag = "3")]
    pub before: u64,
    /// Whether another page follows.
    #[prost(bool, tag = "4")]
    pub has_more: bool,
}
