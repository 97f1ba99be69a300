//! Reads the files that the settings name. They may be on a share that hangs, so the admin thread never reads one itself.

use std::time::Duration;

use holdfast_node_channel::thread_progress::ThreadKind;
use tokio::sync::Semaphore;

use super::state::ApiState;
use crate::http::problem::Problem;
use crate::simulation::spawn_blocking;

/// Time for which a caller waits for its turn and its read.
const READ_MAX: Duration = Duration::from_secs(10);

/// Runs the reads of one purpose, one at a time. So a file that hangs costs one thread, and delays no other purpose.
pub(crate) struct FileReader(Semaphore);

impl FileReader {
    pub(crate) const fn new() -> Self {
        Self(Semaphore::const_new(1))
    }

    /// Runs `read` on a thread for blocking work. If it hangs, that thread is reported as stuck.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if it takes too long.
    pub(crate) async fn read<T: Send + 'static>(
        &'static self,
        api: &ApiState,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let shared = api.shared().await.ok();
        let result = async {
            let turn = self.0.acquire().await.ok()?;
            let watched_read = move || {
                let _turn = turn;
                let _progress = shared.map(|shared| shared.threads.watch(ThreadKind::Files));
                read()
            };
            spawn_blocking(watched_read).await.ok()
        };
        let result = tokio::time::timeout(READ_MAX, result).await.ok().flatten();
        result.ok_or_else(|| Problem::unavailable("a file of this node does not respond"))
    }
}
