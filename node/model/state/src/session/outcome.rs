//! Results of the operations of a session group.

use super::op::{ShareJoin, SubscriptionOutcome};
use super::record::{Owner, SessionRecord};
use crate::access::AccessOutcome;
use crate::producer::ProducerEpoch;

/// Result of an operation for its proposer.
#[derive(Debug, PartialEq)]
pub enum Outcome {
    /// The CONNECT owns its session now.
    Attached,
    /// The session of the CONNECT belongs to another user, so nothing changed.
    OwnedByAnother,
    /// The operation is applied.
    Done,
    /// The proposer is no longer the owner, so nothing changed.
    Stale,
    /// The last pending will of this client id is published.
    WillsPublished(String),
    /// A session was removed; this connection owned it.
    SessionRemoved(Option<Owner>),
    /// An operator's change of a subscription, and the operation by which the session joins a shared one.
    Subscription(SubscriptionOutcome, Option<Box<ShareJoin>>),
    /// Credentials were changed, or not.
    Access(AccessOutcome),
    /// A member has joined one shard of a divided subscription: the operation without its starts, with the shards that there are.
    ShardJoined(Box<ShareJoin>),
}

/// Answer to a CONNECT.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attached {
    /// The session.
    #[prost(message, required, tag = "1")]
    pub record: SessionRecord,
    /// Session Present. MQTT 5.0, 3.2.2.1.1.
    #[prost(bool, tag = "2")]
    pub session_present: bool,
    /// Hash of the client id, as records contain it. The hub of the connection sets it.
    #[prost(uint64, tag = "3")]
    pub publisher: u64,
    /// Boots that have to be closed in a partition before the connection publishes there.
    #[prost(message, repeated, tag = "4")]
    pub unfenced_boots: Vec<ProducerEpoch>,
    /// The place of a recent will of the client id, encoded as a dependency. The messages of the connection follow it.
    #[prost(bytes = "bytes", tag = "5")]
    pub will_place: bytes::Bytes,
}
