//! The two times of a cluster, for all threads of a node. Both are in ms since 1970.
//!
//! *Group time* stamps entries, and runs by elapsed time. The *date* is the median of the nodes' clocks, and may jump.
//! The hub keeps both in a [`ClusterTime`]. Other threads read that of their node through the functions here, instead of the
//! system's clock. In a process without a node, stamps are dates.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustls::pki_types::UnixTime;

mod offsets;

pub use offsets::{ClockJump, DAY_MS, DateOffsets, JUMP_MS_MIN};

/// A clock before this date is unset.
pub const BUILD_DATE: u64 = build_date(option_env!("SOURCE_DATE_EPOCH"));
/// 2026-01-01, for a build that names no date. The clock of its machine may be wrong too, so it is not asked.
const SOURCE_DATE: u64 = 1_767_225_600_000;

/// The time of the node in this process, and the start of its monotonic clock.
static OF_PROCESS: RwLock<Option<(Arc<ClusterTime>, Instant)>> = RwLock::new(None);

thread_local! {
    /// The time of the simulated node whose turn it is, and the reading of its monotonic clock.
    static OF_TURN: RefCell<Option<(Arc<ClusterTime>, Duration)>> = const { RefCell::new(None) };
}

/// The times of a cluster as one node knows them.
#[derive(Debug, Default)]
pub struct ClusterTime {
    /// Group time minus the monotonic clock.
    pub group_base: Arc<AtomicU64>,
    /// The date minus the monotonic clock; 0 without a hub.
    date_base: AtomicU64,
    offsets: RwLock<DateOffsets>,
}

impl ClusterTime {
    /// Makes this the time of the process, whose monotonic clock began at `start`.
    pub fn install(self: Arc<Self>, start: Instant) {
        *OF_PROCESS.write().unwrap_or_else(PoisonError::into_inner) = Some((self, start));
    }

    /// Runs a turn of one of several simulated nodes, in which its monotonic clock stands at `monotonic`.
    pub fn during<T>(self: Arc<Self>, monotonic: Duration, turn: impl FnOnce() -> T) -> T {
        OF_TURN.set(Some((self, monotonic)));
        let result = turn();
        OF_TURN.set(None);
        result
    }

    /// The date at a reading of the monotonic clock. `None` without a hub.
    pub fn date_at(&self, monotonic_ms: u64) -> Option<u64> {
        let base = self.date_base.load(Ordering::Relaxed);
        (base > 0).then(|| base.saturating_add(monotonic_ms))
    }

    /// Sets the date minus the monotonic clock.
    pub fn set_date_base(&self, base: u64) {
        self.date_base.store(base, Ordering::Relaxed);
    }

    /// Takes the offsets that the meta group has committed.
    pub fn set_offsets(&self, offsets: DateOffsets) {
        *self.offsets.write().unwrap_or_else(PoisonError::into_inner) = offsets;
    }

    fn offsets(&self) -> RwLockReadGuard<'_, DateOffsets> {
        self.offsets.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The present date, by which tokens, certificates, blocks and logins are judged.
pub fn date() -> u64 {
    of_node(|time, monotonic| time.date_at(millis(monotonic))).flatten().unwrap_or_else(system_date)
}

/// The present group time, which is compared with stamps.
pub fn group_time() -> u64 {
    of_node(|time, monotonic| millis(monotonic) + time.group_base.load(Ordering::Relaxed))
        .unwrap_or_else(system_date)
}

/// The date of a stamp.
pub fn date_of(stamp: u64) -> u64 {
    of_node(|time, _| time.offsets().date_of(stamp)).unwrap_or(stamp)
}

/// The first stamp whose date is not before `date`.
pub fn stamp_of(date: u64) -> u64 {
    of_node(|time, _| time.offsets().stamp_of(date)).unwrap_or(date)
}

/// Lets TLS judge certificates by [`date`].
#[derive(Debug)]
pub struct TlsDate;

impl TlsDate {
    /// The present date.
    pub fn now() -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(date()))
    }
}

impl rustls::time_provider::TimeProvider for TlsDate {
    fn current_time(&self) -> Option<UnixTime> {
        Some(Self::now())
    }
}

fn of_node<T>(read: impl FnOnce(&ClusterTime, Duration) -> T) -> Option<T> {
    if let Some((time, monotonic)) = OF_TURN.with_borrow(Clone::clone) {
        return Some(read(&time, monotonic));
    }
    let of_process = OF_PROCESS.read().unwrap_or_else(PoisonError::into_inner);
    of_process.as_ref().map(|(time, start)| read(time, start.elapsed()))
}

fn system_date() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()).max(BUILD_DATE)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

const fn build_date(seconds: Option<&str>) -> u64 {
    let Some(seconds) = seconds else { return SOURCE_DATE };
    let Ok(seconds) = u64::from_str_radix(seconds, 10) else { return SOURCE_DATE };
    // A day less, so that a clock which is a little behind counts on the day of the build.
    let date = seconds.saturating_mul(1_000).saturating_sub(DAY_MS);
    if date > SOURCE_DATE { date } else { SOURCE_DATE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_is_never_older_than_its_source() {
        assert_eq!([None, Some(""), Some("1")].map(build_date), [SOURCE_DATE; 3]);
        assert_eq!(build_date(Some("1800000000")), 1_800_000_000_000 - DAY_MS);
    }
}
