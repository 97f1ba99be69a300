//! Checks the write-ahead log before RocksDB opens it. RocksDB takes some damage for the end of the log, and refuses some
//! unfinished writes.
//!
//! Invariant: the engine syncs each write before the next one begins. So only the last record can be unfinished, and only if
//! `SYNCED` does not cover it.

mod manifest;
mod record_file;
mod shrinker;
mod synced;

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use super::errors::io_error;
use crate::store::StoreError;
use manifest::Manifest;
use record_file::InvalidTail;
pub(super) use shrinker::WalShrinker;
pub(super) use synced::SyncedFile;

/// The result of the check.
pub(super) struct WalCheck {
    /// All that follows the last valid record, of the write-ahead log and of the manifests.
    invalid: Vec<InvalidTail>,
    /// Why synced writes are missing. `None`: only unfinished ones are.
    pub(super) damage: Option<String>,
}

impl WalCheck {
    /// Reads the folders of the two databases, and changes nothing.
    pub(super) fn run(log: &Path, state: &Path) -> Result<Self, StoreError> {
        let manifest = Manifest::read(log)?;
        let (mut last, mut invalid, mut lacks_front) = (None, Vec::new(), false);
        let files = files(log, manifest.first_wal).map_err(|error| io_error(log, &error))?;
        for path in &files {
            let tail = record_file::read(path, |batch| {
                let next = last.unwrap_or(manifest.flushed_sequence) + 1;
                let numbers = sequence_numbers(batch);
                lacks_front |= last.is_none()
                    && invalid.is_empty()
                    && numbers.as_ref().is_some_and(|numbers| numbers.start > next);
                let numbers = numbers.filter(|numbers| invalid.is_empty() && numbers.start <= next);
                numbers.inspect(|numbers| last = Some(numbers.end.saturating_sub(1))).is_some()
            });
            invalid.extend(tail.map_err(|error| io_error(path, &error))?);
        }
        let missing = SyncedFile::read(log).saturating_sub(last.unwrap_or(0).max(manifest.flushed_sequence));
        let damage = match &invalid[..] {
            [] | [InvalidTail { is_torn: true, .. }] if missing == 0 => None,
            [] => Some(format!(
                "{} lacks synced writes at its end",
                files.last().map_or(log, PathBuf::as_path).display()
            )),
            [first, ..] => Some(format!(
                "the record at byte {} of {} is invalid or follows a gap; {} bytes were written from there on",
                first.from,
                first.path.display(),
                invalid.iter().map(|tail| tail.bytes).sum::<usize>()
            )),
        };
        if lacks_front || damage.is_some() && manifest.torn.is_some() {
            return Err(manifest::beyond_repair(
                log,
                "the end of its MANIFEST or the beginning of its write-ahead log is missing",
            ));
        }
        invalid.extend(manifest.torn.into_iter().chain(Manifest::read(state)?.torn));
        Ok(Self { invalid, damage })
    }

    /// Ends each file behind its last valid record. Returns the files that were longer.
    pub(super) fn cut_off_invalid(self) -> Result<Vec<PathBuf>, StoreError> {
        // The last file first: after a crash in between, the damage is found again.
        for tail in self.invalid.iter().rev() {
            tail.cut_off().map_err(|error| io_error(&tail.path, &error))?;
        }
        Ok(self.invalid.into_iter().map(|tail| tail.path).collect())
    }
}

/// The files of the write-ahead log from this number on, in order.
fn files(folder: &Path, first: u64) -> io::Result<Vec<PathBuf>> {
    let number = |path: &PathBuf| path.file_name()?.to_str()?.strip_suffix(".log")?.parse::<u64>().ok();
    let mut paths = folder.read_dir()?.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| number(path) >= Some(first));
    paths.sort_by_key(number);
    Ok(paths)
}

/// A write batch begins with its first sequence number and their count (`db/write_batch.cc`).
fn sequence_numbers(batch: &[u8]) -> Option<std::ops::Range<u64>> {
    let (first, rest) = batch.split_first_chunk()?;
    let first = u64::from_le_bytes(*first);
    Some(first..first.checked_add(u32::from_le_bytes(*rest.first_chunk()?).into())?)
}
