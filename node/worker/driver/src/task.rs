//! Tasks of the workers, each with a name for traces.

use std::future::Future;

use tokio::task::JoinHandle;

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
    /// Ends when the tasks that are ready have run.
    Yield,
}

/// Starts a task on this thread's runtime.
pub(crate) fn spawn_local(name: Name, future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tracing::trace!(?name, "task");
    tokio::task::spawn_local(future)
}
