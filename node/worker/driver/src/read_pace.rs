//! Under the load of a fleet, a worker looks at its sockets in steps, and is not woken for each packet.
//!
//! One step ends just before the hub's next round, so a publish loses no time by it. Other packets wait for one step at most.

use std::time::Duration;

/// The longest time between two looks at the sockets.
const STEP: Duration = Duration::from_millis(4);
/// Time before a round in which the worker wakes, reads, and hands the publishes over.
const LEAD: Duration = Duration::from_micros(500);

/// The steps of one worker. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct ReadPace {
    polled_at: Duration,
    has_bulk: bool,
}

impl ReadPace {
    /// The worker has looked at its sockets.
    pub(crate) fn polled(&mut self, now: Duration) {
        *self = Self { polled_at: now, has_bulk: false };
    }

    /// A socket moves so much that its buffer would limit it during a pause.
    pub(crate) fn note_bulk(&mut self) {
        self.has_bulk = true;
    }

    /// The time for which the sockets stay unread. `round_at` is `None` without the load of a fleet.
    pub(crate) fn pause(&self, now: Duration, round_at: Option<Duration>) -> Duration {
        let Some(round_at) = round_at.filter(|_| !self.has_bulk) else { return Duration::ZERO };
        let step_ends_at = self.polled_at + STEP;
        let before_round = round_at.saturating_sub(LEAD);
        let has_read_for_round = self.polled_at >= before_round;
        let until = if has_read_for_round { step_ends_at } else { step_ends_at.min(before_round) };
        until.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn pause_after(polled_at: Duration, round_at: Option<Duration>) -> Duration {
        ReadPace { polled_at, has_bulk: false }.pause(polled_at, round_at)
    }

    #[test]
    fn a_pause_ends_before_the_next_round_and_never_exceeds_a_step() {
        let pauses = [100, 114, 116, 500].map(|at| pause_after(at * MS, Some(116 * MS)));
        assert_eq!(pauses, [STEP, 2 * MS - LEAD, STEP, STEP]);
    }

    #[test]
    fn there_is_no_pause_without_a_fleet_after_a_long_turn_or_beside_a_bulk_transfer() {
        assert_eq!(pause_after(100 * MS, None), Duration::ZERO);
        let mut pace = ReadPace::default();
        pace.polled(100 * MS);
        assert_eq!(pace.pause(105 * MS, Some(116 * MS)), Duration::ZERO);
        pace.note_bulk();
        assert_eq!(pace.pause(100 * MS, Some(116 * MS)), Duration::ZERO);
    }
}
