//! Kafka's record batch, version 2 (Kafka documentation, 5.3).
//!
//! The encoder of `kafka_protocol` takes a header name only once, and MQTT allows a user property several times.

use std::io::Write;

use bytes::{BufMut, Bytes};
use serde::Deserialize;

/// Bytes before the records.
const HEAD_BYTES: usize = 61;
/// Position of the checksum. It covers all that follows it.
const CRC_AT: usize = 17;
/// Bits of the attributes of a batch.
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// The setting `compression`. The numbers are those of a batch's attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    /// No compression.
    #[default]
    None = 0,
    /// LZ4 frames.
    Lz4 = 3,
    /// Zstandard.
    Zstd = 4,
}

/// Identifies a batch, so that a partition stores it only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerSequence {
    /// The id that a broker has given to the producer.
    pub producer_id: i64,
    /// The epoch of that id.
    pub producer_epoch: i16,
    /// Sequence number of the first record.
    pub first: i32,
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

/// Appends a number in zigzag form.
#[inline]
pub fn put_varint(number: i64, out: &mut Vec<u8>) {
    let mut rest = zigzag(number);
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn varint_length(number: i64) -> usize {
    (zigzag(number) | 1).ilog2() as usize / 7 + 1
}

/// Appends bytes behind their length.
#[inline]
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// Collects the records of one batch.
pub struct RecordBatchBuilder {
    bytes: Vec<u8>,
    base_offset: u64,
    last_offset_delta: i32,
    attributes: i16,
    count: i32,
    first_timestamp: i64,
    max_timestamp: i64,
}

impl RecordBatchBuilder {
    /// A builder with room for records of this size.
    pub fn with_capacity(record_bytes: usize) -> Self {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + record_bytes);
        bytes.resize(HEAD_BYTES, 0);
        Self {
            bytes,
            count: 0,
            base_offset: 0,
            last_offset_delta: -1,
            attributes: 0,
            first_timestamp: 0,
            max_timestamp: 0,
        }
    }

    /// Appends a record. `content` is its key, value and headers. Unit of `timestamp`: ms since 1970.
    pub fn push(&mut self, timestamp: i64, content: &[u8]) {
        self.push_at(self.count as u64, timestamp, content);
    }

    /// A control batch that commits a transaction. Consumers hide it, and continue behind its offset.
    pub fn commit_marker(offset: u64, timestamp: i64) -> Self {
        let (mut batch, mut content) =
            (Self { attributes: TRANSACTIONAL | CONTROL, ..Self::with_capacity(0) }, Vec::new());
        put_bytes(&[0, 0, 0, 1], &mut content); // version, type
        put_bytes(&[0; 6], &mut content); // version, coordinator epoch
        put_varint(0, &mut content);
        batch.push_at(offset, timestamp, &content);
        batch
    }

    /// Size of the batch without compression.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the batch can have a record with this offset: its deltas have 32 bits.
    #[inline]
    pub fn reaches(&self, offset: u64) -> bool {
        self.count == 0 || i32::try_from(offset - self.base_offset).is_ok()
    }

    /// As [`RecordBatchBuilder::push`], at a higher offset that the batch reaches.
    #[inline]
    pub fn push_at(&mut self, offset: u64, timestamp: i64, content: &[u8]) {
        if self.count == 0 {
            (self.base_offset, self.first_timestamp) = (offset, timestamp);
        }
        self.last_offset_delta = (offset - self.base_offset) as i32;
        let (time_delta, offset_delta) =
            (timestamp - self.first_timestamp, i64::from(self.last_offset_delta));
        let length = 1 + varint_length(time_delta) + varint_length(offset_delta) + content.len();
        put_varint(length as i64, &mut self.bytes);
        // A record has no attributes.
        self.bytes.push(0);
        put_varint(time_delta, &mut self.bytes);
        put_varint(offset_delta, &mut self.bytes);
        self.bytes.extend_from_slice(content);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.count += 1;
    }

    /// The encoded batch.
    pub fn finish(self, compression: Compression, sequence: ProducerSequence) -> std::io::Result<Bytes> {
        let (room, records) = self.bytes.split_at(HEAD_BYTES);
        let mut bytes = match compression {
            Compression::None => self.bytes,
            Compression::Lz4 => {
                // Kafka reads only independent blocks.
                let mut encoder = lz4::EncoderBuilder::new()
                    .block_mode(lz4::BlockMode::Independent)
                    .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                    .checksum(lz4::ContentChecksum::NoChecksum)
                    .build(room.to_vec())?;
                encoder.write_all(records)?;
                let (bytes, result) = encoder.finish();
                result.map(|()| bytes)?
            }
            Compression::Zstd => {
                [room, &zstd::bulk::compress(records, zstd::DEFAULT_COMPRESSION_LEVEL)?].concat()
            }
        };
        let length = bytes.len() - 12;
        let mut head = &mut bytes[..HEAD_BYTES];
        head.put_u64(self.base_offset);
        head.put_i32(length as i32);
        head.put_i32(-1); // partition leader epoch
        head.put_i8(2); // magic
        head.put_u32(0); // checksum
        head.put_i16(self.attributes | compression as i16);
        head.put_i32(self.last_offset_delta);
        head.put_i64(self.first_timestamp);
        head.put_i64(self.max_timestamp);
        head.put_i64(sequence.producer_id);
        head.put_i16(sequence.producer_epoch);
        head.put_i32(sequence.first);
        head.put_i32(self.count);
        let crc = crc32c::crc32c(&bytes[CRC_AT + 4..]);
        bytes[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
        Ok(bytes.into())
    }
}
