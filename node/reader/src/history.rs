//! Answers questions about the history, on a thread of its own: neither the hub nor a worker waits for it.
//!
//! Each request is a future, so that the thread answers others while one waits for another node.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, try_join_all};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use holdfast_node_base::clock::Clock;
use holdfast_node_base::cluster_time::{date_of, group_time, stamp_of};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::metrics::set_memory_bytes;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::history::{
    HistoryDensity, HistoryError, HistoryPage, HistoryQuery, HistoryRequest, MatchCount, MatchRange,
};
use holdfast_node_channel::read_thresholds::ReadThresholds;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::{Progress, ThreadKind};
use holdfast_node_channel::topic_rates::TopicRates;
use holdfast_node_channel::{FetchKind, LogAccess, Mailbox};

use crate::advance::check_advance;
use crate::fetch_channel::{FetchChannel, WakeReader};
use crate::merge::Merge;
use crate::partition_reader::PartitionReader;
use crate::partitions::{PARALLEL_READS, Partitions};
use crate::pauses::Pauses;
use crate::questions::{FindMatches, FindOldest, FirstAfter, LastMessage, MessageAt, OffsetsAt, Question};

/// Interval between two checks whether the node stops.
const IDLE: Duration = Duration::from_millis(200);
/// Interval between two searches for new dead letters. The new entries are then still in memory.
const INDEX_INTERVAL: Duration = Duration::from_secs(1);
/// Priority of the thread, as `nice` counts it: deliveries come first.
const NICE: i32 = 10;
const HOUR: u64 = 3_600_000;
/// Lengths of the steps of a density, ms. The shortest one is taken that gives at most [`FITTING_MAX`] steps.
const STEPS: [u64; 8] = [1_000, 10_000, 30_000, 60_000, HOUR / 12, HOUR / 4, HOUR, 6 * HOUR];
const FITTING_MAX: u64 = 200;
/// Bytes of the log after which a count ends.
const COUNT_BYTES: u64 = 8 << 20;
/// Time after which a count ends that has read [`COUNT_BYTES_MIN`]. So a short count does not depend on the load.
const COUNT_TIME: Duration = Duration::from_millis(10);
const COUNT_BYTES_MIN: u64 = 2 << 20;
/// Bytes of the log after which a density is only estimated.
const DENSITY_BYTES: u64 = 2 << 20;
/// Steps of a density, at most.
const STEPS_MAX: u64 = 24 * 366;

/// The thread that reads the history.
pub struct HistoryReader {
    partitions: Partitions,
    route: Routing,
    inbox: Arc<Mailbox<HistoryRequest>>,
    clock: Arc<dyn Clock>,
    shared: Arc<SharedState>,
    progress: Progress,
}

/// What the thread keeps between its turns.
#[derive(Default)]
struct Work<'a> {
    /// Requests that have not begun.
    requests: Vec<HistoryRequest>,
    open: FuturesUnordered<LocalBoxFuture<'a, ()>>,
    topics: TopicRates,
    /// Partitions that may have dead letters which the index lacks.
    unindexed: VecDeque<Partition>,
    /// Monotonic time of the next search for new dead letters.
    index_at: Duration,
}

impl HistoryReader {
    /// Creates a reader that answers the requests of `inbox`.
    pub fn new(
        access: LogAccess,
        route: Routing,
        inbox: Arc<Mailbox<HistoryRequest>>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let local = PartitionReader::new(
            access.reader.clone(),
            Arc::clone(&access.shared.cleaned),
            access.shared.read_thresholds(),
        );
        let progress = access.shared.threads.watch(ThreadKind::History);
        let local = local.with_route(route).with_pauses(Pauses::new(Arc::clone(&clock)));
        let local = local.with_progress(progress.clone());
        let shared = Arc::clone(&access.shared);
        let partitions = Partitions::new(local, FetchChannel::open(access, FetchKind::History, &inbox));
        Self { partitions, route, inbox, clock, shared, progress }
    }

    /// Runs until `stop` is set.
    pub fn run(self, stop: &AtomicBool) {
        // Linux applies this to the thread that calls it. Without the right to it, the thread runs as the others.
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            tracing::debug!(%error, "cannot lower the priority of the thread that reads the history");
        }
        let waker = Waker::from(Arc::new(WakeReader(Arc::clone(&self.inbox))));
        let mut work = Work::default();
        while !stop.load(Ordering::Acquire) {
            let wait = if self.update_indexes(&mut work) { Duration::ZERO } else { IDLE };
            self.progress.idle(|| self.inbox.wait(wait, &mut work.requests));
            self.answer(&mut work, &mut Context::from_waker(&waker));
        }
    }

    /// Takes the place of [`HistoryReader::run`] in a simulation: each poll is one turn, and it never ends.
    pub async fn run_in_turns(self) {
        let mut work = Work::default();
        poll_fn(|context| {
            self.update_indexes(&mut work);
            self.inbox.take(&mut work.requests);
            self.answer(&mut work, context);
            Poll::Pending
        })
        .await
    }

    /// Does one step for the index of dead letters and for the rates of topics. Returns whether more is to do.
    fn update_indexes(&self, work: &mut Work<'_>) -> bool {
        if work.unindexed.is_empty()
            && self.shared.expects_dead_letters.load(Ordering::Acquire)
            && self.clock.monotonic() >= work.index_at
        {
            work.index_at = self.clock.monotonic() + INDEX_INTERVAL;
            work.unindexed.extend(self.route.all_partitions());
        }
        if let Some(partition) = work.unindexed.pop_front()
            && self.partitions.index_dead_letters(partition)
        {
            work.unindexed.push_back(partition);
        }
        work.topics.apply_pending() || !work.unindexed.is_empty()
    }

    /// Begins the new requests, and goes on with the open ones as far as they can.
    fn answer<'a>(&'a self, work: &mut Work<'a>, context: &mut Context<'_>) {
        let started = work.requests.drain(..).filter_map(|request| self.start(request, &mut work.topics));
        work.open.extend(started);
        self.partitions.handle_events();
        while work.open.poll_next_unpin(context) == Poll::Ready(Some(())) {
            self.progress.step();
        }
    }

    /// Answers a request about `topics`, which clients of this node publish to. Returns the work for any other request.
    fn start(&self, request: HistoryRequest, topics: &mut TopicRates) -> Option<LocalBoxFuture<'_, ()>> {
        match request {
            HistoryRequest::Counted(batch) => {
                topics.set_bytes_max(self.shared.table_bytes_max());
                topics.add(batch);
                set_memory_bytes("topic_rates", topics.bytes() as u64);
            }
            HistoryRequest::Topics(question, reply) => reply(Ok(topics.levels(&question))),
            HistoryRequest::Arriving(filters, reply) => reply(Ok(topics.arriving(&filters))),
            other => return Some(Box::pin(self.read_log(other))),
        }
        None
    }

    async fn read_log(&self, request: HistoryRequest) {
        match request {
            HistoryRequest::Page(query, reply) => reply(self.page(*query).await),
            HistoryRequest::Message(partition, _, reply) if partition.get() >= self.route.partitions() => {
                reply(Ok(None))
            }
            HistoryRequest::Message(partition, offset, reply) => {
                reply(self.partitions.ask(partition, &MessageAt(offset)).await);
            }
            HistoryRequest::Last { topic, until, reply } => {
                reply(self.last_message(LastMessage { topic, until }).await);
            }
            HistoryRequest::Offsets(after, reply) => reply(self.ask_all(&FirstAfter(after)).await),
            HistoryRequest::Count(ranges, reply) => reply(self.count(ranges).await),
            HistoryRequest::Density(step, reply) => reply(self.density(step).await),
            HistoryRequest::Counted(_) | HistoryRequest::Topics(..) | HistoryRequest::Arriving(..) => {}
        }
    }

    /// Looks in the partition that the topic has had in each generation, the newest first.
    async fn last_message(
        &self,
        question: LastMessage,
    ) -> Result<(Option<LoggedMessage>, bool), HistoryError> {
        for route in self.route.generations() {
            let (found, is_complete) =
                self.partitions.ask(route.partition(&question.topic), &question).await?;
            if found.is_some() || !is_complete {
                return Ok((found, is_complete));
            }
        }
        Ok((None, true))
    }

    async fn ask_all<Q: Question>(&self, question: &Q) -> Result<Vec<Q::Answer>, HistoryError> {
        try_join_all(self.route.all_partitions().map(|partition| self.partitions.ask(partition, question)))
            .await
    }

    /// Reads a page. Other requests get their turn after each read.
    async fn page(&self, query: HistoryQuery) -> Result<HistoryPage, HistoryError> {
        let mut merge = Merge::new(query, self.route, &self.partitions, self.clock.monotonic()).await?;
        loop {
            if let Some(page) = merge.step(&self.partitions, self.clock.monotonic()).await? {
                return Ok(page);
            }
            tokio::task::yield_now().await;
        }
    }

    async fn density(&self, step: Option<u64>) -> Result<HistoryDensity, HistoryError> {
        let logs = self.ask_all(&FindOldest).await?;
        let complete_since = logs.iter().filter_map(|log| log.cut_at).max();
        // Steps begin at round dates.
        let now = date_of(group_time());
        let oldest = logs.iter().filter_map(|log| log.time).min().map_or(now, date_of);
        let fitting = || STEPS.into_iter().find(|step| now.saturating_sub(oldest) / step < FITTING_MAX);
        let step = step.or_else(fitting).unwrap_or(24 * HOUR);
        let last = now / step;
        let first = (oldest / step).clamp(last.saturating_sub(STEPS_MAX), last);
        // The last step has all the rest: another node may be a little ahead.
        let times: Vec<u64> = (first..=last).map(|at| stamp_of(at * step)).chain([u64::MAX]).collect();
        let mut counts = vec![0; times.len() - 1];
        let budget = DENSITY_BYTES / logs.iter().filter(|log| log.time.is_some()).count().max(1) as u64;
        for (partition, offsets) in (0_u32..).zip(self.ask_all(&OffsetsAt { times, step, budget }).await?) {
            for (count, pair) in counts.iter_mut().zip(offsets.windows(2)) {
                *count += messages_between(partition, pair[0], pair[1]);
            }
        }
        Ok(HistoryDensity { first: first * step, step, counts, complete_since })
    }

    /// Counts matching messages, until [`COUNT_BYTES`] are read or [`COUNT_TIME`] is over.
    async fn count(&self, ranges: Vec<MatchRange>) -> Result<MatchCount, HistoryError> {
        let (mut count, mut found, read) = (MatchCount::default(), Vec::new(), Cell::new(0));
        let deadline = self.clock.monotonic() + COUNT_TIME;
        // A look into a tiny segment of a test counts as much as one into a whole segment.
        let looks =
            ReadThresholds::default().segment_offsets() / self.shared.read_thresholds().segment_offsets();
        let bound = || looks * if self.clock.monotonic() < deadline { COUNT_BYTES } else { COUNT_BYTES_MIN };
        let search = async |partition: Partition, mut question: FindMatches| {
            let mut found = Vec::new();
            while !question.offsets.is_empty() && read.get() < bound() {
                let matches = self.partitions.ask(partition, &question).await?;
                if !matches.rest.is_empty() {
                    check_advance(partition, question.offsets.start, matches.rest.start)?;
                }
                found.extend(matches.offsets.into_iter().map(|offset| (partition, offset)));
                read.set(read.get() + matches.bytes);
                question.offsets = matches.rest;
            }
            Ok::<_, HistoryError>((found, partition, question.offsets))
        };
        for MatchRange { filter: topics, offsets, reception, qos0_from } in ranges {
            let (covers, before) = (self.route.stored_cover(&topics), found.len());
            let searches = offsets.into_iter().filter_map(|(number, offsets)| {
                let partition = self.route.numbered(number.into()).filter(|one| covers.contains(*one))?;
                let qos0_from = qos0_from.get(partition.index()).copied().unwrap_or(0);
                Some(search(
                    partition,
                    FindMatches { topics: topics.clone(), offsets, reception: reception.clone(), qos0_from },
                ))
            });
            let mut rest = Vec::new();
            for result in stream::iter(searches).buffered(PARALLEL_READS).collect::<Vec<_>>().await {
                let (matches, partition, offsets) = result?;
                found.extend(matches);
                rest.extend((!offsets.is_empty()).then_some((partition.get(), offsets)));
            }
            if !rest.is_empty() {
                count.is_partial = true;
                count.rest.push(MatchRange { filter: topics.clone(), offsets: rest, reception, qos0_from });
            }
            count.by_filter.insert(topics, (found.len() - before) as u64);
        }
        found.sort();
        found.dedup();
        let total = found.len() as u64;
        count.positions = found.iter().map(|(partition, offset)| (partition.get(), *offset)).collect();
        found.dedup_by_key(|(partition, _)| *partition);
        Ok(MatchCount { total, oldest: self.oldest_stamp(found).await, ..count })
    }

    /// The time of the oldest of these messages that can still be read.
    async fn oldest_stamp(&self, messages: Vec<(Partition, u64)>) -> Option<u64> {
        let reads = messages.into_iter().map(|(partition, offset)| async move {
            let message = self.partitions.ask(partition, &MessageAt(offset)).await;
            message.ok().flatten().map(|message| message.stamp)
        });
        stream::iter(reads).buffered(PARALLEL_READS).collect::<Vec<_>>().await.into_iter().flatten().min()
    }
}
