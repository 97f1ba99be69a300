//! The last replica of a group that was retired on this disk.
//!
//! | key | value |
//! | --- | --- |
//! | `12 group` | version u8 = 1, replica u64 |
//!
//! A retired replica has lost its vote and its log, so its id must never be opened again.

use super::record_reader::RecordReader;
use super::{RecordError, TOMBSTONE, group_key};
use crate::id::{GroupId, ReplicaId};

/// The key of a group's tombstone.
pub(crate) fn key(group: GroupId) -> [u8; 5] {
    group_key(TOMBSTONE, group)
}

/// The first key of all tombstones, and the key after them.
pub(crate) const RANGE: [[u8; 1]; 2] = [[TOMBSTONE], [TOMBSTONE + 1]];

pub(crate) fn encode(replica: ReplicaId) -> Vec<u8> {
    [&[VERSION][..], &replica.get().to_le_bytes()].concat()
}

pub(crate) fn decode(value: &[u8]) -> Result<ReplicaId, RecordError> {
    let mut reader = RecordReader::new("tombstone", VERSION, value)?;
    let replica = ReplicaId::new(reader.u64()?);
    reader.end()?;
    Ok(replica)
}

const VERSION: u8 = 1;
