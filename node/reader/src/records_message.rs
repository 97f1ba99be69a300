//! A fetch of records and its answer, between the log readers of two nodes.

use holdfast_node_base::message::Excerpt;

/// Asks for records of a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FetchRecords {
    /// First offset of a read by filters.
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    /// Topic Filters. Empty: read exactly `offsets`.
    #[prost(string, repeated, tag = "2")]
    pub(crate) filters: Vec<String>,
    /// Offsets in ascending order.
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) offsets: Vec<u64>,
}

/// Records of a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FetchedRecords {
    /// In ascending order.
    #[prost(message, repeated, tag = "1")]
    pub(crate) excerpts: Vec<Excerpt>,
    /// All offsets below this one were searched.
    #[prost(uint64, tag = "2")]
    pub(crate) through: u64,
    /// Of a read by filters: the messages from its first offset up to this one no longer exist.
    #[prost(uint64, tag = "3")]
    pub(crate) truncated: u64,
    /// Of a read by offsets: those that no longer exist.
    #[prost(uint64, repeated, tag = "4")]
    pub(crate) missing: Vec<u64>,
    /// Of a read by filters: below this offset only owed messages are left.
    #[prost(uint64, tag = "5")]
    pub(crate) cleaned_below: u64,
}
