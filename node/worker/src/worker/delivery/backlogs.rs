//! The backlogs of the sessions of a worker: where they begin, what a window says of them, and their memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use holdfast_node_backlog::{Backlog, Merge, Stop, Unread};
use holdfast_node_base::message::{Awaits, Record};
use holdfast_node_channel::{ConnectionKey, ReadAnswer};
use holdfast_node_integration::settings::OrderBy;
use holdfast_node_session::{Lag, Session};
use holdfast_node_state::session::order::Ahead;
use holdfast_node_state::session::record::{Position, Window};
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::LogPosition;

use super::Delivery;
use super::session_reader::SessionReader;
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;

/// Bytes of all backlogs above which pages are small, and sessions that stand still keep none.
const BYTES_SPARING: usize = 16 << 20;

/// Bytes above which no session without room keeps records, and QoS 0 does not wait.
const BYTES_MAX: usize = 64 << 20;

/// Bytes of the other backlogs above which a session does not read ahead. Those keep the worker busy while it waits.
const OTHERS_BYTES_MAX: usize = 4 << 20;

/// Milliseconds between two looks at all backlogs.
const CHECK_INTERVAL: u64 = 250;

/// Time for which the index of the tails outlasts its last use, at least. Unit: ms.
const INDEX_KEPT: u64 = 5_000;

/// By slot.
#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    all: BTreeMap<u32, Box<SessionBacklog>>,
    /// Those that wait for records of the worker.
    blocked: BTreeSet<u32>,
    /// Sums over `all`.
    bytes: usize,
    with_qos0: usize,
    checked_at: u64,
}

#[derive(Debug, Default)]
struct SessionBacklog {
    backlog: Backlog,
    /// Monotonic time since which the session has had no room, ms.
    full_since: Option<u64>,
}

/// The first thing of a partition that a session does not get.
#[derive(Clone, Copy, Debug)]
pub(super) enum LagStart {
    /// A record. The session may have got later offsets.
    Record(LogPosition),
    /// All from here on.
    Gap(LogPosition),
}

impl LagStart {
    pub(super) fn position(self) -> LogPosition {
        let (Self::Record(position) | Self::Gap(position)) = self;
        position
    }
}

impl Backlogs {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether a session waits for the records of other partitions or routers.
    pub(crate) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    #[inline]
    pub(super) fn has_qos0(&self) -> bool {
        self.with_qos0 > 0
    }

    /// For changes that add and remove no record.
    pub(super) fn of(&mut self, slot: u32) -> &mut Backlog {
        &mut self.all.entry(slot).or_default().backlog
    }

    fn take(&mut self, slot: u32) -> Box<SessionBacklog> {
        let own = self.all.remove(&slot).unwrap_or_default();
        self.bytes -= own.backlog.bytes();
        self.with_qos0 -= usize::from(own.backlog.has_qos0());
        own
    }

    fn put(&mut self, slot: u32, own: Box<SessionBacklog>) {
        self.bytes += own.backlog.bytes();
        self.with_qos0 += usize::from(own.backlog.has_qos0());
        self.all.insert(slot, own);
    }

    pub(super) fn remove(&mut self, slot: u32) {
        if self.all.contains_key(&slot) {
            self.take(slot);
        }
    }

    /// Records have arrived or left the worker.
    pub(super) fn wake_blocked(&mut self, conns: &mut Connections) {
        while let Some(slot) = self.blocked.pop_first() {
            conns.schedule_catch_up(slot);
        }
    }

    /// As [`Backlog::add_page`].
    pub(super) fn add_page(
        &mut self,
        slot: u32,
        lags: &mut [Lag],
        tails: &Tails,
        answer: &ReadAnswer,
    ) -> Range<u64> {
        // A read-ahead may outlast its backlog.
        if lags.is_empty() && !self.all.contains_key(&slot) {
            return 0..0;
        }
        let mut own = self.take(slot);
        let lost = own.backlog.add_page(lags, tails, answer, self.bytes > BYTES_SPARING);
        self.put(slot, own);
        lost
    }

    /// Moves the lags of a session back to the first records that it lacks.
    pub(crate) fn rewind(&mut self, conns: &mut Connections, key: ConnectionKey) {
        if let Some(session) = conns.session(key).filter(|_| self.all.contains_key(&key.slot)) {
            let mut own = self.take(key.slot);
            own.backlog.rewind(&mut session.outbound.waiting_mut().lags);
            self.put(key.slot, own);
        }
    }
}

/// The order that a session needs.
#[inline]
pub(super) fn merge_of(session: &Session, slot: u32) -> Merge {
    match &session.client.integration {
        None => Merge::Session(slot),
        Some(own) if own.assignment.settings.order_by == OrderBy::Client => Merge::Connections,
        Some(_) => Merge::Partitions,
    }
}

/// Lets a session that has followed a partition lag there.
pub(super) fn start_lag(conns: &mut Connections, delivery: &mut Delivery, slot: u32, start: LagStart) {
    let LogPosition { partition, offset } = start.position();
    let Some(conn) = conns.at(slot) else { return };
    let mut unread = Unread::new(Vec::new(), offset);
    if delivery.order.has_reordered()
        && conn.session().is_some_and(|session| session.client.integration.is_none())
    {
        let lacked = delivery.broadcasts.after(conn.followed.broadcast).chain([start]);
        let arriving = delivery.arriving.filter(|arriving| arriving.partition == partition);
        let (mut waiting, mut end) =
            (Vec::new(), arriving.map_or(delivery.tails.next(partition), |arriving| arriving.offset));
        for one in lacked.chain(delivery.order.waiting_for(slot).map(LagStart::Record)) {
            match one {
                _ if one.position().partition != partition => {}
                LagStart::Record(at) => waiting.push(at.offset),
                LagStart::Gap(at) => end = end.min(at.offset),
            }
        }
        unread = Unread::new(waiting, end);
    }
    if !unread.ahead.is_empty() || delivery.backlogs.all.contains_key(&slot) {
        let backlog = delivery.backlogs.of(slot);
        backlog.lag_started(partition);
        backlog.set_ahead(partition, unread.ahead);
    }
    conns.start_lag(slot, partition, unread.next);
}

/// Moves the positions of a window back to the first records that wait for the session, and adds what it has got behind them.
pub(crate) fn complete_window(delivery: &Delivery, session: &Session, slot: u32, window: &mut Window) {
    let mut live: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
    for position in waiting_in_worker(delivery, session, slot) {
        live.entry(position.partition).or_default().push(position.offset);
    }
    let mut of_backlog = delivery.backlogs.all.get(&slot).map(|own| own.backlog.unread());
    if live.is_empty() && of_backlog.is_none() {
        return;
    }
    let first_unread = |position: Position| {
        let partition = u16::try_from(position.partition).expect("a partition number");
        let Unread { next, ahead } = match &mut of_backlog {
            _ if !session.outbound.is_lagging(partition) => {
                Unread::new(live.remove(&partition).unwrap_or_default(), position.next)
            }
            Some(unread) => unread(partition, position.next),
            None => return position,
        };
        window.ahead.extend(Ahead::new(partition, ahead));
        Position { next, ..position }
    };
    window.next = window.next.iter().map(first_unread).collect();
}

/// Moves the read position in each partition back to the first record that is loaded or waits for its order.
pub(crate) fn rewind_to_unsent(delivery: &Delivery, session: &Session, slot: u32, next: &mut [u64]) {
    if let Some(own) = delivery.backlogs.all.get(&slot) {
        let mut unread = own.backlog.unread();
        (0..).zip(&mut *next).for_each(|(partition, next)| *next = unread(partition, *next).next);
    }
    for position in waiting_in_worker(delivery, session, slot) {
        let next = &mut next[usize::from(position.partition)];
        *next = position.offset.min(*next);
    }
}

/// The records that a session lacks because they wait for their order. An integration gets them as they arrive.
fn waiting_in_worker(delivery: &Delivery, session: &Session, slot: u32) -> impl Iterator<Item = LogPosition> {
    delivery.order.waiting_for(slot).filter(|_| session.client.integration.is_none())
}

/// Lends out the backlog of a session, and drops it if it is no longer needed.
fn with_backlog<T>(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    act: impl FnOnce(&mut SessionBacklog, &mut SessionReader<'_>) -> T,
) -> T {
    let mut own = delivery.backlogs.take(slot);
    let result = act(&mut own, &mut SessionReader::new(conns, delivery, slot));
    let outbound = &mut conns.session_at(slot).expect("a backlog ends with its session").outbound;
    let waiting = outbound.waiting_mut();
    waiting.holds_qos0 = own.backlog.has_qos0();
    if waiting.holds_qos0 || !waiting.lags.is_empty() {
        delivery.backlogs.put(slot, own);
    } else {
        outbound.free_waiting();
    }
    result
}

/// Reads on in the partitions in which a session lags. Returns whether it may get more in this turn.
pub(super) fn read_lags(conns: &mut Connections, delivery: &mut Delivery, slot: u32) -> bool {
    let now = conns.env.now.monotonic;
    let session = conns.session_at(slot).filter(|session| {
        session.outbound.waiting().holds_qos0 || !session.outbound.waiting().lags.is_empty()
    });
    let Some(merge) = session.map(|session| merge_of(session, slot)) else { return true };
    if awaits_room(conns, slot) {
        return false;
    }
    let all_bytes = delivery.backlogs.bytes;
    let (stop, budget, is_stalled) = with_backlog(conns, delivery, slot, |own, reader| {
        let has_memory = all_bytes <= BYTES_SPARING && all_bytes - own.backlog.bytes() <= OTHERS_BYTES_MAX;
        let (before, stop) = (reader.budget, own.backlog.read(reader, merge));
        let is_stalled = stop == Stop::Full && own.full_since.is_some() && reader.budget == before;
        own.full_since =
            (stop == Stop::Full).then(|| own.full_since.filter(|_| reader.budget == before).unwrap_or(now));
        // Only a full session reads ahead. One that finds few messages passes a page at once, and may share its next read.
        if stop == Stop::Full && has_memory {
            own.backlog.read_ahead(|from| reader.read_ahead(from));
        }
        (stop, reader.budget, is_stalled)
    });
    if awaits_room(conns, slot) {
        // Its message would else be in memory outside the budget that it waits for.
        delivery.backlogs.rewind(conns, conns.key_at(slot));
    }
    if is_stalled {
        conns.window_stalled(slot);
    } else {
        conns.window_changed(slot);
    }
    match stop {
        Stop::Full if budget == 0 => conns.schedule_catch_up(slot),
        Stop::Yield => conns.schedule_catch_up(slot),
        Stop::Blocked => drop(delivery.backlogs.blocked.insert(slot)),
        Stop::Full | Stop::Idle => {}
    }
    matches!(stop, Stop::Idle | Stop::Blocked)
}

fn awaits_room(conns: &mut Connections, slot: u32) -> bool {
    conns.at(slot).is_some_and(|conn| conn.listed.has(List::AwaitsRoom))
}

/// Keeps a QoS 0 message for a session that may lack earlier ones of its connection. Returns whether it has.
pub(super) fn hold_qos0(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    record: &Record<'_>,
    stamp: u64,
) -> bool {
    let Some(session) = conns.session_at(slot) else { return false };
    let is_behind = record.order.awaits() >= Awaits::Committed
        && (!session.outbound.waiting().lags.is_empty() || session.outbound.has_unwritten_flight())
        && session.outbound.log_replays().next().is_none();
    if !(is_behind || session.outbound.waiting().holds_qos0)
        || session.client.integration.is_some()
        || session.matches_only_unstarted(record.topic)
        || !delivery.backlogs.of(slot).must_hold(record, is_behind, &mut delivery.order)
    {
        return false;
    }
    let tails = delivery.tails.ends_of(&session.outbound.waiting().lags, delivery.unconfirmed.of(slot));
    let is_short = delivery.backlogs.bytes > BYTES_MAX;
    with_backlog(conns, delivery, slot, |own, reader| {
        own.backlog.hold(reader, record, stamp, tails);
        if is_short {
            own.backlog.overtake(reader);
        }
    });
    conns.schedule_catch_up(slot);
    true
}

/// Ends waits that have taken too long, and lets the sessions that were full longest give their memory back.
pub(crate) fn check(conns: &mut Connections, delivery: &mut Delivery) {
    let (now, backlogs) = (conns.env.now.monotonic, &mut delivery.backlogs);
    if now < backlogs.checked_at + CHECK_INTERVAL {
        return;
    }
    if now / INDEX_KEPT != backlogs.checked_at / INDEX_KEPT {
        delivery.tails.free_unused_index();
    }
    backlogs.checked_at = now;
    let (mut full, mut overtaken) = (Vec::new(), Vec::new());
    for (slot, own) in &backlogs.all {
        if own.backlog.is_read_overdue(now) {
            conns.schedule_catch_up(*slot);
        }
        overtaken.extend(own.backlog.is_qos0_overdue(now).then_some(*slot));
        full.extend(own.full_since.filter(|_| own.backlog.bytes() > 0).map(|since| (since, *slot)));
    }
    full.sort_unstable();
    for (since, slot) in full {
        if backlogs.bytes > if now >= since + CHECK_INTERVAL { BYTES_SPARING } else { BYTES_MAX } {
            backlogs.rewind(conns, conns.key_at(slot));
        }
    }
    for SessionBacklog { backlog, .. } in backlogs.all.values_mut().map(|own| &mut **own) {
        if backlogs.bytes <= BYTES_MAX {
            break;
        }
        backlogs.bytes -= backlog.bytes();
        backlog.forget_pages();
        backlogs.bytes += backlog.bytes();
    }
    for slot in overtaken {
        with_backlog(conns, delivery, slot, |own, reader| own.backlog.overtake(reader));
        conns.schedule_catch_up(slot);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{Qos, SubscribeOptions, TopicFilter, Version};
    use holdfast_log::{Entry, Offset, Stamp};
    use holdfast_node_base::message::{PackedRecords, Record};
    use holdfast_node_base::routing::Partition;
    use holdfast_node_channel::ReadRequest;
    use holdfast_node_session::Subscription;

    use super::*;
    use crate::worker::delivery::CatchUp;

    /// Records of the only entry of a page: more than a session gets in one turn.
    const PAGE: u32 = 600;

    /// The offsets from which a session asks for more after its first turn with a page. `tail` is the end of the log.
    fn reads_ahead(tail: u32, bytes_of_others: usize) -> Vec<u64> {
        let mut conns = Connections::sample();
        let (mut delivery, key) = (Delivery::new(&conns.env), conns.add_client("away", Version::V5, 60));
        let filter = TopicFilter::parse("#", &conns.env.settings.limits).unwrap();
        let new = Subscription::new(&filter, SubscribeOptions::new(Qos::AtLeastOnce), None);
        conns.open_session(key).subscriptions.add(Subscription { starts: Some(Default::default()), ..new });
        delivery.tails.start(&[tail.into()]);
        delivery.backlogs.bytes = bytes_of_others;
        conns.start_lag(key.slot, 0, 0);
        read_lags(&mut conns, &mut delivery, key.slot);

        let ReadRequest { connection, tag, partition, .. } = conns.env.out.reads.pop().unwrap();
        let payload = PackedRecords::from_iter((0..PAGE).map(|_| Record::sample("t", b"x"))).into_payload();
        let entry = Entry::excerpt(partition.group(), Offset::new(0), PAGE, Stamp::new(0), payload.into());
        let (entries, through, missing) = (vec![entry.into()], PAGE.into(), Vec::new());
        let answer = ReadAnswer {
            cleaned_below: 0,
            connection,
            tag,
            partition,
            entries,
            through,
            truncated: 0,
            missing,
        };
        let lags = &mut conns.open_session(key).outbound.waiting_mut().lags;
        delivery.backlogs.add_page(key.slot, lags, &delivery.tails, &answer);
        assert!(!read_lags(&mut conns, &mut delivery, key.slot), "the page outlasts the turn");
        conns.env.out.reads.iter().map(|read| read.from).collect()
    }

    /// The records that so many devices look at in all, and in the longest turn, to find their 5 messages each in the tail.
    fn looked_by(devices: usize, filter: impl Fn(usize) -> String) -> (u64, u64) {
        let mut conns = Connections::sample();
        let mut delivery = Delivery::new(&conns.env);
        let topics: Vec<_> = (0..devices).map(|number| format!("site/{number}/command")).collect();
        let partition = Partition::new(0);
        for _ in 0..5 {
            let records = PackedRecords::from_iter(topics.iter().map(|topic| Record::sample(topic, b"x")));
            let (base, payload) = (Offset::new(delivery.tails.next(0)), records.into_payload().into());
            let entry = Entry::excerpt(partition.group(), base, devices as u32, Stamp::new(0), payload);
            delivery.tails.push(partition, entry.into());
        }
        let mut keys = Vec::new();
        for number in 0..devices {
            let key = conns.add_client(&format!("device-{number}"), Version::V5, 0);
            let filter = filter(number);
            let filter = TopicFilter::parse(&filter, &conns.env.settings.limits).unwrap();
            let new = Subscription::new(&filter, SubscribeOptions::new(Qos::AtLeastOnce), None);
            conns
                .open_session(key)
                .subscriptions
                .add(Subscription { starts: Some(Default::default()), ..new });
            conns.start_lag(key.slot, 0, 0);
            conns.schedule_catch_up(key.slot);
            keys.push(key);
        }
        let mut longest = 0;
        while conns.catching_up() > 0 {
            let before = delivery.tails.looked();
            CatchUp::default().end_turn(&mut conns, &mut delivery);
            longest = longest.max(delivery.tails.looked() - before);
        }
        let expected = if filter(0).contains('0') { 5 } else { 0 };
        assert!(keys.into_iter().all(|key| conns.get(key).unwrap().delivered == expected));
        (delivery.tails.looked(), longest)
    }

    #[test]
    fn ten_times_the_devices_with_a_backlog_look_at_about_ten_times_the_records() {
        for filter in ["site/N/#", "+/N/command", "site/N/command"] {
            let looked = |devices| looked_by(devices, |number| filter.replace('N', &number.to_string())).0;
            assert!(looked(1_000) <= 15 * looked(100), "{filter}: {} and {}", looked(100), looked(1_000));
        }
    }

    #[test]
    fn records_that_nobody_wants_count_against_the_budget_of_a_turn() {
        let (all, longest) = looked_by(500, |_| "+/+".to_owned());
        assert!(all > 1_000_000 && longest < 100_000, "{longest} of {all}");
    }

    #[test]
    fn a_session_reads_ahead_if_the_log_has_more_and_other_backlogs_are_small() {
        assert_eq!(reads_ahead(PAGE + 1, OTHERS_BYTES_MAX), [u64::from(PAGE)]);
        assert!(reads_ahead(PAGE + 1, OTHERS_BYTES_MAX + 1).is_empty());
        assert!(reads_ahead(PAGE, 0).is_empty());
    }
}
