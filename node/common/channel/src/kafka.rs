//! What the Kafka thread says to its hub, and what it gets from the hub and the admin API.
//!
//! A reply that is dropped means that a leader does not answer, or that this node does not serve.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::GroupId;
use holdfast_node_api::kafka::{ConsumerGroup, KafkaListener};
use holdfast_node_base::routing::Partition;
use holdfast_node_state::session::consumer_groups::{ConsumerGroupsOp, StoredGroup};
use tokio::sync::oneshot::Sender;

use crate::view::Views;

/// The address at which clients reach a Kafka listener.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Endpoint {
    /// Name of the listener.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Name or IP address, without brackets.
    #[prost(string, tag = "2")]
    pub host: String,
    /// The port.
    #[prost(uint32, tag = "3")]
    pub port: u32,
    /// Whether it has TLS.
    #[prost(bool, tag = "4")]
    pub tls: bool,
}

/// A question or an answer between the Kafka threads of two nodes. The hubs pass it on unread, and may lose it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CallMessage {
    /// Number of the call on the node that asks.
    #[prost(fixed64, tag = "1")]
    pub number: u64,
    /// Whether it goes back to that node.
    #[prost(bool, tag = "2")]
    pub is_answer: bool,
    /// The content.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
}

/// Gets the rows of all consumer groups after a takeover, and none after another operation.
pub type WriteReply = Sender<BTreeMap<String, StoredGroup>>;

/// A request of the Kafka thread.
#[derive(Debug)]
pub enum KafkaRequest {
    /// The listeners of this node accept clients.
    Advertise(Vec<Endpoint>),
    /// Asks the leader for the offsets of a partition, after ReadIndex. With an offset, it holds the log from there.
    Bounds(Partition, Option<u64>, Sender<Range<u64>>),
    /// Asks the leader of a partition for the last record that a group has lost, by the version at which its view was created.
    Removals(Partition, Sender<BTreeMap<u64, u64>>),
    /// Answers [`KafkaEvent::FindRemovals`] with the last record of each view that has any. `None`: the log cannot be read now.
    RemovalsFound(PlannedCut, Option<BTreeMap<u64, u64>>),
    /// Asks for the bytes of a partition from an offset on.
    Measure(Partition, u64, Sender<u64>),
    /// Proposes an operation. It is answered if it counts.
    Write(GroupId, ConsumerGroupsOp, WriteReply),
    /// A message for the node with this number.
    Call(u64, CallMessage),
}

/// An event for the Kafka thread.
#[derive(Debug)]
pub enum KafkaEvent {
    /// The cluster has changed.
    Topology(Topology),
    /// The views, and a version of the meta group up to which they are complete.
    Views(Arc<Views>, u64),
    /// A partition of this node has new records.
    Appended,
    /// A message of the node with this number.
    Call(u64, CallMessage),
    /// A query of the admin API.
    Query(KafkaQuery),
    /// Retention waits to learn which records a cut takes from consumer groups.
    FindRemovals(PlannedCut),
}

/// A cut of a partition that this node leads, which passes the positions of consumer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedCut {
    /// The partition.
    pub partition: Partition,
    /// The new start of its log.
    pub start: u64,
    /// The lowest passed position in each view, by the version at which the view was created.
    pub positions: BTreeMap<u64, u64>,
}

/// The cluster as a node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The listeners of the nodes that serve.
    pub endpoints: BTreeMap<u64, Vec<Endpoint>>,
    /// The session groups, and the partitions if there is a view.
    pub groups: BTreeMap<GroupId, GroupPlace>,
    /// The session groups that need a coordinator on this node, with their terms.
    pub coordinated: BTreeMap<GroupId, u64>,
}

/// Where a Raft group is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPlace {
    /// The node that leads it.
    pub leader: Option<u64>,
    /// The nodes that vote.
    pub replicas: Vec<u64>,
    /// The first offset of its log.
    pub start: u64,
}

/// A query of the admin API.
#[derive(Debug)]
pub enum KafkaQuery {
    /// The listeners of all nodes.
    Listeners(Sender<Vec<KafkaListener>>),
    /// All groups, by id, without members and partitions.
    Groups {
        /// Whether their lag is measured first. Otherwise it is up to ten seconds old.
        is_fresh: bool,
        /// Gets them.
        reply: Sender<Vec<ConsumerGroup>>,
    },
    /// One group.
    Group(String, Sender<Result<ConsumerGroup, GroupRefusal>>),
    /// Changes a group without members.
    Change(String, GroupChange, Sender<Result<(), GroupRefusal>>),
}

/// What an operator does to a group.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum GroupChange {
    /// Commits offsets.
    Reset {
        /// `None`: each view in which it has offsets.
        view: Option<String>,
        /// One for each partition. `None`: their ends.
        offsets: Option<Vec<u64>>,
    },
    /// Lets the next user take it.
    Release,
    /// Removes it with its offsets.
    Delete,
    /// Removes its offsets in the view with this name, also while it has members.
    DeleteOffsets(String),
}

/// Why a query about a group fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupRefusal {
    /// There is no such group.
    Unknown,
    /// The view does not exist, or the group has none.
    NoView,
    /// The group has members.
    NotEmpty,
    /// Its coordinator or a leader does not answer.
    Unavailable,
}
