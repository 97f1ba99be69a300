//! Results of the operations of a session group.

use super::op::{ShareJoin, SubscriptionOutcome};
use super::record::{Owner, SessionRecord};
use crate::message::Fence;
use crate::state::access::AccessOutcome;

/// Result of an operation for its proposer.
#[derive(Debug, PartialEq)]
pub enum Outcome {
    /// The CONNECT owns its session now.
    Attached(Box<Attached>),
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
}

/// Result of a CONNECT.
#[derive(Debug, PartialEq)]
pub struct Attached {
    /// The session.
    pub record: SessionRecord,
    /// Session Present. MQTT 5.0, 3.2.2.1.1.
    pub session_present: bool,
    /// The connection that owned the client id until now.
    pub previous: Option<Owner>,
    /// Epoch of the last owner; 0 if there was none.
    pub previous_epoch: u64,
    /// Hash of the client id, as records contain it. The hub sets it before it answers the CONNECT.
    pub publisher: u64,
    /// Boots that the connection has to fence with its first messages. The hub sets them before it answers the CONNECT.
    pub fences: Vec<Fence>,
}
