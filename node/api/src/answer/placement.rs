//! The placement of replicas in the answers of the admin API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Time;

/// The moves of replicas that are necessary for a balanced cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Moves {
    /// Groups that move now.
    pub running: usize,
    /// Groups whose move has not begun.
    pub waiting: usize,
    /// Groups that need another replica, which no node can take.
    #[serde(default)]
    #[schema(required)]
    pub unplaceable: usize,
    /// Bytes of the replicas that these moves copy.
    pub bytes: u64,
    /// Time that they take at `cluster.move_rate`, about.
    pub seconds: u64,
    /// Whether an operator has paused them, so that none begins.
    pub paused: bool,
    /// Whether too many nodes are missing for an automatic replacement.
    pub replacement_blocked: bool,
}

/// Zone and states of a node that decide its share of the replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NodePlacement {
    /// Its zone, `cluster.zone`.
    #[schema(required)]
    pub zone: Option<String>,
    /// Whether it stores more than `storage.low`, so that it gets no replica.
    #[schema(required)]
    pub disk_low: bool,
    /// Whether its disk is much slower than the others, so that it leads nothing.
    #[schema(required)]
    pub disk_slow: bool,
    /// Whether it is near its memory limit, so that the cluster refuses new state.
    #[serde(default)]
    pub memory_low: bool,
    /// End of its maintenance. Until then it gets no replica, and is not replaced automatically.
    #[schema(required)]
    pub maintenance_until: Option<Time>,
    /// Whether it is dead, and its replicas move to other nodes.
    #[schema(required)]
    pub replaced: bool,
    /// Whether the node that answers has no connection to it, or has not heard from it for 2.5 seconds.
    #[serde(default)]
    pub unreachable: bool,
    /// The same after about one second. The node may only be busy.
    #[serde(default)]
    pub suspected: bool,
    /// Whether it hands its leaders over, because it is about to stop.
    #[serde(default)]
    pub stopping: bool,
}
