//! Makes Kafka records of the messages that a view selects.

use bytes::Bytes;
use holdfast_codec::{Property, RawProperties};
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_integration::kafka::record_batch::{
    Compression, ProducerSequence, RecordBatchBuilder, put_bytes, put_varint,
};

use super::page::Selection;

pub(super) fn finish(batch: RecordBatchBuilder) -> Bytes {
    batch
        .finish(Compression::None, ProducerSequence { producer_id: -1, producer_epoch: -1, first: -1 })
        .expect("only compression can fail")
}

/// A batch behind which a consumer continues without seeing a record. An empty batch would stop some clients.
pub(crate) fn marker(offset: u64, time: u64) -> Bytes {
    finish(RecordBatchBuilder::commit_marker(offset, time.cast_signed()))
}

/// Selects and encodes the records of one partition.
pub(super) struct RecordFormat<'a> {
    selection: &'a Selection,
    /// For each filter the text with which all its topics begin.
    prefixes: Vec<&'a str>,
    /// `mqtt.id` up to the offset.
    id_prefix: String,
    content: Vec<u8>,
}

impl<'a> RecordFormat<'a> {
    pub(super) fn new(selection: &'a Selection, cluster: &str, partition: Partition) -> Self {
        // `a/#` matches `a` too.
        let prefixes = selection
            .filters
            .iter()
            .map(|filter| filter.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/'));
        Self {
            selection,
            prefixes: prefixes.collect(),
            id_prefix: format!("{cluster}-{}-", partition.get()),
            content: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn selects(&self, record: &Record<'_>, stamp: u64) -> bool {
        let Selection { filters, copies, since, now, .. } = self.selection;
        self.prefixes
            .iter()
            .zip(filters)
            .any(|(prefix, filter)| record.topic.starts_with(prefix) && matches_filter(filter, record.topic))
            && stamp >= *since
            && (!record.is_copy() || *copies && !record.extension.is_queued())
            && !record.is_repeat()
            && record.expiry.is_none_or(|seconds| now.saturating_sub(stamp) < 1_000 * u64::from(seconds))
    }

    /// Key, value and headers.
    #[inline]
    pub(super) fn content(&mut self, record: &Record<'_>, offset: u64) -> &[u8] {
        let out = &mut self.content;
        out.clear();
        put_bytes(record.topic.as_bytes(), out);
        put_bytes(record.payload, out);
        if !self.selection.headers {
            put_varint(0, out);
            return out;
        }
        let mut count = 1;
        each_header(record, |_, _| count += 1);
        put_varint(count, out);
        let digits = offset.max(1).ilog10() as usize + 1;
        put_bytes(b"mqtt.id", out);
        put_varint((self.id_prefix.len() + digits) as i64, out);
        out.extend_from_slice(self.id_prefix.as_bytes());
        out.resize(out.len() + digits, b'0');
        out.iter_mut().rev().take(digits).fold(offset, |rest, digit| {
            *digit += (rest % 10) as u8;
            rest / 10
        });
        each_header(record, |name, value| {
            put_bytes(name.as_bytes(), out);
            put_bytes(value, out);
        });
        out
    }
}

/// The headers after `mqtt.id`.
#[inline]
fn each_header(record: &Record<'_>, mut add: impl FnMut(&str, &[u8])) {
    add("mqtt.topic", record.topic.as_bytes());
    add("mqtt.qos", &[b'0' + record.qos.get()]);
    if let Some(client_id) = record.extension.client_id() {
        add("mqtt.client_id", client_id.as_bytes());
    }
    if record.retain {
        add("mqtt.retain", b"true");
    }
    if record.properties.is_empty() {
        return;
    }
    for property in RawProperties::new(record.properties).iter() {
        match property {
            Property::ContentType(text) => add("mqtt.content_type", text.as_bytes()),
            Property::ResponseTopic(topic) => add("mqtt.response_topic", topic.as_bytes()),
            Property::CorrelationData(bytes) => add("mqtt.correlation_data", bytes),
            // A publisher must not forge the other headers.
            Property::UserProperty(name, text) if !name.starts_with("mqtt.") => add(name, text.as_bytes()),
            _ => {}
        }
    }
}
