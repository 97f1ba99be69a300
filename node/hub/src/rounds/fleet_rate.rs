//! The *fleet rate* of the cluster: records a second from clients that are not quick, and so lose nothing by a commit interval.
//!
//! It says how many records a round collects. Each node measures its own rate, and reports it with its status.

use std::time::Duration;

/// Time over which the records are counted.
const PERIOD: Duration = Duration::from_millis(100);
/// Time constant with which the rate follows them. The first messages of a few quick clients then change little.
const SMOOTHING: Duration = Duration::from_millis(400);

/// The rate of one node, and the sum of the others. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct FleetRate {
    period_began_at: Duration,
    /// Records of the current period.
    records: u64,
    local: f64,
    peers: u64,
}

impl FleetRate {
    pub(crate) fn count(&mut self, records: u64) {
        self.records += records;
    }

    /// Ends the period if it is over. `peers` returns the sum of the rates of the other nodes.
    pub(crate) fn update(&mut self, now: Duration, peers: impl FnOnce() -> u64) {
        let period = now.saturating_sub(self.period_began_at);
        if period < PERIOD {
            return;
        }
        let measured = std::mem::take(&mut self.records) as f64 / period.as_secs_f64();
        self.local += (measured - self.local) * period.div_duration_f64(SMOOTHING).min(1.0);
        self.peers = peers();
        self.period_began_at = now;
    }

    /// Records a second of this node.
    pub(crate) fn local(&self) -> u64 {
        self.local as u64
    }

    /// Records a second of all nodes.
    pub(crate) fn of_cluster(&self) -> u64 {
        self.local().saturating_add(self.peers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_rises_and_falls_within_seconds_and_includes_the_other_nodes() {
        let mut rate = FleetRate::default();
        let mut run = |periods: std::ops::RangeInclusive<u32>, records, peers| {
            for period in periods {
                rate.count(records);
                rate.update(period * PERIOD, || peers);
            }
            (rate.local(), rate.of_cluster())
        };
        assert_eq!(run(1..=1, 100, 0), (250, 250));
        assert_eq!(run(2..=30, 100, 2_000), (999, 2_999));
        assert_eq!(run(31..=60, 0, 0), (0, 0));
    }
}
