//! The state machine of a session group: all sessions whose client id hashes to it. The state depends only on the log.
//!
//! Pure: an operation changes the state and returns [`Changes`] and an [`Outcome`]. Only the group's leader carries
//! out the tasks of the outbox. Invariant: the owner of a session has its highest committed epoch; an operation of a
//! lower epoch changes nothing.

use holdfast_node_base::share_shard::is_further_shard;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::event::{BY_OPERATOR, ConnectionEvent};
use super::group::Sessions;
use super::offset_vectors::put_row;
use super::op::{
    Attach, ChangeSubscription, Detach, Forget, Kind, RequestNumber, Subscribe, SubscriptionOutcome,
    Unsubscribe,
};
use super::op::{ShareJoin, ShareLeave};
use super::outbox::{ForgetTokens, LeaveShare, Task};
use super::outcome::Outcome;
use super::previous_owners::EndedSession;
use super::record::{Core, SessionRecord, Subscription, Window};
use super::subscription_change::{ClientOps, client_ops};
use super::watermarks::Watermarks;
use super::windows::{add_replay, put_window, replace_window};
use super::{key, reshape, sweep};
use crate::access::OperationTime;
use crate::changes::Changes;

/// Packet Identifiers that a CONNECT of a durable session reserves.
const PACKET_IDS_RESERVED: u64 = 4_096;

impl Sessions {
    /// An empty session group.
    pub fn new(number: u32) -> Self {
        Self { number: u64::from(number) << 48, watermarks: Watermarks::new(number), ..Self::default() }
    }

    /// Applies one operation. `stamp`: group time of its entry in milliseconds.
    pub fn apply(&mut self, stamp: u64, op: &Kind, changes: &mut Changes) -> Outcome {
        self.sessions.encode_oldest();
        if self.is_frozen && !reshape::counts_when_frozen(op) {
            return Outcome::Stale;
        }
        sweep::prepare(self, stamp, op, changes);
        match op {
            Kind::Attach(op) => self.attach(stamp, op, changes),
            Kind::Configure(op) => self.configure(stamp, op, changes),
            Kind::Detach(op) => self.detach(stamp, op, changes),
            Kind::Subscribe(op) => self.if_owner(&op.client_id, op.epoch, changes, |this, changes| {
                this.subscribe(op, changes);
            }),
            Kind::ChangeSubscription(op) => self.change_subscription(op, changes),
            Kind::Unsubscribe(op) => self.if_owner(&op.client_id, op.epoch, changes, |this, changes| {
                this.unsubscribe(op, changes);
            }),
            Kind::Window(op) => self.if_owner(&op.client_id, op.epoch, changes, |this, changes| {
                this.set_window(&op.client_id, op.window.clone(), changes);
            }),
            Kind::Intents(op) => self.if_owner(&op.client_id, op.epoch, changes, |this, changes| {
                let record = this.sessions.get_mut(&op.client_id).expect("it has an owner");
                this.intent_rows.add(&mut record.core, op, changes);
            }),
            Kind::Release(op) => self.if_owner(&op.client_id, op.epoch, changes, |this, changes| {
                let record = this.sessions.get_mut(&op.client_id).expect("it has an owner");
                this.intent_rows.release(&mut record.core, op, changes);
            }),
            Kind::RecordTarget(op) => self.record_target(op, changes),
            Kind::Sweep(op) => sweep::apply(self, stamp, *op, changes),
            Kind::Expire(_) => {
                sweep::expire(self, stamp, changes);
                Outcome::Done
            }
            Kind::OutboxDone(op) => {
                self.outbox.done(op.number, changes).map_or(Outcome::Done, Outcome::WillsPublished)
            }
            Kind::Forget(op) if self.has_other_subject(op) => Outcome::Stale,
            Kind::Forget(op) => {
                self.add_event(&op.client_id, changes, |core| {
                    ConnectionEvent::ended(stamp, core, BY_OPERATOR)
                });
                let core = self.sessions.get(&op.client_id).map(|record| &record.core);
                let (owner, epoch) = core.map_or((None, 0), |core| (core.owner, core.epoch));
                if let Some(owner) = owner {
                    self.previous_owners.add(&op.client_id, owner, epoch, changes);
                }
                self.previous_owners.changed_by_operator(&op.client_id, changes);
                self.end_session(&op.client_id, changes);
                Outcome::SessionRemoved(owner)
            }
            Kind::Watermark(op) => {
                self.watermarks.advance(op, changes);
                Outcome::Done
            }
            Kind::LastRenewal(op) => sweep::note_renewal(self, stamp, *op, changes),
            Kind::ConsumerGroups(op) => done_or_stale(self.consumer_groups.apply(op, changes)),
            Kind::Reshape(op) => reshape::apply(self, stamp, op, changes),
            Kind::ShareJoin(op) => self.join_share(op, changes),
            Kind::ShareLeave(op) => self.leave_share(op, changes),
            Kind::ShareWindow(op) => done_or_stale(self.shares.set_window(op, changes)),
            Kind::OwnerReleased(op) => self.owner_released(&op.client_id, op.epoch, changes),
            Kind::ProducerFenced(producer) => self.previous_owners.fence(*producer, changes),
            Kind::RegisterProducer(producer) => self.previous_owners.register(*producer, changes),
            Kind::Access(op) => {
                self.counter += 1;
                changes.put_counter(self.counter);
                let at = OperationTime { version: self.counter, stamp };
                Outcome::Access(self.access.apply(at, op, changes))
            }
        }
    }

    /// Whether the session that an operation means has ended, and another one may have its client id.
    fn has_other_subject(&self, op: &Forget) -> bool {
        let owner = self.sessions.get(&op.client_id).map(|record| &record.core.username);
        op.subject.as_ref().is_some_and(|subject| owner != Some(subject))
    }

    /// Closes the boots of `node` up to `boot`: their sessions are disconnected at `stamp`.
    pub fn close_boot(&mut self, stamp: u64, node: u64, boot: u64, changes: &mut Changes) {
        sweep::close_boot(self, stamp, node, boot, changes);
    }

    /// Advances the counter and the tokens of all sessions by `gap`, after a recovery. Partitions may know the tokens of lost
    /// entries, and would drop new QoS 2 messages and wills with these tokens as repeats.
    ///
    /// Intents are removed too: their release may be lost, and an equal new message would get the old token. An intent that
    /// was still open then causes a duplicate. A subscriber of QoS 2 may hold the identifier of a lost flight.
    pub fn skip_lost_numbers(&mut self, gap: u64, changes: &mut Changes) {
        self.counter += gap;
        changes.put_counter(self.counter);
        for id in &Vec::from_iter(self.sessions.slots_after(None).map(|(id, _)| Arc::clone(id))) {
            self.sessions.encode_oldest();
            self.intent_rows.remove_session(id, changes);
            let record = self.session(id);
            record.core.next_token += gap;
            record.core.intents.clear();
            record.core.refused.clear();
            changes.put(key::core(id), &record.core);
            let has_qos2 = |one: &Subscription| one.options & 0b11 == 2;
            if record.core.durable() && record.subscriptions.iter().any(has_qos2) {
                record.window.has_lost_ids = true;
                put_window(id, &mut record.window, changes);
            }
        }
    }

    fn attach(&mut self, stamp: u64, op: &Attach, changes: &mut Changes) -> Outcome {
        // A will whose delay has passed is published: this connection is too late to cancel it.
        sweep::expire_for(self, stamp, &op.client_id, changes);
        let id = &op.client_id;
        if self.sessions.get(id).is_some_and(|record| op.replaces(&record.core, record.core.owner)) {
            self.end_session(id, changes);
        }
        let found = self.sessions.get(id);
        if found.is_some_and(|record| !op.may_have_session_of(&record.core.username)) {
            return Outcome::OwnedByAnother;
        }
        self.counter += 1;
        let epoch = self.counter;
        let before = found.map(|record| (record.core.owner, record.core.epoch));
        if let Some((Some(owner), epoch)) = before {
            self.previous_owners.add(id, owner, epoch, changes);
            self.freeze_tail(id, changes);
            self.add_event(id, changes, |core| ConnectionEvent::taken_over(stamp, core, op));
            self.take_over(stamp, id, op.clean_start, changes);
        }
        let ends = before.and_then(|_| self.sessions.get(id)).is_some_and(|record| {
            op.clean_start || !record.core.durable() || record.core.ends_at().is_some_and(|at| at <= stamp)
        });
        if ends {
            self.end_session(id, changes);
        }
        let session_present = before.is_some() && !ends;
        if session_present {
            self.remove_deadlines(id);
        } else {
            self.insert(Core {
                client_id: id.clone(),
                incarnation: self.number | epoch,
                next_token: 1,
                ..Core::default()
            });
        }
        let record = self.sessions.get_mut(id).expect("it was found or inserted");
        let core = &mut record.core;
        core.previous_epoch = std::mem::replace(&mut core.epoch, epoch);
        core.owner = Some(op.owner);
        self.totals.connected += 1;
        self.boots.add(core.owner);
        core.expiry = op.expiry;
        core.since = stamp;
        core.will = op.will.clone().map(|will| Box::new(will.of_epoch(epoch)));
        core.level = op.level;
        core.keep_alive = op.keep_alive;
        core.peer.clone_from(&op.peer);
        if session_present {
            self.users.remove(core);
        }
        core.username.clone_from(&op.username);
        core.password_file = op.password_file;
        core.roles = match &op.roles {
            Some(roles) if roles.are_stored => roles.names.clone(),
            _ => Vec::new(),
        };
        self.users.add(core);
        core.events.clone_from(&op.events);
        if core.durable() || session_present {
            // A new block of packet identifiers: those of the last connection may still be in use.
            record.window.reserved += PACKET_IDS_RESERVED;
            put_window(id, &mut record.window, changes);
        }
        changes.put(key::core(id), &record.core);
        changes.put_counter(self.counter);
        if let Some(event) = ConnectionEvent::attached(&record.core, op, session_present) {
            self.add_task(id, Task::Event(Box::new(event)), changes);
        }
        Outcome::Attached
    }

    /// Removes the owner of a session that another connection takes over. Its will is published, unless the session
    /// continues and the will has a delay, in which the new connection cancels it [MQTT-3.1.3-9].
    fn take_over(&mut self, stamp: u64, id: &str, clean_start: bool, changes: &mut Changes) {
        self.totals.connected -= 1;
        let core = &mut self.sessions.get_mut(id).expect("the caller looked it up").core;
        let continues = core.durable() && !clean_start;
        let will = core.will.take();
        self.boots.remove(core.owner.take());
        core.since = stamp;
        if let Some(will) = will
            && (!continues || will.delay == 0)
        {
            self.add_task(id, Task::Will(will), changes);
        }
    }

    fn detach(&mut self, stamp: u64, op: &Detach, changes: &mut Changes) -> Outcome {
        if let Some(window) = op.window.as_ref().filter(|window| !window.follows_tail)
            && self.previous_owners.hands_over(&op.client_id, op.epoch)
            && let Some(record) = self.sessions.get(&op.client_id)
            && record.core.incarnation <= self.number | op.epoch
        {
            // The former owner has no position for a subscription whose UNSUBSCRIBE came too late to count.
            let kept = record.window.next.iter().filter(|one| window.next.get(one.partition).is_none());
            let next = window.next.iter().chain(kept).collect();
            let kept = record.window.ahead.iter().filter(|one| window.next.get(one.partition).is_none());
            let ahead = window.ahead.iter().chain(kept).cloned().collect();
            // New identifiers start after the block that the CONNECT reserved.
            let window = Window { next, ahead, reserved: record.window.reserved, ..window.clone() };
            self.set_window(&op.client_id, window, changes);
        }
        self.owner_released(&op.client_id, op.epoch, changes);
        self.if_owner(&op.client_id, op.epoch, changes, |this, changes| {
            match op.window.clone() {
                Some(window) if !window.follows_tail => this.set_window(&op.client_id, window, changes),
                _ => this.freeze_tail(&op.client_id, changes),
            }
            let core = &mut this.session(&op.client_id).core;
            if op.discard_will {
                core.will = None;
            } else if let Some(will) = &mut core.will {
                will.order = op.will_order.clone().or(will.order.take());
                will.heard_at = op.heard_at.map(Box::new);
            }
            // A session of expiry 0 cannot be made durable at its end [MQTT-3.1.2-23, 3.14.2.2.2].
            if let Some(expiry) = op.expiry
                && core.expiry > 0
            {
                core.expiry = expiry;
            }
            if let Some(event) = ConnectionEvent::detached(stamp, core, op) {
                this.add_task(&op.client_id, Task::Event(Box::new(event)), changes);
            }
            this.disconnect(stamp, &op.client_id, changes);
            sweep::expire_for(this, stamp, &op.client_id, changes);
        })
    }

    pub(super) fn disconnect(&mut self, stamp: u64, id: &str, changes: &mut Changes) {
        self.totals.connected -= 1;
        let core = &mut self.sessions.get_mut(id).expect("the caller looked it up").core;
        self.boots.remove(core.owner.take());
        core.since = stamp;
        let due = [core.ends_at(), core.will_due_at()];
        changes.put(key::core(id), core);
        self.add_deadlines(id, due);
    }

    fn change_subscription(&mut self, op: &ChangeSubscription, changes: &mut Changes) -> Outcome {
        self.counter += 1;
        changes.put_counter(self.counter);
        match client_ops(self.sessions.get(&op.change.client_id), op, self.counter) {
            Ok(ClientOps::Subscribe(op, join)) => {
                self.subscribe(&op, changes);
                Outcome::Subscription(SubscriptionOutcome::Done, join)
            }
            Ok(ClientOps::Unsubscribe(op)) => {
                self.unsubscribe(&op, changes);
                Outcome::Subscription(SubscriptionOutcome::Done, None)
            }
            Err(outcome) => Outcome::Subscription(outcome, None),
        }
    }

    fn subscribe(&mut self, op: &Subscribe, changes: &mut Changes) {
        let record = self.sessions.get_mut(&op.client_id).expect("the caller looked it up");
        // All are inserted at once: each single insertion would move all later subscriptions.
        let mut added: BTreeMap<&str, Subscription> = BTreeMap::new();
        for subscription in &op.subscriptions {
            let mut new = subscription.clone();
            let filter = subscription.filter.as_str();
            let old = match record.subscriptions.binary_search_by(|old| old.filter.as_str().cmp(filter)) {
                Ok(at) => Some(&mut record.subscriptions[at]),
                Err(_) => added.get_mut(filter),
            };
            if let Some(old) = &old {
                // A replaced subscription keeps its start, so no message is lost.
                new.starts.clone_from(&old.starts);
            } else {
                self.vectors.acquire(&mut new.starts, changes);
            }
            put_row(key::subscription(&op.client_id, filter), &mut new, changes);
            match old {
                Some(old) => *old = new,
                None => drop(added.insert(filter, new)),
            }
        }
        self.totals.subscriptions += added.len() as u64;
        record.add(added.into_values());
        for owed in &op.owed {
            add_replay(&op.client_id, &mut record.window, owed.clone(), &mut self.vectors, changes);
        }
    }

    fn unsubscribe(&mut self, op: &Unsubscribe, changes: &mut Changes) {
        let id = &op.client_id;
        let filters: BTreeSet<&str> = op.filters.iter().map(String::as_str).collect();
        let record = self.sessions.get_mut(id).expect("the caller looked it up");
        let mut left = Vec::new();
        record.subscriptions.retain(|subscription| {
            let gone = filters.contains(subscription.filter.as_str());
            if gone {
                changes.delete(key::subscription(id, &subscription.filter));
                self.vectors.release(&subscription.starts, changes);
                left.push(subscription.filter.clone());
            }
            !gone
        });
        record.window.retained_replays.retain(|owed| {
            let gone = filters.contains(owed.filter.as_str());
            if gone {
                changes.delete(key::replay(id, owed.number));
                self.vectors.release(&owed.below, changes);
            }
            !gone
        });
        self.totals.subscriptions -= left.len() as u64;
        let at = RequestNumber { epoch: op.epoch, number: op.number };
        for share in left.into_iter().filter(|filter| filter.starts_with("$share/")) {
            self.add_task(id, Task::LeaveShare(LeaveShare { share, at }), changes);
        }
    }

    fn join_share(&mut self, op: &ShareJoin, changes: &mut Changes) -> Outcome {
        if !self.shares.join(op, changes) {
            return Outcome::Stale;
        }
        let shards = self.shares.get(&op.share).and_then(|share| share.window.shards);
        if shards.is_none() {
            return Outcome::Done;
        }
        Outcome::ShardJoined(Box::new(ShareJoin { starts: Vec::new(), shards, ..op.clone() }))
    }

    /// A member that leaves the first shard leaves the others through the outbox: its session does not know them.
    fn leave_share(&mut self, op: &ShareLeave, changes: &mut Changes) -> Outcome {
        let shards = self.shares.get(&op.share).and_then(|share| share.window.shards);
        if !self.shares.leave(op, changes) {
            return Outcome::Stale;
        }
        if let Some(shards) = shards.filter(|_| !is_further_shard(&op.share)) {
            for share in shards.names(&op.share).skip(1) {
                self.add_task(&op.client_id, Task::LeaveShare(LeaveShare { share, at: op.at }), changes);
            }
        }
        Outcome::Done
    }

    /// Replaces the window of a session.
    pub(super) fn set_window(&mut self, id: &str, window: Window, changes: &mut Changes) {
        let record = self.sessions.get_mut(id).expect("the caller looked it up");
        if let Some(owner) = record.core.owner.filter(|_| window.follows_tail) {
            self.watermarks.follow(owner, changes);
        }
        replace_window(id, &mut record.window, window, &mut self.vectors, changes);
    }

    /// Gives a session that follows the delivery watermark of its owner's node a cursor of its own.
    pub(super) fn freeze_tail(&mut self, id: &str, changes: &mut Changes) {
        let record = self.sessions.get(id).expect("the caller looked it up");
        if record.window.follows_tail {
            let Window { reserved, has_lost_ids, .. } = record.window;
            let next = self.positions(record);
            let ahead = record.window.ahead.clone();
            self.set_window(id, Window { next, ahead, reserved, has_lost_ids, ..Window::default() }, changes);
        }
    }

    /// Removes a session with its rows, and nothing else.
    pub(super) fn remove_session(&mut self, id: &str, changes: &mut Changes) -> Option<SessionRecord> {
        self.remove_deadlines(id);
        let record = self.sessions.remove(id)?;
        self.totals.remove(&record);
        self.boots.remove(record.core.owner);
        self.users.remove(&record.core);
        self.vectors.release_record(&record, changes);
        self.publishers.remove(id);
        self.intent_rows.remove_session(id, changes);
        for subscription in &record.subscriptions {
            changes.delete(key::subscription(id, &subscription.filter));
        }
        for owed in &record.window.retained_replays {
            changes.delete(key::replay(id, owed.number));
        }
        changes.delete(key::core(id));
        changes.delete(key::window(id));
        Some(record)
    }

    /// Removes a session. Its will is published, and it leaves its shared subscriptions.
    pub(super) fn end_session(&mut self, id: &str, changes: &mut Changes) {
        let Some(record) = self.remove_session(id, changes) else { return };
        self.end_generations(&record.core, changes);
        if let Some(will) = record.core.will {
            self.add_task(id, Task::Will(will), changes);
        }
        for subscription in &record.subscriptions {
            if subscription.filter.starts_with("$share/") {
                // After all requests of the last owner.
                let at = RequestNumber { epoch: record.core.epoch, number: u64::MAX };
                let share = subscription.filter.clone();
                self.add_task(id, Task::LeaveShare(LeaveShare { share, at }), changes);
            }
        }
        let Core { incarnation, epoch, token_partitions: partitions, .. } = record.core;
        if !partitions.is_empty() {
            let ended = EndedSession { incarnation, epoch, partitions };
            let tokens = self.previous_owners.session_ended(id, ended, changes);
            self.forget_tokens(id, tokens, changes);
        }
    }

    /// Removes an owner whose messages are all settled.
    fn owner_released(&mut self, id: &str, epoch: u64, changes: &mut Changes) -> Outcome {
        let tokens = self.previous_owners.released(id, epoch, changes);
        self.forget_tokens(id, tokens, changes);
        Outcome::Done
    }

    pub(super) fn forget_tokens(&mut self, id: &str, tokens: Vec<ForgetTokens>, changes: &mut Changes) {
        for tokens in tokens {
            self.add_task(id, Task::ForgetTokens(tokens), changes);
        }
    }

    pub(super) fn add_task(&mut self, id: &str, task: Task, changes: &mut Changes) {
        self.counter += 1;
        changes.put_counter(self.counter);
        self.outbox.add(self.counter, id, task, changes);
    }

    pub(super) fn add_event(
        &mut self,
        id: &str,
        changes: &mut Changes,
        event: impl FnOnce(&Core) -> Option<ConnectionEvent>,
    ) {
        if let Some(event) = self.sessions.get(id).and_then(|record| event(&record.core)) {
            self.add_task(id, Task::Event(Box::new(event)), changes);
        }
    }

    /// Adds the session of a new client id.
    pub(super) fn insert(&mut self, core: Core) {
        self.publishers.insert(self.sessions.insert(SessionRecord { core, ..SessionRecord::default() }));
    }

    pub(super) fn add_deadlines(&mut self, id: &str, due: [Option<u64>; 2]) {
        for at in due.into_iter().flatten() {
            self.deadlines.extend(self.sessions.key(id).map(|id| (at, Arc::clone(id))));
        }
    }

    fn remove_deadlines(&mut self, id: &str) {
        let Some(record) = self.sessions.get(id) else { return };
        for at in [record.core.ends_at(), record.core.will_due_at()].into_iter().flatten() {
            self.deadlines.remove(&(at, id.into()));
        }
    }

    /// Runs `act` if `epoch` owns the session.
    pub(super) fn if_owner(
        &mut self,
        id: &str,
        epoch: u64,
        changes: &mut Changes,
        act: impl FnOnce(&mut Self, &mut Changes),
    ) -> Outcome {
        if !self
            .sessions
            .get(id)
            .is_some_and(|record| record.core.epoch == epoch && record.core.owner.is_some())
        {
            return Outcome::Stale;
        }
        act(self, changes);
        Outcome::Done
    }

    pub(super) fn session(&mut self, id: &str) -> &mut SessionRecord {
        self.sessions.get_mut(id).expect("the caller looked it up")
    }
}

fn done_or_stale(applied: bool) -> Outcome {
    if applied { Outcome::Done } else { Outcome::Stale }
}
