//! Waiting for a condition by polling it.

use std::convert::Infallible;
use std::thread;
use std::time::{Duration, Instant};

/// Pause between two looks at a condition that is cheap to check.
const SHORT_INTERVAL: Duration = Duration::from_millis(10);

/// Polls `is_done` until it holds. Returns false after `timeout`.
pub(crate) fn wait_until(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let Ok(is_in_time) = try_wait_until(timeout, SHORT_INTERVAL, || Ok::<_, Infallible>(is_done()));
    is_in_time
}

/// Polls `is_done` at this interval until it holds. Returns false after `timeout`.
///
/// # Errors
/// The first error of `is_done`. The caller reports it.
pub(crate) fn try_wait_until<E>(
    timeout: Duration,
    interval: Duration,
    mut is_done: impl FnMut() -> Result<bool, E>,
) -> Result<bool, E> {
    let deadline = Instant::now() + timeout;
    while !is_done()? {
        if Instant::now() > deadline {
            return Ok(false);
        }
        thread::sleep(interval);
    }
    Ok(true)
}
