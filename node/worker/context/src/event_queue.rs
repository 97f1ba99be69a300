//! Lifecycle events of one worker that are not in a batch yet.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_node_channel::ConnectionKey;

/// The client of an event.
#[derive(Debug)]
pub struct EventClient {
    /// Client Identifier.
    pub client_id: Arc<str>,
    /// `None`: it is anonymous.
    pub user: Option<String>,
    /// Address of the client.
    pub address: SocketAddr,
    /// `None`: it has no session.
    pub epoch: Option<u64>,
}

/// Events that wait for the end of the turn or of the second.
#[derive(Debug, Default)]
pub struct EventQueue {
    /// Encoded records.
    pub records: Vec<u8>,
    /// Numbers of dropped messages, by connection and reason.
    pub drops: BTreeMap<(ConnectionKey, &'static str), (EventClient, u64)>,
    /// Dropped messages for which `drops` had no room.
    pub other_drops: u64,
    /// Events about refusals in this second, for each connection that has logged in.
    pub refusals: BTreeMap<ConnectionKey, usize>,
    /// Second of the monotonic clock in which they are counted.
    second: u32,
}

impl EventQueue {
    /// Notes the current second. Returns whether it is a new one.
    pub fn begin_second(&mut self, second: u32) -> bool {
        std::mem::replace(&mut self.second, second) != second
    }
}
