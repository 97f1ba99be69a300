//! Messages between the integration thread and the worker that has the session of an integration.

use std::sync::Arc;

use tokio::sync::mpsc::UnboundedSender;

use super::ConnectionKey;
use crate::history::LoggedMessage;
use crate::integration::assignment::Assignment;

/// A request of the integration thread to a worker.
#[derive(Debug)]
pub enum FeedRequest {
    /// Attach the session and pass its messages on. The channel closes when the session is detached; its window limits
    /// the messages in it.
    Open(Arc<Assignment>, UnboundedSender<FeedEvent>),
    /// The messages with these Packet Identifiers are finished.
    Finish(ConnectionKey, Vec<u16>),
    /// Commit the window and detach the session.
    Close(ConnectionKey),
}

/// An event of a worker for the integration thread.
#[derive(Debug)]
pub enum FeedEvent {
    /// The session is attached. This is the first event.
    Opened {
        /// Its connection, which has no socket.
        connection: ConnectionKey,
        /// Its epoch.
        epoch: u64,
    },
    /// The messages of one turn, in the order of each partition.
    Messages(Vec<FeedMessage>),
}

/// An unfinished message of an integration.
#[derive(Debug)]
pub struct FeedMessage {
    /// Packet Identifier of its flight.
    pub packet_id: u16,
    /// Rest of its Message Expiry Interval. Unit: seconds.
    pub expiry: Option<u32>,
    /// The message. Its record is a copy: one message must not keep a whole entry in memory.
    pub message: LoggedMessage,
}
