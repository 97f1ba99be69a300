//! The pace at which a worker checks its timers. A worker without open work does so less often.

use std::time::Duration;

/// Interval between two ticks.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// The same for an idle worker, whose remaining timers count in seconds.
const IDLE_TICK: Duration = Duration::from_millis(500);
/// Ticks in a row without other work, after which a worker is idle. Its short timers have run out by then.
const IDLE_AFTER_TICKS: u32 = 20;
/// With more connections, the walks over them need each tick for their steps.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 1_024;

/// The time of the next tick. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Ticks {
    last_at: Duration,
    /// Time from the last tick to the next one, unless work comes. It is at least [`TICK`].
    rest: Duration,
    /// Ticks since the last work.
    in_a_row: u32,
    /// Whether the work since the last tick has ended a long rest.
    has_ended_rest: bool,
    /// Whether the next work gets a tick at once. A single publish is settled soon, and a tick in that turn saves a wake-up.
    may_tick_early: bool,
}

impl Ticks {
    pub(crate) fn note_work(&mut self, now: Duration) {
        if std::mem::take(&mut self.in_a_row) > 0 {
            let was_resting = self.rest > TICK || self.may_tick_early;
            self.has_ended_rest = was_resting && now >= self.last_at + TICK;
        }
    }

    pub(crate) fn due_at(&self) -> Duration {
        match (self.in_a_row == 0, self.may_tick_early) {
            (false, _) => self.last_at + self.rest,
            (true, false) => self.last_at + TICK,
            (true, true) => self.last_at,
        }
    }

    /// Counts a tick. `next_timer` is the time until the worker needs another, and `may_rest` whether it can leave any out.
    pub(crate) fn count(&mut self, now: Duration, next_timer: Duration, may_rest: bool) {
        self.last_at = now;
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.may_tick_early = std::mem::take(&mut self.has_ended_rest);
        let is_idle = self.in_a_row >= IDLE_AFTER_TICKS;
        let rest = if is_idle { IDLE_TICK } else { next_timer.clamp(TICK, IDLE_TICK) };
        self.rest = if may_rest { rest } else { TICK };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_busy_worker_ticks_at_the_short_interval_and_an_idle_one_at_the_long() {
        let mut ticks = Ticks::default();
        let mut tick = |has_work: bool| {
            let now = ticks.due_at();
            ticks.count(now, TICK, true);
            if has_work {
                ticks.note_work(now + MS);
            }
            ticks.due_at() - now
        };
        assert!((0..100).all(|_| tick(true) == TICK));
        assert_eq!((0..100).position(|_| tick(false) == IDLE_TICK), Some(IDLE_AFTER_TICKS as usize - 1));
        assert_eq!(tick(true), TICK);
    }

    #[test]
    fn a_single_publish_and_its_result_each_get_a_tick_in_their_turn() {
        let mut ticks = Ticks::default();
        ticks.count(1_000 * MS, IDLE_TICK, true);
        let are_due = [1_200, 1_201, 1_202].map(|at| {
            ticks.note_work(at * MS);
            let is_due = ticks.due_at() <= at * MS;
            if is_due {
                ticks.count(at * MS, TICK, true);
            }
            is_due
        });
        assert_eq!(are_due, [true, true, false]);
    }
}
