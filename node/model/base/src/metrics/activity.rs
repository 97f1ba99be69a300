//! Counts of a node in a form that nodes exchange and add up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

/// Buckets of a histogram: one for each ms up to 15, then eight for each power of two, up to a minute.
const BUCKETS: usize = 112;

/// Counts of a span of time. The maps have no zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// Values of [`super::Count`], by their numbers.
    pub counts: BTreeMap<usize, u64>,
    /// Messages that a subscriber did not get, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Refused connections, by reason.
    pub refused: BTreeMap<String, u64>,
    /// Stored publishes, by the upper bound of the time to their result in ms.
    pub settled: BTreeMap<u64, u64>,
}

impl Activity {
    /// Adds the counts of another node or span.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    /// Subtracts earlier counts of the same process.
    pub fn subtract(&mut self, earlier: &Self) {
        self.combine(earlier, u64::saturating_sub);
    }

    fn combine(&mut self, other: &Self, by: fn(u64, u64) -> u64) {
        combine(&mut self.counts, &other.counts, by);
        combine(&mut self.dropped, &other.dropped, by);
        combine(&mut self.refused, &other.refused, by);
        combine(&mut self.settled, &other.settled, by);
    }

    /// One count.
    pub fn count(&self, count: super::Count) -> u64 {
        self.counts.get(&(count as usize)).copied().unwrap_or(0)
    }

    /// Time in ms within which 99 % of the publishes were settled; `None` without publishes.
    pub fn settled_p99(&self) -> Option<u64> {
        let (all, mut slower) = (self.settled.values().sum::<u64>(), 0);
        self.settled.iter().rev().find_map(|(time, count)| {
            slower += count;
            (slower > all / 100).then_some(*time)
        })
    }
}

fn combine<K: Ord + Clone>(own: &mut BTreeMap<K, u64>, other: &BTreeMap<K, u64>, by: fn(u64, u64) -> u64) {
    for (key, count) in other {
        let value = own.entry(key.clone()).or_default();
        *value = by(*value, *count);
    }
    own.retain(|_, count| *count > 0);
}

/// The counts that are not zero, by their keys.
pub(super) fn read<K: Ord>(keys: impl IntoIterator<Item = K>, counts: &[AtomicU64]) -> BTreeMap<K, u64> {
    let counts = counts.iter().map(|count| count.load(Ordering::Relaxed));
    keys.into_iter().zip(counts).filter(|(_, count)| *count > 0).collect()
}

/// A histogram of times that any thread can change and read.
#[derive(Debug)]
pub(super) struct TimeHistogram([AtomicU64; BUCKETS]);

impl Default for TimeHistogram {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; BUCKETS])
    }
}

impl TimeHistogram {
    /// Counts `count` times of `ms` each.
    pub(super) fn add(&self, ms: u64, count: u64) {
        let ms = u16::try_from(ms).unwrap_or(u16::MAX);
        let shift = ms.max(8).ilog2() as usize - 3;
        self.0[8 * shift + usize::from(ms >> shift)].fetch_add(count, Ordering::Relaxed);
    }

    /// The counts by the longest time of their buckets.
    pub(super) fn read(&self) -> BTreeMap<u64, u64> {
        let longest = |bucket: u64| {
            let shift = (bucket / 8).saturating_sub(1);
            ((bucket - 8 * shift + 1) << shift) - 1
        };
        read((0..).map(longest), &self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_is_at_most_an_eighth_too_high() {
        for ms in [0, 1, 15, 16, 17, 100, 4_096, 65_535] {
            let times = TimeHistogram::default();
            times.add(0, 98);
            times.add(ms, 1);
            times.add(u64::MAX, 1);
            let found = Activity { settled: times.read(), ..Activity::default() }.settled_p99().unwrap();
            assert!((ms..=ms + ms / 8).contains(&found), "{ms}: {found}");
        }
        assert_eq!(Activity::default().settled_p99(), None);
    }
}
