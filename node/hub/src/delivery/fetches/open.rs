//! The open fetches of this node: which node is asked, how many are in flight, and when one is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::NodeId;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Fetch, FetchKind};

/// Fetches of one kind in flight to one node. An answer has about 256 KiB, so they are 8 MiB.
pub(super) const IN_FLIGHT_MAX: usize = 32;
/// Time after which a fetch is sent to the next node. A late answer still counts.
pub(super) const ANSWER_TIME: Duration = Duration::from_millis(500);
/// Longest further wait while answers of the node keep arriving. On a thin link a fetch waits for those before it.
pub(super) const QUEUE_TIME_MAX: Duration = Duration::from_secs(30);
/// Attempts that follow each other at once. After them a fetch pauses.
const ROUND_ATTEMPTS: usize = 3;
/// Pause between two rounds.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The cluster, as far as fetches use it.
pub(super) trait Replicas {
    /// The node that is asked in this attempt, counted from 0.
    fn choose(&self, partition: Partition, attempt: usize) -> NodeId;
    /// Whether a node can be reached.
    fn is_reachable(&self, node: NodeId) -> bool;
    /// Whether a frame of a node is arriving just now.
    fn is_sending(&self, node: NodeId) -> bool;
    /// Sends a fetch. It may be lost.
    fn send(&mut self, to: NodeId, number: u64, fetch: &Fetch);
}

/// Fetches that are not answered.
#[derive(Debug, Default)]
pub(super) struct OpenFetches {
    all: BTreeMap<u64, OpenFetch>,
    /// Number of the newest fetch.
    last: u64,
    /// Fetches without a node, by the time at which they get one.
    due: BTreeSet<(Duration, u64)>,
    /// Fetches with a timeout, by its end.
    deadlines: BTreeSet<(Duration, u64)>,
    queues: BTreeMap<(NodeId, FetchKind), NodeQueue>,
}

#[derive(Debug)]
struct OpenFetch {
    fetch: Fetch,
    /// Attempts that have failed.
    failed: usize,
    /// The node whose queue it is in.
    node: Option<NodeId>,
    /// Whether the leader was asked for the end of the partition.
    end_requested: bool,
}

/// The fetches for one thread of one node.
#[derive(Debug, Default)]
struct NodeQueue {
    waiting: BTreeSet<u64>,
    /// Each with the time at which it is repeated.
    in_flight: BTreeMap<u64, Duration>,
    /// The node counts as busy with earlier answers until this time.
    sending_until: Duration,
}

impl OpenFetches {
    /// `seed`: a random number, so that an answer to an earlier process fits no fetch.
    pub(super) fn new(seed: u64) -> Self {
        Self { last: holdfast_node_base::routing::hash(&seed.to_le_bytes()) / 2, ..Self::default() }
    }

    /// Whether no fetch is open.
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Adds a fetch. The next [`OpenFetches::advance`] sends it.
    pub(super) fn add(&mut self, fetch: Fetch, now: Duration) {
        self.last += 1;
        self.due.insert((now, self.last));
        self.deadlines.extend(fetch.timeout.map(|timeout| (now + timeout, self.last)));
        self.all.insert(self.last, OpenFetch { fetch, failed: 0, node: None, end_requested: false });
    }

    /// Ends a fetch. `None`: it has ended before.
    pub(super) fn finish(&mut self, number: u64) -> Option<Fetch> {
        self.dequeue(number);
        self.all.remove(&number).map(|open| open.fetch)
    }

    /// A node cannot answer. Returns the partition if the caller has to ask its leader for the end: after a recovery with
    /// loss of data, a fetch may name an offset that no replica has.
    pub(super) fn refused(&mut self, from: NodeId, number: u64, now: Duration) -> Option<Partition> {
        self.all.get(&number).filter(|open| open.node == Some(from))?;
        self.retry(number, now);
        let open = self.all.get_mut(&number).filter(|open| open.failed >= ROUND_ATTEMPTS)?;
        (!std::mem::replace(&mut open.end_requested, true)).then_some(open.fetch.partition)
    }

    /// The leader has confirmed the next offset of the partition of a fetch. `None`: no leader answered.
    pub(super) fn end_confirmed(&mut self, number: u64, end: Option<u64>) {
        if let Some(open) = self.all.get_mut(&number) {
            open.end_requested = end.is_some();
            open.fetch.below = open.fetch.below.min(end.unwrap_or(u64::MAX));
        }
    }

    /// Sends the fetches that are due and have room. Returns those whose timeout has passed.
    pub(super) fn advance(&mut self, now: Duration, replicas: &mut impl Replicas) -> Vec<Fetch> {
        let mut expired = Vec::new();
        while let Some(number) = pop_due(&mut self.deadlines, now) {
            expired.extend(self.finish(number));
        }
        self.retry_unanswered(now, replicas);
        while let Some(number) = pop_due(&mut self.due, now) {
            let Some(open) = self.all.get_mut(&number) else { continue };
            let node = *open.node.insert(replicas.choose(open.fetch.partition, open.failed));
            self.queues.entry((node, open.fetch.kind)).or_default().waiting.insert(number);
        }
        self.queues.retain(|(node, _), queue| {
            while queue.in_flight.len() < IN_FLIGHT_MAX
                && let Some(number) = queue.waiting.pop_first()
            {
                queue.in_flight.insert(number, now + ANSWER_TIME);
                replicas.send(*node, number, &self.all[&number].fetch);
            }
            !queue.in_flight.is_empty()
        });
        expired
    }

    /// Takes fetches away from nodes that are silent or not connected, also those that wait for room there.
    fn retry_unanswered(&mut self, now: Duration, replicas: &impl Replicas) {
        let mut again: Vec<u64> = Vec::new();
        for ((node, _), queue) in &mut self.queues {
            if replicas.is_sending(*node) {
                queue.sending_until = now + ANSWER_TIME;
            }
            let patience = if now < queue.sending_until { QUEUE_TIME_MAX } else { Duration::ZERO };
            let (is_gone, before) = (!replicas.is_reachable(*node), again.len());
            let late = queue.in_flight.iter().filter(|(_, at)| is_gone || now >= **at + patience);
            again.extend(late.map(|(number, _)| *number));
            if is_gone || again.len() > before {
                again.extend(&queue.waiting);
            }
        }
        again.into_iter().for_each(|number| self.retry(number, now));
    }

    fn retry(&mut self, number: u64, now: Duration) {
        self.dequeue(number);
        let Some(open) = self.all.get_mut(&number) else { return };
        open.failed += 1;
        self.due.insert((if open.failed.is_multiple_of(ROUND_ATTEMPTS) { now + PAUSE } else { now }, number));
    }

    fn dequeue(&mut self, number: u64) {
        if let Some(open) = self.all.get_mut(&number)
            && let Some(node) = open.node.take()
            && let Some(queue) = self.queues.get_mut(&(node, open.fetch.kind))
        {
            queue.waiting.remove(&number);
            queue.in_flight.remove(&number);
        }
    }
}

fn pop_due(times: &mut BTreeSet<(Duration, u64)>, now: Duration) -> Option<u64> {
    times.first().filter(|(at, _)| *at <= now)?;
    times.pop_first().map(|(_, number)| number)
}
