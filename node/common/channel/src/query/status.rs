//! Queries about the present state of this node and of single sessions, and their answers.

use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_node_api::answer::{Client, Cluster, DeliveryState, Subscription};
use holdfast_node_api::page::Page;
use holdfast_node_base::cluster_time::ClockJump;
use holdfast_node_base::limits::ClientLimits;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::metrics::Activity;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_state::session::record::Position;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use utoipa::ToSchema;

use super::subscription::UnrecordedSearch;
use crate::cleaning::{LossPeriod, RetentionReport};
use crate::client_log::ClientLog;

/// A query to the hub.
#[derive(Debug)]
pub enum StatusQuery {
    /// The state of this node and of the cluster.
    Sample {
        /// Channel for the reply.
        reply: oneshot::Sender<NodeSample>,
    },
    /// The events of the clients of this node.
    ClientLog {
        /// Channel for the reply.
        reply: oneshot::Sender<Arc<ClientLog>>,
    },
    /// Sessions as their session groups know them.
    Sessions {
        /// Client Identifiers.
        client_ids: Vec<String>,
        /// Selects a part of their cursors.
        cursor: CursorQuestion,
        /// Channel for the reply: the sessions that exist.
        reply: oneshot::Sender<Vec<SessionStatus>>,
    },
    /// Connections to this node, as their workers know them.
    Connections {
        /// Client Identifiers, each with the number of its node.
        clients: Vec<(String, u64)>,
        /// Also asks for their cursors.
        cursor: Option<CursorQuestion>,
        /// Receives those that are connected here. It is closed after the last one.
        found: mpsc::UnboundedSender<ConnectionStatus>,
    },
    /// Subscriptions of connections to this node, as their workers know them.
    Subscriptions {
        /// Selects the connections and their subscriptions.
        search: UnrecordedSearch,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<Subscription>>,
    },
    /// The offsets that each partition has, as its leader knows them.
    LogBounds {
        /// A cursor will be set to these positions, so retention has to keep them.
        hold: Vec<Position>,
        /// Channel for the reply.
        reply: oneshot::Sender<Vec<std::ops::Range<u64>>>,
    },
    /// Slow consumers of this node whose sessions end with their connections.
    SlowConsumers(SlowConsumerSearch),
    /// State of a message in a shared subscription.
    Share {
        /// `$share/name/filter`.
        share: String,
        /// The message.
        message: HistoryPosition,
        /// Channel for the reply, with the next offset in the partition; `None` if there is no such subscription.
        reply: oneshot::Sender<Option<(DeliveryState, u64)>>,
    },
    /// The values that the threads of this node share.
    Shared {
        /// Channel for the reply.
        reply: oneshot::Sender<Arc<crate::shared_state::SharedState>>,
    },
}

/// One step of a search among the connections of each worker.
#[derive(Clone, Debug)]
pub struct SlowConsumerSearch {
    /// Slots of the connections.
    pub slots: std::ops::Range<u32>,
    /// Receives the client ids from each worker that has such slots. It is closed after the last one.
    pub found: mpsc::UnboundedSender<Vec<String>>,
}

/// The state of this node and of the cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct NodeSample {
    /// Group time, ms since 1970.
    pub time: u64,
    /// Whether this node has a lease. Without one its view may be old.
    pub is_serving: bool,
    /// The cluster as this node sees it.
    pub cluster: Cluster,
    /// The names of all nodes, also of removed ones, which past events name.
    pub names: holdfast_node_api::node_names::NodeNames,
    /// Counts of this process since its start.
    pub activity: Activity,
    /// Changes of the last minute.
    pub leader_changes: Vec<LeaderChange>,
    /// The last jumps of the clock.
    pub clock_jumps: Vec<ClockJump>,
    /// The retention of each partition.
    pub retention: Vec<RetentionReport>,
    /// The last losses to retention in partitions that this node led.
    pub losses: Vec<LossPeriod>,
    /// Slow consumers of all nodes. The hub knows those with durable sessions.
    pub slow: Vec<Client>,
}

/// Another node has become the leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderChange {
    /// Number of the partition.
    pub partition: u16,
    /// Term of the new leader.
    pub term: u64,
    /// Node of the old leader.
    pub previous: u64,
    /// Node of the new leader.
    pub leader: u64,
    /// Time in ms at which this node gave up the old leader.
    pub from: u64,
    /// Time in ms at which it knew the new one.
    pub to: u64,
}

/// Response of `/api/v1/clients/{client_id}`.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = WholeClient)]
pub struct SessionStatus {
    /// The session as lists show it.
    #[serde(flatten)]
    pub client: Client,
    /// Will Topic.
    #[schema(required)]
    pub will_topic: Option<String>,
    /// `null` if the client is not connected or its node does not respond.
    #[schema(required)]
    pub connection: Option<Connection>,
    /// The session's position in the log.
    #[serde(skip)]
    pub cursor: SessionCursor,
}

/// The in-flight window and the limits of a connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Connection {
    /// Name of its listener.
    #[schema(required)]
    pub listener: Option<String>,
    /// Kind of its listener.
    #[schema(required)]
    pub transport: Option<String>,
    /// Messages that may be in flight now.
    pub inflight_window: u16,
    /// Size to which the window may grow.
    pub inflight_max: u16,
    /// Receive Maximum of the client.
    pub receive_maximum: u16,
    /// Maximum Packet Size of the client, if it has one.
    #[schema(required)]
    pub packet_bytes_max: Option<u32>,
    /// Bytes queued for the client's socket.
    pub outgoing_bytes: usize,
    /// Queue size in bytes above which QoS 0 messages are dropped.
    pub outgoing_bytes_max: usize,
    /// Maximum number of subscriptions.
    pub subscriptions_max: usize,
    /// Replays of the log that are not finished.
    pub replays: usize,
    /// Its rate limits.
    pub limits: ClientLimits,
    /// Names of the limits that are throttling the client.
    pub limited_by: Vec<String>,
}

/// A connected client as its worker knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConnectionStatus {
    /// Client Identifier.
    pub client_id: String,
    /// Owner epoch, which differs for each connection.
    pub epoch: u64,
    /// Messages that the connection was sent. The number wraps.
    pub delivered: u32,
    /// Number of subscriptions.
    pub subscriptions: u64,
    /// Unacknowledged messages to the client.
    pub inflight: u64,
    /// Messages after its cursor, whether they match or not.
    pub behind: u64,
    /// Window and limits.
    pub connection: Connection,
    /// Its place in the log, if that was asked for.
    pub cursor: Option<SessionCursor>,
}

/// Selects a part of a [`SessionCursor`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CursorQuestion {
    /// Only subscriptions that match this topic. Flights and rights are only given with a topic.
    pub topic: Option<String>,
}

/// The place of a session in the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SessionCursor {
    /// Its first subscriptions.
    pub subscriptions: Vec<CursorSubscription>,
    /// Next offset to send, for each partition.
    pub next: Vec<u64>,
    /// For each partition: nothing below this offset is sent at QoS 0, because the client was absent. Empty if all is sent.
    #[serde(default)]
    pub qos0_from: Vec<u64>,
    /// Partition and offset of each unacknowledged message.
    pub flights: Vec<(u16, u64)>,
    /// Unacknowledged messages that go back to their shared subscriptions if the session ends.
    #[serde(default)]
    pub shared_flights: u64,
    /// The hash of its client id, for No Local. `None` from a node of 0.7.0.
    pub publisher: Option<u64>,
    /// Whether the client may read the topic now. `None`: only its authentication provider knows.
    pub allowed: Option<bool>,
}

/// A subscription with its place in the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CursorSubscription {
    /// Topic Filter, with `$share/name/` when shared.
    pub filter: String,
    /// Subscription Options. MQTT 5.0, 3.8.3.1.
    pub options: u8,
    /// First offset that it gets without a replay, for each partition.
    pub starts: Vec<u64>,
    /// Value of `holdfast-from` of its last replay.
    pub replayed_from: Option<String>,
    /// Position of the last message that was sent, while the replay is not finished.
    pub replayed_to: Option<HistoryPosition>,
}

impl SessionCursor {
    /// Subscriptions of a cursor, at most.
    pub const SUBSCRIPTIONS_MAX: usize = 100;

    /// The next offset of a partition that a plain subscription reads.
    pub fn next_of(&self, subscription: &CursorSubscription, partition: usize) -> u64 {
        let offset_in = |offsets: &[u64]| offsets.get(partition).copied().unwrap_or(0);
        offset_in(&self.next).max(offset_in(&subscription.starts))
    }

    /// The first offset of a partition at which a plain subscription is still to get a message that was published with `qos`.
    pub fn first_owed(&self, subscription: &CursorSubscription, partition: usize, qos: Qos) -> u64 {
        let is_qos0 = subscription.qos().min(qos) == Qos::AtMostOnce;
        let qos0_from = self.qos0_from.get(partition).copied().filter(|_| is_qos0);
        self.next_of(subscription, partition).max(qos0_from.unwrap_or(0))
    }

    /// Whether the cursor for a topic includes the subscription with this filter.
    pub fn includes(filter: &str, topic: Option<&str>) -> bool {
        topic.is_none_or(|topic| matches_filter(without_share(filter), topic))
    }
}

impl CursorSubscription {
    /// Largest QoS at which it delivers.
    pub fn qos(&self) -> Qos {
        SubscribeOptions::from_u8(self.options).unwrap_or_default().qos
    }

    /// Whether it leaves out the messages of its own client.
    pub fn has_no_local(&self) -> bool {
        SubscribeOptions::from_u8(self.options).is_ok_and(|options| options.no_local)
    }

    /// The Topic Filter without Share Name.
    pub fn plain(&self) -> &str {
        without_share(&self.filter)
    }

    /// Whether it is a shared subscription.
    pub fn is_shared(&self) -> bool {
        self.plain().len() < self.filter.len()
    }
}

fn without_share(filter: &str) -> &str {
    filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).map_or(filter, |(_, plain)| plain)
}
