//! Messages from the target of a bridge. Each becomes a PUBLISH of the local session with the same Packet Identifier,
//! and the target gets the acknowledgement of that session: when the message is committed.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_codec::{
    Ack, AckKind, PacketId, Publish, PublishHead, Qos, ReasonCode, Version, Violation, encode_publish,
};
use holdfast_node_access::SecurityContext;
use holdfast_node_base::characters::{self, Verdict};
use holdfast_node_base::message::Record;
use holdfast_node_base::topic::delayed;
use holdfast_node_channel::OpenedFeed;
use holdfast_node_ingress::{self as ingress, Entrance, Origin, new_record};
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_integration::bridge::mapping::{Mapper, Unmapped, plain_head};
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::refusal_letter::{BRIDGE_REFUSAL_TOPIC, Refusal};

use super::effects::Effects;
use super::retained::RetainedExchange;

/// The direction `in`.
pub(super) struct Incoming<'a> {
    pub(super) mapper: Mapper<'a>,
    rights: Option<SecurityContext>,
    local: &'a OpenedFeed,
    /// Messages that the session has not acknowledged.
    unacknowledged: usize,
    /// The causes of those among them that were refused here.
    refused: HashMap<PacketId, String>,
    /// The run ends: the target sends further messages of QoS 1 and 2 again to the next one.
    pub(super) is_draining: bool,
    /// Why the log has refused a message. From then on the target gets no acknowledgement, so it sends that message and all later
    /// ones again over the next connection.
    pub(super) refusal: Option<Failure>,
}

impl<'a> Incoming<'a> {
    pub(super) fn new(assignment: &Assignment, settings: &'a BridgeSettings, local: &'a OpenedFeed) -> Self {
        let rights = assignment.role.as_ref().map(|role| role.context());
        Self {
            mapper: Mapper::new(settings, &assignment.cluster),
            rights,
            local,
            unacknowledged: 0,
            refused: HashMap::new(),
            is_draining: false,
            refusal: None,
        }
    }

    /// Whether no message waits for its commit.
    pub(super) fn is_idle(&self) -> bool {
        self.unacknowledged == 0
    }

    /// Passes a message to the session. It never has DUP: a message that a full disk has refused is new when it returns.
    pub(super) fn publish(
        &mut self,
        publish: &Publish<'_>,
        retained: &mut RetainedExchange,
        now: Duration,
        effects: &mut Effects,
    ) {
        let Publish { qos, packet_id, .. } = *publish;
        if self.is_draining && qos > Qos::AtMostOnce {
            return;
        }
        let remote_head = publish.head();
        let mapped = self.mapper.incoming(&remote_head);
        let mut head = match mapped {
            Ok(head) => head,
            Err(Unmapped::Loop) => return self.skip(qos, packet_id, None, effects),
            // Its subscription has ended.
            Err(why @ Unmapped::NoFilter) => {
                return self.skip(qos, packet_id, Some(&why.to_string()), effects);
            }
            Err(why @ Unmapped::InvalidTopic) => {
                let message = record_of(&remote_head, publish.payload);
                let refusal = Refusal { message, delay: None, error: &why.to_string(), is_whole: false };
                return self.refuse(packet_id, refusal, effects);
            }
        };
        head.retain &= self.local.retain_available;
        let error = if let Err(error) = check(self.local, self.rights.as_ref(), &head, publish.payload) {
            error
        } else {
            head.retain = head.retain && retained.accept(retained.pair(head.topic, publish.topic), now);
            if self.refusal.is_some() && qos > Qos::AtMostOnce {
                return;
            }
            // A packet beyond the limits of this node would close the session, again after each reconnect.
            let Err(violation) = write(self.local, head, publish.payload, effects) else {
                self.unacknowledged += usize::from(qos > Qos::AtMostOnce);
                effects.delivered += u64::from(qos == Qos::AtMostOnce);
                return;
            };
            violation.to_string()
        };
        let topic = head.topic.to_owned();
        let properties = head.forward.to_vec();
        let message = Record {
            qos,
            retain: head.retain,
            properties: &properties,
            ..new_record(&topic, publish.payload)
        };
        self.refuse(packet_id, Refusal { message, delay: None, error: &error, is_whole: true }, effects);
    }

    /// Lets the session make a dead letter of a message. One of QoS 0 is dropped.
    pub(super) fn refuse(
        &mut self,
        packet_id: Option<PacketId>,
        mut refusal: Refusal<'_>,
        effects: &mut Effects,
    ) {
        let Record { qos, payload, properties, .. } = refusal.message;
        let Some(id) = packet_id.filter(|_| !self.is_draining && self.refusal.is_none()) else {
            return self.skip(qos, packet_id, Some(refusal.error), effects);
        };
        let is_oversized = payload.len() > self.local.message_limits().payload_bytes_max;
        if is_oversized {
            refusal = refusal.without_content();
        } else if characters::check_message("", properties, false) != Verdict::Publish {
            // Readers of the letter might close their connections for them.
            refusal = Refusal {
                message: Record { properties: &[], ..refusal.message },
                is_whole: false,
                ..refusal
            };
        }
        let is_passed = [refusal, refusal.without_content()].into_iter().any(|refusal| {
            let forward = &refusal.to_bridge_properties();
            let head = PublishHead { packet_id, forward, ..plain_head(BRIDGE_REFUSAL_TOPIC, qos) };
            write(self.local, head, refusal.message.payload, effects).is_ok()
        });
        if !is_passed {
            return self.skip(qos, packet_id, Some(refusal.error), effects);
        }
        self.unacknowledged += 1;
        self.refused.insert(id, refusal.error.to_owned());
    }

    /// Drops a message and acknowledges it. The status shows the reason, if there is one.
    fn skip(&mut self, qos: Qos, packet_id: Option<PacketId>, reason: Option<&str>, effects: &mut Effects) {
        if self.is_draining || self.refusal.is_some() && packet_id.is_some() {
            return;
        }
        effects.skipped += 1;
        effects.failures.extend(reason.map(dropped));
        if packet_id.is_some() {
            self.unacknowledged += 1;
            // The session refuses it, so the acknowledgement keeps its place in the order [MQTT-4.6.0-2].
            let head = PublishHead { packet_id, ..plain_head(BRIDGE_REFUSAL_TOPIC, qos) };
            encode_publish(&mut effects.to_session, Version::V5, head, &[]);
        }
    }

    /// Passes a PUBACK or PUBREC of the session to the target, unless the log has refused this message or an earlier one.
    pub(super) fn acknowledge(&mut self, kind: AckKind, ack: &Ack<'_>, effects: &mut Effects) {
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
        let refused_here = self.refused.remove(&ack.packet_id);
        if self.refusal.is_some() {
            return;
        }
        if ack.reason == ReasonCode::PayloadFormatInvalid {
            // The target would send the same message again without end.
            effects.skipped += 1;
            let reason = ack.reason_string.unwrap_or("refused by a topic rule");
            effects.failures.push(dropped(reason));
        } else if ack.reason.is_error() && ack.reason != ReasonCode::NotAuthorized {
            let reason = format!("the log cannot accept messages at the moment: {}", ack.reason);
            self.refusal = Some(Failure::unavailable(reason));
            return;
        } else if let Some(reason) = refused_here.as_deref().filter(|_| ack.reason.is_error()) {
            effects.skipped += 1;
            effects.failures.push(dropped(reason));
        } else if let Some(reason) = refused_here.as_deref().or(ack.reason_string) {
            effects.refused += 1;
            effects
                .failures
                .push(Failure::refused(format!("a message of the target is a dead letter: {reason}")));
        } else {
            effects.delivered += u64::from(!ack.reason.is_error());
        }
        effects.ack_to_target(kind, ack.packet_id);
    }
}

fn dropped(reason: &str) -> Failure {
    Failure::refused(format!("dropped a message of the target: {reason}"))
}

fn record_of<'a>(head: &PublishHead<'a>, payload: &'a [u8]) -> Record<'a> {
    Record { qos: head.qos, retain: head.retain, properties: head.forward, ..new_record(head.topic, payload) }
}

/// Appends a PUBLISH for the session, unless that would close for it.
fn write(
    local: &OpenedFeed,
    head: PublishHead<'_>,
    payload: &[u8],
    effects: &mut Effects,
) -> Result<(), Violation> {
    let start = effects.to_session.len();
    encode_publish(&mut effects.to_session, Version::V5, head, payload);
    let Some(violation) = local.violation(&effects.to_session[start..]) else { return Ok(()) };
    effects.to_session.truncate(start);
    Err(violation)
}

/// Checks a message as its session will. That could only close for a violation, and could not tell the status why it refuses.
fn check(
    local: &OpenedFeed,
    rights: Option<&SecurityContext>,
    head: &PublishHead<'_>,
    payload: &[u8],
) -> Result<(), String> {
    let mut topic = head.topic;
    if local.delayed_publish && topic.starts_with(delayed::PREFIX) {
        (_, topic) = delayed::parse(topic).map_err(|fault| fault.to_string())?;
    }
    let record = Record { topic, ..record_of(head, payload) };
    let checked = ingress::check(&local.message_limits(), Origin::new(Entrance::Client, rights), record);
    checked.map(drop).map_err(|rejected| rejected.to_string())
}
