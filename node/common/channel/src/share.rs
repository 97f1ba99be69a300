//! Messages between the members of shared subscriptions and the workers that dispatch them: values within a node,
//! protobuf between nodes.
//!
//! ```text
//! dispatcher                                          member
//!     | -- RequestMembers (to every node) -------------> |
//!     | <- Member (one for each) ----------------------- |
//!     | <- MembersReported (one for each node) --------- |
//!     | -- Joined -------------------------------------> |
//!     | -- Assign -------------------------------------> |
//!     | <- Done ---------------------------------------- |
//!     | -- DoneRecorded (QoS 2, after the commit) -----> |
//!     | <- Gone ---------------------------------------- |
//! ```
//! All messages from and to a dispatcher carry the term in which its node leads the session group; those of another
//! term are ignored. Between two nodes, messages arrive in order or are lost with the connection. Then the dispatcher
//! removes the members of the other node, and requests them again.

use holdfast_node_base::message::Excerpt;
use holdfast_node_state::session::record::{Owner, Position};

use crate::share_runs::{ShareAssignRun, ShareDoneRun};

/// A message about a shared subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareMessage {
    /// Content. `None`: a kind of a later version, which is ignored.
    #[prost(oneof = "ShareMessageKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 10, 11")]
    pub kind: Option<ShareMessageKind>,
}

/// Kinds of messages.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ShareMessageKind {
    /// To every node: requests the members of the shared subscriptions of a session group.
    #[prost(message, tag = "1")]
    RequestMembers(MembersRequest),
    /// To the dispatcher's node: all members of this node were reported.
    #[prost(message, tag = "2")]
    MembersReported(MembersRequest),
    /// To the dispatcher: a member.
    #[prost(message, tag = "3")]
    Member(ShareMember),
    /// To the dispatcher: a member's connection accepts no more messages.
    #[prost(message, tag = "4")]
    Gone(ShareMemberGone),
    /// To the dispatcher: a member has finished a message.
    #[prost(message, tag = "5")]
    Done(ShareMessageDone),
    /// To a member: the dispatcher has registered it.
    #[prost(message, tag = "6")]
    Joined(ShareJoined),
    /// To a member: a message.
    #[prost(message, tag = "7")]
    Assign(ShareAssign),
    /// To a member: the end of a QoS 2 message is recorded.
    #[prost(message, tag = "8")]
    DoneRecorded(ShareDoneRecorded),
    /// To a member: several messages.
    #[prost(message, tag = "10")]
    AssignRun(ShareAssignRun),
    /// To the dispatcher: a member has acknowledged several messages.
    #[prost(message, tag = "11")]
    DoneRun(ShareDoneRun),
}

/// Where a shared subscription continues.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShareReset {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// The next offsets. Empty: with new messages.
    #[prost(message, repeated, tag = "2")]
    pub next: Vec<Position>,
    /// The partitions in which the next offset is the start of the log. What is owed below it stays owed.
    #[prost(uint32, repeated, tag = "3")]
    pub at_log_start: Vec<u32>,
    /// Returned in [`crate::ShareFlush::resets`]. It is set only between a hub and its worker.
    #[prost(uint64, optional, tag = "4")]
    pub id: Option<u64>,
}

/// A node has begun to dispatch the shared subscriptions of a session group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MembersRequest {
    /// Number of the session group.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Term in which the node leads it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

/// A member of a shared subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareMember {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// Incarnation of its session.
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
    /// Its connection.
    #[prost(message, required, tag = "4")]
    pub owner: Owner,
    /// Subscription options byte.
    #[prost(uint32, tag = "5")]
    pub options: u32,
    /// Subscription Identifier, 0: none.
    #[prost(uint32, tag = "6")]
    pub id: u32,
    /// Maximum number of unfinished messages.
    #[prost(uint32, tag = "7")]
    pub capacity: u32,
    /// Messages of this subscription that it has not finished.
    #[prost(message, repeated, tag = "8")]
    pub held: Vec<ShareHeld>,
    /// Term of the dispatcher.
    #[prost(uint64, tag = "9")]
    pub term: u64,
    /// Epoch of the session's owner.
    #[prost(uint64, tag = "10")]
    pub epoch: u64,
    /// Whether its node lacks any partition, so that assignments contain their records.
    #[prost(bool, tag = "11")]
    pub needs_records: bool,
    /// Whether its session ends with its connection.
    #[prost(bool, tag = "12")]
    pub is_clean: bool,
    /// Length of its mount point.
    #[prost(uint32, tag = "13")]
    pub mount_bytes: u32,
    /// The number up to which `capacity` grows while it acknowledges quickly. At or below `capacity` that is fixed.
    #[prost(uint32, tag = "14")]
    pub capacity_max: u32,
    /// Its Maximum Packet Size. `None`: it is on a node of an earlier release.
    #[prost(uint32, optional, tag = "15")]
    pub packet_max: Option<u32>,
    /// Messages of QoS 1 that it has just finished, of which the last dispatcher may not have committed that.
    #[prost(message, repeated, tag = "16")]
    pub finished: Vec<ShareHeld>,
}

/// An unfinished message of a member.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ShareHeld {
    /// Partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Offset.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// Whether it is delivered at QoS 2.
    #[prost(bool, tag = "3")]
    pub exactly_once: bool,
    /// Whether the member has finished it, and only the dispatcher's record is missing.
    #[prost(bool, tag = "4")]
    pub recording: bool,
    /// With `recording`: its [`MessageOutcome`].
    #[prost(uint32, tag = "5")]
    pub outcome: u32,
    /// Whether it was to be sent at QoS 0, so that its dispatcher has forgotten it.
    #[prost(bool, tag = "6")]
    pub is_at_most_once: bool,
}

/// A member's connection accepts no more messages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareMemberGone {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// The connection.
    #[prost(message, required, tag = "3")]
    pub owner: Owner,
    /// Messages that were assigned to it, and that it has not begun to send.
    #[prost(message, repeated, tag = "4")]
    pub unsent: Vec<ShareHeld>,
    /// Term of the dispatcher.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// Messages that it has got and not acknowledged.
    #[prost(message, repeated, tag = "6")]
    pub sent: Vec<ShareHeld>,
    /// Why it goes.
    #[prost(enumeration = "Departure", tag = "7")]
    pub departure: i32,
    /// Whether its client has lost the permission. Then only messages that it may have got stay bound to its session.
    #[prost(bool, tag = "8")]
    pub is_denied: bool,
    /// With `is_denied`, at the end of the connection: all messages that its session keeps.
    #[prost(message, repeated, tag = "9")]
    pub kept: Vec<ShareHeld>,
    /// Whether it has also got messages of another shard, and not acknowledged them.
    #[prost(bool, tag = "10")]
    pub holds_other_shard: bool,
}

/// Why a member takes no more messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Departure {
    /// The broker or an operator has ended it, which counts against no message.
    Released = 0,
    /// It stays connected, and finishes what it holds.
    Unsubscribed = 1,
    /// The client has ended or lost its connection.
    Disconnected = 2,
    /// It has missed the deadline of the policy.
    TimedOut = 3,
}

/// How a member has finished a message. Between nodes it is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageOutcome {
    /// The client has taken it: 0.
    Acknowledged,
    /// It could not be sent, for example because it had expired: 1.
    Discarded,
    /// The client has answered with this Reason Code, of 0x80 or above.
    Refused(u8),
}

impl MessageOutcome {
    /// The client may not receive it, and no other member may get it. No PUBACK or PUBREC can have the code Administrative
    /// action.
    pub const DENIED: Self = Self::Refused(0x98);
}

impl From<MessageOutcome> for u32 {
    fn from(outcome: MessageOutcome) -> Self {
        match outcome {
            MessageOutcome::Acknowledged => 0,
            MessageOutcome::Discarded => 1,
            MessageOutcome::Refused(code) => code.into(),
        }
    }
}

impl From<u32> for MessageOutcome {
    fn from(number: u32) -> Self {
        match u8::try_from(number) {
            Ok(0) => Self::Acknowledged,
            Ok(code @ 0x80..) => Self::Refused(code),
            _ => Self::Discarded,
        }
    }
}

/// A member has finished a message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareMessageDone {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// Partition.
    #[prost(uint32, tag = "3")]
    pub partition: u32,
    /// Offset.
    #[prost(uint64, tag = "4")]
    pub offset: u64,
    /// Connection to notify when the end of a QoS 2 message is recorded.
    #[prost(message, optional, tag = "5")]
    pub notify: Option<Owner>,
    /// Term of the dispatcher.
    #[prost(uint64, tag = "6")]
    pub term: u64,
    /// Its [`MessageOutcome`].
    #[prost(uint32, tag = "7")]
    pub outcome: u32,
}

/// The dispatcher has registered a member.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareJoined {
    /// The member's connection.
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    /// `$share/name/filter`.
    #[prost(string, tag = "2")]
    pub share: String,
}

/// A message for a member.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareAssign {
    /// The member's connection.
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    /// `$share/name/filter`.
    #[prost(string, tag = "2")]
    pub share: String,
    /// Subscription options byte of the member.
    #[prost(uint32, tag = "3")]
    pub options: u32,
    /// Subscription Identifier, 0: none.
    #[prost(uint32, tag = "4")]
    pub id: u32,
    /// Partition, if the message is in the log.
    #[prost(uint32, tag = "5")]
    pub partition: u32,
    /// Offset, if the message is in the log.
    #[prost(uint64, tag = "6")]
    pub offset: u64,
    /// Record, if the message is not in the log.
    #[prost(bytes = "vec", optional, tag = "7")]
    pub qos0_record: Option<Vec<u8>>,
    /// Group time of its arrival in ms, if the message is not in the log.
    #[prost(uint64, tag = "8")]
    pub stamp: u64,
    /// Term of the dispatcher.
    #[prost(uint64, tag = "9")]
    pub term: u64,
    /// The message of the log. `None`: the member reads it by partition and offset.
    #[prost(message, optional, tag = "10")]
    pub excerpt: Option<Excerpt>,
    /// As [`Assign::is_keyed`].
    #[prost(bool, tag = "11")]
    pub is_keyed: bool,
    /// As [`Assign::alone_ms`].
    #[prost(uint32, tag = "12")]
    pub alone_ms: u32,
}

/// The end of a QoS 2 message is recorded.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ShareDoneRecorded {
    /// The member's connection.
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    /// Partition.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// Offset.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    /// Hash of `$share/name/filter`.
    #[prost(fixed64, required, tag = "4")]
    pub share_hash: u64,
}
