//! Waits for the threads of a node that stops. One that does not end is left behind, so that no thread can keep the process alive.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;

use super::NodeError;

/// Time that a thread has to end. None of them has data that must be saved, except the hub.
const END_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The stop of the threads of one node.
pub(super) struct ThreadStop {
    shared: Arc<SharedState>,
    /// Names of the threads that were left behind.
    left: Vec<String>,
}

impl ThreadStop {
    pub(super) fn new(shared: Arc<SharedState>) -> Self {
        Self { shared, left: Vec::new() }
    }

    /// Waits for a thread that was told to end. `None`: it is left behind.
    pub(super) fn join<T>(&mut self, thread: JoinHandle<T>) -> Option<std::thread::Result<T>> {
        let name = thread.thread().name().unwrap_or_default().to_owned();
        let deadline = Instant::now() + END_MAX;
        while !thread.is_finished() {
            // The hub may need longer for its last writes.
            let is_late = name != ThreadKind::Hub.name() && Instant::now() >= deadline;
            if is_late || self.shared.threads.stuck().iter().any(|(kind, _)| kind.name() == name) {
                self.left.push(name);
                return None;
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Some(thread.join())
    }

    /// Waits for threads without a result. One that has panicked has ended as well.
    pub(super) fn join_all(&mut self, threads: impl IntoIterator<Item = JoinHandle<()>>) {
        threads.into_iter().for_each(|thread| drop(self.join(thread)));
    }

    /// # Errors
    /// [`NodeError::ThreadsLeft`] if a thread has not ended.
    pub(super) fn finish(self) -> Result<(), NodeError> {
        if self.left.is_empty() { Ok(()) } else { Err(NodeError::ThreadsLeft(self.left.join(", "))) }
    }
}
