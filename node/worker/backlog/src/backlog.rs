//! Merges the partitions in which a session or dispatcher lags: the entry with the oldest stamp is next, and its records
//! leave in the order of their connections.
//!
//! Invariant: the reader has still to get the loaded records, and all from [`Lag::next`] on that are not ahead. A lag lasts
//! while it has loaded records.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{Awaits, Order, Record, dependencies};
use holdfast_node_channel::ReadAnswer;
use holdfast_node_order::{Key, Ticket, Unread};
use holdfast_node_session::{Head, Lag};
use holdfast_node_tail::origin::{LogPosition, LogRecord, Origin};
use holdfast_node_tail::{TailRead, Tails};

use crate::WAIT_MAX;
use crate::generations::first_waiting_partition;
use crate::live::{LiveOrder, Source};
use crate::loaded::{Condition, Loaded, index_of};
use crate::pages::Pages;
use crate::read_ahead::{Purpose, ReadAhead, ReadAheads};
use crate::reader::{BacklogReader, Merge, Offered, Stop};
use crate::scan::{NextEntry, Scan};

/// Bytes of the loaded records of one reader. Beyond them the oldest no longer waits.
const LOADED_BYTES_MAX: usize = 16 << 20;

/// Bytes of loaded records from which on a reader loads no more while the oldest of them waits for the hub.
const BLOCKED_BYTES_MAX: usize = 256 << 10;
/// Bytes of the pages of one reader, and of one page at least. Read-ahead adds up to a half, or one entry for each page.
const PAGES_BYTES: usize = 8 << 20;
const PAGE_BYTES_MIN: usize = 16 << 10;

/// Records that are loaded between two passes at least.
const PASS_RECORDS: usize = 64;

/// Age of a backlog from which on QoS 0 waits for it again, after it has overtaken it. Unit: ms.
const NEAR: u64 = 1_000;

/// What one reader has in memory of the partitions in which it lags. Times are monotonic, ms.
#[derive(Debug, Default)]
pub struct Backlog {
    pages: Pages,
    read_aheads: ReadAheads,
    loaded: Loaded,
    /// Time since which it waits for the log reader.
    reading_since: Option<u64>,
    /// The loaded QoS 0 records with the times of their arrival. Only the first one certainly waits.
    qos0: VecDeque<(Ticket, u64)>,
    /// Whether QoS 0 does not wait, because the reader is too far behind.
    is_overtaken: bool,
    /// The first partition that waits for sealed ones, during a read.
    first_waiting: Option<u16>,
}

impl Backlog {
    /// Its memory.
    pub fn bytes(&self) -> usize {
        self.pages.bytes() + self.loaded.bytes()
    }

    /// Whether QoS 0 records wait here.
    pub fn has_qos0(&self) -> bool {
        !self.qos0.is_empty()
    }

    /// Whether the log reader has been silent for so long that the other partitions go on.
    pub fn is_read_overdue(&self, now: u64) -> bool {
        self.reading_since.is_some_and(|since| now >= since + WAIT_MAX)
    }

    /// Whether the caller has to [`Backlog::overtake`].
    pub fn is_qos0_overdue(&self, now: u64) -> bool {
        self.qos0
            .front()
            .is_some_and(|(_, since)| now >= since + WAIT_MAX || self.loaded.bytes() > LOADED_BYTES_MAX)
    }

    /// A lag begins.
    pub fn lag_started(&mut self, partition: u16) {
        self.loaded.lag_started(partition);
    }

    /// Sets the offsets of a partition that the reader has got already.
    pub fn set_ahead(&mut self, partition: u16, ranges: Vec<Range<u64>>) {
        self.pages.set_ahead(partition, ranges);
    }

    /// Whether it has got the record at its cursor already.
    pub fn is_ahead(&mut self, position: LogPosition) -> bool {
        self.pages.is_ahead(position.partition, position.offset)
    }

    /// A function from a partition and the offset that the reader has come to, to what it has still to get there.
    pub fn unread(&self) -> impl FnMut(u16, u64) -> Unread {
        let mut loaded: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        let positions: Vec<_> =
            self.loaded.reorder.iter().filter_map(|(_, record)| record.position()).collect();
        for run in positions.chunk_by(|one, other| one.partition == other.partition) {
            loaded.entry(run[0].partition).or_default().extend(run.iter().map(|position| position.offset));
        }
        move |partition, next| {
            let mut unread = Unread::new(loaded.remove(&partition).unwrap_or_default(), next);
            unread.ahead.extend(self.pages.ahead(partition, next));
            unread
        }
    }

    /// Frees the memory of all stored records. They are read again.
    pub fn rewind(&mut self, lags: &mut [Lag]) {
        let mut unread = self.unread();
        let all: Vec<_> = lags
            .iter_mut()
            .filter(|lag| lag.loaded > 0)
            .map(move |lag| (unread(lag.partition, lag.next), lag))
            .collect();
        for (Unread { next, ahead }, lag) in all {
            // An open read has begun too far on.
            (lag.next, lag.requested_to, lag.head, lag.loaded) = (next, next, Head::Unknown, 0);
            self.pages.set_ahead(lag.partition, ahead);
        }
        self.forget_pages();
        self.qos0.retain(|(ticket, _)| self.loaded.reorder.get(*ticket).is_some());
        for ((key, record), (ticket, _)) in self.loaded.clear().into_iter().zip(&mut self.qos0) {
            *ticket = self.loaded.reorder.tickets().end;
            self.loaded.push_qos0(key, &record.run);
        }
    }

    /// Whether a QoS 0 record has to wait here. `is_behind`: the reader has stored messages still to get.
    pub fn must_hold(&self, record: &Record<'_>, is_behind: bool, live: &mut LiveOrder) -> bool {
        let follows = is_behind && record.order.awaits() >= Awaits::Committed
            || self.has_qos0() && self.loaded.reorder.has_publisher(record.publisher);
        live.count_timeouts((follows && self.is_overtaken).into());
        follows && !self.is_overtaken
    }

    /// Frees the memory of the entries that the reader has not come to, and cancels the read-aheads that no lag waits for.
    pub fn forget_pages(&mut self) {
        self.pages.forget_entries();
        self.read_aheads.cancel();
    }

    /// Keeps a QoS 0 record until the reader has passed the tails of this moment.
    pub fn hold(
        &mut self,
        reader: &mut impl BacklogReader,
        record: &Record<'_>,
        stamp: u64,
        tails: Vec<LogPosition>,
    ) {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let source = Source::Qos0 {
            records: bytes.into(),
            dependencies: Default::default(),
            stamp,
            terms: Arc::default(),
        };
        let was_held = first_waiting(reader).is_some()
            || tails.first().is_some_and(|tail| reader.held_from(tail.partition) < u64::MAX);
        let run = self.loaded.new_run(source, Condition::Tails { tails, was_held });
        let now = reader.worker().0.now.monotonic;
        self.qos0.push_back((self.loaded.reorder.tickets().end, now));
        self.loaded.push_qos0(Key::of(record, false), &run);
        if self.is_qos0_overdue(now) {
            self.overtake(reader);
        }
    }

    /// Lets the QoS 0 records leave before the backlog.
    pub fn overtake(&mut self, reader: &mut impl BacklogReader) {
        self.rewind(reader.state().0);
        reader.worker().1.count_timeouts(std::mem::take(&mut self.qos0).len());
        self.is_overtaken = true;
        for (_, loaded) in self.loaded.clear() {
            let (record, origin) = loaded.decode();
            // A record without a sequence number waits for no earlier flight, so the reader cannot refuse it.
            reader.offer(&Record { order: Order::default(), ..record }, origin);
        }
    }

    /// Takes an answer of the log reader. Returns the offsets that the log no longer has. `is_sparing`: memory is short.
    pub fn add_page(
        &mut self,
        lags: &mut [Lag],
        tails: &Tails,
        answer: &ReadAnswer,
        is_sparing: bool,
    ) -> Range<u64> {
        let (partition, share) =
            (answer.partition.get(), if is_sparing { 0 } else { PAGES_BYTES / lags.len().max(1) });
        let bytes_max = share.max(PAGE_BYTES_MIN);
        match self.read_aheads.finish(answer) {
            Purpose::Awaited => {}
            Purpose::NextPage(offsets) => {
                self.pages.append(answer, offsets, bytes_max);
                return 0..0;
            }
            Purpose::Cancelled => return 0..0,
        }
        let Some(lag) = lags.iter_mut().find(|lag| lag.partition == partition) else { return 0..0 };
        (lag.reading, lag.head, self.reading_since) = (false, Head::Unknown, None);
        if lag.requested_to <= lag.next {
            return 0..0;
        }
        let lost = lag.next..answer.truncated;
        lag.next = lag.next.max(answer.truncated);
        // Entries that this worker has not received yet come through its tail.
        let end = tails.next(partition).min(lag.requested_to);
        self.pages.insert(answer, lag.next..end, bytes_max);
        lost
    }

    /// Requests the pages behind those that run low.
    pub fn read_ahead(&mut self, mut request: impl FnMut(LogPosition) -> Option<ReadAhead>) {
        for end in self.pages.take_low() {
            self.read_aheads.start(end.partition, || request(end));
        }
    }

    /// Gives a reader records for as long as it has room, and ends the lags that reach their tails.
    pub fn read(&mut self, reader: &mut impl BacklogReader, merge: Merge) -> Stop {
        let scan = &mut Scan::new(reader);
        let takes_turns = Fault::LagsTakeTurns.is_in(reader.worker().0.settings.fault);
        self.first_waiting = first_waiting(reader);
        let lags = reader.state().0;
        lags.sort_by_key(|lag| lag.partition);
        for lag in lags {
            lag.is_overdue = lag.is_overdue && lag.reading || takes_turns;
            lag.head =
                if lag.head >= Head::Held || self.waits(lag.partition) { Head::Unknown } else { lag.head };
        }
        let mut pass_at = 0;
        loop {
            if !self.find_heads(reader, scan) || self.has_drained_generation(reader) {
                return Stop::Yield;
            }
            let oldest = self
                .oldest(reader, merge)
                .map(|at| if takes_turns && reader.state().0[0].is_readable() { 0 } else { at });
            let (loaded, is_large) =
                (self.loaded.reorder.tickets().end, self.loaded.bytes() > LOADED_BYTES_MAX);
            if !self.loaded.reorder.is_empty() && (oldest.is_none() || is_large || loaded >= pass_at) {
                if !self.release(reader, merge) {
                    return Stop::Full;
                }
                pass_at = loaded + (4 * self.loaded.reorder.publishers()).max(PASS_RECORDS) as u64;
            }
            let Some(at) = oldest else {
                return if self.has_drained_generation(reader) {
                    Stop::Yield
                } else {
                    self.finish(reader, merge)
                };
            };
            if self.loaded.bytes() > BLOCKED_BYTES_MAX && self.loaded.awaits_paths() {
                return Stop::Blocked;
            }
            if self.loaded.bytes() > LOADED_BYTES_MAX {
                if !self.loaded.give_up_oldest() {
                    return Stop::Blocked;
                }
                reader.worker().1.count_timeouts(1);
            } else if !self.read_entry(reader, scan, merge, at) {
                return Stop::Full;
            }
            // Records that are not loaded also bring the next pass nearer.
            pass_at = pass_at.saturating_sub(1);
        }
    }

    /// Whether a partition waits for sealed ones.
    #[inline]
    fn waits(&self, partition: u16) -> bool {
        self.first_waiting.is_some_and(|first| partition >= first)
    }

    /// Whether partitions that have waited in this read may go on.
    #[inline]
    fn has_drained_generation(&self, reader: &mut impl BacklogReader) -> bool {
        self.first_waiting.is_some() && self.first_waiting != first_waiting(reader)
    }

    /// The index of the lag whose entry is next. `None`: there is none, or a read has to show which it is.
    fn oldest(&mut self, reader: &mut impl BacklogReader, merge: Merge) -> Option<usize> {
        let now = reader.worker().0.now.monotonic;
        let lags = reader.state().0;
        let oldest = lags
            .iter()
            .enumerate()
            .filter(|(_, lag)| lag.is_readable())
            .min_by_key(|(_, lag)| lag.head)
            .map(|(at, _)| at);
        let holds_up = merge.spans_partitions() && (oldest.is_some() || !self.loaded.reorder.is_empty());
        if holds_up && lags.iter().any(|lag| lag.reading) {
            if lags.iter().any(|lag| lag.reading && !lag.is_overdue)
                && now < *self.reading_since.get_or_insert(now) + WAIT_MAX
            {
                return None;
            }
            lags.iter_mut().for_each(|lag| lag.is_overdue |= lag.reading);
            let (env, live) = reader.worker();
            live.count_timeouts((!Fault::LagsTakeTurns.is_in(env.settings.fault)).into());
        }
        self.reading_since = None;
        oldest
    }

    /// The entry in which a lag goes on. Without one, the lag says why.
    fn next_entry(&mut self, reader: &mut impl BacklogReader, at: usize) -> Option<NextEntry> {
        loop {
            let lag = &mut reader.state().0[at];
            let (paged, lag) = (self.pages.entry(lag.partition, &mut lag.next), *lag);
            let head = if lag.reading {
                return None;
            } else if self.waits(lag.partition) || lag.next >= reader.held_from(lag.partition) {
                Head::Held
            } else {
                match paged.as_ref().map_or_else(|| reader.tail(&lag), TailRead::Entry) {
                    TailRead::Entry(entry) => {
                        let entry = Arc::clone(entry);
                        return Some(NextEntry {
                            entry,
                            partition: lag.partition,
                            from: lag.next,
                            is_in_tail: paged.is_none(),
                        });
                    }
                    TailRead::End => Head::End,
                    TailRead::Missing => {
                        if !self.read_aheads.wait(&mut reader.state().0[at]) {
                            reader.request_read(at);
                        }
                        continue;
                    }
                }
            };
            reader.state().0[at].head = head;
            return None;
        }
    }

    /// Moves each lag to its next record for the reader, and ends those that have none. Returns false if it has to yield first.
    fn find_heads(&mut self, reader: &mut impl BacklogReader, scan: &mut Scan) -> bool {
        let mut at = 0;
        while let Some(further) =
            reader.state().0[at..].iter().position(|lag| lag.head == Head::Unknown && !lag.reading)
        {
            if scan.is_over(reader) {
                return false;
            }
            at += further;
            let Some(next) = self.next_entry(reader, at) else { continue };
            let NextEntry { partition, entry, .. } = &next;
            if !self.loaded.reorder.is_empty() || !dependencies(&entry.payload).0.is_empty() {
                self.loaded.see(*partition, entry, false);
            }
            let found = scan.find(reader, &next, |offset| self.pages.is_ahead(*partition, offset));
            let lag = &mut reader.state().0[at];
            (lag.next, lag.head) = found;
        }
        reader.state().0.retain(|lag| lag.head != Head::End || lag.loaded > 0);
        true
    }

    /// Offers or loads the records of the next entry of a lag. Returns false if the reader has no room.
    fn read_entry(
        &mut self,
        reader: &mut impl BacklogReader,
        scan: &mut Scan,
        merge: Merge,
        at: usize,
    ) -> bool {
        let Some(next) = self.next_entry(reader, at) else { return true };
        let NextEntry { partition, ref entry, .. } = next;
        let (end, env) = (reader.held_from(partition).min(entry.end().get()), reader.worker().0);
        let keeps_topics = !Fault::ReorderRetained.is_in(env.settings.fault);
        self.is_overtaken &= entry.stamp.get() + NEAR < env.now.group;
        let (mut runs, mut loaded, mut refused) = ([None, None, None, None], 0, None);
        let mut records = scan.records(reader, &next);
        while let Some((offset, record, bytes)) = scan.next(reader, &mut records) {
            if offset >= end {
                break;
            }
            if self.pages.is_ahead(partition, offset) {
                continue;
            }
            let position = LogPosition::new(partition, offset);
            let awaits = merge.awaits(&record, entry);
            let live = &*reader.worker().1;
            let passes = merge == Merge::Partitions || self.loaded.reorder.is_empty() && live.passes(&record);
            let mut follows_waiting = || {
                let key = Key::of(&record, keeps_topics);
                self.loaded.reorder.concerns(&key) || !merge.is_free(live, &key, Some(position))
            };
            if !passes && (awaits != Awaits::Nothing || follows_waiting()) {
                if reader.wants(&record) {
                    let run = runs[awaits as usize].get_or_insert_with(|| {
                        let (source, (env, live)) =
                            (Source::Log(partition, Arc::clone(entry)), reader.worker());
                        let condition = Condition::of_entry(env, live, &source, awaits);
                        self.loaded.new_run(source, condition)
                    });
                    self.loaded.push(Key::of(&record, keeps_topics), run, run.source.start_of(bytes), offset);
                    loaded += 1;
                }
            } else if reader.offer(&record, Origin::Log(LogRecord { position, entry })) == Offered::Later {
                refused = Some(offset);
                break;
            }
        }
        if refused.is_none() && end == entry.end().get() && !self.loaded.reorder.is_empty() {
            self.loaded.see(partition, entry, true);
        }
        let lag = &mut reader.state().0[at];
        lag.loaded += loaded;
        (lag.next, lag.head) = refused.map_or((end, Head::Unknown), |offset| (offset, lag.head));
        refused.is_none()
    }

    /// Offers the loaded records whose turn it is. Returns false if the reader has no room.
    fn release(&mut self, reader: &mut impl BacklogReader, merge: Merge) -> bool {
        self.loaded.reorder.begin_pass();
        loop {
            let (lags, live) = reader.state();
            let Some(ticket) = self.loaded.next(lags, |key, position| merge.is_free(live, key, position))
            else {
                return true;
            };
            let (record, origin) = self.loaded.reorder.get(ticket).expect("it waits").decode();
            if reader.offer(&record, origin) == Offered::Later {
                return false;
            }
            if let Some(position) = origin.position() {
                let lags = reader.state().0;
                let at = index_of(lags, position.partition).expect("a lag with loaded records lasts");
                lags[at].loaded -= 1;
            }
            self.loaded.remove(ticket);
            while self.qos0.pop_front_if(|(ticket, _)| self.loaded.reorder.get(*ticket).is_none()).is_some() {
            }
        }
    }

    /// Nothing more can be read now. A session follows the tails again if all that it lacks waits in the worker.
    fn finish(&mut self, reader: &mut impl BacklogReader, merge: Merge) -> Stop {
        let (lags, live) = reader.state();
        if let Merge::Session(slot) = merge
            && !self.loaded.reorder.is_empty()
            && lags.iter().all(|lag| lag.head == Head::End)
            && let Some(tickets) = self
                .loaded
                .reorder
                .iter()
                .map(|(_, record)| live.ticket_of(record.position()?))
                .collect::<Option<Vec<_>>>()
        {
            lags.clear();
            self.loaded.clear();
            tickets.into_iter().for_each(|ticket| reader.worker().1.note_for(slot, ticket));
        }
        let lags = reader.state().0;
        lags.retain(|lag| lag.head != Head::End || lag.loaded > 0);
        self.is_overtaken &= !lags.is_empty();
        if self.loaded.reorder.is_empty() || self.reading_since.is_some() {
            Stop::Idle
        } else {
            Stop::Blocked
        }
    }
}

fn first_waiting(reader: &mut impl BacklogReader) -> Option<u16> {
    let env = reader.worker().0;
    let (route, fault) = (env.context.route, env.settings.fault);
    Some(first_waiting_partition(route, fault, reader.state().0)).filter(|first| *first < u16::MAX)
}
