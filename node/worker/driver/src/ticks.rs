//! The pace at which a worker checks its timers. An idle worker does so less often.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;

/// Interval between two ticks.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// The same for an idle worker, whose remaining timers count in seconds.
const IDLE_TICK: Duration = Duration::from_millis(500);
/// Ticks in a row without other work, after which a worker is idle. Its short timers have run out by then.
const IDLE_AFTER_TICKS: u32 = 20;
/// With more connections, the walks over them need each tick for their steps.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 1_024;

/// Notices that a worker has nothing to do but ticks.
#[derive(Default)]
pub(crate) struct IdleTicks {
    in_a_row: Cell<u32>,
    woken: Notify,
}

impl IdleTicks {
    /// The worker has other work.
    pub(crate) fn reset(&self) {
        if self.in_a_row.take() >= IDLE_AFTER_TICKS {
            self.woken.notify_waiters();
        }
    }

    /// Counts a tick. Returns whether the worker is idle.
    pub(crate) fn count(&self) -> bool {
        self.in_a_row.set(self.in_a_row.get().saturating_add(1));
        self.in_a_row.get() >= IDLE_AFTER_TICKS
    }

    /// Waits for the next tick of an idle worker, or for other work.
    pub(crate) async fn sleep(&self) {
        // Both ends are followed by a tick.
        let _ = tokio::time::timeout(IDLE_TICK, self.woken.notified()).await;
    }
}
