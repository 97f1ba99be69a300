//! Short pauses of the thread that reads the history.
//!
//! A low priority is not enough: the kernel may let a thread finish its time slice of some milliseconds while a delivery waits.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::clock::Clock;

/// Time of work between two pauses.
const WORK_TIME: Duration = Duration::from_micros(150);
/// Length of a pause. The kernel adds about 50 us.
const PAUSE: Duration = Duration::from_micros(10);

/// Makes the pauses.
pub(crate) struct Pauses {
    clock: Arc<dyn Clock>,
    /// Monotonic time of the next one.
    due: Cell<Duration>,
}

impl Pauses {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, due: Cell::default() }
    }

    /// Lets other threads run, if this one has worked long enough.
    pub(crate) fn pause_if_due(&self) {
        if self.clock.monotonic() >= self.due.get() {
            std::thread::park_timeout(PAUSE);
            self.due.set(self.clock.monotonic() + WORK_TIME);
        }
    }
}
