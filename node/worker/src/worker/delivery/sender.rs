//! The one way to send a message to a session: the check of room, the flight, the packet and the counters.
//!
//! A source of messages decides only what comes next, and what [`Blocked`] means: live QoS 0 is queued or dropped, a record of
//! the log starts a lag, and a replay waits. A rule of delivery belongs here. If it concerns QoS 0, `Session::is_direct` must be
//! false for the sessions that it applies to.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_codec::{AckKind, PacketId, Qos, ReasonCode, SubscribeOptions, encode_ack};
use holdfast_node_access::AuthorizedDelivery;
use holdfast_node_backlog::receiver::{Receiver, copies_of_record, receiver_of_record, receiver_of_retained};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::message_end::{MessageEnd, Obstacle, Recipient};
use holdfast_node_base::metrics::{Dropped, MessageResult};
use holdfast_node_base::routing::hash;
use holdfast_node_channel::MessageOutcome;
use holdfast_node_channel::dropped_deliveries::{DropCause, DroppedDelivery};
use holdfast_node_session::{AliasesOut, Flight, Step};
use holdfast_node_tail::origin::LogPosition;

use super::copies::copies_for;
use super::encoded::{ClientForm, EncodedMessage, PublishForm};
use super::integration_queue;
use super::large_outputs::{LargeOutputs, content_bytes, is_shared};
use super::qos0_queues::Qos0Queues;
use super::stored::{Stored, bytes_of};
use super::taken_letters::release_of;
use crate::worker::connection::conn::List;
use crate::worker::connection::open::{OpenConnection, Output};
use crate::worker::reports::client_events::count_drop;
use crate::worker::shared::{Finished, MemberSide};

/// One connected session, borrowed for sending.
pub(super) struct SessionSender<'a> {
    pub(super) open: OpenConnection<'a>,
    pub(super) large: &'a mut LargeOutputs,
    pub(super) queues: &'a Qos0Queues,
    pub(super) members: &'a MemberSide,
}

/// Why a message cannot be sent now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocked {
    /// The rate limit of the client, or the total of the cluster.
    RateLimit,
    /// The socket has still to take earlier messages.
    Output,
    /// Too many messages are unacknowledged, or no Packet Identifier is reserved.
    Window,
    /// The budget of the node for large messages.
    LargeBudget,
}

/// What has become of a message for which there was room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    /// It is written, or its flight has begun.
    Sent,
    /// The session can never take it.
    Discarded,
}

/// The kind of a message, as far as it decides which limits apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendClass {
    /// It waits at its source until the session has room.
    Lossless,
    /// QoS 0 that does not wait for a rate limit.
    Lossy,
    /// The first message of the session's QoS 0 queue. `is_charged`: the rate limits counted it when it was queued.
    Queued { is_charged: bool },
    /// A flight of an earlier connection. The limits admitted it then, and it must come first [MQTT-4.4.0-1].
    Resend,
    /// One of the copies of a message. The limits have admitted them together.
    Copy,
}

/// How one session gets a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendOptions<'a> {
    pub(super) class: SendClass,
    /// Largest QoS of the subscriptions.
    pub(super) qos_max: Qos,
    pub(super) retain: bool,
    /// Subscription Identifiers.
    pub(super) ids: &'a [u32],
    /// The shared subscription that has assigned the message.
    pub(super) share: Option<&'a Arc<str>>,
    /// `None`: the message is only in memory, so it is sent at QoS 0.
    pub(super) stored: Option<Stored<'a>>,
    pub(super) authorized: AuthorizedDelivery,
}

impl SendOptions<'_> {
    /// [`Flight::subscription_id`]. A plain message without an identifier needs none, which keeps the stored windows small.
    #[inline(always)]
    fn identifier_of_flight(&self) -> Option<u32> {
        let is_for_all_matching =
            self.class != SendClass::Copy && matches!(self.stored, Some(Stored::Log(_)));
        match self.ids {
            [] if !is_for_all_matching => Some(0),
            [id] => Some(*id),
            _ => None,
        }
    }
}

impl SessionSender<'_> {
    /// For a cold function. If that took this sender, the hot path would have to keep it in memory.
    #[inline(always)]
    pub(super) fn reborrow(&mut self) -> SessionSender<'_> {
        SessionSender {
            open: self.open.reborrow(),
            large: self.large,
            queues: self.queues,
            members: self.members,
        }
    }

    /// The only check of room. A session whose message can wait is woken when the obstacle has gone. `source` is the memory in
    /// which a stored message lies.
    #[inline(always)]
    pub(super) fn room(
        &mut self,
        class: SendClass,
        qos: Qos,
        message: &mut EncodedMessage<'_>,
        source: Option<&Bytes>,
    ) -> Result<(), Blocked> {
        self.room_of_client(class, qos)?;
        // Last, because a message that fails it begins to wait.
        if self.shares(message.record()) && !self.large.admit(&mut self.open.reborrow(), message, source) {
            return Err(Blocked::LargeBudget);
        }
        Ok(())
    }

    /// Whether this session would write a message from a shared payload.
    #[inline(always)]
    fn shares(&mut self, record: &Record<'_>) -> bool {
        is_shared(record, self.open.env) && self.open.session.client.feed().is_none()
    }

    /// The part of [`SessionSender::room`] that does not depend on the content of the message.
    #[inline(always)]
    pub(super) fn room_of_client(&mut self, class: SendClass, qos: Qos) -> Result<(), Blocked> {
        let open = &mut self.open;
        // Asked first, because a window adapts only if it knows that it was full.
        let has_window = match class {
            SendClass::Resend => open.session.outbound.has_room_for_resend(),
            _ => qos == Qos::AtMostOnce || open.session.outbound.has_room(),
        };
        if open.session.client.feed().is_some() {
            // An integration has no socket and no rate limit.
            return if has_window { Ok(()) } else { Err(Blocked::Window) };
        }
        let is_output_full = open.output.is_full(open.env);
        match class {
            SendClass::Lossless | SendClass::Lossy => {
                if !open.is_within_rate_limits() {
                    if class == SendClass::Lossless {
                        open.reborrow().wait_for_rate_limits();
                    }
                    return Err(Blocked::RateLimit);
                }
                let is_behind_queue =
                    open.listed.has(List::Queued) && self.queues.first_due(&open.reborrow()).is_some();
                if is_output_full || is_behind_queue {
                    return Err(Blocked::Output);
                }
            }
            SendClass::Queued { .. } if is_output_full => return Err(Blocked::Output),
            SendClass::Queued { is_charged: false } if !open.is_within_rate_limits() => {
                return Err(Blocked::RateLimit);
            }
            SendClass::Queued { .. } | SendClass::Resend | SendClass::Copy => {}
        }
        if has_window { Ok(()) } else { Err(Blocked::Window) }
    }

    /// A message that has waited since the group time `stamp`. `None`: it has expired [MQTT-3.3.2-5], which is counted.
    #[inline(always)]
    pub(super) fn unexpired<'m>(&mut self, record: &'m Record<'m>, stamp: u64) -> Option<EncodedMessage<'m>> {
        let Some(expiry) = self.open.env.expiry_left(record, stamp) else {
            count_drop(&mut self.open.reborrow(), Dropped::Expired, record.topic);
            if let Some(integration) = &self.open.session.client.integration {
                integration.assignment.status.count(MessageResult::Expired, 1);
            }
            return None;
        };
        Some(EncodedMessage::new(record, expiry))
    }

    /// Sends a message for the first time.
    #[inline(always)]
    pub(super) fn send(
        &mut self,
        message: &mut EncodedMessage<'_>,
        options: SendOptions<'_>,
    ) -> Result<SendOutcome, Blocked> {
        let SendOptions { class, qos_max, retain, ids, stored, authorized, .. } = options;
        let record = message.record();
        let qos = match &self.open.session.client.integration {
            Some(integration) if integration.feed.is_some() => {
                // A message that is not stored reaches an integration as a copy in the log.
                let Some(qos) = stored.and_then(|_| integration_queue::qos_of(integration, record)) else {
                    return Ok(SendOutcome::Discarded);
                };
                qos
            }
            _ if stored.is_none() => Qos::AtMostOnce,
            _ => qos_max.min(record.qos),
        };
        let source = stored.map(Stored::bytes);
        if class != SendClass::Copy {
            self.room(class, qos, message, source)?;
        }
        let mut form = PublishForm { qos, retain, dup: false, ids, packet_id: None, authorized };
        if let Some(stored) = stored
            && qos > Qos::AtMostOnce
        {
            let Some(packet_id) = self.start_flight(record, qos, stored, options) else {
                if self.shares(record) {
                    let open = self.open.reborrow();
                    let payload = self.large.payload(&open, message, source);
                    self.large.reserve(&open, payload);
                }
                return Ok(SendOutcome::Sent);
            };
            form.packet_id = Some(packet_id);
        }
        Ok(self.emit(message, form, class, source, || stored.map_or(0, Stored::stamp)))
    }

    /// As [`SessionSender::send`], with a copy for each Subscription Identifier of the receiver.
    ///
    /// All copies begin or none does, because a cursor cannot stand between them. Those beyond the window wait as unsent flights.
    #[cold]
    #[inline(never)]
    pub(super) fn send_copies(
        &mut self,
        message: &mut EncodedMessage<'_>,
        receiver: &Receiver,
        options: SendOptions<'_>,
    ) -> Result<SendOutcome, Blocked> {
        let record = message.record();
        let copies = copies_for(&self.open, receiver, record, options.stored.map(Stored::position));
        let qos = options.stored.map_or(Qos::AtMostOnce, |_| options.qos_max.min(record.qos));
        if qos > Qos::AtMostOnce {
            let outbound = &self.open.session.outbound;
            let would_overtake = copies[0].qos == Qos::AtMostOnce && outbound.has_unwritten_flight();
            if would_overtake || !outbound.has_identifiers_for(copies.len()) {
                return Err(Blocked::Window);
            }
        }
        self.room(options.class, qos, message, options.stored.map(Stored::bytes))?;
        for copy in &copies {
            let retain = copy.retain_as_published && record.retain;
            let class = SendClass::Copy;
            self.send(message, SendOptions { class, qos_max: copy.qos, retain, ids: &copy.ids, ..options })?;
        }
        Ok(SendOutcome::Sent)
    }

    /// Takes a message into flight. Returns its identifier if the PUBLISH may follow at once.
    #[inline(always)]
    fn start_flight(
        &mut self,
        record: &Record<'_>,
        qos: Qos,
        stored: Stored<'_>,
        options: SendOptions<'_>,
    ) -> Option<PacketId> {
        let is_durable = self.open.session.durable();
        let outbound = &mut self.open.session.outbound;
        let is_unsent = options.class == SendClass::Copy && !outbound.has_room();
        let packet_id = outbound.take_id();
        let exactly_once = qos == Qos::ExactlyOnce;
        // The next owner of the session must know the identifier of a QoS 2 message. QoS 1 stays behind it [MQTT-4.6.0-1].
        let awaits_commit = is_durable && !is_unsent && (exactly_once || outbound.last_flight_waits());
        let LogPosition { partition, offset } = stored.position();
        let number = outbound.push(Flight {
            packet_id: packet_id.get(),
            partition,
            exactly_once,
            offset,
            bytes: u32::try_from(record.topic.len() + content_bytes(record)).unwrap_or(u32::MAX),
            step: if awaits_commit { Step::Committing(outbound.commit.next()) } else { Step::Published },
            source: (awaits_commit || is_unsent).then(|| stored.to_source()),
            retained: matches!(stored, Stored::Retained(_)).then(|| record.topic.into()),
            share: options.share.cloned(),
            options: SubscribeOptions { retain_as_published: options.retain, ..SubscribeOptions::new(qos) }
                .to_u8(),
            replayed: matches!(stored, Stored::Replayed(_)),
            is_unsent,
            takes_letter: is_durable && record.dead_letter_source().is_some(),
            subscription_id: options.identifier_of_flight(),
        });
        outbound.commit.urgent |= awaits_commit;
        if is_unsent {
            outbound.waiting_mut().resend.push_back(number);
            self.open.schedule_catch_up();
        }
        self.open.window_changed();
        (!awaits_commit && !is_unsent).then_some(packet_id)
    }

    /// Sends a flight of the last connection again that its dispatcher has assigned anew [MQTT-4.4.0-1]. There is room for it.
    pub(super) fn resume_flight(&mut self, flight: Flight) {
        let packet_id = flight.packet_id;
        self.open.session.outbound.push(flight);
        self.open.window_changed();
        self.transmit(packet_id, SendClass::Resend);
    }

    /// The second half of [`SessionSender::send`], for a flight that has waited for its commit or is sent again.
    pub(super) fn transmit(&mut self, packet_id: u16, class: SendClass) {
        let session = &mut *self.open.session;
        let is_durable = session.durable();
        let Some(flight) = session.outbound.by_id(packet_id) else { return };
        let Some(source) = flight.source.take() else { return };
        flight.step = Step::Published;
        // [MQTT-3.3.1-1]
        let dup = class == SendClass::Resend && !std::mem::take(&mut flight.is_unsent);
        let Some(record) = source.record(flight.offset) else { return };
        flight.takes_letter = is_durable && record.dead_letter_source().is_some();
        let qos = flight.qos();
        let is_retained = flight.retained.is_some();
        let had_retain = is_retained
            || SubscribeOptions::from_u8(flight.options).is_ok_and(|options| options.retain_as_published);
        let kept_id = flight.subscription_id;
        let is_resumed = flight.is_resumed();
        let share = flight.share.clone();
        // Replayed and imported messages are older than the subscriptions that get them.
        let precedes_starts = flight.replayed || record.extension.is_queued();
        let position = (!precedes_starts).then_some(LogPosition::new(flight.partition, flight.offset));
        let Some(authorized) = session.client.authorize(record.topic) else {
            // The client has lost the permission since the flight began.
            return match share {
                Some(share) if !Fault::DiscardDenied.is_in(self.open.env.settings.fault) => {
                    self.end_denied_flight(packet_id, share, record.topic, dup)
                }
                _ => {
                    count_drop(&mut self.open, Dropped::NotAuthorized, record.topic);
                    if dup {
                        self.complete_without_message(packet_id, Obstacle::Permission)
                    } else {
                        self.discard_flight(packet_id, Obstacle::Permission)
                    }
                }
            };
        };
        let slot = self.open.key.slot;
        // What the flight does not know comes from today's subscriptions [MQTT-3.3.4-3].
        let receiver = match (share, kept_id) {
            (_, Some(_)) if !is_resumed => None,
            (Some(share), _) => {
                session.subscription(&share).map(|shared| Receiver::of(slot, shared, authorized))
            }
            (None, _) if is_retained => receiver_of_retained(session, slot, record.topic),
            (None, Some(id)) => copies_of_record(session, slot, &record, position)
                .into_iter()
                .find(|copy| copy.ids.first().copied().unwrap_or(0) == id),
            (None, None) => receiver_of_record(session, slot, &record, position, false),
        };
        let ids = match kept_id {
            Some(id) => (id > 0).then_some(id).into_iter().collect(),
            None => receiver.as_ref().map(|receiver| receiver.ids.clone()).unwrap_or_default(),
        };
        let as_published = record.extension.is_queued()
            || is_resumed && receiver.is_some_and(|receiver| receiver.retain_as_published);
        let retain = had_retain || as_published && record.retain;
        let message = if dup {
            // Its delivery has begun, so it is completed even with nothing left of its interval [MQTT-4.3.3-7].
            let expiry = self.open.env.expiry_left(&record, source.stamp()).unwrap_or(Some(0));
            Some(EncodedMessage::new(&record, expiry))
        } else {
            self.unexpired(&record, source.stamp())
        };
        let Some(mut message) = message else {
            self.note_dropped_flight(packet_id, DropCause::Expired);
            return self.discard_flight(packet_id, Obstacle::Expiry);
        };
        let form =
            PublishForm { qos, retain, dup, ids: &ids, packet_id: PacketId::new(packet_id), authorized };
        self.emit(&mut message, form, class, Some(bytes_of(&source)), || source.stamp());
    }

    /// Hands a message to the socket or the integration, and counts it. `stamp` gives the time at which it was stored.
    #[inline(always)]
    fn emit(
        &mut self,
        message: &mut EncodedMessage<'_>,
        form: PublishForm<'_>,
        class: SendClass,
        source: Option<&Bytes>,
        stamp: impl FnOnce() -> u64,
    ) -> SendOutcome {
        let open = &mut self.open;
        if let Some(packet_id) = form.packet_id
            && open.session.client.feed().is_some()
        {
            integration_queue::pass(
                open.session,
                open.env.context.route,
                packet_id.get(),
                message,
                stamp(),
                form.dup,
            );
            return SendOutcome::Sent;
        }
        if let Some(packet_id) = form.packet_id
            && !form.dup
            && open.session.lost_ids.release_next()
            && !Fault::RestoreKeepsIdentifiers.is_in(open.env.settings.fault)
        {
            self.reborrow().send_pubrel(packet_id.get(), ReasonCode::Success);
        }
        let open = &mut self.open;
        open.env.spare_buffers.lend(open.output.bytes);
        let before = open.output.bytes.len();
        let shared_bytes = if is_shared(message.record(), open.env) {
            write_shared(&mut open.reborrow(), self.large, message, form, source)
        } else {
            write_publish(open, message, |message, output, client| message.write(output.bytes, form, client))
                .then_some(0)
        };
        let Some(shared_bytes) = shared_bytes else {
            self.reborrow().discard_too_large(message.record().topic, form.packet_id);
            return SendOutcome::Discarded;
        };
        *open.output.delivered = open.output.delivered.wrapping_add(1);
        open.env.counters.message_out(form.qos, open.output.bytes.len() - before + shared_bytes);
        if !matches!(class, SendClass::Queued { is_charged: true }) {
            open.charge_rate_limits();
        }
        open.mark_output();
        SendOutcome::Sent
    }

    /// Treats a message that is larger than the client accepts as delivered [MQTT-3.1.2-25].
    #[cold]
    fn discard_too_large(&mut self, topic: &str, packet_id: Option<PacketId>) {
        count_drop(&mut self.open, Dropped::PacketTooLarge, topic);
        if let Some(packet_id) = packet_id {
            self.note_dropped_flight(packet_id.get(), DropCause::TooLarge);
            self.finish_flight(packet_id.get(), MessageOutcome::Refused(ReasonCode::PacketTooLarge.get()));
        }
    }

    /// Tells the trace that the session passes a message of the log without a successful delivery.
    #[cold]
    pub(super) fn note_dropped(&self, position: LogPosition, cause: DropCause) {
        let client = hash(self.open.session.client_id.as_bytes());
        let LogPosition { partition, offset } = position;
        let dropped = DroppedDelivery { client, partition, offset, time: self.open.env.now.group, cause };
        self.open.env.context.shared.dropped_deliveries.add(dropped);
    }

    /// The same for the message of a flight.
    #[cold]
    pub(super) fn note_dropped_flight(&mut self, packet_id: u16, cause: DropCause) {
        if let Some(&mut Flight { partition, offset, .. }) = self.open.session.outbound.by_id(packet_id) {
            self.note_dropped(LogPosition::new(partition, offset), cause);
        }
    }

    /// Ends a flight of a shared subscription whose message the client may not receive. The subscription still owes it to
    /// somebody. `was_sent`: an earlier connection may have delivered it.
    #[cold]
    fn end_denied_flight(&mut self, packet_id: u16, share: Arc<str>, topic: &str, was_sent: bool) {
        let is_member = self.open.session.may_read_share(&share);
        let commit = self.open.session.outbound.commit.next();
        let Some(flight) = self.open.session.outbound.by_id(packet_id) else { return };
        if flight.exactly_once && was_sent {
            // No other member may get it [MQTT-4.8.2-5].
            flight.step = Step::RecordingDenial;
            let position = LogPosition::new(flight.partition, flight.offset);
            count_drop(&mut self.open, Dropped::NotAuthorized, topic);
            let finished = Finished { share, position, exactly_once: true, outcome: MessageOutcome::DENIED };
            self.members.finished(&mut self.open, finished);
        } else if flight.exactly_once {
            flight.step = Step::Returning(commit);
            self.open.session.outbound.commit.urgent = true;
            self.open.window_changed();
        } else if is_member {
            // Only this topic is excluded, so the message would come back again and again.
            count_drop(&mut self.open, Dropped::NotAuthorized, topic);
            self.finish_flight(packet_id, MessageOutcome::DENIED);
        } else {
            self.members.give_back_flight(&mut self.open, packet_id);
        }
    }

    /// Ends a flight without an answer of the client.
    fn discard_flight(&mut self, packet_id: u16, obstacle: Obstacle) {
        let end = MessageEnd::of(obstacle, Recipient::Session);
        assert_ne!(end, MessageEnd::DeadLetter, "a session stores no dead letters");
        self.finish_flight(packet_id, MessageOutcome::Discarded);
    }

    /// A flight is finished, so there is room for another one.
    pub(super) fn finish_flight(&mut self, packet_id: u16, outcome: MessageOutcome) {
        let open = &mut self.open;
        let Some(flight) = open.session.outbound.finish(packet_id, open.env.now.monotonic) else { return };
        if outcome == MessageOutcome::Acknowledged {
            open.env.out.requests.extend(release_of(&flight, open.session));
        }
        if let Flight { share: Some(share), partition, offset, exactly_once, .. } = flight {
            let position = LogPosition::new(partition, offset);
            self.members.finished(open, Finished { share, position, exactly_once, outcome });
        }
        open.window_changed();
        open.schedule_catch_up();
    }

    /// Ends a flight whose message cannot be sent again. At QoS 2 the client may have received it, and waits for PUBREL before
    /// it accepts another message under this identifier.
    pub(super) fn complete_without_message(&mut self, packet_id: u16, obstacle: Obstacle) {
        match self.open.session.outbound.by_id(packet_id) {
            Some(flight) if flight.exactly_once && !flight.is_unsent => self.release_flight(packet_id),
            _ => self.discard_flight(packet_id, obstacle),
        }
    }

    /// Sends the PUBREL of a flight; for a durable session once that is committed.
    pub(super) fn release_flight(&mut self, packet_id: u16) {
        let is_durable = self.open.session.durable();
        let outbound = &mut self.open.session.outbound;
        let releasing =
            Step::Releasing { commit: outbound.commit.next(), order: outbound.commit.pubrecs.into() };
        let Some(flight) = outbound.stop_resend(packet_id) else { return };
        if is_durable {
            flight.step = releasing;
            outbound.commit.pubrecs = outbound.commit.pubrecs.saturating_add(1);
            outbound.commit.urgent = true;
            self.open.window_changed();
        } else {
            flight.step = Step::Released;
            self.send_pubrel(packet_id, ReasonCode::Success);
        }
    }

    pub(super) fn send_pubrel(&mut self, packet_id: u16, reason: ReasonCode) {
        let packet_id = PacketId::new(packet_id).expect("no flight or acknowledgement has identifier 0");
        let output = &mut *self.open.output.bytes;
        self.open.env.spare_buffers.lend(output);
        let before = output.len();
        encode_ack(output, self.open.session.version, AckKind::PubRel, packet_id, reason);
        self.open.env.counters.packet_out(output[before], output.len() - before);
        self.open.mark_output();
    }
}

/// Appends a PUBLISH whose payload is shared. Returns the bytes that are not in the buffer; `None`: it is larger than the client accepts.
#[cold]
fn write_shared(
    open: &mut OpenConnection<'_>,
    large: &mut LargeOutputs,
    message: &mut EncodedMessage<'_>,
    form: PublishForm<'_>,
    source: Option<&Bytes>,
) -> Option<usize> {
    if message.record().payload.len() > open.session.client.packet_max as usize {
        return None;
    }
    let payload = large.payload(open, message, source);
    let before = open.output.memory.shared_bytes();
    if !write_publish(open, message, |message, output, client| {
        message.write_shared(output, &payload, form, client)
    }) {
        return None;
    }
    large.began(open);
    Some(open.output.memory.shared_bytes() - before)
}

/// Appends a PUBLISH with the topic as this client knows it. Returns false if it is larger than the client accepts, as `write` does.
#[inline(always)]
fn write_publish(
    open: &mut OpenConnection<'_>,
    message: &mut EncodedMessage<'_>,
    write: impl Fn(&mut EncodedMessage<'_>, &mut Output<'_>, ClientForm<'_>) -> bool,
) -> bool {
    let session = &mut *open.session;
    let topic = message.record().topic;
    let unmounted = session.client.mount_point().and_then(|prefix| topic.strip_prefix(prefix));
    let client = ClientForm {
        version: session.version,
        topic: unmounted,
        alias: None,
        packet_max: session.client.packet_max,
    };
    if let Some(aliases) = session.aliases.outgoing()
        && write_with_alias(aliases, topic, client, |client| write(message, &mut open.output, client))
    {
        return true;
    }
    // The three bytes of an alias may be all that was too much.
    write(message, &mut open.output, client)
}

/// Appends a PUBLISH with a Topic Alias, if there is one for the topic and the packet fits. MQTT 5.0, 3.3.2.3.4.
#[inline]
fn write_with_alias(
    aliases: &mut AliasesOut,
    topic: &str,
    client: ClientForm<'_>,
    write: impl FnOnce(ClientForm<'_>) -> bool,
) -> bool {
    let topic = client.topic.unwrap_or(topic);
    let Some((alias, is_known)) = aliases.peek(topic) else { return false };
    let client = ClientForm { topic: Some(if is_known { "" } else { topic }), alias: Some(alias), ..client };
    let is_written = write(client);
    if is_written && !is_known {
        aliases.insert(topic, alias);
    }
    is_written
}
