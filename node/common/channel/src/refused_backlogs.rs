//! The largest backlogs while the disks are nearly full. Messages that would add to them are refused, and all others are stored.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::topic::Trie;

use crate::cleaning::Holder;

/// The backlogs at one time.
#[derive(Debug, Default)]
pub struct RefusedBacklogs {
    /// Their holders, the largest first.
    pub holders: Vec<Holder>,
    /// The filters of these.
    pub filters: Trie<u32>,
    /// The partitions without a majority that has room for them.
    pub partitions: BTreeSet<Partition>,
}

/// The last [`RefusedBacklogs`].
#[derive(Debug, Default)]
pub struct RefusedBacklogsCell {
    /// Saves each publish the lock.
    is_in_use: AtomicBool,
    backlogs: RwLock<RefusedBacklogs>,
}

impl RefusedBacklogsCell {
    /// Whether any backlog is refused.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Whether a message to a topic would add to one of them.
    #[inline]
    pub fn refuses(&self, topic: &str, route: Routing) -> bool {
        self.is_in_use() && self.matches(topic, route)
    }

    #[cold]
    fn matches(&self, topic: &str, route: Routing) -> bool {
        let backlogs = self.backlogs.read().unwrap_or_else(PoisonError::into_inner);
        let mut matching = Vec::new();
        backlogs.filters.matches(topic, &mut matching);
        !matching.is_empty() && backlogs.partitions.contains(&route.partition(topic))
    }

    /// Their holders, the largest first.
    pub fn holders(&self) -> Vec<Holder> {
        self.backlogs.read().unwrap_or_else(PoisonError::into_inner).holders.clone()
    }

    /// Replaces them.
    pub fn set(&self, backlogs: RefusedBacklogs) {
        let is_in_use = !backlogs.holders.is_empty();
        *self.backlogs.write().unwrap_or_else(PoisonError::into_inner) = backlogs;
        self.is_in_use.store(is_in_use, Ordering::Release);
    }
}
