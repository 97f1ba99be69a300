//! Selected records of a partition with their offsets, as they travel to a node without a replica.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{Entry, GroupId, Offset, Stamp};

use super::Record;
use super::entry::{EntryFlags, records};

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
}

impl Excerpt {
    /// Appends the records of `entry` to `out` that `is_wanted` selects by offset and content.
    pub fn select(entry: &Entry, mut is_wanted: impl FnMut(u64, &Record<'_>) -> bool, out: &mut Vec<Self>) {
        let (mut base, mut payload, stamp) = (0, Vec::new(), entry.stamp.get());
        for (offset, record) in (entry.base.get()..).zip(records(&entry.payload)) {
            if is_wanted(offset, &record) {
                if payload.is_empty() {
                    base = offset;
                    payload.push(EntryFlags::default().get());
                }
                record.encode(&mut payload);
            } else if !payload.is_empty() {
                out.push(Self { base, stamp, payload: std::mem::take(&mut payload).into() });
            }
        }
        if !payload.is_empty() {
            out.push(Self { base, stamp, payload: payload.into() });
        }
    }

    /// One record with its offset and the group time of its entry.
    pub fn of_one(record: &Record<'_>, offset: u64, stamp: u64) -> Self {
        let mut payload = vec![EntryFlags::default().get()];
        record.encode(&mut payload);
        Self { base: offset, stamp, payload: payload.into() }
    }

    /// The records as an entry of `group`, which workers read like any other. `None`: they are damaged, or there are none.
    pub fn into_entry(self, group: GroupId) -> Option<Arc<Entry>> {
        let (mut rest, mut count) = (self.payload.strip_prefix(&[EntryFlags::default().get()])?, 0_u32);
        while count == 0 || !rest.is_empty() {
            (rest, count) = (Record::decode(rest)?.1, count + 1);
        }
        self.base.checked_add(count.into())?;
        let (base, stamp) = (Offset::new(self.base), Stamp::new(self.stamp));
        Some(Arc::new(Entry::excerpt(group, base, count, stamp, self.payload)))
    }
}
