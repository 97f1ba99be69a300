//! A connection to the target of a bridge, up to its CONNACK. MQTT 5.0, 3.1 and 3.2.

use std::num::NonZero;

use holdfast_codec::{
    ConnAck, Connect, Limits, Packet, Property, Qos, RawProperties, ReasonCode, Side, Version, Will, decode,
};
use holdfast_node_base::characters::has_disallowed;
use holdfast_node_integration::bridge::mapping::{CLUSTER_PROPERTY, cluster_property};
use holdfast_node_integration::bridge::options::Notifications;
use holdfast_node_integration::bridge::settings::{BridgeAuth, BridgeSettings};
use holdfast_node_integration::connection::connector::StreamIo;
use holdfast_node_integration::connection::secret::SecretValue;
use holdfast_node_integration::connection::tls::connection_failure;
use holdfast_node_integration::failure::{Failure, FailureKind, Steps};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::local_state::DISCONNECTED;
use super::offer::Offer;
use crate::outbound::{Connector, Outbound};

/// Receive Maximum of a bridge. The session group stores each unfinished QoS 2 message.
const RECEIVE_MAXIMUM: u16 = 1_024;

/// Values of the CONNACK of a target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TargetLimits {
    /// Session Present.
    pub session_present: bool,
    /// The lower of Receive Maximum and `inflight_max`.
    pub inflight_max: usize,
    /// Maximum QoS.
    pub qos_max: Qos,
    /// Maximum Packet Size. Unit: bytes.
    pub packet_max: usize,
    /// Retain Available.
    pub retain_available: bool,
    /// Keep Alive in force, at least 1. Unit: seconds.
    pub keep_alive: u16,
}

impl TargetLimits {
    /// The highest QoS up to `wanted` that the target accepts [MQTT-3.2.2-11].
    pub(crate) fn limit_qos(&self, wanted: Qos) -> Qos {
        wanted.min(self.qos_max)
    }
}

/// The connector for the servers of a bridge.
pub(super) fn connector(settings: &BridgeSettings, outbound: &Outbound) -> Connector {
    let mut connector =
        outbound.through(settings.proxy.as_ref()).connector(settings.tls.clone(), settings.timeout);
    connector.protocol = settings.options.tls.clone();
    connector
}

/// An open connection to a target.
pub(crate) struct TargetConnection<'a> {
    settings: &'a BridgeSettings,
    /// The socket.
    pub stream: Box<dyn StreamIo>,
    /// Bytes that were read and not handled.
    pub input: Vec<u8>,
    /// Id of the target, if it is a cluster of Holdfast.
    pub(super) cluster: Option<String>,
    pub(super) offer: Offer,
}

impl<'a> TargetConnection<'a> {
    /// Connects, and sends no packet.
    ///
    /// # Errors
    /// The [`Failure`] of the step that failed.
    pub(crate) async fn open(
        settings: &'a BridgeSettings,
        connector: &Connector,
        steps: &mut Steps,
    ) -> Result<Self, Failure> {
        let stream = connector.connect(&settings.server, steps).await?.into_io();
        Ok(Self { settings, stream, input: Vec::new(), cluster: None, offer: Offer::new(settings) })
    }

    /// Sends CONNECT and waits for CONNACK. A test has a clean session under another client id, so that it does not take
    /// over the session of the bridge.
    ///
    /// # Errors
    /// A [`Failure`] if the password is missing, the connection fails, or the target refuses it.
    pub(crate) async fn login(
        &mut self,
        outbound: &Outbound,
        is_test: bool,
    ) -> Result<TargetLimits, Failure> {
        let settings = self.settings;
        let (user, password) = match &settings.auth {
            Some(BridgeAuth::Basic { user, password_file }) => {
                (Some(user.as_str()), password_file.as_ref().map(|name| outbound.secret(name)).transpose()?)
            }
            None => (None, None),
        };
        let password = password.as_ref().map(SecretValue::expose);
        if password.is_some_and(|password| password.len() > usize::from(u16::MAX)) {
            return Err(Failure::misconfigured("the password has more than 65535 bytes"));
        }
        let client_id = format!("{}{}", settings.client_id, if is_test { "-test" } else { "" });
        let mut question = Vec::new();
        let has_will = !is_test && settings.options.notifications == Notifications::Both;
        let will = Will {
            qos: self.offer.will_qos,
            retain: self.offer.will_retain,
            topic: &settings.options.notification_topic,
            payload: DISCONNECTED,
            delay: 0,
            message_expiry: None,
            forward: RawProperties::EMPTY,
        };
        let mut connect = Connect {
            bridge: !is_test && self.offer.bridge_bit,
            will: has_will.then_some(will),
            clean_start: is_test || settings.options.clean_start,
            keep_alive: settings.keep_alive,
            username: user,
            password,
            ..Connect::new(settings.version, &client_id)
        };
        if settings.version == Version::V5 && !is_test {
            connect.properties.session_expiry = Some(settings.session_expiry);
            connect.properties.receive_maximum = NonZero::new(RECEIVE_MAXIMUM);
            if !settings.incoming.is_empty() {
                Property::UserProperty(CLUSTER_PROPERTY, "?").encode(&mut question);
                connect.properties.user_properties = RawProperties::new(&question);
            }
        }
        let mut packet = Vec::new();
        connect.encode(&mut packet);
        self.send(&packet).await?;
        let answer = self.receive(|packet| match packet {
            Packet::ConnAck(connack) => Ok((
                accept(settings, connack)?,
                cluster_property(&connack.properties.user_properties)
                    .filter(|id| !has_disallowed(id))
                    .map(str::to_owned),
            )),
            other => Err(unexpected(other)),
        });
        let (limits, cluster) = answer.await?;
        self.cluster = cluster;
        Ok(limits)
    }

    /// Writes packets.
    ///
    /// # Errors
    /// A [`Failure`] if the connection fails.
    pub(crate) async fn send(&mut self, packets: &[u8]) -> Result<(), Failure> {
        let failed = |error| connection_failure(&self.settings.server, &error);
        self.stream.write_all(packets).await.map_err(failed)?;
        self.stream.flush().await.map_err(failed)
    }

    /// Passes the next packet to `handle`.
    ///
    /// # Errors
    /// The [`Failure`] of `handle`, or one of the connection.
    pub(crate) async fn receive<T>(
        &mut self,
        handle: impl FnOnce(&Packet<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let BridgeSettings { server, version, .. } = self.settings;
        let invalid = |violation| {
            Failure::misconfigured(format!("{server} does not respond in this `mqtt_version`: {violation}"))
        };
        loop {
            if let Some((packet, len)) =
                decode(&self.input, *version, Side::Client, &Limits::default()).map_err(invalid)?
            {
                let result = handle(&packet);
                drop(packet);
                self.input.drain(..len);
                return result;
            }
            check_read(self.settings, self.stream.read_buf(&mut self.input).await)?;
        }
    }
}

fn accept(settings: &BridgeSettings, connack: &ConnAck<'_>) -> Result<TargetLimits, Failure> {
    if connack.reason.is_error() {
        return Err(connection_ended("the target refuses the connection", connack.reason));
    }
    let properties = &connack.properties;
    let receive_maximum = properties.receive_maximum.map_or(u16::MAX, NonZero::get);
    // MQTT 3.1 does not say. To assume a session completes the exchanges of QoS 2 in any case.
    let assumes_session = settings.version == Version::V3 && !settings.options.clean_start;
    let packet_max = properties.maximum_packet_size.map_or(Limits::WIDEST.packet_bytes_max, NonZero::get);
    Ok(TargetLimits {
        session_present: connack.session_present || assumes_session,
        inflight_max: usize::from(receive_maximum.min(settings.inflight_max)),
        qos_max: properties.maximum_qos,
        packet_max: packet_max.min(settings.options.packet_bytes_max) as usize,
        retain_available: properties.retain_available && settings.options.sends_retain,
        // [MQTT-3.2.2-21]. With 0 the bridge still pings, to notice a dead connection.
        keep_alive: properties
            .server_keep_alive
            .filter(|seconds| *seconds > 0)
            .unwrap_or(settings.keep_alive),
    })
}

/// Checks the result of a read from a target.
///
/// # Errors
/// A [`Failure`] if the connection has ended.
pub fn check_read(settings: &BridgeSettings, read: std::io::Result<usize>) -> Result<(), Failure> {
    match read {
        Ok(0) => Err(Failure::unavailable(format!("{} has closed the connection", settings.server))),
        Ok(_) => Ok(()),
        Err(error) => Err(connection_failure(&settings.server, &error)),
    }
}

/// The failure for a DISCONNECT, or for a packet that the target must not send now.
pub(crate) fn unexpected(packet: &Packet<'_>) -> Failure {
    match packet {
        Packet::Disconnect(disconnect) => connection_ended("the target has disconnected", disconnect.reason),
        other => Failure::unavailable(format!("the target has sent an unexpected {:?}", other.kind())),
    }
}

fn connection_ended(text: &str, reason: ReasonCode) -> Failure {
    let kind = match reason {
        ReasonCode::UnsupportedProtocolVersion
        | ReasonCode::ClientIdentifierNotValid
        | ReasonCode::BadUserNameOrPassword
        | ReasonCode::NotAuthorized
        | ReasonCode::Banned
        | ReasonCode::BadAuthenticationMethod
        | ReasonCode::ServerMoved => FailureKind::Misconfigured,
        _ => FailureKind::Unavailable,
    };
    with_reason(kind, text, reason)
}

/// The failure for the Reason Code of a PUBACK or PUBREC. MQTT 5.0, 3.4.2.1.
pub(crate) fn message_refused(reason: ReasonCode) -> Failure {
    let kind = match reason {
        ReasonCode::NotAuthorized
        | ReasonCode::TopicNameInvalid
        | ReasonCode::PacketTooLarge
        | ReasonCode::PayloadFormatInvalid => FailureKind::Refused,
        ReasonCode::QuotaExceeded => FailureKind::Unavailable,
        _ => FailureKind::Unclear,
    };
    with_reason(kind, "the target refuses a message", reason)
}

/// A failure whose status is a Reason Code.
pub(crate) fn with_reason(kind: FailureKind, text: &str, reason: ReasonCode) -> Failure {
    Failure { status: Some(u16::from(reason.get())), ..Failure::new(kind, format!("{text}: {reason}")) }
}
