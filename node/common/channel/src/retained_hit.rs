//! Retained messages on their way from the index to a worker.

use bytes::Bytes;
use holdfast_node_base::routing::Partition;

/// One retained message.
#[derive(Clone, Debug)]
pub struct RetainedHit {
    /// Partition.
    pub partition: Partition,
    /// Offset of its publish.
    pub offset: u64,
    /// Group time, ms.
    pub stamp: u64,
    /// The record.
    pub record: Bytes,
}

/// A retained message that a scan of the index has found.
#[derive(Debug)]
pub struct IndexHit {
    /// Its record is empty, unless it is cached.
    pub hit: RetainedHit,
    /// Where its record is.
    pub location: RecordLocation,
}

/// Where the record of a retained message is.
#[derive(Debug, PartialEq, Eq)]
pub enum RecordLocation {
    /// In the hit.
    Cache,
    /// In a row, unless it was replaced since the scan.
    Row {
        /// Key of the row.
        key: Vec<u8>,
        /// Whether the offset in the row is compared. Only a planted fault leaves that out.
        is_checked: bool,
    },
    /// Only in the log, because it was replaced.
    Log,
}
