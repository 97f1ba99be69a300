//! The interface between the hub and the network. The link implements it, and so do test networks.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_log::NodeId;

use super::addresses::SharedName;
use super::frame::Frame;
use super::lane::{Lane, QUEUES};

/// Another node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Node id.
    pub node: NodeId,
    /// `HOST:PORT` of its link. A host name is resolved for each connection, so the node may move.
    pub address: String,
}

/// An event from the network.
#[derive(Debug)]
pub enum Incoming {
    /// A frame has arrived from a connected node.
    Frame {
        /// Sender.
        from: NodeId,
        /// The frame.
        frame: Frame,
    },
    /// A node is connected. Precedes all its frames.
    Up {
        /// The node.
        node: NodeId,
        /// Start number of the node's process.
        start_number: u64,
    },
    /// A node is disconnected. Frames that were queued or in transit may be lost.
    Down {
        /// The node.
        node: NodeId,
    },
    /// A node, which need not be a member, has asked a question.
    Ask {
        /// Address of the asking node.
        from_address: SocketAddr,
        /// The question.
        frame: Frame,
        /// Receives the answer. If it is dropped unused, the asking node gets an error.
        reply: Reply,
    },
    /// Result of a question that this node asked.
    Answer {
        /// Token that [`Link::ask`](super::Link::ask) returned.
        token: u64,
        /// The answer, or a short reason why there is none.
        answer: Result<Frame, String>,
        /// Who has the name that was asked, if it does not stand for one node.
        shared_name: Option<SharedName>,
    },
}

/// Sends the answer to one question.
pub struct Reply {
    send: Box<dyn FnOnce(Frame) + Send>,
}

impl Reply {
    /// Creates a reply that passes the answer to `send`.
    pub fn new(send: impl FnOnce(Frame) + Send + 'static) -> Self {
        Self { send: Box::new(send) }
    }

    /// Sends the answer.
    pub fn send(self, frame: Frame) {
        (self.send)(frame);
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

/// Reasons why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The queue of the lane is full.
    #[error("the send queue of the lane is full")]
    Full,
    /// The node is not connected, or is not a peer.
    #[error("the node is not connected")]
    NotConnected,
    /// The frame is larger than [`FRAME_BYTES_MAX`](super::FRAME_BYTES_MAX).
    #[error("the frame is too large")]
    TooLarge,
}

/// Figures of one peer. The counters start at 0 when it becomes a peer, and never decrease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFigures {
    /// The node.
    pub node: NodeId,
    /// Whether it is connected.
    pub up: bool,
    /// Round-trip time of the main connection.
    pub rtt: Option<Duration>,
    /// Congestion window of the main connection, in bytes.
    pub window_bytes: u64,
    /// QUIC packets sent to the peer.
    pub sent_packets: u64,
    /// QUIC packets to the peer that were lost.
    pub lost_packets: u64,
    /// Congestion events on the way to the peer.
    pub congestion_events: u64,
    /// QUIC acknowledgements of the peer. Its link sends them even while its hub waits for the disk.
    pub acknowledgements: u64,
    /// Time for which more data waited for the peer than the network took. Short bursts do not count. The times of the main and
    /// the bulk connection are added.
    pub saturated: Duration,
    /// Bytes of frames sent to the peer.
    pub sent_bytes: u64,
    /// Bytes of frames received from the peer.
    pub received_bytes: u64,
    /// Bytes that wait in each queue.
    pub queued_bytes: [u64; QUEUES],
    /// Frames that each queue has refused or lost.
    pub dropped: [u64; QUEUES],
}

/// Whom a node trusts on the link, and what stands in the way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustReport {
    /// Ids of its link keys, first the one that signs.
    pub key_ids: Vec<String>,
    /// What is wrong with its own files.
    pub fault: Option<String>,
    /// The peers whose last handshake failed over a certificate, each with the cause.
    pub refusals: Vec<(NodeId, String)>,
}

/// A network between nodes. No method blocks.
pub trait Net {
    /// Queues a frame. Frames of one lane (and group) arrive in order, or are lost with the connection.
    ///
    /// # Errors
    /// [`SendError`] if the frame was not queued. The caller drops Raft messages, which Raft sends again, and
    /// keeps others if they matter.
    fn send(&mut self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError>;

    /// Ends a turn of the sender. A network may keep frames until then, so that they share packets.
    fn flush(&mut self) {}

    /// Time for which the network's thread has been busy. `None` if it has none.
    fn busy_time(&self) -> Option<Duration> {
        None
    }

    /// Appends everything that has arrived to `out`.
    fn take(&mut self, out: &mut Vec<Incoming>);

    /// Replaces the list of peers. Connections to other nodes are closed.
    fn set_peers(&mut self, peers: Vec<Peer>);

    /// Sets the oldest protocol version that peers may speak. Connections to older ones are closed before it returns.
    fn set_protocol_min(&mut self, _version: u32) {}

    /// Whether lineages of data directories are to be compared with this node. On the link that holds once it has answered.
    /// A simulation turns it off, so that a planted loss of writes reaches its checker.
    fn checks_lineage(&self, _node: NodeId) -> bool {
        false
    }

    /// The address of this node, if it is no longer the one that it had at its start.
    fn moved_to(&self) -> Option<String> {
        None
    }

    /// The nodes of which a frame of the bulk lane has arrived in part. Their answers are slow, not lost.
    fn bulk_senders(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Whom this node trusts. Empty if the network authenticates nobody.
    fn trust(&self) -> TrustReport {
        TrustReport::default()
    }

    /// Figures of each peer. Empty if the network does not measure them.
    fn figures(&self) -> Vec<PeerFigures> {
        Vec::new()
    }
}

/// Network of a single node. It has no peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct SingleNodeNet;

impl Net for SingleNodeNet {
    fn send(&mut self, _: NodeId, _: Lane, _: &Frame) -> Result<(), SendError> {
        Err(SendError::NotConnected)
    }

    fn take(&mut self, _: &mut Vec<Incoming>) {}

    fn set_peers(&mut self, _: Vec<Peer>) {}
}
