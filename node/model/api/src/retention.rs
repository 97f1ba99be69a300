//! How the stored messages divide into history and owed messages.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Response of `/api/v1/retention`. Sizes count one replica of each partition. Owed sizes are estimates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetentionUsage {
    /// Messages that no session is waiting for.
    pub history_bytes: u64,
    /// Messages that absent or lagging sessions and shared subscriptions have still to receive. Each message counts once.
    pub owed_bytes: u64,
    /// The sessions and shared subscriptions that are owed most, the largest first.
    pub holders: Vec<RetentionHolder>,
    /// What keeps history beyond the limits of retention, the largest first.
    #[serde(default)]
    #[schema(required)]
    pub keepers: Vec<HistoryKeeper>,
    /// The sizes of each partition.
    pub partitions: Vec<PartitionUsage>,
}

/// A session or shared subscription that keeps messages on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetentionHolder {
    /// The client id, or `$share/name/filter`, up to 256 bytes.
    pub name: String,
    /// Whether it is a shared subscription.
    pub shared: bool,
    /// Topics, properties and payloads of the messages that it is owed.
    pub bytes: u64,
}

/// Something that keeps history which the limits of retention would delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryKeeper {
    /// What it is, such as `the replay of dashboard` or `consumer group billing`.
    pub description: String,
    /// The history beyond the limits, in the partitions in which it keeps the oldest messages.
    pub bytes: u64,
}

/// The sizes of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionUsage {
    /// Number of the partition, from 0.
    pub id: u32,
    /// Messages that no session is waiting for.
    pub history_bytes: u64,
    /// Messages that are owed.
    pub owed_bytes: u64,
    /// `retention.hard_bytes` on the partition's leader; 0 if it is unset, and until the leader has reported.
    pub hard_bytes: u64,
}
