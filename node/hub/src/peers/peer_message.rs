//! Messages between hubs, beside Raft messages and proposals.
//!
//! They are the content of the link's application frames: one byte for the kind, then a protobuf message or a bulk
//! frame of the log.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_log::{Bulk, BulkError, NodeHeartbeat};
use holdfast_node_api::answer::{NodeStorage, StorageLimit};
use holdfast_node_base::limits::{QuotaGrant, QuotaReport};
use holdfast_node_base::metrics::{CatchUpReport, LinkReport};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::ShareMessage;
use holdfast_node_channel::kafka::{CallMessage, Endpoint};
use holdfast_node_channel::shared_state::LeaderView;
use holdfast_node_channel::sys_topics::Report;
use holdfast_node_channel::ticket_keys::TicketKey;
use holdfast_node_retention::{GenerationLimit, Shortage};
use holdfast_node_state::session::record::Owner;
use prost::Message;

use super::leader_queries::QueryParts;
use super::result_queue::ProposalResults;
use crate::groups::group_reports::GroupReport;
use crate::groups::leaders::Announcement;

const MESSAGE: u8 = 1;
const BULK: u8 = 2;
// Kind 3 belongs to `holdfast_cluster::rollback`.
/// Tag of [`PeerMessageKind::NodeHeartbeat`].
const NODE_HEARTBEAT_TAG: u32 = 44;

/// A message to another hub.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PeerMessage {
    /// Kind of the message. `None` is a kind of a later version, which is ignored.
    #[prost(
        oneof = "PeerMessageKind",
        tags = "1, 2, 3, 8, 10, 11, 13, 14, 15, 30, 31, 40, 41, 42, 43, 44, 70, 80, 120"
    )]
    pub(crate) kind: Option<PeerMessageKind>,
}

/// Kinds of messages.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum PeerMessageKind {
    /// Status of the sender, once a second.
    #[prost(message, tag = "1")]
    NodeStatus(Box<NodeStatus>),
    /// The delivery watermark of the sender, when it has advanced.
    #[prost(message, tag = "70")]
    Watermark(holdfast_node_state::session::op::Watermark),
    /// The groups that the sender leads have changed.
    #[prost(message, tag = "40")]
    Announcement(Announcement),
    /// Queries about groups that the receiver leads.
    #[prost(message, tag = "41")]
    LeaderQueries(QueryParts),
    /// Answers to such queries.
    #[prost(message, tag = "42")]
    LeaderAnswers(QueryParts),
    /// Proposals of the receiver are committed.
    #[prost(message, tag = "43")]
    ProposalResults(ProposalResults),
    /// Heartbeats of hibernating groups.
    #[prost(message, tag = "44")]
    NodeHeartbeat(NodeHeartbeat),
    /// Messages about the owners of sessions.
    #[prost(message, tag = "2")]
    Takeover(holdfast_node_takeover::message::Batch),
    /// An operator wants a connection closed.
    #[prost(message, tag = "3")]
    Disconnect(Owner),
    /// QoS 0 messages.
    #[prost(message, tag = "10")]
    Qos0Batches(Qos0Batches),
    /// Interest and feeds.
    #[prost(message, tag = "11")]
    Feed(holdfast_node_feed::message::FeedMessage),
    /// Messages between members and dispatchers of shared subscriptions.
    #[prost(message, tag = "8")]
    ShareMessages(ShareMessages),
    /// A read of a partition for a node without a replica, or its answer.
    #[prost(message, tag = "80")]
    Fetch(super::fetch_message::FetchMessage),
    /// Request to confirm that a change of access control is in force.
    #[prost(message, tag = "13")]
    ConfirmChange(ConfirmChange),
    /// The change is in force.
    #[prost(message, tag = "14")]
    ChangeConfirmed(ChangeConfirmed),
    /// Quota of the receiver in the totals of the cluster.
    #[prost(message, tag = "15")]
    QuotaGrant(QuotaGrant),
    /// A question of the sender's admin thread. The tags 16 and 17 are not used again.
    #[prost(message, tag = "30")]
    Question(NumberedDocument),
    /// The answer of the sender's admin thread.
    #[prost(message, tag = "31")]
    Answer(NumberedDocument),
    /// A call to the coordinator of a consumer group, or its answer.
    #[prost(message, tag = "120")]
    Kafka(CallMessage),
}

/// A question between admin threads, or its answer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct NumberedDocument {
    /// Number of the question.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// The content, which the hub does not read.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) json: Bytes,
}

/// Status of a node.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct NodeStatus {
    /// The clock of its machine, milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub(crate) system_time: u64,
    /// Its group time, which is settled if it is `serving`. `None`: it is not sure of it yet, or its version does not report it.
    #[prost(uint64, optional, tag = "130")]
    pub(crate) group_time: Option<u64>,
    /// The groups that it leads.
    #[prost(message, required, tag = "9")]
    pub(crate) leads: Announcement,
    /// Its disk is full.
    #[prost(bool, tag = "2")]
    pub(crate) full: bool,
    /// Its disk is much slower than the others, so it should lead nothing.
    #[prost(bool, tag = "10")]
    pub(crate) slow: bool,
    /// It is near its memory limit.
    #[prost(bool, tag = "60")]
    pub(crate) memory_low: bool,
    /// Its index of retained messages has no room for more topics.
    #[prost(bool, tag = "61")]
    pub(crate) retained_index_full: bool,
    /// Groups that it should not lead yet, because it has not applied their logs.
    #[prost(uint32, repeated, tag = "62")]
    pub(crate) catching_up: Vec<u32>,
    /// It has a boot epoch, so it serves clients or is about to.
    #[prost(bool, tag = "3")]
    pub(crate) serving: bool,
    /// It is stopping, and should lead nothing.
    #[prost(bool, tag = "4")]
    pub(crate) stopping: bool,
    /// Records a second from its clients that are not quick.
    #[prost(uint64, tag = "11")]
    pub(crate) fleet_rate: u64,
    /// One of its replicas has a shared subscription.
    #[prost(bool, tag = "12")]
    pub(crate) has_shares: bool,
    /// Its figures for the `$SYS` topics.
    #[prost(message, optional, tag = "6")]
    pub(crate) report: Option<Report>,
    /// Digests of secrets that it has verified since its last status, one after the other.
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) verified_secrets: Vec<u8>,
    /// Its quota in the totals of the cluster. `None`: there are none.
    #[prost(message, optional, tag = "8")]
    pub(crate) quota: Option<QuotaReport>,
    /// Its figures for operators.
    #[prost(message, optional, tag = "20")]
    pub(crate) figures: Option<NodeFigures>,
    /// Figures of the groups that it leads.
    #[prost(message, repeated, tag = "90")]
    pub(crate) groups: Vec<GroupReport>,
    /// Its Kafka listeners.
    #[prost(message, repeated, tag = "100")]
    pub(crate) kafka: Vec<Endpoint>,
    /// Its last lease renewal, and those of nodes that are silent or have just connected.
    #[prost(message, repeated, tag = "140")]
    pub(crate) renewals: Vec<Renewal>,
    /// The keys of TLS session tickets that it knows.
    #[prost(message, repeated, tag = "150")]
    pub(crate) ticket_keys: Vec<TicketKey>,
}

/// A node has asked to renew its lease, or has begun to serve.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Renewal {
    #[prost(uint64, tag = "1")]
    pub(crate) node: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) boot: u64,
    /// Group time in milliseconds.
    #[prost(uint64, tag = "3")]
    pub(crate) stamp: u64,
}

/// Figures of a node.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct NodeFigures {
    /// Bytes that all partitions may have on its disk. `None`: it has not looked at the disk yet.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) retention_bytes: Option<u64>,
    /// Connected clients.
    #[prost(uint64, tag = "2")]
    pub(crate) clients: u64,
    /// Size of its file system.
    #[prost(uint64, tag = "3")]
    pub(crate) disk_bytes: u64,
    /// Free bytes of its file system.
    #[prost(uint64, tag = "4")]
    pub(crate) disk_free_bytes: u64,
    /// Bytes of log and state.
    #[prost(uint64, tag = "5")]
    pub(crate) stored_bytes: u64,
    /// Group time at which its process started, ms since 1970.
    #[prost(uint64, tag = "6")]
    pub(crate) started: u64,
    /// Slow consumers in the session groups that it leads, each as the JSON of the admin API.
    #[prost(string, repeated, tag = "8")]
    pub(crate) slow_consumers: Vec<String>,
    /// Bytes that each of its partitions may have, so that all together fit `retention_bytes`. `None`: they fit.
    #[prost(uint64, optional, tag = "9")]
    pub(crate) partition_bytes_max: Option<u64>,
    /// What takes the place of `partition_bytes_max` after a reshape. `None` also if its version does not report it.
    #[prost(message, optional, tag = "40")]
    pub(crate) generation_limit: Option<GenerationLimit>,
    /// Stored bytes above which it gets no replica. `None`: it has not looked at the disk yet.
    #[prost(uint64, optional, tag = "10")]
    pub(crate) low_bytes: Option<u64>,
    /// Median of its recent syncs, in microseconds.
    #[prost(uint64, optional, tag = "11")]
    pub(crate) sync_micros: Option<u64>,
    /// Its zone.
    #[prost(string, optional, tag = "12")]
    pub(crate) zone: Option<String>,
    /// Different filters of its clients that read all partitions.
    #[prost(uint64, optional, tag = "13")]
    pub(crate) wide_filters: Option<u64>,
    /// Its progress. `None`: it is not catching up, or its version does not report that.
    #[prost(message, optional, tag = "14")]
    pub(crate) catch_up: Option<CatchUpReport>,
    /// Its links to other nodes that are saturated or lossy.
    #[prost(message, repeated, tag = "15")]
    pub(crate) links: Vec<LinkReport>,
    /// The parts of `stored_bytes`, and their limits.
    #[prost(message, optional, tag = "16")]
    pub(crate) storage: Option<StorageReport>,
    /// Age of the oldest message that one of its workers has got and not delivered, ms.
    #[prost(uint64, optional, tag = "17")]
    pub(crate) delivery_delay_ms: Option<u64>,
    /// Age of the oldest message that waits for room in its budgets for outputs, ms.
    #[prost(uint64, optional, tag = "18")]
    pub(crate) output_delay_ms: Option<u64>,
    /// Longest recent wait of its clients for a CONNACK, ms.
    #[prost(uint64, tag = "19")]
    pub(crate) connect_wait_ms: u64,
    /// The same for a SUBACK.
    #[prost(uint64, tag = "20")]
    pub(crate) subscribe_wait_ms: u64,
    /// The same for the acknowledgement of a publish.
    #[prost(uint64, tag = "21")]
    pub(crate) publish_wait_ms: u64,
    /// The same for stored messages.
    #[prost(uint64, tag = "22")]
    pub(crate) read_wait_ms: u64,
    /// Its stuck threads, each as the JSON of the admin API.
    #[prost(string, repeated, tag = "23")]
    pub(crate) stuck_threads: Vec<String>,
    /// The resources that it is short of, each as the JSON of the admin API.
    #[prost(string, repeated, tag = "24")]
    pub(crate) bottlenecks: Vec<String>,
    /// Whom it trusts on the link, as the JSON of the admin API. At most one item.
    #[prost(string, repeated, tag = "25")]
    pub(crate) link_trust: Vec<String>,
    /// `None`: it has room, or refuses messages when it is full.
    #[prost(message, optional, tag = "41")]
    pub(crate) shortage: Option<Shortage>,
    /// The members that it does not reach. A version without this field ignores it.
    #[prost(uint64, repeated, tag = "26")]
    pub(crate) unreachable: Vec<u64>,
    /// The files with which it would not start again, each as the JSON of the admin API. A version without this field ignores it.
    #[prost(string, repeated, tag = "27")]
    pub(crate) start_faults: Vec<String>,
}

/// [`NodeStorage`] between nodes.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct StorageReport {
    #[prost(uint64, tag = "1")]
    message_bytes: u64,
    #[prost(uint64, tag = "2")]
    state_bytes: u64,
    #[prost(uint64, tag = "3")]
    other_bytes: u64,
    #[prost(uint64, optional, tag = "4")]
    bytes_max: Option<u64>,
    #[prost(uint64, tag = "5")]
    reserve_bytes: u64,
    #[prost(bool, tag = "6")]
    is_at_bytes_max: bool,
    #[prost(bool, tag = "7")]
    is_at_reserve: bool,
}

impl From<NodeStorage> for StorageReport {
    fn from(storage: NodeStorage) -> Self {
        let NodeStorage { message_bytes, state_bytes, other_bytes, bytes_max, reserve_bytes, .. } = storage;
        let is_at_bytes_max = storage.limit_reached == Some(StorageLimit::BytesMax);
        let is_at_reserve = storage.limit_reached == Some(StorageLimit::ReserveBytes);
        Self {
            message_bytes,
            state_bytes,
            other_bytes,
            bytes_max,
            reserve_bytes,
            is_at_bytes_max,
            is_at_reserve,
        }
    }
}

impl From<StorageReport> for NodeStorage {
    fn from(report: StorageReport) -> Self {
        let StorageReport { message_bytes, state_bytes, other_bytes, bytes_max, reserve_bytes, .. } = report;
        let reserve = report.is_at_reserve.then_some(StorageLimit::ReserveBytes);
        let limit_reached = reserve.or(report.is_at_bytes_max.then_some(StorageLimit::BytesMax));
        Self { message_bytes, state_bytes, other_bytes, bytes_max, reserve_bytes, limit_reached }
    }
}

/// Request to confirm that a change of access control is in force.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ConfirmChange {
    /// Number of the request.
    #[prost(uint64, tag = "1")]
    pub(crate) request: u64,
    /// Number of the group.
    #[prost(uint32, tag = "2")]
    pub(crate) group: u32,
    /// Version of the changed rows. In the meta group it is the index of the entry.
    #[prost(uint64, tag = "3")]
    pub(crate) version: u64,
}

/// Answer to [`ConfirmChange`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ChangeConfirmed {
    /// Number of the request.
    #[prost(uint64, tag = "1")]
    pub(crate) request: u64,
}

/// QoS 0 messages of several partitions.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Qos0Batches {
    /// In the order in which they were published, within each partition.
    #[prost(message, repeated, tag = "1")]
    pub(crate) batches: Vec<Qos0Batch>,
    /// Rounds that are complete with these batches: of the sender for its router, or of any node through the sender.
    #[prost(message, repeated, tag = "2")]
    pub(crate) marks: Vec<holdfast_node_feed::message::PathMark>,
}

/// QoS 0 messages of one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Qos0Batch {
    /// The partition.
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    /// Term in which the partition's leader routes them.
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// Number of records.
    #[prost(uint32, tag = "3")]
    pub(crate) count: u32,
    /// The records, end to end.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) records: Bytes,
    /// Whether they are sent to the leader, which routes them, or by the leader.
    #[prost(bool, tag = "5")]
    pub(crate) to_leader: bool,
    /// Group time at which they were routed, in milliseconds; 0 on the way to the leader.
    #[prost(uint64, tag = "6")]
    pub(crate) stamp: u64,
    /// Terms of the session groups that the receiver leads, as the sender knows them; empty on the way to the leader.
    #[prost(message, repeated, tag = "7")]
    pub(crate) terms: Vec<GroupTerm>,
    /// Offset that the receiver's feed of the partition has to reach before they are delivered.
    #[prost(uint64, tag = "8")]
    pub(crate) after: u64,
    /// Encoded as in an entry.
    #[prost(bytes = "bytes", tag = "9")]
    pub(crate) dependencies: Bytes,
    /// The node of their publishers; 0 on the way to the leader.
    #[prost(uint64, tag = "10")]
    pub(crate) sender: u64,
}

/// The term of a session group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct GroupTerm {
    /// Number of the group.
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    /// The term.
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
}

/// Messages about shared subscriptions, in order.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ShareMessages {
    /// The messages.
    #[prost(message, repeated, tag = "1")]
    pub(crate) messages: Vec<ShareMessage>,
}

/// Content of an application frame.
#[derive(Debug)]
pub(crate) enum AppFrame {
    /// A message to the hub.
    Message(PeerMessageKind),
    /// A bulk frame of the log.
    Bulk(Bulk),
    /// A message of a later version.
    Unknown,
}

/// An application frame cannot be decoded. The receiver drops it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppFrameError {
    /// It is no message to the hub.
    #[error("not a message to the hub")]
    Message,
    /// It is no bulk frame of the log.
    #[error(transparent)]
    Bulk(#[from] BulkError),
}

impl Qos0Batch {
    /// A batch that the leader sends.
    pub(crate) fn new(partition: Partition, lead: LeaderView, count: u32, records: Bytes) -> Self {
        let (partition, term) = (u32::from(partition.get()), lead.term());
        Self { partition, term, count, records, ..Self::default() }
    }
}

impl PeerMessageKind {
    /// The bytes of the frame.
    pub(crate) fn into_bytes(self) -> Bytes {
        let message = PeerMessage { kind: Some(self) };
        let mut out = BytesMut::with_capacity(1 + message.encoded_len());
        out.put_u8(MESSAGE);
        message.encode(&mut out).expect("a buffer that grows");
        out.freeze()
    }
}

/// Encodes a bulk frame of the log as the bytes of an application frame.
pub(crate) fn encode_bulk(bulk: &Bulk) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + bulk.encoded_len());
    out.put_u8(BULK);
    bulk.encode(&mut out);
    out.freeze()
}

/// Whether the bytes of an application frame are a node heartbeat. A simulated network treats it as a Raft message.
pub fn is_node_heartbeat(frame: &[u8]) -> bool {
    let [MESSAGE, message @ ..] = frame else { return false };
    prost::encoding::decode_key(&mut &*message).is_ok_and(|(tag, _)| tag == NODE_HEARTBEAT_TAG)
}

/// Decodes the bytes of an application frame.
///
/// # Errors
/// [`AppFrameError`] if they are damaged. The caller drops the frame.
pub(crate) fn decode(mut bytes: Bytes) -> Result<AppFrame, AppFrameError> {
    if bytes.is_empty() {
        return Err(AppFrameError::Message);
    }
    match bytes.split_to(1)[0] {
        MESSAGE => {
            let message = PeerMessage::decode(bytes).map_err(|_| AppFrameError::Message)?;
            Ok(message.kind.map_or(AppFrame::Unknown, AppFrame::Message))
        }
        BULK => Ok(AppFrame::Bulk(Bulk::decode(bytes)?)),
        _ => Ok(AppFrame::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn no_bytes_of_another_node_panic(
            kind in 0..4_u8,
            bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200),
        ) {
            let frame = [vec![kind], bytes].concat();
            let _understood = decode(Bytes::from(frame));
        }
    }

    #[test]
    fn a_node_heartbeat_is_known_by_its_tag() {
        assert!(is_node_heartbeat(&PeerMessageKind::NodeHeartbeat(NodeHeartbeat::default()).into_bytes()));
        assert!(!is_node_heartbeat(&PeerMessageKind::NodeStatus(Box::default()).into_bytes()));
    }

    #[test]
    fn a_message_of_a_later_version_is_ignored_and_half_a_message_is_refused() {
        let status = NodeStatus { system_time: 300, full: true, serving: true, ..NodeStatus::default() };
        let status = PeerMessageKind::NodeStatus(Box::new(status)).into_bytes();
        assert!(
            matches!(decode(status.clone()), Ok(AppFrame::Message(PeerMessageKind::NodeStatus(status))) if status.system_time == 300)
        );
        assert!(matches!(decode(status.slice(..status.len() - 1)), Err(AppFrameError::Message)));
        // Field 2047 of a message, and an unknown kind of frame.
        assert!(matches!(decode(Bytes::from_static(&[MESSAGE, 0xfa, 0x7f, 0x00])), Ok(AppFrame::Unknown)));
        assert!(matches!(decode(Bytes::from_static(&[0x7f, 1, 2])), Ok(AppFrame::Unknown)));
        assert!(matches!(decode(Bytes::new()), Err(AppFrameError::Message)));
    }
}
