//! The end of the lease and the progress of the hub. Other threads compare them with their own clock, because a hub that waits
//! for the disk tells them nothing.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Only the hub writes these values. They have a cache line of their own, because it does so in each turn.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Liveness {
    /// The last boot epoch with a lease. It stays 0 on a single node.
    boot: AtomicU64,
    /// End of its lease by the monotonic clock. Unit: ms.
    lease_end: AtomicU64,
    commits: AtomicU64,
    is_hub_asleep: AtomicBool,
}

impl Liveness {
    /// Sets the end of the lease of a boot epoch. Unit: ms of the monotonic clock.
    pub fn set_lease(&self, boot: u64, end: u64) {
        // In this order nobody takes the end of a new boot for that of an earlier one.
        self.boot.store(boot, Ordering::Release);
        self.lease_end.store(end, Ordering::Release);
    }

    /// Whether the lease of this boot epoch has ended at `now`, ms of the monotonic clock.
    pub fn has_lease_ended(&self, boot: u64, now: u64) -> bool {
        let end = self.lease_end.load(Ordering::Acquire);
        let last = self.boot.load(Ordering::Acquire);
        boot != 0 && (boot < last || boot == last && now > end)
    }

    /// As [`Liveness::has_lease_ended`], for the last boot epoch.
    pub fn has_last_lease_ended(&self, now: u64) -> bool {
        self.has_lease_ended(self.boot.load(Ordering::Acquire), now)
    }

    /// Counts the end of a write of the log, or a turn of the hub without one.
    pub fn count_commit(&self) {
        self.commits.fetch_add(1, Ordering::Relaxed);
    }

    /// Says whether the hub of an idle node sleeps through its ticks.
    pub fn set_hub_asleep(&self, is_asleep: bool) {
        self.is_hub_asleep.store(is_asleep, Ordering::Relaxed);
    }

    /// Whether the hub sleeps. It then has no write in flight, so it is not stalled.
    pub fn is_hub_asleep(&self) -> bool {
        self.is_hub_asleep.load(Ordering::Relaxed)
    }

    /// The number of commits. It stands still only while the hub sleeps, or it or its disk is stalled.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_of_a_new_boot_does_not_extend_that_of_an_earlier_one() {
        let liveness = Liveness::default();
        assert!(!liveness.has_lease_ended(1, u64::MAX), "a single node has no lease");
        liveness.set_lease(1, 100);
        assert_eq!([100, 101].map(|now| liveness.has_lease_ended(1, now)), [false, true]);
        liveness.set_lease(2, 900);
        assert_eq!([1, 2].map(|boot| liveness.has_lease_ended(boot, 200)), [true, false]);
    }
}
