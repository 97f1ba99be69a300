//! How fast the messages grow that retention may not delete.

use std::collections::VecDeque;

use holdfast_node_base::housekeeping;
use holdfast_node_channel::cleaning::RetentionReport;

/// Time between two samples, at least, ms.
const INTERVAL_MIN: u64 = 5_000;
/// Time after which a size that has not changed is a sample too, ms. The estimates can be a minute old.
const UNCHANGED_MAX: u64 = 120_000;
/// Time that the samples cover at least before they tell a rate, and at most, ms.
const WINDOW_MIN: u64 = 20_000;
const WINDOW_MAX: u64 = 3_600_000;

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// Group time, ms.
    time: u64,
    bytes: u64,
    /// The size of the logs. It is exact and current, which `bytes` is not.
    log_bytes: u64,
}

/// The held bytes of the cluster since they were lowest.
#[derive(Debug, Default)]
pub(crate) struct HeldBytes(VecDeque<Sample>);

impl HeldBytes {
    /// `now` is group time, ms.
    pub(crate) fn sample(&mut self, now: u64, reports: &[RetentionReport]) {
        let bytes = reports.iter().map(RetentionReport::held_bytes).sum();
        let log_bytes = reports.iter().map(|report| report.log_bytes).sum();
        self.add(Sample { time: now, bytes, log_bytes });
    }

    fn add(&mut self, new: Sample) {
        if let Some(last) = self.0.back() {
            let interval = if last.bytes == new.bytes { UNCHANGED_MAX } else { INTERVAL_MIN };
            if new.time < last.time + housekeeping::period_ms(interval) {
                return;
            }
        }
        // The time before a backlog began says nothing about its rate.
        while self.0.front().is_some_and(|first| {
            first.bytes == 0 || first.bytes >= new.bytes || first.time + WINDOW_MAX < new.time
        }) {
            self.0.pop_front();
        }
        self.0.push_back(new);
    }

    /// The growth in bytes a second. `None`: they do not grow, or it is too early to tell.
    pub(crate) fn growth(&self) -> Option<f64> {
        let first = self.0.front()?;
        let last = self.0.back()?;
        if self.0.len() < 3 || last.time < first.time + housekeeping::period_ms(WINDOW_MIN) {
            return None;
        }
        let middle = &self.0[self.0.len() / 2];
        let rate = |from: &Sample, to: &Sample, of: fn(&Sample) -> u64| {
            of(to).saturating_sub(of(from)) as f64 * 1_000.0 / (to.time - from.time) as f64
        };
        let held = |sample: &Sample| sample.bytes;
        // The first estimate of a new leader is a jump, which only one half has.
        let steady = rate(first, middle, held).min(rate(middle, last, held));
        // An estimate that comes late is a jump too, but then the logs have grown as much.
        let confirmed = rate(first, last, held).min(rate(first, last, |sample| sample.log_bytes));
        (steady > 0.0).then_some(steady.max(confirmed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The growth after a sample each second for ten minutes.
    fn growth(bytes_at: impl Fn(u64) -> u64) -> Option<f64> {
        let mut held = HeldBytes::default();
        (0..600).for_each(|second| {
            held.add(Sample { time: second * 1_000, bytes: bytes_at(second), log_bytes: 0 })
        });
        held.growth()
    }

    #[test]
    fn the_rate_is_that_since_the_backlog_began_and_a_jump_is_no_growth() {
        assert_eq!(growth(|second| second.saturating_sub(500) / 10 * 1_000), Some(100.0));
        assert_eq!(
            growth(|second| 7 + second / 10 * 1_000 + if second > 50 { 1 << 30 } else { 0 }),
            Some(100.0)
        );
        assert_eq!(growth(|second| if second > 50 { 1 << 30 } else { 7 }), None);
        assert_eq!(growth(|second| 1_000 - second), None);
    }

    #[test]
    fn an_estimate_that_comes_late_does_not_hide_the_growth() {
        let mut held = HeldBytes::default();
        for (second, bytes) in [(10, 10_000), (50, 11_000), (60, 60_000)] {
            held.add(Sample { time: second * 1_000, bytes, log_bytes: second * 1_000 });
        }
        assert_eq!(held.growth(), Some(1_000.0));
    }
}
