//! Messages from the target of a bridge. Each becomes a PUBLISH of the local session with the same Packet Identifier,
//! and the target gets the acknowledgement of that session: when the message is committed.

use std::time::Duration;

use holdfast_codec::{
    Ack, AckKind, PacketId, Publish, PublishHead, Qos, ReasonCode, Version, encode_publish,
};
use holdfast_node_access::SecurityContext;
use holdfast_node_base::message::Record;
use holdfast_node_base::topic::delayed;
use holdfast_node_channel::OpenedFeed;
use holdfast_node_ingress::{self as ingress, Entrance, Origin, new_record};
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_integration::bridge::mapping::{Mapper, Unmapped, plain_head};
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::failure::Failure;

use super::effects::Effects;
use super::retained::RetainedExchange;

/// A topic that the session refuses. It replaces that of a dropped message, whose acknowledgement so keeps its place in
/// the order [MQTT-4.6.0-2].
const REFUSED_TOPIC: &str = "$SYS";

/// The direction `in`.
pub(super) struct Incoming<'a> {
    pub(super) mapper: Mapper<'a>,
    rights: Option<SecurityContext>,
    local: &'a OpenedFeed,
    /// Messages that the session has not acknowledged.
    unacknowledged: usize,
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
        let refusal = mapped
            .as_ref()
            .ok()
            .and_then(|head| check(self.local, self.rights.as_ref(), head, publish.payload).err());
        let reason = match mapped {
            Err(Unmapped::Loop) => None,
            Err(why) => Some(why.to_string()),
            Ok(_) if refusal.is_some() => refusal,
            Ok(mut head) => {
                head.retain &= self.local.retain_available;
                head.retain = head.retain && retained.accept(retained.pair(head.topic, publish.topic), now);
                if self.refusal.is_some() && qos > Qos::AtMostOnce {
                    return;
                }
                let start = effects.to_session.len();
                encode_publish(&mut effects.to_session, Version::V5, head, publish.payload);
                // A packet beyond the limits of this node would close the session, again after each reconnect.
                let Some(violation) = self.local.violation(&effects.to_session[start..]) else {
                    self.unacknowledged += usize::from(qos > Qos::AtMostOnce);
                    effects.delivered += u64::from(qos == Qos::AtMostOnce);
                    return;
                };
                effects.to_session.truncate(start);
                Some(violation.to_string())
            }
        };
        self.skip(qos, packet_id, reason, effects);
    }

    /// Drops a message and acknowledges it. The status shows the reason, if there is one.
    pub(super) fn skip(
        &mut self,
        qos: Qos,
        packet_id: Option<PacketId>,
        reason: Option<String>,
        effects: &mut Effects,
    ) {
        if self.is_draining || self.refusal.is_some() && packet_id.is_some() {
            return;
        }
        effects.skipped += 1;
        effects
            .failures
            .extend(reason.map(|why| Failure::refused(format!("dropped a message of the target: {why}"))));
        if packet_id.is_some() {
            self.unacknowledged += 1;
            let head = PublishHead { packet_id, ..plain_head(REFUSED_TOPIC, qos) };
            encode_publish(&mut effects.to_session, Version::V5, head, &[]);
        }
    }

    /// Passes a PUBACK or PUBREC of the session to the target, unless the log has refused this message or an earlier one.
    pub(super) fn acknowledge(&mut self, kind: AckKind, ack: &Ack<'_>, effects: &mut Effects) {
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
        if self.refusal.is_some() {
            return;
        }
        if ack.reason == ReasonCode::PayloadFormatInvalid {
            // The target would send the same message again without end.
            effects.skipped += 1;
            let reason = ack.reason_string.unwrap_or("refused by a topic rule");
            effects.failures.push(Failure::refused(format!("dropped a message of the target: {reason}")));
        } else if ack.reason.is_error() && ack.reason != ReasonCode::NotAuthorized {
            let reason = format!("the log cannot accept messages at the moment: {}", ack.reason);
            self.refusal = Some(Failure::unavailable(reason));
            return;
        } else if let Some(reason) = ack.reason_string {
            effects.skipped += 1;
            let reason = format!("a message of the target is a dead letter of its rule: {reason}");
            effects.failures.push(Failure::refused(reason));
        } else {
            effects.delivered += u64::from(!ack.reason.is_error());
        }
        effects.ack_to_target(kind, ack.packet_id);
    }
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
    let retain = head.retain && local.retain_available;
    let record = Record { qos: head.qos, retain, properties: head.forward, ..new_record(topic, payload) };
    let checked = ingress::check(&local.message_limits(), Origin::new(Entrance::Client, rights), record);
    checked.map(drop).map_err(|rejected| rejected.to_string())
}
