//! The time for which the hub has made no progress. The probes read it, since they cannot ask a stalled hub.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The current stall, which the watchdog sets.
#[derive(Clone, Debug, Default)]
pub struct Stall {
    millis: Arc<AtomicU64>,
    /// The node is not ready during a longer stall: the others then elect new leaders.
    pub(crate) ready_max: Duration,
    /// The node is not healthy during a longer stall: its lease has then ended.
    pub(crate) healthy_max: Duration,
}

impl Stall {
    pub(super) fn new(ready_max: Duration, healthy_max: Duration) -> Self {
        Self { millis: Arc::default(), ready_max, healthy_max }
    }

    /// Sets its length so far.
    pub fn set(&self, time: Duration) {
        self.millis.store(time.as_millis() as u64, Ordering::Relaxed);
    }

    /// Its length so far.
    pub(crate) fn length(&self) -> Duration {
        Duration::from_millis(self.millis.load(Ordering::Relaxed))
    }

    /// Describes the stall if it is longer than `limit`.
    pub(crate) fn beyond(&self, limit: Duration) -> Option<String> {
        let time = self.length();
        (time > limit).then(|| format!("the node has been stalled for {} s; check its disk", time.as_secs()))
    }
}
