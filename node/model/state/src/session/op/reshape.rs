//! The operations with which a reshape freezes a session group, and moves its rows.

use super::share_window::ShareWindow;
use crate::session::consumer_groups::RowChange;
use crate::session::record::{PendingRetained, SessionRecord, Subscription};

/// One step of a reshape.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReshapeOp {
    /// The step.
    #[prost(oneof = "ReshapeStep", tags = "1, 2, 3, 4")]
    pub step: Option<ReshapeStep>,
}

/// Kinds of steps. Each can be repeated.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ReshapeStep {
    /// Does a step of the sweeps, and freezes the group if that was the last one.
    #[prost(message, tag = "1")]
    Freeze(()),
    /// Adds or replaces rows, and freezes the group.
    #[prost(message, tag = "2")]
    Import(MovedRows),
    /// Removes what other groups have imported. Nothing of it ends.
    #[prost(message, tag = "3")]
    Remove(MovedNames),
    /// Lets sessions expire and operations count again.
    #[prost(message, tag = "4")]
    Thaw(()),
}

/// Rows for one group. A session or shared subscription comes before its parts.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedRows {
    /// The rows.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<MovedRow>,
}

/// One row.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedRow {
    /// Its kind and value.
    #[prost(oneof = "RowKind", tags = "1, 2, 3, 4, 5, 6")]
    pub kind: Option<RowKind>,
}

/// Kinds of rows. A large session or shared subscription does not fit an entry, so its parts travel by themselves.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum RowKind {
    /// A session without its subscriptions and replays.
    #[prost(message, boxed, tag = "1")]
    Session(Box<SessionRecord>),
    /// A subscription or a replay.
    #[prost(message, boxed, tag = "2")]
    OfSession(Box<OfSession>),
    /// A shared subscription without its members.
    #[prost(message, boxed, tag = "3")]
    Share(Box<ShareWindow>),
    /// A member of one.
    #[prost(message, boxed, tag = "4")]
    Member(Box<MovedMember>),
    /// A credential.
    #[prost(message, boxed, tag = "5")]
    Credential(Box<MovedCredential>),
    /// A Kafka consumer group, or its offsets in one view.
    #[prost(message, boxed, tag = "6")]
    ConsumerGroup(Box<RowChange>),
}

/// A part of a session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OfSession {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// One of its subscriptions.
    #[prost(message, optional, tag = "2")]
    pub subscription: Option<Subscription>,
    /// One of its replays.
    #[prost(message, optional, tag = "3")]
    pub replay: Option<PendingRetained>,
}

/// A member of a shared subscription.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MovedMember {
    /// Name of the shared subscription or shard.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// The stored value of its row.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
}

/// A credential with its versions. The subject of its clients depends on them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MovedCredential {
    /// Name of its row.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The stored value of its row.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// The names of what has moved.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MovedNames {
    /// Client ids.
    #[prost(string, repeated, tag = "1")]
    pub sessions: Vec<String>,
    /// Names of shared subscriptions and shards.
    #[prost(string, repeated, tag = "2")]
    pub shares: Vec<String>,
    /// Names of the rows of credentials.
    #[prost(string, repeated, tag = "3")]
    pub credentials: Vec<String>,
    /// Ids of Kafka consumer groups.
    #[prost(string, repeated, tag = "4")]
    pub consumer_groups: Vec<String>,
}
