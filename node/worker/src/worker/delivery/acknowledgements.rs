//! What moves a flight on: the acknowledgements of its client, and the commits that its packets wait for. MQTT 5.0, 4.3.

use holdfast_codec::{Ack, ReasonCode};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::dropped_deliveries::DropCause;
use holdfast_node_channel::{ConnectionKey, MessageOutcome};
use holdfast_node_context::close::Close;
use holdfast_node_session::{Flight, Step};
use holdfast_node_tail::origin::LogPosition;

use super::Delivery;
use super::sender::{SendClass, SessionSender};
use crate::worker::connection::connections::Connections;
use crate::worker::reports::client_events::count_drop;
use crate::worker::shared::Finished;

impl Delivery {
    pub(crate) fn puback(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        ack: &Ack<'_>,
    ) -> Result<(), Close> {
        let Some(mut sender) = self.sender_of(conns, key) else { return Ok(()) };
        let id = ack.packet_id.get();
        sender.open.session.outbound.acknowledged(
            id,
            sender.open.keep_alive.seconds(),
            sender.open.env.now.monotonic,
        );
        match sender.open.session.outbound.by_id(id) {
            Some(flight) if !flight.exactly_once && ack.reason.is_error() => {
                count_refusal(&mut sender, id, ack.reason);
                sender.finish_flight(id, MessageOutcome::Refused(ack.reason.get()));
            }
            Some(flight) if !flight.exactly_once => sender.finish_flight(id, MessageOutcome::Acknowledged),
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
        let Some(mut sender) = self.sender_of(conns, key) else { return Ok(()) };
        let id = ack.packet_id.get();
        sender.open.session.outbound.acknowledged(
            id,
            sender.open.keep_alive.seconds(),
            sender.open.env.now.monotonic,
        );
        match sender.open.session.outbound.by_id(id) {
            Some(flight) if !flight.exactly_once => return Err(Close::ByBroker(ReasonCode::ProtocolError)),
            Some(flight) if ack.reason.is_error() && flight.unrecorded_outcome().is_none() => {
                count_refusal(&mut sender, id, ack.reason);
                complete_qos2(&mut sender, id, Step::RecordingRefusal(ack.reason.get()));
            }
            Some(flight) => match flight.step {
                Step::Published => sender.release_flight(id),
                Step::Released => sender.send_pubrel(id, ReasonCode::Success),
                // The PUBREL follows, or is not needed.
                Step::Releasing { .. }
                | Step::RecordingDone
                | Step::RecordingRefusal(_)
                | Step::RecordingDenial
                | Step::Returning(_)
                | Step::Committing(_) => {}
            },
            None if !ack.reason.is_error() => sender.send_pubrel(id, ReasonCode::PacketIdentifierNotFound),
            None => {}
        }
        Ok(())
    }

    pub(crate) fn pubcomp(&mut self, conns: &mut Connections, key: ConnectionKey, ack: &Ack<'_>) {
        let Some(mut sender) = self.sender_of(conns, key) else { return };
        let id = ack.packet_id.get();
        if sender.open.session.outbound.by_id(id).is_some_and(|flight| flight.step == Step::Released) {
            complete_qos2(&mut sender, id, Step::RecordingDone);
        } else {
            sender.open.session.lost_ids.release_answered();
        }
    }

    /// The dispatcher has recorded the end of a QoS 2 message.
    pub(crate) fn share_done_recorded(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        position: LogPosition,
        share_hash: u64,
    ) {
        let now = conns.env.now.monotonic;
        let Some(session) = conns.session(key) else { return };
        let is_its_share = |share: &str| share_hash == hash(share.as_bytes());
        let is = |flight: &&Flight| {
            flight.unrecorded_outcome().is_some()
                && flight.share.as_deref().is_some_and(is_its_share)
                && LogPosition::new(flight.partition, flight.offset) == position
        };
        let recorded = session.outbound.flights().find(is).map(|flight| flight.packet_id);
        let Some(flight) = recorded.and_then(|packet_id| session.outbound.by_id(packet_id)) else { return };
        let packet_id = flight.packet_id;
        if flight.step == Step::RecordingDenial {
            // The rest of the exchange only frees the identifier at the client.
            flight.share = None;
            if let Some(mut sender) = self.sender_of(conns, key) {
                sender.release_flight(packet_id);
            }
        } else {
            session.outbound.finish(packet_id, now);
            conns.window_changed(key.slot);
            conns.schedule_catch_up(key.slot);
        }
    }

    /// A commit of a session's window is done: the packets that waited for it are sent.
    pub(crate) fn window_committed(&mut self, conns: &mut Connections, key: ConnectionKey, number: u64) {
        let Some(mut sender) = self.sender_of(conns, key) else { return };
        let outbound = &mut sender.open.session.outbound;
        if let Some(reserved) = outbound.commit.finish(number) {
            outbound.reserved = outbound.reserved.max(reserved);
        }
        // PUBLISHes leave in the order of the messages, PUBRELs in the order of the PUBRECs [MQTT-4.6.0-4].
        let place = |flight: &Flight| match flight.step {
            Step::Committing(commit) | Step::Returning(commit) if commit <= number => Some((0, 0)),
            Step::Releasing { commit, order } if commit <= number => Some((commit, order)),
            _ => None,
        };
        let mut ready: Vec<_> =
            outbound.flights().filter_map(|flight| Some((place(flight)?, flight.packet_id))).collect();
        ready.sort_by_key(|(place, _)| *place);
        let mut returned = Vec::new();
        for (_, packet_id) in ready {
            let Some(flight) = sender.open.session.outbound.by_id(packet_id) else { continue };
            if matches!(flight.step, Step::Committing(_)) {
                sender.transmit(packet_id, SendClass::Lossless);
            } else if matches!(flight.step, Step::Returning(_)) {
                returned.push(packet_id);
            } else {
                flight.step = Step::Released;
                sender.send_pubrel(packet_id, ReasonCode::Success);
            }
        }
        sender.open.schedule_catch_up();
        for packet_id in returned {
            self.members.return_committed(conns, key, packet_id);
        }
    }
}

/// The client has finished a QoS 2 message. The session forgets one of a shared subscription only when the dispatcher has
/// recorded that, or a later dispatcher would assign it again.
fn complete_qos2(sender: &mut SessionSender<'_>, packet_id: u16, step: Step) {
    let Some(flight) = sender.open.session.outbound.by_id(packet_id) else { return };
    let Some(share) = flight.share.clone() else {
        return sender.finish_flight(packet_id, MessageOutcome::Acknowledged);
    };
    flight.step = step;
    if let Some(outcome) = flight.unrecorded_outcome() {
        let position = LogPosition::new(flight.partition, flight.offset);
        sender.members.finished(&mut sender.open, Finished { share, position, exactly_once: true, outcome });
    }
}

/// The client has answered a PUBLISH with a Reason Code of 0x80 or above. It is not sent again [MQTT-4.4.0-2].
#[cold]
fn count_refusal(sender: &mut SessionSender<'_>, packet_id: u16, reason: ReasonCode) {
    if sender.open.session.outbound.by_id(packet_id).is_none() {
        return;
    }
    sender.note_dropped_flight(packet_id, DropCause::Refused(reason.get()));
    // A flight does not keep its topic.
    count_drop(&mut sender.open, Dropped::Refused, "");
}
