//! Lifecycle events of one worker that are not in a batch yet.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_node_channel::ConnectionKey;

/// The client of an event.
#[derive(Debug)]
pub(super) struct EventClient {
    pub(super) client_id: Arc<str>,
    pub(super) user: Option<String>,
    pub(super) address: SocketAddr,
    /// `None`: it has no session.
    pub(super) epoch: Option<u64>,
}

/// Events that wait for the end of the turn or of the second.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    /// Encoded records.
    pub(super) records: Vec<u8>,
    /// Numbers of dropped messages, by connection and reason.
    pub(super) drops: BTreeMap<(ConnectionKey, &'static str), (EventClient, u64)>,
    /// Dropped messages for which `drops` had no room.
    pub(super) other_drops: u64,
    /// Second of the monotonic clock in which they are counted.
    second: u32,
}

impl EventQueue {
    /// Notes the current second. Returns whether it is a new one.
    pub(super) fn begin_second(&mut self, second: u32) -> bool {
        std::mem::replace(&mut self.second, second) != second
    }
}
