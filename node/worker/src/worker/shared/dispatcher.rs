//! The shared subscriptions that this worker dispatches, and the commits of their windows.

use std::collections::BTreeSet;
use std::collections::HashMap;
use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_base::housekeeping;
use holdfast_node_base::metrics::{count_ack_timeouts, count_shared_dead_letters};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{
    AssignedMessage, FeedReader, ReadAnswer, Request, ShareFlush, ShareMember, ShareMemberGone, ShareReset,
};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::op::ShareWindow;
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::{LogPosition, Message, Origin};

use super::context::ShareContext;
use super::membership::MemberFinished;
use super::subscription::{DispatcherTerm, SharedSubscription};
use super::{MemberEvent, row};
use crate::worker::matching::subscription_index::Subscriber;
use crate::worker::matching::subscriptions::LocalSubscriptions;
use crate::worker::order::{LiveOrder, Stop};

/// Milliseconds between commits of a window that no member waits for.
const COMMIT_INTERVAL: u64 = 100;
/// Milliseconds between commits of the window of a shared subscription that gets no messages.
const IDLE_COMMIT_INTERVAL: u64 = 5_000;
/// A large window is committed less often: a millisecond later for this many free messages.
const FREE_PER_MILLISECOND: usize = 8;

/// The shared subscriptions that this worker dispatches.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    shares: Vec<Option<SharedSubscription>>,
    /// Index in `shares` by `$share/name/filter`.
    names: HashMap<Arc<str>, usize>,
    /// Number of the newest shared subscription.
    last_number: u64,
    /// Shared subscriptions with messages to read or to assign.
    to_read: Vec<usize>,
    /// Those that wait for records of the worker.
    blocked: BTreeSet<usize>,
    /// Number of the last commit that is answered.
    last_commit: u64,
    /// Messages to members that wait for a commit, by its number.
    after_commit: HashMap<u64, (GroupId, Vec<(Owner, MemberEvent)>)>,
    /// Monotonic time of the last commits of changed windows, ms.
    committed_at: u64,
    /// Monotonic time of the last commits of idle windows, ms.
    idle_committed_at: u64,
    /// By session group.
    terms: Vec<DispatcherTerm>,
    /// Terms of the session groups that the router of the current QoS 0 messages knows; none on a single node.
    router_terms: Arc<[u64]>,
}

impl Dispatcher {
    pub(crate) fn new(session_groups: u16) -> Self {
        // An alert sees the first increase only of a series that exists.
        count_ack_timeouts(0);
        count_shared_dead_letters(0);
        Self {
            shares: Vec::new(),
            names: HashMap::new(),
            last_number: 0,
            to_read: Vec::new(),
            blocked: BTreeSet::new(),
            last_commit: 0,
            after_commit: HashMap::new(),
            committed_at: 0,
            idle_committed_at: 0,
            terms: vec![DispatcherTerm::default(); usize::from(session_groups)],
            router_terms: Arc::default(),
        }
    }

    pub(crate) fn has_shares(&self) -> bool {
        self.shares.iter().any(Option::is_some)
    }

    /// Whether there are messages to read or to assign without waiting for anything.
    pub(crate) fn has_more(&self) -> bool {
        !self.to_read.is_empty()
    }

    /// Whether a message that has come back waits for the end of its delay.
    pub(crate) fn has_delayed_message(&self, now: u64) -> bool {
        let mut free = self.shares.iter().flatten().flat_map(|share| share.free.iter());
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
        self.after_commit.retain(|_, (of, _)| *of != group);
        self.terms[row(group)] = DispatcherTerm { term, open: false };
    }

    /// All nodes have reported their members: messages that nobody holds may be assigned.
    pub(crate) fn group_ready(&mut self, group: GroupId, term: u64) {
        let known = &mut self.terms[row(group)];
        if known.term != term {
            return;
        }
        known.open = true;
        for at in self.of_group(group) {
            if let Some(share) = &mut self.shares[at] {
                share.term.open = true;
            }
            self.schedule_read(at);
        }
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
        let term = self.terms[row(env.context.route.session_group(&window.share))];
        let mut share = SharedSubscription::new(window, term, self.last_number, env, tails);
        let at = match self.shares.iter().position(Option::is_none) {
            Some(at) => at,
            None => {
                self.shares.push(None);
                self.shares.len() - 1
            }
        };
        subscriptions.add_dispatched(env, share.filter(), Subscriber::Share(at));
        subscriptions.await_feeds(env, share.filter(), FeedReader::Share(share.number));
        share.cursor.awaits_feeds = Some(share.number);
        // A single node routes QoS 0 without the hub.
        if !env.context.shared.is_single_node() {
            subscriptions.await_feeds(env, share.filter(), FeedReader::ShareQos0(share.number));
            share.awaiting_routers = Some(Vec::new());
        }
        self.names.insert(Arc::clone(&share.name), at);
        self.shares[at] = Some(share);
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
        for at in 0..self.shares.len() {
            let Some(share) = &mut self.shares[at] else { continue };
            if env.context.route.covers(share.filter()).contains(partition) {
                share.cursor.start_lag(partition.get(), next);
                self.schedule_read(at);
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
        subscriptions.remove_dispatched(env, share.filter(), Subscriber::Share(at));
        share.last_member_left(env);
        self.names.remove(name);
    }

    /// The policies may have changed.
    pub(crate) fn follow_policies(&mut self, env: &Environment) {
        for at in 0..self.shares.len() {
            if self.shares[at].as_mut().is_some_and(|share| share.follow_policy(env)) {
                self.schedule_read(at);
            }
        }
    }

    fn drop_share(&mut self, env: &Environment, subscriptions: &mut LocalSubscriptions, at: usize) {
        let Some(share) = self.shares[at].take().filter(|share| !share.is_removed) else { return };
        subscriptions.remove_dispatched(env, share.filter(), Subscriber::Share(at));
        self.names.remove(&share.name);
        self.to_read.retain(|listed| *listed != at);
    }

    /// An operator lets a shared subscription continue elsewhere.
    pub(crate) fn reset(&mut self, env: &Environment, tails: &Tails, reset: &ShareReset) {
        let Some(at) = self.names.get(&*reset.share).copied() else { return };
        // Answers of the log reader to the old number are ignored.
        self.last_number += 1;
        if let Some(share) = &mut self.shares[at] {
            share.reset(self.last_number, reset, env.context.route, tails);
        }
        self.schedule_read(at);
    }

    /// A member has joined, has joined again, or was asked to report itself.
    pub(crate) fn member_joined(&mut self, env: &mut Environment, tails: &Tails, joined: &ShareMember) {
        let group = env.context.route.session_group(&joined.share);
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
        let Some(share) = &mut self.shares[at] else { return };
        let is_cancelled = |to: &Owner, event: &MemberEvent| {
            let MemberEvent::Assign(assign, _) = event else { return false };
            let AssignedMessage::Log { partition, offset, .. } = assign.body else { return false };
            let position = LogPosition::new(partition.get(), offset);
            *to == owner && assign.share == share.name && share.free.contains(position)
        };
        let committing = self.after_commit.values_mut().map(|(_, events)| events);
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
        for at in 0..self.shares.len() {
            if self.shares[at].as_mut().is_some_and(|share| share.node_lost(env, node, boot)) {
                self.schedule_read(at);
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

    /// A message matches the shared subscription at this index.
    pub(crate) fn dispatch(&mut self, context: &mut ShareContext<'_>, at: u32, message: Message<'_>) {
        let Some(Some(share)) = self.shares.get_mut(at as usize) else { return };
        let must_read = match message.origin {
            Origin::Qos0 { stamp } => {
                let routed_term = self.router_terms.get(row(share.group)).copied();
                share.dispatch_qos0(context, message.record, stamp, routed_term)
            }
            Origin::Log(from) => share.dispatch_logged(context.env, message.record, from),
        };
        if must_read {
            self.schedule_read(at as usize);
        }
    }

    /// Whether the shared subscription at this index gets a message only after the earlier ones of its connection.
    #[inline]
    pub(crate) fn waits_for_turn(&self, at: u32, origin: Origin<'_>) -> bool {
        // A dispatcher sorts stored messages itself.
        origin.position().is_none()
            && matches!(self.shares.get(at as usize), Some(Some(share)) if share.orders_connections())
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
        let is = |share: &SharedSubscription| share.number == number;
        let Some(at) = self.shares.iter().position(|share| share.as_ref().is_some_and(is)) else { return };
        if let Some(share) = &mut self.shares[at] {
            share.log_read(env, tails, answer);
            self.schedule_read(at);
        }
    }

    /// End of turn: reads on for members with room, and commits windows that a member waits for.
    pub(crate) fn end_turn(&mut self, env: &mut Environment, tails: &Tails, order: &mut LiveOrder) {
        let due = env.now.monotonic >= self.committed_at + COMMIT_INTERVAL;
        if due {
            self.committed_at = env.now.monotonic;
            self.check_timers(&mut ShareContext { env, tails, order });
        }
        for at in std::mem::take(&mut self.to_read) {
            if let Some(Some(share)) = self.shares.get_mut(at)
                && share.read_on(&mut ShareContext { env, tails, order }) == Stop::Blocked
            {
                self.blocked.insert(at);
            }
        }
        // The window of an idle shared subscription follows its partitions, or it would hold up retention.
        let idle_due =
            env.now.monotonic >= self.idle_committed_at + housekeeping::period_ms(IDLE_COMMIT_INTERVAL);
        if idle_due {
            self.idle_committed_at = env.now.monotonic;
        }
        for at in 0..self.shares.len() {
            let Some(share) = self.shares[at].as_mut().filter(|share| !share.is_removed) else { continue };
            if idle_due && !share.dirty && !share.members.can_take(None) {
                share.cursor.rewind();
            }
            if !share.needs_commit() {
                // They only wait for their turn.
                match self.after_commit.get_mut(&share.awaited_commit) {
                    Some((_, earlier)) => earlier.append(&mut share.after_commit),
                    None => {
                        share.awaited_commit = 0;
                        share.after_commit.drain(..).for_each(|(to, event)| event.send(env, to));
                    }
                }
            }
            let has_rested =
                env.now.monotonic >= share.committed_at + (share.free.len() / FREE_PER_MILLISECOND) as u64;
            if !share.after_commit.is_empty()
                || (due && share.dirty && has_rested)
                || (idle_due && share.cursor.is_behind(tails))
            {
                self.commit_window(env, tails, at);
            }
        }
    }

    fn check_timers(&mut self, context: &mut ShareContext<'_>) {
        for at in 0..self.shares.len() {
            if self.shares[at].as_mut().is_some_and(|share| share.check_timers(context)) {
                self.schedule_read(at);
            }
            self.shares[at].take_if(|share| share.is_removed && share.free.is_empty());
        }
    }

    fn commit_window(&mut self, env: &mut Environment, tails: &Tails, at: usize) {
        let Some(share) = &mut self.shares[at] else { return };
        let window = share.take_window(env, tails);
        let after = std::mem::take(&mut share.after_commit);
        let mut tag = 0;
        if !after.is_empty() {
            self.last_commit += 1;
            (tag, share.awaited_commit) = (self.last_commit, self.last_commit);
            self.after_commit.insert(tag, (share.group, after));
        }
        let flush = ShareFlush { worker: env.context.worker, boot: env.context.boot, tag, window };
        env.out.requests.push(Request::ShareWindow(Box::new(flush)));
    }

    /// A window is committed: messages that waited for it are sent.
    pub(crate) fn window_committed(&mut self, env: &mut Environment, tag: u64) {
        let Some((group, after)) = self.after_commit.remove(&tag) else { return };
        let of_group = self.shares.iter_mut().flatten().filter(|share| share.group == group);
        of_group.filter_map(|share| share.buckets.as_mut()).for_each(|buckets| buckets.queued_qos0_bytes = 0);
        for (to, event) in after {
            event.send(env, to);
        }
    }

    fn schedule_read(&mut self, at: usize) {
        if !self.to_read.contains(&at) {
            self.to_read.push(at);
        }
    }

    fn find(&mut self, name: &str) -> Option<(usize, &mut SharedSubscription)> {
        let at = self.names.get(name).copied()?;
        Some((at, self.shares[at].as_mut()?))
    }

    fn started_as(&mut self, number: u64) -> Option<(usize, &mut SharedSubscription)> {
        let mut shares =
            self.shares.iter_mut().enumerate().filter_map(|(at, share)| Some((at, share.as_mut()?)));
        shares.find(|(_, share)| share.first_number == number)
    }

    fn of_group(&self, group: GroupId) -> Vec<usize> {
        let is =
            |share: &Option<SharedSubscription>| share.as_ref().is_some_and(|share| share.group == group);
        self.shares.iter().enumerate().filter(|(_, share)| is(share)).map(|(at, _)| at).collect()
    }

    /// Owners of the members of a shared subscription.
    #[cfg(test)]
    pub(super) fn owners(&mut self, share: &str) -> Vec<Owner> {
        self.find(share).map_or_else(Vec::new, |(_, share)| share.members.owners())
    }
}
