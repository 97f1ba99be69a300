//! Kafka consumer groups and listeners, as operators see them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::answer::Time;

/// State of a consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConsumerGroupState {
    /// The group has no members.
    #[default]
    Empty,
    /// The group is waiting for its members to join.
    PreparingRebalance,
    /// The group is waiting for the partition assignment.
    CompletingRebalance,
    /// The members are consuming.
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
    /// The members. Empty when groups are listed.
    pub members: Vec<ConsumerGroupMember>,
    /// Records of its views that it has not committed.
    #[serde(default)]
    pub waiting: u64,
    /// Whether the count has ended early, so that more may be waiting.
    #[serde(default)]
    pub waiting_is_more: bool,
    /// Consumer lag: offsets from the first unread record to the end, over all of the group's views.
    pub behind: u64,
    /// Approximate size of that lag in the log, in bytes.
    pub bytes: u64,
    /// Age of the oldest unread record.
    pub age_seconds: u64,
    /// Offsets that were deleted before they were committed.
    pub lost: u64,
    /// The views in which the group has committed offsets.
    pub views: Vec<ViewLag>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConsumerGroupMember {
    /// Member id, assigned by the coordinator.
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

/// Lag of a consumer group in a view.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ViewLag {
    /// Name of the view.
    pub view: String,
    /// Offsets from the first unread record to the end. Messages outside the view count too.
    pub behind: u64,
    /// Approximate size of that lag in the log, in bytes.
    pub bytes: u64,
    /// Age of the oldest unread record.
    pub age_seconds: u64,
    /// Whether the lag exceeds half of `backlog_max` or `backlog_age`.
    pub near_limit: bool,
    /// Offsets that were deleted before they were committed.
    pub lost: u64,
    /// The last time that offsets were lost.
    #[schema(required)]
    pub last_loss: Option<Time>,
    /// Time of the last commit.
    pub last_commit: Time,
    /// The position in each partition. Empty when groups are listed.
    pub partitions: Vec<PartitionPosition>,
}

/// The position of a consumer group in a partition.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionPosition {
    /// Number of the partition.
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

/// The Kafka listener of a serving node.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct KafkaListener {
    /// The node id, which is also the Kafka broker id.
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
