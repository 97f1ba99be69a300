//! Refused publishes. A client of MQTT 3.x cannot be told of a refusal [MQTT-3.3.5-2], and neither can the target of a bridge. Either
//! would send the message again after a disconnect, without end, so by default it is acknowledged and becomes a dead letter.

use holdfast_codec::{Publish, Qos, ReasonCode, Version, Violation};
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::message::{LetterNote, Record, low_epoch};
use holdfast_node_base::message_end::MessageEnd;
use holdfast_node_base::refused_3x::Refused3x;
use holdfast_node_base::topic::delayed::DelayFault;
use holdfast_node_base::topic::{bridge_state, dead_letter_source, is_reserved};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::delayed::DelayedSender;
use holdfast_node_channel::dropped_messages::noted_topic;
use holdfast_node_context::close::Close;
use holdfast_node_ingress::{Rejected, new_record};
use holdfast_node_integration::refusal_letter::{BRIDGE_REFUSAL_TOPIC, Refusal, RefusalLetter};
use holdfast_node_integration::topic_rules::Sender;
use holdfast_node_session::{Ack, Session};

use super::publish_checks::{check_receive_maximum, check_violation, exceeded_limit, report_forbidden};
use super::publisher::{AckForm, Publisher};
use super::qos2_inbound::is_repeat;
use crate::worker::connection::connections::Connections;
use crate::worker::reports::{client_events, drop_samples, refusals};

/// Bytes of a topic beyond the limits that its letter has, at most. With its escapes it still fits a property.
const TOPIC_BYTES_MAX: usize = 8_192;
/// The end of the reason for a disconnect.
const ALTERNATIVE: &str =
    "MQTT 3 cannot be told so; to drop such messages instead, set access.refused_3x = \"acknowledge\"";

/// What the sender of a refused PUBLISH gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The Reason Code, or at QoS 0 nothing.
    Told,
    /// A disconnect.
    Disconnected,
    /// An acknowledgement as for a published message.
    Acknowledged(MessageEnd),
}

/// Whether a Reason Code would not reach the sender of a message.
pub(super) fn cannot_be_told(session: &Session) -> bool {
    session.version < Version::V5 || session.client.integration.is_some()
}

/// The answer to a PUBLISH to `topic` that has failed a check.
pub(super) fn answer(
    conns: &mut Connections,
    key: ConnectionKey,
    publish: &Publish<'_>,
    topic: &str,
) -> Answer {
    let (setting, fault) = (conns.env.settings.refused_3x, conns.env.settings.fault);
    // Letters of letters could multiply in a ring of bridges.
    let may_keep = conns.env.context.shared.allows(Feature::LetterNotes)
        && dead_letter_source(topic).is_none()
        && !Fault::RefusalDisconnects.is_in(fault);
    let session = conns.open_session(key);
    let is_bridge = session.client.integration.is_some();
    let setting = match setting {
        _ if Fault::AcknowledgeDenied.is_in(fault) => Refused3x::Acknowledge,
        _ if is_bridge => Refused3x::Auto,
        Refused3x::Auto if session.client.acknowledges_refused_3x() => Refused3x::Acknowledge,
        setting => setting,
    };
    match MessageEnd::of_refusal(setting) {
        _ if !cannot_be_told(session) => Answer::Told,
        None => Answer::Disconnected,
        Some(_) if publish.qos == Qos::AtMostOnce => Answer::Told,
        Some(MessageEnd::DeadLetter) if !may_keep && is_bridge => Answer::Told,
        Some(MessageEnd::DeadLetter) if !may_keep => Answer::Disconnected,
        Some(end) => Answer::Acknowledged(end),
    }
}

/// The names of a client for the topic rules.
pub(super) fn sender_names(session: &Session) -> Sender<'_> {
    let client = &session.client;
    // The role of an integration takes its name for `${user}`, but a real user may have that name too.
    let user = client.user().filter(|_| client.integration.is_none());
    Sender { client_id: Some(&session.client_id), user, common_name: client.common_name() }
}

/// A client with the sources of its permissions, for a later check.
pub(super) fn stored_sender(conns: &mut Connections, key: ConnectionKey) -> DelayedSender {
    let address = conns.get(key).map(|conn| conn.peer.address().ip().to_string());
    let session = conns.open_session(key);
    let client = &session.client;
    let names = sender_names(session);
    DelayedSender {
        client_id: names.client_id.map(str::to_owned),
        user: names.user.map(str::to_owned),
        common_name: names.common_name.map(str::to_owned),
        address: address.filter(|_| client.integration.is_none()),
        permissions: client.permissions(&session.client_id),
        token_id: None,
    }
}

impl Publisher {
    /// Answers a PUBLISH whose message has failed a check.
    #[cold]
    pub(super) fn refuse_rejected(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        record: Record<'_>,
        delay: Option<Result<u32, DelayFault>>,
        rejected: &Rejected,
    ) -> Result<(), Close> {
        let topic = record.topic;
        if topic == BRIDGE_REFUSAL_TOPIC && conns.open_session(key).client.integration.is_some() {
            return self.refuse_for_bridge(conns, key, publish, record);
        }
        // MQTT 3 cannot announce that retained messages are off, so its client has broken no rule.
        let may_be_kept = *rejected == Rejected::RetainUnavailable
            && answer(conns, key, publish, topic) == Answer::Acknowledged(MessageEnd::DeadLetter);
        if !may_be_kept {
            check_violation(conns, key, rejected)?;
        }
        check_receive_maximum(conns, key, publish)?;
        if let Some(Err(fault)) = delay {
            return self.refuse_delay(conns, key, publish, record, fault);
        }
        if matches!(rejected, Rejected::PayloadTooLarge(_)) {
            client_events::message_dropped(conns, key.slot, rejected.dropped(), topic);
        } else if *rejected == Rejected::Forbidden && !is_reserved(topic) {
            if let Some(limit) = exceeded_limit(conns, key, publish) {
                return self.refuse_limited(conns, key, publish, limit);
            }
            report_forbidden(conns, key, topic);
        }
        self.refuse_message(conns, key, publish, record, delay.and_then(Result::ok), rejected)
    }

    /// The same when it is no violation, and the refusal is counted. `delay` is in seconds.
    fn refuse_message(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        message: Record<'_>,
        delay: Option<u32>,
        rejected: &Rejected,
    ) -> Result<(), Close> {
        // A bridge of mosquitto publishes its state after each CONNACK. That is no message of a device, and must not end it.
        let is_bridge_state = bridge_state::client_id(message.topic).is_some();
        let is_forbidden = *rejected == Rejected::Forbidden;
        let answer = answer(conns, key, publish, message.topic);
        if answer == Answer::Told || is_bridge_state || !is_forbidden && publish.qos == Qos::AtMostOnce {
            return self.refuse_publish(conns, key, publish);
        }
        let topic = noted_topic(message.topic);
        let client = &conns.open_session(key).client;
        let error = if is_forbidden {
            format!("it may not publish to {topic}: {}", client.publish_refusal(topic))
        } else {
            format!("on {topic}, {rejected}")
        };
        if let Answer::Acknowledged(end) = answer {
            let refusal = Refusal { message, delay, error: &error, is_whole: true };
            let is_oversized = matches!(rejected, Rejected::PayloadTooLarge(_));
            let refusal = if is_oversized { refusal.without_content() } else { refusal };
            return self.acknowledge_refused(conns, key, publish, refusal, end);
        }
        let (provider, cause) = if is_forbidden {
            ("roles", client.publish_cause(topic))
        } else {
            ("limits", rejected.cause(topic))
        };
        let reason = ProviderReason::failure(provider, cause, format!("{error}. {ALTERNATIVE}"));
        self.disconnect_3x(conns, key, topic, reason, ReasonCode::NotAuthorized)
    }

    /// Answers the PUBLISH with which a bridge passes on a message that it has refused itself.
    fn refuse_for_bridge(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        record: Record<'_>,
    ) -> Result<(), Close> {
        let kept = Refusal::with_that_of_bridge(record, |refusal| {
            let Answer::Acknowledged(end) = answer(conns, key, publish, refusal.message.topic) else {
                return None;
            };
            Some(self.acknowledge_refused(conns, key, publish, refusal, end))
        });
        kept.flatten().unwrap_or_else(|| self.refuse_publish(conns, key, publish))
    }

    /// Acknowledges a message that is not published. A dead letter is committed first.
    pub(super) fn acknowledge_refused(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        refusal: Refusal<'_>,
        end: MessageEnd,
    ) -> Result<(), Close> {
        if end != MessageEnd::DeadLetter {
            return self.refuse_publish(conns, key, publish);
        }
        if let Some(limit) = exceeded_limit(conns, key, publish) {
            return self.refuse_limited(conns, key, publish, limit);
        }
        let sender = stored_sender(conns, key);
        let integration = conns.open_session(key).client.integration.as_ref();
        let name = integration.map_or(sender.name(), |bridge| &bridge.assignment.name).to_owned();
        let Record { topic, properties, payload, .. } = refusal.message;
        let bytes = topic.len() + properties.len() + payload.len() + refusal.error.len();
        let (source, may_write) =
            conns.env.context.shared.dead_letters.admit_refused(&name, bytes, conns.env.date());
        if !may_write {
            // The limit of their room gives it up.
            return self.refuse_publish(conns, key, publish);
        }
        conns.env.counters.publish_refused();
        let stored = if refusal.is_whole { sender.to_bytes() } else { Vec::new() };
        // The letter takes the way of the message, so the acknowledgement follows its commit, and QoS 2 stores it once.
        let mut letter = RefusalLetter::new(source, refusal, conns.env.date());
        let record =
            letter.record(refusal.message, sender.names(), Some(LetterNote::Bounded { sender: &stored }));
        self.store(conns, key, record, publish)
    }

    /// Refuses a PUBLISH for now, because it would add to one of the largest backlogs on nearly full disks. `None`: it adds nothing.
    #[cold]
    pub(super) fn refuse_for_backlog(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        record: &Record<'_>,
        publish: &Publish<'_>,
    ) -> Option<Result<(), Close>> {
        let session = conns.open_session(key);
        // The repeat of a QoS 2 message may be stored already.
        if publish.qos == Qos::AtMostOnce || is_repeat(session, record, publish) {
            return None;
        }
        Some(if session.version == Version::V5 {
            self.refuse_with(conns, key, publish, ReasonCode::QuotaExceeded)
        } else {
            self.disconnect_unacknowledged(conns, key, ReasonCode::QuotaExceeded)
        })
    }

    /// Answers a PUBLISH of MQTT 3.x that only the limits of the node forbid. If it is too large, it comes without its payload.
    pub(crate) fn refuse_beyond_limits(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        violation: Violation,
    ) -> Result<(), Close> {
        let Answer::Acknowledged(end) = answer(conns, key, publish, publish.topic) else {
            return Err(violation.into());
        };
        let topic = &publish.topic[..publish.topic.floor_char_boundary(TOPIC_BYTES_MAX)];
        let is_oversized = matches!(violation, Violation::PacketTooLarge { .. })
            || publish.payload.len() > conns.env.settings.message_limits().payload_bytes_max;
        let session = conns.open_session(key);
        // A retry would know neither the mount point nor the delay.
        let is_whole =
            topic == publish.topic && session.client.mount_point().is_none() && !is_reserved(topic);
        let message = Record {
            qos: publish.qos,
            retain: publish.retain,
            publisher: session.publisher,
            epoch: low_epoch(session.epoch),
            ..new_record(topic, publish.payload)
        };
        let refusal = Refusal { message, delay: None, error: &violation.to_string(), is_whole };
        self.acknowledge_refused(
            conns,
            key,
            publish,
            if is_oversized { refusal.without_content() } else { refusal },
            end,
        )
    }

    /// Disconnects a client for a refused message, and reports that.
    pub(super) fn disconnect_3x(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        topic: &str,
        reason: ProviderReason,
        code: ReasonCode,
    ) -> Result<(), Close> {
        refusals::report(conns, key, None, vec![reason]);
        drop_samples::note_refused_publish(conns, key, topic);
        self.disconnect_unacknowledged(conns, key, code)
    }

    /// Its earlier messages are acknowledged first, and later ones are not read. Otherwise each reconnect would store them again.
    fn disconnect_unacknowledged(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        code: ReasonCode,
    ) -> Result<(), Close> {
        conns.env.counters.publish_refused();
        conns.open_session(key).inbound.await_disconnect();
        // This acknowledgement is never sent. As a PUBREC it would end the state of a QoS 2 message whose first copy is stored.
        self.settle_at_once(conns, key, AckForm { ack: Ack::PubAck, packet_id: 0 }, code)
    }
}
