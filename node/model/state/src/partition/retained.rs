//! A retained message: its row on disk, and its entry in the index.

use holdfast_node_base::message::Record;

use super::memory::Footprint;
use super::replacements::RetainedVersion;

pub(super) const RETAINED: u8 = b'r';
/// Memory of an entry of a B-tree beside its name, with the unused part of its node. Unit: bytes.
const ENTRY_BYTES: usize = 112;

/// The value of a row: offset and stamp as u64 in little-endian order, then the record without its token.
///
/// In a row of 0.6.0 two more bytes may follow, which mean nothing any more.
#[derive(Clone, Copy, Debug)]
pub struct RetainedRow<'a> {
    /// Offset of the message.
    pub offset: u64,
    /// Group time of the message in milliseconds.
    pub stamp: u64,
    /// The encoded [`Record`].
    pub record: &'a [u8],
}

impl<'a> RetainedRow<'a> {
    /// The key of the row of a topic.
    pub fn key(topic: &str) -> Vec<u8> {
        [&[RETAINED], topic.as_bytes()].concat()
    }

    /// The value for a message.
    pub fn encode(offset: u64, stamp: u64, record: &Record<'_>) -> Vec<u8> {
        let mut row =
            Vec::with_capacity(64 + record.topic.len() + record.properties.len() + record.payload.len());
        row.extend_from_slice(&offset.to_le_bytes());
        row.extend_from_slice(&stamp.to_le_bytes());
        Record { token: None, order: Default::default(), ..*record }.encode(&mut row);
        row
    }

    /// `None`: the value is too short.
    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let (offset, value) = value.split_first_chunk()?;
        let (stamp, rest) = value.split_first_chunk()?;
        let record = match rest.split_last_chunk::<2>() {
            Some((record, _)) if has_own_length(record) => record,
            _ => rest,
        };
        Some(Self { offset: u64::from_le_bytes(*offset), stamp: u64::from_le_bytes(*stamp), record })
    }
}

/// Whether these bytes are as long as the record that they begin says.
fn has_own_length(record: &[u8]) -> bool {
    record.split_first_chunk().is_some_and(|(len, body)| u32::from_le_bytes(*len) as usize == body.len())
}

/// The retained message of a topic.
#[derive(Debug, PartialEq, Eq)]
pub struct Retained {
    /// Offset of the message.
    pub offset: u64,
    /// Group time of the message in milliseconds.
    pub stamp: u64,
    /// The encoded [`Record`]. Of a message that a node keeps only on disk, its header or nothing.
    pub record: Box<[u8]>,
    /// Length of the whole record.
    bytes: u32,
    /// Whether it has an expiry or an owner, which the index has to know.
    needs_header: bool,
}

impl Retained {
    pub(super) fn new(decoded: &Record<'_>, row: RetainedRow<'_>, is_cached: bool) -> Self {
        let needs_header = decoded.expiry.is_some() || decoded.extension.owner().is_some();
        let mut header = Vec::new();
        if needs_header && !is_cached {
            Record {
                token: None,
                order: Default::default(),
                topic: "-",
                properties: &[],
                payload: &[],
                ..*decoded
            }
            .encode(&mut header);
        }
        let record = if is_cached { row.record } else { &header }.into();
        let bytes = u32::try_from(row.record.len()).expect("a record fits a packet");
        Self { offset: row.offset, stamp: row.stamp, record, bytes, needs_header }
    }

    /// The message. The default state keeps each one in memory.
    pub fn record(&self) -> Record<'_> {
        self.cached().and_then(Record::decode).expect("it is in memory").0
    }

    /// The encoded record. `None`: it is only on disk.
    pub fn cached(&self) -> Option<&[u8]> {
        (self.record.len() == self.bytes as usize).then_some(&self.record)
    }

    /// Its offset and length.
    pub fn version(&self) -> RetainedVersion {
        RetainedVersion { offset: self.offset, bytes: self.bytes }
    }

    /// A record with its expiry and owner, if it has either.
    pub(super) fn header(&self) -> Option<Record<'_>> {
        Some(self.needs_header.then(|| Record::decode(&self.record))??.0)
    }

    pub(super) fn expires_at(&self) -> Option<u64> {
        self.header()?.expiry.map(|seconds| self.stamp.saturating_add(u64::from(seconds) * 1_000))
    }

    /// An expiry or an owner counts as a second entry.
    pub(super) fn footprint(&self, topic: &str) -> Footprint {
        let cache = self.cached().map_or(0, <[u8]>::len);
        let index =
            (ENTRY_BYTES + topic.len()) * (1 + usize::from(self.needs_header)) + self.record.len() - cache;
        Footprint { index: index as u64, cache: cache as u64 }
    }
}
