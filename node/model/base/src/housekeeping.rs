//! The periods of housekeeping, such as rounds of retention and checks of files. A debug build shortens them on request, so that
//! tests of real nodes wait less. Leases, elections and time limits are no housekeeping.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Divisor of all periods of this process. Only the start of a node sets it, so a seed of a simulation stays the same run.
static SPEED: AtomicU32 = AtomicU32::new(1);

/// Makes housekeeping so many times as frequent.
pub fn set_speed(speed: NonZeroU32) {
    SPEED.store(speed.get(), Ordering::Relaxed);
}

/// The period in force for one of this usual length.
#[inline]
pub fn period(usual: Duration) -> Duration {
    if cfg!(debug_assertions) { usual / SPEED.load(Ordering::Relaxed) } else { usual }
}

/// As [`period`], in ms.
#[inline]
pub fn period_ms(usual: u64) -> u64 {
    if cfg!(debug_assertions) { usual / u64::from(SPEED.load(Ordering::Relaxed)) } else { usual }
}
