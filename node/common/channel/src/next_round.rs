//! The time of the hub's next round, for workers that read their sockets in steps.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Monotonic time in microseconds; 0: workers read each packet as it comes.
#[derive(Debug, Default)]
pub struct NextRound(AtomicU64);

impl NextRound {
    /// `None`: the node lacks the load of a fleet.
    pub fn set(&self, at: Option<Duration>) {
        let micros = at.map_or(0, |at| at.as_micros() as u64);
        // An unchanged value stays in the caches of the workers.
        if self.0.load(Ordering::Relaxed) != micros {
            self.0.store(micros, Ordering::Relaxed);
        }
    }

    /// What was set last.
    pub fn get(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.0.load(Ordering::Relaxed))).filter(|at| !at.is_zero())
    }
}
