//! The wall clocks of the nodes, and their median.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::founding::SKEW_MS_MAX;
use holdfast_log::NodeId;
use holdfast_node_base::clock::apart;
use smallvec::SmallVec;

/// Age at which the last known clock of a node no longer counts.
const CLOCK_AGE_MS_MAX: u64 = 60_000;
/// Time for which a clock must be off to be logged. When all clocks jump, their reports come one after the other.
const SKEW_TIME_MS_MIN: u64 = 2_000;

/// The last reading of the clock of each node, this one included.
#[derive(Debug, Default)]
pub(crate) struct WallClocks {
    readings: BTreeMap<NodeId, Reading>,
    /// Monotonic time in ms since which the clock of a node is off.
    skewed_since: BTreeMap<NodeId, u64>,
    /// Nodes whose clock was reported as wrong.
    reported: BTreeSet<NodeId>,
    /// The median of the present readings, and the monotonic time in ms at which it was taken. Each turn of the hub asks for it,
    /// and a round has many turns in one millisecond.
    last_median: Option<(Median, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    /// `None`: the clock is unset.
    base: Option<u64>,
    monotonic_ms: u64,
}

/// The bases of the two clocks in the middle. Of an odd number of clocks they are the same.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Median {
    pub(crate) low: u64,
    pub(crate) high: u64,
}

impl WallClocks {
    /// Notes the clock of a node; `None`: it is unset.
    pub(crate) fn insert(&mut self, node: NodeId, wall: Option<u64>, monotonic_ms: u64) {
        let base = wall.map(|wall| wall.saturating_sub(monotonic_ms));
        let reading = Reading { base, monotonic_ms };
        let before = self.readings.insert(node, reading);
        if before == Some(reading) {
            return;
        }
        self.last_median = None;
        if base.is_none() && before.is_none_or(|before| before.base.is_some()) {
            let node = node.get();
            tracing::warn!(
                "the clock of node {node} is not set; it is ignored, but should be synchronized with NTP"
            );
        }
        self.readings.retain(|_, reading| monotonic_ms < reading.monotonic_ms + CLOCK_AGE_MS_MAX);
    }

    /// Number of clocks that are known, set or not.
    pub(crate) fn len(&self) -> usize {
        self.readings.len()
    }

    /// Whether the clocks of most of `nodes` nodes are known, set or not.
    pub(crate) fn has_majority(&self, nodes: usize) -> bool {
        self.readings.len() > nodes / 2
    }

    /// The median of the clocks that are set. A clock that is far from it is logged once.
    pub(crate) fn median(&mut self, monotonic_ms: u64) -> Option<Median> {
        if let Some((median, taken_at)) = self.last_median
            && taken_at == monotonic_ms
        {
            return Some(median);
        }
        let mut clocks: SmallVec<(u64, NodeId), 8> =
            self.readings.iter().filter_map(|(node, reading)| Some((reading.base?, *node))).collect();
        clocks.sort_unstable();
        let (high, _) = *clocks.get(clocks.len() / 2)?;
        let (low, _) = clocks[(clocks.len() - 1) / 2];
        // Of two clocks it is unknown which one is wrong.
        for (base, node) in clocks.iter().filter(|_| clocks.len() > 2) {
            if base.abs_diff(low) < SKEW_MS_MAX / 2 {
                self.skewed_since.remove(node);
                self.reported.remove(node);
            } else if base.abs_diff(low) > SKEW_MS_MAX
                && monotonic_ms >= *self.skewed_since.entry(*node).or_insert(monotonic_ms) + SKEW_TIME_MS_MIN
                && self.reported.insert(*node)
            {
                tracing::warn!("{}", skew_text(*node, *base, low));
            }
        }
        let median = Median { low, high };
        self.last_median = Some((median, monotonic_ms));
        Some(median)
    }
}

fn skew_text(node: NodeId, base: u64, median: u64) -> String {
    let apart = apart(base.abs_diff(median));
    let side = if base > median { "ahead of" } else { "behind" };
    let node = node.get();
    format!(
        "the clock of node {node} is {apart} {side} the others; it is ignored, but should be synchronized with NTP"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_follows_each_new_reading_within_one_millisecond() {
        let mut clocks = WallClocks::default();
        let medians = [(1, 1_010), (1, 1_010), (1, 1_020), (2, 1_030)].map(|(node, wall)| {
            clocks.insert(NodeId::new(node), Some(wall), 10);
            clocks.median(10).map(|median| (median.low, median.high))
        });
        assert_eq!(medians, [(1_000, 1_000), (1_000, 1_000), (1_010, 1_010), (1_010, 1_020)].map(Some));
    }

    #[test]
    fn a_clock_that_is_hours_off_is_named_with_its_sign() {
        let text = skew_text(NodeId::new(2), 5 * 3_600_000 + 62_000, 1_000);
        assert!(text.starts_with("the clock of node 2 is 5h 01m 01s ahead of the others"), "{text}");
        assert!(skew_text(NodeId::new(2), 1_000, 91_000).contains("is 0h 01m 30s behind the others"));
    }
}
