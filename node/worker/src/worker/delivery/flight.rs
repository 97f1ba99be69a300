//! Messages of QoS 1 and 2 in flight to a client, from the commit that their PUBLISH waits for to the last
//! acknowledgement. MQTT 5.0, 4.3.

use holdfast_codec::{Ack, AckKind, PacketId, Qos, ReasonCode, SubscribeOptions, encode_ack};
use holdfast_node_base::message::{Records, records};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;

use super::Delivery;
use super::encoded::PublishForm;
use super::integration_queue::{self, FeedRecord};
use crate::session::{Flight, Source, Step};
use crate::worker::connection::connections::Connections;
use crate::worker::context::close::Close;
use crate::worker::matching::receiver::receiver_in_slot;
use crate::worker::reports::client_events::message_dropped;
use crate::worker::shared::Finished;
use crate::worker::tail::origin::LogPosition;

impl Delivery {
    pub(crate) fn puback(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        ack: &Ack<'_>,
    ) -> Result<(), Close> {
        let id = ack.packet_id.get();
        match conns.open_session(key).outbound.by_id(id) {
            Some(flight) if !flight.exactly_once => self.finish_flight(conns, key, id),
            // The wrong kind of acknowledgement. MQTT 5.0, 4.3.2.
            Some(_) => return Err(Close::ByBroker(ReasonCode::ProtocolError)),
            // A second acknowledgement, or one of a message that this owner sent under another identifier.
            None => {}
        }
        Ok(())
    }

    pub(crate) fn pubrec(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        ack: &Ack<'_>,
    ) -> Result<(), Close> {
        let id = ack.packet_id.get();
        match conns.open_session(key).outbound.by_id(id) {
            Some(flight) if !flight.exactly_once => return Err(Close::ByBroker(ReasonCode::ProtocolError)),
            Some(flight) if ack.reason.is_error() && flight.share.is_some() => {
                self.record_share_done(conns, key, id);
            }
            Some(_) if ack.reason.is_error() => self.finish_flight(conns, key, id),
            Some(flight) => match flight.step {
                Step::Published => release_flight(conns, key, ack.packet_id),
                Step::Released => send_pubrel(conns, key, ack.packet_id, ReasonCode::Success),
                // The PUBREL follows, or is not needed.
                Step::Releasing { .. } | Step::RecordingDone | Step::Committing(_) => {}
            },
            None if !ack.reason.is_error() => {
                send_pubrel(conns, key, ack.packet_id, ReasonCode::PacketIdentifierNotFound);
            }
            None => {}
        }
        Ok(())
    }

    pub(crate) fn pubcomp(&mut self, conns: &mut Connections, key: ConnectionKey, ack: &Ack<'_>) {
        let id = ack.packet_id.get();
        let flight = conns.open_session(key).outbound.by_id(id).filter(|one| one.step == Step::Released);
        match flight {
            Some(flight) if flight.share.is_some() => self.record_share_done(conns, key, id),
            Some(_) => self.finish_flight(conns, key, id),
            None => {}
        }
    }

    /// The client has finished a QoS 2 message of a shared subscription. The session forgets it once the dispatcher has
    /// recorded that, or a later dispatcher would assign it again.
    fn record_share_done(&mut self, conns: &mut Connections, key: ConnectionKey, packet_id: u16) {
        let Some(flight) = conns.open_session(key).outbound.by_id(packet_id) else { return };
        let Some(share) = flight.share.clone().filter(|_| flight.step != Step::RecordingDone) else { return };
        flight.step = Step::RecordingDone;
        let position = LogPosition::new(flight.partition, flight.offset);
        self.members.finished(conns, key, Finished { share, position, exactly_once: true });
    }

    /// The dispatcher has recorded the end of a QoS 2 message.
    pub(crate) fn share_done_recorded(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        position: LogPosition,
    ) {
        let now = conns.env.now.monotonic;
        let Some(session) = conns.session(key) else { return };
        let is = |flight: &&Flight| {
            flight.step == Step::RecordingDone
                && flight.share.is_some()
                && LogPosition::new(flight.partition, flight.offset) == position
        };
        let recorded = session.outbound.flights().find(is).map(|flight| flight.packet_id);
        if let Some(packet_id) = recorded {
            session.outbound.finish(packet_id, now);
            conns.window_changed(key.slot);
            conns.schedule_catch_up(key.slot);
        }
    }

    /// A message is finished, so there is room for another one.
    pub(super) fn finish_flight(&mut self, conns: &mut Connections, key: ConnectionKey, packet_id: u16) {
        let now = conns.env.now.monotonic;
        let Some(flight) = conns.open_session(key).outbound.finish(packet_id, now) else { return };
        if let Flight { share: Some(share), partition, offset, exactly_once, .. } = flight {
            let position = LogPosition::new(partition, offset);
            self.members.finished(conns, key, Finished { share, position, exactly_once });
        }
        conns.window_changed(key.slot);
        conns.schedule_catch_up(key.slot);
    }

    /// Finishes a message that was sent and is no longer in the log, so that it cannot be sent again. At QoS 2 the
    /// client may have received it, and waits for PUBREL before it accepts another message under this identifier.
    pub(super) fn complete_without_message(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        packet_id: u16,
    ) {
        match conns.open_session(key).outbound.by_id(packet_id) {
            Some(flight) if flight.exactly_once && !flight.is_unsent => {
                release_flight(conns, key, PacketId::new(packet_id).expect("a flight has one"));
            }
            _ => self.finish_flight(conns, key, packet_id),
        }
    }

    /// A commit of a session's window is done: the packets that waited for it are sent.
    pub(crate) fn window_committed(&mut self, conns: &mut Connections, key: ConnectionKey, number: u64) {
        let Some(session) = conns.session(key) else { return };
        let outbound = &mut session.outbound;
        if let Some(reserved) = outbound.commit.finish(number) {
            outbound.reserved = outbound.reserved.max(reserved);
        }
        // PUBLISHes leave in the order of the messages, PUBRELs in the order of the PUBRECs [MQTT-4.6.0-4].
        let place = |flight: &Flight| match flight.step {
            Step::Committing(commit) if commit <= number => Some((0, 0)),
            Step::Releasing { commit, order } if commit <= number => Some((commit, order)),
            _ => None,
        };
        let mut ready: Vec<_> =
            outbound.flights().filter_map(|flight| Some((place(flight)?, flight.packet_id))).collect();
        ready.sort_by_key(|(place, _)| *place);
        for (_, packet_id) in ready {
            let Some(flight) = conns.open_session(key).outbound.by_id(packet_id) else { continue };
            if matches!(flight.step, Step::Committing(_)) {
                self.send_flight(conns, key, packet_id, false);
            } else {
                flight.step = Step::Released;
                let packet_id = PacketId::new(packet_id).expect("a flight has one");
                send_pubrel(conns, key, packet_id, ReasonCode::Success);
            }
        }
        conns.schedule_catch_up(key.slot);
    }

    /// Sends the PUBLISH of a flight that waited for its commit, or sends it again with DUP [MQTT-3.3.1-1].
    pub(super) fn send_flight(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        packet_id: u16,
        dup: bool,
    ) {
        let Some(flight) = conns.open_session(key).outbound.by_id(packet_id) else { return };
        let Some(source) = flight.source.take() else { return };
        flight.step = Step::Published;
        let dup = dup && !std::mem::take(&mut flight.is_unsent);
        let (exactly_once, retained) = (flight.exactly_once, flight.retained.is_some());
        let (position, offset) = (LogPosition::new(flight.partition, u64::MAX), flight.offset);
        let options = SubscribeOptions::from_u8(flight.options).ok();
        let (mut found, stamp) = match &source {
            Source::Entry(entry) => {
                let mut walk = records(&entry.payload);
                walk.skip_records(flight.offset - entry.base.get());
                (walk, entry.stamp.get())
            }
            Source::Retained(hit) => (Records::bare(&hit.record), hit.stamp),
        };
        let Some(record) = found.next() else { return };
        let Some(authorized) = conns.open_session(key).client.authorize(record.topic) else {
            // The client has lost the right to the topic since its delivery began.
            return if dup {
                self.complete_without_message(conns, key, packet_id);
            } else {
                self.finish_flight(conns, key, packet_id);
            };
        };
        let expiry = match conns.env.expiry_left(&record, stamp) {
            Some(expiry) => expiry,
            // Its delivery has begun, so it is completed [MQTT-4.3.3-7]. Nothing is left of its interval.
            None if dup => Some(0),
            None => {
                message_dropped(conns, key.slot, Dropped::Expired, record.topic);
                return self.finish_flight(conns, key, packet_id);
            }
        };
        let session = conns.open_session(key);
        if session.client.feed().is_some() {
            let position = LogPosition { offset, ..position };
            return integration_queue::pass(
                session,
                packet_id,
                FeedRecord { record: &record, position, stamp, expiry },
                dup,
            );
        }
        let receiver = receiver_in_slot(conns, key.slot, &record, position);
        let ids = receiver.as_ref().map_or_else(Default::default, |receiver| receiver.ids.clone());
        let as_published = match options {
            Some(options) if options.retain_as_published => true,
            _ => {
                record.extension.is_queued()
                    || dup && receiver.is_some_and(|receiver| receiver.retain_as_published)
            }
        };
        self.encoded.clear();
        let form = PublishForm {
            qos: if exactly_once { Qos::ExactlyOnce } else { Qos::AtLeastOnce },
            retain: retained || (as_published && record.retain),
            dup,
            expiry,
            ids: &ids,
            packet_id: PacketId::new(packet_id),
            authorized,
        };
        if !self.write_publish(conns, key.slot, &record, form) {
            self.finish_flight(conns, key, packet_id);
        }
    }
}

/// The client has received a QoS 2 message, or the message cannot be sent again. PUBREL follows; for a durable session
/// once that is committed.
fn release_flight(conns: &mut Connections, key: ConnectionKey, packet_id: PacketId) {
    let session = conns.open_session(key);
    let durable = session.durable();
    let (commit, order) = (session.outbound.commit.next(), session.outbound.commit.pubrecs);
    let Some(flight) = session.outbound.stop_resend(packet_id.get()) else { return };
    if durable {
        flight.step = Step::Releasing { commit, order };
        session.outbound.commit.pubrecs += 1;
        session.outbound.commit.urgent = true;
        conns.window_changed(key.slot);
    } else {
        flight.step = Step::Released;
        send_pubrel(conns, key, packet_id, ReasonCode::Success);
    }
}

pub(super) fn send_pubrel(
    conns: &mut Connections,
    key: ConnectionKey,
    packet_id: PacketId,
    reason: ReasonCode,
) {
    let version = conns.open_session(key).version;
    conns.write(key, |out| encode_ack(out, version, AckKind::PubRel, packet_id, reason));
}
