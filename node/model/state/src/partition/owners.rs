//! The retained messages of each user with a quota. The index is derived from the records, which name their owner.

use std::collections::BTreeMap;

use holdfast_node_base::message::Record;
use siphasher::sip::SipHasher;

/// The retained messages of one owner.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OwnedRetained {
    /// Bytes of topic, properties and payload, by [`topic_digest`].
    #[prost(btree_map = "fixed64, uint64", tag = "1")]
    pub topics: BTreeMap<u64, u64>,
    /// The same bytes of its delayed messages, by their quota keys. From feature level 15 on.
    #[prost(btree_map = "fixed64, uint64", tag = "2")]
    pub delayed: BTreeMap<u64, u64>,
}

/// Stands for a topic, the same on all nodes.
pub fn topic_digest(topic: &str) -> u64 {
    SipHasher::new().hash(topic.as_bytes())
}

/// The bytes with which a retained message counts for a quota.
pub(super) fn quota_bytes(record: &Record<'_>) -> u64 {
    (record.topic.len() + record.properties.len() + record.payload.len()) as u64
}

#[derive(Debug, Default)]
pub(super) struct Owners(BTreeMap<Box<str>, OwnedRetained>);

impl Owners {
    pub(super) fn get(&self, owner: &str) -> OwnedRetained {
        self.0.get(owner).cloned().unwrap_or_default()
    }

    pub(super) fn add(&mut self, record: &Record<'_>) {
        if let Some(owner) = record.extension.owner() {
            self.0
                .entry(owner.into())
                .or_default()
                .topics
                .insert(topic_digest(record.topic), quota_bytes(record));
        }
    }

    pub(super) fn remove(&mut self, record: &Record<'_>) {
        if let Some(owner) = record.extension.owner()
            && let Some(owned) = self.0.get_mut(owner)
        {
            owned.topics.remove(&topic_digest(record.topic));
            if owned.topics.is_empty() {
                self.0.remove(owner);
            }
        }
    }
}
