//! Series about the process and its files, which other threads than the hub write.

use metrics::counter;

/// Counts unfinished writes that the start has dropped.
pub fn count_torn_writes(writes: u64) {
    counter!("holdfast_log_torn_writes_total").increment(writes);
}
