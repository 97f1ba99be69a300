//! Lifecycle events of one worker that are not in a batch yet.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_node_channel::ConnectionKey;

/// The client of an event.
#[derive(Debug)]
pub(crate) struct EventClient {
    pub(crate) client_id: Arc<str>,
    pub(crate) user: Option<String>,
    pub(crate) address: SocketAddr,
    /// `None`: it has no session.
    pub(crate) epoch: Option<u64>,
}

/// Events that wait for the end of the turn or of the second.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    /// Encoded records.
    pub(crate) records: Vec<u8>,
    /// Numbers of dropped messages, by connection and reason.
    pub(crate) drops: BTreeMap<(ConnectionKey, &'static str), (EventClient, u64)>,
    /// Dropped messages for which `drops` had no room.
    pub(crate) other_drops: u64,
    /// Second of the monotonic clock in which they are counted.
    second: u32,
}

impl EventQueue {
    /// Notes the current second. Returns whether it is a new one.
    pub(crate) fn begin_second(&mut self, second: u32) -> bool {
        std::mem::replace(&mut self.second, second) != second
    }
}
