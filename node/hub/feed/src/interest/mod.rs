//! Interest: the Topic Filters of a node's sessions. The leaders of the partitions that a filter covers get it, and select
//! QoS 0 messages and the records of feeds with it.

mod local;
mod remote;
mod filter_table;
#[cfg(test)]
mod tests;

pub use local::{LocalInterest, PartitionLeader};
pub use remote::{NodeRecords, RemoteInterest};
