//! The operation with which a dispatcher commits its progress.

use holdfast_node_base::share_shard::Shards;

use crate::session::order::Ahead;
use crate::session::record::Position;

/// Cursor and assignments of a shared subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareWindow {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Next offset to dispatch, for each partition that the filter covers.
    #[prost(message, repeated, tag = "2")]
    pub next: Vec<Position>,
    /// Unfinished messages, most of them below `next`.
    #[prost(message, repeated, tag = "3")]
    pub assignments: Vec<Assignment>,
    /// Term in which the dispatcher's node leads the group. The window counts only in entries of that term.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// In an operation: `next` has only the positions that have changed.
    #[prost(bool, tag = "5")]
    pub changes_only: bool,
    /// Offsets above `next` that were delivered.
    #[prost(message, repeated, tag = "6")]
    pub ahead: Vec<Ahead>,
    /// Whether QoS 2 messages outlast the sessions to which they are bound, to become dead letters. From feature level 14 on.
    #[prost(bool, tag = "7")]
    pub has_dead_letters: bool,
    /// From feature level 14 on.
    #[prost(message, optional, boxed, tag = "8")]
    pub report: Option<Box<ShareReport>>,
    /// Whether each member is stored in a row of its own. From feature level 16 on; once set, it stays.
    #[prost(bool, tag = "9")]
    pub has_member_rows: bool,
    /// How the shared subscription is divided. Its first member sets it. From feature level 16 on.
    #[prost(message, optional, tag = "10")]
    pub shards: Option<Shards>,
}

/// A message of a shared subscription that is not finished.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Assignment {
    /// Partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Offset.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// Client id of the member that the message is bound to, at QoS 2. Empty: any member can get it.
    #[prost(string, tag = "3")]
    pub client_id: String,
    /// Incarnation of that session.
    #[prost(uint64, tag = "4")]
    pub incarnation: u64,
    /// Its place in the order across partitions; 0: only offsets order the messages. From feature level 14 on.
    #[prost(uint64, tag = "5")]
    pub number: u64,
    /// From feature level 14 on.
    #[prost(message, optional, boxed, tag = "6")]
    pub failure: Option<Box<FailedDelivery>>,
}

/// The failures of one message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FailedDelivery {
    /// Connections that their clients have ended while they held it.
    #[prost(uint32, tag = "1")]
    pub returns: u32,
    /// The failures that count against it.
    #[prost(uint32, tag = "2")]
    pub attempts: u32,
    /// Client id of the last member at which it failed alone.
    #[prost(string, tag = "3")]
    pub member: String,
    /// How it failed there.
    #[prost(enumeration = "FailureCause", tag = "4")]
    pub cause: i32,
    /// Reason Code of a refusal.
    #[prost(uint32, tag = "5")]
    pub reason_code: u32,
    /// Whether it only waits until its dead letter is stored.
    #[prost(bool, tag = "6")]
    pub is_given_up: bool,
    /// The returns from members that held nothing else, whether they counted or not.
    #[prost(uint32, tag = "7")]
    pub lone_returns: u32,
}

/// How a delivery to a member has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum FailureCause {
    /// The connection ended.
    Disconnected = 0,
    /// The member missed its deadline.
    AckTimeout = 1,
    /// It answered with a Reason Code of 0x80 or above.
    Refused = 2,
    /// Its session ended during a QoS 2 delivery.
    SessionEnded = 3,
    /// An operator has given it up. From feature level 18 on.
    Operator = 4,
}

/// What a dispatcher tells the operator. Times are group time, ms.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShareReport {
    /// The time at which the oldest unfinished message was stored.
    #[prost(uint64, optional, tag = "1")]
    pub oldest_stamp: Option<u64>,
    /// Unfinished messages that no member holds.
    #[prost(uint64, tag = "2")]
    pub free: u64,
    /// Client id of a member that holds the others up.
    #[prost(string, optional, tag = "3")]
    pub slow_member: Option<String>,
    /// Dead letters so far.
    #[prost(uint64, tag = "4")]
    pub dead_letters: u64,
    /// The time of the last one.
    #[prost(uint64, optional, tag = "5")]
    pub last_dead_letter: Option<u64>,
    /// Length of the mount point of its members, with which its Share Name begins. 0 below feature level 16.
    #[prost(uint32, tag = "6")]
    pub mount_bytes: u32,
    /// The time of its last reset. From feature level 19 on.
    #[prost(uint64, optional, tag = "7")]
    pub reset_at: Option<u64>,
}
