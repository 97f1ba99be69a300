//! How long the oldest work of each worker has waited. The hub reports the longest times, and the health names them.

use std::sync::atomic::{AtomicU64, Ordering};

/// One kind of wait, by worker. Unit: ms.
#[derive(Debug)]
pub struct Delays(Box<[AtomicU64]>);

impl Delays {
    pub(crate) fn new(workers: usize) -> Self {
        Self((0..workers).map(|_| AtomicU64::new(0)).collect())
    }

    /// Sets the wait at a worker. `since` is the time at which it began; `None`: nothing waits.
    pub fn set(&self, worker: u32, since: Option<u64>, now: u64) {
        self.0[worker as usize].store(since.map_or(0, |since| now.saturating_sub(since)), Ordering::Relaxed);
    }

    /// The longest wait of the node.
    pub fn longest(&self) -> u64 {
        self.0.iter().map(|delay| delay.load(Ordering::Relaxed)).max().unwrap_or(0)
    }
}
