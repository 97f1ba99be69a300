//! Measures the time from a batch of publishes to its result.

use std::collections::VecDeque;

use holdfast_node_base::metrics::NodeTotals;
use holdfast_node_base::routing::Partition;

/// The batches that are not settled: for each partition their monotonic time in ms, and their number of records.
#[derive(Debug, Default)]
pub struct SettleTimes(Vec<VecDeque<(u64, u32)>>);

impl SettleTimes {
    /// A batch goes to the hub.
    pub fn sent(&mut self, partition: Partition, count: u32, now: u64) {
        self.0.resize_with(self.0.len().max(partition.index() + 1), VecDeque::new);
        self.0[partition.index()].push_back((now, count));
    }

    /// The oldest `count` records of a partition are settled. Returns how long the first of them has waited, ms.
    pub fn settled(&mut self, partition: Partition, mut count: u32, now: u64, totals: &NodeTotals) -> u64 {
        let Some(batches) = self.0.get_mut(partition.index()) else { return 0 };
        let waited = batches.front().map_or(0, |(sent, _)| now.saturating_sub(*sent));
        while count > 0
            && let Some((sent, left)) = batches.front_mut()
        {
            let settled = count.min(*left);
            totals.add_settled(now.saturating_sub(*sent), settled.into());
            (count, *left) = (count - settled, *left - settled);
            if *left == 0 {
                batches.pop_front();
            }
        }
        waited
    }

    /// The time of the oldest batch.
    pub fn oldest(&self) -> Option<u64> {
        self.0.iter().filter_map(VecDeque::front).map(|(sent, _)| *sent).min()
    }

    /// Forgets all batches: they are never settled.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}
