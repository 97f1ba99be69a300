//! Topic filters of a worker, which the hub reports to the other nodes: each filter once, however many sessions have
//! it.

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::ShardedTable;
use holdfast_node_channel::FilterChange;

/// The filters of a worker's subscriptions.
#[derive(Debug, Default)]
pub(crate) struct FilterCounts {
    filters: ShardedTable<FilterCount>,
    hasher: RandomState,
    /// Changes that were not sent to the hub yet.
    unsent: Vec<FilterChange>,
}

#[derive(Debug)]
struct FilterCount {
    hash: u64,
    filter: Arc<str>,
    subscriptions: u32,
}

impl FilterCounts {
    pub(crate) fn add(&mut self, filter: impl Into<Arc<str>>) {
        let filter = filter.into();
        let hash = self.hasher.hash_one(&*filter);
        if let Some(count) = self.filters.find_mut(hash, |one| *one.filter == *filter) {
            count.subscriptions += 1;
            return;
        }
        self.filters
            .insert_unique(FilterCount { hash, filter: Arc::clone(&filter), subscriptions: 1 }, |one| {
                one.hash
            });
        self.unsent.push(FilterChange { filter, wanted: true, partition: None });
    }

    pub(crate) fn remove(&mut self, filter: &str) {
        let (hash, is_it) = (self.hasher.hash_one(filter), |one: &FilterCount| *one.filter == *filter);
        let Some(count) = self.filters.find_mut(hash, is_it) else { return };
        count.subscriptions -= 1;
        if count.subscriptions == 0
            && let Some(FilterCount { filter, .. }) = self.filters.remove(hash, is_it)
        {
            self.unsent.push(FilterChange { filter, wanted: false, partition: None });
        }
    }

    /// Adds or removes a filter in some partitions only. The hub counts these.
    pub(crate) fn change_in(
        &mut self,
        partitions: impl Iterator<Item = Partition>,
        filter: &str,
        wanted: bool,
    ) {
        let filter: Arc<str> = filter.into();
        let change =
            |partition| FilterChange { filter: Arc::clone(&filter), wanted, partition: Some(partition) };
        self.unsent.extend(partitions.map(change));
    }

    /// Takes the changes since the last call.
    pub(crate) fn take_changes(&mut self) -> Vec<FilterChange> {
        std::mem::take(&mut self.unsent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_reported_with_its_first_subscription_and_after_its_last() {
        let mut counts = FilterCounts::default();
        for filter in ["a", "a", "b"] {
            counts.add(filter);
        }
        for filter in ["a", "b", "a", "c"] {
            counts.remove(filter);
        }
        let changes = counts.take_changes();
        let changes: Vec<_> = changes.iter().map(|change| (&*change.filter, change.wanted)).collect();
        assert_eq!(changes, [("a", true), ("b", true), ("b", false), ("a", false)]);
        assert!(counts.filters.is_empty() && counts.take_changes().is_empty());
    }
}
