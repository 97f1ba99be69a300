//! Virtual time, which only the scheduler advances, and the clocks of nodes, whose wall time may jump.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_node_base::clock::Clock;

/// Wall time at the start of every simulation, in milliseconds since 1970.
pub(super) const EPOCH_MS: u64 = 1_700_000_000_000;
/// A clock before this date is unset, as it is before the date of its build for a real node.
const SET_FROM_MS: u64 = 1_600_000_000_000;

/// Virtual time of a simulation.
#[derive(Default)]
pub(super) struct Time(AtomicU64);

impl Time {
    /// Microseconds since the start.
    pub(super) fn micros(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Advances the time.
    pub(super) fn advance(&self, micros: u64) {
        self.0.fetch_add(micros, Ordering::Relaxed);
    }
}

/// Clock of one node.
pub(super) struct SimClock {
    time: Arc<Time>,
    /// Virtual time at which the process started.
    started_at: AtomicU64,
    /// Wall time at virtual time 0, in milliseconds.
    wall_base: AtomicU64,
    /// Highest `wall_base` so far.
    latest_base: AtomicU64,
}

impl SimClock {
    pub(super) fn new(time: Arc<Time>) -> SimClock {
        SimClock {
            time,
            started_at: AtomicU64::new(0),
            wall_base: AtomicU64::new(EPOCH_MS),
            latest_base: AtomicU64::new(EPOCH_MS),
        }
    }

    /// Starts the monotonic clock of a new process.
    pub(super) fn start_process(&self) {
        self.started_at.store(self.time.micros(), Ordering::Relaxed);
    }

    /// Sets the wall clock to `ms` milliseconds from the right time.
    pub(super) fn jump(&self, ms: i64) {
        let base = EPOCH_MS.saturating_add_signed(ms);
        self.wall_base.store(base, Ordering::Relaxed);
        self.latest_base.fetch_max(base, Ordering::Relaxed);
    }

    /// Sets the wall clock to its highest offset so far, so that all deadlines of the node can pass.
    pub(super) fn heal(&self) {
        self.wall_base.store(self.latest_base.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn monotonic(&self) -> Duration {
        Duration::from_micros(self.time.micros() - self.started_at.load(Ordering::Relaxed))
    }

    fn wall(&self) -> u64 {
        self.wall_base.load(Ordering::Relaxed) + self.time.micros() / 1_000
    }

    fn set_from(&self) -> u64 {
        SET_FROM_MS
    }
}
