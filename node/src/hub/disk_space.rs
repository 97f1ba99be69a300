//! Disk space: while there is too little of it, here or on another node, new messages are refused.

use std::time::Duration;

/// Interval between two looks at the disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Eight times the bytes of messages between two looks at the disk, at most.
const CHECK_BYTES: u64 = 256 * 1024 * 1024;
/// Space that has to be free beyond the limits before messages are accepted again, in percent of the limits. It
/// prevents quick changes between both states.
const SLACK_PERCENT: u64 = 20;
/// Lowest limit for the bytes of all partitions that follows from the disk.
const RETENTION_BYTES_MIN: u64 = 16 << 20;

/// Limits of the storage.
#[derive(Clone, Copy, Debug)]
pub struct StorageLimits {
    /// Age at which messages are removed if no durable session needs them.
    pub age: Duration,
    /// Bytes of a partition beyond which the oldest messages are removed if no durable session needs them.
    pub bytes: u64,
    /// The same for all partitions together. `None`: it follows from the size of the disk.
    pub node_bytes: Option<u64>,
    /// Bytes of a partition beyond which the oldest messages are removed even if a session needs them.
    pub hard_bytes: u64,
    /// Bytes of log and state beyond which new messages are refused; 0: no limit.
    pub store_bytes_max: u64,
    /// Free bytes of the file system below which new messages are refused.
    pub reserve_bytes: u64,
}

/// Used and free space of a disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskUsage {
    /// Log and derived state.
    pub(super) used: u64,
    /// Free bytes of the file system.
    pub(super) free: u64,
    /// Size of the file system.
    pub(super) total: u64,
}

/// Disk space of this node, compared with its limits.
#[derive(Debug, Default)]
pub(super) struct DiskSpace {
    /// As of the last look.
    usage: DiskUsage,
    retention_bytes: Option<u64>,
    /// This node lacks space.
    low: bool,
    /// New messages are refused: this or another node lacks space.
    writes_refused: bool,
    checked_at: Duration,
    /// Bytes that were written since the last look.
    unchecked_bytes: u64,
}

impl DiskSpace {
    /// Bytes as of the last look.
    pub(super) fn usage(&self) -> DiskUsage {
        self.usage
    }

    /// Bytes of all partitions beyond which messages are removed that nobody needs. `None` before the first look.
    pub(super) fn retention_bytes(&self) -> Option<u64> {
        self.retention_bytes
    }

    /// Whether this node lacks space.
    pub(super) fn is_low(&self) -> bool {
        self.low
    }

    /// Whether new messages are refused.
    pub(super) fn refuses_writes(&self) -> bool {
        self.writes_refused
    }

    /// Counts written bytes.
    pub(super) fn written(&mut self, bytes: usize) {
        self.unchecked_bytes += bytes as u64;
    }

    /// Whether the disk has to be looked at: at intervals, and earlier if much was written. A fast publisher fills the
    /// reserve in less than a second.
    pub(super) fn is_check_due(&mut self, now: Duration, limits: &StorageLimits) -> bool {
        let many = limits.reserve_bytes.clamp(CHECK_BYTES / 32, CHECK_BYTES) / 8;
        let due = now >= self.checked_at || self.unchecked_bytes > many;
        if due {
            self.checked_at = now + CHECK_INTERVAL;
            self.unchecked_bytes = 0;
        }
        due
    }

    /// Compares the usage with the limits. Returns whether this node begins to refuse new messages. It also does so
    /// while `peer_full`: messages that one node cannot store lack a promised replica.
    pub(super) fn update(&mut self, usage: DiskUsage, limits: &StorageLimits, peer_full: bool) -> bool {
        let StorageLimits { store_bytes_max, reserve_bytes, .. } = *limits;
        let DiskUsage { used, free, .. } = usage;
        let slack = if self.low { SLACK_PERCENT } else { 0 };
        let short = free < reserve_bytes + reserve_bytes / 100 * slack;
        let over = store_bytes_max > 0 && used + store_bytes_max / 100 * slack > store_bytes_max;
        self.low = short || over;
        self.usage = usage;
        self.retention_bytes =
            Some(limits.node_bytes.unwrap_or_else(|| default_retention_bytes(usage, limits)));
        let refused = self.low || peer_full;
        if refused == self.writes_refused {
            return false;
        }
        self.writes_refused = refused;
        if !refused {
            tracing::info!(free, used, "there is space again: new messages are accepted");
        } else if self.low {
            tracing::error!(free, used, "the disk is full: new messages are refused");
        } else {
            tracing::error!("the disk of another node is full: new messages are refused");
        }
        refused
    }
}

/// A tenth of the disk, and at most half of the space that the store can get: history must not make the node refuse messages.
fn default_retention_bytes(usage: DiskUsage, limits: &StorageLimits) -> u64 {
    // If even an empty store leaves less than the reserve, removing history does not help.
    let on_disk = usage.used.saturating_add(usage.free).checked_sub(limits.reserve_bytes).unwrap_or(u64::MAX);
    let bytes = (usage.total / 10).min(on_disk / 2).max(RETENTION_BYTES_MIN);
    if limits.store_bytes_max > 0 { bytes.min(limits.store_bytes_max / 2) } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: StorageLimits = StorageLimits {
        age: Duration::ZERO,
        bytes: 0,
        node_bytes: None,
        hard_bytes: 0,
        store_bytes_max: 1_000,
        reserve_bytes: 100,
    };

    #[test]
    fn history_gets_a_tenth_of_the_disk_and_never_fills_it() {
        let bytes = |free: u64, store_bytes_max: u64| {
            let usage = DiskUsage { used: 10 << 30, free: free << 30, total: 1_000 << 30 };
            let limits =
                StorageLimits { store_bytes_max: store_bytes_max << 30, reserve_bytes: 2 << 30, ..LIMITS };
            default_retention_bytes(usage, &limits) >> 30
        };
        assert_eq!([bytes(900, 0), bytes(900, 50), bytes(12, 0), bytes(0, 0)], [100, 25, 10, 4]);
    }

    #[test]
    fn messages_are_accepted_again_only_with_some_slack() {
        let mut space = DiskSpace::default();
        let mut refused = |used, free| {
            space.update(DiskUsage { used, free, total: 0 }, &LIMITS, false);
            space.refuses_writes()
        };
        assert!(!refused(1_000, 100) && refused(0, 99) && refused(0, 119) && !refused(0, 120));
        assert!(refused(1_001, 500) && refused(801, 500) && !refused(800, 500));
    }

    #[test]
    fn a_full_disk_of_another_node_refuses_messages_and_is_not_this_node_s() {
        let mut space = DiskSpace::default();
        let usage = DiskUsage { used: 0, free: 1_000, total: 0 };
        assert!(space.update(usage, &LIMITS, true) && !space.update(usage, &LIMITS, true));
        assert!(space.refuses_writes() && !space.is_low());
        assert!(!space.update(usage, &LIMITS, false) && !space.refuses_writes());
    }

    #[test]
    fn the_disk_is_checked_each_second_or_after_many_bytes() {
        let mut space = DiskSpace::default();
        assert!(space.is_check_due(Duration::ZERO, &LIMITS) && !space.is_check_due(Duration::ZERO, &LIMITS));
        assert!(space.is_check_due(CHECK_INTERVAL, &LIMITS));
        space.written(1 << 30);
        assert!(space.is_check_due(CHECK_INTERVAL, &LIMITS) && !space.is_check_due(CHECK_INTERVAL, &LIMITS));
    }
}
