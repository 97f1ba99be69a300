//! Records that have reached a worker before earlier ones of their connection.
//!
//! Invariant: no session has got a record that waits here. So one that follows a partition has still to get those, and all
//! from the tail on.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use holdfast_log::{Entry, Proposer};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{
    Awaits, Dependencies, Extension, Path, PathMasks, PathPoint, Record, Via, dependencies,
};
use holdfast_node_base::metrics::count_order_timeouts;
use holdfast_node_channel::{Event, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_order::{Key, Progress, Reorder, Ticket, Wait};
use holdfast_node_tail::origin::{LogPosition, LogRecord, Message, Origin};

use crate::WAIT_MAX;
use crate::postponed::Postponed;
use crate::receiver::{Matches, Target};

/// Bytes that wait in one worker. Beyond them the oldest waits are given up.
const BYTES_MAX: usize = 64 << 20;

/// Receivers of a record above which it is noted for all sessions, and not for each of them.
const LISTED_MAX: usize = 16;

/// Stands for all sessions.
const ALL_SLOTS: u32 = u32::MAX;

/// Records that came together.
#[derive(Clone, Debug)]
pub enum Source {
    /// An entry, with the number of its partition.
    Log(u16, Arc<Entry>),
    /// The fields are those of a [`holdfast_node_channel::Qos0Batch`].
    Qos0 {
        /// The records.
        records: Bytes,
        /// What they have to follow.
        dependencies: Bytes,
        /// Group time at which they were routed, ms.
        stamp: u64,
        /// Terms of the session groups, as their router knows them.
        terms: Arc<[u64]>,
    },
}

impl Source {
    /// The bytes that contain the records.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Log(_, entry) => &entry.payload,
            Self::Qos0 { records, .. } => records,
        }
    }

    /// The record that begins at a byte. `offset` is its own, if it is stored.
    #[inline(always)]
    pub(crate) fn record(&self, start: u32, offset: u64) -> (Record<'_>, Origin<'_>) {
        let origin = match self {
            Self::Log(partition, entry) => {
                Origin::Log(LogRecord { position: LogPosition::new(*partition, offset), entry })
            }
            Self::Qos0 { stamp, .. } => Origin::Qos0 { stamp: *stamp },
        };
        (Record::decode(&self.bytes()[start as usize..]).expect("it was decoded before").0, origin)
    }

    /// The index of the byte at which `rest`, a part of the bytes, begins.
    #[inline]
    pub(crate) fn start_of(&self, rest: &[u8]) -> u32 {
        u32::try_from(rest.as_ptr().addr() - self.bytes().as_ptr().addr()).expect("a part of a frame")
    }

    pub(crate) fn dependencies(&self) -> Dependencies<'_> {
        match self {
            Self::Log(_, entry) => dependencies(&entry.payload),
            Self::Qos0 { dependencies, .. } => Dependencies(dependencies),
        }
    }
}

/// A source while its records are looked at.
#[derive(Debug)]
pub struct Arrival {
    source: Rc<Source>,
    /// By [`Awaits`].
    waits: [Option<Wait>; 4],
}

impl Arrival {
    /// No record of the source waits yet.
    pub fn new(source: Source) -> Self {
        Self { source: Rc::new(source), waits: [Some(Wait::default()), None, None, None] }
    }
}

/// A record that waits.
#[derive(Clone, Debug)]
pub struct LiveRecord {
    /// The records with which it came.
    pub source: Rc<Source>,
    start: u32,
    offset: u64,
    /// Its receivers when it came; `None`: it was a broadcast.
    pub receivers: Option<Rc<[Target]>>,
    /// Version of the subscriptions at that time.
    pub version: u64,
    /// The shared subscriptions that wait for it, by their index. They are chosen at its arrival, because a strategy may change.
    pub shares: Option<Rc<[u32]>>,
}

impl LiveRecord {
    /// The record, and where it comes from.
    #[inline]
    pub fn decode(&self) -> (Record<'_>, Origin<'_>) {
        self.source.record(self.start, self.offset)
    }
}

/// The waiting records of one worker.
#[derive(Debug, Default)]
pub struct LiveOrder {
    /// Age of the last entry when it reached the worker.
    arrival_delay_ms: u64,
    reorder: Reorder<(LiveRecord, Wait)>,
    progress: Progress,
    /// By partition: offsets and tickets of stored records. Only the first one certainly waits.
    offsets: Vec<VecDeque<(u64, Ticket)>>,
    /// The stored records that may be for the session in a slot. They may have left.
    of_slot: HashMap<u32, VecDeque<Ticket>, RandomState>,
    /// Answers to barriers, each behind the records that came before it.
    barriers: VecDeque<(Ticket, Event)>,
    postponed: Postponed,
    /// The ticket behind that of the last record that a shared subscription has waited for.
    shared_end: Ticket,
    /// The records below this ticket leave before the last notice of a pause is confirmed.
    pause_after: Ticket,
    /// Bytes of the sources.
    bytes: usize,
    /// Whether a record may have become free to leave since the last pass.
    has_news: bool,
    timeouts: u64,
    /// The part of them that the metric has.
    published_timeouts: u64,
}

impl LiveOrder {
    /// Forgets all records and paths, because the feeds begin anew.
    pub fn clear(&mut self) {
        *self =
            Self { timeouts: self.timeouts, published_timeouts: self.published_timeouts, ..Self::default() };
    }

    /// Whether a record can be delivered without a closer look.
    #[inline]
    pub fn passes(&self, record: &Record<'_>) -> bool {
        self.reorder.is_empty() && record.order.awaits() == Awaits::Nothing
    }

    /// Whether any record has waited, so that a session may have got offsets out of order.
    pub fn has_reordered(&self) -> bool {
        self.reorder.tickets().end > 0
    }

    /// Whether no record waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.reorder.is_empty()
    }

    /// Whether a record of this publisher waits.
    #[inline]
    pub fn has_publisher(&self, publisher: u64) -> bool {
        self.reorder.has_publisher(publisher)
    }

    #[inline]
    pub(crate) fn has_earlier(&self, key: &Key) -> bool {
        self.reorder.has_earlier(key)
    }

    /// Begins to wait for the dependencies of a source.
    pub(crate) fn wait(&mut self, env: &Environment, source: &Source, awaits: Awaits) -> Wait {
        let awaits = if Fault::SkipDependency.is_in(env.settings.fault) { Awaits::Routers } else { awaits };
        let (wait, is_given_up) = self.progress.wait(source.dependencies(), awaits, env.now.monotonic);
        self.count_timeouts(is_given_up.into());
        wait
    }

    /// Keeps a message unless it may be delivered now. Returns whether it has. The bytes are those of the source from its
    /// record on. `shares` gives [`LiveRecord::shares`].
    #[inline]
    pub fn hold(
        &mut self,
        env: &Environment,
        arrival: &mut Arrival,
        message: Message<'_>,
        bytes: &[u8],
        matches: &Matches,
        shares: impl FnOnce() -> Option<Rc<[u32]>>,
    ) -> bool {
        let (awaits, position) = (message.record.order.awaits(), message.origin.position());
        let wait =
            arrival.waits[awaits as usize].get_or_insert_with(|| self.wait(env, &arrival.source, awaits));
        let key =
            Key::of(message.record, position.is_some() && !Fault::ReorderRetained.is_in(env.settings.fault));
        if wait.is_over() {
            if !self.reorder.concerns(&key) {
                return false;
            }
            self.has_news = true;
        }
        if Rc::strong_count(&arrival.source) == 1 {
            self.bytes += arrival.source.bytes().len();
        }
        let record = LiveRecord {
            source: Rc::clone(&arrival.source),
            start: arrival.source.start_of(bytes),
            offset: position.map_or(0, |position| position.offset),
            receivers: matches.broadcast.is_none().then(|| Rc::clone(&matches.receivers)),
            version: matches.version,
            shares: shares(),
        };
        let is_shared = record.shares.is_some();
        let ticket = self.reorder.push(key, (record, wait.clone()));
        if is_shared {
            self.shared_end = ticket + 1;
        }
        let Some(LogPosition { partition, offset }) = position else { return true };
        if self.offsets.is_empty() {
            self.offsets.resize_with(env.context.route.partitions().into(), VecDeque::new);
        }
        self.offsets[usize::from(partition)].push_back((offset, ticket));
        if matches.broadcast.is_some() || matches.receivers.len() > LISTED_MAX {
            self.note_for(ALL_SLOTS, ticket);
        } else {
            matches.receivers.iter().filter_map(Target::slot).for_each(|slot| self.note_for(slot, ticket));
        }
        true
    }

    /// Whether no shared subscription may get a routed record at its arrival.
    #[inline]
    pub fn must_postpone(&self, record: &Record<'_>) -> bool {
        record.extension == Extension::BEHIND_RETAINED || self.postponed.has_topic_of(record)
    }

    /// Postpones the record that was held last, for the shared subscriptions that do not wait for its turn.
    pub fn postpone(&mut self, record: &Record<'_>, shares: Option<Rc<[u32]>>) {
        self.shared_end = self.reorder.tickets().end;
        self.postponed.push(record, self.shared_end - 1, shares);
    }

    /// Whether any record is postponed.
    #[inline]
    pub fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// The next postponed record that `record` must not pass, or that one itself. It has the shared subscriptions of
    /// [`LiveOrder::postpone`], and still waits for all other receivers.
    pub fn take_postponed(&mut self, record: &Record<'_>) -> Option<LiveRecord> {
        let postponed = self.postponed.pop_through(record)?;
        let (waiting, _) = self.reorder.get(postponed.ticket).expect("it is taken before it leaves");
        Some(LiveRecord { shares: postponed.shares, ..waiting.clone() })
    }

    /// A notice of a pause has come. The dispatchers may end when it is confirmed.
    pub fn note_pause(&mut self) {
        self.pause_after = self.shared_end;
    }

    /// Whether a shared subscription may still wait for a record that came before the last notice.
    #[inline]
    pub fn holds_up_pause(&self) -> bool {
        self.reorder.tickets().start < self.pause_after
    }

    /// Notes that a waiting record is for the session in a slot.
    #[inline]
    pub(crate) fn note_for(&mut self, slot: u32, ticket: Ticket) {
        let (tickets, first) = (self.of_slot.entry(slot).or_default(), self.reorder.tickets().start);
        while tickets.pop_front_if(|old| *old < first).is_some() {}
        tickets.push_back(ticket);
    }

    /// The stored records that wait and may be for the session in a slot.
    pub fn waiting_for(&self, slot: u32) -> impl Iterator<Item = LogPosition> {
        let lists = [slot, ALL_SLOTS]
            .into_iter()
            .filter(|_| !self.reorder.is_empty())
            .filter_map(|slot| self.of_slot.get(&slot));
        lists.flatten().filter_map(|ticket| {
            let (record, _) = self.reorder.get(*ticket)?;
            let Source::Log(partition, _) = *record.source else { return None };
            Some(LogPosition::new(partition, record.offset))
        })
    }

    /// The ticket of the record at a position, if it waits.
    #[inline]
    pub(crate) fn ticket_of(&self, position: LogPosition) -> Option<Ticket> {
        self.first_waiting(position.partition).filter(|first| *first <= position.offset)?;
        let offsets = &self.offsets[usize::from(position.partition)];
        let (_, ticket) =
            offsets[offsets.binary_search_by_key(&position.offset, |(offset, _)| *offset).ok()?];
        self.reorder.get(ticket).map(|_| ticket)
    }

    /// The lowest offset of a partition that waits.
    #[inline]
    pub fn first_waiting(&self, partition: u16) -> Option<u64> {
        Some(self.offsets.get(usize::from(partition))?.front()?.0)
    }

    /// An entry with this stamp reaches the worker.
    pub fn entry_arriving(&mut self, env: &Environment, stamp: u64) {
        self.arrival_delay_ms = env.now.group.saturating_sub(stamp);
    }

    /// Whether the dependencies of an entry with this stamp may still be on their way. The worker itself may be far behind.
    pub(crate) fn is_recent(&self, env: &Environment, stamp: u64) -> bool {
        stamp + self.arrival_delay_ms + 1_000 * u64::from(PathMasks::IDLE_SECONDS) > env.now.group
    }

    /// All records of an entry have come.
    pub fn entry_arrived(&mut self, partition: u16, proposer: Proposer) {
        let (path, point) = point_of(partition, proposer);
        self.reached(path, point);
    }

    /// All records on a path have come up to a point.
    pub fn reached(&mut self, path: Path, point: PathPoint) {
        self.has_news |= self.progress.advance(path, point);
    }

    /// Begins a pass if a record may leave, or too many wait. Returns whether it has.
    pub fn begin_pass(&mut self) -> bool {
        if !self.has_news
            && self.bytes + self.reorder.bytes() > BYTES_MAX
            && let Some(oldest) = self.progress.oldest()
        {
            self.give_up(oldest);
        }
        if self.has_news {
            self.reorder.begin_pass();
        }
        std::mem::take(&mut self.has_news)
    }

    /// The next record whose turn it is. It counts as waiting until it is removed.
    #[inline]
    pub fn next_ready(&mut self) -> Option<(Ticket, LiveRecord)> {
        let ticket = self.reorder.next(|_, (_, wait)| wait.is_over())?;
        Some((ticket, self.reorder.get(ticket)?.0.clone()))
    }

    /// A record of [`LiveOrder::next`] is delivered.
    #[inline]
    pub fn remove(&mut self, ticket: Ticket, record: LiveRecord) {
        self.reorder.remove(ticket);
        if let Source::Log(partition, _) = *record.source {
            let offsets = &mut self.offsets[usize::from(partition)];
            if offsets.pop_front_if(|(_, first)| *first == ticket).is_some() {
                while offsets.pop_front_if(|(_, ticket)| self.reorder.get(*ticket).is_none()).is_some() {}
            }
        }
        self.bytes -= Rc::into_inner(record.source).map_or(0, |source| source.bytes().len());
    }

    /// Keeps the answer to a barrier until the records have left that came before it: they are older than its subscriptions.
    pub fn push_barrier(&mut self, answer: Event) {
        self.barriers.push_back((self.reorder.tickets().end, answer));
    }

    /// The next answer to a barrier that no record holds back.
    #[inline]
    pub fn next_barrier(&mut self) -> Option<Event> {
        Some(self.barriers.pop_front_if(|(end, _)| *end <= self.reorder.tickets().start)?.1)
    }

    /// Updates the metric, and asks the hub for the paths that are still awaited.
    pub fn end_turn(&mut self, env: &mut Environment) {
        if self.timeouts > self.published_timeouts {
            count_order_timeouts(
                self.timeouts - std::mem::replace(&mut self.published_timeouts, self.timeouts),
            );
        }
        let points = self.progress.take_questions();
        if !points.is_empty() {
            env.out.requests.push(Request::AwaitPaths(env.context.worker, points));
        }
    }

    /// Ends the waits that have taken too long, and frees memory. `now` is monotonic, ms.
    pub fn tick(&mut self, now: u64) {
        if self.progress.oldest().is_some_and(|oldest| now >= oldest + WAIT_MAX) {
            self.give_up(now - WAIT_MAX);
        }
        if self.of_slot.is_empty() {
            self.of_slot.shrink_to_fit();
            self.reorder.free_memory();
            self.postponed.free_memory();
        }
        self.of_slot
            .retain(|_, tickets| tickets.iter().rev().any(|ticket| self.reorder.get(*ticket).is_some()));
    }

    fn give_up(&mut self, time: u64) {
        let waits = self.progress.give_up(time);
        self.count_timeouts(waits);
        self.has_news = true;
    }

    /// Counts waits that were given up.
    #[inline]
    pub fn count_timeouts(&mut self, waits: usize) {
        self.timeouts += waits as u64;
    }

    /// Number of the waits that were given up.
    pub fn timeouts(&self) -> u64 {
        self.timeouts
    }
}

/// The place of an entry on the path of its proposer.
pub(crate) fn point_of(partition: u16, Proposer { node, boot, sequence }: Proposer) -> (Path, PathPoint) {
    (
        Path { sender: node.get(), via: Via::Log(partition) },
        PathPoint { boot: boot.get(), sequence: sequence.get() },
    )
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::Dependency;

    use super::*;

    #[test]
    fn an_old_entry_is_recent_for_a_worker_that_gets_its_entries_as_late() {
        let (mut order, mut env) = (LiveOrder::default(), Environment::sample());
        env.now.group = 60_000;
        let recent = [59_990, 45_200].map(|arriving| {
            order.entry_arriving(&env, arriving);
            [55_000, 45_000, 30_000].map(|stamp| order.is_recent(&env, stamp))
        });
        assert_eq!(recent, [[true, false, false], [true, true, false]]);
    }

    #[test]
    fn a_wait_is_given_up_after_three_seconds() {
        let mut order = LiveOrder::default();
        let path = Path { sender: 1, via: Via::Log(0) };
        let dependency = Dependency { path, committed: PathPoint { boot: 1, sequence: 5 }, pending: 0 };
        let (wait, _) = order.progress.wait([dependency].into_iter(), Awaits::Committed, 1_000);
        order.tick(3_999);
        assert!(!wait.is_over());
        order.tick(4_000);
        assert!(wait.is_over());
        assert_eq!(order.timeouts(), 1);
    }
}
