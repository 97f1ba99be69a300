//! The operation with which a dispatcher commits its progress.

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
}
