//! Publishes that may end their connection.

use holdfast_codec::{Publish, Qos, ReasonCode, Version};
use holdfast_node_access::Action;
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_base::characters::{self, Verdict};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::topic::delayed::DelayFault;
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::ConnectionKey;

use crate::worker::connection::connections::Connections;
use crate::worker::context::close::Close;
use crate::worker::reports::{client_events, drop_samples, refusals};

/// What becomes of a message that passes all checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    Publish,
    /// See [`Verdict::DeleteSilently`].
    DeleteSilently,
    Delay {
        seconds: u32,
    },
}

impl Handling {
    /// From the result of [`check_characters`], and the delay that the topic asks for.
    #[inline]
    pub(crate) fn of(verdict: Verdict, delay: Option<Result<u32, DelayFault>>) -> Result<Self, DelayFault> {
        match (delay.transpose()?, verdict) {
            (None, Verdict::DeleteSilently) => Ok(Self::DeleteSilently),
            (None, _) => Ok(Self::Publish),
            (Some(_), Verdict::DeleteSilently) => Err(DelayFault::Characters),
            (Some(seconds), _) => Ok(Self::Delay { seconds }),
        }
    }
}

/// Counts a PUBLISH to a topic that the client has no right to.
///
/// # Errors
/// The reason to close the connection, if the settings say so.
#[cold]
pub(crate) fn report_forbidden(
    conns: &mut Connections,
    key: ConnectionKey,
    topic: &str,
) -> Result<(), Close> {
    let closes = conns.open_session(key).version < Version::V5 && conns.env.settings.close_refused_3x;
    conns.env.counters.dropped(Dropped::NotAuthorized);
    if let Some(mut open) = conns.open_at(key.slot) {
        drop_samples::note(&mut open, Dropped::NotAuthorized, topic, true);
    }
    client_events::authorization_failed(conns, key, "publish", topic);
    if closes {
        let reason =
            ProviderReason::failure("roles", "it has published to a forbidden topic (access.refused_3x)");
        refusals::report(conns, key, None, vec![reason]);
        return Err(Close::ByBroker(ReasonCode::NotAuthorized));
    }
    Ok(())
}

/// Whether a PUBLISH is dropped for a reserved topic, or for the size of its payload, which is counted.
#[inline]
pub(crate) fn is_unacceptable(
    conns: &mut Connections,
    key: ConnectionKey,
    topic: &str,
    publish: &Publish<'_>,
) -> bool {
    if publish.payload.len() > conns.env.settings.payload_bytes_max {
        client_events::message_dropped(conns, key.slot, Dropped::PacketTooLarge, topic);
        return true;
    }
    is_reserved(topic) && !may_write_state(conns, key, topic, publish)
}

/// Whether a reserved topic is the client's own state as a bridge, and the client has the permission for it.
#[cold]
fn may_write_state(conns: &mut Connections, key: ConnectionKey, topic: &str, publish: &Publish<'_>) -> bool {
    let Some(open) = conns.open_at(key.slot) else { return false };
    let client = &mut open.session.client;
    open.env.is_own_bridge_state(&open.session.client_id, topic)
        && client.mount_point().is_none()
        && client.may_publish(topic)
        && client.allows_flags(Action::Publish, topic, publish.qos, publish.retain)
}

/// Checks a PUBLISH against what the CONNACK has announced.
#[inline]
pub(crate) fn check_limits(
    conns: &mut Connections,
    key: ConnectionKey,
    topic: &str,
    publish: &Publish<'_>,
) -> Result<(), Close> {
    let settings = &conns.env.settings;
    if publish.retain && !settings.retained_available && !is_reserved(topic) {
        // [MQTT-3.2.2-14]
        return Err(Close::ByBroker(ReasonCode::RetainNotSupported));
    }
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

/// Checks the strings of a PUBLISH. `topic` is the resolved one, because a deletion may have given it a Topic Alias.
///
/// # Errors
/// The reason to close the connection, instead of [`Verdict::Refuse`].
#[inline]
pub(crate) fn check_characters(
    conns: &mut Connections,
    key: ConnectionKey,
    topic: &str,
    publish: &Publish<'_>,
) -> Result<Verdict, Close> {
    if conns.env.settings.allow_control_characters {
        return Ok(Verdict::Publish);
    }
    let is_deletion = publish.retain && publish.payload.is_empty();
    match characters::check_message(topic, &publish.properties.forward, is_deletion) {
        Verdict::Refuse => {
            Err(refusals::disallowed_character(conns, key, "the topic or a property of a message"))
        }
        verdict => Ok(verdict),
    }
}
