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
    pub(in crate::sim) path_questions: u64,
}

/// The hub's `PeerMessage`, as far as it leads to the batches of feeds and the questions about paths.
#[derive(Message)]
struct PeerMessage {
    #[prost(message, optional, tag = "11")]
    feed: Option<FeedMessage>,
}

#[derive(Message)]
struct FeedMessage {
    #[prost(message, optional, tag = "3")]
    batches: Option<List>,
    #[prost(message, optional, tag = "4")]
    questions: Option<List>,
}

#[derive(Message)]
struct List {
    #[prost(message, repeated, tag = "1")]
    items: Vec<()>,
}

impl FrameContents {
    pub(super) fn add(&mut self, frame: &Frame, bytes: usize) {
        self.bytes += bytes as u64;
        match frame {
            Frame::Raft(messages) => self.raft_messages += messages.len() as u64,
            Frame::Propose(_) | Frame::ProposeForResult(_) => self.proposals += 1,
            Frame::App(bytes) => {
                let Some(message) = feed_message(bytes) else { return };
                self.feed_pieces += message.batches.map_or(0, |list| list.items.len() as u64);
                self.path_questions += message.questions.map_or(0, |list| list.items.len() as u64);
            }
            _ => {}
        }
    }
}

fn feed_message(frame: &[u8]) -> Option<FeedMessage> {
    let [TO_HUB, message @ ..] = frame else { return None };
    PeerMessage::decode(message).ok()?.feed
}
