//! QoS 2 messages from clients: intents of durable sessions, publishes that are deferred behind them, and refusals.
//!
//! ```text
//! PUBLISH -> deferred -> intent committed -> partition -> PUBREC
//!                                        \-> refused: PUBREC 0x97, committed before any later publish is stored
//! ```

use std::hash::Hasher;
use std::sync::Arc;

use holdfast_codec::{Ack as AckPacket, AckKind, PacketId, Publish, Qos, ReasonCode, Version, encode_ack};
use holdfast_node_base::message::{EntryFlags, Extension, Record};
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::close::Close;
use holdfast_node_session::{Ack, DeferredPublish, Qos2Arrival, Session};
use holdfast_node_state::session::op::{Intents, Kind, Release};
use holdfast_node_state::session::record::Intent;
use siphasher::sip::SipHasher13;

use super::deferred_qos0;
use super::ended_publishers::release_if_settled;
use super::publisher::{AckForm, Publisher};
use super::qos0::Qos0Path;
use crate::worker::connection::connections::Connections;

/// Steps of a worker for each intent that a session keeps in its core: 32 intents, and one in a simulation with small steps.
const STEP_PER_CORE_INTENT: usize = 32;

/// Tells a repeated message from another one with its Packet Identifier, also after a reconnect to another node. The
/// key is secret, so nobody can choose a payload that is taken for another message.
fn content_hash(session: &Session, record: &Record<'_>) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(session.publisher, session.incarnation);
    hasher.write(record.topic.as_bytes());
    // No topic contains this byte.
    hasher.write_u8(0xff);
    hasher.write(record.payload);
    hasher.finish()
}

/// Whether a PUBLISH repeats a QoS 2 message that was accepted and is not released yet.
pub(super) fn is_repeat(session: &Session, record: &Record<'_>, publish: &Publish<'_>) -> bool {
    let Some(id) = publish.packet_id.filter(|_| publish.qos == Qos::ExactlyOnce) else { return false };
    session.inbound.is_counted(id.get())
        && session.inbound.known_hash(id.get()) == Some(content_hash(session, record))
}

impl Publisher {
    /// Handles a QoS 2 PUBLISH. A session that ends with its connection keeps the identifier in memory. A durable one
    /// commits it first, so that another owner recognizes a repeated message.
    pub(crate) fn publish_qos2(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        mut record: Record<'_>,
        publish: &Publish<'_>,
    ) -> Result<(), Close> {
        let Some(packet_id) = publish.packet_id else { return Ok(()) };
        record.slot = conns.env.context.route.topic_slot(record.topic);
        let partition = conns.env.context.route.partition_of_slot(record.slot);
        let session = conns.open_session(key);
        let known = session
            .inbound
            .known_hash(packet_id.get())
            .filter(|known| *known == Intent::unkeyed_hash(&record));
        let hash = known.unwrap_or_else(|| content_hash(session, &record));
        let form = AckForm { ack: Ack::PubRec, packet_id: packet_id.get() };
        match session.inbound.qos2_arrives(form.packet_id, hash, publish.dup) {
            Qos2Arrival::UnderWay | Qos2Arrival::Stored => {
                session.inbound.push_repeat(form.packet_id);
                return self.acknowledge(conns, key);
            }
            Qos2Arrival::Refused => {
                return self.settle_at_once(conns, key, form, ReasonCode::QuotaExceeded);
            }
            Qos2Arrival::Propose(_) if !session.durable() => self.publish_logged(conns, key, record, form),
            Qos2Arrival::Propose(token) => {
                record.token = Some(session.inbound.token(session.incarnation, token));
                let mut bytes = Vec::new();
                record.encode(&mut bytes);
                let intent = Intent {
                    packet_id: u32::from(form.packet_id),
                    hash,
                    token,
                    partition: Some(u32::from(partition.get())),
                    is_stored: false,
                };
                let deferred = DeferredPublish {
                    partition: Some(partition),
                    record: bytes,
                    flags: record.entry_flags().or(EntryFlags::TOKEN_ROWS),
                    ack: form.ack,
                    packet_id: form.packet_id,
                    intent: Some(intent),
                    number: None,
                };
                self.defer(conns, key, deferred);
            }
        }
        Ok(())
    }

    /// Defers a publish behind earlier ones of its session.
    pub(crate) fn defer(&mut self, conns: &mut Connections, key: ConnectionKey, deferred: DeferredPublish) {
        let inbound = &mut conns.open_session(key).inbound;
        self.budget.add(deferred.partition, deferred.record.len());
        // Later ones continue with the first, but a stored one ends the wait of the QoS 0 before it.
        let is_news = inbound
            .deferred()
            .publishes
            .back()
            .is_none_or(|last| last.partition.is_none() && deferred.partition.is_some());
        inbound.defer(deferred);
        if is_news && inbound.deferred().committing.is_none() && self.deferring.last() != Some(&key) {
            self.deferring.push(key);
        }
    }

    /// A publish is settled after the end of its connection. Returns whether its session is still kept.
    pub(crate) fn settle_ended(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        number: u64,
        is_refused: bool,
    ) -> bool {
        let Some(session) = conns.ended.get_mut(&key) else { return false };
        session.inbound.settle(number, ReasonCode::Success);
        if is_refused {
            self.budget.remove_deferred(session.inbound.keep_only_qos0());
        }
        if self.deferring.last() != Some(&key) {
            self.deferring.push(key);
        }
        true
    }

    /// End of turn: deferred publishes continue as far as they may, with one commit for all intents of a session.
    pub(crate) fn continue_deferred(&mut self, conns: &mut Connections, qos0: &mut Qos0Path<'_>) {
        if self.deferring.is_empty() {
            return;
        }
        let (route, shared) = (conns.env.context.route, Arc::clone(&conns.env.context.shared));
        while let Some(key) = self.deferring.pop() {
            let Some(session) = conns.publisher(key) else { continue };
            if session.inbound.deferred().committing.is_some() {
                continue;
            }
            if session.inbound.deferred().refusals.is_empty() && self.waits_for_refusals(conns, key) {
                continue;
            }
            let inbound = &conns.known_publisher(key).inbound;
            if inbound.deferred().refusals.is_empty()
                && qos0.router.waits_for_pause(route, key, inbound.deferred().publishes.front())
            {
                continue;
            }
            let ready = if self.retained_qos0.has(key) {
                inbound.ready_deferred()
            } else {
                deferred_qos0::ready_count(inbound, &self.recent_retained, &shared)
            };
            let intents: Vec<Intent> = inbound
                .deferred()
                .publishes
                .iter()
                .take(ready)
                .filter_map(|deferred| deferred.intent)
                .collect();
            if intents.is_empty() && inbound.deferred().refusals.is_empty() {
                self.send_deferred(conns, qos0, key, ready);
                release_if_settled(self, conns, key);
            } else {
                commit_intents(conns, key, ready, intents);
            }
        }
    }

    /// Intents are committed: the publishes that they cover go to their partitions, in order.
    pub(crate) fn intents_committed(
        &mut self,
        conns: &mut Connections,
        qos0: &mut Qos0Path<'_>,
        key: ConnectionKey,
    ) {
        let Some(session) = conns.publisher(key) else { return };
        let count = session.inbound.deferred_mut().committing.take().unwrap_or_default();
        // They may have to wait for their partition. Their intents are not committed again then.
        session
            .inbound
            .deferred_mut()
            .publishes
            .iter_mut()
            .take(count)
            .for_each(|deferred| deferred.intent = None);
        if !session.inbound.deferred().refusals.is_empty() {
            // A message was refused meanwhile. That is committed before the deferred publishes are stored.
            return commit_intents(conns, key, count, Vec::new());
        }
        self.send_deferred(conns, qos0, key, count);
        self.deferring.push(key);
    }

    fn send_deferred(
        &mut self,
        conns: &mut Connections,
        qos0: &mut Qos0Path<'_>,
        key: ConnectionKey,
        count: usize,
    ) {
        let route = conns.env.context.route;
        for _ in 0..count {
            if self.waits_for_refusals(conns, key) {
                return;
            }
            let inbound = &mut conns.known_publisher(key).inbound;
            // A partition may have become full since the count. Its refused message has to be routed first.
            let follows_refused =
                inbound.deferred().publishes.front().is_some_and(|first| first.partition.is_none())
                    && self.retained_qos0.has(key);
            if follows_refused
                || qos0.router.waits_for_pause(route, key, inbound.deferred().publishes.front())
            {
                return;
            }
            let Some(deferred) = inbound.deferred_mut().publishes.pop_front() else { break };
            let mark = (inbound.logged_qos0 > 0).then_some(Extension::BEHIND_RETAINED);
            self.budget.remove(deferred.partition, deferred.record.len());
            if let Some(partition) = deferred.partition {
                self.send_deferred_record(conns, key, partition, &deferred);
            } else {
                let (record, _) = Record::decode(&deferred.record).expect("it was encoded here");
                let extension = mark.unwrap_or(record.extension);
                self.publish_qos0(conns, qos0, key, &Record { extension, ..record });
            }
        }
    }

    /// Records that a QoS 2 message was refused. The connection may end before the client learns of it, so no later
    /// publish of the client is stored before the refusal is committed.
    pub(crate) fn record_refusal(&mut self, conns: &mut Connections, key: ConnectionKey, packet_id: u16) {
        let session = conns.open_session(key);
        let packet_id = u32::from(packet_id);
        if session.version == Version::V5 {
            session.inbound.deferred_mut().refusals.push(packet_id);
            if session.inbound.deferred().committing.is_none() {
                self.deferring.push(key);
            }
            return;
        }
        // Before 5.0 the client learns of it by the end of its connection alone, and may send the message again.
        let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
        let release = Release { client_id, epoch, packet_ids: vec![packet_id] };
        conns.env.send_unanswered_op(group, Kind::Release(release));
    }
}

/// Commits intents, with the refusals before them. The first `ready` deferred publishes continue then.
fn commit_intents(conns: &mut Connections, key: ConnectionKey, ready: usize, intents: Vec<Intent>) {
    let session = conns.known_publisher(key);
    session.inbound.deferred_mut().committing = Some(ready);
    let refused = std::mem::take(&mut session.inbound.deferred_mut().refusals);
    let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
    let core_intents_max = conns.env.step.div_ceil(STEP_PER_CORE_INTENT) as u32;
    let op = Kind::Intents(Intents { client_id, epoch, intents, refused, core_intents_max });
    conns.env.send_session_op(key, Awaited::Intents, group, op);
}

/// Handles a PUBREL for a message that the client sent. A durable session commits it before the PUBCOMP.
pub(crate) fn pubrel(conns: &mut Connections, key: ConnectionKey, ack: &AckPacket<'_>) {
    let session = conns.open_session(key);
    let id = ack.packet_id.get();
    if session.inbound.is_releasing(id) {
        return session.inbound.repeat_release(id);
    }
    if !session.inbound.release(id) {
        return send_pubcomp(conns, key, id, ReasonCode::PacketIdentifierNotFound);
    }
    if !session.durable() {
        return finish_release(conns, key, id);
    }
    session.inbound.push_committing_release(id);
    // Only the last request may grow, so that the PUBREL passes no other operation.
    if let Some(Request::SessionOp { from, op, .. }) = conns.env.out.requests.last_mut()
        && from.connection == key
        && let Kind::Release(release) = &mut **op
    {
        release.packet_ids.push(u32::from(id));
        from.tag = Awaited::Release { count: release.packet_ids.len() }.tag();
        return;
    }
    let session = conns.open_session(key);
    let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
    let release = Release { client_id, epoch, packet_ids: vec![u32::from(id)] };
    conns.env.send_session_op(key, Awaited::Release { count: 1 }, group, Kind::Release(release));
}

/// The oldest `count` PUBRELs of a connection are committed. A session group answers in order.
pub(crate) fn pubrels_committed(conns: &mut Connections, key: ConnectionKey, count: usize) {
    for _ in 0..count {
        let next = conns.session(key).and_then(|session| session.inbound.pop_committing_release());
        let Some(packet_id) = next else { return };
        finish_release(conns, key, packet_id);
    }
}

/// A PUBREL is committed, or needs no commit: the identifier is forgotten, and PUBCOMP follows.
fn finish_release(conns: &mut Connections, key: ConnectionKey, packet_id: u16) {
    let Some(session) = conns.session(key) else { return };
    let was_paused = session.inbound.has_too_many_repeats();
    let repeats = session.inbound.take_repeated_releases(packet_id);
    session.inbound.released(packet_id);
    send_pubcomp(conns, key, packet_id, ReasonCode::Success);
    // Each PUBREL gets a PUBCOMP [MQTT-4.3.3-11], as if it had come after the commit.
    for _ in 0..repeats {
        send_pubcomp(conns, key, packet_id, ReasonCode::PacketIdentifierNotFound);
    }
    if was_paused {
        conns.resume_reading(key);
    }
}

/// Sends a PUBCOMP, behind the PUBRECs of repeats. Only a client of 5.0 is told the reason.
fn send_pubcomp(conns: &mut Connections, key: ConnectionKey, packet_id: u16, reason: ReasonCode) {
    let session = conns.open_session(key);
    let version = session.version;
    let reason = if version == Version::V5 { reason } else { ReasonCode::Success };
    if !session.inbound.hold_pubcomp(packet_id, reason) {
        let packet_id = PacketId::new(packet_id).expect("it came in a packet");
        conns.write(key, |out| encode_ack(out, version, AckKind::PubComp, packet_id, reason));
    }
}
