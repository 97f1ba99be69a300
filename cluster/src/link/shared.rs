//! State that the tasks of a link share with its handle.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_log::NodeId;
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;
use tracing::{debug, warn};

use super::close_code::CloseCode;
use super::hello::LocalNode;
use super::inbox::Inbox;
use super::net::Peer;
use super::peer::PeerState;
use super::trust::Trust;
use crate::names::Resolver;

/// Maximum number of connections that are in the handshake or ask a question. More are refused before any
/// cryptography.
pub(super) const HANDSHAKES_MAX: usize = 64;
/// Maximum number of remembered warnings. Each is logged once.
const WARNINGS_MAX: usize = 1024;

/// Shared state of a link.
pub(super) struct Shared {
    pub endpoint: quinn::Endpoint,
    pub trust: Trust,
    pub inbox: Inbox,
    /// Notified when frames were queued without a wake-up of their writers.
    pub flush: Notify,
    pub handshakes: Arc<Semaphore>,
    pub resolver: Resolver,
    local_node: Mutex<LocalNode>,
    /// The address of this node, if its machine has lost the one that it had at the start.
    moved_to: Mutex<Option<String>>,
    peers: Mutex<HashMap<NodeId, PeerTask>>,
    /// The peers of which a frame of the bulk lane has arrived in part.
    bulk_senders: Mutex<Vec<NodeId>>,
    /// The address of each own question that has neither an answer nor a failure yet, by its token.
    open_questions: Mutex<HashMap<u64, String>>,
    warned: Mutex<HashSet<(String, String)>>,
    /// Addresses where this node and the dialed one last refused each other, with the reason.
    refusals: Mutex<HashMap<String, CloseCode>>,
    /// The thread ends without closing its connections, as if the process was killed.
    #[cfg(test)]
    pub killed: std::sync::atomic::AtomicBool,
}

/// A peer and the task that keeps it connected.
pub(super) struct PeerTask {
    pub state: Arc<PeerState>,
    pub dial: AbortHandle,
}

impl Shared {
    pub(super) fn new(endpoint: quinn::Endpoint, trust: Trust, inbox: Inbox, local_node: LocalNode) -> Self {
        Self {
            endpoint,
            trust,
            inbox,
            flush: Notify::new(),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            resolver: Resolver::default(),
            local_node: Mutex::new(local_node),
            moved_to: Mutex::default(),
            peers: Mutex::default(),
            bulk_senders: Mutex::default(),
            open_questions: Mutex::default(),
            warned: Mutex::default(),
            refusals: Mutex::default(),
            #[cfg(test)]
            killed: std::sync::atomic::AtomicBool::new(false),
        }
    }

    pub(super) fn local_node(&self) -> LocalNode {
        lock(&self.local_node).clone()
    }

    pub(super) fn identify(&self, cluster: String, node: NodeId) {
        lock(&self.local_node).identity = Some((cluster, node));
        for member in self.peers().values() {
            member.state.wake_dialer.notify_one();
        }
    }

    pub(super) fn set_address(&self, address: String) {
        lock(&self.local_node).address = address;
    }

    pub(super) fn moved_to(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.moved_to)
    }

    /// Refuses the nodes that speak only older versions from now on, and closes their connections.
    pub(super) fn set_protocol_min(&self, version: u32) {
        if std::mem::replace(&mut lock(&self.local_node).protocol_min, version) < version {
            self.peers().values().for_each(|peer| peer.state.close_below_protocol(version, &self.inbox));
        }
    }

    pub(super) fn peers(&self) -> MutexGuard<'_, HashMap<NodeId, PeerTask>> {
        lock(&self.peers)
    }

    pub(super) fn bulk_senders(&self) -> MutexGuard<'_, Vec<NodeId>> {
        lock(&self.bulk_senders)
    }

    pub(super) fn open_questions(&self) -> MutexGuard<'_, HashMap<u64, String>> {
        lock(&self.open_questions)
    }

    /// Whether a main connection leads to `address`.
    pub(super) fn is_connected_at(&self, address: SocketAddr) -> bool {
        let is_there = |peer: &PeerState| peer.generation().is_some() && peer.last_seen() == Some(address);
        self.peers().values().any(|peer| is_there(&peer.state))
    }

    pub(super) fn peer(&self, node: NodeId) -> Option<Arc<PeerState>> {
        self.peers().get(&node).map(|member| member.state.clone())
    }

    /// Numbers of the peers without a main connection.
    pub(super) fn missing_peers(&self) -> Vec<u64> {
        let peers = self.peers();
        peers
            .iter()
            .filter(|(_, peer)| peer.state.generation().is_none())
            .map(|(node, _)| node.get())
            .collect()
    }

    /// The peers with a main connection, each with its latest address.
    pub(super) fn connected_peers(&self) -> Vec<Peer> {
        let peers = self.peers();
        let connected = peers.iter().filter(|(_, peer)| peer.state.generation().is_some());
        connected.map(|(node, peer)| Peer { node: *node, address: peer.state.addresses().latest() }).collect()
    }

    /// Logs a warning about `address`, but not again until [`Shared::clear_warnings`].
    pub(super) fn warn_once(&self, address: &str, what: &str) {
        let mut warned = lock(&self.warned);
        if warned.len() >= WARNINGS_MAX {
            warned.clear();
        }
        if warned.insert((address.to_owned(), what.to_owned())) {
            warn!(address, "cluster link: {what}");
        } else {
            debug!(address, "cluster link: {what}");
        }
    }

    #[cfg(test)]
    pub(super) fn has_warned(&self, what: &str) -> bool {
        lock(&self.warned).iter().any(|(_, warned)| what.is_empty() || warned == what)
    }

    /// Records that this node and the one at `address` refused each other.
    pub(super) fn refused(&self, address: &str, code: CloseCode) {
        lock(&self.refusals).insert(address.to_owned(), code);
    }

    pub(super) fn refusals(&self) -> Vec<(String, CloseCode)> {
        lock(&self.refusals).iter().map(|(address, code)| (address.clone(), *code)).collect()
    }

    /// Forgets the warnings and the refusal of `address`, after a success.
    pub(super) fn clear_warnings(&self, address: &str) {
        lock(&self.warned).retain(|(other, _)| other != address);
        lock(&self.refusals).remove(address);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
