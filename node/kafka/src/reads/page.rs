//! A read of a view in one partition, and its result. Both may travel between nodes.

use bytes::Bytes;
use holdfast_node_channel::view::{View, ViewQos0};

/// Bytes of the log after which a read or a fetch ends, however few records it has.
pub(crate) const EXAMINED_BYTES_MAX: u64 = 16 << 20;

/// Which records are read, and in which form.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Selection {
    #[prost(string, repeated, tag = "1")]
    pub(crate) filters: Vec<String>,
    /// Whether copies of QoS 0 belong to it.
    #[prost(bool, tag = "2")]
    pub(crate) copies: bool,
    #[prost(bool, tag = "3")]
    pub(crate) headers: bool,
    /// Only records from this group time on, ms.
    #[prost(uint64, tag = "4")]
    pub(crate) since: u64,
    /// The group time by which records expire, ms.
    #[prost(uint64, tag = "5")]
    pub(crate) now: u64,
}

/// How much is read.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Extent {
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    /// The first record may exceed it.
    #[prost(uint64, tag = "2")]
    pub(crate) bytes_max: u64,
    /// With 0, the read stops at the first record.
    #[prost(uint64, tag = "3")]
    pub(crate) records_max: u64,
    /// The read stops at a larger payload, also if it is the first.
    #[prost(uint64, tag = "4")]
    pub(crate) payload_bytes_max: u64,
    /// The read ends with the entry that reaches this offset.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) below: Option<u64>,
}

/// The question to a node with a replica.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RemoteRead {
    #[prost(message, required, tag = "1")]
    pub(crate) selection: Selection,
    #[prost(message, required, tag = "2")]
    pub(crate) extent: Extent,
}

/// The selected records from an offset on.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Page {
    /// One record batch, or nothing.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) batch: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) records: u64,
    /// Offset of its last record.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) last_offset: Option<u64>,
    /// All offsets below this one are examined.
    #[prost(uint64, tag = "4")]
    pub(crate) next: u64,
    /// Time of the selected record at `next`, for which there was no room.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) unread_stamp: Option<u64>,
    /// The first offset of the replica.
    #[prost(uint64, tag = "6")]
    pub(crate) start: u64,
    /// The next offset of the replica, after the read.
    #[prost(uint64, tag = "7")]
    pub(crate) end: u64,
    /// Passed offsets that are removed or lost, without the gap of a recovery.
    #[prost(uint64, tag = "8")]
    pub(crate) skipped: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) examined_bytes: u64,
}

impl Selection {
    pub(crate) fn of(view: &View, now: u64) -> Self {
        let view = &view.document;
        Self {
            filters: view.topics.clone(),
            copies: view.qos0 == ViewQos0::Forward,
            headers: view.headers,
            since: 0,
            now,
        }
    }
}
