//! Kafka consumer groups and listeners, as operators see them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::answer::Time;

/// Where a consumer group is in its protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConsumerGroupState {
    /// It has no members.
    #[default]
    Empty,
    /// It waits for its members to join.
    PreparingRebalance,
    /// It waits for the assignment.
    CompletingRebalance,
    /// Its members read.
    Stable,
}

/// A Kafka consumer group.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConsumerGroup {
    /// `group.id`.
    pub id: String,
    /// The user to whom it belongs.
    #[schema(required)]
    pub user: Option<String>,
    /// Its state.
    pub state: ConsumerGroupState,
    /// The node that coordinates it.
    pub coordinator: u64,
    /// Number of its rebalances.
    pub generation: i32,
    /// `consumer`; empty if it never had members.
    pub protocol_type: String,
    /// The assignor of its members.
    pub protocol: String,
    /// Number of its members.
    pub member_count: usize,
    /// Empty in a list.
    pub members: Vec<ConsumerGroupMember>,
    /// Offsets from the first unread record to the end, in all its views.
    pub behind: u64,
    /// Bytes of the log that they take, about.
    pub bytes: u64,
    /// Age of the oldest unread record.
    pub age_seconds: u64,
    /// Offsets that were removed before they were committed.
    pub lost: u64,
    /// The views in which it has committed.
    pub views: Vec<ViewLag>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConsumerGroupMember {
    /// Given by the coordinator.
    pub id: String,
    /// `group.instance.id` of a static member.
    #[schema(required)]
    pub instance_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// IP address.
    pub address: String,
    /// Its partitions, by view.
    pub partitions: std::collections::BTreeMap<String, Vec<i32>>,
}

/// How far a consumer group is behind in a view.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ViewLag {
    /// Name of the view.
    pub view: String,
    /// Offsets from the first unread record to the end. Messages outside the view count too.
    pub behind: u64,
    /// Bytes of the log that they take, about.
    pub bytes: u64,
    /// Age of the oldest unread record.
    pub age_seconds: u64,
    /// Whether it is above half of `backlog_max` or `backlog_age`.
    pub near_limit: bool,
    /// Offsets that were removed before they were committed.
    pub lost: u64,
    /// When that last happened.
    #[schema(required)]
    pub last_loss: Option<Time>,
    /// Time of the last commit.
    pub last_commit: Time,
    /// Empty in a list.
    pub partitions: Vec<PartitionPosition>,
}

/// The position of a consumer group in a partition.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionPosition {
    /// Its number.
    pub partition: u16,
    /// The committed offset.
    #[schema(required)]
    pub committed: Option<u64>,
    /// The log is kept from this offset.
    pub needed: u64,
    /// The next offset of the partition.
    pub end: u64,
    /// Offsets from the first unread record to the end.
    pub behind: u64,
}

/// The Kafka listener of a node that serves.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct KafkaListener {
    /// The node, which is the broker id.
    pub node: u64,
    /// Name of the listener.
    pub name: String,
    /// The host that it advertises.
    pub host: String,
    /// The port that it advertises.
    pub port: u32,
    /// Whether it has TLS.
    pub tls: bool,
}
