//! Decides whether the stored records of a turn wake a worker that has no other event.
//!
//! Invariant: a worker gets the same events in the same order whether it is woken or not.

use std::cell::OnceCell;
use std::sync::Arc;

use holdfast_node_channel::arrivals::{Arrivals, Piece};
use holdfast_node_channel::worker_interest::WorkerInterest;
use holdfast_node_channel::{Event, Mailbox};

/// Records of a turn beyond which all workers are woken. A look at them would cost the hub more than a wake-up does.
const RECORDS_MAX: usize = 128;
/// Bytes that wait in a mailbox without a wake-up. All workers share them.
const QUIET_BYTES_MAX: u64 = 1 << 20;
/// Bytes that an event counts for beside its records.
const EVENT_BYTES: u64 = 512;

/// Whether an event only tells how far the feeds have come, unless a filter matches one of its records.
pub(crate) fn may_be_quiet(event: &Event) -> bool {
    matches!(event, Event::Arrivals(_) | Event::PathsReached(_))
}

/// The stored records of the current turn.
#[derive(Debug, Default)]
pub(crate) struct TurnRecords {
    lists: Vec<Arc<Arrivals>>,
    /// Whether a feed has skipped offsets. Any session may then have to read them from the log.
    has_gap: bool,
    /// By partition: the offset behind its last piece.
    next: Vec<u64>,
}

/// What a turn brings each worker that gets the feeds.
pub(crate) struct TurnSummary<'a> {
    lists: &'a [Arc<Arrivals>],
    wakes_all: bool,
    bytes: u64,
    /// Decoded for the first worker that has no other event.
    topics: OnceCell<Vec<&'a str>>,
}

impl TurnRecords {
    pub(crate) fn add(&mut self, arrivals: &Arc<Arrivals>) {
        for (piece, _) in arrivals.pieces() {
            let (partition, offsets) = match piece {
                Piece::Entry(partition, entry) => (*partition, entry.base.get()..entry.end().get()),
                Piece::Selected(records) => (records.partition, records.from..records.through),
            };
            if self.next.len() <= partition.index() {
                self.next.resize(partition.index() + 1, 0);
            }
            self.has_gap |= offsets.start != self.next[partition.index()];
            self.next[partition.index()] = offsets.end;
        }
        self.lists.push(Arc::clone(arrivals));
    }

    pub(crate) fn summary(&self) -> TurnSummary<'_> {
        let records: usize = self.lists.iter().map(|list| list.record_count()).sum();
        let pieces = self.lists.iter().flat_map(|list| list.pieces());
        TurnSummary {
            lists: &self.lists,
            wakes_all: self.has_gap || records > RECORDS_MAX,
            bytes: pieces.map(|(piece, _)| piece.bytes()).sum(),
            topics: OnceCell::new(),
        }
    }

    pub(crate) fn end_turn(&mut self) {
        self.lists.clear();
        self.has_gap = false;
    }
}

impl TurnSummary<'_> {
    fn topics(&self) -> &[&str] {
        self.topics.get_or_init(|| self.lists.iter().flat_map(|list| list.topics()).collect())
    }
}

/// Sends one worker the events that [`may_be_quiet`].
#[derive(Debug)]
pub(crate) struct QuietSender {
    interest: Arc<WorkerInterest>,
    /// Of the events since its mailbox was last found empty.
    waiting_bytes: u64,
}

impl QuietSender {
    pub(crate) fn new(interest: Arc<WorkerInterest>) -> Self {
        Self { interest, waiting_bytes: 0 }
    }

    /// Adds the events to the mailbox. Returns whether the caller has to call [`Mailbox::announce`].
    pub(crate) fn append(
        &mut self,
        mailbox: &Mailbox<Event>,
        events: &mut Vec<Event>,
        turn: &TurnSummary<'_>,
    ) -> bool {
        let bytes = turn.bytes + EVENT_BYTES * events.len() as u64;
        let was_empty = mailbox.append_quietly(events);
        self.waiting_bytes = if was_empty { bytes } else { self.waiting_bytes + bytes };
        // Only now, or the worker could add a filter and find its mailbox empty in between.
        turn.wakes_all || self.waiting_bytes > QUIET_BYTES_MAX || self.interest.includes(turn.topics())
    }
}
