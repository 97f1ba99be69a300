//! Answers questions about the history, on a thread of its own: neither the hub nor a worker waits for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_log::{ReadError, Reader};

use super::merge::Merge;
use super::partition_reader::{PartitionQuestion, PartitionReader};
use crate::channel::Mailbox;
use crate::clock::Clock;
use crate::history::{
    HistoryDensity, HistoryFilter, HistoryPage, HistoryPosition, HistoryReply, HistoryRequest, LoggedMessage,
};
use crate::routing::Routing;
use crate::topic_rates::TopicRates;

/// Interval between two checks whether the node stops.
const IDLE: Duration = Duration::from_millis(200);
/// Time until the log is read again for messages that have not come here yet.
const MISSED: Duration = Duration::from_millis(5);
/// Priority of the thread, as `nice` counts it: deliveries come first.
const NICE: i32 = 10;
const HOUR: u64 = 3_600_000;
/// Hours of a density, at most.
const HOURS_MAX: u64 = 24 * 366;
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
        let partitions = PartitionReader::new(reader, route.partitions());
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
            let idle = if self.pages.is_empty() {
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
                    match Merge::new(*query, self.route, &self.partitions) {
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
                HistoryRequest::Density(reply) => reply(Ok(self.density())),
            }
        }
        let Some((mut merge, reply)) = self.pages.pop_front() else { return };
        match merge.step(&mut self.partitions) {
            Ok(None) => self.pages.push_back((merge, reply)),
            Ok(Some(page)) => reply(Ok(page)),
            Err(error) => reply(Err(error)),
        }
    }

    /// Whether no page is being read.
    pub fn is_idle(&self) -> bool {
        self.pages.is_empty()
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

    fn density(&self) -> HistoryDensity {
        let all = || self.route.all_partitions();
        let complete_since = all().filter_map(|partition| self.partitions.cut_at(partition)).max();
        let now = self.clock.wall();
        let oldest = all().filter_map(|partition| self.partitions.first_time(partition)).min().unwrap_or(now);
        let last = now / HOUR;
        let first = (oldest / HOUR).clamp(last.saturating_sub(HOURS_MAX), last);
        let stored = |hour: u64| -> u64 {
            all().map(|partition| self.partitions.offset_about(partition, hour * HOUR)).sum()
        };
        let bounds: Vec<u64> = (first..=last + 1).map(stored).collect();
        let hours = bounds.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        HistoryDensity { first: first * HOUR, hours, complete_since }
    }
}
