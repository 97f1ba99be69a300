//! Messages between founders. Question and answer have the same content: the status of the sender. A proposer
//! sends its proposal in a question, and a seed its promise in the answer.

use prost::Message as _;

use super::{FoundingConfig, Proposal};

/// Version of the founding messages.
pub(super) const VERSION: u32 = 1;

/// Progress of a node.
#[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
pub(super) enum Phase {
    /// The node belongs to no cluster and has promised nothing.
    #[prost(bool, tag = "8")]
    Blank(bool),
    /// The node has promised to found this cluster and no other.
    #[prost(message, tag = "9")]
    Promised(Proposal),
    /// The node belongs to the cluster with this UUID.
    #[prost(string, tag = "10")]
    Founded(String),
    /// The node is joining the cluster with this UUID.
    #[prost(string, tag = "11")]
    Joining(String),
}

/// Status of a node.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Status {
    #[prost(uint32, tag = "1")]
    pub(super) version: u32,
    /// Random text, drawn at each start of the process. A node recognizes itself behind an address by it.
    #[prost(string, tag = "2")]
    pub(super) nonce: String,
    /// UUID of the node's directory. A blank node draws a new one at each start.
    #[prost(string, tag = "3")]
    pub(super) uuid: String,
    /// Seed address of the node. Empty if it does not know it yet, or is no seed.
    #[prost(string, tag = "4")]
    pub(super) seed: String,
    /// Node id that the operator set, 0 for none.
    #[prost(uint64, tag = "5")]
    pub(super) node_id: u64,
    #[prost(message, required, tag = "6")]
    pub(super) config: FoundingConfig,
    /// Wall-clock time of the sender in milliseconds since 1970.
    #[prost(uint64, tag = "7")]
    pub(super) wall_ms: u64,
    #[prost(oneof = "Phase", tags = "8, 9, 10, 11")]
    pub(super) phase: Option<Phase>,
}

impl Status {
    fn decode_checked(bytes: &[u8]) -> Result<Self, MessageError> {
        let status = Self::decode(bytes).map_err(|_| MessageError::Bytes)?;
        if status.version != VERSION {
            return Err(MessageError::Version { found: status.version });
        }
        // The settings of a node that belongs to a cluster no longer count, and may be empty.
        let sound = match &status.phase {
            Some(Phase::Promised(proposal)) => proposal.is_valid() && status.config.is_valid(),
            Some(Phase::Founded(cluster_id) | Phase::Joining(cluster_id)) => !cluster_id.is_empty(),
            Some(Phase::Blank(_)) => status.config.is_valid(),
            None => false,
        };
        if !sound || status.nonce.is_empty() || status.uuid.is_empty() {
            return Err(MessageError::Content);
        }
        Ok(status)
    }
}

/// Asks a seed for its status and contains the status of the sender.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    pub(super) status: Status,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    pub(super) status: Status,
}

/// Reasons why a founding message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The bytes are not protobuf of this message.
    #[error("not a bootstrap message")]
    Bytes,
    /// The message has another version.
    #[error("bootstrap message of version {found}; this node uses version {VERSION}")]
    Version {
        /// Version of the message.
        found: u32,
    },
    /// The content is invalid.
    #[error("bootstrap message with invalid content")]
    Content,
}

impl Question {
    /// Encodes the message for the link.
    pub fn encode(&self) -> Vec<u8> {
        self.status.encode_to_vec()
    }

    /// Decodes a question.
    ///
    /// # Errors
    /// [`MessageError`] if the bytes are not a valid question of this version. The caller drops the question.
    pub fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        Ok(Self { status: Status::decode_checked(bytes)? })
    }
}

impl Answer {
    /// Encodes the message for the link.
    pub fn encode(&self) -> Vec<u8> {
        self.status.encode_to_vec()
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// [`MessageError`] if the bytes are not a valid answer of this version. The caller treats the seed as failed.
    pub fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        Ok(Self { status: Status::decode_checked(bytes)? })
    }
}
