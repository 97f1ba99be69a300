//! Load averages as in mosquitto: counts per minute, averaged over 1, 5 and 15 minutes.

use std::time::Duration;

use holdfast_node_base::metrics::{COUNTS, Counts};

/// Last topic level and length in seconds of each period.
pub(super) const PERIODS: [(&str, f64); 3] = [("1min", 60.0), ("5min", 300.0), ("15min", 900.0)];

/// Exponential moving averages of every count.
#[derive(Debug)]
pub(super) struct LoadAverages {
    sampled_at: Duration,
    counts: Counts,
    per_minute: [[f64; PERIODS.len()]; COUNTS],
}

impl LoadAverages {
    /// Starts with averages of zero.
    pub(super) fn new(now: Duration) -> Self {
        Self { sampled_at: now, counts: Counts::default(), per_minute: Default::default() }
    }

    /// Updates the averages with the current counts.
    pub(super) fn sample(&mut self, counts: &Counts, now: Duration) {
        let seconds = now.saturating_sub(self.sampled_at).as_secs_f64();
        if seconds <= 0.0 {
            return;
        }
        let keep = PERIODS.map(|(_, period)| (-seconds / period).exp());
        for ((averages, count), before) in self.per_minute.iter_mut().zip(counts).zip(&self.counts) {
            let rate = count.saturating_sub(*before) as f64 * 60.0 / seconds;
            for (average, keep) in averages.iter_mut().zip(keep) {
                *average = rate + keep * (*average - rate);
            }
        }
        (self.sampled_at, self.counts) = (now, *counts);
    }

    /// The averages in hundredths: all periods of the first count, then those of the next.
    pub(super) fn hundredths(&self) -> Vec<u64> {
        // Rates are far below 2^53, and the conversion saturates.
        self.per_minute.iter().flatten().map(|average| (average * 100.0).round() as u64).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_load_is_reached_and_forgotten_as_the_period_says() {
        let mut loads = LoadAverages::new(Duration::ZERO);
        let mut counts = Counts::default();
        for second in 1..=60 {
            counts[0] += 2;
            loads.sample(&counts, Duration::from_secs(second));
        }
        // After one period 1 - 1/e of 120 a minute.
        assert_eq!(loads.hundredths()[..3], [7_585, 2_175, 774]);
        loads.sample(&counts, Duration::from_secs(60));
        loads.sample(&counts, Duration::from_secs(120));
        assert_eq!(loads.hundredths()[..4], [2_791, 1_781, 724, 0]);
    }
}
