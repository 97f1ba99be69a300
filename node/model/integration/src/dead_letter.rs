//! Dead letters: messages that a target never takes, as records of `$dead_letter/NAME`. Those of a shared subscription are
//! records of `$dead_letter_shared/NAME/TOPIC`.
//!
//! A dead letter has the payload and the properties of its message. Further User Properties follow them and describe
//! message and failure. They are always the last ones, so a publisher cannot forge them.

use holdfast_codec::{Property, Qos, RawProperties};
use holdfast_node_base::characters::is_disallowed;
use holdfast_node_base::cluster_time::{date_of, stamp_of};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::{Extension, ExtensionFields, Generation, LetterNote, Record};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::topic::{DEAD_LETTERS, REFUSED_LETTERS, SHARED_DEAD_LETTERS};

use crate::batch::MessageId;
use crate::failure::Failure;
use crate::row::{CLIENT_ID_PREFIX, client_id};

/// Start of the topics of dead letters.
pub const TOPIC_PREFIX: &str = DEAD_LETTERS;
/// Why an integration stores no further dead letter.
pub const NO_ROOM: &str = "its dead letters have used up their room; retry or discard them";
/// Stands in the place of the time of a retry, for a dead letter that an operator has discarded.
pub const DISCARDED: u64 = 0;
/// Start of those of topic rules. The name of no integration has a colon.
pub const RULE_TOPIC_PREFIX: &str = "$dead_letter/rule:";
/// Names of the added User Properties, in their order.
pub(crate) const PROPERTIES: [&str; 9] =
    ["topic", "id", "qos", "retain", "timestamp", "error", "status", "attempts", "time"];
/// Those that come before them in the dead letter of a shared subscription.
const SHARE_PROPERTIES: [&str; 3] = ["subscription", "member", "reason"];
/// Characters of the property `error`, at most.
const ERROR_MAX: usize = 500;
/// The User Property that each republish integration appends, with its name. A dead letter keeps the true ones.
pub(crate) const PASSED: &str = "holdfast-republished-by";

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

/// Where a message of a shared subscription has failed.
#[derive(Clone, Copy, Debug)]
pub struct ShareFailure<'a> {
    /// `$share/name/filter`.
    pub subscription: &'a str,
    /// Client id of the last member that had it.
    pub member: &'a str,
    /// The kind of the failure, as one word.
    pub reason: &'a str,
    /// Whether the letter goes to the bounded room, because no policy has asked for it.
    pub is_bounded: bool,
}

impl DeadLetter {
    /// The encoded record for the topic of the integration `name`. `time` is the present time as in RFC 3339.
    pub fn encode(&self, name: &str, cluster: &str, time: String) -> Vec<u8> {
        let record = self.message.record();
        let mut properties = without_forged_names(&record);
        self.describe(cluster, time, &mut properties);
        encode_for(
            &format!("{TOPIC_PREFIX}{name}"),
            Record { properties: &properties, publisher: 0, ..record },
            None,
        )
    }

    /// The same for a shared subscription. It keeps its publisher, which may be the ordering key of its retry.
    pub fn encode_shared(&self, failure: ShareFailure<'_>, cluster: &str, time: String) -> Vec<u8> {
        let record = self.message.record();
        let mut properties = without_forged_names(&record);
        let member = failure.member.replace(is_disallowed, "");
        for (name, value) in SHARE_PROPERTIES.iter().zip([failure.subscription, &member, failure.reason]) {
            Property::UserProperty(name, value).encode(&mut properties);
        }
        self.describe(cluster, time, &mut properties);
        let name = failure.subscription.split('/').nth(1).unwrap_or_default();
        let topic = format!("{SHARED_DEAD_LETTERS}{name}/{}", record.topic);
        let extension = record.extension.names();
        let note = failure.is_bounded.then_some(LetterNote::Bounded { sender: &[] });
        encode_for(&topic, Record { properties: &properties, extension, ..record }, note)
    }

    /// Appends [`PROPERTIES`].
    fn describe(&self, cluster: &str, time: String, properties: &mut Vec<u8>) {
        let Self { message, failure, attempts } = self;
        let record = message.record();
        let values = [
            escape_topic(record.topic),
            MessageId { partition: message.partition.get(), offset: message.offset }.text(cluster),
            record.qos.get().to_string(),
            record.retain.to_string(),
            date_of(message.stamp).to_string(),
            error_text(&failure.reason),
            failure.status.map(|status| status.to_string()).unwrap_or_default(),
            attempts.to_string(),
            time,
        ];
        for (name, value) in PROPERTIES.iter().zip(&values) {
            Property::UserProperty(name, value).encode(properties);
        }
    }
}

/// The value of the property `error`.
pub(crate) fn error_text(sentence: &str) -> String {
    sentence.chars().filter(|character| !is_disallowed(*character)).take(ERROR_MAX).collect()
}

/// Whether the dead letters of a topic are messages that were refused at an entrance.
pub(crate) fn is_refusal(topic: &str) -> bool {
    topic.starts_with(RULE_TOPIC_PREFIX) || topic.starts_with(REFUSED_LETTERS)
}

/// The shared subscription of a dead letter, and the encoded record that gives it the message again. `None` for other records.
pub fn encode_shared_retry(dead_letter: &Record<'_>) -> Option<(String, Vec<u8>)> {
    // Earlier releases let clients publish to these topics.
    let rest = dead_letter.topic.strip_prefix(SHARED_DEAD_LETTERS).filter(|_| dead_letter.epoch == 0)?;
    let (_, topic) = rest.split_once('/')?;
    let all = RawProperties::new(dead_letter.properties);
    let (properties, [subscription, _, _, _, _, qos, ..]) =
        split_properties::<{ SHARE_PROPERTIES.len() + PROPERTIES.len() }>(&all)?;
    let qos = Qos::from_u8(qos.parse().ok()?)?;
    let mut block = Vec::new();
    let extension = Extension::retry(subscription, &mut block);
    let mut bytes = Vec::new();
    Record { topic, qos, properties: &properties, extension, ..*dead_letter }.encode(&mut bytes);
    Some((subscription.to_owned(), bytes))
}

/// What a dead letter says about its message and its failure.
#[derive(Debug)]
pub struct Description {
    /// The topic of the message.
    pub topic: String,
    /// The last failure, as a sentence.
    pub error: String,
    /// The attempts that have counted.
    pub attempts: u32,
    /// The values of [`ShareFailure`], in their order, if it is of a shared subscription.
    pub share: Option<[String; 3]>,
}

/// `None`: the broker has not written this record.
pub fn description(dead_letter: &Record<'_>) -> Option<Description> {
    // The letter of a refusal takes the place of a client's message, so it has the epoch of that connection.
    let is_of_broker = dead_letter.epoch == 0 || is_refusal(dead_letter.topic);
    let all = RawProperties::new(dead_letter.properties);
    let (_, [topic, .., error, _, attempts, _]) =
        split_properties::<{ PROPERTIES.len() }>(&all).filter(|_| is_of_broker)?;
    let of_share = split_properties::<{ SHARE_PROPERTIES.len() + PROPERTIES.len() }>(&all)
        .filter(|_| dead_letter.topic.starts_with(SHARED_DEAD_LETTERS))
        .map(|(_, [subscription, member, reason, ..])| [subscription, member, reason].map(str::to_owned));
    Some(Description {
        topic: topic.to_owned(),
        error: error.to_owned(),
        attempts: attempts.parse().ok()?,
        share: of_share,
    })
}

/// The encoded properties of the message inside a dead letter, and the values of the added ones.
pub(crate) fn split_properties<'a, const ADDED: usize>(
    all: &'a RawProperties<'_>,
) -> Option<(Vec<u8>, [&'a str; ADDED])> {
    let all: Vec<Property<'a>> = all.iter().collect();
    let (own, added) = all.split_last_chunk::<ADDED>()?;
    let values = added.each_ref().map(|property| match property {
        Property::UserProperty(_, value) => *value,
        _ => "",
    });
    let mut properties = Vec::new();
    own.iter().for_each(|property| property.encode(&mut properties));
    Some((properties, values))
}

/// The encoded record that makes the integration `name` send a dead letter again.
pub fn encode_retry(name: &str, dead_letter: Record<'_>) -> Vec<u8> {
    encode_for(&client_id(name), dead_letter, None)
}

/// The encoded record that marks a dead letter as retried. It has the topic of the letter, so it follows it in its partition,
/// and retention removes it later. No reader gets it.
pub fn encode_retry_mark(dead_letter: &LoggedMessage, route: Routing) -> Vec<u8> {
    encode_mark(dead_letter, route, &[])
}

/// The encoded record that marks a dead letter as discarded. It differs from the mark of a retry by a property.
pub fn encode_discard_mark(dead_letter: &LoggedMessage, route: Routing) -> Vec<u8> {
    let mut properties = Vec::new();
    Property::UserProperty("discarded", "").encode(&mut properties);
    encode_mark(dead_letter, route, &properties)
}

/// The time of the retry that a mark with this stamp stands for, or [`DISCARDED`].
pub fn marked_time(mark: &Record<'_>, stamp: u64) -> u64 {
    if mark.properties.is_empty() { stamp } else { DISCARDED }
}

/// The payload of the mark for a letter in a sealed partition.
pub fn sealed_letter_id(partition: u16, offset: u64) -> Vec<u8> {
    [&partition.to_be_bytes()[..], &offset.to_be_bytes()].concat()
}

/// The [`sealed_letter_id`] of the dead letter that a record on its topic marks as retried.
pub fn marked_sealed_letter<'a>(record: &Record<'a>) -> Option<&'a [u8]> {
    let is_mark =
        record.extension == Extension::SILENT && record.payload.len() == size_of::<u16>() + size_of::<u64>();
    is_mark.then_some(record.payload)
}

fn encode_mark(dead_letter: &LoggedMessage, route: Routing, properties: &[u8]) -> Vec<u8> {
    let LoggedMessage { partition, offset, .. } = *dead_letter;
    // The mark for a sealed partition is stored in an open one, so it names the partition too.
    let payload = &if route.is_sealed(partition.get()) {
        sealed_letter_id(partition.get(), offset)
    } else {
        offset.to_be_bytes().into()
    };
    let mut bytes = Vec::new();
    // The letter of a republish integration has a token, for which the log would take the mark for its repeat.
    Record {
        retain: false,
        publisher: 0,
        token: None,
        payload,
        properties,
        ..dead_letter.record().silent_deletion()
    }
    .encode(&mut bytes);
    bytes
}

/// The offset of the dead letter that a record on its topic marks as retried.
pub fn marked_offset(record: &Record<'_>) -> Option<u64> {
    record.payload.try_into().ok().filter(|_| record.extension == Extension::SILENT).map(u64::from_be_bytes)
}

/// Encodes the content of a record as a message of the broker to another topic.
fn encode_for(topic: &str, record: Record<'_>, note: Option<LetterNote<'_>>) -> Vec<u8> {
    let (mut bytes, mut buffer, mut noted) = (Vec::new(), Vec::new(), Vec::new());
    let old = record.extension;
    let names = ExtensionFields {
        owner: None,
        client_id: old.client_id(),
        user: old.user(),
        common_name: old.common_name(),
        copy: false,
    };
    let names = names.encode(&mut buffer);
    let moved = Record {
        qos: Qos::AtLeastOnce,
        retain: false,
        slot: Routing::slot(topic),
        epoch: 0,
        expiry: None,
        token: None,
        topic,
        extension: note.map_or(names, |note| note.encode(names, &mut noted)),
        ..record
    };
    moved.encode(&mut bytes);
    bytes
}

/// The message inside a dead letter that is sent again, with its first topic and position. `None` for other records.
pub fn original(record: &Record<'_>) -> Option<LoggedMessage> {
    record.topic.strip_prefix(CLIENT_ID_PREFIX)?;
    let all = RawProperties::new(record.properties);
    let (properties, [topic, id, qos, retain, date, ..]) = split_properties::<{ PROPERTIES.len() }>(&all)?;
    let mut id = id.rsplit('-');
    let (offset, partition) = (id.next()?.parse().ok()?, Partition::new(id.next()?.parse().ok()?));
    let (qos, retain) = (Qos::from_u8(qos.parse().ok()?)?, retain.parse().ok()?);
    let mut bytes = Vec::new();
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
pub(crate) fn escape_topic(topic: &str) -> String {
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

pub(crate) fn unescape_topic(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('#');
    let mut topic = parts.next()?.to_owned();
    while let Some(code) = parts.next() {
        topic.push(char::from_u32(u32::from_str_radix(code, 16).ok()?)?);
        topic.push_str(parts.next()?);
    }
    Some(topic)
}

/// Whether the names in [`PASSED`] count. A client must not get past an integration by writing its name.
pub(crate) fn has_trusted_names(record: &Record<'_>) -> bool {
    let is_output = record.token.is_some_and(|token| Generation::of(token.incarnation).is_some());
    // A ring may lead through the dead letters of another integration.
    is_output || record.topic.starts_with(TOPIC_PREFIX.trim_end_matches('/'))
}

/// The properties that the dead letter of a message takes over.
pub(crate) fn without_forged_names(record: &Record<'_>) -> Vec<u8> {
    let mut kept = Vec::new();
    for property in RawProperties::new(record.properties).iter() {
        if has_trusted_names(record) || !matches!(property, Property::UserProperty(PASSED, _)) {
            property.encode(&mut kept);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::topic::dead_letter_source;

    use super::*;

    #[test]
    fn a_topic_or_filter_has_a_source_if_it_names_one() {
        assert_eq!(dead_letter_source("$dead_letter/erp"), Some("$dead_letter/erp"));
        assert_eq!(
            dead_letter_source("$dead_letter_shared/t:crew/jobs/+"),
            Some("$dead_letter_shared/t:crew")
        );
        for other in ["$dead_letter/#", "$dead_letter_shared/+/a", "$dead_letter", "#", "a/b"] {
            assert_eq!(dead_letter_source(other), None, "{other}");
        }
    }

    #[test]
    fn the_topic_of_a_dead_letter_has_no_control_character_and_is_restored_for_a_retry() {
        for (topic, escaped) in [("a/%0A", "a/%0A"), ("a\r\n", "a#0D##0A#"), ("\u{ffff}0", "#FFFF#0")] {
            assert_eq!(escape_topic(topic), escaped);
            assert_eq!(unescape_topic(escaped).as_deref(), Some(topic));
        }
    }
}
