//! Fetches and their answers between hubs.

use bytes::Bytes;
use holdfast_node_channel::FetchKind;

/// A message about a fetch.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FetchMessage {
    /// Number of the fetch on the node that asks.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// Content. `None`: a kind of a later version, which is ignored.
    #[prost(oneof = "FetchBody", tags = "2, 3, 4")]
    pub(crate) body: Option<FetchBody>,
}

/// Kinds of messages.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum FetchBody {
    /// To a replica: the question.
    #[prost(message, tag = "2")]
    Question(FetchQuestion),
    /// The answer of its reader thread.
    #[prost(bytes = "bytes", tag = "3")]
    Answer(Bytes),
    /// The replica is missing, behind, incomplete, damaged or busy.
    #[prost(message, tag = "4")]
    Refused(()),
}

/// A question for a reader thread.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FetchQuestion {
    /// The thread.
    #[prost(enumeration = "FetchKind", tag = "1")]
    pub(crate) kind: i32,
    /// The partition.
    #[prost(uint32, tag = "2")]
    pub(crate) partition: u32,
    /// The replica must have applied all records below this offset.
    #[prost(uint64, tag = "3")]
    pub(crate) below: u64,
    /// The content, which the hub does not read.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) content: Bytes,
}
