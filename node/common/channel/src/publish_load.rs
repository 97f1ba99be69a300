//! The unsettled publishes of all workers of a node. They share its disk and its links, so they share one budget.

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

/// What the workers tell each other about their publishes. Each value may be one turn old.
#[derive(Debug)]
pub struct PublishLoad {
    excess_bytes: AtomicI64,
    overshoot_bytes: AtomicI64,
    light_bytes: AtomicUsize,
    virtual_time: AtomicU64,
    /// By worker: the lowest finish tag that waits for the budget of the node. `u64::MAX`: none waits.
    first_tags: Box<[AtomicU64]>,
}

impl PublishLoad {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            excess_bytes: AtomicI64::new(0),
            overshoot_bytes: AtomicI64::new(0),
            light_bytes: AtomicUsize::new(0),
            virtual_time: AtomicU64::new(0),
            first_tags: (0..workers).map(|_| AtomicU64::new(u64::MAX)).collect(),
        }
    }

    /// Unsettled bytes minus recently settled ones.
    pub fn excess_bytes(&self) -> i64 {
        self.excess_bytes.load(Ordering::Relaxed)
    }

    /// Adds a change of one worker's part of [`PublishLoad::excess_bytes`].
    pub fn change_excess_bytes(&self, change: i64) {
        self.excess_bytes.fetch_add(change, Ordering::Relaxed);
    }

    /// Unsettled bytes above the hard bounds of their workers.
    pub fn overshoot_bytes(&self) -> i64 {
        self.overshoot_bytes.load(Ordering::Relaxed)
    }

    /// Adds a change of one worker's part of [`PublishLoad::overshoot_bytes`].
    pub fn change_overshoot_bytes(&self, change: i64) {
        self.overshoot_bytes.fetch_add(change, Ordering::Relaxed);
    }

    /// Bytes that light publishers have recently added beyond the budget.
    pub fn light_bytes(&self) -> usize {
        self.light_bytes.load(Ordering::Relaxed)
    }

    /// Adds to [`PublishLoad::light_bytes`].
    pub fn add_light_bytes(&self, bytes: usize) {
        self.light_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes back bytes that the same worker has added.
    pub fn remove_light_bytes(&self, bytes: usize) {
        self.light_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// The highest finish tag of a publisher that has had its turn, bytes.
    pub fn virtual_time(&self) -> u64 {
        self.virtual_time.load(Ordering::Relaxed)
    }

    /// The publisher with this finish tag has its turn.
    pub fn advance_virtual_time(&self, tag: u64) {
        self.virtual_time.fetch_max(tag, Ordering::Relaxed);
    }

    /// Sets the lowest finish tag that waits at a worker for the budget of the node.
    pub fn set_first_tag(&self, worker: u32, tag: Option<u64>) {
        let first_tag = &self.first_tags[worker as usize];
        let tag = tag.unwrap_or(u64::MAX);
        // A store in each turn would take the cache line from the other workers.
        if first_tag.load(Ordering::Relaxed) != tag {
            first_tag.store(tag, Ordering::Relaxed);
        }
    }

    /// The lowest such tag of the other workers. `u64::MAX`: none waits.
    pub fn first_tag_of_others(&self, worker: u32) -> u64 {
        let others = (0..).zip(&self.first_tags).filter(|(number, _)| *number != worker);
        others.map(|(_, tag)| tag.load(Ordering::Relaxed)).min().unwrap_or(u64::MAX)
    }
}
