//! Reports for the `$SYS` topics, which nodes send with their status.

/// Figures of one node, and the counters of all nodes that it knows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// Version of the node's software.
    #[prost(string, tag = "1")]
    pub version: String,
    /// Time since the start of the node, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub uptime: u64,
    /// Time for which the cluster is up, in milliseconds, as far as the node knows.
    #[prost(uint64, tag = "3")]
    pub cluster_uptime: u64,
    /// Connected clients.
    #[prost(uint64, tag = "4")]
    pub clients: u64,
    /// Maximum number of clients that were connected to the cluster at once, as far as the node knows.
    #[prost(uint64, tag = "5")]
    pub clients_maximum: u64,
    /// Subscriptions that no session group has recorded.
    #[prost(uint64, tag = "6")]
    pub unrecorded_subscriptions: u64,
    /// Hundredths of each load average, in the order of [`super::load::LoadAverages::hundredths`].
    #[prost(uint64, repeated, tag = "7")]
    pub loads: Vec<u64>,
    /// Counters of all nodes that it knows, itself included.
    #[prost(message, repeated, tag = "8")]
    pub counters: Vec<NodeCounters>,
}

/// Counters of one node, in the order of [`holdfast_node_base::metrics::Count`]. A node with another version may send more or fewer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeCounters {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// First boot epoch of the node's last process.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Counts of that process.
    #[prost(uint64, repeated, tag = "3")]
    pub counts: Vec<u64>,
    /// Counts of earlier processes of the node.
    #[prost(uint64, repeated, tag = "4")]
    pub earlier: Vec<u64>,
}
