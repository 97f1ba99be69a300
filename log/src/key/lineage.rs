//! The starts of this data directory, and the last known position of each peer's directory.
//!
//! | key | value |
//! | --- | --- |
//! | `13 0 start` | version u8 = 1, start u64, start id u64, writes u64 |
//! | `14 0 node` | the same |
//!
//! Releases that do not know these kinds neither read nor delete them.

use super::record_reader::RecordReader;
use super::{PEER_POSITION, RecordError, START, numbered_key};
use crate::id::{GroupId, NodeId};

/// A state of a data directory: a start, and the synced writes since then.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct WritePosition {
    /// Number of the start, from 1. Only starts with a write count.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// Random id of the start. A copy of the directory repeats the number, but not the id.
    #[prost(fixed64, tag = "2")]
    pub start_id: u64,
    /// Synced writes of the start.
    #[prost(uint64, tag = "3")]
    pub writes: u64,
}

/// These records belong to no group.
pub(crate) const NO_GROUP: GroupId = GroupId::new(0);
/// The first key of all starts, and the key after them.
pub(crate) const STARTS: [[u8; 1]; 2] = [[START], [START + 1]];
/// The same for the positions of peers.
pub(crate) const PEERS: [[u8; 1]; 2] = [[PEER_POSITION], [PEER_POSITION + 1]];

pub(crate) fn start_key(start: u64) -> [u8; 13] {
    numbered_key(START, NO_GROUP, start)
}

pub(crate) fn peer_key(node: NodeId) -> [u8; 13] {
    numbered_key(PEER_POSITION, NO_GROUP, node.get())
}

pub(crate) fn encode(WritePosition { start, start_id, writes }: WritePosition) -> Vec<u8> {
    [&[VERSION][..], &start.to_le_bytes(), &start_id.to_le_bytes(), &writes.to_le_bytes()].concat()
}

pub(crate) fn decode(value: &[u8]) -> Result<WritePosition, RecordError> {
    let mut reader = RecordReader::new("lineage", VERSION, value)?;
    let position = WritePosition { start: reader.u64()?, start_id: reader.u64()?, writes: reader.u64()? };
    reader.end()?;
    Ok(position)
}

const VERSION: u8 = 1;
