//! Reads the log for sessions that lag, on a thread of its own, so that a slow disk does not block a worker.
//!
//! Each full segment of the log has an index from topics to offsets, so only entries with a match are read. The index
//! is local: it is built from the log when a segment is full, and built again if it is missing.

mod history;
mod merge;
mod partition_reader;
mod index;
mod pauses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{Entry, GroupId, Offset, ReadError, Reader};

use crate::channel::{Event, Mailbox, ReadAnswer, ReadRequest};
use crate::routing::Partition;
pub use history::HistoryReader;
use index::Index;

/// Bytes of entries in one answer.
const ANSWER_BYTES: u64 = 256 * 1024;
/// Bytes of entries that are read at once without an index.
const SCAN_BYTES: u64 = 256 * 1024;
/// Time without requests after which the next segment is indexed.
const IDLE: Duration = Duration::from_millis(200);

/// The thread that reads the log.
pub struct LogReader {
    reader: Reader,
    index: Index,
    inbox: Arc<Mailbox<ReadRequest>>,
    /// Requests that wait until a damaged entry is repaired or given up, by its group and index.
    waiting: BTreeMap<(GroupId, holdfast_log::Index), Vec<ReadRequest>>,
    workers: Vec<Arc<Mailbox<Event>>>,
    partitions: u16,
    /// Next partition whose segments are indexed.
    next: u16,
    stop: Arc<std::sync::atomic::AtomicBool>,
}

/// Result of a read.
#[derive(Default)]
struct Found {
    entries: Vec<Arc<Entry>>,
    through: u64,
    truncated: u64,
    missing: Vec<u64>,
}

impl LogReader {
    /// Creates a reader that answers to `workers`. It ends when `stop` is set.
    pub fn new(
        reader: Reader,
        inbox: Arc<Mailbox<ReadRequest>>,
        workers: Vec<Arc<Mailbox<Event>>>,
        partitions: u16,
        stop: Arc<std::sync::atomic::AtomicBool>,
    ) -> Self {
        Self {
            index: Index::new(reader.clone(), partitions),
            reader,
            inbox,
            waiting: BTreeMap::new(),
            workers,
            partitions,
            next: 0,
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
            self.inbox.wait(IDLE, &mut requests);
            self.turn(&mut requests)?;
        }
        Ok(())
    }

    /// Answers a batch of requests, then indexes at most one segment, so that the next requests do not wait long.
    ///
    /// # Errors
    /// As [`LogReader::run`].
    pub fn turn(&mut self, requests: &mut Vec<ReadRequest>) -> Result<(), ReadError> {
        let busy = !requests.is_empty();
        for request in requests.drain(..) {
            self.answer(request)?;
        }
        let partition = Partition::new(self.next);
        self.next = (self.next + 1) % self.partitions;
        if !busy || self.next == 0 {
            self.retry_waiting()?;
            match self.index.build_next(partition) {
                // The segment is indexed after the entry is repaired or given up.
                Err(ReadError::Damaged { .. }) => {}
                other => other?,
            }
        }
        Ok(())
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
        let found = if request.filters.is_empty() { self.exact(&request) } else { self.matching(&request) };
        let found = match found {
            Err(ReadError::Damaged { group, index, .. }) => {
                self.waiting.entry((group, index)).or_default().push(request);
                return Ok(());
            }
            other => other?,
        };
        let answer = ReadAnswer {
            connection: request.connection,
            tag: request.tag,
            partition: request.partition,
            entries: found.entries,
            through: found.through,
            truncated: found.truncated,
            missing: found.missing,
        };
        self.workers[request.worker as usize].send_one(Event::Read(Box::new(answer)));
        Ok(())
    }

    /// Reads the entries that contain the requested offsets.
    fn exact(&self, request: &ReadRequest) -> Result<Found, ReadError> {
        let mut found = Found::default();
        for offset in &request.offsets {
            if self.take(request.partition, *offset, &mut found.entries)?.is_some() {
                found.missing.push(*offset);
            }
        }
        Ok(found)
    }

    /// Reads the entry that contains `offset`, unless it is the last one of `entries`. If it is truncated or lost, returns the
    /// first offset after it.
    fn take(
        &self,
        partition: Partition,
        offset: u64,
        entries: &mut Vec<Arc<Entry>>,
    ) -> Result<Option<u64>, ReadError> {
        if entries.last().is_some_and(|entry| offset < entry.end().get()) {
            return Ok(None);
        }
        match self.reader.read(partition.group(), Offset::new(offset), 1) {
            Ok(read) => entries.extend(read.into_iter().next()),
            Err(ReadError::Truncated { first: next } | ReadError::Lost { next }) => {
                return Ok(Some(next.get()));
            }
            Err(ReadError::Beyond { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Reads entries that may contain a match, from `request.from` on, up to [`ANSWER_BYTES`].
    fn matching(&mut self, request: &ReadRequest) -> Result<Found, ReadError> {
        let group = request.partition.group();
        let mut found = Found { through: request.from, ..Found::default() };
        let (first, end) = self.reader.bounds(group).unwrap_or((Offset::new(0), Offset::new(0)));
        if first.get() > found.through {
            found.truncated = first.get();
            found.through = first.get();
        }
        let mut bytes = 0;
        while found.through < end.get() && bytes < ANSWER_BYTES {
            let before = found.entries.len();
            match self.index.lookup(request.partition, found.through, &request.filters)? {
                Some((offsets, segment_end)) => {
                    for offset in offsets {
                        if let Some(next) = self.take(request.partition, offset, &mut found.entries)? {
                            if offset == request.from {
                                (found.truncated, found.through) = (next, next);
                            } else {
                                // The session has to get what comes before the gap first.
                                found.through = offset;
                            }
                            return Ok(found);
                        }
                        let taken: u64 = found.entries[before..].iter().map(|entry| entry.bytes()).sum();
                        if bytes + taken >= ANSWER_BYTES {
                            break;
                        }
                        found.through = offset + 1;
                    }
                    bytes += found.entries[before..].iter().map(|entry| entry.bytes()).sum::<u64>();
                    if bytes < ANSWER_BYTES {
                        found.through = segment_end;
                    } else if let Some(last) = found.entries.last() {
                        found.through = last.end().get();
                    }
                }
                None => {
                    let entries = match self.reader.read(group, Offset::new(found.through), SCAN_BYTES) {
                        Ok(entries) => entries,
                        // The session has to get what comes before the gap first.
                        Err(ReadError::Lost { .. }) if found.through > request.from => break,
                        Err(ReadError::Truncated { first: next } | ReadError::Lost { next }) => {
                            found.truncated = next.get();
                            found.through = next.get();
                            continue;
                        }
                        Err(error) => return Err(error),
                    };
                    let Some(last) = entries.last() else { break };
                    found.through = last.end().get();
                    bytes += entries.iter().map(|entry| entry.bytes()).sum::<u64>();
                    found.entries.extend(entries);
                }
            }
        }
        Ok(found)
    }
}
