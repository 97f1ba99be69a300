//! Retained and delayed messages that move from a sealed partition to the new partitions of their topics.
//!
//! A message keeps its stamp, and its new offset follows from its old one. So a repeated import changes nothing.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::{Partition, Routing};

use super::delayed::{DelayHeader, DelayKey};
use super::{Match, PartitionState, RetainedRow};
use crate::changes::Changes;

/// Messages for one new partition.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MovedMessages {
    /// Each in the form of a [`RetainedRow`].
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub rows: Vec<Bytes>,
}

/// The new partition of a message of a sealed one, and its row there. `None`: the row is damaged.
pub fn moved_row(route: Routing, sealed: Partition, row: RetainedRow<'_>) -> Option<(Partition, Bytes)> {
    let (record, _) = Record::decode(row.record)?;
    let record = Record { slot: route.topic_slot(record.topic), ..record };
    let moved = RetainedRow::encode(route.moved_offset(sealed, row.offset), row.stamp, &record);
    Some((route.partition_of_slot(record.slot), moved.into()))
}

impl PartitionState {
    /// The retained messages behind a topic, in order. Also those that have expired.
    pub fn retained_after<'a>(&'a self, topic: &str) -> impl Iterator<Item = Match<'a>> + use<'a> {
        let rest = self.retained.range::<str, _>((Bound::Excluded(topic), Bound::Unbounded));
        rest.map(|(topic, retained)| Match { topic, retained })
    }

    /// Whether it has a retained or a delayed message.
    pub fn has_messages(&self) -> bool {
        self.retained_len() + self.delayed.count() > 0
    }

    pub(super) fn import(&mut self, row: &[u8], changes: &mut Changes) {
        let Some(RetainedRow { offset, stamp, record }) = RetainedRow::decode(row) else { return };
        let Some((record, _)) = Record::decode(record) else { return };
        match DelayHeader::of(&record) {
            Some(header) if self.delayed.contains(header.key(offset, stamp)) => {}
            Some(_) => self.delayed.store(offset, stamp, &record, changes),
            None if self.retained.contains_key(record.topic) => {}
            None => self.retain(offset, stamp, &record, changes),
        }
    }

    /// Removes up to `count` retained messages, and as many delayed ones.
    pub(super) fn clear(&mut self, count: usize, changes: &mut Changes) {
        for topic in Vec::from_iter(self.retained.keys().take(count).cloned()) {
            self.remove(&topic, changes);
        }
        for key in
            Vec::from_iter(self.delayed.starting_at(DelayKey::default()).take(count).map(|(key, _)| key))
        {
            self.delayed.remove(key, changes);
        }
    }
}
