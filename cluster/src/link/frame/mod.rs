//! Frames: the messages between nodes.
//!
//! | bytes | field |
//! | --- | --- |
//! | 0..4 | length of the rest, u32 little-endian |
//! | 4 | version, 1 |
//! | 5.. | one protobuf message, `wire::Envelope` |

mod wire;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_log::{BootEpoch, GroupId, Index, NodeId, Offset, Proposal, Refusal, Sequence};

use super::close_code::CloseCode;

/// Maximum size of a frame in bytes: the largest MQTT packet that is worth carrying, and some overhead.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
/// Size of the length field in bytes.
pub(super) const LENGTH_BYTES: usize = 4;
const VERSION: u8 = 1;

/// A message between two nodes.
#[derive(Clone, Debug)]
pub enum Frame {
    /// Raft messages between replicas, each encoded by `Message::encode`.
    Raft(Vec<Bytes>),
    /// Asks the leader of a group to append a proposal.
    Propose(Proposal),
    /// As [`Frame::Propose`], from a node without a replica: the leader has to report the commit.
    ProposeForResult(Proposal),
    /// Answer of the leader to [`Frame::Propose`].
    Proposed(Proposed),
    /// Asks the leader of a group for its commit index, for a linearizable read.
    ReadIndex {
        /// The group.
        group: GroupId,
        /// Repeated in the answer.
        token: u64,
    },
    /// Answer to [`Frame::ReadIndex`].
    ReadIndexed {
        /// The group.
        group: GroupId,
        /// Token of the question.
        token: u64,
        /// Commit index. `None` if the node does not know it: ask another node, or later.
        index: Option<Index>,
    },
    /// A message of the application, opaque to the link.
    App(Bytes),
    /// The node is stopping and sends no further frames.
    Leaving,
}

/// Result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The group.
    pub group: GroupId,
    /// Node that proposed.
    pub node: NodeId,
    /// Boot epoch of that node.
    pub boot: BootEpoch,
    /// Sequence number of the proposal.
    pub seq: Sequence,
    /// Position of the committed entry, or the reason why it was not appended.
    pub result: Result<EntryPosition, Refusal>,
}

/// Position of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryPosition {
    /// Index in the Raft log.
    pub index: Index,
    /// Offset of its first record.
    pub base: Offset,
}

/// Reasons why a frame cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is larger than [`FRAME_BYTES_MAX`].
    #[error("a frame of {0} bytes is too large")]
    Large(usize),
    /// The frame has no version byte.
    #[error("the frame is empty")]
    Empty,
    /// The version is unknown.
    #[error("unknown frame version {0}")]
    Version(u8),
    /// The kind of the frame, or of a part of it, is unknown.
    #[error("the frame, or a part of it, is of an unknown kind")]
    Kind,
    /// The body is not valid protobuf.
    #[error("malformed frame")]
    Malformed(#[from] prost::DecodeError),
}

impl FrameError {
    /// Close code for the connection that the frame came from.
    pub fn code(&self) -> CloseCode {
        match self {
            Self::Large(_) => CloseCode::TooLarge,
            Self::Empty | Self::Malformed(_) => CloseCode::Malformed,
            Self::Version(_) => CloseCode::Version,
            Self::Kind => CloseCode::Kind,
        }
    }
}

impl Frame {
    /// Encodes the frame with its length in front.
    ///
    /// # Errors
    /// [`FrameError::Large`] if it exceeds [`FRAME_BYTES_MAX`]. The caller cannot send it.
    pub fn encode(&self) -> Result<Bytes, FrameError> {
        seal(&wire::Envelope::from(self))
    }

    /// Decodes a frame. `body` has no length field; byte fields share its memory.
    ///
    /// # Errors
    /// [`FrameError`] if the version or kind is unknown or the bytes are malformed. The caller must close the
    /// connection with [`FrameError::code`].
    pub fn decode(body: Bytes) -> Result<Self, FrameError> {
        open::<wire::Envelope>(body)?.try_into()
    }
}

/// Encodes length, version and message.
pub(super) fn seal(message: &impl prost::Message) -> Result<Bytes, FrameError> {
    let length = 1 + message.encoded_len();
    if length > FRAME_BYTES_MAX {
        return Err(FrameError::Large(length));
    }
    let mut out = BytesMut::with_capacity(LENGTH_BYTES + length);
    out.put_u32_le(u32::try_from(length).expect("checked against 16 MiB"));
    out.put_u8(VERSION);
    message.encode(&mut out).expect("the room is reserved");
    Ok(out.freeze())
}

/// Decodes the message after the version byte.
pub(super) fn open<M: prost::Message + Default>(mut body: Bytes) -> Result<M, FrameError> {
    match body.first() {
        None => Err(FrameError::Empty),
        Some(&VERSION) => Ok(M::decode(body.split_off(1))?),
        Some(&other) => Err(FrameError::Version(other)),
    }
}

#[cfg(test)]
mod tests;
