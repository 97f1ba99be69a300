//! Queries for the harm of a planned change. None of them changes anything.

use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_access::Policy;
use holdfast_node_state::access::AccessChange;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::planned_access::{HarmedConnections, PlannedCredentials};

/// A query to the hub.
#[derive(Debug)]
pub enum HarmQuery {
    /// Waits until the replicas of this node have all messages that were acknowledged before.
    CatchUp {
        /// Channel for the reply. It is dropped if that fails.
        reply: oneshot::Sender<()>,
    },
    /// The policy of this node after some changes.
    Policy {
        /// The changes. That of a credential only says that credentials are in use.
        changes: Vec<AccessChange>,
        /// Channel for the reply.
        reply: oneshot::Sender<Arc<Policy>>,
    },
    /// The connections of this node that a change would harm.
    Connections {
        /// As for the policy.
        changes: Vec<AccessChange>,
        /// The changed credentials.
        credentials: PlannedCredentials,
        /// Channel for the reply.
        reply: oneshot::Sender<HarmedConnections>,
    },
    /// The next durable sessions of clients, in no order.
    Sessions {
        /// Where the scan goes on; `None`: it begins.
        from: Option<SessionScan>,
        /// Only those of a user with this name.
        user: Option<String>,
        /// Channel for the reply: the sessions, and the rest of the scan.
        reply: oneshot::Sender<(Vec<DurableSession>, Option<SessionScan>)>,
    },
}

/// The session groups that have further sessions, each with the last client id that was read.
#[derive(Debug)]
pub struct SessionScan(pub Vec<(GroupId, String)>);

/// A durable session, as its group knows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DurableSession {
    /// Client Identifier.
    pub client_id: String,
    /// Its owner, as `Subject` reads it.
    pub subject: String,
    /// Whether its client is connected. Only a node of 0.7.0 reads it.
    pub is_connected: bool,
    /// The Topic Filters of its first subscriptions that are not shared.
    pub filters: Vec<String>,
    /// Whether any message is unacknowledged or after its cursor.
    pub has_backlog: bool,
}
