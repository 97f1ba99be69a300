//! The members of shared subscriptions that are connected to this worker, as their dispatchers are told of them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_log::GroupId;
use holdfast_node_base::message::records;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::dispatcher;
use holdfast_node_base::share_shard::subscription_of;
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::{
    Assign, AssignedMessage, ConnectionKey, Departure, Event, MembersRequest, MessageOutcome, Request,
    ShareHeld, ShareMember, ShareMemberGone, ShareMessageDone, ShareMessageKind,
};
use holdfast_node_context::close::Close;
use holdfast_node_context::environment::Environment;
use holdfast_node_context::settings::Settings;
use holdfast_node_session::{Flight, Outbound, Session, Step};
use holdfast_node_tail::origin::LogPosition;

use super::joined_shards::JoinedShards;
use super::received::ReceivedAssignments;
use super::recently_finished::RecentlyFinished;
use super::row;
use super::runs;
use super::shard_trials::ShardTrials;
use crate::worker::connection::conn::Phase;
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// The dispatchers that this worker knows, and the members that they do not know yet.
#[derive(Debug)]
pub(crate) struct MemberSide {
    /// By session group; `None`: none is known.
    dispatchers: Vec<Option<KnownDispatcher>>,
    /// Members that were reported to their dispatcher, which has not answered.
    registering: BTreeSet<(ConnectionKey, Arc<str>)>,
    /// Whether a partition was not local at the last check.
    lacked_partition: bool,
    /// The QoS 1 flights that resumed sessions have given back to their dispatchers.
    withdrawn: BTreeMap<ConnectionKey, Vec<Flight>>,
    pub(crate) received: ReceivedAssignments,
    pub(crate) shards: JoinedShards,
    pub(crate) trials: ShardTrials,
    /// A sender has only a shared reference to this side.
    pub(crate) recently_finished: RefCell<RecentlyFinished>,
    /// Members that were closed for their permissions, until their last windows are committed.
    pub(super) closed: BTreeMap<ConnectionKey, ClosedMember>,
}

/// The end of a connection as its dispatchers will be told of it.
#[derive(Debug)]
pub(super) struct ClosedMember {
    /// For each shared subscription. `unsent` has the messages that the last window lacks.
    pub(super) departures: Vec<ShareMemberGone>,
    /// Monotonic time at which it stops waiting for the commit, ms.
    pub(super) until: u64,
}

/// The node that dispatches the shared subscriptions of a session group.
#[derive(Clone, Copy, Debug)]
struct KnownDispatcher {
    node: u64,
    /// Term in which it leads the group.
    term: u64,
}

/// A message of a shared subscription that a session here has finished.
#[derive(Debug)]
pub(crate) struct Finished {
    /// `$share/name/filter`.
    pub(crate) share: Arc<str>,
    pub(crate) position: LogPosition,
    /// Whether it was delivered at QoS 2: the session keeps it until the dispatcher has recorded its end.
    pub(crate) exactly_once: bool,
    pub(crate) outcome: MessageOutcome,
}

impl Finished {
    /// A message that the client has not got, and never will.
    pub(crate) fn discarded(share: &Arc<str>, position: LogPosition) -> Self {
        Self { share: Arc::clone(share), position, exactly_once: false, outcome: MessageOutcome::Discarded }
    }
}

impl MemberSide {
    pub(crate) fn new(session_groups: u16) -> Self {
        Self {
            dispatchers: vec![None; usize::from(session_groups)],
            registering: BTreeSet::new(),
            lacked_partition: false,
            withdrawn: BTreeMap::new(),
            received: ReceivedAssignments::default(),
            shards: JoinedShards::default(),
            trials: ShardTrials::default(),
            recently_finished: RefCell::default(),
            closed: BTreeMap::new(),
        }
    }

    fn dispatcher_of(&self, env: &Environment, share: &str) -> Option<KnownDispatcher> {
        self.dispatchers[row(env.context.route.share_group(share))]
    }

    /// Whether a message was assigned by the dispatcher that is known now.
    pub(super) fn is_of_known_dispatcher(&self, assign: &Assign) -> bool {
        self.dispatchers[row(assign.group)].is_some_and(|known| assign.term == known.term)
    }

    /// Sends a departure to its dispatcher. If none is known, the next one asks for the members.
    pub(super) fn send_gone(&self, env: &mut Environment, gone: ShareMemberGone) {
        let Some(KnownDispatcher { node, term }) = self.dispatcher_of(env, &gone.share) else { return };
        send(env, node, ShareMessageKind::Gone(ShareMemberGone { term, ..gone }));
    }

    /// Whether an assigned message comes from the current dispatcher. An earlier one assigned it without the knowledge
    /// of the current one.
    pub(crate) fn accepts(&self, assign: &Assign) -> bool {
        self.dispatchers[row(assign.group)].is_none_or(|known| assign.term >= known.term)
    }

    /// Reports a member to all dispatchers of a shared subscription.
    pub(crate) fn register(&mut self, conns: &mut Connections, key: ConnectionKey, subscription: &Arc<str>) {
        self.shards.await_confirmations(key, subscription);
        for share in self.shards.names(key, subscription) {
            self.register_in_shard(conns, key, &share);
        }
    }

    /// The shards that a session has joined.
    fn shards_of(&self, key: ConnectionKey, session: &Session) -> impl Iterator<Item = Arc<str>> {
        shares_of(session).flat_map(move |subscription| self.shards.names(key, subscription))
    }

    /// The shards of a subscription that a session has joined, or of which it has messages.
    pub(super) fn shards_in_use(
        &self,
        key: ConnectionKey,
        session: &Session,
        subscription: &Arc<str>,
    ) -> BTreeSet<Arc<str>> {
        let of_messages =
            shares_of_messages(&session.outbound).filter(|share| subscription_of(share) == &**subscription);
        of_messages.cloned().chain(self.shards.names(key, subscription)).collect()
    }

    /// Reports a member and the messages that it holds to one dispatcher, if that is known.
    pub(super) fn register_in_shard(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        share: &Arc<str>,
    ) {
        self.report_member(conns, key, share, Vec::new());
    }

    fn report_member(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        share: &Arc<str>,
        finished: Vec<ShareHeld>,
    ) {
        let Some(shard) = self.shards.shard(key, share) else { return };
        let Some(KnownDispatcher { node, term }) = self.dispatcher_of(&conns.env, share) else { return };
        let owner = conns.env.owner(key);
        let Settings { share_window, share_window_max, .. } = *conns.env.settings;
        let needs_records = lacks_partition(&conns.env);
        let Some(session) = conns.session(key) else { return };
        let Some(subscription) = session.subscription(subscription_of(share)) else { return };
        // A client that may not read all messages takes none. It is reported all the same, and leaves at once: only so its
        // dispatcher learns which of the messages that are bound to its session it has never got.
        let is_denied = !session.client.may_subscribe(subscription);
        let of_client = |size: u16| if is_denied { 0 } else { u32::from(size) };
        let member = ShareMember {
            share: share.to_string(),
            client_id: session.client_id.to_string(),
            incarnation: session.incarnation,
            owner,
            options: u32::from(subscription.options.to_u8()),
            id: subscription.id.unwrap_or(0),
            capacity: shard.part_of(share_window.min(of_client(session.outbound.window.unshrunk_size()))),
            // An adaptive window of the session grows too, and that is not reported.
            capacity_max: shard.part_of(share_window_max.min(of_client(session.outbound.window.max()))),
            held: held_messages(&session.outbound, share),
            term,
            epoch: session.epoch,
            needs_records,
            is_clean: session.lifetime.expiry == 0,
            mount_bytes: session.client.mount_bytes(),
            packet_max: Some(session.client.packet_max),
            finished,
        };
        self.registering.insert((key, Arc::clone(share)));
        send(&mut conns.env, node, ShareMessageKind::Member(member));
        if is_denied {
            self.deny_in_shard(conns, key, share);
        }
    }

    /// Reports all members again when this node begins to lack a partition: they need their records from then on.
    pub(crate) fn check_local_partitions(&mut self, conns: &mut Connections) {
        let lacks = lacks_partition(&conns.env);
        if std::mem::replace(&mut self.lacked_partition, lacks) || !lacks {
            return;
        }
        let mut members: Vec<(ConnectionKey, Arc<str>)> = Vec::new();
        for (key, conn) in conns.members() {
            let Phase::Open(session) = &conn.phase else { continue };
            members.extend(self.shards_of(key, session).map(|share| (key, share)));
        }
        for (key, share) in members {
            self.register_in_shard(conns, key, &share);
        }
    }

    /// A dispatcher knows a member. Returns whether all dispatchers of the subscription do.
    pub(crate) fn registered(&mut self, key: ConnectionKey, share: &Arc<str>) -> bool {
        self.registering.remove(&(key, Arc::clone(share)));
        self.shards.confirm(key, share)
    }

    /// Nodes dispatch the shared subscriptions of session groups from now on, and ask for all members here. One walk over
    /// the connections serves all of them. Ends of QoS 2 messages that were not recorded are reported again.
    pub(crate) fn members_requested(&mut self, conns: &mut Connections, requests: &[(u64, MembersRequest)]) {
        let mut accepted = BTreeMap::new();
        for (node, request) in requests.iter().copied() {
            let (group, term) = (GroupId::new(request.group), request.term);
            let known = &mut self.dispatchers[row(group)];
            if known.is_none_or(|known| term >= known.term) {
                *known = Some(KnownDispatcher { node, term });
                accepted.insert(group, request);
            }
        }
        let route = conns.env.context.route;
        let is_of_group = |share: &Arc<str>| accepted.contains_key(&route.share_group(share));
        self.registering.retain(|(_, share)| !is_of_group(share));
        let mut members: Vec<(ConnectionKey, Arc<str>)> = Vec::new();
        let mut recording: Vec<(ConnectionKey, Finished)> = Vec::new();
        for (key, conn) in conns.members() {
            let Phase::Open(session) = &conn.phase else { continue };
            members.extend(self.shards_of(key, session).filter(is_of_group).map(|share| (key, share)));
            // A member reports its own with its other messages.
            let is_member = |share: &str| {
                session.place_of(subscription_of(share)).is_some() && self.shards.shard(key, share).is_some()
            };
            let left = unrecorded(session)
                .filter(|finished| is_of_group(&finished.share) && !is_member(&finished.share));
            recording.extend(left.map(|finished| (key, finished)));
        }
        let mut finished = self.recently_finished.get_mut().of(is_of_group);
        for member in members {
            self.report_member(conns, member.0, &member.1, finished.remove(&member).unwrap_or_default());
        }
        for (key, finished) in recording {
            if let Some(mut open) = conns.open_at(key.slot) {
                self.finished(&mut open, finished);
            }
        }
        conns.env.out.requests.extend(accepted.into_values().map(Request::MembersReported));
    }

    /// A connection leaves a shared subscription. Assigned messages that wait for room go back to the dispatcher.
    pub(crate) fn leave(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        subscription: &Arc<str>,
        departure: Departure,
    ) {
        let Some(session) = conns.session(key) else { return };
        for share in self.shards_in_use(key, session, subscription) {
            self.leave_shard(conns, key, &share, departure);
        }
        self.shards.remove(key, subscription);
    }

    fn leave_shard(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        share: &Arc<str>,
        departure: Departure,
    ) {
        self.registering.remove(&(key, Arc::clone(share)));
        let owner = conns.env.owner(key);
        let Some(session) = conns.session(key) else { return };
        let assigned = session.outbound.waiting().assigned.iter().filter(|assign| assign.share == *share);
        let at_most_once = assigned.clone().filter(|assign| is_at_most_once(assign)).count();
        let unsent = assigned.filter_map(|assign| unsent(&assign.body)).collect();
        session.outbound.waiting_mut().assigned.retain(|assign| assign.share != *share);
        let flights = session.outbound.flights().filter(|flight| flight.share.as_ref() == Some(share));
        let sent = flights.filter(|flight| flight.awaits_client()).map(held).collect();
        let is_other_shard =
            |other: &Arc<str>| other != share && subscription_of(other) == subscription_of(share);
        let holds_other_shard = session
            .outbound
            .flights()
            .any(|flight| flight.awaits_client() && flight.share.as_ref().is_some_and(is_other_shard));
        let client_id = session.client_id.to_string();
        conns
            .env
            .counters
            .dropped_some(Dropped::Disconnected, u32::try_from(at_most_once).unwrap_or(u32::MAX));
        let gone = ShareMemberGone {
            share: share.to_string(),
            client_id,
            owner,
            unsent,
            sent,
            holds_other_shard,
            departure: departure.into(),
            ..ShareMemberGone::default()
        };
        self.send_gone(&mut conns.env, gone);
    }

    /// A connection ends. It leaves its shared subscriptions, and those whose messages it has kept after an UNSUBSCRIBE.
    pub(crate) fn connection_closed(&mut self, conns: &mut Connections, key: ConnectionKey, close: Close) {
        self.received.remove(key);
        self.trials.remove_connection(key);
        if !conns.index.members.contains(&key.slot) {
            return;
        }
        self.withdrawn.remove(&key);
        let session = &*conns.open_session(key);
        let of_messages = shares_of_messages(&session.outbound).cloned();
        let shares: BTreeSet<Arc<str>> = self.shards_of(key, session).chain(of_messages).collect();
        self.shards.remove_connection(key);
        for share in &shares {
            if close.is_denial() {
                self.registering.remove(&(key, Arc::clone(share)));
                self.leave_denied(conns, key, share);
            } else {
                self.leave_shard(conns, key, share, close.departure());
            }
        }
    }

    /// A message has come for a connection that has ended. If that had unsubscribed, its dispatcher may not know of the end.
    pub(crate) fn reject(&self, env: &mut Environment, assign: &Assign) {
        if is_at_most_once(assign) {
            env.counters.dropped(Dropped::Disconnected);
        }
        // A departure that waits for its commit says more, and only the first one counts.
        if unsent(&assign.body).is_some() && !self.closed.contains_key(&assign.connection) {
            let gone = ShareMemberGone {
                share: assign.share.to_string(),
                owner: env.owner(assign.connection),
                ..ShareMemberGone::default()
            };
            self.send_gone(env, gone);
        }
    }

    /// Forgets the trials of a session that are over.
    #[inline]
    pub(crate) fn end_trials(&mut self, conns: &mut Connections, slot: u32) {
        if self.trials.connections().next().is_some()
            && let Some(open) = conns.open_at(slot)
        {
            self.trials.remove_ended(open.key, &open.session.outbound, open.env.now.monotonic);
        }
    }

    /// Takes the QoS 1 messages of its shared subscriptions out of a resumed session. Their dispatchers have taken them back, and
    /// decide who gets them when. MQTT 5.0, 4.8.2.
    pub(crate) fn withdraw_flights(&mut self, conns: &mut Connections, key: ConnectionKey) {
        let Some(OpenConnection { session, env, .. }) = conns.open_at(key.slot) else { return };
        let mut ids = Vec::new();
        // QoS 2 is sent again at once. With a key it must not pass earlier messages, so those stay too.
        let mut followed_by_qos2 = BTreeSet::new();
        for flight in session.outbound.flights().rev().filter(|flight| flight.step == Step::Published) {
            let Some(share) =
                flight.share.as_ref().filter(|share| session.place_of(subscription_of(share)).is_some())
            else {
                continue;
            };
            if flight.exactly_once {
                followed_by_qos2.insert(Arc::clone(share));
            } else if !followed_by_qos2.contains(share)
                || env.strategy_of(share, session.client.mount_bytes()) == SharedStrategy::RoundRobin
            {
                ids.push(flight.packet_id);
            }
        }
        if !ids.is_empty() {
            self.withdrawn
                .insert(key, ids.into_iter().filter_map(|id| session.outbound.withdraw(id)).collect());
        }
    }

    /// The Packet Identifier under which the last connection of a session got a message.
    pub(crate) fn withdrawn_id(
        &self,
        key: ConnectionKey,
        share: &Arc<str>,
        position: LogPosition,
    ) -> Option<u16> {
        let is = |flight: &&Flight| {
            LogPosition::new(flight.partition, flight.offset) == position
                && flight.share.as_ref() == Some(share)
        };
        self.withdrawn.get(&key)?.iter().find(is).map(|flight| flight.packet_id)
    }

    /// Removes a flight of [`MemberSide::withdraw_flights`].
    pub(crate) fn take_withdrawn(&mut self, key: ConnectionKey, packet_id: u16) -> Option<Flight> {
        let flights = self.withdrawn.get_mut(&key)?;
        let at = flights.iter().position(|flight| flight.packet_id == packet_id)?;
        Some(flights.swap_remove(at))
    }

    /// Tells the dispatcher that a session has finished a message.
    pub(crate) fn finished(&self, open: &mut OpenConnection<'_>, finished: Finished) {
        let Finished { share, position, exactly_once, outcome } = finished;
        if !exactly_once && !open.env.context.shared.is_single_node() {
            let now = open.env.now.monotonic;
            self.recently_finished.borrow_mut().push(now, open.key, Arc::clone(&share), position, outcome);
        }
        let Some(KnownDispatcher { node, term }) = self.dispatcher_of(open.env, &share) else { return };
        let client_id = &open.session.client_id;
        let env = &mut *open.env;
        let is_direct = node == env.context.node && !exactly_once && self.registering.is_empty();
        if outcome == MessageOutcome::Acknowledged && !exactly_once {
            let done = runs::Done { share: &share, client_id, term, position };
            return if is_direct { done.send_to_worker(env) } else { done.send_to_node(env, node) };
        }
        if is_direct {
            let client_id = Arc::clone(client_id);
            let worker = dispatcher(&share, env.context.workers as usize);
            let event =
                Event::ShareMessageDone { share, client_id, done: position.into(), notify: None, outcome };
            return env.out.peers[worker as usize].push(event);
        }
        // Reports of members go through the hub, and this message must not overtake them.
        let done = ShareMessageDone {
            share: share.to_string(),
            client_id: client_id.to_string(),
            partition: u32::from(position.partition),
            offset: position.offset,
            notify: exactly_once.then(|| env.owner(open.key)),
            outcome: outcome.into(),
            term,
        };
        send(env, node, ShareMessageKind::Done(done));
    }
}

/// The shared subscriptions of a session.
fn shares_of(session: &Session) -> impl Iterator<Item = &Arc<str>> {
    session.subscriptions.iter().flatten().filter(|one| one.is_shared()).map(|one| &one.filter)
}

/// The shard of each unfinished message of a shared subscription.
fn shares_of_messages(outbound: &Outbound) -> impl Iterator<Item = &Arc<str>> {
    let of_flights = outbound.flights().filter_map(|flight| flight.share.as_ref());
    of_flights.chain(outbound.waiting().assigned.iter().map(|assign| &assign.share))
}

/// Whether any partition is not local. The replicas of such a node learn late of commits that match none of its filters.
fn lacks_partition(env: &Environment) -> bool {
    env.context.route.open_partitions().any(|partition| !env.context.shared.is_local(partition.group()))
}

fn send(env: &mut Environment, node: u64, kind: ShareMessageKind) {
    env.out.requests.push(Request::ShareMessage { to: node, message: Box::new(kind) });
}

/// Finished QoS 2 messages of shared subscriptions whose end is not recorded.
fn unrecorded(session: &Session) -> impl Iterator<Item = Finished> {
    session.outbound.flights().filter_map(|flight| {
        let outcome = flight.unrecorded_outcome()?;
        let share = flight.share.as_ref()?;
        let position = LogPosition::new(flight.partition, flight.offset);
        Some(Finished { share: Arc::clone(share), position, exactly_once: true, outcome })
    })
}

/// Messages of a shared subscription that a session has not finished.
fn held_messages(outbound: &Outbound, share: &str) -> Vec<ShareHeld> {
    let flights = outbound.flights().filter(|flight| flight.share.as_deref() == Some(share));
    let assigned = outbound.waiting().assigned.iter().filter(|assign| *assign.share == *share);
    flights.map(held).chain(assigned.filter_map(|assign| unsent(&assign.body))).collect()
}

pub(super) fn held(flight: &Flight) -> ShareHeld {
    let outcome = flight.unrecorded_outcome();
    ShareHeld {
        partition: u32::from(flight.partition),
        offset: flight.offset,
        exactly_once: flight.exactly_once,
        recording: outcome.is_some(),
        outcome: outcome.map_or(0, u32::from),
        is_at_most_once: false,
    }
}

/// An assigned message of the log that waits for room.
pub(super) fn unsent(body: &AssignedMessage) -> Option<ShareHeld> {
    let AssignedMessage::Log { partition, offset, .. } = body else { return None };
    let partition = u32::from(partition.get());
    Some(ShareHeld { partition, offset: *offset, ..ShareHeld::default() })
}

/// Whether an assigned message is sent at QoS 0, so that its dispatcher does not keep it.
pub(super) fn is_at_most_once(assign: &Assign) -> bool {
    let AssignedMessage::Log { offset, entry, .. } = &assign.body else { return true };
    let options = u8::try_from(assign.options).ok().and_then(|bits| SubscribeOptions::from_u8(bits).ok());
    let is_published_at_qos0 = entry.as_ref().is_some_and(|entry| {
        let mut walk = records(&entry.payload);
        walk.skip_records(offset - entry.base.get());
        walk.next().is_some_and(|record| record.qos == Qos::AtMostOnce)
    });
    is_published_at_qos0 || options.is_some_and(|options| options.qos == Qos::AtMostOnce)
}

#[cfg(test)]
mod tests {
    use holdfast_codec::Version;
    use holdfast_node_session::Subscription;
    use holdfast_node_state::session::record::Positions;

    use super::*;

    const SHARE: &str = "$share/crew/a";

    #[test]
    fn the_end_of_a_message_does_not_overtake_the_report_of_a_member() {
        let mut conns = Connections::sample();
        let mut members = MemberSide::new(1);
        let key = conns.add_client("diver", Version::V5, 0);
        let share: Arc<str> = SHARE.into();
        let starts = Some(Positions::from_dense(&[0; 4]));
        let (filter, filter_at) = (Arc::clone(&share), SHARE.len() as u32 - 1);
        let subscription = Subscription {
            filter,
            filter_at,
            options: Default::default(),
            id: None,
            starts,
            replayed_from: None,
        };
        crate::worker::matching::subscriptions::LocalSubscriptions::default().add(
            &mut conns,
            key,
            subscription,
        );
        let group = conns.env.context.route.session_group(SHARE);
        members.members_requested(&mut conns, &[(1, MembersRequest { group: group.get(), term: 3 })]);
        let mut finish = |members: &mut MemberSide, offset| {
            conns.env.out.requests.clear();
            let position = LogPosition::new(0, offset);
            let finished = Finished::discarded(&share, position);
            members.finished(&mut conns.open_at(key.slot).unwrap(), finished);
            (conns.env.out.requests.len(), conns.env.out.peers[0].len())
        };
        assert_eq!(finish(&mut members, 7), (1, 0), "through the hub, behind the report");
        members.registered(key, &SHARE.into());
        assert_eq!(finish(&mut members, 8), (0, 1), "directly to the dispatcher");
    }
}
