//! Interest: the Topic Filters of a node's sessions. The leaders of the partitions that a filter covers get it, and select
//! QoS 0 messages and the records of feeds with it.

mod local;
mod remote;
#[cfg(test)]
mod tests;

pub(crate) use local::{LocalInterest, PartitionLeader};
pub(crate) use remote::RemoteInterest;
