//! Topics, records, routing, limits, metrics and the clock. A module belongs here only if three crates need it.

pub mod logged_message;
pub mod routing;
pub mod share_shard;
pub mod clock;
pub mod fault;
pub mod error_chain;
pub mod housekeeping;
pub mod networks;
pub mod offsets;
pub mod message_end;
pub mod refused_3x;
pub mod strategy;
pub mod threads;
pub mod limits;
pub mod units;
pub mod events;
pub mod characters;
pub mod message;
pub mod metrics;
pub mod topic;
pub mod feature;

pub use holdfast_cluster::files::{pem, text};
pub use holdfast_cluster::names;
pub use holdfast_cluster::time as cluster_time;
