//! Topic filters of a worker, which the hub reports to the other nodes: each filter once, however many sessions have
//! it.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_node_channel::FilterChange;

/// The filters of a worker's subscriptions.
#[derive(Debug, Default)]
pub(super) struct FilterCounts {
    /// Number of subscriptions for each filter.
    filters: HashMap<Arc<str>, u32, RandomState>,
    /// Changes that were not sent to the hub yet.
    unsent: Vec<FilterChange>,
}

impl FilterCounts {
    pub(super) fn add(&mut self, filter: &str) {
        if let Some(count) = self.filters.get_mut(filter) {
            *count += 1;
            return;
        }
        let filter: Arc<str> = filter.into();
        self.filters.insert(Arc::clone(&filter), 1);
        self.unsent.push(FilterChange { filter, wanted: true });
    }

    pub(super) fn remove(&mut self, filter: &str) {
        let Some(count) = self.filters.get_mut(filter) else { return };
        *count -= 1;
        if *count == 0
            && let Some((filter, _)) = self.filters.remove_entry(filter)
        {
            self.unsent.push(FilterChange { filter, wanted: false });
        }
    }

    /// Takes the changes since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<FilterChange> {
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
