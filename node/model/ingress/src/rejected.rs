//! Why a message is not admitted.

use holdfast_node_access::{RefusalCause, RefusalCode};
use holdfast_node_base::characters;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_integration::topic_rules::RuleRefusal;

/// The first check that a message has failed. Its text has no part of the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// It is no Topic Name within the limits.
    #[error(
        "the topic is empty, has a wildcard, or is too long: it may have {bytes_max} bytes and {levels_max} levels (mqtt.topic_levels_max)"
    )]
    Topic {
        /// The limit of its length.
        bytes_max: u16,
        /// The limit of its levels.
        levels_max: u16,
    },
    /// No packet within this limit could carry it.
    #[error("a message may have at most {0} bytes (mqtt.packet_bytes_max)")]
    PacketTooLarge(u32),
    /// A subscriber might close its connection for it.
    #[error("the topic or a property {}", characters::REFUSAL)]
    Characters,
    /// It has RETAIN.
    #[error("retained messages are switched off (mqtt.retained_available)")]
    RetainUnavailable,
    /// Its payload exceeds this limit.
    #[error("a payload may have at most {0} bytes (mqtt.payload_bytes_max)")]
    PayloadTooLarge(usize),
    /// Only the broker publishes there.
    #[error("the first level of this topic belongs to the broker")]
    Reserved,
    /// The permission is missing for its topic, or for its QoS or RETAIN flag there.
    #[error("the role may not publish to its topic, or not with its QoS or RETAIN flag")]
    Forbidden,
    /// A topic rule refuses it.
    #[error(transparent)]
    Rule(#[from] RuleRefusal),
}

impl Rejected {
    /// Its cause for operators, as far as that is known without the rules of the publisher.
    pub fn cause(&self, topic: &str) -> RefusalCause {
        let cause = match self {
            Self::Topic { .. } => RefusalCause::setting("mqtt.topic_levels_max"),
            Self::PacketTooLarge(_) => RefusalCause::setting("mqtt.packet_bytes_max"),
            Self::Characters => RefusalCause::setting("mqtt.allow_control_characters"),
            Self::RetainUnavailable => RefusalCause::setting("mqtt.retained_available"),
            Self::PayloadTooLarge(_) => RefusalCause::setting("mqtt.payload_bytes_max"),
            Self::Reserved => RefusalCode::ReservedTopic.into(),
            Self::Forbidden => RefusalCode::TopicNotAllowed.into(),
            Self::Rule(refusal) => RefusalCode::TopicRule.about("topic_rule", &refusal.rule),
        };
        cause.and("topic", Some(topic))
    }

    /// The reason under which a message counts that nobody can be refused.
    pub fn dropped(&self) -> Dropped {
        match self {
            Self::PacketTooLarge(_) | Self::PayloadTooLarge(_) => Dropped::PacketTooLarge,
            Self::Topic { .. } | Self::Characters | Self::Reserved => Dropped::ReservedTopic,
            Self::RetainUnavailable | Self::Forbidden => Dropped::NotAuthorized,
            Self::Rule(_) => Dropped::TopicRule,
        }
    }
}
