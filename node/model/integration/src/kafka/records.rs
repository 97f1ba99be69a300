//! Makes Kafka records of messages.

use std::collections::BTreeMap;
use std::ops::Range;

use super::partitioner::key_hash;
use super::record_batch::{put_bytes, put_varint};
use crate::batch::{Message, MessageId, TargetContext};
use crate::failure::Failure;
use crate::format::body::BodyFormat;
use crate::format::template::TextTemplate;
use crate::format::values::{Placeholder, Values};
use crate::outcome::Preview;

/// The reason for a message whose values give no legal name.
pub const INVALID_TOPIC: &str = "the name of the Kafka topic is invalid";

/// Prefix of the headers that describe the message.
pub(super) const HEADER_PREFIX: &str = "mqtt.";
static HEADERS: [(&str, Placeholder); 4] = [
    ("mqtt.id", Placeholder::Id),
    ("mqtt.topic", Placeholder::Topic),
    ("mqtt.qos", Placeholder::Qos),
    ("mqtt.client_id", Placeholder::ClientId),
];
/// Room for key and headers of one record. Unit: bytes.
const HEADERS_BYTES: usize = 192;
/// Size of a record, at most. A broker closes the connection after a request of 100 MiB, and names no reason.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 20;

/// A message as a record.
pub struct RenderedRecord {
    /// The message that it was made of.
    pub id: MessageId,
    /// Unit: ms since 1970.
    pub timestamp: i64,
    /// Chooses its partition.
    pub hash: u32,
    /// Its key, value and headers in [`RenderedRecords::bytes`].
    pub content: Range<usize>,
}

/// The records of a batch.
pub struct RenderedRecords {
    /// By Kafka topic, in the order of the batch.
    pub topics: BTreeMap<String, Vec<RenderedRecord>>,
    /// The encoded records, one after the other.
    pub bytes: Vec<u8>,
}

/// Topic, key, headers and value of the records of an integration.
pub struct RecordFormat {
    /// The Kafka topic.
    pub topic: TextTemplate,
    /// `None`: records have no key.
    pub(super) key: Option<TextTemplate>,
    pub(super) headers: BTreeMap<String, TextTemplate>,
    pub(super) value: BodyFormat,
    /// Whether the deletion of a retained message has no value.
    pub(super) tombstones: bool,
    /// Size of a record, at most.
    pub(super) bytes_max: usize,
}

impl RecordFormat {
    /// The topic, if it is the same for all messages.
    pub fn fixed_topic(&self) -> Option<String> {
        topic_name(&self.topic.sample()).filter(|_| !self.topic.varies())
    }

    /// Renders messages as records.
    pub fn render(
        &self,
        messages: &[Message<'_>],
        context: &TargetContext,
    ) -> Result<RenderedRecords, Failure> {
        let mut bytes =
            Vec::with_capacity(messages.iter().map(|one| one.payload.len() + HEADERS_BYTES).sum());
        let (mut topics, mut scratch) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let mut fixed = self.fixed_topic().map(|topic| (topic, Vec::with_capacity(messages.len())));
        for message in messages {
            let values = Values::new(message, context);
            let record = self.record(&values, &mut bytes, &mut scratch)?;
            match &mut fixed {
                Some((_, records)) => records.push(record),
                None => topics.entry(self.topic_for(&values)?).or_default().push(record),
            }
        }
        topics.extend(fixed);
        Ok(RenderedRecords { topics, bytes })
    }

    /// One record as people read it.
    pub fn preview(&self, values: &Values<'_>) -> Result<Preview, Failure> {
        let (mut value, mut headers) = (Vec::new(), Vec::new());
        let has_value = self.write_value(values, &mut value)?;
        self.each_header(values, |name, text| headers.push((name.to_owned(), text.to_owned())))?;
        Ok(Preview {
            destination: self.topic_for(values)?,
            key: self.key_for(values)?,
            headers,
            ..if has_value { Preview::of_body(&value) } else { Preview::default() }
        })
    }

    fn record(
        &self,
        values: &Values<'_>,
        out: &mut Vec<u8>,
        scratch: &mut Vec<u8>,
    ) -> Result<RenderedRecord, Failure> {
        let (start, key, message) = (out.len(), self.key_for(values)?, values.message);
        match &key {
            Some(key) => put_bytes(key.as_bytes(), out),
            None => put_varint(-1, out),
        }
        scratch.clear();
        if self.write_value(values, scratch)? {
            put_bytes(scratch, out);
        } else {
            put_varint(-1, out);
        }
        scratch.clear();
        let mut count = 0;
        self.each_header(values, |name, text| {
            put_bytes(name.as_bytes(), scratch);
            put_bytes(text.as_bytes(), scratch);
            count += 1;
        })?;
        put_varint(count, out);
        out.extend_from_slice(scratch);
        if out.len() - start > self.bytes_max {
            return Err(Failure::refused(format!("the record exceeds {} bytes", self.bytes_max)));
        }
        // Without a key the MQTT topic chooses the partition, so that it stays in order.
        let hash = key_hash(key.as_deref().unwrap_or(message.topic).as_bytes());
        Ok(RenderedRecord {
            id: message.id,
            timestamp: message.timestamp as i64,
            hash,
            content: start..out.len(),
        })
    }

    /// Returns whether the record has a value.
    fn write_value(&self, values: &Values<'_>, out: &mut Vec<u8>) -> Result<bool, Failure> {
        if self.tombstones && values.message.retain && values.message.payload.is_empty() {
            return Ok(false);
        }
        self.value.write(values, out).map(|()| true)
    }

    fn topic_for(&self, values: &Values<'_>) -> Result<String, Failure> {
        topic_name(&self.topic.render(values)?).ok_or_else(|| Failure::refused(INVALID_TOPIC))
    }

    fn key_for(&self, values: &Values<'_>) -> Result<Option<String>, Failure> {
        self.key.as_ref().map(|key| key.render(values)).transpose()
    }

    fn each_header(&self, values: &Values<'_>, mut add: impl FnMut(&str, &str)) -> Result<(), Failure> {
        for (name, placeholder) in &HEADERS {
            if let Some(text) = values.text(placeholder) {
                add(name, &text);
            }
        }
        for (name, template) in &self.headers {
            add(name, &template.render(values)?);
        }
        // A publisher must not forge the headers above.
        let is_free = |name: &str| !name.starts_with(HEADER_PREFIX) && !self.headers.contains_key(name);
        values.user_properties().filter(|(name, _)| is_free(name)).for_each(|(name, text)| add(name, text));
        Ok(())
    }
}

/// A text with dots for its slashes. `None`: Kafka allows no such topic, or keeps it for itself.
pub(super) fn topic_name(text: &str) -> Option<String> {
    let name = text.replace('/', ".");
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let is_reserved = matches!(&*name, "" | "." | "..") || name.starts_with("__");
    (is_legal && !is_reserved && name.len() <= 249).then_some(name)
}
