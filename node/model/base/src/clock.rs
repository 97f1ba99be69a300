//! The clock of a node.
//!
//! Hub, workers and state machines take the time as an argument, so that the same code runs on virtual time.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdfast_cluster::time::{BUILD_DATE, ClusterTime, DAY_MS};
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcDateTime};

/// Source of time.
pub trait Clock: Send + Sync {
    /// Time since a fixed moment. Never decreases.
    fn monotonic(&self) -> Duration;
    /// Milliseconds since 1970. Can jump in both directions.
    fn wall(&self) -> u64;
    /// The earliest wall time of a clock that is set.
    fn set_from(&self) -> u64 {
        0
    }
    /// Takes the time of the cluster from the hub. The machine's clock shares it with the whole process.
    fn share(&self, _time: &Arc<ClusterTime>) {}
}

/// Text for the difference between two clocks, such as `1h 02m 03s`.
pub fn apart(ms: u64) -> String {
    let seconds = ms / 1_000;
    format!("{}h {:02}m {:02}s", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// Text for a jump of a clock, such as `jumped 1h 02m 03s back`.
pub fn jump_text(ahead_ms: i64) -> String {
    let rounded = ahead_ms.unsigned_abs() + 500;
    let size = if rounded < 3 * DAY_MS { apart(rounded) } else { format!("{} days", rounded / DAY_MS) };
    format!("jumped {size} {}", if ahead_ms < 0 { "back" } else { "ahead" })
}

/// Parses a time as in RFC 3339. Unit: ms since 1970.
pub fn parse_rfc_3339(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

/// A time in ms since 1970 as in RFC 3339, in UTC. The format ends with the year 9999.
pub fn format_rfc_3339(ms: u64) -> String {
    let time = UtcDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let ((year, month, day), (hour, minute, second, millis)) = (time.to_calendar_date(), time.as_hms_milli());
    format!("{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z", u8::from(month))
}

/// The month and the day of the month of a time in ms since 1970, in UTC. Both count from 1.
pub fn month_and_day(ms: u64) -> (u8, u8) {
    let time = UtcDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    (time.month().into(), time.day())
}

/// The CPU time that this thread has used. Unlike the time of day, it does not count a wait for a core or a quota.
pub fn thread_cpu_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// The machine's clock.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    start: Instant,
    /// Wall clock minus the wall clock of the machine, in milliseconds, for tests.
    off: i64,
}

impl SystemClock {
    /// A clock whose monotonic time starts now.
    pub fn new() -> Self {
        Self::off_by(0)
    }

    /// A clock whose wall time is ahead by `off` milliseconds, or behind if it is negative.
    pub fn off_by(off: i64) -> Self {
        Self { start: Instant::now(), off }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn wall(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX).saturating_add_signed(self.off)
    }

    fn set_from(&self) -> u64 {
        BUILD_DATE
    }

    fn share(&self, time: &Arc<ClusterTime>) {
        Arc::clone(time).install(self.start);
    }
}
