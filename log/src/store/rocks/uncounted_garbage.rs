//! Finds the garbage in blob files that RocksDB has not counted.
//!
//! RocksDB counts a blob as garbage only when a compaction drops its key. `DeleteFilesInRanges` drops whole tables and counts
//! nothing, so their blobs look live for good. The store does that only on a nearly full disk, but releases up to 0.5.0 always
//! did. So it reads the keys in the blob files, and compares them with the entries that it still has.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::sync::MutexGuard;

use super::RocksStore;
use super::blob_files::BlobFile;
use super::options::KEY_PREFIX_BYTES;
use crate::store::{GarbageCollection, Key, Range, Space, Store};

/// Lengths of the header of a blob file, and of the header of each blob in it (RocksDB, `blob_log_format.h`).
const FILE_HEADER_BYTES: i64 = 30;
const BLOB_HEADER_BYTES: usize = 32;
/// No key of the log is as long.
const KEY_BYTES_MAX: usize = 64;
/// Bytes of blob files that are read after a start without any sign of garbage. More would make each start expensive.
const UNPROMPTED_BYTES_MAX: u64 = 4 << 30;

/// The blob files that may have such garbage.
#[derive(Debug, Default)]
pub(super) struct UncountedGarbage {
    /// Numbers of the files that are still to be read.
    unread: BTreeSet<u64>,
    /// Whether there is a reason to read them, however large they are.
    is_search_due: bool,
    /// Bytes of deleted entries in each file when it was read.
    deleted_bytes: BTreeMap<u64, u64>,
}

impl UncountedGarbage {
    /// Nothing on disk tells what an earlier process has left uncounted in these files.
    pub(super) fn at_start(files: impl Iterator<Item = u64>) -> Self {
        Self { unread: files.collect(), ..Self::default() }
    }

    /// Tables were deleted that may have referred to these files.
    pub(super) fn tables_deleted(&mut self, files: &[BlobFile]) {
        self.unread.extend(files.iter().map(|file| file.number));
        self.is_search_due = true;
    }

    /// Adds what was found in a file to its figures.
    pub(super) fn correct(&self, file: BlobFile) -> BlobFile {
        file.with_deleted(self.deleted_bytes.get(&file.number).copied().unwrap_or(0))
    }

    /// Takes the oldest unread files, about `bytes_max` of them. `files` are all that exist. Returns whether others are left.
    fn take_step(
        &mut self,
        files: &[BlobFile],
        request: GarbageCollection,
        bytes_max: u64,
    ) -> (Vec<BlobFile>, bool) {
        let exists = |number: &u64| files.binary_search_by_key(number, |file| file.number).is_ok();
        self.unread.retain(exists);
        self.deleted_bytes.retain(|number, _| exists(number));
        let mut step: Vec<BlobFile> =
            files.iter().copied().filter(|file| self.unread.contains(&file.number)).collect();
        let is_cheap = step.iter().map(BlobFile::bytes).sum::<u64>() <= UNPROMPTED_BYTES_MAX;
        let exceeds_entries = files.iter().map(|file| file.live_bytes).sum::<u64>() > request.live_bytes;
        let is_space_short = request.is_urgent || request.is_full;
        if !(self.is_search_due || is_cheap || exceeds_entries || is_space_short) {
            return (Vec::new(), false);
        }
        let mut bytes = 0;
        step.retain(|file| {
            let is_taken = bytes < bytes_max;
            bytes += file.bytes();
            is_taken && self.unread.remove(&file.number)
        });
        self.is_search_due = !self.unread.is_empty();
        (step, self.is_search_due)
    }
}

impl RocksStore {
    /// The thread that writes the log takes this lock too, so nobody reads a file with it.
    pub(super) fn uncounted_garbage(&self) -> MutexGuard<'_, UncountedGarbage> {
        self.uncounted_garbage.lock().expect("no holder of this lock panics")
    }

    /// Reads about `bytes_max` of the `files` that may have uncounted garbage. Returns `false` if a step is left.
    pub(super) fn find_uncounted_garbage(
        &self,
        files: &[BlobFile],
        request: GarbageCollection,
        bytes_max: u64,
    ) -> bool {
        let (step, has_more) = self.uncounted_garbage().take_step(files, request, bytes_max);
        let mut first_keys = BTreeMap::new();
        for file in step {
            // A compaction may have deleted the file meanwhile. Damage is reported by those who read the entries.
            if let Ok(bytes) = self.deleted_bytes_in(file, &mut first_keys) {
                self.uncounted_garbage().deleted_bytes.insert(file.number, bytes);
            }
        }
        !has_more
    }

    /// A log is cut at its front, so the deleted entries of a group are those before its first one. `first_keys` has that of
    /// each group that was looked up.
    fn deleted_bytes_in(
        &self,
        file: BlobFile,
        first_keys: &mut BTreeMap<Key, Option<Key>>,
    ) -> io::Result<u64> {
        let path = self.path.join(format!("log/{:06}.blob", file.number));
        let mut input = BufReader::new(File::open(path)?);
        input.seek_relative(FILE_HEADER_BYTES)?;
        let mut read_bytes = 0;
        let mut deleted_bytes = 0;
        while read_bytes < file.bytes() {
            let (key, blob_bytes) = pass_blob(&mut input)?;
            let prefix = &key[..key.len().min(KEY_PREFIX_BYTES)];
            let first = first_keys.entry(Key::from(prefix)).or_insert_with(|| self.first_key(prefix));
            if first.as_ref().is_none_or(|first| key < *first) {
                deleted_bytes += blob_bytes;
            }
            read_bytes += blob_bytes;
        }
        Ok(deleted_bytes)
    }

    /// The first key of an entry that begins with `prefix`. If that cannot be read, it is the lowest possible one.
    fn first_key(&self, prefix: &[u8]) -> Option<Key> {
        let to = [prefix, &[u8::MAX; KEY_BYTES_MAX]].concat();
        let mut first = None;
        let scanned = self.scan(Range { space: Space::Entry, from: prefix, to: &to }, &mut |key, _| {
            first = Some(Key::from(key));
            false
        });
        if scanned.is_ok() { first } else { Some(Key::from(prefix)) }
    }
}

/// Reads the key of the next blob, and skips its value. Returns the key and the bytes of the whole blob.
fn pass_blob(input: &mut BufReader<File>) -> io::Result<(Key, u64)> {
    let mut header = [0; BLOB_HEADER_BYTES];
    input.read_exact(&mut header)?;
    let (fields, _) = header.as_chunks::<8>();
    let length = |field| u32::try_from(u64::from_le_bytes(field)).map_err(io::Error::other);
    let key_bytes = length(fields[0])?;
    let value_bytes = length(fields[1])?;
    let mut buffer = [0; KEY_BYTES_MAX];
    let key = buffer.get_mut(..key_bytes as usize).ok_or(io::ErrorKind::InvalidData)?;
    input.read_exact(key)?;
    input.seek_relative(value_bytes.into())?;
    Ok((Key::from(key), BLOB_HEADER_BYTES as u64 + u64::from(key_bytes) + u64::from(value_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn many_files_are_read_in_steps_once_and_only_for_a_reason() {
        let file = |number| BlobFile { number, live_bytes: GIB, garbage_bytes: 0, uncounted_bytes: 0 };
        let files: Vec<BlobFile> = (0..6).map(file).collect();
        let quiet =
            GarbageCollection { live_bytes: 6 * GIB, growth_bytes_max: 0, is_urgent: false, is_full: false };
        let steps = |mut garbage: UncountedGarbage, first| {
            [first, quiet, quiet].map(|request| garbage.take_step(&files, request, 3 * GIB).0.len())
        };
        let at_start = |count| UncountedGarbage::at_start(0..count);
        assert_eq!(steps(at_start(4), quiet), [3, 1, 0]);
        assert_eq!(steps(at_start(6), quiet), [0, 0, 0]);
        assert_eq!(steps(at_start(6), GarbageCollection { is_urgent: true, ..quiet }), [3, 3, 0]);
        assert_eq!(steps(at_start(6), GarbageCollection { live_bytes: GIB, ..quiet }), [3, 3, 0]);
        let mut after_deletion = at_start(0);
        after_deletion.tables_deleted(&files);
        assert_eq!(steps(after_deletion, quiet), [3, 3, 0]);
    }
}
