//! Queries about the dead letters that are owed.

use std::collections::BTreeMap;

use holdfast_node_base::routing::Partition;
use tokio::sync::oneshot;

/// Offsets of dead letters, by partition.
pub type LetterOffsets = BTreeMap<Partition, Vec<u64>>;

/// A query to the hub about dead letters.
#[derive(Debug)]
pub enum LetterQuery {
    /// Asks the leaders of the partitions which of these letters are owed.
    FindOwed(LetterOffsets, oneshot::Sender<BTreeMap<Partition, OwedOffsets>>),
    /// These letters are no longer owed. If this node fails before it has committed that, they still are.
    Release(Partition, Vec<u64>),
}

/// The answer of one partition to [`LetterQuery::FindOwed`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OwedOffsets {
    /// The offsets that are owed.
    #[prost(uint64, repeated, tag = "1")]
    pub offsets: Vec<u64>,
    /// The start of its log. A letter before it that is not owed counts as deleted, also if a bundle still has it.
    #[prost(uint64, tag = "2")]
    pub log_start: u64,
    /// No letter below this offset can be retried any more. 0: the leader is of an earlier release.
    #[prost(uint64, tag = "3")]
    pub lowest_open: u64,
}
