//! Operations of the meta group's log, and its rows of derived state.

use holdfast_cluster::Member;
use holdfast_cluster::placement::MemberState;
use holdfast_cluster::shape::{ClusterShape, SealedPartitions};
use holdfast_cluster::time::DateOffsets;
use holdfast_node_base::routing::SlotTable;

use super::key::ClusterKey;
use super::placement::PlacementOp;
use super::reshape::ReshapeOp;
use crate::access::AccessOp;

/// One operation of the meta group's log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MetaOp {
    /// Kind of the operation. `None` is an operation of a later version: the replica stops.
    #[prost(oneof = "MetaKind", tags = "1, 2, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13")]
    pub kind: Option<MetaKind>,
}

/// Kinds of operations.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum MetaKind {
    /// Founds the cluster. Only the first founding counts.
    #[prost(message, tag = "1")]
    Found(Founding),
    /// Grants a node its next boot epoch, with a lease.
    #[prost(message, tag = "2")]
    Boot(Boot),
    /// Closes a boot whose lease has ended.
    #[prost(message, tag = "4")]
    ExpireBoot(ExpireBoot),
    /// Adds a node, which its UUID identifies.
    #[prost(message, tag = "5")]
    Join(Join),
    /// Drains a node, or makes it a full member again.
    #[prost(message, tag = "6")]
    Drain(Drain),
    /// Removes a node permanently.
    #[prost(message, tag = "7")]
    Remove(Remove),
    /// Removes the nodes with which a majority was lost permanently.
    #[prost(message, tag = "8")]
    Recover(Recover),
    /// Raises the feature level of the cluster.
    #[prost(message, tag = "9")]
    RaiseLevel(FeatureLevel),
    /// Changes rows of access control.
    #[prost(message, tag = "10")]
    Access(AccessOp),
    /// Changes the placement table.
    #[prost(message, tag = "11")]
    Placement(PlacementOp),
    /// Replaces the offsets between stamps and dates.
    #[prost(message, tag = "12")]
    DateOffsets(DateOffsets),
    /// Begins a reshape, or its next stage.
    #[prost(message, tag = "13")]
    Reshape(ReshapeOp),
}

/// The founding of a cluster. A reshape changes its groups and routing, and a recovery its id.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Founding {
    /// Cluster id, a UUID.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Number of partitions.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    /// Number of session groups.
    #[prost(uint32, tag = "3")]
    pub session_groups: u32,
    /// Requested replicas of each group. The number of nodes limits them.
    #[prost(uint32, tag = "4")]
    pub replicas: u32,
    /// The founding nodes.
    #[prost(message, repeated, tag = "5")]
    pub founders: Vec<Member>,
    /// Key of the cluster. Only the operation contains it; it is stored in a row of its own.
    #[prost(message, optional, tag = "6")]
    pub key: Option<ClusterKey>,
    /// Routing rules, sorted.
    #[prost(string, repeated, tag = "7")]
    pub routing_rules: Vec<String>,
    /// The partition of each slot.
    #[prost(message, required, tag = "8")]
    pub slot_table: SlotTable,
    /// The partitions that reshapes have sealed. `partitions` counts them too.
    #[prost(message, repeated, tag = "9")]
    pub sealed: Vec<SealedPartitions>,
}

impl Founding {
    /// The present shape of the cluster.
    pub fn shape(&self) -> ClusterShape {
        ClusterShape {
            partitions: self.partitions,
            session_groups: self.session_groups,
            routing_rules: self.routing_rules.clone(),
            sealed: self.sealed.clone(),
        }
    }

    /// As [`ClusterShape::groups`].
    pub fn groups(&self) -> u32 {
        self.partitions + self.session_groups
    }
}

/// Request of a node for a boot epoch.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Boot {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// UUID of its directory.
    #[prost(string, tag = "2")]
    pub uuid: String,
    /// Version of its software.
    #[prost(string, tag = "3")]
    pub version: String,
    /// Identifies the request. A repetition of it is granted the same epoch.
    #[prost(string, tag = "4")]
    pub nonce: String,
    /// `HOST:PORT` of its cluster link.
    #[prost(string, tag = "5")]
    pub address: String,
    /// Highest feature level that the node knows; 0: the first.
    #[prost(uint32, tag = "6")]
    pub level: u32,
}

/// A feature level of the cluster. Also the row that keeps it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FeatureLevel {
    /// The level, from 1.
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// A cluster below this level rises without waiting for all members. Only nodes that refuse the links of earlier releases
    /// commit that. The row has 0.
    #[prost(uint32, tag = "2")]
    pub forced_below: u32,
}

/// End of a lease that was not renewed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ExpireBoot {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The boot that is closed, with all earlier ones.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// It counts only in an entry of this term, because a later leader may have renewed the lease. `None`: in any.
    #[prost(uint64, optional, tag = "3")]
    pub term: Option<u64>,
}

/// Request of a node to join the cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Join {
    /// UUID of its directory.
    #[prost(string, tag = "1")]
    pub uuid: String,
    /// Requested number of the node; 0: the lowest one above all that were ever used.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// `HOST:PORT` of its cluster link.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Highest id that a replica of the meta group ever had, as the proposer knows it. A recovery may have lost the join
    /// that gave it out. From feature level 17 on.
    #[prost(uint64, optional, tag = "4")]
    pub highest_replica: Option<u64>,
}

/// Drain of a node: it gets no clients, leads nothing, and votes only if other nodes are too few.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Drain {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Whether the node is drained, or becomes a full member again.
    #[prost(bool, tag = "2")]
    pub on: bool,
}

/// Removal of a node.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Remove {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
}

/// A recovery, which an operator has started in the data directories of the remaining nodes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Recover {
    /// The remaining nodes.
    #[prost(uint64, repeated, tag = "1")]
    pub nodes: Vec<u64>,
    /// Cluster id before the recovery.
    #[prost(string, tag = "2")]
    pub former: String,
    /// New cluster id, so that the removed nodes are not members when they come back.
    #[prost(string, tag = "3")]
    pub cluster_id: String,
    /// Nodes that are lost. Their joins may be lost too, so that only other groups know them.
    #[prost(uint64, repeated, tag = "4")]
    pub lost: Vec<u64>,
}

/// Row of a node.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Node {
    /// UUID of its directory. It identifies the node.
    #[prost(string, tag = "1")]
    pub uuid: String,
    /// Version of its software at its last boot.
    #[prost(string, tag = "2")]
    pub version: String,
    /// Nonce of its last boot.
    #[prost(string, tag = "3")]
    pub nonce: String,
    /// `HOST:PORT` of its cluster link.
    #[prost(string, tag = "4")]
    pub address: String,
    /// Last granted boot epoch.
    #[prost(uint64, tag = "5")]
    pub boot: u64,
    /// Highest closed boot epoch.
    #[prost(uint64, tag = "6")]
    pub closed: u64,
    /// State of the node as a member.
    #[prost(enumeration = "MemberState", tag = "7")]
    pub member_state: i32,
    /// Highest feature level that it knew at its last boot; 0 before its first boot.
    #[prost(uint32, tag = "8")]
    pub level: u32,
    /// Id of its replica of the meta group. `None`: its number. From feature level 17 on.
    #[prost(uint64, optional, tag = "9")]
    pub meta_replica: Option<u64>,
}
