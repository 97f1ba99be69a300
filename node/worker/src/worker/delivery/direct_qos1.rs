//! Fast paths for QoS 1 to a client without limits, aliases or replays. They look up its session once, and do exactly what
//! the general paths would do.

use holdfast_codec::{PacketId, PacketKind, Qos, SubscribeOptions};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;

use super::encoded::{EncodedPublishes, PublishForm};
use super::large_outputs::{LARGE_BYTES, content_bytes};
use super::output::append_direct;
use crate::session::Flight;
use crate::worker::connection::conn::{List, Phase};
use crate::worker::connection::connections::Connections;
use crate::worker::matching::receiver::Receiver;
use crate::worker::reports::client_events::message_dropped;
use crate::worker::tail::origin::Message;

/// Fixed header of a PUBACK without reason and properties, in all versions. MQTT 5.0, 3.4.2.1.
const PUBACK_HEADER: [u8; 2] = [0x40, 2];

/// Sends a stored message. Returns false if it has to take the general path.
#[inline(always)]
pub(super) fn send_direct_qos1(
    conns: &mut Connections,
    encoded: &mut EncodedPublishes,
    receiver: &Receiver,
    message: Message<'_>,
) -> bool {
    let (Message { record, expiry, origin }, qos) = (message, Qos::AtLeastOnce);
    let is_plain = receiver.qos.min(record.qos) == qos
        && !(record.retain || receiver.no_local)
        && receiver.ids.is_empty()
        && receiver.share.is_none()
        && content_bytes(record) <= LARGE_BYTES;
    let (true, Some(authorized), Some(position)) = (is_plain, receiver.authorized, origin.position()) else {
        return false;
    };
    let Some((conn, client, env)) = conns.direct_receiver(receiver.slot) else { return false };
    let is_full = conn.is_output_full(env.settings.out_bytes_max);
    let Phase::Open(session) = &mut conn.phase else { return false };
    debug_assert!(session.is_direct(), "the connection follows each change of its session");
    if is_full || session.outbound.last_flight_waits() || !session.outbound.has_room() {
        return false;
    }
    let packet_id = session.outbound.take_id();
    session.outbound.push(Flight::published(packet_id, position.into(), record, SubscribeOptions::new(qos)));
    let is_noted = !session.durable() || session.outbound.is_change_noted();
    let form = PublishForm {
        qos,
        retain: false,
        dup: false,
        expiry,
        ids: &[],
        packet_id: Some(packet_id),
        authorized,
    };
    if !append_direct((conn, client, env), encoded, record, form) {
        drop_too_large(conns, receiver.slot, packet_id, record.topic);
    } else if !(is_noted && conn.listed.has(List::Output)) {
        conns.window_changed(receiver.slot);
        conns.mark_output(receiver.slot);
    }
    true
}

/// Treats a message that is larger than the client accepts as delivered [MQTT-3.1.2-25].
#[cold]
fn drop_too_large(conns: &mut Connections, slot: u32, packet_id: PacketId, topic: &str) {
    let (key, now) = (conns.key_at(slot), conns.env.now.monotonic);
    conns.open_session(key).outbound.finish(packet_id.get(), now);
    conns.window_changed(slot);
    conns.schedule_catch_up(slot);
    message_dropped(conns, slot, Dropped::PacketTooLarge, topic);
}

/// Handles the PUBACKs at the front of `bytes`, up to the first one that needs the general path. Returns their length.
pub(crate) fn take_direct_pubacks(conns: &mut Connections, key: ConnectionKey, bytes: &[u8]) -> usize {
    let Some((conn, _, env)) = conns.direct_receiver(key.slot) else { return 0 };
    let Some(session) = conn.session() else { return 0 };
    let mut used = 0;
    for packet @ [first, length, id @ ..] in bytes.as_chunks::<4>().0 {
        let id = u16::from_be_bytes(*id);
        if [*first, *length] != PUBACK_HEADER || !session.outbound.finish_plain(id, env.now.monotonic) {
            break;
        }
        env.counters.packet_in(PacketKind::PubAck, packet.len());
        used += packet.len();
    }
    if used > 0 {
        conns.window_changed(key.slot);
        conns.schedule_catch_up(key.slot);
    }
    used
}

#[cfg(test)]
mod tests {
    use holdfast_codec::Version;
    use holdfast_node_base::message::Record;

    use super::*;

    #[test]
    fn a_run_of_pubacks_ends_before_all_that_needs_a_closer_look() {
        // That of QoS 2, a repeated one, identifier 0, one with a reason, a part, and a PUBREC.
        let others: [&[u8]; 6] = [
            &[0x40, 2, 0, 3],
            &[0x40, 2, 0, 1],
            &[0x40, 2, 0, 0],
            &[0x40, 3, 0, 4, 16],
            &[0x40, 2, 0],
            &[0x50, 2, 0, 4],
        ];
        for other in others {
            let mut conns = Connections::sample();
            let key = conns.add_client("reader", Version::V5, 0);
            conns.find_direct(key);
            for id in [65_535, 1, 2, 3, 4] {
                let options =
                    SubscribeOptions::new(if id == 3 { Qos::ExactlyOnce } else { Qos::AtLeastOnce });
                let (id, record) = (PacketId::new(id).unwrap(), Record::sample("t", b""));
                conns.open_session(key).outbound.push(Flight::published(id, (0, 0), &record, options));
            }
            assert_eq!(
                take_direct_pubacks(&mut conns, key, &[&[0x40, 2, 0, 2, 0x40, 2, 0, 1], other].concat()),
                8
            );
            assert_eq!(
                Vec::from_iter(conns.open_session(key).outbound.flights().map(|flight| flight.packet_id)),
                [65_535, 3, 4]
            );
        }
    }
}
