//! Answers questions about the history, on a thread of its own: neither the hub nor a worker waits for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_log::{ReadError, Reader};

use super::merge::Merge;
use super::partition_reader::{PartitionQuestion, PartitionReader};
use super::pauses::Pauses;
use crate::channel::Mailbox;
use crate::clock::Clock;
use crate::history::{
    HistoryDensity, HistoryFilter, HistoryPage, HistoryPosition, HistoryReply, HistoryRequest, LoggedMessage,
    MatchCount, MatchRange,
};
use crate::routing::{Partition, Routing};
use crate::topic_rates::TopicRates;

/// Interval between two checks whether the node stops.
const IDLE: Duration = Duration::from_millis(200);
/// Time until the log is read again for messages that have not come here yet.
const MISSED: Duration = Duration::from_millis(5);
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
/// Bytes after which the search for the last message to a topic ends.
const LAST_BYTES: u64 = 4 << 20;
/// Offsets that are looked at first in the search for the last message to a topic. Each further look is at four times as many.
const LAST_OFFSETS: u64 = 16;

/// The thread that reads the history.
pub struct HistoryReader {
    partitions: PartitionReader,
    route: Routing,
    inbox: Arc<Mailbox<HistoryRequest>>,
    clock: Arc<dyn Clock>,
    /// Topics that clients of this node publish to.
    topics: TopicRates,
    /// Pages that are being read, in turns.
    pages: VecDeque<(Merge, HistoryReply<HistoryPage>)>,
}

impl HistoryReader {
    /// Creates a reader that answers the requests of `inbox`.
    pub fn new(
        reader: Reader,
        route: Routing,
        inbox: Arc<Mailbox<HistoryRequest>>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let partitions =
            PartitionReader::new(reader, route.partitions()).with_pauses(Pauses::new(Arc::clone(&clock)));
        Self { partitions, route, inbox, clock, topics: TopicRates::default(), pages: VecDeque::new() }
    }

    /// Runs until `stop` is set.
    pub fn run(mut self, stop: &AtomicBool) {
        // Linux applies this to the thread that calls it. Without the right to it, the thread runs as the others.
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            tracing::debug!(%error, "the history is read with the priority of the other threads");
        }
        let mut requests = Vec::new();
        while !stop.load(Ordering::Acquire) {
            let idle = if self.topics.apply_pending() {
                Duration::ZERO
            } else if self.pages.is_empty() {
                IDLE
            } else if self.pages.iter().all(|(merge, _)| merge.waits()) {
                MISSED
            } else {
                Duration::ZERO
            };
            self.inbox.wait(idle, &mut requests);
            self.turn(&mut requests);
        }
    }

    /// Answers a batch of requests, and reads on for the first page.
    pub fn turn(&mut self, requests: &mut Vec<HistoryRequest>) {
        for request in requests.drain(..) {
            match request {
                HistoryRequest::Page(query, reply) => {
                    match Merge::new(*query, self.route, &self.partitions, self.clock.monotonic()) {
                        Ok(merge) => self.pages.push_back((merge, reply)),
                        Err(error) => reply(Err(error)),
                    }
                }
                HistoryRequest::Message(partition, offset, reply) => {
                    reply(self.partitions.message(partition, offset));
                }
                HistoryRequest::Last { topic, until, reply } => reply(self.last(&topic, until)),
                HistoryRequest::Offsets(after, reply) => {
                    let partitions = self.route.all_partitions();
                    reply(
                        partitions.map(|partition| self.partitions.first_after(partition, after)).collect(),
                    );
                }
                HistoryRequest::Counted(batch) => self.topics.add(batch),
                HistoryRequest::Topics(question, reply) => reply(Ok(self.topics.levels(&question))),
                HistoryRequest::Arriving(filters, reply) => reply(Ok(self.topics.arriving(&filters))),
                HistoryRequest::Count(ranges, reply) => reply(self.count(ranges)),
                HistoryRequest::Density(step, reply) => reply(Ok(self.density(step))),
            }
        }
        let Some((mut merge, reply)) = self.pages.pop_front() else { return };
        match merge.step(&mut self.partitions, self.clock.monotonic()) {
            Ok(None) => self.pages.push_back((merge, reply)),
            Ok(Some(page)) => reply(Ok(page)),
            Err(error) => reply(Err(error)),
        }
    }

    /// The last message to a topic up to a time, if a bounded search finds it, and whether all were looked at.
    fn last(&mut self, topic: &str, until: u64) -> Result<(Option<LoggedMessage>, bool), ReadError> {
        let partition = self.route.partition(topic);
        let (first, _) = self.partitions.bounds(partition);
        let filter = HistoryFilter::topics(topic);
        let mut below = self.partitions.offset_after(partition, until);
        let (mut count, mut read) = (LAST_OFFSETS, 0);
        while below > first && read < LAST_BYTES {
            let from = below.saturating_sub(count).max(first);
            let (mut found, mut next) = (None, from);
            while next < below {
                let answer = self.partitions.read(&PartitionQuestion {
                    partition,
                    from: next,
                    below,
                    after: HistoryPosition::default(),
                    filter: &filter,
                    messages_max: usize::MAX,
                    bytes_max: LAST_BYTES,
                })?;
                found = answer.messages.into_iter().rfind(|message| message.stamp <= until).or(found);
                read += answer.bytes;
                next = answer.next.max(next + 1);
            }
            if found.is_some() {
                return Ok((found, true));
            }
            (below, count) = (from, count * 4);
        }
        Ok((None, below <= first))
    }

    fn density(&self, step: Option<u64>) -> HistoryDensity {
        let all = || self.route.all_partitions();
        let complete_since = all().filter_map(|partition| self.partitions.cut_at(partition)).max();
        let now = self.clock.wall();
        let oldest = all().filter_map(|partition| self.partitions.first_time(partition)).min().unwrap_or(now);
        let fitting = || STEPS.into_iter().find(|step| now.saturating_sub(oldest) / step < FITTING_MAX);
        let step = step.or_else(fitting).unwrap_or(24 * HOUR);
        let last = now / step;
        let first = (oldest / step).clamp(last.saturating_sub(STEPS_MAX), last);
        // The last step has all the rest: group time may be ahead of the clock of this node.
        let times: Vec<u64> = (first..=last).map(|at| at * step).chain([u64::MAX]).collect();
        let (mut bounds, mut budget) = (vec![0; times.len()], DENSITY_BYTES);
        for partition in all() {
            let offsets = self.partitions.offsets_at(partition, &times, step, &mut budget);
            bounds.iter_mut().zip(offsets).for_each(|(sum, offset)| *sum += offset);
        }
        let counts = bounds.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        HistoryDensity { first: first * step, step, counts, complete_since }
    }

    /// Counts matching messages, until [`COUNT_BYTES`] are read or [`COUNT_TIME`] is over.
    fn count(&mut self, ranges: Vec<MatchRange>) -> Result<MatchCount, ReadError> {
        let (mut count, mut found, mut read) = (MatchCount::default(), Vec::new(), 0);
        let deadline = self.clock.monotonic() + COUNT_TIME;
        let bound = || if self.clock.monotonic() < deadline { COUNT_BYTES } else { COUNT_BYTES_MIN };
        for MatchRange { filter: topics, offsets } in ranges {
            let (filter, covers, before) =
                (HistoryFilter::topics(&topics), self.route.covers(&topics), found.len());
            for (partition, range) in
                offsets.into_iter().map(|(number, range)| (Partition::new(number), range))
            {
                let (first, end) = self.partitions.bounds(partition);
                let mut question = PartitionQuestion {
                    partition,
                    from: range.start.max(first),
                    below: if covers.contains(partition) { range.end.min(end) } else { 0 },
                    after: HistoryPosition::default(),
                    filter: &filter,
                    messages_max: usize::MAX,
                    bytes_max: COUNT_BYTES / 32,
                };
                while question.from < question.below && read < bound() {
                    let answer = self.partitions.read(&question)?;
                    found.extend(answer.messages.iter().map(|message| (partition, message.offset)));
                    read += answer.bytes.max(1_024);
                    question.from = answer.next;
                }
                count.is_partial |= question.from < question.below;
            }
            count.by_filter.insert(topics, (found.len() - before) as u64);
        }
        found.sort();
        found.dedup();
        Ok(MatchCount { total: found.len() as u64, ..count })
    }
}
