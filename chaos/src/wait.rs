//! Waiting for a condition by polling it.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

/// Pause between two looks at a condition that is cheap to check.
const SHORT_INTERVAL: Duration = Duration::from_millis(10);

/// Polls `is_done` until it holds. Returns false after `timeout`.
pub(crate) fn wait_until(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    wait_for("the condition", (timeout, SHORT_INTERVAL), || Ok(is_done())).is_ok()
}

/// Polls `is_done` at `interval` until it holds. `what` names the awaited event in the error.
///
/// # Errors
/// The first error of `is_done`, or [`io::ErrorKind::TimedOut`] after `timeout`. The caller reports it.
pub(crate) fn wait_for(
    what: &str,
    (timeout, interval): (Duration, Duration),
    mut is_done: impl FnMut() -> io::Result<bool>,
) -> io::Result<()> {
    let deadline = Instant::now() + timeout;
    while !is_done()? {
        if Instant::now() > deadline {
            return Err(io::Error::new(io::ErrorKind::TimedOut, format!("waited {timeout:?} for {what}")));
        }
        thread::sleep(interval);
    }
    Ok(())
}
