//! Refused publishes of MQTT 3.x clients. Their protocol can refuse a message only by ending the connection [MQTT-3.3.5-2].

use holdfast_codec::{Publish, Qos, ReasonCode, Version};
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::refused_3x::Refused3x;
use holdfast_node_base::topic::bridge_state;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::dropped_messages::noted_topic;
use holdfast_node_context::close::Close;
use holdfast_node_ingress::Rejected;
use holdfast_node_session::Ack;

use super::publisher::{AckForm, Publisher};
use crate::worker::connection::connections::Connections;
use crate::worker::reports::{drop_samples, refusals};

/// The end of the reason for a disconnect.
const ALTERNATIVE: &str =
    "MQTT 3 cannot be told so; to drop such messages instead, set access.refused_3x = \"acknowledge\"";

/// Whether the client is disconnected for a PUBLISH whose message is stored nowhere.
pub(super) fn disconnects(conns: &mut Connections, key: ConnectionKey, publish: &Publish<'_>) -> bool {
    if Fault::AcknowledgeDenied.is_in(conns.env.settings.fault) {
        return false;
    }
    let setting = conns.env.settings.refused_3x;
    let session = conns.open_session(key);
    session.version < Version::V5
        && match setting {
            Refused3x::Auto => publish.qos > Qos::AtMostOnce && !session.client.acknowledges_refused_3x(),
            Refused3x::Acknowledge => false,
            Refused3x::Close => true,
        }
}

impl Publisher {
    /// Drops a message that has failed a check, and answers its PUBLISH or disconnects its client.
    pub(super) fn refuse_or_disconnect(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        topic: &str,
        rejected: &Rejected,
    ) -> Result<(), Close> {
        // A bridge of mosquitto publishes its state after each CONNACK, so it could never stay connected.
        let is_bridge_state = bridge_state::client_id(topic).is_some();
        let is_forbidden = *rejected == Rejected::Forbidden;
        let may_disconnect = !is_bridge_state && (is_forbidden || publish.qos > Qos::AtMostOnce);
        if !may_disconnect || !disconnects(conns, key, publish) {
            return self.refuse_publish(conns, key, publish);
        }
        let topic = noted_topic(topic);
        let reason = if is_forbidden {
            let client = &conns.open_session(key).client;
            let rule = client.publish_refusal(topic);
            ProviderReason::failure(
                "roles",
                client.publish_cause(topic),
                format!("it may not publish to {topic}: {rule}. {ALTERNATIVE}"),
            )
        } else {
            ProviderReason::failure(
                "limits",
                rejected.cause(topic),
                format!("on {topic}, {rejected}. {ALTERNATIVE}"),
            )
        };
        self.disconnect_3x(conns, key, topic, reason, ReasonCode::NotAuthorized)
    }

    /// Disconnects a client for a refused message, without acknowledging it.
    ///
    /// Its earlier messages are acknowledged first, and later ones are not read. Otherwise each reconnect would store them again.
    pub(super) fn disconnect_3x(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        topic: &str,
        reason: ProviderReason,
        code: ReasonCode,
    ) -> Result<(), Close> {
        conns.env.counters.publish_refused();
        refusals::report(conns, key, None, vec![reason]);
        drop_samples::note_refused_publish(conns, key, topic);
        conns.open_session(key).inbound.await_disconnect();
        // This acknowledgement is never sent. As a PUBREC it would end the state of a QoS 2 message whose first copy is stored.
        self.settle_at_once(conns, key, AckForm { ack: Ack::PubAck, packet_id: 0 }, code)
    }
}
