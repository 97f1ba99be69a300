//! The shared subscriptions that this worker dispatches, and the commits of their windows.
//!
//! A turn visits only those that something has happened to, and the timers only those that are not at rest.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_backlog::{LiveOrder, Stop, turn_records};
use holdfast_node_base::feature::Feature;
use holdfast_node_base::metrics::{count_ack_timeouts, count_shared_dead_letters};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::share_runs::ShareDoneRun;
use holdfast_node_channel::{
    AssignedMessage, FeedReader, MessageOutcome, ReadAnswer, Request, ShareFlush, ShareMember,
    ShareMemberGone, ShareReset,
};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::op::ShareWindow;
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::{LogPosition, Message, Origin};
use slab::Slab;

use super::context::ShareContext;
use super::idle_commits::IdleCommits;
use super::membership::MemberFinished;
use super::subscription::{DispatcherTerm, SharedSubscription};
use super::work_list::WorkList;
use super::{MemberEvent, row};
use crate::worker::matching::subscription_index::Subscriber;
use crate::worker::matching::subscriptions::LocalSubscriptions;

/// Milliseconds between commits of a window that no member waits for.
const COMMIT_INTERVAL: u64 = 100;
/// A large window is committed less often: a millisecond later for this many free messages.
const FREE_PER_MILLISECOND: usize = 8;

/// The shared subscriptions that this worker dispatches.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    shares: Slab<SharedSubscription>,
    /// Index in `shares` by `$share/name/filter`.
    names: HashMap<Arc<str>, usize>,
    /// The same by their numbers: the first one, and the one since a reset.
    numbers: BTreeMap<u64, usize>,
    /// Number of the newest shared subscription.
    last_number: u64,
    /// Shared subscriptions with messages to read or to assign.
    to_read: WorkList,
    /// Those that may have changed in this turn.
    changed: WorkList,
    /// Those that may need their timers.
    active: WorkList,
    /// Those that wait for records of the worker.
    blocked: BTreeSet<usize>,
    /// Number of the last commit that is answered.
    last_commit: u64,
    /// Messages to members that wait for a commit, by its number.
    after_commit: HashMap<u64, OpenCommit>,
    /// Monotonic time of the last commits of changed windows, ms.
    committed_at: u64,
    idle: IdleCommits,
    /// Those of groups that are about to move, by their first numbers, until their last windows are committed. The value is the
    /// number of that commit.
    closing: BTreeMap<u64, Option<u64>>,
    /// By session group.
    terms: Vec<DispatcherTerm>,
    /// Terms of the session groups that the router of the current QoS 0 messages knows; none on a single node.
    router_terms: Arc<[u64]>,
}

/// A commit of a window that messages to members wait for.
#[derive(Debug)]
struct OpenCommit {
    group: GroupId,
    /// [`SharedSubscription::first_number`].
    share: u64,
    events: Vec<(Owner, MemberEvent)>,
}

impl Dispatcher {
    pub(crate) fn new(session_groups: u16) -> Self {
        // An alert sees the first increase only of a series that exists.
        count_ack_timeouts(0);
        count_shared_dead_letters(0);
        Self {
            shares: Slab::new(),
            numbers: BTreeMap::new(),
            names: HashMap::new(),
            last_number: 0,
            to_read: WorkList::default(),
            changed: WorkList::default(),
            active: WorkList::default(),
            blocked: BTreeSet::new(),
            last_commit: 0,
            after_commit: HashMap::new(),
            committed_at: 0,
            idle: IdleCommits::default(),
            closing: BTreeMap::new(),
            terms: vec![DispatcherTerm::default(); usize::from(session_groups)],
            router_terms: Arc::default(),
        }
    }

    pub(crate) fn has_shares(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Whether a dead letter is on its way, or a window has changed since its last commit. The next dispatcher would repeat both.
    pub(crate) fn has_uncommitted(&self) -> bool {
        self.shares.iter().any(|(_, share)| share.dead_letters.has_open() || share.dirty && !share.is_removed)
    }

    /// Whether a shared subscription waits for the records of other partitions or routers.
    pub(crate) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Whether there are messages to read or to assign without waiting for anything.
    pub(crate) fn has_more(&self) -> bool {
        !self.to_read.is_empty() || self.idle.has_more()
    }

    /// Whether a message that has come back waits for the end of its delay.
    pub(crate) fn has_delayed_message(&self, now: u64) -> bool {
        let mut free = self.shares.iter().flat_map(|(_, share)| share.free.iter());
        free.any(|free| free.message.failure.as_ref().is_some_and(|failure| now < failure.retry_at))
    }

    /// Sets the terms that the router of the next QoS 0 messages knows. Returns the old ones.
    pub(crate) fn set_router_terms(&mut self, terms: Arc<[u64]>) -> Arc<[u64]> {
        std::mem::replace(&mut self.router_terms, terms)
    }

    /// The terms that the router of the current QoS 0 messages knows.
    pub(crate) fn router_terms(&self) -> &Arc<[u64]> {
        &self.router_terms
    }

    /// This worker dispatches the shared subscriptions of a session group in this term; 0: it no longer does.
    pub(crate) fn term_changed(
        &mut self,
        env: &Environment,
        subscriptions: &mut LocalSubscriptions,
        group: GroupId,
        term: u64,
    ) {
        for at in self.of_group(group) {
            self.drop_share(env, subscriptions, at);
        }
        // The next dispatcher continues from the last commit, so nothing is sent that waits for a later one.
        self.after_commit.retain(|_, commit| commit.group != group);
        self.terms[row(group)] = DispatcherTerm { term, ..DispatcherTerm::default() };
    }

    /// All nodes have reported their members: messages that nobody holds may be assigned.
    pub(crate) fn group_ready(&mut self, group: GroupId, term: u64) {
        let known = &mut self.terms[row(group)];
        if known.term != term {
            return;
        }
        known.open = true;
        for at in self.of_group(group) {
            self.shares[at].term.open = true;
            self.schedule_read(at);
        }
    }

    /// Stops the shared subscriptions of the groups that are about to move in these terms, and lets the others go on.
    pub(crate) fn follow_closing(&mut self, closing: &BTreeSet<(GroupId, u64)>) {
        for (at, share) in &mut self.shares {
            let is_closing = closing.contains(&(share.group, share.term.term));
            if std::mem::replace(&mut share.term.is_closing, is_closing) == is_closing {
                continue;
            }
            self.closing.remove(&share.first_number);
            if !is_closing {
                self.to_read.insert(at);
            } else if !share.is_removed && (share.dirty || share.dead_letters.has_open()) {
                self.closing.insert(share.first_number, None);
            }
        }
    }

    /// Whether a group that is about to move lacks a last window. The next dispatcher would repeat messages and dead letters.
    pub(crate) fn is_closing(&self) -> bool {
        !self.closing.is_empty()
    }

    /// Continues a shared subscription from its committed window.
    pub(crate) fn start(
        &mut self,
        env: &mut Environment,
        tails: &Tails,
        subscriptions: &mut LocalSubscriptions,
        window: &ShareWindow,
    ) {
        if self.names.contains_key(&*window.share) {
            return;
        }
        self.last_number += 1;
        let term = self.terms[row(env.context.route.share_group(&window.share))];
        let mut share = SharedSubscription::new(window, term, self.last_number, env, tails);
        let at = self.shares.vacant_key();
        subscriptions.add_dispatched(env, share.filter(), share.shard, Subscriber::Share(at));
        subscriptions.await_feeds(env, share.filter(), FeedReader::Share(share.number));
        share.cursor.awaits_feeds = Some(share.number);
        // A single node routes QoS 0 without the hub.
        if !env.context.shared.is_single_node() {
            subscriptions.await_feeds(env, share.filter(), FeedReader::ShareQos0(share.number));
            share.awaiting_routers = Some(Vec::new());
        }
        self.names.insert(Arc::clone(&share.name), at);
        self.numbers.insert(share.number, at);
        self.shares.insert(share);
        self.mark_changed(at);
    }

    /// The feeds have the filter of a shared subscription from here on, so it begins to read all but the `open` partitions.
    pub(crate) fn feeds_complete(
        &mut self,
        env: &Environment,
        tails: &Tails,
        number: u64,
        open: &[Partition],
    ) {
        if let Some((at, share)) = self.started_as(number) {
            share.follow_feeds(env.context.route, tails, open);
            self.schedule_read(at);
        }
    }

    /// The routers of QoS 0 have the filter of a shared subscription, so its members may get their SUBACK or CONNACK.
    pub(crate) fn routers_informed(&mut self, env: &mut Environment, number: u64) {
        let Some((_, share)) = self.started_as(number) else { return };
        for member in share.awaiting_routers.take().unwrap_or_default() {
            MemberEvent::Joined(Arc::clone(&share.name)).send(env, member);
        }
    }

    /// The feed of a partition has skipped the offsets from `next` on: its shared subscriptions read them from the log.
    pub(crate) fn start_lags(&mut self, env: &Environment, partition: Partition, next: u64) {
        for (at, share) in &mut self.shares {
            if share.shard.reads(partition.get().into())
                && env.context.route.covers(share.filter()).contains(partition)
            {
                share.cursor.start_lag(partition.get(), next);
                self.to_read.insert(at);
            }
        }
    }

    /// A shared subscription has no members any more, not even absent sessions. It stays until its dead letters are stored.
    pub(crate) fn remove(
        &mut self,
        env: &mut Environment,
        subscriptions: &mut LocalSubscriptions,
        name: &str,
    ) {
        let Some((at, share)) = self.find(name) else { return };
        subscriptions.remove_dispatched(env, share.filter(), share.shard, Subscriber::Share(at));
        share.last_member_left(env);
        self.names.remove(name);
    }

    /// The policies may have changed.
    pub(crate) fn follow_policies(&mut self, env: &Environment) {
        for (at, share) in &mut self.shares {
            if share.follow_policy(env) {
                self.to_read.insert(at);
            }
        }
    }

    fn drop_share(&mut self, env: &Environment, subscriptions: &mut LocalSubscriptions, at: usize) {
        let share = self.take(at);
        if !share.is_removed {
            subscriptions.remove_dispatched(env, share.filter(), share.shard, Subscriber::Share(at));
            self.names.remove(&share.name);
        }
    }

    fn take(&mut self, at: usize) -> SharedSubscription {
        let share = self.shares.remove(at);
        self.closing.remove(&share.first_number);
        self.numbers.remove(&share.first_number);
        self.numbers.remove(&share.number);
        share
    }

    /// An operator lets a shared subscription continue elsewhere.
    pub(crate) fn reset(&mut self, env: &Environment, tails: &Tails, reset: &ShareReset) {
        let Some(at) = self.names.get(&*reset.share).copied() else { return };
        // Answers of the log reader to the old number are ignored.
        self.last_number += 1;
        let share = &mut self.shares[at];
        if share.number != share.first_number {
            self.numbers.remove(&share.number);
        }
        self.numbers.insert(self.last_number, at);
        share.reset(self.last_number, reset, env.context.route, tails);
        share.report.reset_at = env.context.shared.allows(Feature::ResetTimes).then_some(env.now.group);
        self.schedule_read(at);
    }

    /// An operator gives up a message, which is named by partition and offset.
    pub(crate) fn give_up(&mut self, name: &str, (partition, offset): (u16, u64)) {
        let Some((at, share)) = self.find(name) else { return };
        share.give_up(LogPosition::new(partition, offset));
        self.schedule_read(at);
    }

    /// A member has joined, has joined again, or was asked to report itself.
    pub(crate) fn member_joined(&mut self, env: &mut Environment, tails: &Tails, joined: &ShareMember) {
        let group = env.context.route.share_group(&joined.share);
        if self.terms[row(group)].term != joined.term {
            return;
        }
        let Some((at, share)) = self.find(&joined.share) else { return };
        if !share.member_joined(env, joined, tails) {
            return;
        }
        match &mut share.awaiting_routers {
            Some(members) => members.push(joined.owner),
            None => MemberEvent::Joined(Arc::clone(&share.name)).send(env, joined.owner),
        }
        self.schedule_read(at);
    }

    /// The connection of a member has ended, or the member has unsubscribed.
    pub(crate) fn member_gone(&mut self, env: &mut Environment, gone: &ShareMemberGone) {
        let Some((at, share)) = self.find(&gone.share) else { return };
        if share.member_gone(env, gone) {
            self.schedule_read(at);
        }
        if gone.is_denied {
            self.cancel_assignments(at, gone.owner);
        }
    }

    /// Removes the assignments to a member that wait for a commit, although their messages are free again. After a broken link a
    /// message is assigned twice, and the permission may be back when the second assignment arrives.
    fn cancel_assignments(&mut self, at: usize, owner: Owner) {
        let share = &mut self.shares[at];
        let is_cancelled = |to: &Owner, event: &MemberEvent| {
            let MemberEvent::Assign(assign, _) = event else { return false };
            let AssignedMessage::Log { partition, offset, .. } = assign.body else { return false };
            let position = LogPosition::new(partition.get(), offset);
            *to == owner && assign.share == share.name && share.free.contains(position)
        };
        let committing = self.after_commit.values_mut().map(|commit| &mut commit.events);
        for events in committing.chain([&mut share.after_commit]) {
            events.retain(|(to, event)| !is_cancelled(to, event));
        }
    }

    /// A member has left permanently, or its session has ended.
    pub(crate) fn member_left(&mut self, env: &mut Environment, share: &str, client_id: &str) {
        let Some((at, share)) = self.find(share) else { return };
        share.member_left(env, client_id);
        self.schedule_read(at);
    }

    /// The boots of a node up to this one have ended, or the node cannot be reached: its members are gone.
    pub(crate) fn node_lost(&mut self, env: &mut Environment, node: u64, boot: u64) {
        for (at, share) in &mut self.shares {
            if share.node_lost(env, node, boot) {
                self.to_read.insert(at);
            }
        }
    }

    /// A member has finished a message.
    pub(crate) fn member_finished(
        &mut self,
        env: &mut Environment,
        share: &str,
        finished: MemberFinished<'_>,
    ) {
        if let Some((at, share)) = self.find(share) {
            share.message_finished(env, finished);
            self.schedule_read(at);
        } else if let Some(owner) = finished.notify {
            // The shared subscription is gone, and messages that were bound to sessions are gone with it.
            MemberEvent::done_recorded(share, finished.position).send(env, owner);
        }
    }

    /// A member has acknowledged messages.
    pub(crate) fn member_acknowledged(&mut self, env: &mut Environment, run: &ShareDoneRun) {
        let Some((at, share)) = self.find(&run.share) else { return };
        for position in run.positions.iter().map(LogPosition::from) {
            let outcome = MessageOutcome::Acknowledged;
            share.message_finished(
                env,
                MemberFinished { client_id: &run.client_id, position, outcome, notify: None },
            );
        }
        self.schedule_read(at);
    }

    /// A message matches the shared subscription at this index.
    pub(crate) fn dispatch(&mut self, context: &mut ShareContext<'_>, at: u32, message: Message<'_>) {
        let Some(share) = self.shares.get_mut(at as usize) else { return };
        // Other subscribers of this node may have brought it the messages of all shards.
        if !share.is_in_shard(context.env.context.route, message) {
            return;
        }
        let must_read = match message.origin {
            Origin::Qos0 { stamp } => {
                let routed_term = self.router_terms.get(row(share.group)).copied();
                share.dispatch_qos0(context, message.record, stamp, routed_term)
            }
            Origin::Log(from) => share.dispatch_logged(context, message.record, from),
        };
        self.mark_changed(at as usize);
        if must_read {
            self.schedule_read(at as usize);
        }
    }

    /// Whether the shared subscription at this index gets a message only after the earlier ones of its connection.
    #[inline]
    pub(crate) fn waits_for_turn(&self, at: u32, origin: Origin<'_>) -> bool {
        // A dispatcher sorts stored messages itself.
        origin.position().is_none() && self.shares.get(at as usize).is_some_and(SharedSubscription::has_key)
    }

    /// Records have arrived or left the worker.
    pub(crate) fn wake_blocked(&mut self) {
        while let Some(at) = self.blocked.pop_first() {
            self.schedule_read(at);
        }
    }

    /// Entries came from the log.
    pub(crate) fn log_read(&mut self, env: &mut Environment, tails: &Tails, answer: &ReadAnswer) {
        let Some(Awaited::ShareBacklog { share: number } | Awaited::ShareFree { share: number }) =
            Awaited::from_tag(answer.tag)
        else {
            return;
        };
        let Some(at) = self.numbers.get(&number).copied() else { return };
        if self.shares[at].number == number {
            self.shares[at].log_read(env, tails, answer);
            self.schedule_read(at);
        }
    }

    /// End of turn: reads on for members with room, and commits windows that a member waits for.
    pub(crate) fn end_turn(&mut self, env: &mut Environment, tails: &Tails, order: &mut LiveOrder) {
        let now = env.now.monotonic;
        let is_round = self.idle.begin_if_due(now, tails.passed_bytes(), self.numbers.len());
        let is_due = now >= self.committed_at + COMMIT_INTERVAL || is_round;
        let context = &mut ShareContext { env, tails, order };
        if is_due {
            self.committed_at = now;
            self.check_timers(context);
        }
        self.read_on(context);
        while let Some(at) = self.changed.pop() {
            if let Some(share) = self.shares.get_mut(at).filter(|_| is_round) {
                share.free_stalled_backlog();
            }
            self.commit_if_needed(env, tails, at, is_due);
        }
        self.commit_last_windows(env, tails);
        for _ in 0..env.step {
            let Some(at) = self.idle.next(&self.numbers) else { break };
            let share = &mut self.shares[at];
            share.free_stalled_backlog();
            if !share.is_removed && share.cursor.is_behind(tails) {
                self.commit_window(env, tails, at);
            }
        }
    }

    /// Commits the windows of closing shared subscriptions whose dead letters are stored.
    fn commit_last_windows(&mut self, env: &mut Environment, tails: &Tails) {
        let uncommitted = self.closing.iter().filter(|(_, commit)| commit.is_none());
        for at in Vec::from_iter(uncommitted.map(|(number, _)| self.numbers[number])) {
            if !self.shares[at].dead_letters.has_open() {
                self.commit_window(env, tails, at);
            }
        }
    }

    fn check_timers(&mut self, context: &mut ShareContext<'_>) {
        for _ in 0..self.active.len() {
            let Some(at) = self.active.pop() else { return };
            let Some(share) = self.shares.get_mut(at) else { continue };
            if share.check_timers(context) {
                self.to_read.insert(at);
            }
            if share.is_removed && share.free.is_empty() {
                self.take(at);
            } else if !share.is_at_rest() {
                self.mark_changed(at);
            }
        }
    }

    fn read_on(&mut self, context: &mut ShareContext<'_>) {
        let looked_max = context.tails.looked() + turn_records(context.env);
        for _ in 0..self.to_read.len().min(context.env.step) {
            if context.tails.looked() >= looked_max {
                return;
            }
            let Some(at) = self.to_read.pop() else { return };
            let Some(share) = self.shares.get_mut(at) else { continue };
            match share.read_on(context) {
                Stop::Blocked => drop(self.blocked.insert(at)),
                Stop::Yield => self.schedule_read(at),
                Stop::Full | Stop::Idle => {}
            }
            self.mark_changed(at);
        }
    }

    /// `is_due`: it is time for the windows that no member waits for.
    fn commit_if_needed(&mut self, env: &mut Environment, tails: &Tails, at: usize, is_due: bool) {
        let Some(share) = self.shares.get_mut(at).filter(|share| !share.is_removed) else { return };
        if !share.needs_commit() {
            // They only wait for their turn.
            match self.after_commit.get_mut(&share.awaited_commit) {
                Some(earlier) => earlier.events.append(&mut share.after_commit),
                None => {
                    share.awaited_commit = 0;
                    share.after_commit.drain(..).for_each(|(to, event)| event.send(env, to));
                }
            }
        }
        let has_rested =
            env.now.monotonic >= share.committed_at + (share.free.len() / FREE_PER_MILLISECOND) as u64;
        let is_awaited = !share.after_commit.is_empty() || share.has_reset_to_commit();
        if is_awaited || (is_due && share.dirty && has_rested) {
            self.commit_window(env, tails, at);
        }
    }

    fn commit_window(&mut self, env: &mut Environment, tails: &Tails, at: usize) {
        let share = &mut self.shares[at];
        let window = share.take_window(env, tails);
        let events = std::mem::take(&mut share.after_commit);
        let mut tag = 0;
        let last = self
            .closing
            .get_mut(&share.first_number)
            .filter(|commit| commit.is_none() && !share.dead_letters.has_open());
        if !events.is_empty() || last.is_some() {
            self.last_commit += 1;
            (tag, share.awaited_commit) = (self.last_commit, self.last_commit);
            if let Some(commit) = last {
                *commit = Some(tag);
            }
            self.after_commit
                .insert(tag, OpenCommit { group: share.group, share: share.first_number, events });
        }
        let resets = share.take_resets();
        let flush = ShareFlush { worker: env.context.worker, boot: env.context.boot, tag, window, resets };
        env.out.requests.push(Request::ShareWindow(Box::new(flush)));
    }

    /// A window is committed: messages that waited for it are sent.
    pub(crate) fn window_committed(&mut self, env: &mut Environment, tag: u64) {
        let Some(commit) = self.after_commit.remove(&tag) else { return };
        if self.closing.get(&commit.share) == Some(&Some(tag)) {
            self.closing.remove(&commit.share);
        }
        if let Some((_, share)) = self.started_as(commit.share)
            && let Some(buckets) = &mut share.buckets
        {
            buckets.queued_qos0_bytes = 0;
        }
        for (to, event) in commit.events {
            event.send(env, to);
        }
    }

    fn schedule_read(&mut self, at: usize) {
        self.to_read.insert(at);
    }

    /// Lists a shared subscription for the end of this turn, and for the timers.
    #[inline]
    fn mark_changed(&mut self, at: usize) {
        self.changed.insert(at);
        self.active.insert(at);
    }

    /// The shared subscription with this name, which counts as changed.
    fn find(&mut self, name: &str) -> Option<(usize, &mut SharedSubscription)> {
        let at = self.names.get(name).copied()?;
        self.mark_changed(at);
        Some((at, &mut self.shares[at]))
    }

    /// The same for the one with this first number.
    fn started_as(&mut self, number: u64) -> Option<(usize, &mut SharedSubscription)> {
        let at = self.numbers.get(&number).copied()?;
        self.mark_changed(at);
        Some((at, &mut self.shares[at]))
    }

    fn of_group(&self, group: GroupId) -> Vec<usize> {
        self.shares.iter().filter(|(_, share)| share.group == group).map(|(at, _)| at).collect()
    }

    /// Number of the shared subscriptions that the timers visit.
    #[cfg(test)]
    pub(super) fn active(&self) -> usize {
        self.active.len()
    }

    /// Owners of the members of a shared subscription.
    #[cfg(test)]
    pub(super) fn owners(&mut self, share: &str) -> Vec<Owner> {
        self.find(share).map_or_else(Vec::new, |(_, share)| share.members.owners())
    }
}
