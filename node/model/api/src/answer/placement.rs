//! The placement of replicas in the answers of the admin API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Time;

/// The replica moves that are needed to balance the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Moves {
    /// Groups that are moving.
    pub running: usize,
    /// Groups whose move has not begun.
    pub waiting: usize,
    /// Groups that need another replica, but for which no node is available.
    #[serde(default)]
    #[schema(required)]
    pub unplaceable: usize,
    /// Bytes of the replicas that these moves copy.
    pub bytes: u64,
    /// Estimated duration of the moves at `cluster.move_rate`.
    pub seconds: u64,
    /// Whether an operator has paused moves, so that no new move starts.
    pub paused: bool,
    /// Whether automatic replacement is suspended because too many nodes are down.
    pub replacement_blocked: bool,
}

/// Zone and states of a node that decide its share of the replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NodePlacement {
    /// Its zone, `cluster.zone`.
    #[schema(required)]
    pub zone: Option<String>,
    /// Whether the node stores more than `storage.low`, so that it gets no new replicas.
    #[schema(required)]
    pub disk_low: bool,
    /// Whether the node's disk is much slower than the others, so that it leads no group.
    #[schema(required)]
    pub disk_slow: bool,
    /// Whether the node is near its memory limit, so that the cluster refuses new durable sessions, subscriptions and retained
    /// messages.
    #[serde(default)]
    pub memory_low: bool,
    /// End of the maintenance window. Until then the node gets no new replicas and is not replaced automatically.
    #[schema(required)]
    pub maintenance_until: Option<Time>,
    /// Whether the node is dead and its replicas are moving to other nodes.
    #[schema(required)]
    pub replaced: bool,
    /// Whether the responding node has no connection to this node, or has not heard from it for 2.5 seconds.
    #[serde(default)]
    pub unreachable: bool,
    /// Like `unreachable`, but after about one second. The node may only be busy.
    #[serde(default)]
    pub suspected: bool,
    /// Whether the node is transferring leadership because it is about to stop.
    #[serde(default)]
    pub stopping: bool,
}
