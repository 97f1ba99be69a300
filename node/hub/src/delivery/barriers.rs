//! Barriers: the offsets at which subscriptions start. Requests of the same turn share a round.
//!
//! In each covered partition a round waits for three things:
//! 1. The end of the partition, confirmed by a majority (ReadIndex). Nothing that was acknowledged before is new.
//!    The leader table has the term of that leader, so the worker can drop QoS 0 messages of former ones.
//! 2. The leader has this node's filters, for QoS 0 and for the feed. The start is the higher of the end and the offset
//!    from which the feed is matched with these filters, however long the other partitions take.
//! 3. The workers have got the feed up to the start.
//!
//! A round that takes long tells its waiters which partitions are open, so that they can go on in the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{GroupId, Index, ReadReady};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_channel::query::subscription::SubscriptionRequest;
use holdfast_node_channel::{Event, FeedReader, ReplyTo};
use holdfast_node_state::session::op::SubscriptionOutcome;
use tokio::sync::oneshot;

use super::feeds::PartitionFeeds;
use crate::Hub;
use crate::groups::reads::{READ_RETRY, READ_TIMEOUT};
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};
use crate::worker_queues::WorkerQueues;

/// Time that a round over all partitions counts for each leader that it asks: 50 ms for 128 of them.
const QUERY_INTERVAL: Duration = Duration::from_micros(390);
/// Sum of these times up to which such rounds start at once. Beyond it requests wait, and more of them share a round.
const BURST: Duration = Duration::from_millis(100);
/// Time after which a round reports its open partitions, and between two reports. A CONNACK waits nearly twice as long.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a dispatcher no longer waits for a router. It has failed then, and its successor forwards everything at first.
const ROUTERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Current and requested rounds.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    rounds: Vec<BarrierRound>,
    /// Requests of this turn.
    requests: Vec<(Waiter, Vec<Cover>)>,
    /// Offsets of the last round that has ended. While nothing is published, all subscriptions share them.
    last_starts: Arc<[u64]>,
    /// Time at which the rounds so far would have ended at the pace of [`QUERY_INTERVAL`].
    paced_until: Duration,
    /// Whether one of the requests covers all partitions.
    is_wide: bool,
}

/// The receiver of a barrier's answer.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A SUBSCRIBE or a resumed session.
    Session(ReplyTo),
    /// An operator adds a subscription for a client that is not connected here.
    Operator(Box<SubscriptionRequest>),
    /// The admin API is about to count waiting messages in the local replicas.
    Count(oneshot::Sender<()>),
    /// A reader of a worker that needs no start, only feeds or routers with its filter.
    Reader { worker: u32, reader: FeedReader },
}

/// What a round waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    /// The feeds are matched with the filters.
    Feeds,
    /// The routers of QoS 0 have the filters.
    Routers,
    /// Both, and the ends of the partitions are known.
    Starts,
}

impl Goal {
    fn timeout(self) -> Option<Duration> {
        match self {
            Self::Feeds => None,
            Self::Routers => Some(ROUTERS_TIMEOUT),
            Self::Starts => Some(READ_TIMEOUT),
        }
    }
}

impl Waiter {
    fn goal(&self) -> Goal {
        match self {
            Self::Session(_) | Self::Operator(_) | Self::Count(_) => Goal::Starts,
            Self::Reader { reader: FeedReader::ShareQos0(_), .. } => Goal::Routers,
            Self::Reader { .. } => Goal::Feeds,
        }
    }

    fn has_gone(&self) -> bool {
        matches!(self, Self::Reader { reader: FeedReader::Watcher(started), .. } if started.is_closed())
    }
}

#[derive(Debug)]
struct BarrierRound {
    /// Token of the reads; unique in this process.
    token: u64,
    goal: Goal,
    started_at: Duration,
    asked_at: Duration,
    reported_at: Duration,
    /// Number of open partitions that all waiters know; `None`: some were not told.
    reported_open: Option<usize>,
    open: BTreeMap<Partition, OpenPartition>,
    /// By partition. Only those of covered partitions are starts.
    starts: Vec<u64>,
    waiters: Vec<Waiter>,
}

#[derive(Debug)]
struct OpenPartition {
    end: End,
    /// Version of this node's interest that has the filters of the round.
    version: u64,
    /// Offset from which the feed is matched with them.
    complete_from: Option<u64>,
}

/// Steps to the end offset of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The local replica has asked for the commit index.
    ReadIndex,
    /// The local replica has to apply up to this index.
    Index(Index),
    /// The leader was asked for the offset.
    Query,
    /// The leader has answered. The leader table has to reach its term.
    Answer(PartitionEnd),
    /// The offset is known.
    Offset(u64),
}

/// Asks for the next offset of a partition.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct EndOffset {}

/// The next offset of a partition, and the term of its leader.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct PartitionEnd {
    #[prost(uint64, tag = "1")]
    next: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

impl LeaderQuery for EndOffset {
    const KIND: u32 = 60;
    type Answer = PartitionEnd;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> PartitionEnd {
        let Some(partition) = Partition::of_group(origin.group) else { return PartitionEnd::default() };
        hub.feeds.report_soon(partition, origin.from);
        let term = hub.groups.leaders.leads_in(origin.group).map_or(0, |term| term.get());
        PartitionEnd { next: hub.groups.machines.next_offsets[partition.index()], term }
    }
}

impl Barriers {
    /// Requests a barrier over the partitions of `covers`.
    pub(crate) fn request(&mut self, waiter: Waiter, covers: Vec<Cover>) {
        self.is_wide |= covers.contains(&Cover::All);
        self.requests.push((waiter, covers));
    }

    /// Time from which on the requests may start their round; `None`: there are none.
    pub(crate) fn due_at(&self) -> Option<Duration> {
        let due = if self.is_wide { self.paced_until.saturating_sub(BURST) } else { Duration::ZERO };
        (!self.requests.is_empty()).then_some(due)
    }

    /// Notes the commit index that a local replica has asked for.
    pub(crate) fn confirmed(&mut self, read: &ReadReady) {
        let open = Partition::of_group(read.group).and_then(|partition| self.open(read.token, partition));
        if let Some(open) = open.filter(|open| open.end == End::ReadIndex) {
            open.end = End::Index(read.index);
        }
    }

    /// Merges overdue rounds of readers that wait for the same partitions, and removes the watchers that have gone.
    /// The newest round stays: its filters include those of the earlier ones.
    fn merge_overdue(&mut self, now: Duration) {
        let is_overdue =
            |round: &mut BarrierRound| round.goal == Goal::Feeds && now > round.started_at + READ_TIMEOUT;
        let mut overdue: Vec<BarrierRound> = self.rounds.extract_if(.., is_overdue).collect();
        overdue.sort_by_key(|round| round.token);
        let mut merged: BTreeMap<Vec<Partition>, BarrierRound> = BTreeMap::new();
        for mut round in overdue {
            round.waiters.retain(|waiter| !waiter.has_gone());
            let partitions: Vec<Partition> = round.open.keys().copied().collect();
            if let Some(mut earlier) = merged.remove(&partitions) {
                earlier.waiters.append(&mut round.waiters);
                round.waiters = earlier.waiters;
                round.reported_open = round.reported_open.filter(|open| earlier.reported_open == Some(*open));
            }
            merged.insert(partitions, round);
        }
        self.rounds.extend(merged.into_values().filter(|round| !round.waiters.is_empty()));
    }

    fn open(&mut self, token: u64, partition: Partition) -> Option<&mut OpenPartition> {
        self.rounds.iter_mut().find(|round| round.token == token)?.open.get_mut(&partition)
    }
}

impl BarrierRound {
    /// Removes the partitions whose start is reached, and repeats the reads of local replicas.
    fn advance(&mut self, now: Duration, groups: &mut Groups, feeds: &PartitionFeeds) {
        let repeat = now > self.asked_at + READ_RETRY;
        if repeat {
            self.asked_at = now;
        }
        self.open.retain(|&partition, open| {
            let (group, sink) = (partition.group(), &feeds.sinks[partition.index()]);
            let is_routed = || feeds.local.is_known(partition, open.version);
            if self.goal == Goal::Routers {
                return !is_routed();
            }
            match open.end {
                End::ReadIndex if repeat => groups.engine.read_index(group, self.token),
                // A row without a leader may still have the term of a former one.
                End::Index(index)
                    if groups.applied(group) >= index && groups.leaders.leader(group).is_some() =>
                {
                    match groups.reader.next_at(group, index) {
                        Ok(next) => open.end = End::Offset(next.get()),
                        // A subscription cannot start at an unknown offset: the round fails at its timeout.
                        Err(error) => {
                            tracing::debug!(%partition, %error, "cannot read the start of a subscription")
                        }
                    }
                }
                End::Answer(end) if groups.leaders.lead(group).term() >= end.term => {
                    open.end = End::Offset(end.next)
                }
                _ => {}
            }
            open.complete_from = open.complete_from.or(sink.complete_from(open.version));
            let (End::Offset(end), Some(complete_from)) = (open.end, open.complete_from) else { return true };
            let start = end.max(complete_from);
            self.starts[partition.index()] = start;
            !sink.has_reached(start) || self.goal == Goal::Starts && !is_routed()
        });
    }

    /// Tells the sessions and dispatchers that have waited long which partitions are open, if that is news.
    fn report_delay(&mut self, now: Duration, workers: &mut WorkerQueues) {
        if now < self.reported_at + REPORT_INTERVAL || self.reported_open == Some(self.open.len()) {
            return;
        }
        self.reported_at = now;
        self.reported_open = Some(self.open.len());
        let open: Arc<[Partition]> = self.open.keys().copied().collect();
        let starts: Arc<[u64]> = self.starts.as_slice().into();
        for waiter in &self.waiters {
            let open = Arc::clone(&open);
            match *waiter {
                Waiter::Session(ReplyTo { worker, connection, tag }) => {
                    let starts = Arc::clone(&starts);
                    workers.send(worker, Event::BarrierDelayed { connection, tag, starts, open });
                }
                Waiter::Reader { worker, reader: FeedReader::Share(number) } => {
                    workers.send(worker, Event::ShareFedExcept(number, open));
                }
                Waiter::Operator(_) | Waiter::Count(_) | Waiter::Reader { .. } => {}
            }
        }
    }
}

/// Requests a barrier for a worker. It gets all feeds from now on, so it misses nothing after the starts.
pub(crate) fn request(hub: &mut Hub, waiter: Waiter, covers: Vec<Cover>) {
    if let Waiter::Session(ReplyTo { worker, .. }) | Waiter::Reader { worker, .. } = waiter {
        hub.workers.start_entries(worker, hub.feeds.next_offsets());
    }
    if let Some(serving) = &mut hub.serving {
        serving.barriers.request(waiter, covers);
    }
}

/// Starts the rounds for the requests of this turn. The feeds follow the filters of this turn already.
pub(crate) fn start_requested(hub: &mut Hub) {
    let Some(serving) = &mut hub.serving else { return };
    let (barriers, groups, now) = (&mut serving.barriers, &hub.groups, hub.clock.monotonic());
    if barriers.due_at().is_none_or(|due| now < due) {
        return;
    }
    if std::mem::take(&mut barriers.is_wide) {
        let asked = groups.route.open_partitions().filter(|partition| !groups.is_local(partition.group()));
        barriers.paced_until = barriers.paced_until.max(now) + QUERY_INTERVAL * asked.count() as u32;
    }
    let mut by_goal: BTreeMap<Goal, Vec<_>> = BTreeMap::new();
    for (waiter, covers) in barriers.requests.drain(..) {
        by_goal.entry(waiter.goal()).or_default().push((waiter, covers));
    }
    for (goal, requests) in by_goal {
        start_round(hub, goal, requests);
    }
}

fn start_round(hub: &mut Hub, goal: Goal, requests: Vec<(Waiter, Vec<Cover>)>) {
    let mut covered = BTreeSet::new();
    for cover in requests.iter().flat_map(|(_, covers)| covers) {
        match cover {
            Cover::None => {}
            Cover::One(partition) if hub.groups.route.is_sealed(partition.get()) => {}
            Cover::One(partition) => covered.extend([*partition]),
            Cover::All => {
                covered.extend(hub.groups.route.open_partitions());
                break;
            }
        }
    }
    let (token, now) = (hub.groups.read_index(&[]), hub.clock.monotonic());
    let (mut open, starts) = (BTreeMap::new(), hub.feeds.next_offsets().collect::<Vec<_>>());
    let needs_ends = goal == Goal::Starts && !Fault::SkipReadIndex.is_in(hub.groups.fault);
    for partition in covered {
        let end = if needs_ends {
            ask_for_end(hub, partition, token)
        } else {
            End::Offset(starts[partition.index()])
        };
        let version = hub.feeds.local.needed_version(partition);
        open.insert(partition, OpenPartition { end, version, complete_from: None });
    }
    let waiters = requests.into_iter().map(|(waiter, _)| waiter).collect();
    if let Some(serving) = &mut hub.serving {
        serving.barriers.merge_overdue(now);
        serving.barriers.rounds.push(BarrierRound {
            token,
            goal,
            started_at: now,
            asked_at: now,
            reported_at: now,
            reported_open: None,
            open,
            starts,
            waiters,
        });
    }
}

/// Asks the leader for the ends that rounds have expected from a replica that is no longer local.
pub(crate) fn ask_leader_instead(hub: &mut Hub, group: GroupId) {
    let (Some(partition), Some(serving)) = (Partition::of_group(group), &mut hub.serving) else { return };
    let mut tokens = Vec::new();
    for round in &mut serving.barriers.rounds {
        if let Some(open) =
            round.open.get_mut(&partition).filter(|open| matches!(open.end, End::ReadIndex | End::Index(_)))
        {
            open.end = End::Query;
            tokens.push(round.token);
        }
    }
    for token in tokens {
        ask_for_end(hub, partition, token);
    }
}

fn ask_for_end(hub: &mut Hub, partition: Partition, token: u64) -> End {
    if hub.groups.is_local(partition.group()) {
        hub.groups.engine.read_index(partition.group(), token);
        return End::ReadIndex;
    }
    leader_queries::ask(hub, partition.group(), &EndOffset {}, READ_TIMEOUT, move |hub, end| {
        let open = hub.serving.as_mut().and_then(|serving| serving.barriers.open(token, partition));
        if let (Some(open), Some(end)) = (open, end) {
            open.end = End::Answer(end);
        }
    });
    End::Query
}

/// Answers the rounds that have passed or failed. Returns the subscriptions of operators, with their starts.
pub(crate) fn finish(hub: &mut Hub) -> Vec<(SubscriptionRequest, Arc<[u64]>)> {
    let Hub { serving: Some(serving), groups, feeds, workers, clock, .. } = hub else { return Vec::new() };
    let Barriers { rounds, last_starts, .. } = &mut serving.barriers;
    let has_ended = |round: &mut BarrierRound| {
        let now = clock.monotonic();
        round.advance(now, groups, feeds);
        round.open.is_empty() || round.goal.timeout().is_some_and(|timeout| now > round.started_at + timeout)
    };
    let mut of_operators = Vec::new();
    for round in rounds.extract_if(.., has_ended) {
        if round.goal == Goal::Starts && **last_starts != *round.starts {
            *last_starts = round.starts.into();
        }
        for waiter in round.waiters {
            match (waiter, round.open.is_empty().then(|| Arc::clone(last_starts))) {
                (Waiter::Session(ReplyTo { worker, connection, tag }), Some(starts)) => {
                    workers.send(worker, Event::BarrierPassed { connection, tag, starts });
                }
                (Waiter::Session(ReplyTo { worker, connection, tag }), None) => {
                    workers.send(worker, Event::BarrierFailed { connection, tag });
                }
                (Waiter::Operator(request), Some(starts)) => of_operators.push((*request, starts)),
                (Waiter::Operator(request), None) => request.answer(SubscriptionOutcome::Unavailable),
                // The request may have ended.
                (Waiter::Count(reply), Some(_)) => reply.send(()).unwrap_or(()),
                (Waiter::Count(_), None) => {}
                (Waiter::Reader { reader: FeedReader::Share(number), worker }, _) => {
                    workers.send(worker, Event::ShareFed(number));
                }
                (Waiter::Reader { reader: FeedReader::ShareQos0(number), worker }, _) => {
                    workers.send(worker, Event::ShareRouted(number));
                }
                // The reader may have gone.
                (Waiter::Reader { reader: FeedReader::Watcher(started), .. }, _) => {
                    started.send(()).unwrap_or(())
                }
            }
        }
    }
    for round in rounds {
        round.report_delay(clock.monotonic(), workers);
    }
    of_operators
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_readers_of_the_same_partitions_share_the_newest_round() {
        let mut barriers = Barriers::default();
        let (gone, _) = tokio::sync::oneshot::channel();
        let readers = [
            (0, FeedReader::Share(1)),
            (0, FeedReader::Share(2)),
            (1, FeedReader::Share(3)),
            (2, FeedReader::Watcher(gone)),
        ];
        for (token, (partition, reader)) in (1..).zip(readers) {
            let open = OpenPartition { end: End::Offset(0), version: token, complete_from: None };
            barriers.rounds.push(BarrierRound {
                token,
                goal: Goal::Feeds,
                started_at: Duration::ZERO,
                asked_at: Duration::ZERO,
                reported_at: Duration::ZERO,
                reported_open: None,
                open: BTreeMap::from([(Partition::new(partition), open)]),
                starts: Vec::new(),
                waiters: vec![Waiter::Reader { worker: 0, reader }],
            });
        }
        barriers.merge_overdue(READ_TIMEOUT);
        assert_eq!(barriers.rounds.len(), 4);
        barriers.merge_overdue(READ_TIMEOUT * 2);
        let left: Vec<_> = barriers.rounds.iter().map(|round| (round.token, round.waiters.len())).collect();
        assert_eq!(left, [(2, 2), (3, 1)]);
    }
}
