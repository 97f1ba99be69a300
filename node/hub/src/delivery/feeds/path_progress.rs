//! How far the workers of this node have got each path, where they cannot see that from its records.
//!
//! A worker names the points that its records wait for. The hub knows them from a replica, or asks the leader or router, which reports
//! each step until the point is passed. After such a question the batches of a feed name the points of that path for a while, so a steady load
//! asks rarely. Invariant: a point reaches the workers behind all records before it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::link::Lane;
use holdfast_log::{BootEpoch, NodeId, Proposer};
use holdfast_node_base::message::{Path, PathPoint, Via};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::Event;
use holdfast_node_feed::message::{FeedMessageKind, PathMark, PathMarks};

use super::{PartitionFeeds, send};
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::worker_queues::WorkerQueues;

/// Time after which a question is repeated, and after which a router that leads nothing is not waited for.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which the question of another node is kept.
const QUESTION_LIFE: Duration = Duration::from_secs(2);

/// Time without progress after which the question of a worker is dropped. Its records have long gone on.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Time for which the batches of a skipped round are dropped. It is longer than any message waits for an earlier one.
const SKIPPED_LIFE: Duration = Duration::from_secs(10);

/// Points that wait for their records. Further ones are dropped, and asked for again.
const EARLY_MAX: usize = 4_096;

/// Open questions in both directions. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct PathProgress {
    /// The points whose records the workers have got, as far as other nodes and rounds have said so.
    reached: BTreeMap<Path, PathPoint>,
    /// The last round on each path of a router. Its batches may still be deferred.
    rounds: BTreeMap<Path, PathPoint>,
    early: Vec<EarlyPoint>,
    of_workers: BTreeMap<Path, Question>,
    of_nodes: BTreeMap<(NodeId, Path), Question>,
    /// Rounds that were given up with the link to their router. It may still forward them, until it reports their end.
    skipped: BTreeMap<Path, Question>,
}

/// A point that may have come before its records.
#[derive(Debug)]
struct EarlyPoint {
    path: Path,
    point: PathPoint,
    /// Of a log the offset that its feed has to reach; of a router the number of deferred batches before it.
    after: u64,
    /// Whether the workers get it without a question.
    is_awaited: bool,
}

#[derive(Debug, Default)]
struct Question {
    wanted: PathPoint,
    answered: PathPoint,
    /// Of a worker's question the time of the last progress; else that at which it came.
    since: Duration,
    /// The node to which it was passed on, and when.
    asked: Option<(NodeId, Duration)>,
}

impl Question {
    /// Whether a point is news for the one who asks.
    fn take_answer(&mut self, point: PathPoint) -> bool {
        let is_new = point > self.answered;
        self.answered = self.answered.max(point);
        is_new
    }
}

impl PathProgress {
    /// Whether nobody waits for a path.
    pub(super) fn is_idle(&self) -> bool {
        self.early.is_empty()
            && self.of_workers.is_empty()
            && self.of_nodes.is_empty()
            && self.skipped.is_empty()
    }

    /// All batches of a round have come, behind so many deferred ones.
    pub(super) fn round_ended(&mut self, path: Path, point: PathPoint, after: u64, is_awaited: bool) {
        raise(&mut self.rounds, path, point);
        if self.skipped.get(&path).is_some_and(|question| question.wanted <= point) {
            self.skipped.remove(&path);
        }
        self.add_early(EarlyPoint { path, point, after, is_awaited });
    }

    /// Whether later messages may have passed the next batch on a path.
    pub(super) fn is_overtaken(&self, path: Path) -> bool {
        self.skipped.contains_key(&path)
    }

    fn add_early(&mut self, point: EarlyPoint) {
        if self.early.len() < EARLY_MAX {
            self.early.push(point);
        }
    }

    /// The workers get a batch of a feed that has passed these proposals.
    pub(super) fn feed_passed(&mut self, partition: Partition, proposals: &[Proposer]) {
        for Proposer { node, boot, sequence } in proposals {
            let path = Path { sender: node.get(), via: Via::Log(partition.get()) };
            raise(&mut self.reached, path, PathPoint { boot: boot.get(), sequence: sequence.get() });
        }
    }
}

fn raise(points: &mut BTreeMap<Path, PathPoint>, path: Path, point: PathPoint) {
    let known = points.entry(path).or_default();
    *known = point.max(*known);
}

fn skip_round(skipped: &mut BTreeMap<Path, Question>, path: Path, point: PathPoint, since: Duration) {
    let question = skipped.entry(path).or_default();
    *question = Question { wanted: point.max(question.wanted), since, ..Question::default() };
}

/// The partition of a log, if the cluster has it and it is open. Nothing is on its way in any other.
fn partition_of(path: Path, groups: &Groups) -> Option<Partition> {
    let Via::Log(number) = path.via else { return None };
    groups.route.numbered(number.into()).filter(|_| !groups.route.is_sealed(number))
}

/// How far this node's replica has applied the proposals of a boot.
fn applied(groups: &Groups, partition: Partition, sender: u64, boot: u64) -> PathPoint {
    let (group, node) = (partition.group(), NodeId::new(sender));
    let closed =
        groups.engine.closed(group, node).map(|closed| PathPoint { boot: closed.get(), sequence: u64::MAX });
    let last = groups.engine.last_sequence(group, node, BootEpoch::new(boot)).filter(|last| last.get() > 0);
    last.map(|last| PathPoint { boot, sequence: last.get() }).max(closed).unwrap_or_default()
}

/// A worker waits for points.
pub(crate) fn await_paths(
    feeds: &mut PartitionFeeds,
    workers: &mut WorkerQueues,
    worker: u32,
    points: Vec<(Path, PathPoint)>,
    since: Duration,
) {
    workers.start_entries(worker, feeds.next_offsets());

    for (path, point) in points {
        let question =
            feeds.paths.of_workers.entry(path).or_insert(Question { since, ..Question::default() });
        if point > question.wanted {
            (question.wanted, question.asked) = (point, None);
        } else if point <= question.answered {
            // The worker may not have got the feeds at that time.
            question.answered = PathPoint::default();
        }
    }
}

/// Another node waits for points.
pub(super) fn receive_questions(
    feeds: &mut PartitionFeeds,
    groups: &Groups,
    from: NodeId,
    marks: &[PathMark],
    now: Duration,
) {
    for (path, wanted) in marks.iter().filter_map(|mark| Some((mark.path()?, mark.point()))) {
        feeds.paths.of_nodes.insert((from, path), Question { wanted, since: now, ..Question::default() });
        if let Some(partition) = partition_of(path, groups) {
            feeds.sources.report_proposals(partition, from, NodeId::new(path.sender), now);
        }
    }
}

/// A leader has applied points.
pub(super) fn receive_answers(
    feeds: &mut PartitionFeeds,
    groups: &mut Groups,
    workers: &WorkerQueues,
    marks: &[PathMark],
) {
    let mut lagging = BTreeSet::new();
    for (path, mark) in marks.iter().filter_map(|mark| Some((mark.path()?, mark))) {
        let Some(partition) = partition_of(path, groups) else { continue };
        if !feeds.sinks[partition.index()].follows_replica() {
            feeds.paths.add_early(EarlyPoint {
                path,
                point: mark.point(),
                after: mark.after,
                is_awaited: false,
            });
        } else if applied(groups, partition, path.sender, mark.point().boot) < mark.point() {
            lagging.insert(partition.group());
        }
    }
    // On a congested node the replica is only slow, and a read would wait in the same queue as the appends.
    if !lagging.is_empty() && !workers.rounds.is_congested() {
        // The leader has left the commit notice out. Its answer to a read brings the commit index.
        groups.read_index(&Vec::from_iter(lagging));
        workers.wake_hub();
    }
}

/// Reports progress to the nodes that wait for it.
pub(super) fn answer_nodes(feeds: &mut PartitionFeeds, groups: &Groups, peers: &mut Peers, now: Duration) {
    let mut answers: BTreeMap<NodeId, PathMarks> = BTreeMap::new();
    feeds.paths.of_nodes.retain(|&(node, path), question| {
        if let Some(partition) = partition_of(path, groups) {
            let point = applied(groups, partition, path.sender, question.wanted.boot);
            if question.take_answer(point) {
                let end = groups.machines.next_offsets[partition.index()];
                let after = feeds.sources.matches_below(partition, node, end).unwrap_or(end);
                answers.entry(node).or_default().marks.push(PathMark::new(path, point, after));
            }
        } else {
            let is_lost = path.sender != groups.node.get() && !peers.is_up(NodeId::new(path.sender));
            let point = if is_lost { Some(&question.wanted) } else { feeds.paths.rounds.get(&path) };
            if let Some(point) = point.copied().filter(|point| question.take_answer(*point)) {
                feeds.qos0.mark(node, path, point);
            }
        }
        question.answered < question.wanted && now < question.since + QUESTION_LIFE
    });
    for (node, marks) in answers {
        send(peers, node, Lane::Feed, FeedMessageKind::Applied(marks));
    }
    feeds.qos0.flush(peers);
}

/// Reports progress to the workers.
pub(super) fn answer_workers(
    feeds: &mut PartitionFeeds,
    groups: &Groups,
    peers: &Peers,
    workers: &mut WorkerQueues,
    now: Duration,
) {
    let (paths, mut news) = (&mut feeds.paths, Vec::new());
    let has_come = |early: &mut EarlyPoint| match partition_of(early.path, groups) {
        Some(partition) => feeds.sinks[partition.index()].has_reached(early.after),
        None => feeds.qos0.has_released(early.after),
    };
    for EarlyPoint { path, point, is_awaited, .. } in paths.early.extract_if(.., has_come) {
        raise(&mut paths.reached, path, point);
        news.extend(is_awaited.then_some((path, point)));
    }
    let is_lost = |node: u64| node != groups.node.get() && !peers.is_up(NodeId::new(node));
    paths.of_workers.retain(|&path, question| {
        let told = paths.reached.get(&path).copied().unwrap_or_default();
        let point = match (path.via, partition_of(path, groups)) {
            (_, Some(partition))
                if feeds.sinks[partition.index()].follows_replica()
                    && feeds.sinks[partition.index()]
                        .has_reached(groups.machines.next_offsets[partition.index()]) =>
            {
                applied(groups, partition, path.sender, question.wanted.boot)
            }
            (Via::Log(_), None) => question.wanted,
            _ if told >= question.wanted || paths.early.iter().any(|early| early.path == path) => told,
            (Via::Router(router), _) if is_lost(router) => {
                skip_round(&mut paths.skipped, path, question.wanted, now);
                question.wanted
            }
            (Via::Router(router), _) if router == groups.node.get() && is_lost(path.sender) => {
                question.wanted
            }
            (Via::Router(router), _)
                if now > question.since + ASK_INTERVAL && leads_no_partition(router, groups) =>
            {
                workers.send_to_all(|| Event::RoutersReplaced);
                question.wanted
            }
            _ => told,
        };
        if question.take_answer(point) {
            question.since = now;
            news.push((path, point));
        }
        question.answered < question.wanted && now < question.since + SILENCE_MAX
    });
    if !news.is_empty() {
        workers.send_reached(&news.into());
    }
}

fn leads_no_partition(node: u64, groups: &Groups) -> bool {
    let has_other = |partition: Partition| {
        groups.leaders.leader(partition.group()).is_some_and(|leader| leader.get() != node)
    };
    groups.route.open_partitions().all(has_other)
}

/// Passes on the questions of workers that nothing else would answer.
pub(super) fn ask_nodes(feeds: &mut PartitionFeeds, groups: &Groups, peers: &mut Peers, now: Duration) {
    let mut questions: BTreeMap<NodeId, PathMarks> = BTreeMap::new();
    let gets_notices = feeds.paths.of_workers.is_empty() || groups.has_all_partitions(groups.node);
    feeds.paths.skipped.retain(|_, question| now < question.since + SKIPPED_LIFE);
    let is_back = |path: &Path| matches!(path.via, Via::Router(router) if peers.is_up(NodeId::new(router)));
    let skipped = feeds.paths.skipped.iter_mut().filter(|(path, _)| is_back(path));
    for (path, question) in skipped.chain(&mut feeds.paths.of_workers) {
        let node = match (path.via, partition_of(*path, groups)) {
            (Via::Router(router), _) => Some(NodeId::new(router)).filter(|router| *router != groups.node),
            (_, Some(partition)) => groups.leaders.leader(partition.group()).filter(|leader| {
                let is_told = gets_notices || *leader == groups.node || path.sender == groups.node.get();
                !(is_told && feeds.sinks[partition.index()].follows_replica())
            }),
            _ => None,
        };
        if let Some(node) = node
            .filter(|node| question.asked.is_none_or(|(last, at)| last != *node || now > at + ASK_INTERVAL))
        {
            question.asked = Some((node, now));
            questions.entry(node).or_default().marks.push(PathMark::new(*path, question.wanted, 0));
        }
    }
    for (node, marks) in questions {
        send(peers, node, Lane::Rpc, FeedMessageKind::Await(marks));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_path_of_a_skipped_round_is_overtaken_and_only_until_that_round_ends() {
        let [skipped, other] = [1, 2].map(|sender| Path { sender, via: Via::Router(3) });
        let (mut paths, round) = (PathProgress::default(), |sequence| PathPoint { boot: 1, sequence });
        for sequence in [7, 5] {
            skip_round(&mut paths.skipped, skipped, round(sequence), Duration::ZERO);
        }
        assert!(!paths.is_overtaken(other));
        let overtaken = [(other, 9), (skipped, 6), (skipped, 7)].map(|(path, sequence)| {
            paths.round_ended(path, round(sequence), 0, false);
            paths.is_overtaken(skipped)
        });
        assert_eq!(overtaken, [true, true, false]);
    }
}
