//! Delivery of messages to the sessions of this worker. A message is matched once, encoded once for each shape and
//! copied to each receiver. Sessions without room leave the tail and catch up later.

mod encoded;
pub(crate) mod arrivals;
pub(crate) mod backlogs;
mod flight;
mod resend;
mod retained_replay;
mod log_replay;
mod assigned;
mod catch_up;
pub(crate) mod broadcasts;
mod session_reader;
mod shared_reads;
mod restore;
mod integration_queue;
mod holds;
mod direct_qos1;
mod output;
mod qos0_queues;
mod large_outputs;

use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_node_base::message::Awaits;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_state::session::record::Positions;

use super::connection::conn::Phase;
use super::connection::connections::Connections;
use super::context::environment::Environment;
use super::matching::receiver::{Matches, Receiver};
use super::matching::subscriptions::LocalSubscriptions;
use super::matching::watchers::{self, Watchers};
use super::order::{LiveOrder, Merge};
use super::reports::client_events::message_dropped;
use super::shared::ShareContext;
use super::shared::{Dispatcher, MemberSide};
use super::tail::Tails;
use super::tail::origin::{LogPosition, LogRecord, Message, Origin};
use crate::session::{Flight, Source, Step};
use encoded::{EncodedPublishes, PublishForm};
use holds::Holds;
use large_outputs::{LargeOutputs, content_bytes};
use qos0_queues::Qos0Queues;

pub(crate) use assigned::assigned_read;
pub(crate) use catch_up::CatchUp;
pub(crate) use direct_qos1::take_direct_pubacks;
pub(crate) use holds::{check_holds, replays_changed};
pub(crate) use log_replay::{hold_newer_messages, log_page, positions};
pub(crate) use resend::resends_read;
pub(crate) use restore::{begin_restore, finish_restore};
pub(crate) use retained_replay::retained_page;

/// Delivery to the sessions of one worker.
pub(crate) struct Delivery {
    pub(crate) subscriptions: LocalSubscriptions,
    pub(crate) tails: Tails,
    pub(crate) members: MemberSide,
    pub(crate) watchers: Watchers,
    encoded: EncodedPublishes,
    queues: Qos0Queues,
    large: LargeOutputs,
    holds: Holds,
    pub(crate) broadcasts: broadcasts::Broadcasts,
    pub(crate) shared_reads: shared_reads::SharedReads,
    /// Offsets of the last barrier, in both forms.
    last_starts: (Arc<[u64]>, Positions),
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
            subscriptions: LocalSubscriptions::default(),
            tails: Tails::new(usize::from(route.partitions()), env.settings.tail_bytes_max),
            members: MemberSide::new(route.session_groups()),
            watchers: Watchers::default(),
            encoded: EncodedPublishes::default(),
            queues: Qos0Queues::default(),
            large: LargeOutputs::default(),
            holds: Holds::default(),
            broadcasts: Default::default(),
            shared_reads: Default::default(),
            last_starts: Default::default(),
            order: LiveOrder::default(),
            backlogs: Default::default(),
            arriving: None,
            has_integrations: false,
        }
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
        receiver: &Receiver,
        origin: Origin<'_>,
    ) -> Audience {
        if !receiver.shared {
            return self.audience_of_session(conns, receiver.slot);
        }
        let waits = receiver.slot >= watchers::FIRST
            || origin.position().is_none() && dispatcher.orders_connections(receiver.slot);
        if waits { Audience::InTurn } else { Audience::AtArrival }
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
            receivers
                .iter()
                .filter(|one| !one.shared)
                .for_each(|one| broadcasts::deliver_pending(conns, self, one.slot));
        }
        self.encoded.clear();
        for receiver in receivers.iter() {
            if audience != Audience::All
                && audience != self.audience(conns, dispatcher, receiver, message.origin)
            {
                continue;
            }
            if receiver.shared {
                match receiver.slot.checked_sub(watchers::FIRST) {
                    _ if message.record.is_copy() => {}
                    Some(at) => self.watchers.receive(conns.env.second(), at, message),
                    None => dispatcher.dispatch(
                        &mut ShareContext { env: &mut conns.env, tails: &self.tails, order: &mut self.order },
                        receiver.slot,
                        message,
                    ),
                }
                continue;
            }
            self.deliver_to(conns, receiver, message);
        }
        if let Some(slots) = broadcast.filter(|_| audience != Audience::AtArrival || self.has_integrations) {
            broadcasts::add_message(conns, self, message, slots, audience);
        }
    }

    /// Delivers a live message to one session.
    #[inline]
    fn deliver_to(&mut self, conns: &mut Connections, receiver: &Receiver, message: Message<'_>) {
        let (topic, now) = (message.record.topic, conns.env.now);
        if let Origin::Qos0 { stamp } = message.origin {
            if conns.at(receiver.slot).is_some_and(|conn| conn.qos0_cutoff.excludes(stamp, now)) {
                conns.env.counters.dropped(Dropped::Disconnected);
                return;
            }
            let may_wait = message.record.order.awaits() >= Awaits::Committed || self.backlogs.has_qos0();
            if may_wait && backlogs::hold_qos0(conns, self, receiver.slot, message)
                || self.write_direct(conns, receiver, message)
            {
                return;
            }
        }
        let is_cluster = !conns.env.context.shared.is_single_node();
        let Some(session) = conns.session_at(receiver.slot) else { return };
        let Origin::Log(LogRecord { position: LogPosition { partition, offset }, .. }) = message.origin
        else {
            // Until the barrier of a subscription has passed, the router may be a former leader.
            if is_cluster && session.matches_only_unstarted(topic) {
                conns.env.counters.dropped(Dropped::Disconnected);
            } else {
                self.offer(conns, receiver, message);
            }
            return;
        };
        if session.outbound.is_lagging(partition) || !session.reads(message.record) {
            return;
        }
        let is_behind = session.outbound.holds_qos0
            || message.record.order.is_numbered()
                && match backlogs::merge_of(session, receiver.slot) {
                    Merge::Partitions => false,
                    Merge::Connections => true,
                    Merge::Session(_) => !session.outbound.lags.is_empty(),
                };
        let is_behind = is_behind || session_reader::follows_unwritten(session, receiver, message.record);
        let offer = match session.is_held() {
            _ if is_behind || session.may_match_unstarted(topic) => Offer::Full,
            false => self.offer(conns, receiver, message),
            // In the queue it stays before the plain QoS 0 that follows it.
            true if message.record.qos == Qos::AtMostOnce && self.queues.make_room(conns, receiver.slot) => {
                self.offer(conns, receiver, Message { origin: Origin::Qos0 { stamp: now.wall }, ..message })
            }
            true => Offer::Full,
        };
        if offer == Offer::Full {
            backlogs::start_lag(
                conns,
                self,
                receiver.slot,
                backlogs::LagStart::Record(LogPosition { partition, offset }),
            );
            if is_behind {
                conns.schedule_catch_up(receiver.slot);
            }
        }
    }

    /// Offers a message to one session.
    #[inline(always)]
    fn offer(&mut self, conns: &mut Connections, receiver: &Receiver, message: Message<'_>) -> Offer {
        if direct_qos1::send_direct_qos1(conns, &mut self.encoded, receiver, message) {
            Offer::Done
        } else {
            self.check_and_send(conns, receiver, message)
        }
    }

    #[inline(never)]
    fn check_and_send(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: Message<'_>,
    ) -> Offer {
        let Message { record, origin, .. } = message;
        if receiver.authorized.is_none() {
            return Offer::Done;
        }
        let (out_bytes_max, now) = (conns.env.settings.out_bytes_max, conns.env.now.monotonic);
        let total_allows = conns.total_allows_message();
        let Some(conn) = conns.at(receiver.slot) else { return Offer::Done };
        let mut is_full = conn.is_output_full(out_bytes_max);
        let Phase::Open(session) = &mut conn.phase else { return Offer::Done };
        let (is_logged, is_held) = (matches!(origin, Origin::Log(_)), session.is_held());
        let overtakes = session.outbound.is_overtaken
            || record.retain && (!is_held || is_logged && receiver.share.is_some());
        let offset = if let Origin::Log(from) = origin { from.position.offset } else { u64::MAX };
        if receiver.no_local && session.publisher == record.publisher {
            return Offer::Done;
        }
        if session.client.feed().is_some() {
            if overtakes {
                session.outbound.replace_retained(record.topic, offset);
            }
            return integration_queue::offer(conns, receiver.slot, message);
        }
        let qos = receiver.qos.min(record.qos);
        let limited = (is_logged || !is_held) && (!total_allows || !session.client.may_send(now));
        let has_room = qos == Qos::AtMostOnce || session.outbound.has_room();
        if !is_logged {
            is_full |= is_held || receiver.share.is_none() && session.matches_only_unstarted(record.topic);
        } else if is_held {
            is_full = holds::is_blocked(self, conns, receiver.slot);
        }
        if !(limited || is_full || has_room) {
            return Offer::Full;
        }
        if limited || is_full || !self.large.admit(conns, receiver.slot, content_bytes(record)) {
            if qos > Qos::AtMostOnce
                || is_logged && is_held
                || holds::has_waited(conns, receiver.slot, origin)
            {
                conns.wait_for_messages(receiver.slot);
                return Offer::Full;
            } else if limited {
                message_dropped(conns, receiver.slot, Dropped::Limited, record.topic);
            } else {
                self.queue_qos0(conns, receiver, message);
            }
            return Offer::Done;
        }
        if overtakes && let Some(session) = conns.session_at(receiver.slot) {
            session.outbound.replace_retained(record.topic, offset);
        }
        self.send(conns, receiver, message, qos);
        Offer::Done
    }

    /// Sends a message to a session that has room for it.
    #[inline]
    fn send(&mut self, conns: &mut Connections, receiver: &Receiver, message: Message<'_>, qos: Qos) {
        let Message { record, expiry, origin } = message;
        let (Some(session), Some(authorized)) = (conns.session_at(receiver.slot), receiver.authorized) else {
            return;
        };
        let retain = receiver.retain_as_published && record.retain;
        let packet_id = (qos > Qos::AtMostOnce).then(|| session.outbound.take_id());
        if let (Some(packet_id), Origin::Log(from)) = (packet_id, origin) {
            let options = SubscribeOptions { retain_as_published: retain, ..SubscribeOptions::new(qos) };
            let flight = Flight {
                share: receiver.share.clone(),
                ..Flight::published(packet_id, from.position.into(), record, options)
            };
            if !start_flight(conns, receiver.slot, flight, || Source::Entry(Arc::clone(from.entry))) {
                return;
            }
        }
        let ids = &receiver.ids;
        let form = PublishForm { qos, retain, dup: false, expiry, ids, packet_id, authorized };
        if !self.write_publish(conns, receiver.slot, record, form)
            && let Some(packet_id) = packet_id
        {
            let key = conns.key_at(receiver.slot);
            self.finish_flight(conns, key, packet_id.get());
        }
    }

    /// Removes readers of live messages that have gone; with `all` also the others.
    pub(crate) fn remove_watchers(&mut self, env: &Environment, all: bool) {
        self.watchers.remove(env, &mut self.subscriptions, all);
    }

    /// Takes a connection that ends out of the budgets of the node.
    pub(crate) fn forget_output(&mut self, conns: &mut Connections, slot: u32) {
        self.queues.remove(conns, slot);
        self.holds.remove(slot);
        self.backlogs.remove(slot);
        self.large.remove(slot);
    }

    /// Removes the subscriptions of a session whose connection ends.
    pub(crate) fn forget_subscriptions(&mut self, conns: &mut Connections, key: ConnectionKey) {
        let session = conns.open_session(key);
        let subscriptions = std::mem::take(&mut session.subscriptions);
        let restoring = session.requests.restoring.take();
        for subscription in restoring.iter().flat_map(|restoring| &restoring.subscriptions) {
            self.subscriptions.withdraw(&conns.env, subscription);
        }
        for (at, subscription) in subscriptions.iter().enumerate() {
            let Some(subscription) = subscription else { continue };
            if subscription.is_shared() {
                self.members.leave(conns, key, &subscription.filter);
            } else {
                self.subscriptions.remove_plain(conns, key.slot, at, subscription);
            }
        }
        self.subscriptions.publish_flags(&conns.env);
    }
}

/// Takes a message of QoS 1 or 2 into flight. Returns whether its PUBLISH may be sent at once: that of QoS 2 to a
/// durable session waits until the flight is committed, and QoS 1 behind it. The message is read from `source` then.
fn start_flight(
    conns: &mut Connections,
    slot: u32,
    mut flight: Flight,
    source: impl FnOnce() -> Source,
) -> bool {
    let Some(session) = conns.session_at(slot) else { return false };
    let durable = session.durable();
    let waits = durable && (flight.exactly_once || session.outbound.last_flight_waits());
    if waits {
        flight.step = Step::Committing(session.outbound.commit.next());
        flight.source = Some(source());
        session.outbound.commit.urgent = true;
    }
    session.outbound.push(flight);
    if durable {
        conns.window_changed(slot);
    }
    !waits
}
