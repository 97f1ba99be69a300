//! The times of this node's syncs. A node whose disk is much slower than the others leads nothing, so that majorities
//! of other nodes acknowledge.

use std::time::Duration;

/// Median above which a disk may be slow.
const SLOW_MIN: Duration = Duration::from_millis(100);
/// Factor by which a slow disk exceeds the median of the other nodes.
const SLOW_FACTOR: u32 = 10;
/// Time for which a disk has to be slow before its node gives its leaders away.
const SLOW_FOR: Duration = Duration::from_secs(30);
/// Time for which it has to be good before the node leads again.
const GOOD_FOR: Duration = Duration::from_secs(600);
/// Time after a stalled write for which the node leads nothing.
const SLOW_AFTER_STALL: Duration = Duration::from_secs(30);
/// Syncs of which the median is taken, at most.
const SAMPLES_MAX: usize = 64;

/// The sync times of one node.
#[derive(Debug, Default)]
pub(crate) struct SyncTimes {
    /// Times since the last check.
    samples: Vec<Duration>,
    /// Median of the last check that had samples.
    median: Option<Duration>,
    is_slow: bool,
    /// Last moment of a recent stall.
    stalled_at: Option<Duration>,
    /// Time since which all checks have contradicted `is_slow`.
    differs_since: Option<Duration>,
}

/// The other nodes.
#[derive(Debug)]
pub(crate) struct OtherDisks {
    /// Their median sync times.
    pub(crate) medians: Vec<Duration>,
    pub(crate) first_slow: FirstSlow,
}

/// The lowest other node that counts as slow, compared with this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstSlow {
    /// No other node is slow.
    None,
    /// Its number is lower, so this node does not count as slow.
    Lower,
    /// Its number is higher.
    Higher,
}

impl SyncTimes {
    /// Notes the time of a sync.
    pub(crate) fn record(&mut self, time: Duration) {
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(time);
        }
    }

    /// Median of the recent syncs.
    pub(crate) fn median(&self) -> Option<Duration> {
        self.median
    }

    /// Whether this node should lead nothing.
    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow || self.stalled_at.is_some()
    }

    /// A write is stalled now. Returns whether that is news.
    pub(crate) fn note_stall(&mut self, now: Duration) -> bool {
        self.stalled_at.replace(now).is_none()
    }

    /// Compares the syncs since the last check with those of the others. Only one node counts as slow at a time.
    pub(crate) fn check(&mut self, now: Duration, mut others: OtherDisks) {
        self.stalled_at.take_if(|at| {
            now >= *at + SLOW_AFTER_STALL || now > *at && others.first_slow == FirstSlow::Lower
        });
        let is_measured = !self.samples.is_empty();
        self.median = median(&mut self.samples).or(self.median);
        self.samples.clear();
        let limit = median(&mut others.medians).map(|usual| SLOW_MIN.max(usual * SLOW_FACTOR));
        let is_slow = limit.is_some() && self.median > limit;
        if is_slow == self.is_slow {
            self.differs_since = None;
        } else if now >= *self.differs_since.get_or_insert(now) + if is_slow { SLOW_FOR } else { GOOD_FOR }
            && (!is_slow || is_measured && others.first_slow == FirstSlow::None)
        {
            (self.is_slow, self.differs_since) = (is_slow, None);
            if is_slow {
                tracing::warn!(median = ?self.median, "the disk is slow: this node transfers leadership to other nodes");
            }
        }
        self.is_slow &= others.first_slow != FirstSlow::Lower;
    }
}

fn median(times: &mut [Duration]) -> Option<Duration> {
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs these seconds with syncs of `own` ms here and of `usual` ms elsewhere. Returns whether the disk is slow then.
    fn run(
        times: &mut SyncTimes,
        seconds: std::ops::Range<u64>,
        (own, usual): (u64, u64),
        first_slow: FirstSlow,
    ) -> bool {
        for second in seconds {
            times.record(Duration::from_millis(own));
            let others = OtherDisks { medians: vec![Duration::from_millis(usual); 4], first_slow };
            times.check(Duration::from_secs(second), others);
        }
        times.is_slow()
    }

    #[test]
    fn a_disk_is_slow_after_thirty_seconds_and_good_after_ten_minutes() {
        let mut times = SyncTimes::default();
        assert!(
            !run(&mut times, 0..100, (90, 1), FirstSlow::None)
                && !run(&mut times, 100..200, (500, 60), FirstSlow::None)
        );
        assert!(
            !run(&mut times, 200..230, (500, 2), FirstSlow::None)
                && run(&mut times, 230..231, (500, 2), FirstSlow::None)
        );
        assert!(
            run(&mut times, 231..831, (2, 2), FirstSlow::None)
                && !run(&mut times, 831..832, (2, 2), FirstSlow::None)
        );
    }

    #[test]
    fn one_slow_sync_of_an_idle_node_does_not_count() {
        let mut times = SyncTimes::default();
        run(&mut times, 0..1, (500, 2), FirstSlow::None);
        for second in 1..100 {
            let others = OtherDisks { medians: vec![Duration::from_millis(2)], first_slow: FirstSlow::None };
            times.check(Duration::from_secs(second), others);
        }
        assert!(!times.is_slow() && !run(&mut times, 100..101, (2, 2), FirstSlow::None));
    }

    #[test]
    fn only_one_disk_counts_as_slow_at_a_time() {
        let mut times = SyncTimes::default();
        assert!(
            !run(&mut times, 0..100, (500, 2), FirstSlow::Higher)
                && run(&mut times, 100..101, (500, 2), FirstSlow::None)
        );
        assert!(
            run(&mut times, 101..102, (500, 2), FirstSlow::Higher)
                && !run(&mut times, 102..103, (500, 2), FirstSlow::Lower)
        );
    }

    #[test]
    fn a_node_leads_nothing_for_30_seconds_after_a_stall_unless_a_lower_one_is_slow_too() {
        let mut times = SyncTimes::default();
        times.note_stall(Duration::ZERO);
        assert!(
            run(&mut times, 0..30, (2, 2), FirstSlow::Higher)
                && !run(&mut times, 30..31, (2, 2), FirstSlow::None)
        );
        times.note_stall(Duration::from_secs(40));
        assert!(
            run(&mut times, 40..41, (2, 2), FirstSlow::Lower)
                && !run(&mut times, 41..42, (2, 2), FirstSlow::Lower)
        );
    }
}
