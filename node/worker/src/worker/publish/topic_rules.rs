//! Topic rules for the messages of clients and bridges.

use holdfast_codec::{Publish, ReasonCode, Version};
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_access::{RefusalCause, RefusalCode};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::refused_3x::Refused3x;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;
use holdfast_node_ingress::Checked;
use holdfast_node_integration::dead_letter::RULE_TOPIC_PREFIX;
use holdfast_node_integration::refusal_letter::{Refusal, RefusalLetter};
use holdfast_node_integration::topic_rules::RuleRefusal;
use holdfast_node_session::Session;

use super::publisher::Publisher;
use super::qos0::Qos0Path;
use super::qos2_inbound::is_repeat;
use super::refused::{cannot_be_told, sender_names};
use crate::worker::connection::connections::Connections;
use crate::worker::reports::{client_events, drop_samples};

impl Publisher {
    /// Applies the rules to a PUBLISH that its client has the permission for, and publishes or refuses it.
    #[inline(never)]
    pub(super) fn publish_under_rules(
        &mut self,
        conns: &mut Connections,
        qos0: &mut Qos0Path<'_>,
        key: ConnectionKey,
        checked: Checked<'_>,
        publish: &Publish<'_>,
        delay: Option<u32>,
    ) -> Result<(), Close> {
        // The record borrows its new properties from the applier.
        let mut rules = self.topic_rules.take().unwrap_or_default();
        rules.follow(&conns.env.context.shared.topic_rules);
        let work_before = rules.work();
        let date = conns.env.date();
        let session = &*conns.open_session(key);
        // The first copy may be stored already, so a newer rule must not refuse the second one.
        let applied = if is_repeat(session, checked.record(), publish) {
            Ok(checked.admit_again(&mut rules, sender_names(session), date))
        } else {
            checked.admit(&mut rules, sender_names(session), date)
        };
        let result = match applied {
            Ok(message) => self.publish_admitted(conns, qos0, key, message, publish, delay),
            Err(refusal) => {
                // A dead letter has the added properties, and no forged ones.
                let message = *checked.admit_again(&mut rules, sender_names(conns.open_session(key)), date);
                self.refuse_by_rule(conns, key, message, publish, delay, &refusal)
            }
        };
        self.rule_pauses.count(conns, key, rules.work() - work_before);
        self.topic_rules = Some(rules);
        result
    }

    /// Answers a PUBLISH whose message a rule has refused.
    #[cold]
    fn refuse_by_rule(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        message: Record<'_>,
        publish: &Publish<'_>,
        delay: Option<u32>,
        refusal: &RuleRefusal,
    ) -> Result<(), Close> {
        report(conns, key, message.topic, refusal);
        if conns.open_session(key).version < Version::V5 && conns.env.settings.refused_3x == Refused3x::Close
        {
            let reason = ProviderReason::failure(
                "topic rules",
                cause_of(refusal, message.topic),
                format!("{refusal} (access.refused_3x)"),
            );
            return self.disconnect_3x(conns, key, message.topic, reason, ReasonCode::PayloadFormatInvalid);
        }
        let keeps_letter =
            refusal.keeps_dead_letter && !Fault::RuleDropsRefused.is_in(conns.env.settings.fault);
        let date = conns.env.date();
        let session = conns.open_session(key);
        keep_rule_name(session, publish, refusal);
        if !(cannot_be_told(session) && publish.packet_id.is_some() && keeps_letter) {
            return self.refuse_with(conns, key, publish, ReasonCode::PayloadFormatInvalid);
        }
        let source = [RULE_TOPIC_PREFIX, &refusal.rule].concat();
        if conns.env.context.shared.dead_letters.is_stopped(&source) {
            return self.refuse_without_room(conns, key, message.topic, publish, refusal);
        }
        conns.env.counters.publish_refused();
        // The letter takes the way of the message, so the acknowledgement follows its commit, and QoS 2 stores it once.
        let error = &refusal.to_string();
        let mut letter = RefusalLetter::new(source, Refusal { message, delay, error, is_whole: true }, date);
        let record = letter.record(message, sender_names(conns.open_session(key)), None);
        self.store(conns, key, record, publish)
    }

    /// Leaves a refused message with its publisher, because the dead letters of its rule have used up their room.
    fn refuse_without_room(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        topic: &str,
        publish: &Publish<'_>,
        refusal: &RuleRefusal,
    ) -> Result<(), Close> {
        if conns.open_session(key).version == Version::V5 {
            // A bridge does not acknowledge this to its target.
            return self.refuse_with(conns, key, publish, ReasonCode::QuotaExceeded);
        }
        let cause = format!("{refusal}; its dead letters have used up their room, so retry or discard them");
        let reason = ProviderReason::failure("topic rules", cause_of(refusal, topic), cause);
        self.disconnect_3x(conns, key, topic, reason, ReasonCode::PayloadFormatInvalid)
    }
}

/// Keeps the name of a rule for the Reason String, unless the client has declined that [MQTT-3.1.2-29].
fn keep_rule_name(session: &mut Session, publish: &Publish<'_>, refusal: &RuleRefusal) {
    if let Some(packet_id) = publish.packet_id
        && session.version == Version::V5
        && !session.client.declines_reasons
    {
        session.inbound.keep_rule_name(packet_id.get(), refusal.rule.clone());
    }
}

fn cause_of(refusal: &RuleRefusal, topic: &str) -> RefusalCause {
    RefusalCode::TopicRule.about("topic_rule", &refusal.rule).and("topic", Some(topic))
}

/// Counts and notes a refused message.
fn report(conns: &mut Connections, key: ConnectionKey, topic: &str, refusal: &RuleRefusal) {
    conns.env.counters.dropped(Dropped::TopicRule);
    conns.env.context.shared.topic_rules.count_refusal(refusal, conns.env.now.group);
    if let Some(mut open) = conns.open_at(key.slot) {
        drop_samples::note_with_rule(&mut open, Dropped::TopicRule, topic, |_| {
            Some((cause_of(refusal, topic), refusal.to_string()))
        });
        client_events::add_drops(&mut open, Dropped::TopicRule, 1);
    }
}
