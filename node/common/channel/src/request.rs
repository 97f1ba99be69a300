//! Requests: messages to the hub from workers and the admin API.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::{FinishedFlush, FinishedWrite, GroupId, StoreError};
use holdfast_node_access::FileAccess;
use holdfast_node_base::message::PackedRecords;
use holdfast_node_base::message::{Path, PathMasks, PathPoint};
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_sieve::TopicHashes;
use holdfast_node_state::session::op::Detach;
use holdfast_node_state::session::op::{Attach, Kind, ShareWindow};
use holdfast_node_state::session::record::{Owner, Positions, Window};

use crate::query::Query;
use crate::shared_state::LeaderView;
use crate::{ConnectionKey, MembersRequest, ShareMessageKind};

/// Connection that waits for an answer, and the number of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    /// Number of the worker.
    pub worker: u32,
    /// Connection of the worker.
    pub connection: ConnectionKey,
    /// Number of the request, returned with the answer.
    pub tag: u64,
}

/// Identifies a request to read the remaining input of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainId {
    /// Node that made the request.
    pub node: u64,
    /// Number of the request on that node.
    pub number: u64,
}

/// A request to the hub.
#[derive(Debug)]
pub enum Request {
    /// Publishes of one worker and turn for one partition.
    Publish(PublishBatch),
    /// Topic Filters that a worker has begun or ceased to use.
    Interest(Vec<FilterChange>),
    /// QoS 0 messages for other nodes: for all that have subscriptions, or for the leader of the partition.
    Qos0(Qos0Batch),
    /// An operation for a session group. Answered when it is committed.
    SessionOp {
        /// Connection that waits for the answer.
        from: ReplyTo,
        /// The group.
        group: GroupId,
        /// The operation.
        op: Box<Kind>,
    },
    /// An operation for a session group that is not answered.
    UnansweredSessionOp {
        /// The group.
        group: GroupId,
        /// The operation.
        op: Box<Kind>,
    },
    /// The end of a connection whose will has to follow its messages on these paths. It is not answered.
    OrderedDetach(Box<Detach>, PathMasks),
    /// Records of the worker with this number wait for these points. Answered by `PathsReached`.
    AwaitPaths(u32, Vec<(Path, PathPoint)>),
    /// A worker follows a `Qos0Pause`. It has sent all its earlier messages and changes of filters.
    Qos0Paused {
        /// Number of the worker.
        worker: u32,
        /// Number of the notice.
        number: u64,
    },
    /// QoS 0 messages of the worker with this number, which this node routes. The hub adds their dependencies, and gives them to
    /// all workers and nodes. Answered by `Qos0Routed`.
    RouteQos0(u32, Qos0Batch),
    /// A CONNECT at a node or listener that has no room for another client. It is accepted if the client is connected to this node
    /// already, because that connection ends then.
    Reconnect(Box<Attach>),
    /// Requests the starts in the partitions that some filters cover. The worker receives the feeds from now on. Answered
    /// by `BarrierPassed` when they have passed everything that any node acknowledged before, or by `BarrierFailed` if a
    /// partition has no leader.
    Barrier(ReplyTo, Vec<Cover>),
    /// A reader has announced its filter, and waits until the feeds are matched with it. The worker receives them from
    /// now on.
    AwaitFeeds {
        /// Number of the worker.
        worker: u32,
        /// The reader.
        reader: FeedReader,
        /// Partitions of its filter.
        cover: Cover,
    },
    /// Requests the retained messages for a subscription.
    Retained(Box<RetainedScan>),
    /// The previous owner of a session has released it, or a CONNECT was not answered in time.
    Released(Box<Released>),
    /// A resumed session has got its CONNACK, or never will. Its `connected` event has waited for that.
    SessionResumed {
        /// Client Identifier.
        client_id: String,
        /// Owner epoch of the connection.
        epoch: u64,
    },
    /// The remaining input of a connection was read. If the client had closed it, this is recorded.
    InputDrained {
        /// Identifies the request.
        by: DrainId,
        /// Whether the connection is still open.
        open: bool,
    },
    /// A message about a shared subscription for a node, which may be this one.
    ShareMessage {
        /// Destination.
        to: u64,
        /// The message.
        message: Box<ShareMessageKind>,
    },
    /// The worker has reported all its members to the dispatcher of this group and term.
    MembersReported(MembersRequest),
    /// Cursor and assignments of a shared subscription, to be committed.
    ShareWindow(Box<ShareFlush>),
    /// Progress of a worker, for the delivery watermark.
    Delivery(DeliveryProgress),
    /// A reader thread asks or answers another node.
    Fetch(Box<crate::FetchRequest>),
    /// A query of the admin API.
    Query(Query),
    /// The files of users and rules have changed.
    AccessFiles(Arc<FileAccess>),
    /// A worker uses all changes of access control up to this number.
    AccessInForce {
        /// The worker.
        worker: u32,
        /// Number of the last change.
        number: u64,
    },
    /// Find the stored credentials of a client that connects. Answered by `CredentialsFound`.
    FindCredentials {
        /// Worker and connection.
        from: ReplyTo,
        /// User name of the client.
        user: Option<Box<str>>,
        /// Client Identifier.
        client_id: Box<str>,
    },
    /// The derived state has been written out.
    Flushed(FlushResult),
    /// A write of the log has ended, after this time.
    Written(Box<FinishedWrite>, Duration),
    /// Lists the retained messages that count for the quota of a subject.
    OwnedRetained {
        /// Gets the answer.
        from: ReplyTo,
        /// The subject.
        owner: String,
    },
    /// Asks which topics have a retained message.
    FindRetained(ReplyTo, Vec<String>),
    /// A worker has closed its clients, because the lease of this boot epoch had ended by its clock.
    LeaseEnded(u64),
    /// The memory limit of the node has changed.
    MemoryLimitChanged(Box<crate::MemoryBudgets>),
    /// A request of the Kafka thread.
    Kafka(Box<crate::kafka::KafkaRequest>),
    /// The process is about to stop, and its workers still run. Answered when other nodes lead all groups that they can.
    HandOverBeforeStop(std::sync::mpsc::Sender<()>),
    /// Syncs the log, then ends the hub.
    Stop,
}

impl Request {
    /// Whether the hub need not be woken for it during a commit interval.
    pub fn can_wait(&self) -> bool {
        matches!(self, Self::Publish(batch) if !batch.is_urgent)
    }

    /// Whether the request belongs to a connection. Such requests are ignored after the node has stopped serving.
    pub fn needs_boot(&self) -> bool {
        match self {
            Self::RouteQos0(..)
            | Self::Qos0(_)
            | Self::Qos0Paused { .. }
            | Self::Interest(_)
            | Self::Query(_)
            | Self::Flushed(_)
            | Self::MemoryLimitChanged(_)
            | Self::HandOverBeforeStop(_)
            | Self::Stop => false,
            Self::AccessFiles(_) | Self::AccessInForce { .. } | Self::LeaseEnded(_) | Self::Written(..) => {
                false
            }
            // The hub checks each of these messages by itself.
            Self::ShareMessage { .. } | Self::MembersReported(_) | Self::Fetch(_) | Self::Kafka(_) => false,
            Self::Publish(_)
            | Self::FindCredentials { .. }
            | Self::OwnedRetained { .. }
            | Self::FindRetained(..)
            | Self::SessionOp { .. }
            | Self::Reconnect(_)
            | Self::OrderedDetach(..)
            | Self::AwaitPaths(..)
            | Self::UnansweredSessionOp { .. }
            | Self::Barrier(..)
            | Self::AwaitFeeds { .. }
            | Self::Retained(_)
            | Self::Released(_)
            | Self::SessionResumed { .. }
            | Self::InputDrained { .. }
            | Self::Delivery(_)
            | Self::ShareWindow(_) => true,
        }
    }
}

/// Progress of the delivery to the durable sessions of a worker.
#[derive(Debug)]
pub enum DeliveryProgress {
    /// The worker has other offsets than it has reported.
    Advanced,
    /// Answer to the hub. It follows the windows of all sessions with unfinished messages below the offsets.
    Report {
        /// Boot epoch of the request.
        boot: u64,
        /// Next offsets of the partitions that durable sessions read.
        next: Positions,
    },
}

/// A reader of feeds that is no session.
#[derive(Debug)]
pub enum FeedReader {
    /// The shared subscription with this number at its dispatcher. Answered by `ShareFed`.
    Share(u64),
    /// The same, which waits for the routers of QoS 0 instead. Answered by `ShareRouted`.
    ShareQos0(u64),
    /// A reader of live messages in the admin API.
    Watcher(tokio::sync::oneshot::Sender<()>),
}

/// A Topic Filter that a worker has begun or ceased to use.
#[derive(Clone, Debug)]
pub struct FilterChange {
    /// Topic Filter without Share Name.
    pub filter: Arc<str>,
    /// Whether the worker uses it.
    pub wanted: bool,
    /// The only partition in which it is used. `None`: all that it covers.
    pub partition: Option<Partition>,
}

/// Result of a flush on another thread.
pub struct FlushResult(pub Result<FinishedFlush, StoreError>);

impl std::fmt::Debug for FlushResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("FlushResult").field(&self.0.is_ok()).finish()
    }
}

/// Publishes of one worker and turn for one partition.
#[derive(Debug)]
pub struct PublishBatch {
    /// Worker that waits for the acknowledgement.
    pub worker: u32,
    /// Boot epoch under which it was sent.
    pub boot: u64,
    /// The partition.
    pub partition: Partition,
    /// Number of its records that the hub has to refuse for lack of disk space: all or none. The worker decides that when it
    /// sends them, because later messages of their clients must not overtake the refused ones.
    pub refusals: u64,
    /// Whether a client may be waiting for it before it sends more. Then it waits for the commit interval only on a paced node.
    pub is_urgent: bool,
    /// Number of its records whose client has published just before.
    pub quick_records: u32,
    /// Records that fit one entry. They are acknowledged cumulatively, in order.
    pub records: PackedRecords,
    /// The paths that its records depend on.
    pub paths: PathMasks,
}

/// A scan of the retained messages that a filter matches.
#[derive(Debug)]
pub struct RetainedScan {
    /// Connection that waits for the answer.
    pub from: ReplyTo,
    /// Topic Filter.
    pub filter: String,
    /// Only messages below these offsets, one for each partition.
    pub below: Vec<u64>,
    /// Position from which the scan continues.
    pub after: RetainedPosition,
    /// Messages of the page at most.
    pub hits_max: usize,
    /// Whether a topic that was replaced from `below` on comes with its earlier message. Otherwise it is left out.
    pub includes_replaced: bool,
    /// Whether the page is for a replay that waits behind others. Then it is small, and ends before a large message.
    pub is_prefetch: bool,
    /// Bytes of messages after which the page ends.
    pub bytes_max: usize,
}

impl RetainedScan {
    /// The highest [`RetainedScan::hits_max`].
    pub const HITS_MAX: usize = 1_024;
    /// The highest [`RetainedScan::bytes_max`].
    pub const BYTES_MAX: usize = 256 << 10;
}

/// Position in a scan of retained messages: partitions in order, topics in byte order within each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedPosition {
    /// Partition number.
    pub partition: u16,
    /// Text from which the scan of the partition continues, which need not be a topic; empty at its start.
    pub topic: String,
}

impl RetainedPosition {
    /// Text form for a session record.
    pub fn to_text(&self) -> String {
        format!("{}\0{}", self.partition, self.topic)
    }

    /// Parses [`RetainedPosition::to_text`]. An invalid text is the start.
    pub fn from_text(text: &str) -> Self {
        text.split_once('\0').map_or_else(Self::default, |(partition, topic)| Self {
            partition: partition.parse().unwrap_or_default(),
            topic: topic.to_owned(),
        })
    }
}

/// Last state of a session, from its previous owner.
#[derive(Debug)]
pub struct Released {
    /// Connection of the previous owner.
    pub owner: Owner,
    /// Last cursor and window of a durable session.
    pub window: Option<Window>,
}

/// Window of a shared subscription, to be committed.
#[derive(Debug)]
pub struct ShareFlush {
    /// Worker that dispatches it.
    pub worker: u32,
    /// Boot epoch under which it was sent.
    pub boot: u64,
    /// Number returned in [`crate::Event::ShareWindowCommitted`]; 0: no answer.
    pub tag: u64,
    /// The window.
    pub window: ShareWindow,
    /// The ids of the resets that this window is the first to have whole.
    pub resets: Vec<u64>,
}

/// Reason why a batch was not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The disk, the quota or the table of shared subscriptions is full.
    Full,
}

/// QoS 0 messages on their way to the sessions of another worker, or to the hub for other nodes.
#[derive(Clone, Debug)]
pub struct Qos0Batch {
    /// Partition of all messages; 0 on a single node, where they may be of several.
    pub partition: Partition,
    /// Leader of the partition, as the sender saw it.
    pub lead: LeaderView,
    /// Number of messages.
    pub count: u32,
    /// Records, one after the other.
    pub bytes: Bytes,
    /// Group time at which they were routed, ms.
    pub stamp: u64,
    /// Terms of the session groups as the leader of the partition knows them. Only a node that leads a group in exactly
    /// this term dispatches the messages to its shared subscriptions. Empty on the way to the leader, and on a single
    /// node.
    pub terms: Arc<[u64]>,
    /// What orders them behind the earlier messages of their connections.
    pub order: BatchOrder,
    /// The hashes of their topics, which the workers share.
    pub hashes: Arc<TopicHashes>,
}

/// The dependencies of a [`Qos0Batch`].
#[derive(Clone, Debug, Default)]
pub struct BatchOrder {
    /// From a worker to its hub: the paths that the records depend on.
    pub paths: PathMasks,
    /// The same way: whether a record follows an unsettled one, so that the hub has to propose that first.
    pub follows_unsettled: bool,
    /// From that hub on: the encoded list.
    pub dependencies: Bytes,
}
