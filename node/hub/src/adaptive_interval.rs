//! The length of the commit interval while `storage.commit_interval` is unset.
//!
//! The *demand* is the share of the time for which hub, log writer and link would be busy if each message had a write of its own.
//! Their actual share says too little, because a longer interval lowers it. The length grows with the square root of the demand.
//! Larger writes raise the demand at most in proportion, so the length settles and does not oscillate.

use std::time::Duration;

/// Time over which the demand is measured.
const PERIOD: Duration = Duration::from_millis(100);
/// Time constant with which the length follows the demand. One slow sync then changes little.
const SMOOTHING: Duration = Duration::from_millis(400);
/// Demand up to which no message waits.
const DEMAND_LOW: f64 = 0.3;
/// Demand from which on the interval has its full length.
const DEMAND_HIGH: f64 = 36.0;
/// A shorter wait costs a wake-up and collects next to nothing.
const LENGTH_MIN: Duration = Duration::from_micros(200);

/// The work of a node in the current period.
#[derive(Debug, Default)]
pub(crate) struct CommitWork {
    /// Time of hub and log writer. It includes waits for the disk and for a core, so a slow disk or a full machine counts as load.
    pub(crate) busy: Duration,
    /// Records of this node's clients.
    pub(crate) published: u64,
    /// Times that these were proposed.
    pub(crate) releases: u64,
    /// Records that the replicas of this node have applied.
    pub(crate) applied: u64,
    /// Writes of the log.
    pub(crate) writes: u64,
}

impl CommitWork {
    fn records_per_round(&self) -> f64 {
        // A node may have clients and no replicas, or replicas and no clients.
        let records = self.published.max(self.applied);
        let rounds = self.releases.max(self.writes).max(1);
        records as f64 / rounds as f64
    }
}

/// Follows the load of one node. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct AdaptiveInterval {
    length_max: Duration,
    /// The length as a part of `length_max`, from 0 to 1.
    fraction: f64,
    period_began_at: Duration,
    /// The busy time of the link when the period began.
    link_before: Duration,
}

impl AdaptiveInterval {
    pub(crate) fn new(length_max: Duration) -> Self {
        Self { length_max, ..Self::default() }
    }

    pub(crate) fn is_near_full_length(&self) -> bool {
        self.fraction >= 0.75
    }

    pub(crate) fn is_period_over(&self, now: Duration) -> bool {
        now >= self.period_began_at + PERIOD
    }

    /// Returns the length for the next period. `link` is the busy time of that thread since its start.
    pub(crate) fn end_period(&mut self, now: Duration, work: &CommitWork, link: Duration) -> Duration {
        let period = now - std::mem::replace(&mut self.period_began_at, now);
        let link = link.saturating_sub(std::mem::replace(&mut self.link_before, link));
        let demand = (work.busy + link).div_duration_f64(period) * work.records_per_round();
        let target = (demand.sqrt() - DEMAND_LOW.sqrt()) / (DEMAND_HIGH.sqrt() - DEMAND_LOW.sqrt());
        let weight = period.div_duration_f64(SMOOTHING).min(1.0);
        self.fraction += (target.clamp(0.0, 1.0) - self.fraction) * weight;
        let length = self.length_max.mul_f64(self.fraction);
        if length < LENGTH_MIN { Duration::ZERO } else { length }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lengths in ms during five seconds in which a write takes `write_ms`, and 10 microseconds more for each record.
    fn lengths(interval: &mut AdaptiveInterval, rate: u64, write_ms: f64) -> Vec<f64> {
        let records = rate / 10;
        let mut length_ms = interval.fraction * 8.0;
        let period = |_| {
            let writes = records.min((100.0 / write_ms.max(length_ms)) as u64);
            let busy = Duration::from_secs_f64(writes as f64 * write_ms / 1e3 + records as f64 / 1e5);
            let work = CommitWork { busy, applied: records, writes, ..CommitWork::default() };
            let now = interval.period_began_at + PERIOD;
            length_ms = interval.end_period(now, &work, Duration::ZERO).as_secs_f64() * 1e3;
            length_ms
        };
        (0..50).map(period).collect()
    }

    fn single_node() -> AdaptiveInterval {
        AdaptiveInterval::new(Duration::from_millis(8))
    }

    #[test]
    fn the_length_grows_with_the_rate_and_with_a_slow_disk() {
        let loads = [(0, 0.5), (500, 0.5), (7_000, 0.5), (100_000, 0.5), (7_000, 5.0)];
        let settled = loads.map(|(rate, write_ms)| lengths(&mut single_node(), rate, write_ms)[49]);
        assert_eq!(settled[..2], [0.0, 0.0]);
        assert_eq!(settled.map(f64::round)[2..], [2.0, 8.0, 8.0]);
    }

    #[test]
    fn a_steady_load_is_approached_from_one_side_and_both_sides_meet() {
        for rate in [100, 1_000, 2_000, 7_000, 20_000] {
            let mut interval = single_node();
            let rising = lengths(&mut interval, rate, 0.5);
            lengths(&mut interval, 1_000_000, 0.5);
            let falling = lengths(&mut interval, rate, 0.5);
            assert!(rising.is_sorted(), "{rising:?}");
            assert!(falling.iter().rev().is_sorted(), "{falling:?}");
            assert!(falling[49] - rising[49] < 0.3, "{rising:?} {falling:?}");
        }
    }
}
