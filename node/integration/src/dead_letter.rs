//! Dead letters: messages that a target never takes, as records of `$dead_letter/NAME`.
//!
//! A dead letter has the payload and the properties of its message. Further User Properties follow them and describe
//! message and failure. They are always the last ones, so a publisher cannot forge them.

use holdfast_codec::{Property, Qos, RawProperties};
use holdfast_node_base::characters::is_disallowed;
use holdfast_node_base::cluster_time::{date_of, stamp_of};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::{ExtensionFields, Record};
use holdfast_node_base::routing::{Partition, Routing};

use crate::batch::MessageId;
use crate::failure::Failure;
use crate::row::{CLIENT_ID_PREFIX, client_id};

/// Start of the topics of dead letters.
pub const TOPIC_PREFIX: &str = "$dead_letter/";
/// Names of the added User Properties, in their order.
const PROPERTIES: [&str; 9] =
    ["topic", "id", "qos", "retain", "timestamp", "error", "status", "attempts", "time"];
/// Characters of the property `error`, at most.
const ERROR_MAX: usize = 500;

/// A message that is given up.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The message.
    pub message: LoggedMessage,
    /// Its last failure.
    pub failure: Failure,
    /// Requests that had only this message, and failed because of it.
    pub attempts: u32,
}

impl DeadLetter {
    /// The encoded record for the topic of the integration `name`. `time` is the present time as in RFC 3339.
    pub fn encode(&self, name: &str, cluster: &str, time: String) -> Vec<u8> {
        let Self { message, failure, attempts } = self;
        let record = message.record();
        let values = [
            escape_topic(record.topic),
            MessageId { partition: message.partition.get(), offset: message.offset }.text(cluster),
            record.qos.get().to_string(),
            record.retain.to_string(),
            date_of(message.stamp).to_string(),
            failure.reason.chars().filter(|character| !is_disallowed(*character)).take(ERROR_MAX).collect(),
            failure.status.map(|status| status.to_string()).unwrap_or_default(),
            attempts.to_string(),
            time,
        ];
        let mut properties = record.properties.to_vec();
        for (name, value) in PROPERTIES.iter().zip(&values) {
            Property::UserProperty(name, value).encode(&mut properties);
        }
        encode_for(&format!("{TOPIC_PREFIX}{name}"), Record { properties: &properties, ..record })
    }
}

/// The encoded record that makes the integration `name` send a dead letter again.
pub fn encode_retry(name: &str, dead_letter: Record<'_>) -> Vec<u8> {
    encode_for(&client_id(name), dead_letter)
}

/// Encodes the content of a record as a message of the broker to another topic.
fn encode_for(topic: &str, record: Record<'_>) -> Vec<u8> {
    let (mut bytes, mut buffer, old) = (Vec::new(), Vec::new(), record.extension);
    let names = ExtensionFields {
        owner: None,
        client_id: old.client_id(),
        user: old.user(),
        common_name: old.common_name(),
        copy: false,
    };
    let moved = Record {
        qos: Qos::AtLeastOnce,
        retain: false,
        slot: Routing::slot(topic),
        publisher: 0,
        epoch: 0,
        expiry: None,
        token: None,
        topic,
        extension: names.encode(&mut buffer),
        ..record
    };
    moved.encode(&mut bytes);
    bytes
}

/// The message inside a dead letter that is sent again, with its first topic and position. `None` for other records.
pub fn original(record: &Record<'_>) -> Option<LoggedMessage> {
    record.topic.strip_prefix(CLIENT_ID_PREFIX)?;
    let all = RawProperties::new(record.properties);
    let all: Vec<Property<'_>> = all.iter().collect();
    let (own, added) = all.split_last_chunk::<{ PROPERTIES.len() }>()?;
    let [topic, id, qos, retain, date, ..] = added.each_ref().map(|property| match property {
        Property::UserProperty(_, value) => *value,
        _ => "",
    });
    let mut id = id.rsplit('-');
    let (offset, partition) = (id.next()?.parse().ok()?, Partition::new(id.next()?.parse().ok()?));
    let (qos, retain) = (Qos::from_u8(qos.parse().ok()?)?, retain.parse().ok()?);
    let (mut properties, mut bytes) = (Vec::new(), Vec::new());
    own.iter().for_each(|property| property.encode(&mut properties));
    Record { topic: &unescape_topic(topic)?, qos, retain, properties: &properties, ..*record }
        .encode(&mut bytes);
    Some(LoggedMessage { partition, offset, stamp: stamp_of(date.parse().ok()?), record: bytes.into() })
}

/// Whether a dead letter, or its retry, is of the integration that was created at these offsets.
pub fn is_own(letter: &LoggedMessage, created_at: &[u64]) -> bool {
    Some(&letter.offset) >= created_at.get(letter.partition.index())
}

/// Writes each character for which a subscriber may close as its hexadecimal code point between two `#`. No topic contains a `#`,
/// so all other topics stay as they are.
fn escape_topic(topic: &str) -> String {
    let mut escaped = String::with_capacity(topic.len());
    for character in topic.chars() {
        if is_disallowed(character) {
            escaped.extend(["#", &format!("{:02X}", u32::from(character)), "#"]);
        } else {
            escaped.push(character);
        }
    }
    escaped
}

fn unescape_topic(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('#');
    let mut topic = parts.next()?.to_owned();
    while let Some(code) = parts.next() {
        topic.push(char::from_u32(u32::from_str_radix(code, 16).ok()?)?);
        topic.push_str(parts.next()?);
    }
    Some(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topic_of_a_dead_letter_has_no_control_character_and_is_restored_for_a_retry() {
        for (topic, escaped) in [("a/%0A", "a/%0A"), ("a\r\n", "a#0D##0A#"), ("\u{ffff}0", "#FFFF#0")] {
            assert_eq!(escape_topic(topic), escaped);
            assert_eq!(unescape_topic(escaped).as_deref(), Some(topic));
        }
    }
}
