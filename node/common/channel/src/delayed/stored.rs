//! The rows of waiting messages. The log reader reads them as it reads those of retained messages.

use bytes::Bytes;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_state::partition::delayed::{DelayHeader, DelayKey};

use crate::retained_hit::{IndexHit, RecordLocation, RetainedHit};

/// Asks for the row of a message.
pub fn locate(partition: Partition, key: DelayKey) -> IndexHit {
    IndexHit {
        hit: RetainedHit { partition, offset: key.offset, stamp: 0, record: Bytes::new() },
        location: RecordLocation::Row { key: key.row_key(), is_checked: true },
    }
}

/// A waiting message that was read.
pub(super) struct StoredMessage<'a> {
    pub(super) key: DelayKey,
    pub(super) header: DelayHeader,
    pub(super) record: Record<'a>,
}

impl<'a> StoredMessage<'a> {
    pub(super) fn decode(row: &'a RetainedHit) -> Option<Self> {
        let (record, _) = Record::decode(&row.record)?;
        let header = DelayHeader::of(&record)?;
        Some(Self { key: header.key(row.offset, row.stamp), header, record })
    }
}
