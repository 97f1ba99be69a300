//! The *queueing delay* of commits: how much longer they take than their groups need when nothing is in the way.
//!
//! Distance and the time of a sync are part of what a group needs. The delay is a median, so a minority of slow or leaderless
//! groups does not count.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::GroupId;

/// Time over which commits are collected.
const PERIOD: Duration = Duration::from_millis(400);
/// Commits of a period that are looked at. With fewer than the least, a single slow one could be the median.
const SAMPLES_MIN: usize = 16;
const SAMPLES_MAX: usize = 1_024;
/// The shortest time of a group rises by one of so many parts with each slower commit, because its leader may have moved away.
const FORGETTING: u32 = 4_096;

/// The commits of one node. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct QueueingDelay {
    shortest: BTreeMap<GroupId, Duration>,
    /// Delays of the current period.
    samples: Vec<Duration>,
    period_ends_at: Duration,
    median: Duration,
}

impl QueueingDelay {
    pub(crate) fn record(&mut self, group: GroupId, commit_time: Duration) {
        let shortest = self.shortest.entry(group).or_insert(commit_time);
        let delay = commit_time.saturating_sub(*shortest);
        *shortest = commit_time.min(*shortest + delay / FORGETTING);
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(delay);
        }
    }

    /// The delay of the last whole period.
    pub(crate) fn current(&mut self, now: Duration) -> Duration {
        if now >= self.period_ends_at {
            self.samples.sort_unstable();
            let count = self.samples.len();
            self.median = if count < SAMPLES_MIN { Duration::ZERO } else { self.samples[count / 2] };
            self.samples.clear();
            self.period_ends_at = now + PERIOD;
        }
        self.median
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delay in ms after each period, in which three groups have ten commits with these times in ms.
    fn delays<const N: usize>(periods: [[u64; 3]; N]) -> [u128; N] {
        let mut delay = QueueingDelay::default();
        let mut now = Duration::ZERO;
        periods.map(|times| {
            for (group, ms) in (1..).zip(times) {
                (0..10).for_each(|_| delay.record(GroupId::new(group), Duration::from_millis(ms)));
            }
            now += PERIOD;
            delay.current(now).as_millis()
        })
    }

    #[test]
    fn neither_distance_nor_one_slow_group_is_a_delay_but_a_queue_before_most_groups_is() {
        let periods = [[2, 80, 160], [2, 80, 160], [900, 80, 160], [2, 181, 261], [2, 80, 160]];
        assert_eq!(delays(periods), [0, 0, 0, 100, 0]);
    }
}
