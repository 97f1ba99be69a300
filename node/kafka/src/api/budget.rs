//! The limits of an answer: its size, the rates of client and cluster, and the memory that all answers of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_node_base::clock::Clock;
use holdfast_node_base::limits::TotalKind;
use holdfast_node_channel::shared_state::SharedState;

use crate::context::ServiceConfig;
use crate::reads::{EXAMINED_BYTES_MAX, Extent, Page};

/// Bytes of one answer, apart from a single large record.
pub(super) const ANSWER_BYTES_MAX: u64 = 8 << 20;
/// Bytes of all answers of a node. Above half of it only small ones are made, so clients that do not read stop no small record.
const NODE_BYTES_MAX: u64 = 128 << 20;
const SMALL_ANSWER_BYTES: u64 = 48 << 10;

/// Bytes of the answers that are being made or written.
#[derive(Clone, Default)]
pub(crate) struct AnswerMemory(Arc<AtomicU64>);

/// A part of that memory.
pub(crate) struct Reservation {
    memory: AnswerMemory,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl AnswerMemory {
    pub(crate) fn reserve(&self, bytes: u64) -> Reservation {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Reservation { memory: self.clone(), bytes }
    }

    /// The size that an answer may get now.
    pub(super) fn room(&self) -> u64 {
        match self.0.load(Ordering::Relaxed) {
            NODE_BYTES_MAX.. => 0,
            used if used > NODE_BYTES_MAX / 2 => SMALL_ANSWER_BYTES,
            _ => u64::MAX,
        }
    }
}

/// What an answer has, and what it may still get. It takes memory and tokens only for records that are there.
#[derive(Clone)]
pub(super) struct Budget {
    memory: AnswerMemory,
    shared: Arc<SharedState>,
    clock: Arc<dyn Clock>,
    bytes_max: u64,
    pub(super) bytes: u64,
    /// By the rate of the client.
    pub(super) records_left: u64,
    pub(super) examined_bytes: u64,
    /// Whether a record was left out.
    pub(super) is_full: bool,
}

impl Budget {
    pub(super) fn new(config: &ServiceConfig, memory: &AnswerMemory, bytes_max: u64) -> Self {
        Self {
            memory: memory.clone(),
            shared: Arc::clone(&config.log.shared),
            clock: Arc::clone(&config.clock),
            bytes_max: bytes_max.clamp(1, ANSWER_BYTES_MAX),
            bytes: 0,
            records_left: 0,
            examined_bytes: 0,
            is_full: false,
        }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.records_left == 0 || self.bytes >= self.bytes_max || self.examined_bytes >= EXAMINED_BYTES_MAX
    }

    /// Takes tokens of the cluster's rate, if it has so many. Returns how many it had.
    fn take_tokens(&self, count: u64) -> u64 {
        self.shared.limits().take_total_exactly(
            TotalKind::MessagesOut,
            count,
            self.clock.monotonic().as_millis() as u64,
        )
    }

    /// The largest page that fits. The first record of an answer may exceed the limits of its client.
    fn room(&self, bytes_left: u64) -> u64 {
        match self.bytes {
            0 => self.memory.room(),
            bytes => bytes_left.min(self.bytes_max.min(self.memory.room()).saturating_sub(bytes)),
        }
    }

    /// The extent of one of `count` reads. `bytes_left`: by the limit of its partition.
    pub(super) fn extent(&self, from: u64, bytes_left: u64, count: u64) -> Extent {
        let (room, records) = (
            self.room(bytes_left),
            if self.is_spent() { 0 } else { self.records_left.min(self.take_tokens(0)) },
        );
        Extent {
            from,
            below: None,
            bytes_max: room.min(bytes_left).min(self.bytes_max.saturating_sub(self.bytes) / count),
            payload_bytes_max: room,
            records_max: records.div_ceil(count),
        }
    }

    /// Counts a page if it fits. Otherwise it frees the page's records.
    pub(super) fn admit(&mut self, page: &mut Page, bytes_left: u64) -> Option<Reservation> {
        let (bytes, records) = (page.batch.len() as u64, page.records);
        let fits = records == 0
            || records <= self.records_left
                && bytes <= self.room(bytes_left)
                && records <= self.take_tokens(records);
        self.examined_bytes += page.examined_bytes;
        self.is_full |= !fits || page.unread_stamp.is_some();
        if !fits {
            page.batch = Default::default();
            return None;
        }
        (self.bytes, self.records_left) = (self.bytes + bytes, self.records_left - records);
        Some(self.memory.reserve(bytes))
    }
}
