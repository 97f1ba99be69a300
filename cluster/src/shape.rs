//! The shape of a cluster: its groups and its routing rules. A reshape changes it.

use serde::{Deserialize, Serialize};

/// The partitions of one generation, which a reshape has sealed.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct SealedPartitions {
    /// The offset behind the last message of each.
    #[prost(uint64, repeated, tag = "1")]
    pub ends: Vec<u64>,
    /// The routing rules by which they got their messages, sorted.
    #[prost(string, repeated, tag = "2")]
    pub routing_rules: Vec<String>,
}

/// The groups and routing rules of a cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClusterShape {
    /// Number of partitions, with the sealed ones.
    #[prost(uint32, tag = "1")]
    pub partitions: u32,
    /// Number of session groups.
    #[prost(uint32, tag = "2")]
    pub session_groups: u32,
    /// Routing rules of the open partitions, sorted.
    #[prost(string, repeated, tag = "3")]
    pub routing_rules: Vec<String>,
    /// The sealed generations, oldest first. They have the lowest numbers.
    #[prost(message, repeated, tag = "4")]
    pub sealed: Vec<SealedPartitions>,
}

impl ClusterShape {
    /// Number of partitions and session groups. Each reshape raises it, so it orders the shapes of a cluster.
    pub fn groups(&self) -> u32 {
        self.partitions + self.session_groups
    }
}
