//! The paths on which this boot has sent messages lately. They become the dependencies of its later messages.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::message::{Dependencies, Dependency, Path, PathMasks, PathPoint, Via};
use holdfast_node_base::routing::Partition;

const IDLE: Duration = Duration::from_secs(PathMasks::IDLE_SECONDS as u64);

/// The paths of one boot. Times are monotonic.
#[derive(Debug)]
pub(crate) struct SentPaths {
    node: u64,
    boot: u64,
    logs: BTreeMap<Partition, SentLog>,
    routers: BTreeMap<NodeId, SentRounds>,
    /// The logs in which any node has stored wills that new connections of this one follow.
    wills: BTreeMap<Path, FollowedWill>,
}

/// The last will on a path that a connection follows.
#[derive(Debug, Default)]
struct FollowedWill {
    point: PathPoint,
    /// Time of the last such connect.
    since: Duration,
}

#[derive(Debug, Default)]
struct SentLog {
    /// Sequence of the last proposal with records, and how far it is committed.
    proposed: u64,
    committed: u64,
    committed_at: Duration,
}

#[derive(Debug, Default)]
struct SentRounds {
    /// Number of the last round. A round is the QoS 0 of one turn.
    last: u64,
    is_open: bool,
    /// Mask of the partitions since the router was idle. It may have lost some, and still have their messages.
    partitions: u64,
    sent_at: Duration,
}

impl SentPaths {
    pub(super) fn new(node: NodeId, boot: u64) -> Self {
        Self {
            node: node.get(),
            boot,
            logs: BTreeMap::new(),
            routers: BTreeMap::new(),
            wills: BTreeMap::new(),
        }
    }

    pub(super) fn proposed(&mut self, partition: Partition, sequence: u64) {
        self.logs.entry(partition).or_default().proposed = sequence;
    }

    pub(super) fn committed(&mut self, group: GroupId, sequence: u64, now: Duration) {
        let log = Partition::of_group(group).and_then(|partition| self.logs.get_mut(&partition));
        if let Some(log) = log.filter(|log| log.committed < sequence.min(log.proposed)) {
            (log.committed, log.committed_at) = (sequence.min(log.proposed), now);
        }
    }

    /// The dependency on the records that this boot has committed in a partition.
    pub(super) fn last_committed(&self, partition: Partition) -> Option<Dependency> {
        let path = Path { sender: self.node, via: Via::Log(partition.get()) };
        let committed = PathPoint { boot: self.boot, sequence: self.logs.get(&partition)?.committed };
        Some(Dependency { path, committed, pending: 0 })
    }

    /// A connection begins whose messages follow these wills. Whoever depends on their partitions then depends on them.
    pub(crate) fn follow_wills(&mut self, places: Dependencies<'_>, now: Duration) {
        self.wills.retain(|_, will| now <= will.since + IDLE);
        for place in places {
            let will = self.wills.entry(place.path).or_default();
            *will = FollowedWill { point: place.committed.max(will.point), since: now };
        }
    }

    /// QoS 0 messages of a partition go to a router in this turn.
    pub(crate) fn routed(&mut self, router: NodeId, partition: Partition, now: Duration) {
        let rounds = self.routers.entry(router).or_default();
        if now > std::mem::replace(&mut rounds.sent_at, now) + IDLE {
            rounds.partitions = 0;
        }
        rounds.partitions |= PathMasks::bit(partition.get());
        rounds.last += u64::from(!std::mem::replace(&mut rounds.is_open, true));
    }

    /// Lets a router learn the last round again, because it may have missed its end.
    pub(crate) fn repeat_round(&mut self, router: NodeId) {
        self.routers
            .entry(router)
            .and_modify(|rounds| (rounds.last, rounds.is_open) = (rounds.last + 1, true));
    }

    /// Ends the rounds of this turn.
    pub(crate) fn end_rounds(&mut self) -> impl Iterator<Item = (NodeId, PathPoint)> {
        let boot = self.boot;
        self.routers.iter_mut().filter_map(move |(router, rounds)| {
            std::mem::take(&mut rounds.is_open)
                .then_some((*router, PathPoint { boot, sequence: rounds.last }))
        })
    }

    /// The dependencies on all that was sent on some paths so far.
    pub(crate) fn dependencies(&self, masks: PathMasks, now: Duration) -> impl Iterator<Item = Dependency> {
        let on = |via, sequence, pending| Dependency {
            path: Path { sender: self.node, via },
            committed: PathPoint { boot: self.boot, sequence },
            pending,
        };
        let logs = self.logs.iter().filter(move |(partition, log)| {
            masks.logs & PathMasks::bit(partition.get()) != 0
                && (log.committed < log.proposed || now <= log.committed_at + IDLE)
        });
        let routers = self
            .routers
            .iter()
            .filter(move |(_, rounds)| masks.routes & rounds.partitions != 0 && now <= rounds.sent_at + IDLE);
        let wills = self.wills.iter().filter(move |(path, will)| {
            matches!(path.via, Via::Log(partition) if masks.logs & PathMasks::bit(partition) != 0)
                && now <= will.since + IDLE
        });
        logs.map(move |(partition, log)| {
            on(Via::Log(partition.get()), log.committed, log.proposed - log.committed)
        })
        .chain(routers.map(move |(router, rounds)| on(Via::Router(router.get()), rounds.last, 0)))
        .chain(wills.map(|(path, will)| Dependency {
            path: *path,
            committed: will.point,
            pending: 0,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_a_dependency_until_it_is_committed_and_idle() {
        let (mut paths, partition) = (SentPaths::new(NodeId::new(1), 1), Partition::new(1));
        paths.proposed(partition, 4);
        paths.proposed(Partition::new(2), 1);
        paths.routed(NodeId::new(2), partition, IDLE);
        paths.routed(NodeId::new(2), partition, IDLE);
        let at = |paths: &SentPaths, now| -> Vec<_> {
            let all = paths.dependencies(PathMasks { logs: 2, routes: 2 }, now);
            all.map(|one| (one.path.via, one.committed.sequence, one.pending)).collect()
        };
        assert_eq!(at(&paths, 2 * IDLE), [(Via::Log(1), 0, 4), (Via::Router(2), 1, 0)]);
        paths.committed(partition.group(), 5, 2 * IDLE);
        assert_eq!(at(&paths, 3 * IDLE), [(Via::Log(1), 4, 0)]);
        assert_eq!(at(&paths, 4 * IDLE), []);
    }

    #[test]
    fn the_will_that_another_node_has_stored_is_a_dependency_of_its_partition_for_a_while() {
        let partition = Partition::new(1);
        let mut leader = SentPaths::new(NodeId::new(2), 7);
        leader.proposed(partition, 4);
        leader.committed(partition.group(), 4, IDLE);
        let place = leader.last_committed(partition).expect("it has committed");
        let mut paths = SentPaths::new(NodeId::new(1), 1);
        paths.follow_wills(Dependencies(&Dependency::encode_all(vec![place])), IDLE);
        let of = |logs, now| Vec::from_iter(paths.dependencies(PathMasks { logs, routes: 0 }, now));
        assert_eq!([of(2, 2 * IDLE), of(1, IDLE), of(2, 3 * IDLE)], [vec![place], vec![], vec![]]);
    }
}
