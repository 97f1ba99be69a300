//! The client of a session that is an integration.

use std::sync::Arc;

use tokio::sync::mpsc::UnboundedSender;

use crate::channel::{FeedEvent, FeedMessage};
use crate::integration::assignment::Assignment;

/// An integration as the client of its session.
#[derive(Debug)]
pub struct IntegrationClient {
    /// The integration.
    pub assignment: Arc<Assignment>,
    /// `None`: its messages are written to a socket, like those of any client.
    pub feed: Option<Feed>,
}

/// Passes the messages of a session to the integration thread.
#[derive(Debug)]
pub struct Feed {
    /// The channel.
    pub sender: UnboundedSender<FeedEvent>,
    /// Messages of this turn.
    pub messages: Vec<FeedMessage>,
}
