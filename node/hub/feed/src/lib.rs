//! Feeds: the records of a partition that match the filters of a node without a replica. The hub drives both ends.
//!
//! A node reports its filters with [`LocalInterest`], and a leader keeps them in [`RemoteInterest`]. [`FeedSources`] selects records
//! with them, and a [`FeedSink`] passes those to the workers. No part does I/O or reads a clock.

mod sink;
mod source;
mod outgoing;
mod batch_queue;
mod selection;
mod interest;
pub mod message;
mod piece;
mod run;

#[cfg(test)]
mod tests;

pub use interest::{LocalInterest, NodeRecords, PartitionLeader, RemoteInterest};
pub use sink::FeedSink;
pub use source::{FeedSources, PartitionLogs};
