//! Fast paths for a client without limits, aliases or replays. They leave all but the plainest case to the general paths.

use holdfast_codec::{PacketKind, Qos};
use holdfast_node_backlog::receiver::Receiver;
use holdfast_node_channel::ConnectionKey;

use super::encoded::{ClientForm, EncodedMessage, PublishForm};
use super::large_outputs::is_shared;
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;

/// Fixed header of a PUBACK without reason and properties, in all versions. MQTT 5.0, 3.4.2.1.
const PUBACK_HEADER: [u8; 2] = [0x40, 2];

/// Writes a live QoS 0 message without a look at the session. Returns false if it has to take the general path.
#[inline(always)]
pub(super) fn write_direct(
    conns: &mut Connections,
    receiver: &Receiver,
    message: &mut EncodedMessage<'_>,
) -> bool {
    let record = message.record();
    let Some((conn, client, env)) = conns.direct_receiver(receiver.slot) else { return false };
    let is_plain = receiver.ids.is_empty() && !is_shared(record, env);
    if !is_plain || conn.is_output_full(env) {
        return false;
    }
    let form = PublishForm {
        qos: Qos::AtMostOnce,
        retain: receiver.retain_as_published && record.retain,
        dup: false,
        ids: &[],
        packet_id: None,
        authorized: receiver.authorized,
    };
    let client =
        ClientForm { version: client.version, topic: None, alias: None, packet_max: client.packet_max };
    env.spare_buffers.lend(&mut conn.output);
    let before = conn.output.len();
    if !message.write(&mut conn.output, form, client) {
        return false;
    }
    env.counters.message_out(form.qos, conn.output.len() - before);
    conn.delivered = conn.delivered.wrapping_add(1);
    if !conn.listed.has(List::Output) {
        conns.mark_output(receiver.slot);
    }
    true
}

/// Handles the PUBACKs at the front of `bytes`, up to the first one that needs the general path. Returns their length.
pub(crate) fn take_direct_pubacks(conns: &mut Connections, key: ConnectionKey, bytes: &[u8]) -> usize {
    let Some((conn, _, env)) = conns.direct_receiver(key.slot) else { return 0 };
    let Some(session) = conn.session().filter(|session| session.outbound.ignores_rest_of_batch()) else {
        return 0;
    };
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
    use holdfast_node_state::session::record::{Flight, Window};

    use super::*;
    use holdfast_node_session::Outbound;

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
            let flight = |packet_id| Flight {
                packet_id,
                qos: if packet_id == 3 { 2 } else { 1 },
                ..Flight::default()
            };
            let window = Window { flights: [65_535, 1, 2, 3, 4].map(flight).into(), ..Window::default() };
            conns.open_session(key).outbound = Outbound::resume(10, &window);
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
