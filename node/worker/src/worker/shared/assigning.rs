//! The assignment of messages to the members of a shared subscription, also of those that are free again.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{Excerpt, Record, records};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Assign, AssignedMessage, ConnectionKey, ReadAnswer, ReadRequest};
use holdfast_node_state::session::record::Owner;

use super::MemberEvent;
use super::buckets::Choice;
use super::members::BoundSession;
use super::members::HeldBy;
use super::subscription::SharedSubscription;
use crate::worker::context::awaited::Awaited;
use crate::worker::context::environment::Environment;
use crate::worker::tail::Tails;
use crate::worker::tail::origin::{LogPosition, LogRecord};

/// Free messages that are assigned in one turn at most.
const FREE_MAX: usize = 256;

/// Bytes of QoS 0 that wait behind a commit. More is dropped.
const QUEUED_QOS0_BYTES_MAX: usize = 16 << 20;

impl SharedSubscription {
    /// Whether a member can take one of the free messages.
    pub(super) fn can_assign_free(&self) -> bool {
        self.free.values().any(|to| self.members.can_take(to.as_ref()))
    }

    /// Assigns a QoS 0 message, whether its member has room or not.
    pub(super) fn assign_qos0(&mut self, env: &mut Environment, record: &Record<'_>, stamp: u64) {
        let chosen = match &mut self.buckets {
            Some(buckets) => buckets
                .choose(record, &self.members, &self.held)
                .map(|(Choice::Member(at) | Choice::Moving(at))| at),
            None => self.members.choose_for_qos0(),
        };
        let Some(chosen) = chosen else { return env.counters.dropped(Dropped::Disconnected) };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        if let Some(buckets) = self.buckets.as_mut().filter(|_| self.awaited_commit > 0) {
            buckets.queued_qos0_bytes += bytes.len() + size_of::<Assign>();
            if buckets.queued_qos0_bytes > QUEUED_QOS0_BYTES_MAX {
                return env.counters.dropped(Dropped::QueueFull);
            }
        }
        let (to, event) = self.assign(chosen, AssignedMessage::Qos0 { record: bytes, stamp }, None);
        self.send_in_order(env, to, event);
    }

    /// Sends an assignment. With a key it stays behind those that wait for a commit.
    fn send_in_order(&mut self, env: &mut Environment, to: Owner, event: MemberEvent) {
        if self.buckets.is_some() && (self.awaited_commit > 0 || !self.after_commit.is_empty()) {
            self.after_commit.push((to, event));
        } else {
            event.send(env, to);
        }
    }

    /// Assigns a logged message for the first time. With a key, those that are free again come first.
    pub(super) fn assign_new(
        &mut self,
        env: &mut Environment,
        record: &Record<'_>,
        from: LogRecord<'_>,
    ) -> bool {
        !(self.buckets.is_some() && self.can_assign_free()) && self.assign_record(env, record, from, None)
    }

    /// The member for a logged message, if it has room.
    fn choose(
        &mut self,
        env: &Environment,
        record: &Record<'_>,
        bound: Option<&BoundSession>,
    ) -> Option<usize> {
        let Some(buckets) = &mut self.buckets else {
            return self.members.choose(bound);
        };
        let held =
            if Fault::MoveHeldBucket.is_in(env.settings.fault) { &BTreeMap::new() } else { &self.held };
        if bound.is_some() {
            return self
                .members
                .choose(bound)
                .filter(|at| buckets.admit_bound(record, *at, &self.members, held));
        }
        let Choice::Member(at) = buckets.choose(record, &self.members, held)? else { return None };
        self.members.get(at).has_room().then_some(at)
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
        let Some(chosen) = self.choose(env, record, bound) else { return false };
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
            if let Some(buckets) = &mut self.buckets {
                buckets.assigned(record, from, !self.free.contains_key(&from.position));
            }
            if bound {
                self.after_commit.push((to, event));
                return true;
            }
        }
        self.send_in_order(env, to, event);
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
            is_keyed: self.buckets.is_some(),
            body,
        };
        (member.owner, MemberEvent::Assign(Box::new(assign), excerpt))
    }

    /// Assigns free messages that are in memory, and asks the log reader for the others.
    pub(super) fn assign_free(&mut self, env: &mut Environment, tails: &Tails) {
        let ready = self
            .free
            .iter()
            .filter(|(_, to)| self.members.can_take(to.as_ref()) || to.is_none() && self.buckets.is_some());
        let ready = ready.map(|(position, to)| (*position, to.clone()));
        let mut ready: Vec<(LogPosition, Option<BoundSession>)> =
            ready.take(if self.buckets.is_some() { usize::MAX } else { FREE_MAX }).collect();
        ready.sort_by_cached_key(|(position, _)| {
            self.buckets.as_ref().and_then(|buckets| buckets.message(*position)).map_or(0, |one| one.number)
        });
        let mut missing: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        for (position, to) in ready.into_iter().take(FREE_MAX) {
            let LogPosition { partition, offset } = position;
            let kept = self
                .buckets
                .as_ref()
                .and_then(|buckets| buckets.message(position))
                .map(|message| &message.entry);

            match kept.or_else(|| tails.entry(partition, offset)).cloned() {
                Some(_) if self.buckets.is_some() && missing.contains_key(&partition) => {}
                Some(entry) => {
                    self.assign_free_message(env, LogRecord { position, entry: &entry }, to.as_ref())
                }
                None if offset < tails.next(partition) => missing.entry(partition).or_default().push(offset),
                // It has not arrived here yet.
                None => {}
            }
            // A later one that is bound to a session needs no room, and would pass this one.
            if self.buckets.is_some()
                && !missing.contains_key(&partition)
                && self.free.contains_key(&position)
            {
                break;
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
                tag: Awaited::ShareFree { share: self.number }.tag(),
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

    /// Entries with free messages came from the log.
    pub(super) fn free_read(&mut self, env: &mut Environment, answer: &ReadAnswer) {
        let partition = answer.partition.get();
        let range = |from, to| LogPosition::new(partition, from)..LogPosition::new(partition, to);
        self.requested.retain(|requested| *requested != partition);
        for offset in &answer.missing {
            if self.free.remove(&LogPosition::new(partition, *offset)).is_some() {
                env.count_claimed_gap(partition, *offset..offset + 1);
            }
        }
        for entry in &answer.entries {
            let free = self.free.range(range(entry.base.get(), entry.end().get()));
            let free: Vec<_> = free.map(|(position, to)| (*position, to.clone())).collect();
            for (position, to) in free {
                self.assign_free_message(env, LogRecord { position, entry }, to.as_ref());
                let is_absent = to.is_some() && !self.members.can_take(to.as_ref());
                if self.buckets.is_some() && !is_absent && self.free.contains_key(&position) {
                    return;
                }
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
