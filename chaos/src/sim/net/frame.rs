//! A frame between the hub of its sender and the network.

use bytes::Bytes;
use holdfast_cluster::link::Lane;

/// An encoded frame with its lane.
pub(super) struct OutgoingFrame {
    pub(super) lane: Lane,
    pub(super) bytes: Bytes,
    pub(super) of_raft: bool,
}
