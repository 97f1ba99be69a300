//! Delivery of messages to the sessions of this worker. A message is matched once, encoded once for each shape and
//! copied to each receiver. Sessions without room leave the tail and catch up later.

pub(crate) mod arrivals;
pub(crate) mod backlogs;
mod acknowledgements;
mod resend;
mod retained_replay;
mod log_replay;
mod assigned;
mod catch_up;
pub(crate) mod broadcasts;
mod session_reader;
mod shared_reads;
mod restore;
mod unconfirmed;
pub(crate) mod bridge_retained;
mod holds;
pub(crate) mod forbidden;
mod output;
mod direct;
mod sender;
mod stored;
pub(crate) mod taken_letters;
mod integration_queue;
mod qos0_queues;
mod copies;
mod large_outputs;
mod encoded;
pub(crate) mod event_backlog;
#[cfg(test)]
mod download_tests;
#[cfg(test)]
mod flood_tests;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_backlog::receiver::{Matches, Receiver, Target, receiver_of_record};
use holdfast_node_backlog::{LiveOrder, Merge, WAIT_MAX};
use holdfast_node_base::message::Awaits;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::record::Positions;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::{LogPosition, LogRecord, Message, Origin};

use super::connection::connections::Connections;
use super::matching::subscriptions::LocalSubscriptions;
use super::matching::watchers::Watchers;
use super::reports::client_events::count_drop;
use super::shared::{Dispatcher, MemberSide, ShareContext};
use encoded::EncodedMessage;
use event_backlog::{EventBacklog, QUEUEING_WORK};
use holds::Holds;
use large_outputs::LargeOutputs;
use qos0_queues::Qos0Queues;
use sender::{Blocked, SendClass, SendOptions, SessionSender};
use stored::Stored;

pub(crate) use assigned::assigned_read;
pub(crate) use catch_up::CatchUp;
pub(crate) use direct::take_direct_pubacks;
pub(crate) use holds::{check_holds, replays_changed};
pub(crate) use log_replay::{hold_newer_messages, log_page, may_replay, positions};
pub(crate) use resend::resends_read;
pub(crate) use restore::{begin_restore, can_restore_without, confirm_partitions, finish_restore};

/// Delivery to the sessions of one worker.
pub(crate) struct Delivery {
    pub(crate) subscriptions: LocalSubscriptions,
    pub(crate) tails: Tails,
    pub(crate) members: MemberSide,
    pub(crate) watchers: Watchers,
    pub(crate) unconfirmed: unconfirmed::UnconfirmedPartitions,
    queues: Qos0Queues,
    large: LargeOutputs,
    holds: Holds,
    forbidden: forbidden::ForbiddenSessions,
    pub(crate) broadcasts: broadcasts::Broadcasts,
    pub(crate) shared_reads: shared_reads::SharedReads,
    /// Offsets of the last barrier, in both forms.
    last_starts: (Arc<[u64]>, Positions),
    pub(crate) events: EventBacklog,
    pub(crate) order: LiveOrder,
    pub(crate) backlogs: backlogs::Backlogs,
    /// The record of an entry that is being delivered. The tail does not have the entry yet.
    arriving: Option<LogPosition>,
    /// Whether the worker has ever had the session of an integration.
    has_integrations: bool,
}

/// Result of offering a message to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offer {
    /// The message was sent, or is not for the session.
    Done,
    /// The session has no room and must read the message later.
    Full,
}

/// The receivers that get a message now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audience {
    All,
    /// Integrations and dispatchers, which get it as it arrives.
    AtArrival,
    /// The others, which get it when its turn has come.
    InTurn,
}

impl Delivery {
    pub(crate) fn new(env: &Environment) -> Self {
        let route = env.context.route;
        Self {
            subscriptions: LocalSubscriptions::new(env),
            tails: Tails::new(usize::from(route.partitions()), env.settings.tail_bytes_max),
            members: MemberSide::new(route.session_groups()),
            watchers: Watchers::default(),
            unconfirmed: Default::default(),
            queues: Qos0Queues::default(),
            large: LargeOutputs::default(),
            holds: Holds::default(),
            forbidden: Default::default(),
            broadcasts: Default::default(),
            shared_reads: Default::default(),
            last_starts: Default::default(),
            events: EventBacklog::default(),
            order: LiveOrder::default(),
            backlogs: Default::default(),
            arriving: None,
            has_integrations: false,
        }
    }

    /// Whether a message waits for its session, or a session for its messages.
    pub(crate) fn has_open_work(&self) -> bool {
        !self.queues.is_empty()
            || !self.large.is_empty()
            || !self.holds.is_empty()
            || !self.backlogs.is_empty()
            || !self.unconfirmed.is_empty()
            || self.shared_reads.has_waiting()
            || self.members.has_departures()
    }

    /// Borrows the session in a slot for sending.
    #[inline(always)]
    fn sender<'a>(&'a mut self, conns: &'a mut Connections, slot: u32) -> Option<SessionSender<'a>> {
        Some(SessionSender {
            open: conns.open_at(slot)?,
            large: &mut self.large,
            queues: &self.queues,
            members: &self.members,
        })
    }

    /// As [`Delivery::sender`], unless another connection has taken the slot.
    fn sender_of<'a>(
        &'a mut self,
        conns: &'a mut Connections,
        key: ConnectionKey,
    ) -> Option<SessionSender<'a>> {
        self.sender(conns, key.slot).filter(|sender| sender.open.key == key)
    }

    /// The offsets of a barrier as positions. Subscriptions with the same starts share them.
    pub(crate) fn start_positions(&mut self, starts: &Arc<[u64]>) -> Positions {
        if self.last_starts.0 != *starts {
            self.last_starts = (Arc::clone(starts), Positions::from_dense(starts));
        }
        self.last_starts.1.clone()
    }

    /// Delivers a message to the sessions here that match it, and to the shared subscriptions that this worker
    /// dispatches.
    pub(crate) fn deliver(
        &mut self,
        conns: &mut Connections,
        dispatcher: &mut Dispatcher,
        message: Message<'_>,
    ) {
        let matches = self.subscriptions.receivers(message.record.topic, conns);
        self.deliver_matched(conns, dispatcher, message, matches, Audience::All);
    }

    /// When a receiver gets a message that has to wait.
    #[inline]
    fn audience(
        &self,
        conns: &mut Connections,
        dispatcher: &Dispatcher,
        target: &Target,
        origin: Origin<'_>,
    ) -> Audience {
        match target {
            Target::Session(receiver) => self.audience_of_session(conns, receiver.slot),
            Target::Share(at) if !dispatcher.waits_for_turn(*at, origin) => Audience::AtArrival,
            Target::Share(_) | Target::Watcher(_) => Audience::InTurn,
        }
    }

    #[inline]
    fn audience_of_session(&self, conns: &mut Connections, slot: u32) -> Audience {
        let is_integration = self.has_integrations
            && conns.session_at(slot).is_some_and(|session| session.client.integration.is_some());
        if is_integration { Audience::AtArrival } else { Audience::InTurn }
    }

    #[inline]
    fn deliver_matched(
        &mut self,
        conns: &mut Connections,
        dispatcher: &mut Dispatcher,
        message: Message<'_>,
        Matches { receivers, broadcast, .. }: Matches,
        audience: Audience,
    ) {
        if !self.broadcasts.is_empty() {
            for slot in receivers.iter().filter_map(Target::slot) {
                broadcasts::deliver_pending(conns, self, slot);
            }
        }
        self.events.work += 1 + receivers.len();
        let mut encoded = EncodedMessage::new(message.record, message.expiry);
        for target in receivers.iter() {
            if audience != Audience::All
                && audience != self.audience(conns, dispatcher, target, message.origin)
            {
                continue;
            }
            match target {
                Target::Session(receiver) => self.deliver_to(conns, receiver, &mut encoded, message.origin),
                Target::Watcher(_) if message.record.is_copy() => {}
                Target::Watcher(at) => self.watchers.receive(conns.env.second(), *at, message),
                // The waiting record names the shared subscriptions that get it in turn.
                Target::Share(_) if audience == Audience::InTurn => {}
                Target::Share(at) => dispatcher.dispatch(
                    &mut ShareContext { env: &mut conns.env, tails: &self.tails, order: &mut self.order },
                    *at,
                    message,
                ),
            }
        }
        if let Some(slots) = broadcast.filter(|_| audience != Audience::AtArrival || self.has_integrations) {
            broadcasts::add_message(conns, self, message, slots, audience);
        }
    }

    /// Delivers a live message to one session.
    #[inline(always)]
    fn deliver_to(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: &mut EncodedMessage<'_>,
        origin: Origin<'_>,
    ) {
        let mut receiver = receiver;
        let without_no_local;
        if receiver.no_local
            && let Some(session) = conns.session_at(receiver.slot)
            && message.record().is_local_to(session.publisher)
        {
            // Only its other subscriptions decide QoS, RETAIN and identifiers.
            let Some(others) = receiver_of_record(session, receiver.slot, message.record(), None, false)
            else {
                return;
            };
            without_no_local = others;
            receiver = &without_no_local;
        }
        match origin {
            Origin::Qos0 { stamp } => self.deliver_qos0(conns, receiver, message, stamp),
            Origin::Log(from) => self.deliver_logged(conns, receiver, message, from),
        }
    }

    #[inline(always)]
    fn deliver_qos0(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: &mut EncodedMessage<'_>,
        stamp: u64,
    ) {
        let record = message.record();
        let now = conns.env.now;
        if conns.at(receiver.slot).is_some_and(|conn| conn.qos0_cutoff.excludes(stamp, now)) {
            return conns.env.counters.dropped(Dropped::Disconnected);
        }
        if self.unconfirmed.has_topic(receiver.slot, conns.env.context.route, record.topic) {
            return conns.env.counters.dropped(Dropped::NoLeader);
        }
        let may_follow_backlog = record.order.awaits() >= Awaits::Committed || self.backlogs.has_qos0();
        if may_follow_backlog && backlogs::hold_qos0(conns, self, receiver.slot, record, stamp) {
            return;
        }
        if direct::write_direct(conns, receiver, message) {
            return;
        }
        let is_cluster = !conns.env.context.shared.is_single_node();
        let Some(session) = conns.session_at(receiver.slot) else { return };
        // Until the barrier of a subscription has passed, the router may be a former leader.
        if is_cluster && session.matches_only_unstarted(record.topic) {
            return conns.env.counters.dropped(Dropped::Disconnected);
        }
        self.offer_qos0(conns, receiver, message, stamp);
    }

    #[inline]
    fn deliver_logged(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: &mut EncodedMessage<'_>,
        from: LogRecord<'_>,
    ) {
        let record = message.record();
        let follows_sealed = conns.env.context.route.has_sealed()
            && holds::follows_sealed(conns, receiver.slot, from.position.partition);
        let Some(session) = conns.session_at(receiver.slot) else { return };
        if session.outbound.is_lagging(from.position.partition) || !session.reads(record) {
            return;
        }
        // An earlier message of the same connection may lie in another partition.
        let needs_merge = record.order.is_numbered()
            && match backlogs::merge_of(session, receiver.slot) {
                Merge::Partitions => false,
                Merge::Topics | Merge::Connections => true,
                Merge::Session(_) => !session.outbound.waiting().lags.is_empty(),
            };
        let is_behind = needs_merge
            || follows_sealed
            || session.outbound.waiting().holds_qos0
            || session_reader::follows_unwritten(session, receiver, record);
        let offer = if is_behind || session.may_match_unstarted(record.topic) {
            Offer::Full
        } else if !session.is_held() {
            self.offer(conns, receiver, message, Origin::Log(from))
        } else if record.qos == Qos::AtMostOnce && self.queues.make_room(conns, receiver.slot) {
            // In the queue it stays before the plain QoS 0 that follows it.
            self.offer_qos0(conns, receiver, message, from.entry.stamp.get())
        } else {
            Offer::Full
        };
        if offer == Offer::Full {
            backlogs::start_lag(conns, self, receiver.slot, backlogs::LagStart::Record(from.position));
            if is_behind {
                conns.schedule_catch_up(receiver.slot);
            }
        }
    }

    /// Offers a message that is queued or dropped without room.
    fn offer_qos0(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: &mut EncodedMessage<'_>,
        stamp: u64,
    ) -> Offer {
        self.offer(conns, receiver, message, Origin::Qos0 { stamp })
    }

    /// Offers a message that is live, of a backlog or assigned. Without room, QoS 0 is queued or dropped.
    #[inline(always)]
    fn offer(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: &mut EncodedMessage<'_>,
        origin: Origin<'_>,
    ) -> Offer {
        let record = message.record();
        let Some(mut sender) = self.sender(conns, receiver.slot) else { return Offer::Done };
        let session = &mut *sender.open.session;
        let (class, stored) = match origin {
            Origin::Qos0 { .. } if session.is_held() || receiver.is_unstarted(session, record.topic) => {
                self.queues.push(conns, receiver, message, origin);
                return Offer::Done;
            }
            Origin::Qos0 { .. } => (SendClass::Lossy, None),
            Origin::Log(from) => {
                let is_lossless = receiver.qos.min(record.qos) > Qos::AtMostOnce
                    || session.client.feed().is_some()
                    || holds::has_waited(session, from.position);
                (if is_lossless { SendClass::Lossless } else { SendClass::Lossy }, Some(Stored::Log(from)))
            }
        };
        let options = SendOptions {
            class,
            qos_max: receiver.qos,
            retain: receiver.retain_as_published && record.retain,
            ids: &receiver.ids,
            share: receiver.share.as_ref(),
            stored,
            authorized: receiver.authorized,
        };
        let sent = if receiver.has_copies {
            sender.reborrow().send_copies(message, receiver, options)
        } else {
            sender.send(message, options)
        };
        match sent {
            Ok(_) => holds::drop_older_retained(sender.open.session, receiver, record, origin),
            Err(_) if class == SendClass::Lossless => return Offer::Full,
            Err(Blocked::RateLimit) => {
                count_drop(&mut sender.open.reborrow(), Dropped::Limited, record.topic)
            }
            Err(_) if waits_in_log(&sender, receiver, origin) => return Offer::Full,
            Err(_) => {
                self.events.work += QUEUEING_WORK;
                self.queues.push(conns, receiver, message, origin);
            }
        }
        Offer::Done
    }

    /// Removes readers of live messages that have gone; with `all` also the others.
    pub(crate) fn remove_watchers(&mut self, env: &Environment, all: bool) {
        self.watchers.remove(env, &mut self.subscriptions, all);
    }

    /// Takes a connection that ends out of the budgets of the node, and keeps a shrunk window for its next one.
    pub(crate) fn forget_output(&mut self, conns: &mut Connections, slot: u32) {
        self.queues.remove(conns, slot);
        self.holds.remove(slot);
        self.unconfirmed.remove(slot);
        self.backlogs.remove(slot);
        self.large.remove(slot);
        if let Some(open) = conns.open_at(slot).filter(|open| open.session.outbound.window.is_shrunk()) {
            open.env
                .context
                .shared
                .slow_readers
                .insert(open.session.publisher, open.session.outbound.window.size());
        }
    }

    /// Removes the subscriptions of a session whose connection ends.
    pub(crate) fn forget_subscriptions(&mut self, conns: &mut Connections, key: ConnectionKey) {
        if let Some(open) = conns.open_at(key.slot).filter(|open| open.session.lifetime.is_durable()) {
            let filters = open.session.plain_subscriptions().map(|subscription| &subscription.filter);
            open.env.context.shared.absent_filters.add(filters);
        }
        let session = conns.open_session(key);
        let subscriptions = std::mem::take(&mut session.subscriptions);
        let restoring = session.requests.restoring.take();
        for subscription in restoring.iter().flat_map(|restoring| &restoring.subscriptions) {
            self.subscriptions.withdraw(&conns.env, subscription);
        }
        for (at, subscription) in subscriptions.iter().enumerate() {
            let Some(subscription) = subscription else { continue };
            if !subscription.is_shared() {
                self.subscriptions.remove_plain(conns, key.slot, at, subscription);
            }
        }
        self.subscriptions.publish_flags(&conns.env);
    }
}

/// Whether a stored message that is sent at QoS 0 waits in the log for room, and not in the queue.
///
/// If the queue dropped it and the node failed before the next cursor, the session would get it after later messages. The wait
/// lasts as long as order is promised, so a reader that is always too slow still gets recent messages.
#[inline(always)]
fn waits_in_log(sender: &SessionSender<'_>, receiver: &Receiver, origin: Origin<'_>) -> bool {
    let has_cursor = origin.position().is_some() && receiver.share.is_none() && sender.open.session.durable();
    has_cursor && origin.stamp().abs_diff(sender.open.env.now.group) < WAIT_MAX
}
