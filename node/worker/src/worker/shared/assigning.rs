//! The assignment of one message to a member of a shared subscription.

use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_backlog::WAIT_MAX;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{Excerpt, Record};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::share_runs::RunTerms;
use holdfast_node_channel::{Assign, AssignedMessage, ConnectionKey};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::origin::LogRecord;

use super::MemberEvent;
use super::buckets::Choice;
use super::held::HeldMessages;
use super::runs::{OpenRun, RunHeader};
use super::subscription::SharedSubscription;
use super::unfinished::{HeldBy, Qos0Message, Unfinished, packet_bytes};

/// Bytes of QoS 0 that wait behind a commit, or behind free messages. More is dropped.
const QUEUED_QOS0_BYTES_MAX: usize = 16 << 20;

impl SharedSubscription {
    /// Assigns a QoS 0 message, or keeps it behind the free messages of its key for as long as order is promised.
    pub(super) fn assign_qos0(&mut self, env: &mut Environment, record: &Record<'_>, stamp: u64) {
        let Some(key) = self.waiting_key_of(record) else { return self.send_qos0(env, record, stamp) };
        if self.waiting_qos0.bytes > QUEUED_QOS0_BYTES_MAX {
            return env.counters.dropped(Dropped::QueueFull);
        }
        let until = env.now.monotonic + WAIT_MAX;
        let mut message = Qos0Message { after: self.last_message, key, until, stamp, record: Vec::new() };
        record.encode(&mut message.record);
        self.waiting_qos0.bytes += message.bytes();
        self.waiting_qos0.queue.push_back(message);
    }

    /// The key of a message, if free messages of that key wait.
    fn waiting_key_of(&self, record: &Record<'_>) -> Option<u64> {
        if self.free.waiting_keys.is_empty() {
            return None;
        }
        let key = self.buckets.as_ref()?.key(record);
        self.free.waiting_keys.contains(&key).then_some(key)
    }

    /// Assigns a QoS 0 message, whether its member has room or not.
    pub(super) fn send_qos0(&mut self, env: &mut Environment, record: &Record<'_>, stamp: u64) {
        let chosen = match &mut self.buckets {
            Some(buckets) => buckets
                .choose(buckets.key(record), &self.members, &self.held)
                .map(|(Choice::Member(at) | Choice::Moving(at))| at),
            None => self
                .members
                .choose_for_qos0()
                .map(|at| self.fitting(at, None, packet_bytes(record)).unwrap_or(at)),
        };
        let Some(chosen) = chosen else { return env.counters.dropped(Dropped::Disconnected) };
        if !self.must_follow_commit()
            && let Some((OpenRun::Encoded(run), _)) = self.open_run(env, chosen, true)
        {
            return run.push_record(record, stamp);
        }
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

    /// Whether a new assignment has to stay behind those that wait for a commit, because it has a key.
    fn must_follow_commit(&self) -> bool {
        self.buckets.is_some() && (self.awaited_commit > 0 || !self.after_commit.is_empty())
    }

    /// The run for the next message to the member at an index. `None`: it has to be sent alone.
    #[inline]
    fn open_run<'e>(
        &mut self,
        env: &'e mut Environment,
        member: usize,
        is_qos0: bool,
    ) -> Option<(OpenRun<'e>, RunTerms)> {
        let member = self.members.get_mut(member);
        let terms = RunTerms {
            term: self.term.term,
            options: u32::from(member.options.to_u8()),
            id: member.id,
            is_keyed: self.buckets.is_some(),
            is_qos0,
            has_records: member.needs_records,
        };
        let header = RunHeader { to: member.owner, share: &self.name, group: self.group, terms };
        Some((header.open(env, &mut member.last_run)?, terms))
    }

    /// Sends an assignment alone.
    fn send_in_order(&mut self, env: &mut Environment, to: Owner, event: MemberEvent) {
        if self.must_follow_commit() {
            self.after_commit.push((to, event));
        } else {
            event.send(env, to);
        }
    }

    /// Assigns a logged message for the first time, or sets it aside. Returns false if it has to wait in the log.
    pub(super) fn assign_new(
        &mut self,
        env: &mut Environment,
        record: &Record<'_>,
        from: LogRecord<'_>,
    ) -> bool {
        let key = self.buckets.as_ref().map(|buckets| buckets.key(record));
        let knows_waiting_keys =
            self.free.is_empty() || self.free.checked_for == Some(self.members.version());
        if !self.term.may_assign() || self.free.is_full() || key.is_some() && !knows_waiting_keys {
            return false;
        }
        let must_wait = key.is_some_and(|key| self.free.waiting_keys.contains(&key));
        let chosen = if must_wait { None } else { self.choose(env, key) };
        if chosen.is_none() && !self.may_set_aside(env) {
            return false;
        }
        let packet_bytes = packet_bytes(record);
        let message = Unfinished { key, packet_bytes, ..self.next_message(from.entry.stamp.get()) };
        match chosen.and_then(|at| self.fitting(at, key, packet_bytes)) {
            Some(chosen) => self.assign_to(env, chosen, record, from, message, None),
            None => self.free.set_aside(from.position, message),
        }
        self.dirty = true;
        true
    }

    /// Whether other keys go on while one waits. If members are merely busy they do not, because the log is the cheaper queue.
    fn may_set_aside(&self, env: &Environment) -> bool {
        self.buckets.is_some()
            && self.members.can_take(None)
            && (self.free.has_failures
                || self.members.iter().any(|member| member.is_stalled(env.now.monotonic)))
    }

    /// The member for a logged message, if it has room.
    pub(super) fn choose(&mut self, env: &Environment, key: Option<u64>) -> Option<usize> {
        match key {
            Some(key) => self.member_of(env, key).filter(|at| self.members.get(*at).has_room()),
            None => self.members.choose(None),
        }
    }

    /// The member at an index, or another one if the packet may be too large for it. `None`: those that take it have no room.
    #[inline]
    pub(super) fn fitting(&mut self, chosen: usize, key: Option<u64>, packet_bytes: u32) -> Option<usize> {
        let packet_max = self.members.get(chosen).packet_max;
        // If nobody surely takes it, the member with the largest limit decides, and it may become a dead letter.
        let needed = if packet_bytes <= packet_max { 0 } else { packet_bytes.min(self.members.packet_max()) };
        if needed <= packet_max {
            return Some(chosen);
        }
        self.members.least_busy_for(needed).filter(|at| self.admits(key, *at))
    }

    /// The member to which a key belongs. `None`: there is none, or the key is moving.
    pub(super) fn member_of(&mut self, env: &Environment, key: u64) -> Option<usize> {
        let held = if Fault::MoveHeldBucket.is_in(env.settings.fault) {
            &HeldMessages::default()
        } else {
            &self.held
        };
        match self.buckets.as_mut()?.choose(key, &self.members, held)? {
            Choice::Member(at) => Some(at),
            Choice::Moving(_) => None,
        }
    }

    /// Whether the order of its key lets a message go to the member at an index.
    pub(super) fn admits(&mut self, key: Option<u64>, at: usize) -> bool {
        self.buckets
            .as_mut()
            .zip(key)
            .is_none_or(|(buckets, key)| buckets.admit_at(key, at, &self.members, &self.held))
    }

    /// Assigns a logged message to the member at an index, which tries it alone until the monotonic time `alone_until`.
    pub(super) fn assign_to(
        &mut self,
        env: &mut Environment,
        chosen: usize,
        record: &Record<'_>,
        from: LogRecord<'_>,
        mut message: Unfinished,
        alone_until: Option<u64>,
    ) {
        if Fault::ShareTwice.is_in(env.settings.fault)
            && let Some(other) = self.members.after(chosen)
        {
            let again = self.assign(other, logged(from), None);
            self.after_commit.push(again);
        }
        self.dirty = true;
        let member = self.members.get_mut(chosen);
        let qos = member.options.qos.min(record.qos);
        let bound = qos == Qos::ExactlyOnce;
        if qos > Qos::AtMostOnce {
            member.hold(env.now.monotonic);
            // If it comes back, its key should not have to wait for a read.
            message.entry = (message.key.is_some() && !bound).then(|| Arc::clone(from.entry));
            let session = member.session.clone();
            self.hold(from.position, HeldBy { session, bound, message });
        }
        // Only the member's node can keep the messages of other shards away.
        let alone_until = alone_until.filter(|_| !self.shard.is_only() && qos > Qos::AtMostOnce);
        let fits_run = !bound && alone_until.is_none() && !self.must_follow_commit();
        if fits_run && self.add_to_run(env, chosen, record, from) {
            return;
        }
        let (to, mut event) = self.single_assignment(env, chosen, record, from);
        if let (Some(until), MemberEvent::Assign(assign, _)) = (alone_until, &mut event) {
            assign.alone_ms = u32::try_from(until.saturating_sub(env.now.monotonic)).unwrap_or(u32::MAX);
        }
        // A message that is bound to its member's session leaves when that is committed.
        if bound {
            self.after_commit.push((to, event));
        } else {
            self.send_in_order(env, to, event);
        }
    }

    /// Returns false if the member takes no runs.
    #[inline]
    fn add_to_run(
        &mut self,
        env: &mut Environment,
        member: usize,
        record: &Record<'_>,
        from: LogRecord<'_>,
    ) -> bool {
        match self.open_run(env, member, false) {
            Some((OpenRun::Stored(run), _)) => run.push(logged(from)),
            Some((OpenRun::Encoded(run), terms)) => {
                run.positions.push(from.position.into());
                if terms.has_records {
                    run.push_record(record, from.entry.stamp.get());
                }
            }
            None => return false,
        }
        true
    }

    /// The assignment of a logged message that is not part of a run.
    fn single_assignment(
        &self,
        env: &Environment,
        chosen: usize,
        record: &Record<'_>,
        from: LogRecord<'_>,
    ) -> (Owner, MemberEvent) {
        let member = self.members.get(chosen);
        let excerpt = (member.needs_records && member.owner.node != env.context.node)
            .then(|| Excerpt::of_one(record, from.position.offset, from.entry.stamp.get()));
        self.assign(chosen, logged(from), excerpt)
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
            alone_ms: 0,
            body,
        };
        (member.owner, MemberEvent::Assign(Box::new(assign), excerpt))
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
