//! Messages between a node with subscribers and the leaders of partitions: interest in one direction, feeds in the other.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_log::{BootEpoch, NodeId, Proposer, Sequence};
use holdfast_node_base::message::{Path, PathPoint, Via};

/// A message about interest, feeds or pauses of QoS 0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FeedMessage {
    /// `None` is a kind of a later version, which is ignored.
    #[prost(oneof = "FeedMessageKind", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    pub kind: Option<FeedMessageKind>,
}

/// Kinds of [`FeedMessage`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum FeedMessageKind {
    /// Changes of the sender's interest.
    #[prost(message, tag = "1")]
    Update(InterestUpdate),
    /// Version of the receiver's interest that the sender has applied.
    #[prost(uint64, tag = "2")]
    Acknowledged(u64),
    /// Records for the receiver.
    #[prost(message, tag = "3")]
    Batches(FeedBatches),
    /// The sender waits for these points of paths through the receiver.
    #[prost(message, tag = "4")]
    Await(PathMarks),
    /// The answer about logs. That about a router travels with its QoS 0 messages.
    #[prost(message, tag = "5")]
    Applied(PathMarks),
    /// The sender is about to transfer groups that it leads.
    #[prost(message, tag = "6")]
    Pause(PauseRequest),
    /// The answer to the request with this number.
    #[prost(uint64, tag = "7")]
    Paused(u64),
    /// The sender leads paused groups now, and is ready for their QoS 0.
    #[prost(message, tag = "8")]
    Resume(Successors),
}

/// Asks a node to defer the QoS 0 messages that depend on the leaders of some groups.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PauseRequest {
    /// Counts the requests of the sender.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The sender's term by number of the group.
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    pub terms: BTreeMap<u32, u64>,
}

/// The groups that a node has taken over.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Successors {
    /// Its term by number of the group.
    #[prost(btree_map = "uint32, uint64", tag = "1")]
    pub terms: BTreeMap<u32, u64>,
}

/// Changes of a node's interest, in order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct InterestUpdate {
    /// The changes.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<InterestChange>,
    /// Highest version that is complete with these changes; `None`: they complete none.
    #[prost(uint64, optional, tag = "2")]
    pub version: Option<u64>,
}

/// One change of a node's interest.
#[derive(Clone, PartialEq, prost::Message)]
pub struct InterestChange {
    /// Number of the partition; `None`: the change concerns all partitions.
    #[prost(uint32, optional, tag = "1")]
    pub partition: Option<u32>,
    /// `None` is a kind of a later version, which is ignored.
    #[prost(oneof = "ChangeKind", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub kind: Option<ChangeKind>,
}

/// Kinds of [`InterestChange`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ChangeKind {
    /// Removes filters and feeds.
    #[prost(message, tag = "2")]
    Clear(()),
    /// Adds a Topic Filter.
    #[prost(string, tag = "3")]
    Add(String),
    /// Removes a Topic Filter.
    #[prost(string, tag = "4")]
    Remove(String),
    /// The receiver has all filters of the partition, and gets their changes while it leads in this term.
    #[prost(uint64, tag = "5")]
    Complete(u64),
    /// Opens the feed at the end of the partition.
    #[prost(message, tag = "6")]
    OpenFeed(()),
    /// Opens the feed at this offset.
    #[prost(uint64, tag = "7")]
    ResumeFeed(u64),
    /// Closes the feed.
    #[prost(message, tag = "8")]
    CloseFeed(()),
}

/// Batches of several feeds.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FeedBatches {
    /// The batches.
    #[prost(message, repeated, tag = "1")]
    pub batches: Vec<FeedBatch>,
}

/// The records in a range of offsets that match the interest of a node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FeedBatch {
    /// Number of the partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// First offset of the range.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// First offset after the range.
    #[prost(uint64, tag = "3")]
    pub through: u64,
    /// Version of the node's interest at the sender.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    /// Offset from which the feed is matched with all filters of that version.
    #[prost(uint64, tag = "5")]
    pub complete_from: u64,
    /// The records. Earlier releases used the tags 6 and 7 for them.
    #[prost(bytes = "bytes", tag = "8")]
    pub piece: Bytes,
    /// Node, boot and sequence of the last proposal in the range, for each proposer that the receiver has lately asked about.
    #[prost(uint64, repeated, tag = "9")]
    pub passed: Vec<u64>,
}

impl FeedBatch {
    pub(crate) fn add_passed(&mut self, Proposer { node, boot, sequence }: Proposer) {
        self.passed.extend([node.get(), boot.get(), sequence.get()]);
    }

    pub(crate) fn passed_proposals(&self) -> impl Iterator<Item = Proposer> {
        self.passed.as_chunks().0.iter().map(|&[node, boot, sequence]| Proposer {
            node: NodeId::new(node),
            boot: BootEpoch::new(boot),
            sequence: Sequence::new(sequence),
        })
    }
}

/// Points of several paths.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PathMarks {
    /// The points.
    #[prost(message, repeated, tag = "1")]
    pub marks: Vec<PathMark>,
}

/// A [`Path`] and a [`PathPoint`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PathMark {
    #[prost(uint64, tag = "1")]
    sender: u64,
    #[prost(uint64, tag = "2")]
    via: u64,
    #[prost(uint64, tag = "3")]
    boot: u64,
    #[prost(uint64, tag = "4")]
    sequence: u64,
    /// Of an answer about a log: the offset at which the receiver's feed has passed the point.
    #[prost(uint64, tag = "5")]
    pub after: u64,
}

impl PathMark {
    /// A point of a path.
    pub fn new(path: Path, PathPoint { boot, sequence }: PathPoint, after: u64) -> Self {
        Self { sender: path.sender, via: path.via.code(), boot, sequence, after }
    }

    /// `None`: it is of a later version.
    pub fn path(self) -> Option<Path> {
        Some(Path { sender: self.sender, via: Via::from_code(self.via)? })
    }

    /// The point.
    pub fn point(self) -> PathPoint {
        PathPoint { boot: self.boot, sequence: self.sequence }
    }
}
