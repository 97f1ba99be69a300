//! A message that is offered to receivers, and its position in the log if it has one.

use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::message::Record;
use holdfast_node_base::message::records;

/// A position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    /// Number of the partition.
    pub partition: u16,
    /// Offset in the partition.
    pub offset: u64,
}

impl LogPosition {
    /// The position of an offset in a partition.
    #[inline]
    pub fn new(partition: u16, offset: u64) -> Self {
        Self { partition, offset }
    }
}

/// As events between workers carry it.
impl From<(u16, u64)> for LogPosition {
    fn from((partition, offset): (u16, u64)) -> Self {
        Self { partition, offset }
    }
}

impl From<LogPosition> for (u16, u64) {
    fn from(position: LogPosition) -> Self {
        (position.partition, position.offset)
    }
}

/// A record in the log, with the entry that holds it.
#[derive(Clone, Copy, Debug)]
pub struct LogRecord<'a> {
    /// Position of the record.
    pub position: LogPosition,
    /// The entry.
    pub entry: &'a Arc<Entry>,
}

/// The source of a message.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// QoS 0: the message is in memory only.
    Qos0 {
        /// Group time at which it was routed, ms.
        stamp: u64,
    },
    /// The log.
    Log(LogRecord<'a>),
}

/// A message that is offered to receivers.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The message itself.
    pub record: &'a Record<'a>,
    /// Seconds that are left of its Message Expiry Interval.
    pub expiry: Option<u32>,
    /// Its source.
    pub origin: Origin<'a>,
}

/// Records of an entry, each with its offset and the bytes that begin with it.
pub struct OffsetRecords<'a> {
    offset: u64,
    rest: &'a [u8],
    last_topic: &'a str,
}

/// A place in a partition at which a reader goes on.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub(crate) offset: u64,
    /// Bytes of this record and the later ones of its entry; `None`: they are not known.
    pub(crate) rest_bytes: Option<u32>,
}

impl Candidate {
    /// The record at an offset, which has so many bytes with the later ones of its entry.
    #[inline]
    pub fn at(offset: u64, rest_bytes: u32) -> Self {
        Self { offset, rest_bytes: Some(rest_bytes) }
    }
}

impl<'a> OffsetRecords<'a> {
    /// The offset of the next record. After a skip it may lie behind the entry.
    #[inline]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Goes on at a later place. `entry` is the one of these records.
    #[inline]
    pub fn skip_to(&mut self, entry: &'a Entry, candidate: Candidate) {
        let Candidate { offset, rest_bytes } = candidate;
        if offset <= self.offset {
            return;
        }
        self.rest = match rest_bytes {
            _ if offset >= entry.end().get() => &[],
            Some(bytes) => &self.rest[self.rest.len() - bytes as usize..],
            None => records_from(entry, offset).rest,
        };
        self.offset = offset;
    }
}

impl<'a> Iterator for OffsetRecords<'a> {
    type Item = (u64, Record<'a>, &'a [u8]);

    /// Inlined, so that a record is not copied from one iterator to the next.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let (offset, bytes) = (self.offset, self.rest);
        let (record, rest) =
            Record::decode_after(bytes, self.last_topic).expect("a committed record was encoded whole");
        *self = Self { offset: offset + 1, rest, last_topic: record.topic };
        Some((offset, record, bytes))
    }
}

/// The records of an entry from an offset on.
#[inline]
pub fn records_from(entry: &Entry, from: u64) -> OffsetRecords<'_> {
    let (base, mut walk) = (entry.base.get(), records(&entry.payload));
    walk.skip_records(from.saturating_sub(base));
    OffsetRecords { offset: from.max(base), rest: walk.rest(), last_topic: "" }
}

impl Origin<'_> {
    /// `None`: the message is not stored.
    #[inline]
    pub fn position(self) -> Option<LogPosition> {
        if let Self::Log(from) = self { Some(from.position) } else { None }
    }

    /// Group time at which the message was stored or routed, ms.
    #[inline]
    pub fn stamp(self) -> u64 {
        match self {
            Self::Qos0 { stamp } => stamp,
            Self::Log(from) => from.entry.stamp.get(),
        }
    }
}
