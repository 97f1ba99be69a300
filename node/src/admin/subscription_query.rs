//! Request to the broker to change a subscription of a client.

use tokio::sync::oneshot;

use crate::state::session::op::{SubscriptionChange, SubscriptionOutcome};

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
