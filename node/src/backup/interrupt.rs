//! Turns SIGTERM and SIGINT into an error, so that a command still cancels its upload, removes its files and records its failure.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use super::error::BackupError;

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// From now on the first signal ends a copy at its next record. A second one ends the process.
pub fn catch_interrupts() {
    for signal in [SIGTERM, SIGINT] {
        // Without the handlers the first signal ends the process, which leaves no backup that looks complete either.
        let _ = flag::register_conditional_default(signal, Arc::clone(&IS_INTERRUPTED))
            .and_then(|_| flag::register(signal, Arc::clone(&IS_INTERRUPTED)));
    }
}

pub(super) fn check() -> Result<(), BackupError> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        return Err(BackupError::of("finish", "the copy")(io::Error::other("the command was told to stop")));
    }
    Ok(())
}
