//! A clock that the test moves.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_node_base::clock::Clock;

/// Milliseconds since the start of the test.
#[derive(Default)]
pub(crate) struct TestClock(pub(crate) AtomicU64);

impl Clock for TestClock {
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn wall(&self) -> u64 {
        1_700_000_000_000 + self.0.load(Ordering::Relaxed)
    }
}
