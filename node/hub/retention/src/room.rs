//! How partitions share the room of nodes that are short of it, with `retention.when_full = "drop_oldest"`.
//!
//! On each such node history makes room first, and then what only offline sessions are owed. Among partitions the largest give
//! first. A partition follows its voters only as far as it needs them for a majority.

use std::collections::BTreeMap;

use holdfast_cluster::placement::GroupMember;
use holdfast_log::NodeId;
use holdfast_node_channel::cleaning::RoomUse;

use crate::history_limit::fair_share;

/// Offline sessions may keep this part of a node's room. If others fill the rest, their loss would gain too little.
const OFFLINE_DIVISOR_MAX: u64 = 8;
/// The newest records take at most this part of a node's room from offline sessions. More is a burst, which may be history in
/// a few seconds. Traffic that the node can take without a refusal stays below it.
const RECENT_DIVISOR: u64 = 3;

/// A node with `retention.when_full = "drop_oldest"` that is short of room.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Shortage {
    /// Plain bytes that its partitions may have together.
    #[prost(uint64, tag = "1")]
    pub log_bytes_max: u64,
    /// Bytes that a round of cleaning may copy in all its partitions.
    #[prost(uint64, tag = "2")]
    pub copy_bytes_max: u64,
    /// Whether offline sessions have to make room too. Otherwise only history does.
    #[prost(bool, tag = "3")]
    pub is_nearly_full: bool,
}

/// A partition, as its leader has last reported it.
#[derive(Clone, Debug)]
pub struct PartitionLoad {
    /// Its replicas.
    pub members: Vec<GroupMember>,
    /// The plain size of its log.
    pub log_bytes: u64,
    /// `None`: no round has measured it.
    pub used: Option<RoomUse>,
}

/// The limits of one partition. Unit: plain bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRoom {
    /// For records that nobody is owed.
    pub history_bytes_max: u64,
    /// For records that only offline sessions are owed.
    pub offline_bytes_max: u64,
    /// Its part of what a round may copy. The partitions of one leader pool their parts.
    pub copy_bytes_max: u64,
}

impl PartitionRoom {
    /// The size of a log whose history fits.
    pub fn log_bytes_max(self, used: RoomUse) -> u64 {
        (used.fixed_bytes + used.offline_bytes).saturating_add(self.history_bytes_max)
    }
}

/// The limits of each partition. `None`: the voters that have room are a majority.
pub fn divide_room(
    partitions: &[PartitionLoad],
    shortages: &BTreeMap<NodeId, Shortage>,
) -> Vec<Option<PartitionRoom>> {
    let is_short: Vec<bool> = partitions
        .iter()
        .map(|partition| of_majority(partition, |node| shortages.get(&node).map(|_| 0)).is_some())
        .collect();
    let room_on = |(node, shortage): (&NodeId, &Shortage)| {
        let stored = partitions.iter().zip(&is_short).filter(|(partition, _)| partition.is_on(*node));
        let uses: Vec<_> = stored.map(|(partition, is_short)| partition.room_use(*is_short)).collect();
        (*node, room_of_node(*shortage, &uses))
    };
    let rooms: BTreeMap<NodeId, PartitionRoom> = shortages.iter().map(room_on).collect();
    let room_of = |partition: &PartitionLoad| {
        let limit = |of: fn(&PartitionRoom) -> u64| of_majority(partition, |node| rooms.get(&node).map(of));
        Some(PartitionRoom {
            history_bytes_max: limit(|room| room.history_bytes_max)?,
            offline_bytes_max: limit(|room| room.offline_bytes_max)?,
            copy_bytes_max: limit(|room| room.copy_bytes_max)?,
        })
    };
    partitions.iter().map(room_of).collect()
}

impl PartitionLoad {
    fn is_on(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.node == node)
    }

    fn room_use(&self, is_short: bool) -> RoomUse {
        if is_short {
            // Until it is measured, all of it may be history. So nobody loses a message for it.
            self.used.unwrap_or_default()
        } else {
            RoomUse { fixed_bytes: self.log_bytes, ..RoomUse::default() }
        }
    }
}

/// The highest limit that a majority of the voters can keep. `None`: a majority has no limit. A node that is down has none.
fn of_majority(partition: &PartitionLoad, limit_of: impl Fn(NodeId) -> Option<u64>) -> Option<u64> {
    let voters = || partition.members.iter().filter(|member| member.votes);
    let mut limits: Vec<u64> = voters().filter_map(|member| limit_of(member.node)).collect();
    limits.sort_unstable();
    let spare_voters = voters().count().saturating_sub(1) / 2;
    limits.get(spare_voters).copied()
}

/// The limits with which these partitions fit a node.
fn room_of_node(shortage: Shortage, uses: &[RoomUse]) -> PartitionRoom {
    let fixed_bytes: u64 = uses.iter().map(|used| used.fixed_bytes).sum();
    let recent_bytes: u64 = uses.iter().map(|used| used.recent_bytes).sum();
    let burst_bytes = recent_bytes.saturating_sub(shortage.log_bytes_max / RECENT_DIVISOR);
    let room = shortage.log_bytes_max.saturating_sub(fixed_bytes);
    let room_after_burst = shortage.log_bytes_max.saturating_sub(fixed_bytes.saturating_sub(burst_bytes));
    let histories: Vec<u64> = uses.iter().map(|used| used.history_bytes).collect();
    let backlogs: Vec<u64> = uses.iter().map(|used| used.offline_bytes).collect();
    let for_history = room.saturating_sub(backlogs.iter().sum());
    let for_backlogs = room_after_burst.max(shortage.log_bytes_max / OFFLINE_DIVISOR_MAX);
    let offline_bytes_max = fair_share(backlogs, for_backlogs).filter(|_| shortage.is_nearly_full);
    PartitionRoom {
        history_bytes_max: if for_history == 0 {
            0
        } else {
            fair_share(histories, for_history).unwrap_or(u64::MAX)
        },
        offline_bytes_max: offline_bytes_max.unwrap_or(u64::MAX),
        copy_bytes_max: shortage.copy_bytes_max / uses.len().max(1) as u64,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_log::ReplicaId;

    use super::*;

    const ALL: u64 = u64::MAX;

    fn partition(nodes: &[u64], [fixed_bytes, history_bytes, offline_bytes]: [u64; 3]) -> PartitionLoad {
        let voter = |node: &u64| GroupMember {
            replica: ReplicaId::new(*node),
            node: NodeId::new(*node),
            votes: true,
        };
        PartitionLoad {
            members: nodes.iter().map(voter).collect(),
            log_bytes: fixed_bytes + history_bytes + offline_bytes,
            used: Some(RoomUse { fixed_bytes, history_bytes, offline_bytes, recent_bytes: 0 }),
        }
    }

    /// The limits for history and offline sessions, if the first nodes have these shortages.
    fn limits(partitions: &[PartitionLoad], shortages: &[(u64, bool)]) -> Vec<Option<(u64, u64)>> {
        let shortage = |&(log_bytes_max, is_nearly_full): &(u64, bool)| Shortage {
            log_bytes_max,
            copy_bytes_max: 0,
            is_nearly_full,
        };
        let shortages = (0..).map(NodeId::new).zip(shortages.iter().map(shortage)).collect();
        let rooms = divide_room(partitions, &shortages).into_iter();
        rooms.map(|room| room.map(|room| (room.history_bytes_max, room.offline_bytes_max))).collect()
    }

    #[test]
    fn the_history_of_all_partitions_goes_before_the_largest_backlog() {
        let partitions = [partition(&[0], [10, 0, 80]), partition(&[0], [10, 50, 5])];
        assert_eq!(limits(&partitions, &[(200, true)])[0], Some((ALL, ALL)));
        assert_eq!(limits(&partitions, &[(125, true)])[0], Some((20, ALL)));
        assert_eq!(limits(&partitions, &[(85, false)])[0], Some((0, ALL)));
        assert_eq!(limits(&partitions, &[(85, true)])[0], Some((0, 60)));
    }

    #[test]
    fn one_node_of_three_deletes_nothing_and_of_two_the_larger_decides() {
        let partitions = [partition(&[0, 1, 2], [0, 0, 100])];
        assert_eq!(limits(&partitions, &[(10, true)]), [None]);
        assert_eq!(limits(&partitions, &[(10, true), (60, false)]), [Some((0, ALL))]);
        assert_eq!(limits(&partitions, &[(10, true), (60, true)]), [Some((0, 60))]);
        assert_eq!(limits(&partitions, &[(10, true), (60, true), (80, true)]), [Some((0, 60))]);
    }

    #[test]
    fn a_partition_with_room_elsewhere_keeps_everything_and_one_that_is_not_measured_costs_nobody_a_message()
    {
        let short = partition(&[0, 1, 2], [0, 0, 100]);
        let shortages = [(120, true); 2];
        let partitions =
            [short.clone(), partition(&[0, 3, 4], [0, 0, 50]), partition(&[1, 3, 4], [0, 0, 50])];
        assert_eq!(limits(&partitions, &shortages), [Some((0, 70)), None, None]);
        let unmeasured = PartitionLoad { used: None, ..short.clone() };
        assert_eq!(limits(&[short, unmeasured], &shortages)[0], Some((ALL, ALL)));
    }

    #[test]
    fn a_burst_takes_at_most_a_third_of_the_room_from_offline_sessions() {
        let after = |recent_bytes| {
            let mut load = partition(&[0], [recent_bytes, 0, 900]);
            load.used = load.used.map(|used| RoomUse { recent_bytes, ..used });
            limits(&[load], &[(900, true)])[0]
        };
        assert_eq!([100, 300, 2_000].map(after), [Some((0, 800)), Some((0, 600)), Some((0, 600))]);
    }

    #[test]
    fn small_backlogs_stay_if_connected_subscribers_or_integrations_fill_the_disk() {
        assert_eq!(limits(&[partition(&[0], [900, 0, 100])], &[(800, true)]), [Some((0, ALL))]);
        assert_eq!(limits(&[partition(&[0], [900, 0, 300])], &[(800, true)]), [Some((0, 100))]);
    }
}
