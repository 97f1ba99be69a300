//! Reads the log for sessions that lag, on a thread of its own, so that a slow disk does not block a worker.
//!
//! Each full segment of the log has an index from topics to offsets, so only entries with a match are read. The index
//! is local: it is built from the log when a segment is full, and built again if it is missing. Summaries in memory tell
//! a session with narrow filters where its messages are, so that it need not ask the index of each segment.
//!
//! A partition that is not local is read by the same thread of a node with a replica, which sends only matching records.

#[cfg(test)]
mod sleeping_devices;
#[cfg(test)]
mod random_logs;

mod cleaner;
mod history;
mod merge;
mod partitions;
mod questions;
mod partition_reader;
mod remote_reads;
mod retained;
mod record_reader;
mod summaries;
mod summary;
mod topic_source;
mod postings;
mod filter_shape;
mod bundles;
mod records_message;
mod fetch_channel;
mod dead_letter_index;
mod memory_index;
mod index;
mod pauses;
mod advance;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{GroupId, ReadError};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::{Progress, ThreadKind};
use holdfast_node_channel::{
    Event, FetchEvent, FetchKind, FetchRequest, LogAccess, Mailbox, ReadAnswer, ReadRequest,
};

use cleaner::Cleaner;
use fetch_channel::FetchChannel;
use record_reader::{Found, RecordReader, required_end};
use remote_reads::RemoteReads;
use retained::RecentRows;

pub use history::HistoryReader;
pub use index::{Index, is_complete};

/// Time without requests after which the next segment is indexed.
const IDLE: Duration = Duration::from_millis(200);
/// The same with the tiny segments of a test, which fill much sooner.
const TINY_IDLE: Duration = Duration::from_millis(10);
/// The summaries get the memory of so many tables, which is a sixteenth of `memory_max`.
const SUMMARY_TABLES: usize = 2;

/// The thread that reads the log.
pub struct LogReader {
    local: RecordReader,
    remote: RemoteReads,
    cleaner: Cleaner,
    recent_rows: RecentRows,
    shared: Arc<SharedState>,
    channel: FetchChannel,
    inbox: Arc<Mailbox<ReadRequest>>,
    /// Requests that wait until a damaged entry is repaired or given up, by its group and index.
    waiting: BTreeMap<(GroupId, holdfast_log::Index), Vec<ReadRequest>>,
    workers: Vec<Arc<Mailbox<Event>>>,
    partitions: u16,
    /// Next partition whose segments are indexed.
    next: u16,
    /// Rounds over the partitions. A busy reader indexes one partition in each.
    rounds: u16,
    /// Whether this round had a request.
    was_busy: bool,
    /// [`IDLE`] or [`TINY_IDLE`].
    idle: Duration,
    progress: Progress,
    stop: Arc<std::sync::atomic::AtomicBool>,
}

impl LogReader {
    /// Creates a reader that answers to `workers`. It ends when `stop` is set.
    pub fn new(
        access: LogAccess,
        inbox: Arc<Mailbox<ReadRequest>>,
        workers: Vec<Arc<Mailbox<Event>>>,
        partitions: u16,
        stop: Arc<std::sync::atomic::AtomicBool>,
    ) -> Self {
        Self {
            local: RecordReader::new(
                access.reader.clone(),
                Arc::clone(&access.shared.cleaned),
                access.shared.read_thresholds(),
            ),
            progress: access.shared.threads.watch(ThreadKind::Catchup),
            idle: if access.shared.read_thresholds() == Default::default() { IDLE } else { TINY_IDLE },
            cleaner: Cleaner::default(),
            recent_rows: RecentRows::default(),
            remote: RemoteReads::default(),
            shared: Arc::clone(&access.shared),
            channel: FetchChannel::open(access, FetchKind::Records, &inbox),
            inbox,
            waiting: BTreeMap::new(),
            workers,
            partitions,
            next: 0,
            rounds: 0,
            was_busy: false,
            stop,
        }
    }

    /// Runs until it is stopped.
    ///
    /// # Errors
    /// [`ReadError`] if the log cannot be read. The caller ends the process: no message is skipped.
    pub fn run(mut self) -> Result<(), ReadError> {
        let mut requests = Vec::new();
        while !self.stop.load(std::sync::atomic::Ordering::Acquire) {
            self.progress.idle(|| self.inbox.wait(self.idle, &mut requests));
            self.turn(&mut requests)?;
            while self.is_free() && self.local.summarise_next()? {
                self.progress.step();
            }
        }
        Ok(())
    }

    /// Whether nothing waits for this thread.
    fn is_free(&self) -> bool {
        self.inbox.is_empty() && !self.has_events() && !self.stop.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Whether questions or answers of other nodes wait for the next turn.
    pub fn has_events(&self) -> bool {
        self.channel.has_events()
    }

    /// Answers a batch of requests, then indexes at most one segment, so that the next requests do not wait long.
    ///
    /// # Errors
    /// As [`LogReader::run`].
    pub fn turn(&mut self, requests: &mut Vec<ReadRequest>) -> Result<(), ReadError> {
        let events = self.channel.take_events();
        let busy = !requests.is_empty() || !events.is_empty();
        if !busy {
            self.recent_rows = RecentRows::default();
        }
        for event in events {
            self.progress.step();
            match event {
                FetchEvent::Asked(id, partition, question) => {
                    self.channel
                        .send(FetchRequest::Answer(id, self.local.answer_fetch(partition, question)?));
                }
                FetchEvent::Answered(tag, answer) => self.remote.receive(tag, answer),
                FetchEvent::Clean(request) => {
                    if let Some(step) = self.cleaner.handle(*request, &self.local.reader)? {
                        self.channel.send(FetchRequest::Cleaned(step));
                    }
                }
                FetchEvent::ReadRetained(number, found) => {
                    self.channel.send(FetchRequest::RetainedRead(
                        number,
                        retained::read(&self.local.reader, &mut self.recent_rows, &found)?,
                    ));
                }
            }
        }
        for request in requests.drain(..) {
            self.answer(request)?;
        }
        self.was_busy |= busy;
        self.flush_remote();
        if !busy {
            self.remote.evict_oldest();
        }
        let is_held = |number: &u16| self.local.has_replica(Partition::new(*number));
        let number = (self.next..self.partitions).find(is_held).unwrap_or(self.partitions - 1);
        self.next = (number + 1) % self.partitions;
        if self.next == 0 {
            self.local.remove_retired()?;
            self.rounds = self.rounds.wrapping_add(1);
            if !std::mem::take(&mut self.was_busy) {
                self.local.recent = Default::default();
            }
        }
        if !busy || self.next == 0 {
            self.retry_waiting()?;
            let partition = Partition::new(if busy { self.rounds % self.partitions } else { number });
            self.local.index_next(partition)?;
            self.update_summaries(partition)?;
        }
        Ok(())
    }

    /// Takes a step in summarising a partition for the sessions that are absent.
    fn update_summaries(&mut self, partition: Partition) -> Result<(), ReadError> {
        // Summaries only save time, so they must not be the reason why the node refuses new state.
        let tables = if self.shared.memory.is_low_here() { 0 } else { SUMMARY_TABLES };
        self.local.summaries.set_bytes_max(self.shared.table_bytes_max().saturating_mul(tables));
        for filter in self.shared.absent_filters.take() {
            self.local.summaries.expect(&filter);
        }
        self.local.visit_summaries(partition);
        self.local.summarise_next()?;
        Ok(())
    }

    /// Sends the fetches and answers that follow from the reads of other nodes' partitions.
    fn flush_remote(&mut self) {
        self.remote.start_fetches();
        self.remote.fetches.drain(..).for_each(|fetch| self.channel.send(FetchRequest::Ask(fetch)));
        for (request, found) in std::mem::take(&mut self.remote.answers) {
            self.send_answer(&request, found);
        }
    }

    /// Reads one waiting request of each damaged entry again, and the others if the damage is gone.
    fn retry_waiting(&mut self) -> Result<(), ReadError> {
        for (entry, mut requests) in std::mem::take(&mut self.waiting) {
            while let Some(request) = requests.pop() {
                self.answer(request)?;
                if let Some(waiting) = self.waiting.get_mut(&entry) {
                    waiting.append(&mut requests);
                }
            }
        }
        Ok(())
    }

    fn answer(&mut self, request: ReadRequest) -> Result<(), ReadError> {
        // A turn can have the reads of a whole fleet.
        self.progress.step();
        let is_local = self.channel.is_local(request.partition, required_end(&request));
        match is_local.then(|| self.local.read(&request)) {
            Some(Ok(found)) => self.send_answer(&request, found),
            None | Some(Err(ReadError::NotHeld { .. } | ReadError::Unknown(_))) => self.remote.add(request),
            Some(Err(ReadError::Damaged { group, index, .. })) => {
                self.waiting.entry((group, index)).or_default().push(request);
            }
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }

    fn send_answer(&self, request: &ReadRequest, found: Found) {
        let answer = ReadAnswer {
            connection: request.connection,
            tag: request.tag,
            partition: request.partition,
            entries: found.entries,
            through: found.through,
            truncated: found.truncated,
            cleaned_below: found.cleaned_below,
            missing: found.missing,
        };
        self.workers[request.worker as usize].send_one(Event::Read(Box::new(answer)));
    }
}
