//! The client of a session that is an integration.

use std::sync::Arc;

use holdfast_node_channel::{FeedEvent, FeedMessage};
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_state::session::Attached;
use holdfast_node_state::session::record::{Positions, TargetSession};
use tokio::sync::mpsc::UnboundedSender;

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
    /// Of a bridge: its session at the target, until the integration thread gets it.
    pub target: TargetSession,
    /// Next offset of each partition when the session was restored.
    pub connected_at: Positions,
    /// Whether the retained messages are still to be sent again, behind the backlog.
    pub owes_retained: bool,
}

impl Feed {
    /// Whether the message at an offset was stored before this connection began.
    pub fn has_missed(&self, partition: u16, offset: u64) -> bool {
        self.connected_at.get(partition.into()).is_some_and(|start| offset < start)
    }

    /// Continues from the record of the session. If the previous owner has recorded nothing, its CONNECT may have begun a
    /// new session at the target, so no subscription is certain.
    pub fn resume(&mut self, attached: &Attached) {
        self.target = attached.record.core.target.as_deref().cloned().unwrap_or_default();
        if self.target.epoch != attached.record.core.previous_epoch {
            self.target.filters.iter_mut().for_each(|filter| filter.qos = None);
        }
    }
}
