//! Selected records of a partition with their offsets, as they travel to a node without a replica.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{BootEpoch, NodeId, Proposer, Sequence};
use holdfast_log::{Entry, GroupId, Offset, Stamp};

use super::Record;
use super::entry::{DEPENDENCIES, append_dependencies, dependencies, split};
use super::entry::{EntryFlags, records};
use super::order::Awaits;

/// Records of one entry with consecutive offsets.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Excerpt {
    /// Offset of the first record.
    #[prost(uint64, tag = "1")]
    pub base: u64,
    /// Group time of the entry, ms.
    #[prost(uint64, tag = "2")]
    pub stamp: u64,
    /// The records, as the payload of an entry.
    #[prost(bytes = "bytes", tag = "3")]
    pub payload: Bytes,
    /// Node, boot epoch and sequence of the proposer of the entry, if its sender knows them.
    #[prost(uint64, repeated, tag = "4")]
    pub proposer: Vec<u64>,
}

impl Excerpt {
    /// Appends the records of `entry` to `out` that `is_wanted` selects by offset and content.
    pub fn select(entry: &Entry, mut is_wanted: impl FnMut(u64, &Record<'_>) -> bool, out: &mut Vec<Self>) {
        let (mut base, mut payload) = (0, Vec::new());
        for (offset, record) in (entry.base.get()..).zip(records(&entry.payload)) {
            if is_wanted(offset, &record) {
                if payload.is_empty() {
                    base = offset;
                    payload.push(EntryFlags::default().get());
                }
                record.encode(&mut payload);
            } else if !payload.is_empty() {
                out.push(Self::of_entry(entry, base, std::mem::take(&mut payload)));
            }
        }
        if !payload.is_empty() {
            out.push(Self::of_entry(entry, base, payload));
        }
    }

    /// Records of `entry` from the offset `base` on, given as a payload. It gets the dependencies if a record needs them.
    pub(crate) fn of_entry(entry: &Entry, base: u64, mut payload: Vec<u8>) -> Self {
        let (Proposer { node, boot, sequence }, list) = (entry.proposer, dependencies(&entry.payload));
        if !list.0.is_empty() && records(&payload).any(|record| record.order.awaits() != Awaits::Nothing) {
            append_dependencies(&mut payload, list);
        }
        Self {
            base,
            stamp: entry.stamp.get(),
            payload: payload.into(),
            proposer: vec![node.get(), boot.get(), sequence.get()],
        }
    }

    /// One record with its offset and the group time of its entry.
    pub fn of_one(record: &Record<'_>, offset: u64, stamp: u64) -> Self {
        let mut payload = vec![EntryFlags::default().get()];
        record.encode(&mut payload);
        Self { base: offset, stamp, payload: payload.into(), proposer: Vec::new() }
    }

    /// The records as an entry of `group`, which workers read like any other. `None`: they are damaged, or there are none.
    pub fn into_entry(self, group: GroupId) -> Option<Arc<Entry>> {
        let (mut rest, mut count) =
            (split(&self.payload).filter(|_| self.payload[0] & !DEPENDENCIES == 0)?.0, 0_u32);
        while count == 0 || !rest.is_empty() {
            (rest, count) = (Record::decode(rest)?.1, count + 1);
        }
        self.base.checked_add(count.into())?;
        let (base, stamp) = (Offset::new(self.base), Stamp::new(self.stamp));
        let mut entry = Entry::excerpt(group, base, count, stamp, self.payload);
        if let [node, boot, sequence] = *self.proposer {
            entry.proposer = Proposer {
                node: NodeId::new(node),
                boot: BootEpoch::new(boot),
                sequence: Sequence::new(sequence),
            };
        }
        Some(Arc::new(entry))
    }
}
