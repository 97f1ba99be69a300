//! Decides from the backlog of a node's replicas whether the node is catching up, and estimates the remaining time.

use std::collections::VecDeque;
use std::time::Duration;

use metrics::gauge;

/// Backlog from which on a node that waits to serve is catching up.
const WAITING_BYTES_MIN: u64 = 1 << 20;
/// The same for any other node. It is higher, because a busy cluster always has entries on their way.
const BEHIND_BYTES_MIN: u64 = 8 << 20;
/// Backlog below which a node has caught up.
const CAUGHT_UP_BYTES: u64 = 256 << 10;
/// Age of the oldest sample that the estimate uses.
const WINDOW: Duration = Duration::from_secs(20);
/// Time for which the backlog must have shrunk before there is an estimate.
const SHRINKING_MIN: Duration = Duration::from_secs(2);

/// Progress of a node that is catching up. The node sends it with its status.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CatchUpReport {
    /// Committed bytes that its replicas lack.
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    /// Highest value of `bytes` since it began.
    #[prost(uint64, tag = "2")]
    pub bytes_max: u64,
    /// Estimate of the remaining time. `None`: the backlog does not shrink, or has not been watched for long enough.
    #[prost(uint64, optional, tag = "3")]
    pub left_seconds: Option<u64>,
    /// Time since it began.
    #[prost(uint64, tag = "4")]
    pub elapsed_seconds: u64,
    /// The node serves no clients until it has caught up.
    #[prost(bool, tag = "5")]
    pub delays_serving: bool,
}

/// Follows the backlog of this node's replicas.
#[derive(Debug, Default)]
pub struct CatchUpMeter {
    /// Monotonic time at which the node began to catch up.
    began: Duration,
    /// The samples within [`WINDOW`], the oldest first.
    samples: VecDeque<Backlog>,
    report: Option<CatchUpReport>,
}

#[derive(Clone, Copy, Debug)]
struct Backlog {
    at: Duration,
    bytes: u64,
}

impl CatchUpMeter {
    /// Notes the bytes that the replicas lack. `now` is monotonic.
    pub fn sample(&mut self, now: Duration, bytes: u64, waits_to_serve: bool) {
        let bytes_min = match self.report {
            Some(_) => CAUGHT_UP_BYTES,
            None if waits_to_serve => WAITING_BYTES_MIN,
            None => BEHIND_BYTES_MIN,
        };
        if bytes < bytes_min {
            *self = Self::default();
            return;
        }
        if self.report.is_none() {
            self.began = now;
        }
        let latest = Backlog { at: now, bytes };
        self.samples.retain(|sample| sample.at + WINDOW >= now);
        self.samples.push_back(latest);
        self.report = Some(CatchUpReport {
            bytes,
            bytes_max: self.report.map_or(0, |report| report.bytes_max).max(bytes),
            left_seconds: self.left_seconds(latest),
            elapsed_seconds: now.saturating_sub(self.began).as_secs(),
            delays_serving: waits_to_serve,
        });
    }

    /// The progress as of the last sample. `None`: the node is not catching up.
    pub fn report(&self) -> Option<CatchUpReport> {
        self.report
    }

    /// Sets the gauges.
    pub fn publish(&self) {
        let bytes = self.report.map_or(0, |report| report.bytes);
        let left_seconds = self.report.map_or(Some(0), |report| report.left_seconds);
        gauge!("holdfast_catch_up_bytes").set(bytes as f64);
        gauge!("holdfast_catch_up_left_seconds").set(left_seconds.map_or(f64::NAN, |left| left as f64));
    }

    /// Extrapolates the net decline, so new messages count against it.
    fn left_seconds(&self, latest: Backlog) -> Option<u64> {
        // The first samples may lack the groups of a leader that has not reported yet, so the decline begins at the peak.
        let peak = self.samples.iter().max_by_key(|sample| sample.bytes)?;
        let elapsed = latest.at.saturating_sub(peak.at);
        if elapsed < SHRINKING_MIN {
            return None;
        }
        let bytes_per_second = (peak.bytes - latest.bytes) as f64 / elapsed.as_secs_f64();
        Some((latest.bytes as f64 / bytes_per_second).ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The report after one sample a second, each in MiB.
    fn after(backlogs: impl IntoIterator<Item = u64>, waits_to_serve: bool) -> Option<CatchUpReport> {
        let mut meter = CatchUpMeter::default();
        for (second, backlog) in (100..).zip(backlogs) {
            meter.sample(Duration::from_secs(second), backlog * MIB, waits_to_serve);
        }
        meter.report()
    }

    fn left_seconds(backlogs: impl IntoIterator<Item = u64>) -> Option<u64> {
        after(backlogs, true).expect("it is catching up").left_seconds
    }

    #[test]
    fn a_serving_node_catches_up_only_from_a_large_backlog_on_and_until_it_is_gone() {
        assert_eq!(after([7, 7, 7], false), None);
        assert!(after([1], true).is_some_and(|report| report.delays_serving));
        let report = after([7, 8, 9, 1], false).expect("it has not caught up");
        assert_eq!((report.bytes, report.bytes_max, report.elapsed_seconds), (MIB, 9 * MIB, 2));
        assert_eq!(after([9, 0, 7], false), None);
        assert_eq!(after([90, 0, 9], false).map(|report| report.bytes_max), Some(9 * MIB));
    }

    #[test]
    fn the_time_follows_the_recent_decline_of_the_backlog() {
        assert_eq!(left_seconds([100, 90]), None);
        assert_eq!(left_seconds([100, 90, 80]), Some(8));
        assert_eq!(left_seconds([40, 100, 90, 80]), Some(8), "a leader has reported late");
        assert_eq!(left_seconds([900, 500].into_iter().chain((70..100).rev())), Some(70));
    }

    #[test]
    fn a_backlog_that_grows_or_stands_still_has_no_time() {
        assert_eq!(left_seconds(10..40), None);
        assert_eq!(left_seconds([100, 90].into_iter().chain([80; 21])), None);
    }
}
