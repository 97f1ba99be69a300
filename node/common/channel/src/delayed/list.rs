//! What the leader of a partition tells operators about its delayed messages.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::routing::Partition;
use holdfast_node_state::partition::delayed::{DelayKey, DelayedIndex};
use prost::Message;

use super::sender::DelayedSender;
use super::stored::{StoredMessage, locate};
use crate::retained_hit::{IndexHit, RetainedHit};

/// Messages of the index that a search for one topic looks at for one answer. The next answer continues.
const LOOKS_MAX: usize = 100_000;
/// Bytes of a payload that a list shows.
const PREVIEW_BYTES: usize = 256;

/// Asks a partition for its part of a page.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ListDelayed {
    /// Key at which the page begins.
    #[prost(message, required, tag = "1")]
    pub first: DelayKey,
    /// Only messages whose target has this digest.
    #[prost(fixed64, optional, tag = "2")]
    pub topic: Option<u64>,
    /// Number of messages after which the part ends.
    #[prost(uint64, tag = "3")]
    pub items_max: u64,
    /// Bytes of messages after which it ends.
    #[prost(uint64, tag = "4")]
    pub bytes_max: u64,
}

impl ListDelayed {
    /// The rows to read, and the id at which the list continues.
    pub fn rows(&self, partition: Partition, index: &DelayedIndex) -> (Vec<IndexHit>, Option<String>) {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (looks, (key, waiting)) in index.starting_at(self.first).enumerate() {
            if looks == LOOKS_MAX || rows.len() as u64 == self.items_max || bytes > self.bytes_max {
                let next = HistoryPosition { time: key.due, partition: partition.get(), offset: key.offset };
                return (rows, Some(next.to_string()));
            }
            if self.topic.is_none_or(|topic| topic == waiting.topic) {
                bytes += waiting.bytes;
                rows.push(locate(partition, key));
            }
        }
        (rows, None)
    }
}

/// Answer to [`ListDelayed`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DelayedList {
    /// In the order of their keys.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<ListedMessage>,
    /// Id at which the list of this partition continues.
    #[prost(string, optional, tag = "2")]
    pub next: Option<String>,
}

/// A waiting message in a list.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ListedMessage {
    /// Its key.
    #[prost(message, required, tag = "1")]
    pub key: DelayKey,
    /// Group time at which it was stored, ms.
    #[prost(uint64, tag = "2")]
    pub stamp: u64,
    /// Its target.
    #[prost(string, tag = "3")]
    pub topic: String,
    /// Its QoS.
    #[prost(uint32, tag = "4")]
    pub qos: u32,
    /// Its RETAIN flag.
    #[prost(bool, tag = "5")]
    pub retain: bool,
    /// Client Identifier of its publisher.
    #[prost(string, optional, tag = "6")]
    pub client_id: Option<String>,
    /// Verified user name of its publisher.
    #[prost(string, optional, tag = "7")]
    pub user: Option<String>,
    /// Size of its payload.
    #[prost(uint64, tag = "8")]
    pub payload_bytes: u64,
    /// The start of its payload.
    #[prost(bytes = "bytes", tag = "9")]
    pub preview: Bytes,
}

impl ListedMessage {
    /// The message of a row that was read.
    pub fn of(row: &RetainedHit) -> Option<Self> {
        let StoredMessage { key, header, record } = StoredMessage::decode(row)?;
        let DelayedSender { client_id, user, .. } = DelayedSender::decode(&*header.sender).ok()?;
        // A text is cut between two characters, so that it stays a text.
        let preview_bytes = match std::str::from_utf8(record.payload) {
            Ok(text) => text.floor_char_boundary(PREVIEW_BYTES),
            Err(_) => record.payload.len().min(PREVIEW_BYTES),
        };
        Some(Self {
            key,
            stamp: row.stamp,
            topic: record.topic.to_owned(),
            qos: record.qos.get().into(),
            retain: header.retain,
            client_id,
            user,
            payload_bytes: record.payload.len() as u64,
            preview: row.record.slice_ref(&record.payload[..preview_bytes]),
        })
    }
}

/// Some messages of one partition.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DelayKeys {
    /// Their keys.
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<DelayKey>,
}

impl DelayKeys {
    /// Those of them that were discarded lately.
    pub fn discarded_in(self, index: &DelayedIndex) -> Self {
        let asked = BTreeSet::from_iter(self.keys);
        Self { keys: index.discarded().filter(|key| asked.contains(key)).collect() }
    }
}
