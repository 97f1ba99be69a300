//! The dead letters of topic rules: refused messages whose publishers cannot be told so, as records of `$dead_letter/rule:NAME`.
//!
//! They have the properties of all dead letters. Their `id` is empty, because the message never had a place in the log.

use holdfast_codec::{Property, Qos, RawProperties};
use holdfast_node_base::characters::is_disallowed;
use holdfast_node_base::clock::format_rfc_3339;
use holdfast_node_base::message::{Extension, ExtensionFields, Order, Record};
use holdfast_node_base::topic::delayed;

use super::applier::RuleRefusal;
use super::properties::Sender;
use crate::dead_letter::{
    PROPERTIES, RULE_TOPIC_PREFIX, escape_topic, split_properties, unescape_topic, without_forged_names,
};

/// The topic of the dead letters of a rule.
pub fn dead_letter_topic(rule: &str) -> String {
    [RULE_TOPIC_PREFIX, rule].concat()
}

/// The parts in which a dead letter differs from its message.
#[derive(Debug)]
pub struct RuleLetter {
    topic: String,
    properties: Vec<u8>,
    extension: Vec<u8>,
}

impl RuleLetter {
    /// `delay` is that of a delayed message in seconds, and `date` is in ms since 1970.
    pub fn new(message: &Record<'_>, delay: Option<u32>, refusal: &RuleRefusal, date: u64) -> Self {
        let delay = delay.map(|seconds| format!("{}{seconds}/", delayed::PREFIX)).unwrap_or_default();
        let values = [
            delay + &escape_topic(message.topic),
            String::new(),
            message.qos.get().to_string(),
            message.retain.to_string(),
            date.to_string(),
            refusal.to_string().replace(is_disallowed, ""),
            String::new(),
            "1".to_owned(),
            format_rfc_3339(date),
        ];
        let mut properties = without_forged_names(message);
        for (name, value) in PROPERTIES.iter().zip(&values) {
            Property::UserProperty(name, value).encode(&mut properties);
        }
        Self { topic: dead_letter_topic(&refusal.rule), properties, extension: Vec::new() }
    }

    /// The letter. It keeps the publisher of `message`, and the names that the rules need for its retry.
    pub fn record<'a>(&'a mut self, message: Record<'a>, sender: Sender<'_>) -> Record<'a> {
        let Sender { client_id, user, common_name } = sender;
        let names = ExtensionFields { client_id, user, common_name, ..ExtensionFields::default() };
        Record {
            qos: Qos::AtLeastOnce,
            retain: false,
            expiry: None,
            topic: &self.topic,
            properties: &self.properties,
            extension: names.encode(&mut self.extension),
            ..message
        }
    }
}

/// The message inside such a letter.
#[derive(Debug)]
pub struct RefusedMessage<'a> {
    /// Its topic, without `$delayed/SECONDS/`.
    pub topic: String,
    /// Its delay in seconds.
    pub delay: Option<u32>,
    /// Its RETAIN flag.
    pub retain: bool,
    /// The time of its arrival, ms since 1970.
    pub date: u64,
    qos: Qos,
    properties: Vec<u8>,
    letter: Record<'a>,
}

impl<'a> RefusedMessage<'a> {
    /// `None`: the record is no dead letter of a topic rule.
    pub fn of(letter: Record<'a>) -> Option<Self> {
        letter.topic.strip_prefix(RULE_TOPIC_PREFIX)?;
        let all = RawProperties::new(letter.properties);
        let (properties, [topic, _, qos, retain, date, ..]) = split_properties::<{ PROPERTIES.len() }>(&all)?;
        // No rule has a filter below `$delayed/`, so that prefix always stands for a delay.
        let (delay, topic) = match topic.strip_prefix(delayed::PREFIX).and_then(|rest| rest.split_once('/')) {
            Some((seconds, target)) => (Some(seconds.parse().ok()?), target),
            None => (None, topic),
        };
        Some(Self {
            topic: unescape_topic(topic)?,
            delay,
            retain: retain.parse().ok()?,
            date: date.parse().ok()?,
            qos: Qos::from_u8(qos.parse().ok()?)?,
            properties,
            letter,
        })
    }

    /// Its publisher.
    pub fn sender(&self) -> Sender<'a> {
        let names: Extension<'a> = self.letter.extension;
        Sender { client_id: names.client_id(), user: names.user(), common_name: names.common_name() }
    }

    /// The message as a new record, which belongs to no connection.
    pub fn record(&self) -> Record<'_> {
        Record {
            topic: &self.topic,
            qos: self.qos,
            retain: self.retain,
            properties: &self.properties,
            epoch: 0,
            token: None,
            order: Order::default(),
            ..self.letter
        }
    }
}
