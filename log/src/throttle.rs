//! Budgets of bytes per tick, and the throttle of reads for followers that catch up.
//!
//! Old entries are read from disk in the engine's turn, which delays all groups. All groups with a history
//! share one budget per tick for these reads. A group that finds it spent reads again after the next tick.
//! The budget is at least 1.5 times the bytes that this node has just written. The node leads only a part of
//! those, so a follower catches up under any load. A node that writes almost nothing has a large budget.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use raft::GetEntriesContext;

use crate::config::Config;
use crate::id::GroupId;

/// A node that writes fewer bytes per tick counts as idle.
const QUIET_BYTES: u64 = 4 * 1024;

/// Bytes that may be spent until the next tick. One operation may exceed the budget; the next ticks make up
/// for it.
#[derive(Default)]
pub(crate) struct Budget {
    left: i64,
}

impl Budget {
    pub(crate) fn tick(&mut self, bytes_per_tick: u64) {
        let bytes = i64::try_from(bytes_per_tick).unwrap_or(i64::MAX);
        self.left = self.left.saturating_add(bytes).min(bytes);
    }

    /// Whether bytes are left.
    pub(crate) fn remains(&self) -> bool {
        self.left > 0
    }

    pub(crate) fn spend(&mut self, bytes: u64) {
        self.left = self.left.saturating_sub(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}

/// Bytes that transfers may send in a tick, after this node wrote `written` bytes to its log in the last one. Each of these
/// counts twice, because it is also received or sent. Half of `bytes_max` always remains.
pub(crate) fn transfer_bytes(bytes_max: u64, written: u64) -> u64 {
    bytes_max - written.saturating_mul(2).min(bytes_max / 2)
}

/// Budget for reads of old entries, and the reads that were deferred. The mutex is there because Raft reads
/// through a shared reference, always on the thread of the engine.
#[derive(Default)]
pub(crate) struct ReadThrottle(Mutex<State>);

#[derive(Default)]
struct State {
    budget: Budget,
    deferred: VecDeque<(GroupId, GetEntriesContext)>,
}

impl ReadThrottle {
    /// Whether old entries may be read now.
    pub(crate) fn may_read(&self) -> bool {
        self.state().budget.remains()
    }

    pub(crate) fn spend(&self, bytes: u64) {
        self.state().budget.spend(bytes);
    }

    /// Remembers a read for which no budget was left.
    pub(crate) fn defer(&self, group: GroupId, context: GetEntriesContext) {
        let deferred = &mut self.state().deferred;
        // One per group is enough: Raft reads again for the other followers when it has something to send.
        if deferred.iter().all(|(other, _)| *other != group) {
            deferred.push_back((group, context));
        }
    }

    /// Begins a tick. `written` are the bytes that this node wrote in the last one. Returns the deferred
    /// reads, which may be tried again.
    pub(crate) fn tick(&self, config: &Config, written: u64) -> VecDeque<(GroupId, GetEntriesContext)> {
        let mut state = self.state();
        state.budget.tick(match written {
            ..QUIET_BYTES => config.bulk_bytes_per_tick,
            _ => config.catch_up_bytes_per_tick.max(written.saturating_add(written / 2)),
        });
        std::mem::take(&mut state.deferred)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic inside")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_leave_up_to_half_of_their_rate_to_new_entries() {
        let bytes = [0, 100, 250, u64::MAX].map(|written| transfer_bytes(1_000, written));
        assert_eq!((bytes, transfer_bytes(1, 9)), ([1_000, 800, 500, 500], 1));
    }
}
