//! A file of records in RocksDB's format for write-ahead logs and manifests (`db/log_format.h`).
//!
//! A record is cut into fragments at the borders of blocks. A fragment has a checksum, a length, a type and its data.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 32_768;
const HEADER_BYTES: usize = 7;
/// A disk writes this much whole, or not at all.
const SECTOR_BYTES: usize = 512;
/// RocksDB adds this to a rotated checksum (`util/crc32c.h`).
const CHECKSUM_MASK: u32 = 0xa282_ead8;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The part of a file behind its last valid record.
#[derive(Clone, Debug)]
pub(super) struct InvalidTail {
    pub(super) path: PathBuf,
    /// Position of its first byte.
    pub(super) from: usize,
    pub(super) bytes: usize,
    /// Whether an unfinished write explains it: the file ends within the record or a sector of the record is empty, and no
    /// record follows.
    pub(super) is_torn: bool,
}

impl InvalidTail {
    /// Moves these bytes to a file beside the original, whose name ends with `.cut`.
    pub(super) fn cut_off(&self) -> io::Result<()> {
        let mut saved = File::create(self.path.with_added_extension("cut"))?;
        saved.write_all(&std::fs::read(&self.path)?[self.from..])?;
        saved.sync_all()?;
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(self.from as u64)?;
        file.sync_all()
    }
}

/// Passes the records of a file to `accept`, up to the first one that is invalid or not accepted.
pub(super) fn read(path: &Path, mut accept: impl FnMut(&[u8]) -> bool) -> io::Result<Option<InvalidTail>> {
    let bytes = std::fs::read(path)?;
    let (mut at, mut from, mut record, mut is_open) = (0, 0, Vec::new(), false);
    while from < bytes.len() {
        if block_end(at) - at < HEADER_BYTES {
            at = block_end(at);
        }
        let invalid = |is_torn| {
            Ok(Some(InvalidTail { path: path.to_owned(), from, bytes: bytes.len() - from, is_torn }))
        };
        let Some((kind, data)) = fragment(&bytes, at) else { return invalid(is_torn(&bytes, at)) };
        is_open = match (is_open, kind) {
            (false, FULL) | (true, LAST) => false,
            (false, FIRST) | (true, MIDDLE) => true,
            _ => return invalid(false),
        };
        record.extend_from_slice(data);
        at += HEADER_BYTES + data.len();
        if !is_open {
            if !accept(&record) {
                return invalid(false);
            }
            record.clear();
            from = at;
        }
    }
    Ok(None)
}

fn block_end(at: usize) -> usize {
    (at + 1).next_multiple_of(BLOCK_BYTES)
}

/// End of the fragment at `at` by its header, which may be wrong.
fn fragment_end(bytes: &[u8], at: usize) -> Option<usize> {
    let header = bytes.get(at..at + HEADER_BYTES)?;
    Some(at + HEADER_BYTES + usize::from(u16::from_le_bytes([header[4], header[5]])))
}

/// Type and data of the fragment at `at`, if it is valid.
fn fragment(bytes: &[u8], at: usize) -> Option<(u8, &[u8])> {
    let end = fragment_end(bytes, at).filter(|end| *end <= block_end(at))?;
    let checked = bytes.get(at + HEADER_BYTES - 1..end)?;
    let checksum = crc32c::crc32c(checked).rotate_right(15).wrapping_add(CHECKSUM_MASK);
    bytes[at..].starts_with(&checksum.to_le_bytes()).then(|| (checked[0], &checked[1..]))
}

/// Whether an unfinished write explains the invalid fragment at `at`.
fn is_torn(bytes: &[u8], at: usize) -> bool {
    let is_unfinished = fragment_end(bytes, at).and_then(|end| bytes.get(at..end)).is_none_or(|fragment| {
        let (first, rest) = fragment.split_at((SECTOR_BYTES - at % SECTOR_BYTES).min(fragment.len()));
        rest.chunks(SECTOR_BYTES).chain([first]).any(|sector| sector.iter().all(|byte| *byte == 0))
    });
    let begins_record = |at: usize| {
        matches!(bytes.get(at + HEADER_BYTES - 1), Some(&(FULL | FIRST))) && fragment(bytes, at).is_some()
    };
    is_unfinished && !(at + 1..bytes.len()).any(begins_record)
}
