//! Disk space. A group refuses new messages and subscriptions while full disks leave it no majority with room.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_cluster::placement::{GroupMember, is_majority};
use holdfast_log::{GroupId, NodeId};
use holdfast_node_api::answer::{NodeStorage, StorageLimit};

/// Interval between two looks at the disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Eight times the bytes of messages between two looks at the disk, at most.
const CHECK_BYTES: u64 = 256 * 1024 * 1024;
/// Space that has to be free beyond the limits before messages are accepted again, in percent of the limits. It
/// prevents quick changes between both states.
const SLACK_PERCENT: u64 = 20;
/// Lowest limit for the bytes of all partitions that follows from the disk.
const RETENTION_BYTES_MIN: u64 = 16 << 20;
/// History gets this part of its limit while backlogs are refused. Otherwise it would fill the room that they leave.
const SHORT_HISTORY_DIVISOR: u64 = 8;

/// Limits of the storage.
#[derive(Clone, Copy, Debug)]
pub struct StorageLimits {
    /// Age at which messages are removed if no durable session needs them.
    pub age: Duration,
    /// Bytes of a partition beyond which the oldest messages are removed if no durable session needs them.
    pub bytes: u64,
    /// The same for all partitions together. `None`: it follows from the size of the disk.
    pub node_bytes: Option<u64>,
    /// Bytes of a partition beyond which the oldest messages are removed even if a session needs them. `u64::MAX`: no limit.
    pub hard_bytes: u64,
    /// Whether offline sessions lose their oldest messages before this node is full.
    pub drops_oldest: bool,
    /// Bytes of log and state beyond which new messages are refused; 0: no limit.
    pub store_bytes_max: u64,
    /// Free bytes of the file system below which new messages are refused.
    pub reserve_bytes: u64,
    /// Share of the space that the store can get above which the node gets no replica, in percent.
    pub low_percent: u64,
    /// Bytes of the index of retained messages from which on new topics are refused.
    pub retained_index_bytes: u64,
    /// Bytes of small retained messages that stay in memory.
    pub retained_cache_bytes: u64,
    /// Whether an absent session is owed messages that it would get at QoS 0.
    pub queues_qos0: bool,
}

impl StorageLimits {
    /// Bytes of all partitions beyond which messages are removed that nobody needs. By default a tenth of the disk, and at
    /// most half of the space that the store can get: history must not make the node refuse messages.
    fn retention_bytes(&self, usage: DiskUsage) -> u64 {
        // If even an empty store leaves less than the reserve, removing history does not help.
        let bytes =
            (usage.total / 10).min(self.on_disk(usage).unwrap_or(u64::MAX) / 2).max(RETENTION_BYTES_MIN);
        let bytes = if self.store_bytes_max > 0 { bytes.min(self.store_bytes_max / 2) } else { bytes };
        self.node_bytes.unwrap_or(bytes)
    }

    /// Stored bytes above which the node gets no replica.
    fn low_bytes(&self, usage: DiskUsage) -> u64 {
        self.available_bytes(usage) / 100 * self.low_percent
    }

    /// Stored bytes above which the node is full.
    pub(super) fn available_bytes(&self, usage: DiskUsage) -> u64 {
        let on_disk = self.on_disk(usage).unwrap_or(0);
        if self.store_bytes_max > 0 { on_disk.min(self.store_bytes_max) } else { on_disk }
    }

    /// Bytes that the store can get on the disk. `None`: even without it less than the reserve is free.
    fn on_disk(&self, usage: DiskUsage) -> Option<u64> {
        usage.used.saturating_add(usage.free).checked_sub(self.reserve_bytes)
    }
}

/// Used and free space of a disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskUsage {
    /// Log and derived state.
    pub(crate) used: u64,
    /// Free bytes of the file system.
    pub(crate) free: u64,
    /// Size of the file system.
    pub(crate) total: u64,
    /// The part of `used` that is derived state.
    pub(crate) state: u64,
    /// The entries of partitions, before compression.
    pub(crate) messages: u64,
}

/// Disk space of this node, compared with its limits.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    /// As of the last look.
    usage: DiskUsage,
    retention_bytes: Option<u64>,
    /// Stored bytes above which this node gets no replica. `None` before the first look.
    low_bytes: Option<u64>,
    /// The limit that makes this node full.
    limit_reached: Option<StorageLimit>,
    /// The largest backlogs get no more messages.
    pub(super) refuses_backlogs: bool,
    /// The disk of any node is full.
    is_any_full: bool,
    /// Groups without a majority that has room.
    refusing: BTreeSet<GroupId>,
    checked_at: Duration,
    /// Bytes that were written since the last look.
    unchecked_bytes: u64,
}

impl DiskSpace {
    /// Bytes as of the last look.
    pub(crate) fn usage(&self) -> DiskUsage {
        self.usage
    }

    /// Bytes of all partitions beyond which messages are removed that nobody needs. `None` before the first look.
    pub(crate) fn retention_bytes(&self) -> Option<u64> {
        self.retention_bytes
    }

    /// Stored bytes above which this node gets no replica. `None` before the first look.
    pub(crate) fn low_bytes(&self) -> Option<u64> {
        self.low_bytes
    }

    /// The size of the disk, or `storage.bytes_max` if that is less. `None` before the first look.
    pub(crate) fn size(&self, limits: &StorageLimits) -> Option<u64> {
        [self.usage.total, limits.store_bytes_max].into_iter().filter(|bytes| *bytes > 0).min()
    }

    /// Whether the disk of this node is full.
    pub(crate) fn is_full(&self) -> bool {
        self.limit_reached.is_some()
    }

    /// The contents and the limits of the store, as of the last look.
    pub(crate) fn report(&self, limits: &StorageLimits) -> NodeStorage {
        let DiskUsage { used, state, messages, .. } = self.usage;
        // Compressed entries take less than their plain bytes.
        let messages = messages.min(used.saturating_sub(state));
        NodeStorage {
            message_bytes: messages,
            state_bytes: state,
            other_bytes: used.saturating_sub(messages + state),
            bytes_max: (limits.store_bytes_max > 0).then_some(limits.store_bytes_max),
            reserve_bytes: limits.reserve_bytes,
            limit_reached: self.limit_reached,
        }
    }

    /// Whether new messages or subscriptions for a group are refused.
    pub(crate) fn refuses(&self, group: GroupId) -> bool {
        self.refusing.contains(&group)
    }

    /// The groups for which [`DiskSpace::refuses`] holds.
    pub(crate) fn refusing(&self) -> &BTreeSet<GroupId> {
        &self.refusing
    }

    /// Counts written bytes.
    pub(crate) fn written(&mut self, bytes: usize) {
        self.unchecked_bytes += bytes as u64;
    }

    /// Whether so much was written since the last look that the next one cannot wait.
    pub(crate) fn has_written_much(&self, limits: &StorageLimits) -> bool {
        self.unchecked_bytes > limits.reserve_bytes.clamp(CHECK_BYTES / 32, CHECK_BYTES) / 8
    }

    /// Makes the next look at the disk due at once.
    pub(crate) fn check_soon(&mut self) {
        self.checked_at = Duration::ZERO;
    }

    /// Whether the disk has to be looked at: at intervals, and earlier if much was written. A fast publisher fills the
    /// reserve in less than a second.
    pub(crate) fn is_check_due(&mut self, now: Duration, limits: &StorageLimits) -> bool {
        let due = now >= self.checked_at || self.has_written_much(limits);
        if due {
            self.checked_at = now + CHECK_INTERVAL;
            self.unchecked_bytes = 0;
        }
        due
    }

    /// Compares the usage with the limits. Returns whether this is the first full disk, here or on another node.
    pub(crate) fn update(&mut self, usage: DiskUsage, limits: &StorageLimits, peer_full: bool) -> bool {
        let StorageLimits { store_bytes_max, reserve_bytes, .. } = *limits;
        let DiskUsage { used, free, .. } = usage;
        let slack = if self.is_full() { SLACK_PERCENT } else { 0 };
        let short = free < reserve_bytes + reserve_bytes / 100 * slack;
        let over = store_bytes_max > 0 && used + store_bytes_max / 100 * slack > store_bytes_max;
        let was_full = self.is_full();
        self.usage = usage;
        // A higher `storage.bytes_max` would not help a full file system.
        self.limit_reached =
            if short { Some(StorageLimit::ReserveBytes) } else { over.then_some(StorageLimit::BytesMax) };
        match (was_full, self.is_full()) {
            (false, true) => {
                let report = self.report(limits);
                let limit = report.limit().unwrap_or_default();
                tracing::error!(
                    free,
                    used,
                    "this node {limit}, and stores no new messages; it holds {}",
                    report.contents()
                );
            }
            (true, false) => {
                tracing::info!(free, used, "there is space again: this node stores new messages")
            }
            _ => {}
        }
        let divisor =
            if self.refuses_backlogs && limits.node_bytes.is_none() { SHORT_HISTORY_DIVISOR } else { 1 };
        self.retention_bytes = Some(limits.retention_bytes(usage) / divisor);
        self.low_bytes = Some(limits.low_bytes(usage));
        !std::mem::replace(&mut self.is_any_full, short || over || peer_full) && self.is_any_full
    }

    /// Whether the disk of any node is full.
    pub(crate) fn is_any_full(&self) -> bool {
        self.is_any_full
    }

    /// Sets the groups without a majority that has room.
    pub(crate) fn set_refusing(&mut self, groups: BTreeSet<GroupId>) {
        match (self.refusing.is_empty(), groups.is_empty()) {
            (true, false) => {
                tracing::error!(groups = groups.len(), "too many nodes are full: new messages are refused")
            }
            (false, true) => tracing::info!("every group has room again: new messages are accepted"),
            _ => {}
        }
        self.refusing = groups;
    }
}

/// Whether a voter is full, and those that are up and have room are no majority. `is_full` is `None` for a node that is down.
pub(crate) fn lacks_room(members: &[GroupMember], is_full: impl Fn(NodeId) -> Option<bool>) -> bool {
    let voters: Vec<_> =
        members.iter().filter(|member| member.votes).map(|member| is_full(member.node)).collect();
    voters.contains(&Some(true))
        && !is_majority(voters.iter().filter(|full| **full == Some(false)).count(), voters.len())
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
        low_percent: 80,
        drops_oldest: false,
        queues_qos0: true,
        retained_index_bytes: u64::MAX,
        retained_cache_bytes: u64::MAX,
    };

    #[test]
    fn history_gets_a_tenth_of_the_disk_and_never_fills_it() {
        let bytes = |free: u64, store_bytes_max: u64| {
            let usage =
                DiskUsage { used: 10 << 30, free: free << 30, total: 1_000 << 30, ..DiskUsage::default() };
            let limits =
                StorageLimits { store_bytes_max: store_bytes_max << 30, reserve_bytes: 2 << 30, ..LIMITS };
            limits.retention_bytes(usage) >> 30
        };
        assert_eq!([bytes(900, 0), bytes(900, 50), bytes(12, 0), bytes(0, 0)], [100, 25, 10, 4]);
    }

    #[test]
    fn messages_are_accepted_again_only_with_some_slack() {
        let mut space = DiskSpace::default();
        let mut refused = |used, free| {
            space.update(DiskUsage { used, free, ..DiskUsage::default() }, &LIMITS, false);
            space.is_full()
        };
        assert!(!refused(1_000, 100) && refused(0, 99) && refused(0, 119) && !refused(0, 120));
        assert!(refused(1_001, 500) && refused(801, 500) && !refused(800, 500));
    }

    #[test]
    fn a_full_disk_of_another_node_is_reported_once_and_is_not_this_node_s() {
        let mut space = DiskSpace::default();
        let usage = DiskUsage { used: 200, free: 500, ..DiskUsage::default() };
        assert!(space.update(usage, &LIMITS, true) && !space.update(usage, &LIMITS, true));
        assert!(space.is_any_full() && !space.is_full() && space.low_bytes() == Some(480));
        assert!(!space.update(usage, &LIMITS, false) && !space.is_any_full());
    }

    #[test]
    fn a_group_refuses_only_without_a_majority_that_has_room() {
        let member = |node| GroupMember {
            replica: holdfast_log::ReplicaId::new(node),
            node: NodeId::new(node),
            votes: node < 3,
        };
        let refuses = |states: [Option<bool>; 4]| {
            lacks_room(&[0, 1, 2, 3].map(member), |node| states[node.get() as usize])
        };
        let (full, room, down) = (Some(true), Some(false), None);
        assert!(!refuses([full, room, room, full]) && !refuses([down, down, room, full]));
        assert!(refuses([full, full, room, room]) && refuses([full, down, room, room]));
    }

    #[test]
    fn the_disk_is_checked_each_second_or_after_many_bytes() {
        let mut space = DiskSpace::default();
        assert!(space.is_check_due(Duration::ZERO, &LIMITS) && !space.is_check_due(Duration::ZERO, &LIMITS));
        assert!(space.is_check_due(CHECK_INTERVAL, &LIMITS));
        space.written(1 << 30);
        assert!(space.is_check_due(CHECK_INTERVAL, &LIMITS) && !space.is_check_due(CHECK_INTERVAL, &LIMITS));
    }

    #[test]
    fn the_report_names_the_limit_and_divides_the_files() {
        let report = |used, free| {
            let mut space = DiskSpace::default();
            space.update(DiskUsage { used, free, total: 0, state: 100, messages: 700 }, &LIMITS, false);
            space.report(&LIMITS)
        };
        assert_eq!(report(900, 500).limit_reached, None);
        assert_eq!(report(1_100, 500).limit_reached, Some(StorageLimit::BytesMax));
        assert_eq!(report(1_100, 50).limit_reached, Some(StorageLimit::ReserveBytes));
        assert_eq!(
            report(1_100, 50).contents(),
            "700 B of messages, 100 B of state and 300 B of other files"
        );
    }
}
