//! The pace at which a worker checks its timers. A worker without open work does so less often.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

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
    is_resting: Cell<bool>,
    /// Whether the last tick came with work that ended a long rest.
    has_just_woken: Cell<bool>,
    woken: Notify,
}

impl IdleTicks {
    /// The worker has other work.
    pub(crate) fn reset(&self) {
        self.in_a_row.set(0);
        if self.is_resting.take() {
            self.woken.notify_waiters();
        }
    }

    /// Counts a tick. Returns the time for which the worker needs no further one, unless it gets work.
    ///
    /// `next_timer` is `None` if a short timer may be running.
    pub(crate) fn count(&self, next_timer: Option<Duration>) -> Duration {
        self.in_a_row.set(self.in_a_row.get().saturating_add(1));
        let is_idle = self.in_a_row.get() >= IDLE_AFTER_TICKS;
        if is_idle { IDLE_TICK } else { next_timer.unwrap_or(TICK).min(IDLE_TICK) }
    }

    /// Waits for the next tick: for [`TICK`], and for the rest of a longer time unless other work comes.
    pub(crate) async fn sleep(&self, time: Duration) {
        let earliest = Instant::now() + TICK;
        // A single publish is settled soon. A tick in that turn saves the wake-up for a later one.
        let may_tick_early = self.has_just_woken.take();
        if time > TICK || may_tick_early {
            self.is_resting.set(true);
            let has_work = tokio::time::timeout(time.max(TICK), self.woken.notified()).await.is_ok();
            self.is_resting.set(false);
            self.has_just_woken.set(has_work && Instant::now() >= earliest);
        }
        if !may_tick_early && Instant::now() < earliest {
            tokio::time::sleep_until(earliest).await;
        }
    }
}
