//! Measures for how long a connection has more data to send than its path takes.

use std::time::{Duration, Instant};

/// Data that waits for less than this is a burst.
const BURST_MAX: Duration = Duration::from_millis(100);
/// A longer pause between two acknowledgements is an outage, and says nothing about the rate of the path.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The saturated time of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Saturation {
    backlog: Option<Backlog>,
    total: Duration,
}

/// A time in which each acknowledgement has found data waiting.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    began_at: Instant,
    seen_at: Instant,
}

impl Saturation {
    /// Notes whether data waits when an acknowledgement arrives.
    pub(super) fn observe(&mut self, now: Instant, has_backlog: bool) {
        let continued = self.backlog.filter(|backlog| now < backlog.seen_at + PAUSE_MAX);
        if let Some(backlog) = continued.filter(|_| has_backlog) {
            self.total += now.saturating_duration_since(backlog.seen_at.max(backlog.began_at + BURST_MAX));
        }
        let began_at = continued.map_or(now, |backlog| backlog.began_at);
        self.backlog = has_backlog.then_some(Backlog { began_at, seen_at: now });
    }

    pub(super) fn total(&self) -> Duration {
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total_millis(observations: impl IntoIterator<Item = (u64, bool)>) -> u128 {
        let start = Instant::now();
        let mut saturation = Saturation::default();
        for (millis, has_backlog) in observations {
            saturation.observe(start + Duration::from_millis(millis), has_backlog);
        }
        saturation.total().as_millis()
    }

    #[test]
    fn a_lasting_backlog_counts_and_bursts_and_outages_do_not() {
        assert_eq!(total_millis((0..=100).map(|step| (10 * step, true))), 900);
        assert_eq!(total_millis((0..=100).map(|step| (10 * step, step % 8 != 0))), 0);
        assert_eq!(total_millis([(0, true), (5_000, true), (5_010, true)]), 0);
    }
}
