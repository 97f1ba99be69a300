//! Whether a node is near its memory limit. State is replicated, so then all nodes refuse new state.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

/// Part of the limit from which on memory is low, and below which it no longer is.
const LOW_PERCENT: u64 = 80;
const RELIEVED_PERCENT: u64 = 70;
/// Part of the reservations that outlasts a measurement.
const STILL_RESERVED_PERCENT: u64 = 95;

/// The watchdog measures this node, and the hub learns of the others.
#[derive(Debug, Default)]
pub struct MemoryPressure {
    here: AtomicBool,
    elsewhere: AtomicBool,
    is_index_full: AtomicBool,
    /// `None` before the first measurement.
    room: Mutex<Option<Room>>,
}

/// Unit: bytes.
#[derive(Debug)]
struct Room {
    /// Until memory is low.
    free: u64,
    /// Promised, and perhaps not measured yet. It fades with each measurement.
    reserved: u64,
}

impl MemoryPressure {
    /// Takes a measurement of this node. Unit: bytes.
    pub fn measured(&self, used: u64, limit: u64) {
        let percent = if self.is_low_here() { RELIEVED_PERCENT } else { LOW_PERCENT };
        let low_from = limit / 100 * percent;
        self.here.store(used > low_from, Ordering::Relaxed);
        let mut room = self.room.lock().unwrap_or_else(PoisonError::into_inner);
        let reserved = room.as_ref().map_or(0, |room| room.reserved / 100 * STILL_RESERVED_PERCENT);
        *room = Some(Room { free: low_from.saturating_sub(used), reserved });
    }

    /// Whether there is room for something large, also if many ask between two measurements.
    pub fn try_reserve(&self, bytes: u64) -> bool {
        let mut room = self.room.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(room) = room.as_mut() else { return !self.is_low() };
        let fits = !self.is_low() && room.reserved < room.free;
        if fits {
            room.reserved += bytes;
        }
        fits
    }

    /// Sets whether another node is near its limit.
    pub fn set_low_elsewhere(&self, is_low: bool) {
        self.elsewhere.store(is_low, Ordering::Relaxed);
    }

    /// Sets whether the index of retained messages is full on any node.
    pub fn set_index_full(&self, is_full: bool) {
        self.is_index_full.store(is_full, Ordering::Relaxed);
    }

    /// Whether new retained topics are refused.
    pub fn is_index_full(&self) -> bool {
        self.is_index_full.load(Ordering::Relaxed)
    }

    /// Whether this node is near its limit.
    pub fn is_low_here(&self) -> bool {
        self.here.load(Ordering::Relaxed)
    }

    /// Whether any node is.
    pub fn is_low(&self) -> bool {
        self.is_low_here() || self.elsewhere.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_stays_low_until_a_tenth_is_free_again() {
        let pressure = MemoryPressure::default();
        for (used, is_low) in [(79, false), (81, true), (71, true), (69, false)] {
            pressure.measured(used, 100);
            assert_eq!(pressure.is_low(), is_low, "{used}");
        }
    }

    #[test]
    fn reservations_count_until_later_measurements_have_seen_them() {
        let pressure = MemoryPressure::default();
        pressure.measured(5_000, 10_000);
        assert_eq!([2_000; 3].map(|bytes| pressure.try_reserve(bytes)), [true, true, false]);
        (0..10).for_each(|_| pressure.measured(5_000, 10_000));
        assert!(pressure.try_reserve(1));
        pressure.set_low_elsewhere(true);
        assert!(!pressure.try_reserve(1));
    }
}
