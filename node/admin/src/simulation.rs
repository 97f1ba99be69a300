//! What the API does differently in a simulation, where one seed has to decide a whole run.
//!
//! Its timers need nothing here, because all of this crate reads the clock of the runtime, which a simulation sets.

use std::cell::Cell;

use tokio::task::JoinError;

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Marks the calling thread as that of a simulation.
pub(crate) fn begin() {
    IS_SIMULATED.set(true);
}

/// Whether the calling thread is that of a simulation.
pub(crate) fn is_running() -> bool {
    IS_SIMULATED.get()
}

/// Runs work that may block on another thread. A simulation runs it in place, because that thread would end at any time.
pub(crate) async fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if is_running() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}
