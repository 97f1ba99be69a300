//! The headroom of full nodes: space beyond their limits for readers that must write before they release the log.
//!
//! A republish integration stores its outputs first. Other integrations and shared subscriptions do so with replies and dead
//! letters. If these were refused like new messages, they would wait for retention, and retention for them.
//!
//! Pure. Sizes are bytes, and times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::placement::GroupMember;
use holdfast_log::NodeId;
use holdfast_node_api::answer::NodeStorage;

/// The part by which a store may grow beyond `storage.bytes_max`. Files are rewritten only when a quarter or a third of them is
/// garbage, so with less even outputs of the size of their sources could use it up for good.
const GROWTH_PERCENT: u64 = 50;
/// It may always grow so far, because space is freed in whole files.
const GROWTH_BYTES_MIN: u64 = 8 << 20;
/// The part of `storage.reserve_bytes` that stays free. The garbage collection needs half of it.
const KEPT_RESERVE_PERCENT: u64 = 60;
/// Time for which one allowance lasts. The nodes look at their disks as often.
const INTERVAL: Duration = Duration::from_secs(1);
/// The nodes together write this part of the headroom in an interval. A record is written twice, and shows in the figures of a
/// peer only some intervals later.
const INTERVALS: u64 = 16;
/// A node that is nearly full stays so until it uses this much less, in percent of its available space.
const SLACK_PERCENT: u64 = 5;

/// The free bytes that a node may use in order to make room.
pub(super) fn usable_bytes(free: u64, reserve_bytes: u64) -> u64 {
    free.saturating_sub(reserve_bytes / 100 * KEPT_RESERVE_PERCENT)
}

/// The last look of a node at its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeSpace {
    pub(super) node: NodeId,
    pub(super) stored: u64,
    pub(super) free: u64,
    pub(super) storage: NodeStorage,
}

impl NodeSpace {
    /// The stored part of the space that the store can get, in percent.
    fn used_percent(self) -> u64 {
        let on_disk = self.stored.saturating_add(self.free).saturating_sub(self.storage.reserve_bytes);
        self.stored * 100 / on_disk.min(self.storage.bytes_max.unwrap_or(u64::MAX)).max(1)
    }
}

/// What a node can still take.
#[derive(Clone, Copy, Debug)]
struct Room {
    /// By `storage.bytes_max`.
    in_store: u64,
    /// By `storage.reserve_bytes`.
    on_disk: u64,
}

/// The headroom of all nodes, as this one knows it.
#[derive(Debug, Default)]
pub(super) struct Headroom {
    /// The size of each full store when it was first seen full. That may be far above a limit that was lowered.
    stored_when_full: BTreeMap<NodeId, u64>,
    /// Of the nodes that are up.
    rooms: BTreeMap<NodeId, Room>,
    /// The stored bytes of those that are nearly full.
    pub(super) nearly_full: BTreeMap<NodeId, u64>,
    /// What this node has admitted in the current interval.
    admitted: u64,
    interval_end: Duration,
}

impl Headroom {
    /// Takes the figures of the nodes that are up.
    pub(super) fn update(&mut self, now: Duration, nodes: impl Iterator<Item = NodeSpace>) {
        self.rooms = nodes.map(|space| (space.node, self.room_of(space))).collect();
        if now >= self.interval_end {
            self.interval_end = now + INTERVAL;
            self.admitted = 0;
        }
    }

    /// Finds the nodes that use this part of their available space, in percent.
    pub(super) fn find_nearly_full(&mut self, nodes: &[NodeSpace], percent: u64) {
        let slack = |node| if self.nearly_full.contains_key(node) { SLACK_PERCENT } else { 0 };
        let nearly_full = nodes.iter().filter(|space| space.used_percent() + slack(&space.node) >= percent);
        self.nearly_full = nearly_full.map(|space| (space.node, space.stored)).collect();
    }

    fn room_of(&mut self, NodeSpace { node, stored, free, storage }: NodeSpace) -> Room {
        let stored_when_full = if storage.limit_reached.is_some() {
            *self.stored_when_full.entry(node).or_insert(stored)
        } else {
            self.stored_when_full.remove(&node);
            0
        };
        let in_store = storage.bytes_max.map_or(u64::MAX, |bytes_max| {
            let base = bytes_max.max(stored_when_full);
            let growth = (base / 100 * GROWTH_PERCENT).max(GROWTH_BYTES_MIN);
            (base + growth).saturating_sub(stored)
        });
        Room { in_store, on_disk: usable_bytes(free, storage.reserve_bytes) }
    }

    /// Whether an entry may be stored now in a partition with these members. It is counted if so.
    pub(super) fn admit(&mut self, members: &[GroupMember], bytes: usize) -> bool {
        let allowance = self.room_in(members).div_ceil(INTERVALS * self.rooms.len().max(1) as u64);
        // The first entry of an interval may have any size, or a large one would wait for ever.
        let is_admitted = self.admitted < allowance;
        if is_admitted {
            self.admitted += bytes as u64;
        }
        is_admitted
    }

    /// No disk may fill up. For `storage.bytes_max` a majority decides: a node with a lower limit than the others exceeds it
    /// anyway when its vote is needed.
    fn room_in(&self, members: &[GroupMember]) -> u64 {
        let voters =
            || members.iter().filter(|member| member.votes).map(|member| self.rooms.get(&member.node));
        let on_disks = voters().flatten().map(|room| room.on_disk).min();
        let mut in_stores: Vec<u64> = voters().map(|room| room.map_or(0, |room| room.in_store)).collect();
        in_stores.sort_unstable_by(|one, other| other.cmp(one));
        let in_majority = in_stores.get(in_stores.len() / 2).copied();
        on_disks.min(in_majority).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_log::ReplicaId;
    use holdfast_node_api::answer::StorageLimit;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A node with a limit and a reserve of 100 MiB each.
    fn space(node: u64, stored_mib: u64, free_mib: u64) -> NodeSpace {
        let storage = NodeStorage {
            bytes_max: Some(100 * MIB),
            reserve_bytes: 100 * MIB,
            limit_reached: (stored_mib > 80).then_some(StorageLimit::BytesMax),
            ..NodeStorage::default()
        };
        NodeSpace { node: NodeId::new(node), stored: stored_mib * MIB, free: free_mib * MIB, storage }
    }

    fn voters(count: u64) -> Vec<GroupMember> {
        let voter =
            |node| GroupMember { replica: ReplicaId::new(node), node: NodeId::new(node), votes: true };
        (0..count).map(voter).collect()
    }

    /// The room in MiB of a partition with so many voters, after a look.
    fn room(headroom: &mut Headroom, count: u64, nodes: &[NodeSpace]) -> u64 {
        headroom.update(Duration::ZERO, nodes.iter().copied());
        headroom.room_in(&voters(count)) / MIB
    }

    #[test]
    fn a_store_grows_by_half_from_where_it_became_full() {
        let mut headroom = Headroom::default();
        let rooms =
            [300, 310, 460, 90, 80, 100, 150].map(|mib| room(&mut headroom, 1, &[space(0, mib, 999)]));
        assert_eq!(rooms, [150, 140, 0, 360, 70, 50, 0]);
    }

    #[test]
    fn a_majority_decides_about_the_limit_and_the_fullest_disk_about_the_reserve() {
        let mut headroom = Headroom::default();
        let mut of = |nodes: &[NodeSpace]| room(&mut headroom, 3, nodes);
        assert_eq!(of(&[space(0, 100, 999), space(1, 100, 999), space(2, 100, 70)]), 10);
        assert_eq!(of(&[space(0, 200, 999), space(1, 105, 999), space(2, 110, 999)]), 40);
        assert_eq!(of(&[space(0, 200, 999), space(1, 105, 999)]), 0, "a node that is down has no room");
        assert_eq!(of(&[space(0, 100, 999), space(1, 100, 999), space(2, 100, 60)]), 0);
    }

    #[test]
    fn three_writers_with_late_figures_stay_within_the_headroom() {
        let mut writers = [(); 3].map(|()| Headroom::default());
        let mut history = vec![100 * MIB; 3];
        for second in 0..200 {
            let seen = history[history.len() - 3];
            let mut stored = history[history.len() - 1];
            for writer in &mut writers {
                let nodes = (0..3).map(|node| NodeSpace { stored: seen, ..space(node, 100, 999) });
                writer.update(Duration::from_secs(second), nodes);
                while writer.admit(&voters(3), 1_000) {
                    stored += 2_000;
                }
            }
            history.push(stored);
        }
        let stored = history.last().unwrap() / MIB;
        assert!((149..=152).contains(&stored), "{stored} MiB");
    }
}
