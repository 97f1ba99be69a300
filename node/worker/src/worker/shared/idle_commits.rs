//! When the windows of shared subscriptions without messages follow their partitions. An old window holds up retention.
//!
//! They take turns, at a pace that follows the growth of the log and not their number.

use std::collections::BTreeMap;

use holdfast_node_base::housekeeping;

/// Time between two rounds. Unit: ms.
const INTERVAL: u64 = 5_000;
/// Shared subscriptions of one round at least.
const ROUND_MIN: u64 = 64;
/// A round has one more for each so many bytes that the log has grown. A commit writes about a fiftieth of that.
const BYTES_PER_COMMIT: u64 = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct IdleCommits {
    /// Monotonic time of the last round, ms, and the value of `Tails::passed_bytes` then.
    began_at: u64,
    passed_bytes: u64,
    /// Turns that are left of this round.
    left: u64,
    /// Number of the shared subscription whose turn it was last.
    last: u64,
}

impl IdleCommits {
    /// Begins a round over some of so many shared subscriptions, if it is due. Returns whether it was.
    pub(super) fn begin_if_due(&mut self, now: u64, passed_bytes: u64, shares: usize) -> bool {
        if now < self.began_at + housekeeping::period_ms(INTERVAL) {
            return false;
        }
        let grown = passed_bytes - std::mem::replace(&mut self.passed_bytes, passed_bytes);
        self.began_at = now;
        self.left = (ROUND_MIN + grown / BYTES_PER_COMMIT).min(shares as u64);
        true
    }

    pub(super) fn has_more(&self) -> bool {
        self.left > 0
    }

    /// The index of the next shared subscription of this round. `numbers` has the indices by number.
    pub(super) fn next(&mut self, numbers: &BTreeMap<u64, usize>) -> Option<usize> {
        self.left = self.left.checked_sub(1)?;
        let (number, at) = numbers.range(self.last + 1..).next().or_else(|| numbers.first_key_value())?;
        self.last = *number;
        Some(*at)
    }
}
