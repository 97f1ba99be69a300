//! The link between nodes: QUIC with mutual TLS. It carries frames in lanes that do not block each other, in order
//! within a lane.
//!
//! Members exchange frames; other nodes can only ask single questions. The caller decides who is a member
//! ([`Link::set_peers`]), and sends again what was lost with a connection.
//!
//! Each link has its own thread, so neither client load nor a slow disk delays heartbeats.

mod driver;
mod reload;
mod discovery;
mod dialer;
mod survey;
mod connection;
mod handshake;
mod shared;
mod trust;
mod stream;
mod peer;
mod congestion;
mod queue;
mod inbox;
mod tls;
mod verifiers;
pub mod key;
pub mod cert;
mod hello;
mod addresses;
mod net;
mod lane;
mod frame;
mod close_code;

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::NodeId;
use tokio::runtime;
use tokio::sync::{Notify, watch};
use tracing::{error, warn};

use self::inbox::Inbox;
use self::peer::PeerState;
use self::shared::{PeerTask, Shared};
use self::trust::Trust;

pub use addresses::{
    SharedName, is_interface, is_loopback_address, is_own_host_name, only_source, source_address,
};
pub use close_code::CloseCode;
pub use frame::{EntryPosition, FRAME_BYTES_MAX, Frame, FrameError, Proposed};
pub use hello::{LocalNode, PROTOCOLS};
pub use inbox::Wake;
pub use lane::{Lane, QUEUE_NAMES, QUEUES};
pub use net::TrustReport;
pub use net::{Incoming, Net, Peer, PeerFigures, Reply, SendError, SingleNodeNet};
pub use survey::OtherClusters;
pub use tls::{CertFiles, Certificates, TlsError};

/// Default interval between two checks for changed certificate files.
pub const CERTIFICATES_CHECK: Duration = Duration::from_secs(10);
/// Requested size of the kernel's socket buffers, in bytes: one round trip at the speed of a LAN.
const SOCKET_BYTES: usize = 4 << 20;

/// Settings of a link.
#[derive(Debug)]
pub struct LinkConfig {
    /// Socket to use, already bound.
    pub socket: UdpSocket,
    /// Certificates of this node and its authorities.
    pub certificates: Certificates,
    /// Interval between two checks for changed certificate files, see [`CERTIFICATES_CHECK`].
    pub certificates_check: Duration,
    /// Identity of this node.
    pub local_node: LocalNode,
    /// Seed of the random jitter between connection attempts.
    pub seed: u64,
}

/// Reasons why a link cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The certificates cannot be used.
    #[error("the cluster link has no usable certificates")]
    Tls(#[from] TlsError),
    /// The socket cannot be used, or the thread cannot be started.
    #[error("the cluster link cannot start")]
    Io(#[from] io::Error),
}

/// Link of one node. Dropping it notifies the peers and closes all connections.
pub struct Link {
    shared: Arc<Shared>,
    runtime: runtime::Handle,
    stop: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
    address: SocketAddr,
    asked: AtomicU64,
    has_queued: AtomicBool,
    seed: u64,
}

impl Link {
    /// Opens a link and starts its thread. `wake` is called when an item arrives in an empty inbox.
    ///
    /// # Errors
    /// [`LinkError`] if the certificates or the socket cannot be used. The caller must not start the node.
    pub fn open(config: LinkConfig, wake: Wake) -> Result<Self, LinkError> {
        let address = config.socket.local_addr()?;
        config.certificates.check_address(address)?;
        let file_versions = config.certificates.file_versions();
        let credentials = config.certificates.load()?;
        enlarge_buffers(&config.socket)?;
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let endpoint = {
            let _in = runtime.enter();
            let mut settings = quinn::EndpointConfig::default();
            settings.max_udp_payload_size(handshake::MTU_BYTES_MAX).expect("above the minimum of QUIC");
            let server = Some(reload::server_config(&credentials));
            quinn::Endpoint::new(settings, server, config.socket, Arc::new(quinn::TokioRuntime))?
        };
        let trust = Trust::new(config.certificates, credentials);
        let shared = Arc::new(Shared::new(endpoint, trust, Inbox::new(wake), config.local_node));
        let stop = Arc::new(Notify::new());
        let handle = runtime.handle().clone();
        runtime.spawn(reload::follow_files(shared.clone(), config.certificates_check, file_versions));
        let task = driver::run(shared.clone(), stop.clone());
        let thread = thread::Builder::new().name("link".to_owned()).spawn(move || {
            runtime.block_on(task);
            runtime.shutdown_background();
        })?;
        let (thread, asked) = (Some(thread), AtomicU64::new(0));
        Ok(Self {
            shared,
            runtime: handle,
            stop,
            thread,
            address,
            asked,
            has_queued: AtomicBool::new(false),
            seed: config.seed,
        })
    }

    /// Address that the socket is bound to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the identity of a node that was blank until now.
    pub fn identify(&self, cluster: String, node: NodeId) {
        self.shared.identify(cluster, node);
    }

    /// Sets the address that this node tells others in its hello.
    pub fn advertise(&self, address: String) {
        self.shared.set_address(address);
    }

    /// From now on, peers that are not connected are looked for at these addresses, and by asking the other peers.
    pub fn search_at(&self, seeds: Vec<String>) {
        self.runtime.spawn(discovery::search_peers(self.shared.clone(), seeds));
    }

    /// From now on, the address of this node follows that of its machine, if the link listens on all interfaces.
    pub fn follow_own_address(&self) {
        if self.address.ip().is_unspecified() {
            self.runtime.spawn(discovery::follow_own_address(self.shared.clone()));
        }
    }

    /// From now on, `found` has the nodes of other clusters that share the name of a seed.
    pub fn watch_seeds(&self, seeds: Vec<String>, found: watch::Sender<OtherClusters>) {
        self.runtime.spawn(survey::watch_seeds(self.shared.clone(), seeds, found));
    }

    /// The socket addresses of `address` (`HOST:PORT`). `None` if it cannot be resolved. Waits for the resolver.
    pub fn resolve(&self, address: &str) -> Option<Vec<SocketAddr>> {
        self.runtime.block_on(self.shared.resolver.resolve_address(address)).ok()
    }

    /// Runs a task on the thread of the link, until the link is dropped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// The first of `addresses` at which this link itself answers. Waits for the resolver, and some seconds more.
    pub fn find_self(&self, addresses: Vec<String>) -> Option<String> {
        self.runtime.block_on(discovery::find_self(self.shared.clone(), addresses))
    }

    /// Replaces the list of peers. This node is ignored if the list has it. Connections to other nodes are closed;
    /// a new address of a peer counts for its next connection.
    pub fn set_peers(&self, peers: Vec<Peer>) {
        let own_id = self.shared.local_node().identity.map(|(_, node)| node);
        let mut members = self.shared.peers();
        members.retain(|_, member| {
            let stays = peers.iter().any(|peer| peer.node == member.state.node);
            if !stays {
                member.dial.abort();
                member.state.remove(&self.shared.inbox);
            }
            stays
        });
        for peer in peers {
            if Some(peer.node) == own_id {
                continue;
            }
            if let Some(member) = members.get(&peer.node) {
                member.state.addresses().register(peer.address);
                member.state.wake_dialer.notify_one();
                continue;
            }
            // A host name is resolved and checked when it is dialed.
            let literal = peer.address.parse();
            if let Ok(Err(error)) =
                literal.map(|address| self.shared.trust.certificates.check_address(address))
            {
                error!(node = %peer.node, "cluster link: {error}");
                continue;
            }
            let (node, state) = (peer.node, Arc::new(PeerState::new(peer)));
            let seed = self.seed ^ node.get().wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let task = dialer::keep_connected(self.shared.clone(), state.clone(), seed);
            let dial = self.runtime.spawn(task).abort_handle();
            members.insert(node, PeerTask { state, dial });
        }
    }

    /// See [`Net::set_protocol_min`].
    pub fn set_protocol_min(&self, version: u32) {
        self.shared.set_protocol_min(version);
    }

    /// Queues a frame, see [`Net::send`].
    ///
    /// # Errors
    /// [`SendError`] if the frame was not queued. The caller keeps it or drops it.
    pub fn send(&self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError> {
        let (peer, bytes) = self.encode_for(to, frame)?;
        peer.queues[lane.queue_index()].push(bytes)
    }

    /// As [`Link::send`], but the frame may wait for [`Link::flush_queued`].
    ///
    /// # Errors
    /// The same.
    pub fn queue(&self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError> {
        let (peer, bytes) = self.encode_for(to, frame)?;
        peer.queues[lane.queue_index()].append(bytes)?;
        self.has_queued.store(true, Ordering::Release);
        Ok(())
    }

    /// Wakes the thread of the link once for all queued frames.
    pub fn flush_queued(&self) {
        if self.has_queued.swap(false, Ordering::AcqRel) {
            self.shared.flush.notify_one();
        }
    }

    fn encode_for(&self, to: NodeId, frame: &Frame) -> Result<(Arc<PeerState>, Bytes), SendError> {
        let peer = self.shared.peer(to).ok_or(SendError::NotConnected)?;
        if peer.generation().is_none() {
            return Err(SendError::NotConnected);
        }
        Ok((peer, frame.encode().map_err(|_| SendError::TooLarge)?))
    }

    /// Sends a question to the node at `address` (`HOST:PORT`), which may be this node. Returns a token.
    /// [`Incoming::Answer`] with that token follows within seconds of the look-up, also after a failure.
    /// Of several nodes with that name, one that belongs to a cluster gets the question.
    pub fn ask(&self, address: String, frame: Frame) -> u64 {
        let token = self.asked.fetch_add(1, Ordering::Relaxed);
        self.shared.open_questions().insert(token, address.clone());
        self.runtime.spawn(dialer::ask(self.shared.clone(), address, frame, token));
        token
    }

    /// Whether a question to `address` has neither an answer nor a failure yet.
    ///
    /// A caller that repeats a question waits for that. Each question costs both nodes a TLS handshake. If they came faster
    /// than a slow node answers, they would use up its handshakes and its CPU, and none would end in time.
    pub fn is_asking(&self, address: &str) -> bool {
        self.shared.open_questions().values().any(|asked| asked == address)
    }

    /// Addresses where this node and the dialed one last refused each other, with the reason.
    pub fn refusals(&self) -> Vec<(String, CloseCode)> {
        self.shared.refusals()
    }

    /// Appends everything that has arrived to `out`.
    pub fn take(&self, out: &mut Vec<Incoming>) {
        self.shared.inbox.take(out);
    }

    #[cfg(test)]
    fn kill(self) {
        self.shared.killed.store(true, Ordering::Relaxed);
    }

    /// Figures of each peer, sorted by node.
    pub fn figures(&self) -> Vec<PeerFigures> {
        let mut figures: Vec<_> = self.shared.peers().values().map(|member| member.state.figures()).collect();
        figures.sort_by_key(|figures| figures.node);
        figures
    }
}

impl Net for Link {
    fn send(&mut self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError> {
        Link::send(self, to, lane, frame)
    }

    fn busy_time(&self) -> Option<Duration> {
        Some(self.runtime.metrics().worker_total_busy_duration(0))
    }

    fn take(&mut self, out: &mut Vec<Incoming>) {
        Link::take(self, out);
    }

    fn set_peers(&mut self, peers: Vec<Peer>) {
        Link::set_peers(self, peers);
    }

    fn checks_lineage(&self, node: NodeId) -> bool {
        self.shared.peer(node).is_some_and(|peer| peer.has_answered())
    }

    fn set_protocol_min(&mut self, version: u32) {
        Link::set_protocol_min(self, version);
    }

    fn moved_to(&self) -> Option<String> {
        self.shared.moved_to().clone()
    }

    fn bulk_senders(&self) -> Vec<NodeId> {
        self.shared.bulk_senders().clone()
    }

    fn trust(&self) -> TrustReport {
        let peers = self.shared.peers();
        let mut refusals: Vec<_> =
            peers.iter().filter_map(|(node, peer)| Some((*node, peer.state.refusal()?))).collect();
        refusals.sort();
        TrustReport { refusals, ..self.shared.trust.report() }
    }

    fn figures(&self) -> Vec<PeerFigures> {
        Link::figures(self)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.stop.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            error!("the thread of the cluster link panicked");
        }
    }
}

/// Requests large socket buffers. The kernel may grant less, which is logged.
fn enlarge_buffers(socket: &UdpSocket) -> io::Result<()> {
    let socket = socket2::SockRef::from(socket);
    socket.set_recv_buffer_size(SOCKET_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BYTES)?;
    let granted = socket.recv_buffer_size()?;
    if granted < SOCKET_BYTES {
        warn!(
            granted,
            wanted = SOCKET_BYTES,
            "cluster link: the kernel limits the socket buffers; raise net.core.rmem_max"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests;
