//! Tasks of the workers, each with a name for traces.

use std::future::Future;

/// Purpose of a task.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Name {
    /// Reads one connection.
    Connection,
    /// Discards the remaining input of a closed connection.
    Linger,
    /// Ends each turn: writes output, and sends batches to other threads.
    EndTurn,
    /// Waits until the remaining input of a connection is read.
    DrainInput,
    /// Checks the timers of a worker.
    Tick,
}

/// Starts a task on this thread's runtime.
pub(crate) fn spawn_local(name: Name, future: impl Future<Output = ()> + 'static) {
    tracing::trace!(?name, "task");
    tokio::task::spawn_local(future);
}
