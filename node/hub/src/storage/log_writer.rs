//! The thread that writes and syncs the log, so that the hub does not wait for the disk.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Instant;

use holdfast_log::LogWrite;
use holdfast_node_channel::thread_progress::{Progress, WAIT_MAX};
use holdfast_node_channel::{Mailbox, Request};

use crate::groups::error::HubError;

/// Starts the thread. It ends with the sender of `writes`, and holds the store only during a write.
pub(crate) fn spawn(
    writes: Receiver<LogWrite>,
    hub: Arc<Mailbox<Request>>,
    progress: Progress,
) -> Result<(), HubError> {
    let run = move || {
        loop {
            let write = match progress.idle(|| writes.recv_timeout(WAIT_MAX)) {
                Ok(write) => write,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let start = Instant::now();
            let finished = Box::new(write.run());
            hub.send_one(Request::Written(finished, start.elapsed()));
        }
    };
    std::thread::Builder::new().name("log-writer".to_owned()).spawn(run).map(drop).map_err(HubError::Thread)
}
