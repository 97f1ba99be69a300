//! The rule of all loops that read the log: each round advances, or fails.
//!
//! The log keeps it for a single read. A loop that also jumps by an index, or by the answer of another node, checks its rounds.

use holdfast_log::{Index, ReadError};
use holdfast_node_base::routing::Partition;

/// Checks that a round that began at the offset `from` has ended behind it.
///
/// # Errors
/// [`ReadError::Damaged`], as for an entry under repair: only this request fails or waits, and the thread serves the others.
pub(crate) fn check_advance(partition: Partition, from: u64, next: u64) -> Result<(), ReadError> {
    if next > from {
        return Ok(());
    }
    tracing::warn!(%partition, from, next, "a read of the log does not advance");
    let detail = format!("a read does not get past offset {from}");
    Err(ReadError::Damaged { group: partition.group(), index: Index::new(0), detail })
}
