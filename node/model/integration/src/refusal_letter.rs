//! The dead letters of refused messages whose publishers cannot be told so. Those of a topic rule are records of
//! `$dead_letter/rule:NAME`, and the others of `$dead_letter/refused:SENDER`.
//!
//! They have the properties of all dead letters. Their `id` is empty, because the message never had a place in the log.

use holdfast_codec::{Property, Qos, RawProperties};
use holdfast_node_base::clock::format_rfc_3339;
use holdfast_node_base::message::{Extension, ExtensionFields, LetterNote, Order, Record};
use holdfast_node_base::topic::delayed;

use crate::dead_letter::{
    PROPERTIES, error_text, escape_topic, is_refusal, split_properties, unescape_topic, without_forged_names,
};
use crate::topic_rules::Sender;

/// The topic under which a bridge passes a refused message to its session. No publisher may use it.
pub const BRIDGE_REFUSAL_TOPIC: &str = "$SYS";
/// Bytes of the topic of such a message, at most. With its escapes it still fits a property.
const TOPIC_BYTES_MAX: usize = 8_192;

/// A message that is refused.
#[derive(Clone, Copy, Debug)]
pub struct Refusal<'a> {
    /// The message, without `$delayed/SECONDS/`.
    pub message: Record<'a>,
    /// Its delay in seconds.
    pub delay: Option<u32>,
    /// The cause, as a sentence.
    pub error: &'a str,
    /// Whether `message` is all that the publisher has sent. Otherwise no retry can publish it.
    pub is_whole: bool,
}

impl<'a> Refusal<'a> {
    /// The same without the payload and the properties, which are too large or invalid.
    #[must_use]
    pub fn without_content(self) -> Self {
        Self { message: Record { payload: &[], properties: &[], ..self.message }, is_whole: false, ..self }
    }

    /// The properties with which a bridge passes it to its session.
    pub fn to_bridge_properties(self) -> Vec<u8> {
        let topic = &self.message.topic[..self.message.topic.floor_char_boundary(TOPIC_BYTES_MAX)];
        let is_whole = self.is_whole && topic == self.message.topic;
        let mut properties = self.message.properties.to_vec();
        for value in [
            escape_topic(topic),
            error_text(self.error),
            self.message.retain.to_string(),
            is_whole.to_string(),
        ] {
            Property::UserProperty("", &value).encode(&mut properties);
        }
        properties
    }

    /// Passes the refusal inside a record of a bridge to `then`. `None`: the record has none.
    pub fn with_that_of_bridge<T>(record: Record<'a>, then: impl FnOnce(Refusal<'_>) -> T) -> Option<T> {
        let all = RawProperties::new(record.properties);
        let (properties, [topic, error, retain, is_whole]) = split_properties(&all)?;
        let topic = unescape_topic(topic)?;
        let message =
            Record { topic: &topic, retain: retain.parse().ok()?, properties: &properties, ..record };
        Some(then(Refusal { message, delay: None, error, is_whole: is_whole.parse().ok()? }))
    }
}

/// The parts in which a dead letter differs from its message.
#[derive(Debug)]
pub struct RefusalLetter {
    topic: String,
    properties: Vec<u8>,
    extension: Vec<u8>,
}

impl RefusalLetter {
    /// A letter for `topic`. `date` is in ms since 1970.
    pub fn new(topic: String, Refusal { message, delay, error, .. }: Refusal<'_>, date: u64) -> Self {
        let delay = delay.map(|seconds| format!("{}{seconds}/", delayed::PREFIX)).unwrap_or_default();
        let values = [
            delay + &escape_topic(message.topic),
            String::new(),
            message.qos.get().to_string(),
            message.retain.to_string(),
            date.to_string(),
            error_text(error),
            String::new(),
            "1".to_owned(),
            format_rfc_3339(date),
        ];
        let mut properties = without_forged_names(&Record { topic: "", ..message });
        for (name, value) in PROPERTIES.iter().zip(&values) {
            Property::UserProperty(name, value).encode(&mut properties);
        }
        Self { topic, properties, extension: Vec::new() }
    }

    /// The letter. It keeps the publisher of `message`, and the names that the rules need for its retry.
    pub fn record<'a>(
        &'a mut self,
        message: Record<'a>,
        Sender { client_id, user, common_name }: Sender<'_>,
        note: Option<LetterNote<'_>>,
    ) -> Record<'a> {
        let names = ExtensionFields { client_id, user, common_name, ..ExtensionFields::default() };
        let extension = match note {
            Some(note) => note.encode(names.encode(&mut Vec::new()), &mut self.extension),
            None => names.encode(&mut self.extension),
        };
        Record {
            qos: Qos::AtLeastOnce,
            retain: false,
            expiry: None,
            topic: &self.topic,
            properties: &self.properties,
            extension,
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
    /// `None`: the record is no dead letter of a refusal.
    pub fn of(letter: Record<'a>) -> Option<Self> {
        if !is_refusal(letter.topic) {
            return None;
        }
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
            extension: self.letter.extension.names(),
            ..self.letter
        }
    }
}
