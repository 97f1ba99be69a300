//! Requests to the broker to list subscriptions, and to change one.

use holdfast_node_api::answer::{Lag, Subscription};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_state::session::op::{SubscriptionChange, SubscriptionOutcome};
use holdfast_node_state::session::record::Owner;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// Selects subscriptions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SubscriptionSearch {
    /// Only those of this client.
    pub client_id: Option<String>,
    /// Only this Topic Filter, without Share Name.
    pub filter: Option<String>,
    /// Only filters that match this topic.
    pub topic: Option<String>,
}

/// A part of the list of subscriptions, as the session groups know it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RecordedSubscriptions {
    /// Committed subscriptions.
    pub page: Page<Subscription>,
    /// Client ids and owners of the sessions in this part that end with their connections, in order. Only their workers
    /// know all their subscriptions.
    pub connections: Vec<(String, Owner)>,
    /// Lag of the session, if the search names a client.
    pub lag: Option<Vec<Lag>>,
}

/// A search in the subscriptions that only workers know.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnrecordedSearch {
    /// Selects the subscriptions.
    pub search: SubscriptionSearch,
    /// Connections in the order of their client ids. Each node reads its own.
    pub connections: Vec<Owner>,
    /// Part of the list.
    pub page: PageQuery,
}

/// Reply to a [`SubscriptionRequest`].
pub type SubscriptionReply = oneshot::Sender<SubscriptionOutcome>;

/// A change of a subscription, with the channel for its reply.
#[derive(Debug)]
pub struct SubscriptionRequest {
    /// The change.
    pub change: SubscriptionChange,
    /// Channel for the reply, when the change is in force or refused.
    pub reply: SubscriptionReply,
}

impl SubscriptionRequest {
    /// Sends the reply.
    pub fn answer(self, outcome: SubscriptionOutcome) {
        // The receiver may have given up.
        let _ = self.reply.send(outcome);
    }
}
