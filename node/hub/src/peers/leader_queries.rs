//! Queries to the leader of a group. The asking node needs no replica of the group.
//!
//! A query is sent again until a leader answers or its time ends, so it has to be idempotent. The leader answers after
//! ReadIndex (Raft thesis, section 6.4): the answer contains everything that was committed before the query was made.
//! A query about the settings of a node goes to that node instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::{GroupId, Index, NodeId, ReadReady};
use holdfast_node_base::routing::META;
use holdfast_node_channel::ReplyTo;
use prost::Message;

use crate::Hub;

/// Time without an answer after which a query is sent again. It doubles with each attempt.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Interval between two checks of all open queries.
const CHECK_INTERVAL: Duration = Duration::from_millis(40);
/// Time for which a node keeps queries that it cannot answer yet.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// A kind of query.
pub(crate) trait LeaderQuery: Message + Default + 'static {
    /// Number of the kind on the link. `query_kinds.rs` lists all kinds.
    const KIND: u32;
    /// Whether the leader answers after ReadIndex. Otherwise it answers at once, and may have been replaced.
    const LINEARIZABLE: bool = true;
    /// The answer.
    type Answer: Message + Default + 'static;

    /// Answers the query on the node that leads `origin.group`.
    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> Self::Answer;
}

/// What the asking node knows of a kind of query. One whose answer needs the disk is no [`LeaderQuery`].
pub(crate) trait QueryKind: Message + Default + 'static {
    /// See [`LeaderQuery::KIND`].
    const NUMBER: u32;
    /// See [`LeaderQuery::LINEARIZABLE`].
    const NEEDS_READ_INDEX: bool = true;
    /// The answer.
    type Reply: Message + Default + 'static;
}

impl<Q: LeaderQuery> QueryKind for Q {
    const NUMBER: u32 = Q::KIND;
    const NEEDS_READ_INDEX: bool = Q::LINEARIZABLE;
    type Reply = Q::Answer;
}

/// The group that a query is about, and the node that asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueryOrigin {
    pub(crate) group: GroupId,
    pub(crate) from: NodeId,
}

/// Asks the leader of `group`. `then` runs once, in a later turn; it gets `None` if no leader answered within `timeout`.
pub(crate) fn ask<Q: QueryKind>(
    hub: &mut Hub,
    group: GroupId,
    query: &Q,
    timeout: Duration,
    then: impl FnOnce(&mut Hub, Option<Q::Reply>) + Send + 'static,
) {
    let then: Continuation = Box::new(|hub, answers| {
        then(hub, answers.and_then(|mut answers| Q::Reply::decode(answers.pop()?).ok()));
    });
    hub.peers.queries.sent.start(vec![QueryPart::new(group, query)], hub.clock.monotonic() + timeout, then);
}

/// Asks the leaders of several groups. `then` gets the answers in the order of the queries, or `None` if one is missing
/// after `timeout`.
pub(crate) fn ask_all<Q: QueryKind>(
    hub: &mut Hub,
    queries: Vec<(GroupId, Q)>,
    timeout: Duration,
    then: impl FnOnce(&mut Hub, Option<Vec<Q::Reply>>) + Send + 'static,
) {
    ask_all_until(&mut hub.peers.queries.sent, queries, hub.clock.monotonic() + timeout, then);
}

/// As [`ask_all`], but each of `nodes` answers at once, whatever it leads.
pub(crate) fn ask_nodes<Q: QueryKind>(
    hub: &mut Hub,
    nodes: &[NodeId],
    query: &Q,
    timeout: Duration,
    then: impl FnOnce(&mut Hub, Option<Vec<Q::Reply>>) + Send + 'static,
) {
    let part = |node: &NodeId| QueryPart { node: Some(node.get()), ..QueryPart::new(META, query) };
    let deadline = hub.clock.monotonic() + timeout;
    hub.peers.queries.sent.start(nodes.iter().map(part).collect(), deadline, decoding::<Q>(then));
}

/// As [`ask`], but `node` answers at once, whether it leads `group` or not.
pub(crate) fn ask_node<Q: QueryKind>(
    hub: &mut Hub,
    node: NodeId,
    group: GroupId,
    query: &Q,
    timeout: Duration,
    then: impl FnOnce(&mut Hub, Option<Q::Reply>) + Send + 'static,
) {
    let part = QueryPart { node: Some(node.get()), ..QueryPart::new(group, query) };
    let then = decoding::<Q>(|hub, answers| then(hub, answers.and_then(|mut answers| answers.pop())));
    hub.peers.queries.sent.start(vec![part], hub.clock.monotonic() + timeout, then);
}

/// Runs `then` after a pause, to ask again a leader whose answer was "not yet".
pub(crate) fn after(hub: &mut Hub, pause: Duration, then: impl FnOnce(&mut Hub) + Send + 'static) {
    let deadline = hub.clock.monotonic() + pause;
    let sent = &mut hub.peers.queries.sent;
    // A set without queries gets no answer, so it ends at its deadline.
    let then: Continuation = Box::new(|hub, _| then(hub));
    let number = sent.take_number();
    sent.sets.insert(number, QuerySet { answers: Vec::new(), missing: 1, deadline, then });
}

/// As [`ask_all`], with a deadline by the monotonic clock.
pub(crate) fn ask_all_until<Q: QueryKind>(
    sent: &mut SentQueries<Continuation>,
    queries: Vec<(GroupId, Q)>,
    deadline: Duration,
    then: impl FnOnce(&mut Hub, Option<Vec<Q::Reply>>) + Send + 'static,
) {
    let parts = queries.iter().map(|(group, query)| QueryPart::new(*group, query)).collect();
    sent.start(parts, deadline, decoding::<Q>(then));
}

fn decoding<Q: QueryKind>(
    then: impl FnOnce(&mut Hub, Option<Vec<Q::Reply>>) + Send + 'static,
) -> Continuation {
    Box::new(|hub, answers| {
        let decode = |answer: Bytes| Q::Reply::decode(answer).ok();
        then(hub, answers.and_then(|answers| answers.into_iter().map(decode).collect()));
    })
}

/// Work of the hub that waits for answers.
pub(crate) type Continuation = Box<dyn FnOnce(&mut Hub, Option<Vec<Bytes>>) + Send>;

/// Queries or answers for one node.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct QueryParts {
    #[prost(message, repeated, tag = "1")]
    pub(crate) parts: Vec<QueryPart>,
}

/// A query about one group, or its answer.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct QueryPart {
    /// Number of the query at the asking node.
    #[prost(fixed64, tag = "1")]
    pub(crate) number: u64,
    /// Number of the group.
    #[prost(uint32, tag = "2")]
    pub(crate) group: u32,
    /// [`LeaderQuery::KIND`].
    #[prost(uint32, tag = "3")]
    pub(crate) kind: u32,
    /// [`LeaderQuery::LINEARIZABLE`].
    #[prost(bool, tag = "4")]
    pub(crate) linearizable: bool,
    /// The encoded query or answer.
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) body: Bytes,
    /// The node that is asked. `None`: the leader of the group.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) node: Option<u64>,
}

impl QueryPart {
    fn new<Q: QueryKind>(group: GroupId, query: &Q) -> Self {
        let body = query.encode_to_vec().into();
        Self {
            group: group.get(),
            kind: Q::NUMBER,
            linearizable: Q::NEEDS_READ_INDEX,
            body,
            ..Self::default()
        }
    }
}

/// Open queries of one node, in both directions.
pub(crate) struct LeaderQueries {
    pub(crate) sent: SentQueries<Continuation>,
    /// The connections that wait for the list of retained messages, by its subject.
    pub(crate) await_retained: BTreeMap<String, Vec<ReplyTo>>,
    pub(crate) received: ReceivedQueries,
}

impl LeaderQueries {
    /// `seed`: a random number, so that an answer to an earlier process fits no query.
    pub(crate) fn new(seed: u64) -> Self {
        // The multiplication separates the numbers of processes whose seeds are close.
        let sent = SentQueries::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) / 2);
        Self { sent, received: ReceivedQueries::default(), await_retained: BTreeMap::new() }
    }

    /// Whether no query is open in either direction.
    pub(crate) fn is_idle(&self) -> bool {
        self.sent.sets.is_empty() && self.sent.finished.is_empty() && self.received.rounds.is_empty()
    }
}

/// Queries of this node that have no answer yet. `T` is returned with the answers.
pub(crate) struct SentQueries<T> {
    /// Number of all queries so far.
    pub(crate) started: u64,
    next_number: u64,
    /// Queries that were started together. Their numbers follow the key.
    sets: BTreeMap<u64, QuerySet<T>>,
    open: BTreeMap<u64, OpenQuery>,
    unsent: BTreeSet<u64>,
    finished: Vec<(T, Option<Vec<Bytes>>)>,
    check_at: Duration,
}

struct QuerySet<T> {
    answers: Vec<Bytes>,
    missing: usize,
    deadline: Duration,
    then: T,
}

struct OpenQuery {
    set: u64,
    part: QueryPart,
    retry_at: Duration,
    pause: Duration,
}

impl<T> SentQueries<T> {
    fn new(next_number: u64) -> Self {
        let (sets, open, unsent) = Default::default();
        Self { started: 0, next_number, sets, open, unsent, finished: Vec::new(), check_at: Duration::ZERO }
    }

    /// A number that no query has. Those of other processes begin at other random numbers.
    pub(crate) fn take_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    fn start(&mut self, parts: Vec<QueryPart>, deadline: Duration, then: T) {
        let (set, missing) = (self.next_number, parts.len());
        if missing == 0 {
            return self.finished.push((then, Some(Vec::new())));
        }
        for (number, part) in (set..).zip(parts) {
            let part = QueryPart { number, ..part };
            self.open.insert(number, OpenQuery { set, part, retry_at: Duration::ZERO, pause: RETRY_MIN });
            self.unsent.insert(number);
        }
        self.next_number += missing as u64;
        self.started += missing as u64;
        self.sets.insert(set, QuerySet { answers: vec![Bytes::new(); missing], missing, deadline, then });
    }

    /// Makes the open queries of `group` due: its leader has changed or is connected again.
    pub(crate) fn resend(&mut self, group: GroupId) {
        for (number, query) in self.open.iter_mut().filter(|(_, query)| query.part.group == group.get()) {
            query.pause = RETRY_MIN;
            self.unsent.insert(*number);
        }
    }

    /// Notes an answer. A repeated or unknown one is ignored.
    pub(crate) fn answered(&mut self, answer: QueryPart) {
        let Some(query) = self.open.remove(&answer.number) else { return };
        let Some(set) = self.sets.get_mut(&query.set) else { return };
        set.answers[(answer.number - query.set) as usize] = answer.body;
        set.missing -= 1;
        if set.missing == 0 {
            self.finished.extend(self.sets.remove(&query.set).map(|set| (set.then, Some(set.answers))));
        }
    }

    /// Whether [`SentQueries::take_finished`] has something to return.
    pub(crate) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// Takes the sets that have all answers or whose time has ended.
    pub(crate) fn take_finished(&mut self, now: Duration) -> Vec<(T, Option<Vec<Bytes>>)> {
        if now >= self.check_at {
            self.check_at = now + CHECK_INTERVAL;
            let late = self.sets.extract_if(.., |_, set| now >= set.deadline);
            self.finished.extend(late.map(|(_, set)| (set.then, None)));
            self.open.retain(|_, query| self.sets.contains_key(&query.set));
            let due = self.open.iter().filter(|(_, query)| now >= query.retry_at);
            self.unsent.extend(due.map(|(number, _)| *number));
        }
        std::mem::take(&mut self.finished)
    }

    /// Takes the queries that are due, by the node that leads their group.
    pub(crate) fn take_due(
        &mut self,
        now: Duration,
        leader: impl Fn(GroupId) -> Option<NodeId>,
    ) -> BTreeMap<NodeId, Vec<QueryPart>> {
        let mut due: BTreeMap<NodeId, Vec<QueryPart>> = BTreeMap::new();
        for number in std::mem::take(&mut self.unsent) {
            let Some(query) = self.open.get_mut(&number) else { continue };
            query.retry_at = now + query.pause;
            query.pause = (query.pause * 2).min(RETRY_MAX);
            let named_node = query.part.node.map(NodeId::new);
            if let Some(node) = named_node.or_else(|| leader(GroupId::new(query.part.group))) {
                due.entry(node).or_default().push(query.part.clone());
            }
        }
        due
    }
}

/// Queries that this node has received and not answered.
#[derive(Default)]
pub(crate) struct ReceivedQueries {
    rounds: Vec<QueryRound>,
    /// Node and number of the queries that wait for the disk. Their repeats are dropped.
    pub(crate) reading: BTreeSet<(NodeId, u64)>,
    /// The same for queries whose large answer may still be on its way, with the time at which it was sent.
    large_answers: BTreeMap<(NodeId, u64), Duration>,
}

/// Queries about one group that share a ReadIndex.
struct QueryRound {
    group: GroupId,
    stage: ReadStage,
    started_at: Duration,
    queries: Vec<(NodeId, QueryPart)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadStage {
    /// ReadIndex has not begun, so more queries may join.
    Collecting,
    /// A majority has to confirm the read with this token.
    Confirming(u64),
    /// The group has to be applied up to this index.
    Applying(Index),
    /// The queries are about this node, and not about the group.
    Unneeded,
}

impl ReceivedQueries {
    /// Adds a query of a node, which may be this one.
    pub(crate) fn add(&mut self, from: NodeId, part: QueryPart, now: Duration) {
        if self.large_answers.contains_key(&(from, part.number)) {
            return;
        }
        let group = GroupId::new(part.group);
        let stage = match part.node {
            Some(_) => ReadStage::Unneeded,
            None if part.linearizable => ReadStage::Collecting,
            None => ReadStage::Applying(Index::new(0)),
        };
        match self.rounds.iter_mut().rfind(|round| round.group == group && round.stage == stage) {
            Some(round) => round.queries.push((from, part)),
            None => {
                self.rounds.push(QueryRound { group, stage, started_at: now, queries: vec![(from, part)] })
            }
        }
    }

    /// Notes that a large answer is queued for a node.
    pub(crate) fn note_large_answer(&mut self, to: NodeId, number: u64, now: Duration) {
        self.large_answers.insert((to, number), now);
    }

    /// Notes that the answers to a node may have been lost with a connection.
    pub(crate) fn forget_answers(&mut self, to: NodeId) {
        self.large_answers.retain(|(node, _), _| *node != to);
    }

    /// Begins the reads of new queries. `read_index` returns the token, or `None` if this node does not lead the group.
    pub(crate) fn start_reads(&mut self, now: Duration, mut read_index: impl FnMut(GroupId) -> Option<u64>) {
        self.rounds.retain(|round| now < round.started_at + HOLD_MAX);
        self.large_answers.retain(|_, sent_at| now < *sent_at + HOLD_MAX);
        for round in self.rounds.iter_mut().filter(|round| round.stage == ReadStage::Collecting) {
            round.stage = read_index(round.group).map_or(ReadStage::Collecting, ReadStage::Confirming);
        }
    }

    /// Notes that a majority has confirmed a read.
    pub(crate) fn confirmed(&mut self, read: &ReadReady) {
        let stage = ReadStage::Confirming(read.token);
        if let Some(round) = self.rounds.iter_mut().find(|round| round.stage == stage) {
            round.stage = ReadStage::Applying(read.index);
        }
    }

    /// Takes the queries that can be answered. `applied` is `None` if this node does not lead the group.
    pub(crate) fn take_ready(
        &mut self,
        applied: impl Fn(GroupId) -> Option<Index>,
    ) -> Vec<(NodeId, QueryPart)> {
        let ready = |round: &mut QueryRound| match round.stage {
            ReadStage::Applying(index) => applied(round.group) >= Some(index),
            ReadStage::Collecting | ReadStage::Confirming(_) => false,
            ReadStage::Unneeded => true,
        };
        self.rounds.extract_if(.., ready).flat_map(|round| round.queries).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(2);
    const START: Duration = Duration::ZERO;

    fn part(group: u32) -> QueryPart {
        QueryPart { group, linearizable: true, ..QueryPart::default() }
    }

    fn due(sent: &mut SentQueries<()>, now: Duration) -> Vec<QueryPart> {
        assert!(sent.take_finished(now).is_empty());
        sent.take_due(now, |_| Some(NODE)).remove(&NODE).unwrap_or_default()
    }

    #[test]
    fn a_query_is_sent_again_until_it_is_answered_and_answers_keep_their_order() {
        let mut sent = SentQueries::new(7);
        sent.start(vec![part(1), part(2)], HOLD_MAX, ());
        let parts = due(&mut sent, START);
        for _ in 0..2 {
            sent.answered(QueryPart { body: "second".into(), ..parts[1].clone() });
        }
        assert_eq!(due(&mut sent, RETRY_MIN / 2), []);
        assert_eq!(due(&mut sent, RETRY_MIN), parts[..1]);
        sent.resend(GroupId::new(1));
        assert_eq!(due(&mut sent, RETRY_MIN), parts[..1]);
        sent.answered(QueryPart { body: "first".into(), ..parts[0].clone() });
        assert_eq!(sent.take_finished(RETRY_MIN), [((), Some(vec!["first".into(), "second".into()]))]);
    }

    #[test]
    fn queries_fail_together_if_one_answer_is_missing() {
        let mut sent = SentQueries::new(7);
        sent.start(vec![part(1), part(2)], RETRY_MAX, ());
        let parts = due(&mut sent, START);
        sent.answered(parts[0].clone());
        assert_eq!(sent.take_finished(RETRY_MAX), [((), None)]);
        sent.answered(parts[1].clone());
        assert_eq!(due(&mut sent, HOLD_MAX), []);
    }

    #[test]
    fn a_large_answer_is_repeated_only_after_a_new_connection() {
        let mut received = ReceivedQueries::default();
        received.note_large_answer(NODE, 0, START);
        received.add(NODE, part(1), RETRY_MAX);
        assert!(received.rounds.is_empty());
        received.forget_answers(NODE);
        received.add(NODE, part(1), RETRY_MAX);
        assert_eq!(received.rounds.len(), 1);
    }

    #[test]
    fn a_query_is_answered_only_after_a_read_that_began_later() {
        let mut received = ReceivedQueries::default();
        received.add(NODE, part(1), START);
        received.start_reads(START, |_| Some(5));
        received.add(NodeId::new(3), part(1), START);
        assert_eq!(received.take_ready(|_| Some(Index::new(9))), []);
        received.confirmed(&ReadReady { group: GroupId::new(1), token: 5, index: Index::new(9) });
        assert_eq!(received.take_ready(|_| Some(Index::new(8))), []);
        assert_eq!(received.take_ready(|_| None), []);
        assert_eq!(received.take_ready(|_| Some(Index::new(9))), [(NODE, part(1))]);
    }
}
