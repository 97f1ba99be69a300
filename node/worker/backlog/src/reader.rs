//! What a backlog needs of the session or dispatcher that reads it.

use holdfast_log::Entry;
use holdfast_node_base::message::{Awaits, Record, dependencies};
use holdfast_node_base::message_end::MessageEnd;
use holdfast_node_context::environment::Environment;
use holdfast_node_order::Key;
use holdfast_node_session::Lag;
use holdfast_node_tail::origin::{LogPosition, Origin};
use holdfast_node_tail::{FilterKey, TailRead, Tails};

use crate::live::LiveOrder;

/// The order that a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// That of each partition.
    Partitions,
    /// That of each topic of a connection. The log has it, except for QoS 0 that was routed.
    Topics,
    /// That of each connection. The reader gets stored records as they arrive, and lags to order them.
    Connections,
    /// The same for the session in this slot, which gets the records that wait in the worker from there.
    Session(u32),
}

impl Merge {
    /// The dependencies of an entry that count for one of its records.
    #[inline(always)]
    pub fn awaits(self, record: &Record<'_>, entry: &Entry) -> Awaits {
        match (self, record.order.awaits()) {
            (Self::Partitions, _) | (_, Awaits::Nothing) => Awaits::Nothing,
            (Self::Topics, _) if dependencies(&entry.payload).has_router() => Awaits::Routers,
            (Self::Topics, _) => Awaits::Nothing,
            (Self::Connections | Self::Session(_), awaits) => awaits,
        }
    }

    /// Whether an earlier record may lie in another partition.
    pub(crate) fn spans_partitions(self) -> bool {
        matches!(self, Self::Connections | Self::Session(_))
    }

    /// Whether neither a record nor an earlier one of its publisher is still to come from the worker.
    #[inline(always)]
    pub(crate) fn is_free(self, live: &LiveOrder, key: &Key, position: Option<LogPosition>) -> bool {
        let waits = |position| matches!(self, Self::Session(_)) && live.ticket_of(position).is_some();
        live.is_empty() || !live.has_earlier(key) && !position.is_some_and(waits)
    }
}

/// A session or dispatcher, as its backlog sees it.
pub trait BacklogReader {
    /// Its lags, and the records that wait in its worker.
    fn state(&mut self) -> (&mut Vec<Lag>, &LiveOrder);
    /// The surroundings of its worker, and the same records.
    fn worker(&mut self) -> (&Environment, &mut LiveOrder);
    /// The next entry of a lag in the tails.
    fn tail(&mut self, lag: &Lag) -> TailRead<'_>;
    /// The tails of its worker.
    fn tails(&self) -> &Tails;
    /// Number of its filters, about.
    fn filter_count(&mut self) -> usize;
    /// The keys of all its filters. `None`: one has no key.
    fn filter_keys(&mut self) -> Option<Vec<FilterKey>>;
    /// The offset from which on it may not read a partition yet.
    fn held_from(&mut self, partition: u16) -> u64;
    /// Lets the lag at an index wait for the log reader, or moves it on.
    fn request_read(&mut self, at: usize);
    /// Whether a record may be for it.
    fn wants(&mut self, record: &Record<'_>) -> bool;
    /// Gives it a record, which need not be for it.
    fn offer(&mut self, record: &Record<'_>, origin: Origin<'_>) -> Offered;
}

/// What a reader has done with a record. Its position passes the record unless it has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offered {
    /// It is not owed the record.
    NotOwed,
    /// It has no room.
    Later,
    /// The record is sent, or is among its unfinished messages.
    Taken,
    /// It is owed the record, and will not get it.
    Ended(MessageEnd),
}

/// Reason why a reader gets no more now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It has no room.
    Full,
    /// Its records wait for others that the worker has not got or released.
    Blocked,
    /// It has got all that it may read without the log reader.
    Idle,
    /// It has used up its turn, and goes on in the next one.
    Yield,
}
