//! Answers of the admin API: plain values. Their JSON form is a public interface.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use utoipa::ToSchema;

use crate::node_names::NodeNames;

mod drain;
mod link_trust;
mod missing_links;
mod placement;
mod progress;
mod replication;
mod reshape;
mod storage;
mod time;

pub use drain::Drain;
pub use link_trust::{LinkRefusal, LinkTrust};
pub use missing_links::MissingLink;
pub use placement::{Moves, NodePlacement};
pub use progress::{Bottleneck, ScarceResource, StartFault, StuckThread};
pub use replication::{CatchUp, LinkProblem};
pub use reshape::{ReshapeAnswer, ReshapeProgress, Shape};
pub use storage::{NodeStorage, StorageLimit};
pub use time::{Date, Time};

/// Response of `/api/v1/cluster`.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// Id of the node that responds.
    pub node_id: u64,
    /// Feature level of the cluster. Nodes of release 0.1.0 do not report it.
    #[serde(default)]
    #[schema(required, minimum = 1)]
    pub feature_level: u32,
    /// Value of `storage.fsync`.
    #[schema(pattern = "^(always|unsafe-none)$")]
    pub fsync: String,
    /// Routing rules of the partitions that take new messages.
    #[serde(default)]
    #[schema(required)]
    pub routing_rules: Vec<String>,
    /// Version of the table from slots to partitions.
    #[serde(default)]
    #[schema(required)]
    pub slot_table_version: u64,
    /// Requested number of replicas per group. A group never has more replicas than there are nodes.
    #[serde(default)]
    #[schema(required)]
    pub replicas: u32,
    /// All nodes.
    pub nodes: Vec<Node>,
    /// Number of nodes that have ever been removed.
    #[serde(default)]
    pub removed_nodes: usize,
    /// All partitions.
    pub partitions: Vec<Partition>,
    /// Nodes whose files in `integrations.dir` differ from the active settings.
    #[serde(default)]
    #[schema(required)]
    pub integration_files_differ: Vec<u64>,
    /// All session groups.
    #[serde(default)]
    #[schema(required)]
    pub session_groups: Vec<Group>,
    /// The meta group.
    #[schema(required)]
    pub meta_group: Option<Group>,
    /// Session counts.
    #[serde(default)]
    #[schema(required)]
    pub sessions: SessionCounts,
    /// The moves of replicas.
    #[serde(default)]
    #[schema(required)]
    pub moves: Moves,
    /// Links between nodes that are saturated or lossy.
    #[serde(default)]
    #[schema(required)]
    pub link_problems: Vec<LinkProblem>,
    /// Links that do not work, between nodes that the responding node reaches. Both ends may report one.
    #[serde(default)]
    #[schema(required)]
    pub missing_links: Vec<MissingLink>,
    /// The connected nodes that have a link key, or a problem with their certificates.
    #[serde(default)]
    #[schema(required)]
    pub link_trust: Vec<LinkTrust>,
    /// Threads that have work and make no progress.
    #[serde(default)]
    #[schema(required)]
    pub stuck_threads: Vec<StuckThread>,
    /// Files with which running nodes would not start again.
    #[serde(default)]
    #[schema(required)]
    pub start_faults: Vec<StartFault>,
    /// The CPU time and the disks that nodes are short of.
    #[serde(default)]
    #[schema(required)]
    pub bottlenecks: Vec<Bottleneck>,
    /// Number of retained messages.
    #[serde(default)]
    #[schema(required)]
    pub retained_messages: u64,
    /// Number of the partitions that reshapes have sealed. They have the lowest ids, and take no new messages.
    #[serde(default)]
    #[schema(required)]
    pub sealed_partitions: u32,
    /// The reshape that is under way, otherwise `null`.
    #[serde(default)]
    #[schema(required)]
    pub reshape: Option<ReshapeProgress>,
}

impl Cluster {
    /// The names of its nodes.
    pub fn names(&self) -> NodeNames {
        self.nodes.iter().map(|node| (node.id, node.address.clone())).collect()
    }

    /// The name of one node, see [`NodeNames::of`].
    pub fn name_of(&self, node: u64) -> String {
        self.names().of(node)
    }

    /// The partitions that take new messages.
    pub fn open_partitions(&self) -> &[Partition] {
        self.partitions.get(self.sealed_partitions as usize..).unwrap_or_default()
    }

    /// The partitions without those that are sealed and empty.
    pub fn used_partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(|one| one.id >= self.sealed_partitions || one.messages != Some(0))
    }
}

/// Session counts of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionCounts {
    /// Sessions with a connection.
    pub connected: u64,
    /// Sessions without a connection.
    pub disconnected: u64,
}

/// A session group, or the meta group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// Number among the groups of its kind, from 0.
    pub id: u32,
    /// Node id of the leader, if there is one.
    #[schema(required)]
    pub leader: Option<u64>,
    /// The node that leads the group while all nodes are healthy.
    #[schema(required)]
    pub preferred_leader: Option<u64>,
    /// Term of the leader.
    pub term: u64,
    /// Replicas of the group.
    pub replicas: Vec<Replica>,
}

/// Figures that a node reports. They are `null` while the node is not reporting.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLoad {
    /// Connected clients.
    #[schema(required)]
    pub clients: Option<u64>,
    /// Size of its file system.
    #[schema(required)]
    pub disk_bytes: Option<u64>,
    /// Free bytes of its file system.
    #[schema(required)]
    pub disk_free_bytes: Option<u64>,
    /// Bytes of its log and state.
    #[schema(required)]
    pub stored_bytes: Option<u64>,
    /// The parts of these bytes, and their limits. An older version does not report them.
    #[serde(default)]
    pub storage: Option<NodeStorage>,
    /// Start time of the process. For a dead node, the time of the last contact.
    #[schema(required)]
    pub since: Option<Time>,
    /// Distinct topic filters of the node's clients that read all partitions. A single node reports 0.
    #[serde(default)]
    pub wide_filters: Option<u64>,
    /// Milliseconds for which the oldest message has waited that the node has got and not delivered.
    #[serde(default)]
    pub delivery_delay_ms: Option<u64>,
    /// Milliseconds for which the oldest large message has waited for buffer space.
    #[serde(default)]
    pub output_delay_ms: Option<u64>,
    /// Longest wait for a CONNACK in the last ten seconds, in milliseconds.
    #[serde(default)]
    pub connect_wait_ms: Option<u64>,
    /// Longest wait for a SUBACK or UNSUBACK in the last ten seconds, in milliseconds.
    #[serde(default)]
    pub subscribe_wait_ms: Option<u64>,
    /// Longest wait of a publish for its acknowledgement in the last ten seconds, in milliseconds.
    #[serde(default)]
    pub publish_wait_ms: Option<u64>,
    /// Longest wait of a session for a read of its stored messages in the last ten seconds, in milliseconds.
    #[serde(default)]
    pub read_wait_ms: Option<u64>,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// Node id.
    pub id: u64,
    /// Address of its cluster link.
    pub address: String,
    /// State of the node.
    pub state: NodeState,
    /// Version of its software.
    pub version: String,
    /// Highest feature level that the node supports; 0 before its first start.
    #[serde(default)]
    #[schema(required)]
    pub feature_level: u32,
    /// Number of groups of which it has a replica: partitions, session groups and the meta group.
    #[serde(default)]
    #[schema(required)]
    pub replicas: usize,
    /// Number of groups in which it votes.
    #[serde(default)]
    #[schema(required)]
    pub votes: usize,
    /// Number of groups that it leads.
    #[serde(default)]
    #[schema(required)]
    pub leads: usize,
    /// Whether its disk is full, so that it stores no new messages.
    #[serde(default)]
    #[schema(required)]
    pub disk_full: bool,
    /// Progress while the node is catching up, otherwise `null`.
    #[serde(default)]
    #[schema(required)]
    pub catching_up: Option<CatchUp>,
    /// Its clients and its disk.
    #[serde(flatten)]
    pub load: NodeLoad,
    /// Zone and states that decide its share of the replicas.
    #[serde(flatten)]
    pub placement: NodePlacement,
}

/// State of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node has a valid lease.
    Alive,
    /// The node's lease has expired.
    Dead,
    /// The node has joined, but has not served clients yet.
    Joining,
    /// The node is being drained, or has been drained.
    Draining,
    /// The node was removed, and its replicas are being removed.
    Removed,
}

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Partition {
    /// Number of the partition, from 0.
    pub id: u32,
    /// Node id of the leader, if there is one.
    #[schema(required)]
    pub leader: Option<u64>,
    /// The node that leads the partition while all nodes are healthy.
    #[schema(required)]
    pub preferred_leader: Option<u64>,
    /// Whether it refuses new messages, because too many of its disks are full.
    #[serde(default)]
    #[schema(required)]
    pub refuses_messages: bool,
    /// Term of the leader.
    pub term: u64,
    /// Replicas of the partition.
    pub replicas: Vec<Replica>,
    /// Offset of the first stored message.
    pub first_offset: u64,
    /// Offset of the next message.
    pub next_offset: u64,
    /// Messages between the two offsets, without those that a recovery has skipped. Releases before 0.5.0 omit it.
    #[serde(default)]
    #[schema(required)]
    pub messages: Option<u64>,
    /// Committed index of the log.
    pub committed: u64,
    /// Term in which `committed` was learned. It is higher than `term` until this node hears from the current leader.
    #[serde(default)]
    #[schema(required)]
    pub committed_term: u64,
    /// Entries that no replica can read, as found by this node since it started. Their messages are lost.
    #[serde(default)]
    #[schema(required)]
    pub lost_entries: u64,
}

/// One replica of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    /// Id of the replica's node.
    pub node: u64,
    /// Role of the replica.
    pub state: ReplicaState,
    /// Last index known to be on the replica's disk. Only the leader knows this for other nodes.
    #[schema(required)]
    pub r#match: Option<u64>,
    /// Lag of the replica in committed entries. The leader reports it once a second.
    #[serde(default)]
    #[schema(required)]
    pub behind: u64,
}

/// Role of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// The replica is the leader.
    Leader,
    /// The replica follows the leader and votes.
    Follower,
    /// The replica is asking for votes.
    Candidate,
    /// The replica follows the leader but does not vote.
    Learner,
}

/// Code of the reason that a node does not belong to the cluster now.
pub const NO_LEASE: &str = "no_lease";

/// Code of the problem for a password or token that has come without TLS from another machine.
pub const PLAIN_LOGIN: &str = "plain_login";

/// Reason why a node is not ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Reason {
    /// Short name, such as `no_leader`.
    pub code: String,
    /// Description for an operator.
    pub detail: String,
}

/// One session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ClientSession)]
pub struct Client {
    /// Client Identifier.
    pub client_id: String,
    /// Whether it has a connection.
    pub state: SessionState,
    /// Id of the node that the client is connected to, if any.
    #[schema(required)]
    pub node: Option<u64>,
    /// Protocol version of the last connection: `3.1`, `3.1.1` or `5.0`.
    #[schema(pattern = "^(3.1|3.1.1|5.0)$")]
    pub protocol: String,
    /// Address of the client, while it is connected.
    #[schema(required)]
    pub address: Option<String>,
    /// Time of the last connect or disconnect.
    pub since: Time,
    /// User name of the last connection.
    #[schema(required)]
    pub user: Option<String>,
    /// Keep Alive in seconds.
    pub keep_alive_seconds: u32,
    /// Session Expiry Interval in seconds; `null`: the session never expires.
    #[schema(required)]
    pub session_expiry_seconds: Option<u32>,
    /// Number of subscriptions.
    pub subscriptions: u64,
    /// Number of unacknowledged QoS 1 and 2 messages to the client.
    pub inflight: u64,
    /// Backlog: the number of messages after the session's cursor.
    pub backlog: u64,
}

/// Selects sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFilter {
    /// Only client ids with this prefix; empty for all.
    pub prefix: String,
    /// Only sessions in this state.
    pub state: Option<SessionState>,
    /// Only sessions of this user.
    pub user: Option<String>,
    /// Only connected clients whose address begins with this text.
    pub address: Option<String>,
    /// Only clients that are connected to this node.
    pub node: Option<u64>,
    /// Text anywhere in the client id.
    #[serde(default)]
    pub contains: String,
}

/// Whether a session has a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SessionState {
    /// The client is connected.
    Connected,
    /// The client is offline.
    Disconnected,
}

/// One subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Subscription {
    /// Client Identifier of the session.
    pub client_id: String,
    /// Topic Filter, without Share Name.
    pub filter: String,
    /// Share Name of a shared subscription.
    #[schema(required)]
    pub share: Option<String>,
    /// Maximum QoS.
    #[schema(maximum = 2)]
    pub qos: u8,
    /// No Local.
    pub no_local: bool,
    /// Retain As Published.
    pub retain_as_published: bool,
    /// Retain Handling.
    #[schema(maximum = 2)]
    pub retain_handling: u8,
    /// Subscription Identifier.
    #[schema(required)]
    pub subscription_id: Option<u32>,
    /// Lag of the session. Present only when the subscriptions of one session are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<Vec<Lag>>,
}

/// A shared subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedSubscription {
    /// Share Name.
    pub share: String,
    /// The Share Name as members below a mount point write it. Its policy applies unless `share` has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain_share: Option<String>,
    /// Topic Filter.
    pub filter: String,
    /// The node that distributes messages to the members.
    #[schema(required)]
    pub node: Option<u64>,
    /// The first 100 members, in the order of their client ids.
    pub members: Vec<ShareMemberView>,
    /// Number of all members.
    pub member_count: u64,
    /// Messages that were sent to members and are not yet acknowledged.
    pub unacknowledged: u64,
    /// Backlog: messages after the cursor, whether or not they match the filter.
    pub behind: u64,
    /// Number of the listed members that are connected.
    #[serde(default)]
    pub connected_count: u64,
    /// Matching messages that no member holds.
    #[serde(default)]
    pub waiting: u64,
    /// Whether the count has ended early, so that more may be waiting.
    #[serde(default)]
    pub waiting_is_more: bool,
    /// Age of the oldest message that is waiting or unacknowledged.
    pub oldest_waiting_seconds: Option<u64>,
    /// Messages that have come back from members more than once, and are still being tried.
    #[serde(default)]
    pub failing: u64,
    /// The one of them that has come back most often.
    pub failing_message: Option<FailingMessage>,
    /// Client id of a member that holds the others up.
    pub slow_member: Option<String>,
    /// Dead letters since the subscription began.
    #[serde(default)]
    pub dead_letters: u64,
    /// Age of the newest one.
    pub last_dead_letter_seconds: Option<u64>,
    /// The unread offsets of each partition. They only travel between nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(ignore, value_type = Vec<u64>)]
    pub unread: Vec<(u16, std::ops::Range<u64>)>,
    /// Partition and offset of each message that was assigned and is not finished, if some of them have come back. They only
    /// travel between nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(ignore, value_type = Vec<u64>)]
    pub unfinished: Vec<(u16, u64)>,
    /// Threads that assign its messages. `node` is that of the first.
    #[serde(default = "one_dispatcher")]
    pub dispatchers: u32,
    /// The names of its shards behind the first. They only travel between nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(ignore)]
    pub further_shards: Vec<String>,
}

fn one_dispatcher() -> u32 {
    1
}

impl SharedSubscription {
    /// Adds the progress of a further shard.
    pub fn add_shard(&mut self, shard: Self) {
        self.unacknowledged += shard.unacknowledged;
        self.behind += shard.behind;
        self.waiting += shard.waiting;
        self.oldest_waiting_seconds = self.oldest_waiting_seconds.max(shard.oldest_waiting_seconds);
        self.failing += shard.failing;
        let failing = self.failing_message.into_iter().chain(shard.failing_message);
        self.failing_message = failing.max_by_key(|message| message.returns);
        self.slow_member = self.slow_member.take().or(shard.slow_member);
        self.dead_letters += shard.dead_letters;
        let ages = self.last_dead_letter_seconds.into_iter().chain(shard.last_dead_letter_seconds);
        self.last_dead_letter_seconds = ages.min();
        self.unread.extend(shard.unread);
        self.unfinished.extend(shard.unfinished);
    }
}

/// A message that keeps coming back from the members of a shared subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailingMessage {
    /// Its partition.
    pub partition: u32,
    /// Its offset.
    pub offset: u64,
    /// Connections that have ended while they held it.
    pub returns: u32,
    /// Whether it is a delivery at QoS 2, which only the session that has it may complete.
    #[serde(default)]
    pub is_bound: bool,
}

/// A member of a shared subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShareMemberView {
    /// Client Identifier.
    pub client_id: String,
    /// The node to which it is connected.
    #[schema(required)]
    pub node: Option<u64>,
    /// Messages that the member has not acknowledged yet. `null` if its session is not durable, because they are not recorded then.
    #[schema(required)]
    pub unacknowledged: Option<u64>,
}

/// Lag of a session in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Lag {
    /// Number of the partition.
    pub partition: u32,
    /// Number of messages after the cursor, whether they match a subscription or not.
    pub messages: u64,
}

/// One retained message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Retained {
    /// Topic Name.
    pub topic: String,
    /// QoS of the message.
    #[schema(maximum = 2)]
    pub qos: u8,
    /// Time of its publication.
    pub published: Time,
    /// Time at which it expires, if it does.
    #[schema(required)]
    pub expires: Option<Time>,
    /// Payload.
    pub payload: Payload,
}

/// Delivery state of a message for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// The cursor has passed the message. It was acknowledged, unless it was dropped or sent at QoS 0.
    Acknowledged,
    /// The message was sent and is not yet acknowledged.
    Sent,
    /// The message is waiting in the log.
    Waiting,
}

impl DeliveryState {
    /// State of the message at `offset` for a reader whose next offset is `next`.
    pub fn of(is_in_flight: bool, offset: u64, next: u64) -> Self {
        match (is_in_flight, offset < next) {
            (true, _) => Self::Sent,
            (false, true) => Self::Acknowledged,
            (false, false) => Self::Waiting,
        }
    }
}

/// A payload, encoded as base64 in JSON.
#[derive(Debug, Clone, PartialEq, Eq, ToSchema)]
#[schema(value_type = String, content_encoding = "base64")]
pub struct Payload(pub Bytes);

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl Subscription {
    /// Creates a subscription from a filter with `$share/name/`, as the client wrote it, and its options byte. `None`
    /// if the options are invalid.
    pub fn of(client_id: &str, filter: &str, options: u8, subscription_id: Option<u32>) -> Option<Self> {
        let options = holdfast_codec::SubscribeOptions::from_u8(options).ok()?;
        let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
        let (share, plain) = match shared {
            Some((share, plain)) => (Some(share.to_owned()), plain),
            None => (None, filter),
        };
        Some(Self {
            client_id: client_id.to_owned(),
            filter: plain.to_owned(),
            share,
            qos: options.qos.get(),
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
            retain_handling: options.to_u8() >> 4,
            subscription_id,
            lag: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rfc_3339() {
        let text = |seconds: u64| serde_json::to_string(&Time(seconds * 1000 + 7)).expect("json");
        assert_eq!(Time(u64::MAX).to_string(), "9999-12-31T23:59:59.999Z");
        assert_eq!(text(0), "\"1970-01-01T00:00:00.007Z\"");
        assert_eq!(text(951_782_400), "\"2000-02-29T00:00:00.007Z\"");
        assert_eq!(text(1_735_689_599), "\"2024-12-31T23:59:59.007Z\"");
        assert_eq!(text(4_107_542_400), "\"2100-03-01T00:00:00.007Z\"");
    }

    #[test]
    fn payloads_are_base64() {
        let text =
            |bytes: &'static [u8]| serde_json::to_string(&Payload(Bytes::from_static(bytes))).expect("json");
        assert_eq!(text(b""), "\"\"");
        assert_eq!(text(b"f"), "\"Zg==\"");
        assert_eq!(text(b"fo"), "\"Zm8=\"");
        assert_eq!(text(b"foo"), "\"Zm9v\"");
        assert_eq!(text(b"foob\xff\xfe"), "\"Zm9vYv/+\"");
    }
}
