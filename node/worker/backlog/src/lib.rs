//! Restores the order in which a connection has published, across partitions and QoS.
//!
//! [`LiveOrder`] holds the records that reach a worker before earlier ones of their connection. A reader that lags merges its
//! partitions in a [`Backlog`]. Both sort with the crate `order`, and learn from it what has arrived.

mod backlog;
mod generations;
mod scan;
mod reader;
mod loaded;
mod pages;
mod read_ahead;
mod live;
mod postponed;
pub mod receiver;

#[cfg(test)]
mod tests;

pub use backlog::Backlog;
pub use generations::first_waiting_partition;
pub use holdfast_node_order::Unread;
pub use live::{Arrival, LiveOrder, LiveRecord, Source};
pub use read_ahead::ReadAhead;
pub use reader::{BacklogReader, Merge, Offered, Stop};
pub use scan::turn_records;

/// Milliseconds for which a message waits for an earlier one. Group times have to agree as closely.
pub const WAIT_MAX: u64 = 3_000;
