//! Series about delayed messages.

use std::time::Duration;

use metrics::{counter, gauge};

/// Sets what waits in the partitions that this node leads, and for how long the first message has been due.
pub fn set_waiting(messages: u64, bytes: u64, overdue: Duration) {
    gauge!("holdfast_delayed_messages").set(messages as f64);
    gauge!("holdfast_delayed_bytes").set(bytes as f64);
    gauge!("holdfast_delayed_overdue_seconds").set(overdue);
}

/// Counts messages that no longer wait. `outcome` is `published`, `forbidden` or `cancelled`.
pub fn count_finished(outcome: &'static str, messages: u64) {
    counter!("holdfast_delayed_finished_total", "outcome" => outcome).increment(messages);
}
