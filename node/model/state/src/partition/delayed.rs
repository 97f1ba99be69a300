//! Delayed messages that wait in the partition of their target. Each has a row, and only their index is in memory.
//!
//! The record that publishes or discards a message has a token that names it. The token is a repeat once the message no longer
//! waits, so the log gets exactly one such record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_base::message::{Extension, Order, Record, Token};
use prost::Message;

use super::owners::{OwnedRetained, quota_bytes, topic_digest};
use super::retained::RetainedRow;
use crate::changes::Changes;

pub(super) const DELAYED: u8 = b'd';
/// The incarnation of the tokens. It looks like that of an outbox, so no takeover drops the record, and no group has this number.
const INCARNATION: u64 = 0x7fff << 48;
/// Discarded messages that are remembered for the operator who has cancelled them. Beyond that, the oldest is forgotten.
const DISCARDED_MAX: usize = 8_192;

/// What the record of a waiting message has beside the message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DelayHeader {
    /// The delay. It is always encoded, because an empty header is none.
    #[prost(uint32, required, tag = "1")]
    pub seconds: u32,
    /// The RETAIN flag with which the message is published.
    #[prost(bool, tag = "2")]
    pub retain: bool,
    /// Subject for whose quotas it counts.
    #[prost(string, optional, tag = "3")]
    pub owner: Option<String>,
    /// Stands for the message in the quota of delayed messages. The node of the client needs that before there is an offset.
    #[prost(fixed64, optional, tag = "4")]
    pub quota_key: Option<u64>,
    /// Whether it counts for the quota of retained messages, from now on.
    #[prost(bool, tag = "5")]
    pub counts_as_retained: bool,
    /// Names and permissions of the publisher. The state machine does not read them.
    #[prost(bytes = "vec", tag = "6")]
    pub sender: Vec<u8>,
}

impl DelayHeader {
    /// The header of a record. `None`: it is no waiting message.
    pub fn of(record: &Record<'_>) -> Option<Self> {
        Self::decode(record.extension.delay_header()?).ok()
    }

    /// The record with which `message` waits. No subscriber gets it.
    pub fn waiting_record<'a>(&self, message: Record<'a>, block: &'a mut Vec<u8>) -> Record<'a> {
        Record { retain: false, extension: Extension::waiting(&self.encode_to_vec(), block), ..message }
    }

    /// The key of the message that was stored at this offset and group time.
    pub fn key(&self, offset: u64, stamp: u64) -> DelayKey {
        // A stamp is rounded down, so without the last millisecond the message could be early.
        DelayKey { due: stamp + u64::from(self.seconds) * 1_000 + 1, offset }
    }
}

/// Identifies a waiting message in its partition. Messages are published in the order of their keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct DelayKey {
    /// Group time from which it may be published, ms.
    #[prost(uint64, tag = "1")]
    pub due: u64,
    /// Offset at which it was stored.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

impl DelayKey {
    /// The key of its row, whose value has the form of a [`RetainedRow`].
    pub fn row_key(self) -> Vec<u8> {
        [&[DELAYED][..], &self.due.to_be_bytes(), &self.offset.to_be_bytes()].concat()
    }

    /// The token of the record that publishes or discards the message.
    pub fn token(self) -> Token {
        Token { incarnation: INCARNATION, token: self.offset, lowest_open: self.due }
    }

    pub(super) fn of_token(token: Token) -> Option<Self> {
        (token.incarnation == INCARNATION).then_some(Self { due: token.lowest_open, offset: token.token })
    }

    /// The record that discards the message. No subscriber gets it.
    pub fn discarding_record(self) -> Record<'static> {
        Record {
            qos: Qos::AtMostOnce,
            retain: false,
            slot: 0,
            publisher: 0,
            epoch: 0,
            expiry: None,
            token: Some(self.token()),
            order: Order::default(),
            extension: Extension::SILENT,
            topic: "$SYS/delayed",
            properties: &[],
            payload: &[],
        }
    }
}

/// What the index knows of a message.
#[derive(Debug)]
pub struct Waiting {
    /// The [`topic_digest`] of its target.
    pub topic: u64,
    /// Bytes of topic, properties and payload.
    pub bytes: u64,
    charge: Option<Box<Charge>>,
}

/// How a message counts for quotas. See [`DelayHeader`].
#[derive(Debug)]
struct Charge {
    owner: Arc<str>,
    quota_key: Option<u64>,
    counts_as_retained: bool,
}

/// The waiting messages of a subject with quotas.
#[derive(Debug, Default)]
struct Usage {
    /// Bytes by quota key.
    delayed: BTreeMap<u64, u64>,
    /// Number of the messages that will be retained, by the digest of their topic and their bytes.
    retained: BTreeMap<(u64, u64), u64>,
}

/// The waiting messages of a partition.
#[derive(Debug, Default)]
pub struct DelayedIndex {
    waiting: BTreeMap<DelayKey, Waiting>,
    bytes: u64,
    usages: BTreeMap<Arc<str>, Usage>,
    /// Not stored: the last messages that were discarded.
    discarded: VecDeque<DelayKey>,
}

impl DelayedIndex {
    /// Number of messages.
    pub fn count(&self) -> usize {
        self.waiting.len()
    }

    /// Bytes of their topics, properties and payloads.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Milliseconds for which the first message has been due at the group time `now`. `None`: none is due.
    pub fn overdue_ms(&self, now: u64) -> Option<u64> {
        now.checked_sub(self.waiting.keys().next()?.due)
    }

    /// The messages from a key on.
    pub fn starting_at(&self, first: DelayKey) -> impl Iterator<Item = (DelayKey, &Waiting)> {
        self.waiting.range(first..).map(|(key, waiting)| (*key, waiting))
    }

    /// The last messages that ended without being published.
    pub fn discarded(&self) -> impl Iterator<Item = DelayKey> {
        self.discarded.iter().copied()
    }

    pub(super) fn contains(&self, key: DelayKey) -> bool {
        self.waiting.contains_key(&key)
    }

    /// Adds the waiting messages of a subject to its retained ones. A topic counts with the largest of its messages.
    pub(super) fn add_usage(&self, owner: &str, owned: &mut OwnedRetained) {
        let Some(usage) = self.usages.get(owner) else { return };
        owned.delayed.clone_from(&usage.delayed);
        for &(topic, bytes) in usage.retained.keys() {
            let counted = owned.topics.entry(topic).or_default();
            *counted = bytes.max(*counted);
        }
    }

    /// Stores a record, if it is a waiting message.
    pub(super) fn store(&mut self, offset: u64, stamp: u64, record: &Record<'_>, changes: &mut Changes) {
        if let Some(key) = self.insert(offset, stamp, record) {
            changes.put_bytes(key.row_key(), RetainedRow::encode(offset, stamp, record));
        }
    }

    pub(super) fn load(&mut self, row_key: &[u8], value: &[u8]) -> Option<()> {
        let row = RetainedRow::decode(value)?;
        let (record, _) = Record::decode(row.record).filter(|(_, rest)| rest.is_empty())?;
        (self.insert(row.offset, row.stamp, &record)?.row_key() == row_key).then_some(())
    }

    fn insert(&mut self, offset: u64, stamp: u64, record: &Record<'_>) -> Option<DelayKey> {
        let header = DelayHeader::of(record)?;
        let key = header.key(offset, stamp);
        let topic = topic_digest(record.topic);
        let bytes = quota_bytes(record);
        let DelayHeader { owner, quota_key, counts_as_retained, .. } = header;
        let charge = owner.map(|owner| {
            let entry = self.usages.entry(owner.into());
            let owner = Arc::clone(entry.key());
            let usage = entry.or_default();
            usage.delayed.extend(quota_key.map(|quota_key| (quota_key, bytes)));
            if counts_as_retained {
                *usage.retained.entry((topic, bytes)).or_default() += 1;
            }
            Box::new(Charge { owner, quota_key, counts_as_retained })
        });
        self.bytes += bytes;
        self.waiting.insert(key, Waiting { topic, bytes, charge });
        Some(key)
    }

    /// Removes the message that `record` publishes or discards.
    pub(super) fn finish(&mut self, key: DelayKey, record: &Record<'_>, changes: &mut Changes) {
        if self.remove(key, changes) && record.extension == Extension::SILENT {
            self.discarded.truncate(DISCARDED_MAX - 1);
            self.discarded.push_front(key);
        }
    }

    /// Returns whether the message was waiting.
    pub(super) fn remove(&mut self, key: DelayKey, changes: &mut Changes) -> bool {
        let Some(waiting) = self.waiting.remove(&key) else { return false };
        changes.delete(key.row_key());
        self.bytes -= waiting.bytes;
        self.free_quota(waiting);
        true
    }

    fn free_quota(&mut self, Waiting { topic, bytes, charge }: Waiting) {
        let Some(charge) = charge else { return };
        let Some(usage) = self.usages.get_mut(&charge.owner) else { return };
        if let Some(quota_key) = charge.quota_key {
            usage.delayed.remove(&quota_key);
        }
        if charge.counts_as_retained
            && let Some(count @ 2..) = usage.retained.remove(&(topic, bytes))
        {
            usage.retained.insert((topic, bytes), count - 1);
        }
        if usage.delayed.is_empty() && usage.retained.is_empty() {
            self.usages.remove(&charge.owner);
        }
    }
}
