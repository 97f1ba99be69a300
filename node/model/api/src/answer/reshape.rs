//! A reshape in the answers of the admin API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Cluster, Time};
use crate::format::counted;

/// A reshape that is under way. No node serves clients meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReshapeProgress {
    /// Its stage. They follow each other in this order.
    #[schema(pattern = "^(drain|seal|move|open)$")]
    pub stage: String,
    /// The time at which it began.
    pub since: Time,
}

/// The groups and routing rules of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ClusterShape)]
pub struct Shape {
    /// Partitions that take new messages.
    pub partitions: u32,
    /// Partitions that only keep older messages.
    pub sealed_partitions: u32,
    /// Session groups.
    pub session_groups: u32,
    /// Routing rules, sorted.
    pub routing_rules: Vec<String>,
}

impl Shape {
    /// The shape that a cluster has.
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            partitions: cluster.open_partitions().len() as u32,
            sealed_partitions: cluster.sealed_partitions,
            session_groups: cluster.session_groups.len() as u32,
            routing_rules: cluster.routing_rules.clone(),
        }
    }
}

impl std::fmt::Display for Shape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", counted(self.partitions.into(), "partition"))?;
        if self.sealed_partitions > 0 {
            write!(f, " (and {} sealed)", self.sealed_partitions)?;
        }
        write!(f, ", {}, ", counted(self.session_groups.into(), "session group"))?;
        match &self.routing_rules[..] {
            [] => write!(f, "no routing rules"),
            rules => write!(f, "routing rules {}", rules.join(" ")),
        }
    }
}

/// What a reshape does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Reshape)]
pub struct ReshapeAnswer {
    /// The present shape.
    pub from: Shape,
    /// The new shape. If it is the present one, nothing happens.
    pub to: Shape,
    /// Estimated time for which no client can connect.
    pub pause_seconds: u64,
    /// What clients and consumers will notice, as sentences.
    pub effects: Vec<String>,
    /// Likely mistakes in the new shape, and what cannot be undone, as sentences. Only a dry run has any.
    #[serde(default)]
    #[schema(required)]
    pub warnings: Vec<String>,
    /// Reasons why it cannot begin now, as sentences. Only a dry run has any.
    pub obstacles: Vec<String>,
    /// Whether it has begun. /api/v1/cluster shows its progress.
    pub begun: bool,
}
