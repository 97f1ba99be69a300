//! Reading and assignment of messages by the dispatcher of a shared subscription: from the tail, from the log, and
//! messages that are free again.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{Excerpt, Record, records};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::{Assign, AssignedMessage, ConnectionKey, ReadAnswer, ReadRequest};
use holdfast_node_state::session::record::Owner;

use super::MemberEvent;
use super::members::BoundSession;
use super::subscription::{HeldBy, SharedSubscription};
use crate::session::Lag;
use crate::worker::environment::Environment;
use crate::worker::origin::{LogPosition, LogRecord};
use crate::worker::tail::{TailRead, Tails};

/// Free messages that are assigned in one turn at most.
const FREE_MAX: usize = 256;

/// How far the records of an entry were assigned.
struct Progress {
    /// Next offset to read.
    next: u64,
    /// Whether no member had room for the message at `next`.
    full: bool,
}

impl SharedSubscription {
    /// Assigns free messages, and reads on in each partition in which it lags, as far as members have room.
    pub(super) fn read_on(&mut self, env: &mut Environment, tails: &Tails) {
        if !self.term.open || self.cursor.awaits_feeds.is_some() {
            return;
        }
        self.assign_free(env, tails);
        let (mut at, mut advanced) = (0, None);
        while let Some(lag) = self.cursor.lags.get(at).copied() {
            let read = tails.read(&lag);
            if lag.reading {
                at += 1;
            } else if read == TailRead::End {
                self.cursor.lags.swap_remove(at);
                self.dirty = true;
            } else if let TailRead::Entry(entry) = read {
                let from = LogRecord { position: LogPosition::new(lag.partition, lag.next), entry };
                let Progress { next, full } = self.assign_entry(env, from);
                self.cursor.lags[at].next = next;
                if next > lag.next {
                    advanced = Some(lag.partition);
                }
                if full {
                    // The next partition is first then, so that a busy one does not hold up the others.
                    return self.cursor.lags.rotate_left(at + usize::from(advanced == Some(lag.partition)));
                }
            } else {
                self.cursor.lags[at].reading = true;
                let read = ReadRequest {
                    worker: env.context.worker,
                    connection: None,
                    tag: self.number * 2,
                    partition: Partition::new(lag.partition),
                    from: lag.next,
                    filters: Arc::from([self.filter().to_owned()]),
                    offsets: Vec::new(),
                };
                env.out.reads.push(read);
                at += 1;
            }
        }
    }

    /// Whether a member can take one of the free messages.
    pub(super) fn can_assign_free(&self) -> bool {
        self.free.values().any(|to| self.members.can_take(to.as_ref()))
    }

    /// Assigns a QoS 0 message to the next member. `routed_term` is the term of the dispatcher that its router knows,
    /// if any.
    pub(super) fn dispatch_qos0(
        &mut self,
        env: &mut Environment,
        record: &Record<'_>,
        stamp: u64,
        routed_term: Option<u64>,
    ) {
        if routed_term.is_some_and(|term| term != self.term.term) {
            return env.counters.dropped(Dropped::LeaderMoved);
        }
        if self.qos0_cutoff.excludes(stamp, env.now) {
            return env.counters.dropped(Dropped::Disconnected);
        }
        let Some(chosen) = self.members.choose_for_qos0() else {
            return env.counters.dropped(Dropped::Disconnected);
        };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let (to, event) = self.assign(chosen, AssignedMessage::Qos0 { record: bytes, stamp }, None);
        event.send(env, to);
    }

    /// Assigns a message of the tail, unless the dispatcher lags in its partition. If no member has room, it lags from
    /// here.
    pub(super) fn dispatch_logged(
        &mut self,
        env: &mut Environment,
        record: &Record<'_>,
        from: LogRecord<'_>,
    ) {
        let LogPosition { partition, offset } = from.position;
        if !self.cursor.follows_tail(partition) || self.cursor.is_assigned_already(from.position) {
            return;
        }
        if !self.assign_record(env, record, from, None) {
            self.cursor.lags.push(Lag::new(partition, offset));
            self.dirty = true;
        }
    }

    /// Assigns the records of an entry from a position on.
    fn assign_entry(&mut self, env: &mut Environment, from: LogRecord<'_>) -> Progress {
        let LogRecord { position: LogPosition { partition, offset: from }, entry } = from;
        let base = entry.base.get();
        let mut walk = records(&entry.payload);
        walk.skip_records(from.saturating_sub(base));
        for (offset, record) in (from.max(base)..).zip(walk) {
            let position = LogPosition::new(partition, offset);
            if record.is_copy()
                || !matches_filter(self.filter(), record.topic)
                || self.cursor.is_assigned_already(position)
                || env.expiry_left(&record, entry.stamp.get()).is_none()
            {
                continue;
            }
            if !self.assign_record(env, &record, LogRecord { position, entry }, None) {
                return Progress { next: offset, full: true };
            }
        }
        Progress { next: entry.end().get(), full: false }
    }

    /// Assigns a logged message to a member. Returns false if no member has room.
    fn assign_record(
        &mut self,
        env: &mut Environment,
        record: &Record<'_>,
        from: LogRecord<'_>,
        bound: Option<&BoundSession>,
    ) -> bool {
        if !self.term.open {
            return false;
        }
        let Some(chosen) = self.members.choose(bound) else { return false };
        let member = self.members.get(chosen);
        let excerpt = (member.needs_records && member.owner.node != env.context.node)
            .then(|| Excerpt::of_one(record, from.position.offset, from.entry.stamp.get()));
        let (to, event) = self.assign(chosen, logged(from), excerpt);
        if Fault::ShareTwice.is_in(env.settings.fault)
            && let Some(other) = self.members.after(chosen)
        {
            let again = self.assign(other, logged(from), None);
            self.after_commit.push(again);
        }
        self.dirty = true;
        let member = self.members.get_mut(chosen);
        let qos = member.options.qos.min(record.qos);
        if qos > Qos::AtMostOnce {
            member.holds += 1;
            let by = HeldBy { session: member.session.clone(), bound: qos == Qos::ExactlyOnce };
            let bound = by.bound;
            self.held.insert(from.position, by);
            if bound {
                self.after_commit.push((to, event));
                return true;
            }
        }
        event.send(env, to);
        true
    }

    fn assign(&self, member: usize, body: AssignedMessage, excerpt: Option<Excerpt>) -> (Owner, MemberEvent) {
        let member = self.members.get(member);
        let assign = Assign {
            connection: ConnectionKey::from_number(member.owner.connection),
            share: Arc::clone(&self.name),
            group: self.group,
            term: self.term.term,
            options: u32::from(member.options.to_u8()),
            id: member.id,
            body,
        };
        (member.owner, MemberEvent::Assign(Box::new(assign), excerpt))
    }

    /// Assigns free messages that are in memory, and asks the log reader for the others.
    fn assign_free(&mut self, env: &mut Environment, tails: &Tails) {
        let ready = self.free.iter().filter(|(_, to)| self.members.can_take(to.as_ref()));
        let ready = ready.map(|(position, to)| (*position, to.clone()));
        let ready: Vec<(LogPosition, Option<BoundSession>)> = ready.take(FREE_MAX).collect();
        let mut missing: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        for (position, to) in ready {
            let LogPosition { partition, offset } = position;
            match tails.entry(partition, offset) {
                Some(entry) => self.assign_free_message(env, LogRecord { position, entry }, to.as_ref()),
                None if offset < tails.next(partition) => missing.entry(partition).or_default().push(offset),
                // It has not arrived here yet.
                None => {}
            }
        }
        for (partition, offsets) in missing {
            if self.requested.contains(&partition) {
                continue;
            }
            self.requested.push(partition);
            env.out.reads.push(ReadRequest {
                worker: env.context.worker,
                connection: None,
                tag: self.number * 2 + 1,
                partition: Partition::new(partition),
                from: 0,
                filters: Arc::from([]),
                offsets,
            });
        }
    }

    fn assign_free_message(&mut self, env: &mut Environment, from: LogRecord<'_>, to: Option<&BoundSession>) {
        let mut walk = records(&from.entry.payload);
        walk.skip_records(from.position.offset - from.entry.base.get());
        let Some(record) = walk.next() else { return };
        if self.assign_record(env, &record, from, to) {
            self.free.remove(&from.position);
        }
    }

    /// Entries came from the log. Returns whether the dispatcher can read on at once.
    pub(super) fn log_read(&mut self, env: &mut Environment, tails: &Tails, answer: &ReadAnswer) -> bool {
        if answer.tag % 2 == 1 {
            self.free_read(env, answer);
            return false;
        }
        let partition = answer.partition.get();
        let Some(lag) = self.cursor.lags.iter_mut().find(|lag| lag.partition == partition) else {
            return false;
        };
        lag.reading = false;
        let mut next = lag.next;
        if answer.truncated > next {
            env.counters.lost_to_retention(messages_between(next, answer.truncated));
            next = answer.truncated;
            self.cursor.truncated(partition, next);
        }
        // Entries that this worker has not received yet come through its tail.
        let tail = tails.next(partition);
        let mut full = false;
        for entry in &answer.entries {
            if entry.end().get() <= next || entry.base.get() >= tail {
                continue;
            }
            let from = LogRecord { position: LogPosition::new(partition, next), entry };
            Progress { next, full } = self.assign_entry(env, from);
            if full {
                break;
            }
        }
        if !full {
            next = next.max(answer.through.min(tail));
        }
        Lag::advance(&mut self.cursor.lags, partition, next);
        self.dirty = true;
        !full
    }

    /// Entries with free messages came from the log.
    fn free_read(&mut self, env: &mut Environment, answer: &ReadAnswer) {
        let partition = answer.partition.get();
        let range = |from, to| LogPosition::new(partition, from)..LogPosition::new(partition, to);
        self.requested.retain(|requested| *requested != partition);
        for offset in &answer.missing {
            if self.free.remove(&LogPosition::new(partition, *offset)).is_some() {
                env.counters.lost_to_retention(1);
            }
        }
        for entry in &answer.entries {
            let free = self.free.range(range(entry.base.get(), entry.end().get()));
            let free: Vec<_> = free.map(|(position, to)| (*position, to.clone())).collect();
            for (position, to) in free {
                self.assign_free_message(env, LogRecord { position, entry }, to.as_ref());
            }
        }
    }
}

fn logged(from: LogRecord<'_>) -> AssignedMessage {
    AssignedMessage::Log {
        partition: Partition::new(from.position.partition),
        offset: from.position.offset,
        entry: Some(Arc::clone(from.entry)),
        reading: false,
    }
}
