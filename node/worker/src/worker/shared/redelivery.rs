//! A pass over the free messages of a shared subscription, in their order. Each one is assigned, tried alone, stored as a dead letter,
//! or waits. One that waits makes the later ones of its key wait too.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_log::Entry;
use holdfast_node_backlog::LiveOrder;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::share_shard::subscription_of;
use holdfast_node_channel::{ReadAnswer, ReadRequest};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::{LogPosition, LogRecord, records_from};

use super::buckets::{BUCKETS, Buckets, bucket_of};
use super::context::ShareContext;
use super::failures::Probe;
use super::subscription::SharedSubscription;
use super::unfinished::{FreeMessage, Qos0Message, Unfinished, packet_bytes};

/// Records that one pass asks the log reader for.
const READS_MAX: usize = 128;
/// After a pass without result, the next one waits a millisecond for this many free messages.
const MESSAGES_PER_PAUSE: usize = 256;
/// Further delay of a message that has come back twice, while it could end the whole subscription. The other members restart meanwhile. Unit: ms.
const LAST_MEMBER_DELAY: u64 = 60_000;

struct Pass<'a> {
    share: &'a mut SharedSubscription,
    env: &'a mut Environment,
    tails: &'a Tails,
    order: &'a mut LiveOrder,
    waiting_keys: HashSet<u64, RandomState>,
    /// Those of them that wait only for the log reader.
    unread_keys: HashSet<u64, RandomState>,
    /// Buckets whose member takes nothing now.
    full_buckets: [bool; BUCKETS as usize],
    /// Whether the key of a message is not known, so that all later ones wait.
    lacks_key: bool,
    has_failures: bool,
    /// The key of which one message may pass a failing one, and the position of that.
    probe: Option<(u64, LogPosition)>,
    reads: Vec<LogPosition>,
    /// The QoS 0 messages that it has not reached.
    qos0: VecDeque<Qos0Message>,
}

impl SharedSubscription {
    /// Makes a pass, and asks the log reader for the records that it has missed.
    pub(super) fn assign_free(&mut self, context: &mut ShareContext<'_>) {
        let ShareContext { env, tails, order } = context;
        let now = env.now.monotonic;
        let version = self.members.version();
        let has_work = !self.free.is_empty()
            || !self.free.waiting_keys.is_empty()
            || self.free.has_failures
            || self.lacks_keys;
        if !has_work || self.free.checked_for == Some(version) && now < self.free.next_pass_at {
            self.free.checked_for = Some(version);
            return;
        }
        self.members.iter_mut().for_each(|member| member.is_reserved = false);
        let mut free = std::mem::take(&mut self.free);
        let before = free.len();
        let mut pass = Pass {
            qos0: std::mem::take(&mut self.waiting_qos0.queue),
            share: self,
            env,
            tails,
            order,
            waiting_keys: HashSet::default(),
            unread_keys: HashSet::default(),
            full_buckets: [false; BUCKETS as usize],
            lacks_key: false,
            has_failures: false,
            probe: None,
            reads: Vec::new(),
        };
        pass.find_held_keys();
        free.retain(|message| !pass.visit(message));
        pass.send_qos0_before(u64::MAX);
        pass.request_reads();
        free.checked_for = (!pass.lacks_key).then_some(version);
        free.has_failures = pass.has_failures;
        free.waiting_keys = pass.waiting_keys;
        free.next_pass_at = if free.len() == before { now + (before / MESSAGES_PER_PAUSE) as u64 } else { 0 };
        self.free = free;
    }

    /// Entries with unfinished messages came from the log.
    pub(super) fn free_read(&mut self, env: &mut Environment, answer: &ReadAnswer) {
        let partition = answer.partition.get();
        self.requested.retain(|requested| *requested != partition);
        self.free.next_pass_at = 0;
        for offset in answer.missing.iter().copied() {
            let position = LogPosition::new(partition, offset);
            if self.free.remove(position).is_some() {
                env.count_claimed_gap(partition, offset..offset + 1);
                self.dirty = true;
            } else if let Some(by) = self.held.get_mut(position) {
                // Its key is lost with it. Any other one ends the search.
                by.message.key = self.buckets.as_ref().map(|_| 0);
            }
        }
        let are_few = self.free.len() <= READS_MAX;
        for entry in &answer.entries {
            for (offset, record, _) in records_from(entry, 0) {
                let position = LogPosition::new(partition, offset);
                if let Some(by) = self.held.get_mut(position) {
                    describe(&mut by.message, &record, entry, self.buckets.as_ref());
                } else if let Some(FreeMessage { message, .. }) = self.free.get_mut(position) {
                    // Thousands may be read only for their keys.
                    let is_needed = are_few || self.buckets.is_none() || message.key.is_some();
                    message.entry = is_needed.then(|| Arc::clone(entry));
                    describe(message, &record, entry, self.buckets.as_ref());
                }
            }
        }
    }
}

impl Pass<'_> {
    /// Finds the keys of the messages that an earlier dispatcher has assigned. Otherwise one hung member would stop all keys.
    fn find_held_keys(&mut self) {
        if !self.share.lacks_keys || self.share.members.is_empty() {
            return;
        }
        let mut held = std::mem::take(&mut self.share.held);
        self.share.lacks_keys = false;
        for (position, by) in held.by_position_mut() {
            self.share.lacks_keys |= !self.find_key(position, &mut by.message);
        }
        self.share.held = held;
    }

    /// Returns whether the message has the key that the strategy needs.
    fn find_key(&mut self, position: LogPosition, message: &mut Unfinished) -> bool {
        if self.share.buckets.is_none() || message.key.is_some() {
            return true;
        }
        let Some(entry) = self.load(position, message) else { return false };
        describe(message, &record_at(&entry, position), &entry, self.share.buckets.as_ref());
        true
    }

    /// Returns whether the message is no longer free.
    fn visit(&mut self, free: &mut FreeMessage) -> bool {
        self.send_qos0_before(free.message.number);
        if free.message.is_given_up() {
            return self.store_dead_letter(free);
        }
        // Nothing waits for QoS 2 of an absent member.
        let is_absent = free.to.is_some() && !self.share.members.can_take(free.to.as_ref());
        let is_assigned = !is_absent && !self.share.members.is_empty() && self.assign(free);
        if !is_assigned {
            self.waiting_keys.extend(free.message.key.filter(|_| !is_absent));
        }
        is_assigned
    }

    fn assign(&mut self, free: &mut FreeMessage) -> bool {
        let now = self.env.now.monotonic;
        self.lacks_key |= !self.find_key(free.position, &mut free.message);
        let key = free.message.key;
        let mut alone_until = None;
        if let Some(failure) = free.message.failure.as_mut().filter(|_| free.to.is_none()) {
            self.has_failures = true;
            let endangers_backlog =
                failure.committed.returns > 1 && self.share.members.is_one_clean_session();
            if now < failure.retry_at + if endangers_backlog { LAST_MEMBER_DELAY } else { 0 } {
                if self.share.outcomes.probe == Some(Probe::Wanted(free.position)) {
                    self.probe = key.zip(Some(free.position));
                }
                // After an outage thousands wait like this.
                free.message.entry = None;
                return false;
            }
            alone_until = failure.isolation(now, self.share.policy.as_ref());
        }
        if key.is_some_and(|key| self.unread_keys.contains(&key)) {
            self.load(free.position, &free.message);
        }
        // One that has failed alone may be bad itself.
        let is_unsuspected =
            free.message.failure.as_ref().is_none_or(|failure| failure.committed.lone_returns < 2);
        let probe = self.probe.take_if(|(of, _)| key == Some(*of) && is_unsuspected);
        if self.lacks_key || probe.is_none() && key.is_some_and(|key| self.waiting_keys.contains(&key)) {
            return false;
        }
        let chosen = match (&free.to, alone_until) {
            (Some(session), _) => {
                self.share.members.choose(Some(session)).filter(|at| self.share.admits(key, *at))
            }
            (None, Some(_)) => self.reserve_member(&free.message),
            (None, None) => self.choose(key),
        };
        let may_move = free.to.is_none() && alone_until.is_none();
        let fitting = |share: &mut SharedSubscription, at, bytes| {
            if may_move { share.fitting(at, key, bytes) } else { Some(at) }
        };
        // A large message is not read again and again while its member has no room.
        let Some(chosen) = chosen.and_then(|at| fitting(self.share, at, free.message.packet_bytes)) else {
            return false;
        };
        let Some(entry) = self.load(free.position, &free.message) else {
            self.unread_keys.extend(key);
            return false;
        };
        let record = record_at(&entry, free.position);
        free.message.packet_bytes = packet_bytes(&record);
        let Some(chosen) = fitting(self.share, chosen, free.message.packet_bytes) else {
            free.message.entry = None;
            return false;
        };
        let message = Unfinished { stamp: entry.stamp.get(), ..std::mem::take(&mut free.message) };
        let from = LogRecord { position: free.position, entry: &entry };
        self.share.assign_to(self.env, chosen, &record, from, message, alone_until);
        if let Some((_, failing)) = probe {
            self.share.outcomes.probe = Some(Probe::Sent(failing));
        }
        if alone_until.is_some() {
            let member = self.share.members.get_mut(chosen);
            member.is_reserved = false;
            // A member at QoS 0 holds nothing.
            member.trial_until = alone_until.filter(|_| member.holds > 0);
        }
        true
    }

    fn choose(&mut self, key: Option<u64>) -> Option<usize> {
        let is_full = &mut self.full_buckets[usize::from(key.map_or(0, bucket_of))];
        let chosen = if *is_full { None } else { self.share.choose(self.env, key) };
        *is_full = chosen.is_none();
        chosen
    }

    /// Keeps further messages from the member that is to try this one alone. Returns it once it holds nothing.
    fn reserve_member(&mut self, message: &Unfinished) -> Option<usize> {
        let share = &mut *self.share;
        let failed = &message.failure.as_ref()?.committed;
        let best =
            share.members.choose_for_trial(&failed.member, message.packet_bytes, self.env.now.monotonic)?;
        let at = match message.key {
            Some(key) => {
                let usual = share.member_of(self.env, key)?;
                let counts_attempts = share.policy.is_some_and(|policy| policy.attempts_max.is_some());
                let member = share.members.get(usual);
                let needs_other = counts_attempts && *member.session.client_id == *failed.member
                    || member.packet_max < message.packet_bytes;
                if needs_other && share.admits(Some(key), best) { best } else { usual }
            }
            None => best,
        };
        let member = share.members.get_mut(at);
        member.is_reserved = true;
        (member.holds == 0).then_some(at)
    }

    /// Returns whether the message needs no dead letter.
    fn store_dead_letter(&mut self, free: &mut FreeMessage) -> bool {
        if !self.share.dead_letters.may_store(free.position, self.env.now.monotonic) {
            free.message.entry = None;
            return false;
        }
        let (Some(entry), Some(failure)) = (self.load(free.position, &free.message), &free.message.failure)
        else {
            return false;
        };
        let from = LogRecord { position: free.position, entry: &entry };
        let share = &mut *self.share;
        let is_stored = share.dead_letters.store(
            self.env,
            subscription_of(&share.name),
            &record_at(&entry, free.position),
            from,
            &failure.committed,
            share.policy.is_some(),
        );
        share.dirty |= !is_stored;
        !is_stored
    }

    /// Sends the QoS 0 messages that came before the stored one with this number, unless their keys still wait.
    fn send_qos0_before(&mut self, number: u64) {
        while let Some(message) = self.qos0.pop_front_if(|message| message.after < number) {
            let must_wait = self.lacks_key || self.waiting_keys.contains(&message.key);
            if must_wait && self.env.now.monotonic < message.until {
                self.waiting_keys.insert(message.key);
                self.share.waiting_qos0.queue.push_back(message);
            } else {
                self.order.count_timeouts(must_wait.into());
                self.share.waiting_qos0.bytes -= message.bytes();
                let (record, _) = Record::decode(&message.record).expect("it was encoded here");
                self.share.send_qos0(self.env, &record, message.stamp);
            }
        }
    }

    /// The entry of a message. `None`: it is read, or has not arrived here yet.
    fn load(&mut self, position: LogPosition, message: &Unfinished) -> Option<Arc<Entry>> {
        let entry =
            message.entry.as_ref().or_else(|| self.tails.entry(position.partition, position.offset)).cloned();
        // A removed subscription has no feed that would move the tail.
        let has_arrived = position.offset < self.tails.next(position.partition) || self.share.is_removed;
        if entry.is_none() && has_arrived && self.reads.len() < READS_MAX {
            self.reads.push(position);
        }
        entry
    }

    fn request_reads(&mut self) {
        self.reads.sort_unstable();
        let mut by_partition: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        for position in
            self.reads.iter().filter(|position| !self.share.requested.contains(&position.partition))
        {
            by_partition.entry(position.partition).or_default().push(position.offset);
        }
        for (partition, offsets) in by_partition {
            self.share.requested.push(partition);
            self.env.out.reads.push(ReadRequest {
                worker: self.env.context.worker,
                connection: None,
                tag: Awaited::ShareFree { share: self.share.number }.tag(),
                partition: Partition::new(partition),
                from: 0,
                filters: Arc::from([]),
                offsets,
            });
        }
    }
}

fn describe(message: &mut Unfinished, record: &Record<'_>, entry: &Entry, buckets: Option<&Buckets>) {
    message.stamp = entry.stamp.get();
    message.packet_bytes = packet_bytes(record);
    message.key = buckets.map(|buckets| buckets.key(record));
}

fn record_at(entry: &Entry, position: LogPosition) -> Record<'_> {
    records_from(entry, position.offset).next().expect("the entry was chosen by this offset").1
}
