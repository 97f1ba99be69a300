//! Messages of QoS 1 and 2 to the client that are not finished, and the position of the session in each partition.
//!
//! A session that keeps up stores no positions: its position is the tail of its worker. Only a partition in which it
//! lags has a [`Lag`]. The messages from there on are read when there is room, so a slow client costs no memory.
//!
//! ```text
//! QoS 1:  (committed) -> Published -> PUBACK, gone
//! QoS 2:  Committing -> Published -> PUBREC -> Releasing -> Released -> PUBCOMP, gone
//! ```
//! Only a durable session has Committing and Releasing. Each ends when the session group has committed it.

use std::collections::BTreeSet;
use std::num::{NonZeroU16, NonZeroU64};

use holdfast_codec::PacketId;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_state::session::record::{Position, Stage, Window};

use super::ack_pace::AckPace;
use super::flight::{Flight, Step};
use super::flights::Flights;
use super::replay::{RetainedReplay, topic_of};
use super::{DeliveryWindow, Lag, Waiting, WindowCommit};

/// Packet Identifiers that one commit reserves at least. A crash makes them unusable for a while.
const BLOCK: u64 = 4_096;
/// Windows for which one commit reserves identifiers. A fast reader has to wait if it uses half of them during the next commit.
const BLOCK_WINDOWS: u64 = 32;
/// Half of all identifiers. The other half is for the owner after a crash.
const BLOCK_MAX: u64 = 32_768;
/// Largest window of a durable session, whose session group stores the flights again and again.
const DURABLE_WINDOW_MAX: u16 = 4_096;

/// Unfinished messages and positions.
#[derive(Debug, Default)]
pub struct Outbound {
    flights: Flights,
    /// Messages in flight at most.
    pub window: DeliveryWindow,
    /// `None` until the client has had several messages in flight, because an idle session pays for each byte.
    pace: Option<Box<AckPace>>,
    /// Number of identifiers that were used. The next identifier is this number modulo 65535, plus 1.
    counter: u64,
    /// Committed limit of `counter`. Sessions that end with their connection have none.
    pub reserved: u64,
    /// Number of the last replay.
    pub last_replay: u64,
    /// `None`: nothing waits.
    waiting: Option<Box<Waiting>>,
    /// Commits of all this.
    pub commit: WindowCommit,
}

impl Outbound {
    /// For a session that ends with its connection. `window` is the limit of messages in flight.
    pub fn clean(window: u16) -> Self {
        Self { window: DeliveryWindow::new(window), reserved: u64::MAX, ..Self::default() }
    }

    /// For a durable session, from its record. The CONNECT has raised `reserved` there.
    pub fn resume(window: u16, record: &Window) -> Self {
        let mut outbound = Self {
            window: DeliveryWindow::new(window.min(DURABLE_WINDOW_MAX)),
            counter: record.reserved.saturating_sub(BLOCK),
            reserved: record.reserved,
            ..Self::default()
        };
        outbound.commit.follows_tail = record.follows_tail;
        for flight in &record.flights {
            let number = outbound.push(Flight {
                packet_id: u16::try_from(flight.packet_id).expect("a packet identifier"),
                partition: u16::try_from(flight.partition).expect("a partition number"),
                exactly_once: flight.qos == 2,
                offset: flight.offset,
                bytes: 0,
                step: if flight.stage() == Stage::Released { Step::Released } else { Step::Published },
                source: None,
                retained: flight.retained.as_deref().map(Into::into),
                share: flight.share.as_deref().map(Into::into),
                options: 0,
                replayed: flight.replayed,
                is_unsent: flight.is_unsent,
                takes_letter: false,
                subscription_id: flight.subscription_id,
            });
            if flight.stage() == Stage::Published {
                outbound.waiting_mut().resend.push_back(number);
            }
        }
        let mut later_filters = BTreeSet::new();
        for owed in record.retained_replays.iter().rev() {
            outbound.last_replay = outbound.last_replay.max(owed.number);
            // The record keeps a replaced round until the rounds before it are finished.
            if !owed.log.is_empty() || later_filters.insert(&owed.filter) {
                outbound.waiting_mut().retained_replays.push_front(RetainedReplay::from_record(owed));
            }
        }
        outbound
    }

    /// What waits to be sent.
    #[inline]
    pub fn waiting(&self) -> &Waiting {
        self.waiting.as_deref().unwrap_or(Waiting::NOTHING)
    }

    /// The same, to add to it. It takes memory until [`Outbound::free_waiting`].
    #[inline]
    pub fn waiting_mut(&mut self) -> &mut Waiting {
        self.waiting.get_or_insert_default()
    }

    /// The same, to change or remove what is there. `None`: nothing waits.
    #[inline]
    pub fn waiting_if_any(&mut self) -> Option<&mut Waiting> {
        self.waiting.as_deref_mut()
    }

    /// Frees the memory for what waits, if nothing does.
    pub fn free_waiting(&mut self) {
        self.waiting.take_if(|waiting| waiting.is_empty());
    }

    /// The lags, to change them.
    pub fn lags_mut(&mut self) -> &mut [Lag] {
        self.waiting_if_any().map_or(&mut [], |waiting| &mut waiting.lags)
    }

    /// The replay that is being sent.
    pub fn first_replay_mut(&mut self) -> Option<&mut RetainedReplay> {
        self.waiting_if_any()?.retained_replays.front_mut()
    }

    /// Number of the next replay.
    pub fn next_replay(&mut self) -> u64 {
        self.last_replay += 1;
        self.last_replay
    }

    /// Number of messages in flight.
    pub fn in_flight(&self) -> usize {
        self.flights.len()
    }

    /// Whether another message may be sent.
    #[inline]
    pub fn has_room(&mut self) -> bool {
        self.window.has_room(self.flights.len(), self.flights.bytes())
            && self.waiting().resend.is_empty()
            && self.next_reserved()
    }

    /// Whether so many flights can begin at once, also beyond the window.
    pub fn has_identifiers_for(&self, count: usize) -> bool {
        let in_use = self.flights.len() + count;
        in_use <= usize::from(u16::MAX) && self.counter + in_use as u64 <= self.reserved
    }

    /// Whether another flight may be sent again. The client may accept fewer at a time than it did before [MQTT-3.3.4-9].
    pub fn has_room_for_resend(&self) -> bool {
        self.in_flight() - self.waiting().resend.len() < usize::from(self.window.size())
    }

    /// Number of Packet Identifiers that one commit reserves.
    #[inline]
    fn block(&self) -> u64 {
        (BLOCK_WINDOWS * u64::from(self.window.size())).clamp(BLOCK, BLOCK_MAX)
    }

    /// Whether the next free identifier is reserved. Identifiers in flight are skipped, at most all of them.
    #[inline]
    fn next_reserved(&self) -> bool {
        self.counter + (self.flights.len() as u64) < self.reserved || self.next_free().0 < self.reserved
    }

    /// The next value of `counter` whose identifier is free, and that identifier. There is one, because the window is
    /// smaller than the number of identifiers.
    #[inline]
    fn next_free(&self) -> (u64, u16) {
        let mut counter = self.counter;
        loop {
            let id = u16::try_from(counter % 65_535).expect("below 65535") + 1;
            if self.flights.number(id).is_none() {
                return (counter, id);
            }
            counter += 1;
        }
    }

    /// Whether half of the reserved identifiers are used, so that more are to be reserved.
    #[inline]
    pub fn needs_reservation(&self) -> bool {
        let asked = self.commit.reserving.map_or(self.reserved, NonZeroU64::get);
        self.reserved != u64::MAX && self.counter + self.block() / 2 > asked
    }

    /// Takes a free Packet Identifier. The caller has checked [`Outbound::has_room`].
    #[inline]
    pub fn take_id(&mut self) -> PacketId {
        let (counter, id) = self.next_free();
        self.counter = counter + 1;
        PacketId::new(id).expect("1 or more")
    }

    /// Takes a message into flight. Returns its number.
    #[inline]
    pub fn push(&mut self, flight: Flight) -> u64 {
        self.compact();
        self.flights.push(flight)
    }

    /// The flight with this Packet Identifier.
    #[inline]
    pub fn by_id(&mut self, packet_id: u16) -> Option<&mut Flight> {
        self.flights.get(self.flights.number(packet_id)?)
    }

    /// The flight with this number.
    pub fn get(&mut self, number: u64) -> Option<&mut Flight> {
        self.flights.get(number)
    }

    /// Whether the PUBLISH of the last flight waits for a commit. Later ones wait too, because messages are sent again in the
    /// order in which they were sent first [MQTT-4.6.0-1].
    #[inline]
    pub fn last_flight_waits(&self) -> bool {
        matches!(self.flights.last(), Some(Flight { step: Step::Committing(_), .. }))
    }

    /// An unsent flight has got room. Returns whether its PUBLISH now waits for a commit, as that of a new flight would.
    pub fn commit_before_first_publish(&mut self, number: u64) -> bool {
        let previous = number.checked_sub(1).and_then(|previous| self.flights.get(previous));
        let follows_waiting = previous.is_some_and(|flight| matches!(flight.step, Step::Committing(_)));
        let must_wait = |flight: &&mut Flight| flight.is_unsent && (flight.exactly_once || follows_waiting);
        let Some(flight) = self.flights.get(number).filter(must_wait) else { return false };
        // The next owner must know that the client may hold this identifier.
        flight.is_unsent = false;
        flight.step = Step::Committing(self.commit.next());
        self.commit.urgent = true;
        true
    }

    /// Whether the message of a flight that is sent again has still to be read.
    pub fn awaits_resend_read(&mut self) -> bool {
        let mut numbers = self.waiting.iter().flat_map(|waiting| &waiting.resend);
        numbers.any(|number| self.flights.get(*number).is_some_and(|flight| flight.source.is_none()))
    }

    /// Whether the PUBLISH of a flight has still to be written.
    pub fn has_unwritten_flight(&self) -> bool {
        !self.waiting().resend.is_empty() || self.last_flight_waits()
    }

    /// The flight with this Packet Identifier. Its PUBLISH is not sent again from now on.
    pub fn stop_resend(&mut self, packet_id: u16) -> Option<&mut Flight> {
        let number = self.flights.number(packet_id)?;
        self.forget_resend(number);
        self.flights.get(number)
    }

    #[inline]
    fn forget_resend(&mut self, number: u64) {
        if let Some(waiting) = &mut self.waiting
            && let Ok(place) = waiting.resend.binary_search(&number)
        {
            waiting.resend.remove(place);
        }
    }

    /// A PUBACK or PUBREC has come, which shows how fast the client reads. Its `keep_alive` is in seconds.
    pub fn acknowledged(&mut self, packet_id: u16, keep_alive: u32, now: u64) {
        let Some(number) = self.flights.number(packet_id) else { return };
        let is_sent = |flight: &&mut Flight| flight.step == Step::Published && flight.source.is_none();
        let following =
            self.flights.get(number + 1).filter(is_sent).and_then(|flight| NonZeroU16::new(flight.packet_id));
        if following.is_some() || self.pace.is_some() {
            let pace = self.pace.get_or_insert_default().observe(packet_id, following, now);
            self.window.follow_pace(pace, keep_alive, self.flights.len());
        }
    }

    /// Whether [`Outbound::acknowledged`] need not see the acknowledgements that came together with the last one.
    pub fn ignores_rest_of_batch(&self) -> bool {
        // A shrunk window grows by each of them.
        !self.window.is_shrunk() && self.pace.as_ref().is_none_or(|pace| pace.is_in_batch())
    }

    /// Starts with the window that the last connection of a slow client ended with.
    pub fn start_shrunk(&mut self, size: u16, now: u64) {
        self.window.shrink_to(size);
        self.pace = Some(Box::new(AckPace::since(now)));
    }

    /// Undoes the shrinking of the window if the client has acknowledged nothing for its Keep Alive: it may wait for a batch by
    /// now. Returns whether the window has grown.
    pub fn unshrink_if_silent(&mut self, keep_alive: u32, now: u64) -> bool {
        let is_silent = self.pace.as_ref().is_some_and(|pace| pace.silence(now) > keep_alive * 1_000);
        // An idle client keeps its small window for the next burst.
        let is_full = self.flights.len() >= usize::from(self.window.size());
        let grows = is_silent && is_full && self.window.is_shrunk();
        if grows {
            self.window.unshrink();
        }
        grows
    }

    /// Finishes a flight that the client has acknowledged or need not. `now` is the monotonic time, ms.
    #[inline]
    pub fn finish(&mut self, packet_id: u16, now: u64) -> Option<Flight> {
        let number = self.flights.number(packet_id)?;
        self.forget_resend(number);
        self.window.finished(number, self.flights.next_number(), now);
        self.flights.remove(number)
    }

    /// Removes a flight that the client has not finished.
    pub fn withdraw(&mut self, packet_id: u16) -> Option<Flight> {
        let number = self.flights.number(packet_id)?;
        self.forget_resend(number);
        self.flights.remove(number)
    }

    /// As [`Outbound::finish`], but only a flight of QoS 1 whose end concerns nobody else. Returns whether it was one.
    #[inline(always)]
    pub fn finish_plain(&mut self, packet_id: u16, now: u64) -> bool {
        let Some(number) = self.flights.number(packet_id) else { return false };
        let is_plain = |flight: &mut Flight| {
            flight.packet_id == packet_id
                && !flight.exactly_once
                && flight.share.is_none()
                && !flight.takes_letter
        };
        if !self.flights.get(number).is_some_and(is_plain) {
            return false;
        }
        self.forget_resend(number);
        self.window.finished(number, self.flights.next_number(), now);
        self.flights.discard(number);
        true
    }

    /// Sets the length of the record of a flight. Unit: bytes.
    pub fn set_bytes(&mut self, packet_id: u16, bytes: u32) {
        self.flights.set_bytes(packet_id, bytes);
    }

    /// Frees the memory of finished flights behind one that stays unfinished.
    #[inline]
    pub fn compact(&mut self) {
        // The flights get other numbers, and `resend` has the old ones.
        if self.waiting().resend.is_empty() {
            self.flights.compact();
        }
    }

    /// Whether it has memory that stays until [`Outbound::free_memory`].
    #[inline]
    pub(super) fn has_spare_memory(&self) -> bool {
        self.waiting.is_some() || self.flights.has_large_queue()
    }

    /// Frees the memory of a large window and of what has waited, as far as it is unused.
    pub(super) fn free_memory(&mut self) {
        self.free_waiting();
        self.flights.free_memory();
    }

    /// Unfinished flights in the order they were sent.
    pub fn flights(&self) -> impl DoubleEndedIterator<Item = &Flight> {
        self.flights.iter()
    }

    /// As [`Outbound::flights`], to change them.
    pub fn flights_mut(&mut self) -> impl Iterator<Item = &mut Flight> {
        self.flights.iter_mut()
    }

    /// The lag in a partition.
    pub fn lag(&mut self, partition: u16) -> Option<&mut Lag> {
        self.lags_mut().iter_mut().find(|lag| lag.partition == partition)
    }

    /// Whether the session lags in this partition.
    #[inline]
    pub fn is_lagging(&self, partition: u16) -> bool {
        self.waiting().lags.iter().any(|lag| lag.partition == partition)
    }

    /// A SUBSCRIBE is answered: its retained messages may follow.
    pub fn suback_sent(&mut self, number: u64) {
        let Some(waiting) = self.waiting_if_any() else { return };
        for (_, job) in waiting.replays_after_suback.extract_if(.., |(of, _)| *of == number) {
            let place = waiting.retained_replays.partition_point(|earlier| earlier.number <= job.number);
            waiting.retained_replays.insert(place, job);
        }
        self.free_waiting();
    }

    /// All messages of the first replay are sent.
    pub fn replay_done(&mut self) {
        self.waiting_mut().retained_replays.pop_front();
        self.free_waiting();
    }

    /// The oldest replay of retained messages that is not finished.
    #[inline]
    pub fn first_retained(&self) -> Option<&RetainedReplay> {
        let waiting = self.waiting.as_ref()?;
        let is_retained = |replay: &&RetainedReplay| replay.log.is_none();
        let unanswered = waiting.replays_after_suback.iter().map(|(_, replay)| replay).find(is_retained);
        waiting
            .retained_replays
            .iter()
            .find(is_retained)
            .into_iter()
            .chain(unanswered)
            .min_by_key(|replay| replay.number)
    }

    /// Whether the first replay waits for the SUBACK of an earlier one. They run in the order of their barriers.
    pub fn awaits_suback(&self) -> bool {
        let firsts = self.waiting().replays_after_suback.first().zip(self.waiting().retained_replays.front());
        firsts.is_some_and(|((_, unanswered), answered)| unanswered.number < answered.number)
    }

    /// Whether the PUBLISH of a retained message waits for a commit.
    pub fn is_committing_retained(&self) -> bool {
        let begun = self.flights().rev().skip_while(|flight| flight.is_unsent);
        let mut waiting = begun.take_while(|flight| matches!(flight.step, Step::Committing(_)));
        waiting.any(|flight| flight.retained.is_some())
    }

    /// Replays of the log that are not finished. Newer messages of their partitions come behind them.
    pub fn log_replays(&self) -> impl Iterator<Item = &RetainedReplay> {
        let unanswered = self.waiting().replays_after_suback.iter().map(|(_, replay)| replay);
        self.waiting().retained_replays.iter().chain(unanswered).filter(|replay| replay.log.is_some())
    }

    /// Ends the replays of the log for a filter.
    pub fn drop_log_replays(&mut self, filter: &str) {
        let Some(waiting) = self.waiting_if_any() else { return };
        let stays = |replay: &RetainedReplay| replay.log.is_none() || *replay.filter != *filter;
        waiting.retained_replays.retain(stays);
        waiting.replays_after_suback.retain(|(_, replay)| stays(replay));
    }

    /// New rounds of retained messages replace the unsent rest of those that earlier connections have begun for their filters.
    pub fn drop_resumed_rounds(&mut self, new: &[RetainedReplay]) {
        let Some(waiting) = self.waiting_if_any() else { return };
        let is_resumed = |replay: &RetainedReplay| replay.log.is_none() && replay.barrier.is_none();
        if waiting.retained_replays.iter().any(is_resumed) {
            let filters: BTreeSet<_> =
                new.iter().filter(|new| new.log.is_none()).map(|new| &new.filter).collect();
            waiting.retained_replays.retain(|old| !(is_resumed(old) && filters.contains(&old.filter)));
        }
    }

    /// These subscriptions, which are sorted, get no more retained messages.
    pub fn drop_replays(&mut self, gone: &[String]) {
        let Some(waiting) = self.waiting_if_any() else { return };
        let stays = |job: &RetainedReplay| gone.binary_search_by(|gone| (**gone).cmp(&job.filter)).is_err();
        waiting.retained_replays.retain(stays);
        waiting.replays_after_suback.retain(|(_, job)| stays(job));
    }

    /// A newer message of the topic is sent. Older ones that wait for room are dropped, because they must not
    /// come after it [MQTT-4.6.0-5]. So are those of later pages.
    pub fn replace_retained(&mut self, topic: &str, offset: u64) {
        let Some(waiting) = self.waiting_if_any() else { return };
        let is_overtaken = waiting.is_overtaken;
        for job in waiting.replays_mut().filter(|job| job.log.is_none()) {
            job.hits.retain(|hit| hit.offset >= offset || topic_of(hit) != topic);
            if job.requested.is_some() || job.barrier.is_some() || is_overtaken {
                job.newer.add(&job.filter, topic, offset);
            }
        }
    }

    /// A live QoS 0 message is sent before the replays up to the number `last`, which then leave out its topic.
    pub fn pass_replays(&mut self, topic: &str, last: u64) {
        let Some(waiting) = self.waiting_if_any() else { return };
        for replay in waiting.replays_mut() {
            if replay.log.is_none() && replay.number <= last && matches_filter(&replay.filter, topic) {
                replay.hits.retain(|hit| topic_of(hit) != topic);
                replay.newer.add(&replay.filter, topic, u64::MAX);
                replay.is_passed = true;
            }
        }
    }

    /// Whether messages wait for room: behind the tail, retained, assigned, or to be sent again.
    #[inline]
    pub fn has_waiting(&self) -> bool {
        self.waiting.as_deref().is_some_and(Waiting::has_messages)
    }

    fn has_sent_all(&self) -> bool {
        let Waiting { lags, retained_replays, replays_after_suback, .. } = self.waiting();
        lags.is_empty() && retained_replays.is_empty() && replays_after_suback.is_empty()
    }

    /// Whether the position of the session is the tail and no message is unfinished.
    pub fn is_caught_up(&self) -> bool {
        self.flights.is_empty() && self.has_sent_all()
    }

    /// Whether all that is unfinished are live messages of QoS 1, which the log gives again from any earlier position.
    pub fn only_awaits_pubacks(&self) -> bool {
        let is_live =
            |flight: &Flight| flight.share.is_none() && flight.retained.is_none() && !flight.replayed;
        self.has_sent_all() && self.flights().all(|flight| !flight.exactly_once && is_live(flight))
    }

    /// Cursor and window for the session group. `tail` returns the next offset of a partition; `read` are the
    /// partitions that the session reads. With `own` the window does not follow the watermark.
    pub fn record(&self, read: impl Iterator<Item = u16>, tail: impl Fn(u16) -> u64, own: bool) -> Window {
        let reserved = self.reserved.max(self.counter + self.block());
        let unanswered = self.waiting().replays_after_suback.iter().map(|(_, replay)| replay);
        let owed =
            self.waiting().retained_replays.front().into_iter().chain(unanswered).map(|replay| replay.number);
        let replays_from = owed.min().unwrap_or(self.last_replay + 1);
        let next = read.map(|partition| {
            let lag = self.waiting().lags.iter().find(|lag| lag.partition == partition);
            let next = lag.map_or_else(|| tail(partition), |lag| lag.next);
            Position { partition: u32::from(partition), next }
        });
        Window {
            ahead: Vec::new(),
            follows_tail: !own && self.is_caught_up(),
            next: next.collect(),
            flights: self.flights().filter_map(Flight::record).collect(),
            // Only the first one has begun. The others are stored as they were when their SUBSCRIBE was committed.
            retained_replays: self
                .waiting()
                .retained_replays
                .front()
                .map(RetainedReplay::record)
                .into_iter()
                .collect(),
            reserved,
            replays_from,
            has_lost_ids: false,
        }
    }
}

#[cfg(test)]
impl Outbound {
    pub(super) fn places(&self) -> usize {
        self.flights.places()
    }
}
