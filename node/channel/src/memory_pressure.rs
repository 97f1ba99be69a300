//! Whether a node is near its memory limit. State is replicated, so then all nodes refuse new state.

use std::sync::atomic::{AtomicBool, Ordering};

/// Part of the limit from which on memory is low, and below which it no longer is.
const LOW_PERCENT: u64 = 80;
const RELIEVED_PERCENT: u64 = 70;

/// The watchdog measures this node, and the hub learns of the others.
#[derive(Debug, Default)]
pub struct MemoryPressure {
    here: AtomicBool,
    elsewhere: AtomicBool,
}

impl MemoryPressure {
    /// Takes a measurement of this node. Unit: bytes.
    pub fn measured(&self, used: u64, limit: u64) {
        let percent = if self.is_low_here() { RELIEVED_PERCENT } else { LOW_PERCENT };
        self.here.store(used > limit / 100 * percent, Ordering::Relaxed);
    }

    /// Sets whether another node is near its limit.
    pub fn set_low_elsewhere(&self, is_low: bool) {
        self.elsewhere.store(is_low, Ordering::Relaxed);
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
}
