//! Fetches: questions of a reader thread to the same thread on a node with a replica. The hubs pass them on unread.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::NodeId;
use holdfast_node_base::routing::Partition;

use crate::cleaning::{CleaningRequest, CleaningStep};
use crate::mailbox::Mailbox;
use crate::retained_hit::{IndexHit, RetainedHit};

/// The thread that asks and answers a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum FetchKind {
    /// The log reader: records for sessions.
    Records = 0,
    /// The history reader.
    History = 1,
    /// The Kafka thread: records of a view.
    Kafka = 2,
}

/// A question for any replica of a partition.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// The thread that asks.
    pub kind: FetchKind,
    /// Number that is returned with the answer.
    pub tag: u64,
    /// The partition.
    pub partition: Partition,
    /// The replica must have all committed records below this offset.
    pub below: u64,
    /// The encoded question.
    pub question: Bytes,
    /// Time after which the fetch fails. `None`: it is repeated until a replica answers.
    pub timeout: Option<Duration>,
}

impl Fetch {
    /// As `below`: the next offset of the partition, for which its leader is asked first.
    pub const LEADERS_END: u64 = u64::MAX;
}

/// Identifies a fetch in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchId {
    /// The node that asks.
    pub node: NodeId,
    /// Number of the fetch on that node.
    pub number: u64,
}

/// A request of a reader thread to its hub.
#[derive(Debug)]
pub enum FetchRequest {
    /// The thread has started, and gets its events in this mailbox.
    Listen(FetchKind, Arc<Mailbox<FetchEvent>>),
    /// A question of the thread.
    Ask(Fetch),
    /// An answer of the thread. `None`: this replica cannot answer.
    Answer(FetchId, Option<Bytes>),
    /// Answer to [`FetchEvent::ReadRetained`]. `None`: the replica has changed, so the scan has to be repeated.
    RetainedRead(u64, Option<Vec<RetainedHit>>),
    /// Answer to [`FetchEvent::Clean`].
    Cleaned(CleaningStep),
}

/// An event for a reader thread.
#[derive(Debug)]
pub enum FetchEvent {
    /// A question about the replica of a partition on this node.
    Asked(FetchId, Partition, Bytes),
    /// The answer to the fetch with this tag. `None`: no replica answered in time.
    Answered(u64, Option<Bytes>),
    /// The hub asks for the records of retained messages, under this number.
    ReadRetained(u64, Vec<IndexHit>),
    /// The hub asks for a step of log cleaning.
    Clean(Box<CleaningRequest>),
}
