//! The newest committed entries of each partition that this worker received. Sessions that lag a little read them from
//! here instead of the disk.
//!
//! The tail of a partition that is not local has only the records that matched the interest of this node at their time. So
//! it serves a reader only from the offset on at which the feed had the reader's filters.

pub mod read_partitions;
mod search;
mod tails;
mod index;
mod tail;
pub mod origin;

pub use holdfast_node_sieve::FilterKey;
pub use search::TailSearch;
pub use tails::{TailRead, Tails};
