//! A fetch of records and its answer, between the log readers of two nodes.

use crate::message::Excerpt;

/// Asks for records of a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct FetchRecords {
    /// First offset of a read by filters.
    #[prost(uint64, tag = "1")]
    pub(super) from: u64,
    /// Topic Filters. Empty: read exactly `offsets`.
    #[prost(string, repeated, tag = "2")]
    pub(super) filters: Vec<String>,
    /// Offsets in ascending order.
    #[prost(uint64, repeated, tag = "3")]
    pub(super) offsets: Vec<u64>,
}

/// Records of a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct FetchedRecords {
    /// In ascending order.
    #[prost(message, repeated, tag = "1")]
    pub(super) excerpts: Vec<Excerpt>,
    /// All offsets below this one were searched.
    #[prost(uint64, tag = "2")]
    pub(super) through: u64,
    /// Of a read by filters: the messages from its first offset up to this one no longer exist.
    #[prost(uint64, tag = "3")]
    pub(super) truncated: u64,
    /// Of a read by offsets: those that no longer exist.
    #[prost(uint64, repeated, tag = "4")]
    pub(super) missing: Vec<u64>,
}
