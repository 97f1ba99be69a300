//! Where age, size and the disks of its replicas want a log to begin, whoever needs it.

use holdfast_log::{Offset, Stamp};
use holdfast_node_api::answer::NodeStorage;
use holdfast_node_base::routing::Partition;
use holdfast_node_retention::{History, HistoryLimit, PartitionRoom, Targets};
use holdfast_node_time::millis;

use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::storage::disk_space::{DiskSpace, StorageLimits};
use crate::storage::headroom::usable_bytes;

/// The limits and disks that decide the targets at one moment.
pub(super) struct StorageView<'a> {
    groups: &'a Groups,
    peers: &'a Peers,
    space: &'a DiskSpace,
    limits: &'a StorageLimits,
    /// Group time, ms.
    now: u64,
    own_limit: Option<HistoryLimit>,
}

impl<'a> StorageView<'a> {
    pub(super) fn new(
        groups: &'a Groups,
        peers: &'a Peers,
        space: &'a DiskSpace,
        limits: &'a StorageLimits,
        now: u64,
    ) -> Self {
        Self { groups, peers, space, limits, now, own_limit: own_history_limit(groups, space) }
    }

    pub(super) fn targets(&self, partition: Partition, room: Option<PartitionRoom>) -> Targets {
        let Self { groups, peers, limits, .. } = self;
        let group = partition.group();
        // All replicas of a partition begin at the same offset, so the node with the least room decides.
        let others = groups.members(group).into_iter().filter_map(|member| {
            let figures = peers.node_figures(member.node)?;
            Some(HistoryLimit {
                partition_bytes_max: figures.partition_bytes_max?,
                generation: figures.generation_limit,
            })
        });
        let history_bytes =
            others.chain(self.own_limit).map(|limit| limit.bytes_of(partition)).fold(limits.bytes, u64::min);
        // A limit in bytes spares what follows the last mark. In a sealed partition that is older than all open ones.
        let end_without_room = groups.route.sealed_end(partition).filter(|_| history_bytes == 0).unwrap_or(0);
        let is_disk_low = has_low_disk(partition, groups, peers, self.space);
        let bytes = history_bytes.saturating_add(bytes_beside_history(partition, groups, is_disk_low));
        let start_for = |older_than, bytes| {
            groups.engine.log_start_for(group, Stamp::new(older_than), bytes).map_or(0, Offset::get)
        };
        let room_use = groups.retention[partition.index()].owed.room;
        Targets {
            first: groups.reader.bounds(group).map_or(0, |(first, _)| first.get()),
            soft: start_for(self.now.saturating_sub(millis(limits.age)), bytes).max(end_without_room),
            hard: start_for(0, limits.hard_bytes),
            for_room: room.zip(room_use).map_or(0, |(room, used)| start_for(0, room.log_bytes_max(used))),
            is_disk_low,
        }
    }

    /// Bytes that the copies of this leader may take on the fullest disk with a replica of the partition.
    pub(super) fn copy_room(&self, partition: Partition) -> u64 {
        let members = self.groups.members(partition.group());
        // A full follower gets no entries while the others are a majority.
        let needs_full_nodes = self.space.refuses(partition.group());
        let written = members.iter().filter(|member| needs_full_nodes || !self.peers.is_full(member.node));
        let others = written.filter_map(|member| {
            let figures = self.peers.node_figures(member.node)?;
            Some(usable_bytes(figures.disk_free_bytes, NodeStorage::from(figures.storage?).reserve_bytes))
        });
        let own = usable_bytes(self.space.usage().free, self.limits.reserve_bytes);
        // The other nodes lead partitions on the same disks.
        others.fold(own, u64::min) / members.len().max(1) as u64
    }
}

/// Whether a replica of the partition is on a disk above `storage.low`.
fn has_low_disk(partition: Partition, groups: &Groups, peers: &Peers, space: &DiskSpace) -> bool {
    let mut others =
        groups.members(partition.group()).into_iter().filter_map(|member| peers.node_figures(member.node));
    is_low(space) || others.any(|figures| figures.low_bytes.is_some_and(|low| figures.stored_bytes > low))
}

fn is_low(space: &DiskSpace) -> bool {
    space.is_full() || space.low_bytes().is_some_and(|low| space.usage().used > low)
}

/// Bytes of a log that do not count against the limits for history: the owed ones in bundles. On a low disk history makes room for them.
fn bytes_beside_history(partition: Partition, groups: &Groups, is_disk_low: bool) -> u64 {
    if is_disk_low { 0 } else { groups.retention[partition.index()].owed.kept_bytes }
}

/// The limit with which the partitions of this node fit `retention.node_bytes`. `None`: they fit.
pub(crate) fn own_history_limit(groups: &Groups, space: &DiskSpace) -> Option<HistoryLimit> {
    let histories: Vec<History> = groups
        .statuses()
        .filter_map(|status| {
            let partition = Partition::of_group(status.group)?;
            let beside = bytes_beside_history(partition, groups, is_low(space));
            Some(History { partition: partition.get(), bytes: status.log_bytes.saturating_sub(beside) })
        })
        .collect();
    HistoryLimit::of(groups.route, &histories, space.retention_bytes()?)
}
