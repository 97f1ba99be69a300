//! Counts what the frames between nodes contain.

use holdfast_cluster::link::Frame;
use prost::Message;

/// First byte of an application frame that is a message to the hub.
const TO_HUB: u8 = 1;

/// Totals of all frames that were sent.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::sim) struct FrameContents {
    pub(in crate::sim) bytes: u64,
    pub(in crate::sim) proposals: u64,
    pub(in crate::sim) raft_messages: u64,
    pub(in crate::sim) feed_pieces: u64,
}

/// The hub's `PeerMessage`, as far as it leads to the batches of feeds.
#[derive(Message)]
struct PeerMessage {
    #[prost(message, optional, tag = "11")]
    feed: Option<FeedMessage>,
}

#[derive(Message)]
struct FeedMessage {
    #[prost(message, optional, tag = "3")]
    batches: Option<FeedBatches>,
}

#[derive(Message)]
struct FeedBatches {
    #[prost(message, repeated, tag = "1")]
    batches: Vec<()>,
}

impl FrameContents {
    pub(super) fn add(&mut self, frame: &Frame, bytes: usize) {
        self.bytes += bytes as u64;
        match frame {
            Frame::Raft(messages) => self.raft_messages += messages.len() as u64,
            Frame::Propose(_) | Frame::ProposeForResult(_) => self.proposals += 1,
            Frame::App(bytes) => self.feed_pieces += feed_pieces(bytes).unwrap_or(0) as u64,
            _ => {}
        }
    }
}

fn feed_pieces(frame: &[u8]) -> Option<usize> {
    let [TO_HUB, message @ ..] = frame else { return None };
    Some(PeerMessage::decode(message).ok()?.feed?.batches?.batches.len())
}
