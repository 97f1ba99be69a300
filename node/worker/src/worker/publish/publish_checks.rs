//! The checks of a PUBLISH, and what their failures mean for its connection.

use holdfast_codec::{Ack, AckKind, PacketId, Publish, Qos, ReasonCode, Version};
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::{Dropped, Limited};
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;
use holdfast_node_ingress::{self as ingress, Checked, Entrance, Origin, Rejected};

use crate::worker::connection::connections::Connections;
use crate::worker::reports::{client_events, drop_samples, refusals};

/// Checks the message of a PUBLISH. Its topic is the resolved one.
#[inline(always)]
pub(crate) fn check<'a>(
    conns: &mut Connections,
    key: ConnectionKey,
    record: Record<'a>,
) -> Result<Checked<'a>, Rejected> {
    let is_own_state = is_reserved(record.topic) && is_own_state(conns, key, record.topic);
    let limits = conns.env.settings.message_limits();
    let permission = conns.open_session(key).client.permission();
    ingress::check(&limits, Origin { entrance: Entrance::Connection, permission, is_own_state }, record)
}

/// Whether a reserved topic is the client's own state as a bridge.
#[cold]
fn is_own_state(conns: &mut Connections, key: ConnectionKey, topic: &str) -> bool {
    let Some(open) = conns.open_at(key.slot) else { return false };
    open.env.is_own_bridge_state(&open.session.client_id, topic)
        && open.session.client.mount_point().is_none()
}

/// Fails with the reason to close the connection, if a message that is rejected is also a violation of the protocol.
pub(crate) fn check_violation(
    conns: &mut Connections,
    key: ConnectionKey,
    rejected: &Rejected,
) -> Result<(), Close> {
    match rejected {
        Rejected::Characters => {
            Err(refusals::disallowed_character(conns, key, "the topic or a property of a message"))
        }
        // [MQTT-3.2.2-14]
        Rejected::RetainUnavailable => Err(Close::ByBroker(ReasonCode::RetainNotSupported)),
        _ => Ok(()),
    }
}

/// The rate limit that refuses a PUBLISH.
#[inline]
pub(crate) fn exceeded_limit(
    conns: &mut Connections,
    key: ConnectionKey,
    publish: &Publish<'_>,
) -> Option<Limited> {
    let session = conns.open_session(key);
    // A QoS 2 message that is repeated may be stored already.
    session
        .client
        .refused_by()
        .filter(|_| !publish.packet_id.is_some_and(|id| session.inbound.is_counted(id.get())))
}

/// Counts a PUBLISH to a topic that the client has no right to.
#[cold]
pub(crate) fn report_forbidden(conns: &mut Connections, key: ConnectionKey, topic: &str) {
    conns.env.counters.dropped(Dropped::NotAuthorized);
    if let Some(mut open) = conns.open_at(key.slot) {
        drop_samples::note(&mut open, Dropped::NotAuthorized, topic, true);
    }
    client_events::authorization_failed(conns, key, "publish", topic);
}

/// Checks a PUBLISH against the Receive Maximum that the CONNACK has announced.
#[inline]
pub(crate) fn check_receive_maximum(
    conns: &mut Connections,
    key: ConnectionKey,
    publish: &Publish<'_>,
) -> Result<(), Close> {
    let settings = &conns.env.settings;
    // Otherwise a client that sends too much is read more slowly, like one of 3.1.1.
    if settings.receive_maximum_strict && publish.qos > Qos::AtMostOnce {
        let (receive_maximum, session) = (usize::from(settings.receive_maximum), conns.open_session(key));
        if !session.inbound.is_below(receive_maximum)
            && session.client.integration.is_none()
            && session.version == Version::V5
            && session.inbound.outstanding() >= receive_maximum
            && !publish.packet_id.is_some_and(|id| session.inbound.is_counted(id.get()))
        {
            return Err(Close::ByBroker(ReasonCode::ReceiveMaximumExceeded));
        }
    }
    Ok(())
}

/// Writes an acknowledgement that names its rule. `false`: none was kept, or the client has no room for it [MQTT-3.4.2-2].
#[cold]
pub(super) fn write_refusal(
    conns: &mut Connections,
    key: ConnectionKey,
    kind: AckKind,
    packet_id: PacketId,
    code: ReasonCode,
) -> bool {
    let Some(rule) = conns.open_session(key).inbound.take_rule_name(packet_id.get()) else { return false };
    let reason = format!("refused by topic rule {rule}");
    let ack = Ack { reason_string: Some(&reason), ..Ack::new(packet_id, code) };
    conns.write_fitting(key, |out| ack.encode(kind, Version::V5, out))
}
