//! The limit of the number of shared subscriptions in the cluster.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Shared subscriptions of a cluster. A SUBSCRIBE that would create another one is refused.
const SHARES_MAX: u64 = 200_000;
/// Seconds between two warnings.
const WARNING_SECONDS: u64 = 60;

/// The limit, as one node applies it.
#[derive(Debug)]
pub struct ShareLimit {
    shares_max: AtomicU64,
    /// Second of the monotonic clock from which on a refusal is logged.
    warn_at: AtomicU64,
}

impl Default for ShareLimit {
    fn default() -> Self {
        Self { shares_max: AtomicU64::new(SHARES_MAX), warn_at: AtomicU64::new(0) }
    }
}

impl ShareLimit {
    /// The limit.
    pub fn get(&self) -> u64 {
        self.shares_max.load(Ordering::Relaxed)
    }

    /// Sets another limit, for tests.
    pub fn set(&self, shares_max: u64) {
        self.shares_max.store(shares_max, Ordering::Relaxed);
    }

    /// Tells the operator of a refusal, unless that was done lately. `now` is monotonic.
    pub fn log_refusal(&self, now: Duration) {
        if now.as_secs() >= self.warn_at.load(Ordering::Relaxed) {
            self.warn_at.store(now.as_secs() + WARNING_SECONDS, Ordering::Relaxed);
            let limit = self.get();
            tracing::warn!("refused a new shared subscription: a cluster has at most {limit} of them");
        }
    }
}
