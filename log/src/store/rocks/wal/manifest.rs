//! What the manifest of a database says about its write-ahead log (RocksDB, `db/version_edit.cc`).

use std::path::Path;

use prost::encoding::decode_varint;

use super::record_file::{self, InvalidTail};
use crate::store::StoreError;
use crate::store::rocks::errors::io_error;

const LAST_SEQUENCE: u64 = 4;
const MIN_LOG_NUMBER: u64 = 10;
/// Tags of the other numbers that may precede these two in a record.
const OTHER_NUMBERS: [u64; 4] = [2, 3, 9, 203];
/// Tags of the strings that may precede them.
const STRINGS: [u64; 2] = [1, 8_193];

#[derive(Debug, Default)]
pub(super) struct Manifest {
    /// The highest sequence number in the tables.
    pub(super) flushed_sequence: u64,
    /// Files of the write-ahead log with a lower number are obsolete.
    pub(super) first_wal: u64,
    /// An unfinished last record.
    pub(super) torn: Option<InvalidTail>,
}

impl Manifest {
    /// Reads the manifest of the database in `folder`. That of a new database is empty.
    pub(super) fn read(folder: &Path) -> Result<Self, StoreError> {
        let (mut manifest, current) = (Self::default(), folder.join("CURRENT"));
        let damaged = |detail: String| Err(beyond_repair(folder, &detail));
        let path = match std::fs::read(&current) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                // RocksDB would begin a new database, and delete the tables.
                let has_data = has_data(folder).map_err(|error| io_error(folder, &error))?;
                return if has_data { damaged("CURRENT is missing".to_owned()) } else { Ok(manifest) };
            }
            name => folder
                .join(String::from_utf8_lossy(&name.map_err(|error| io_error(&current, &error))?).trim_end()),
        };
        if !path.is_file() {
            return damaged(format!("CURRENT names the manifest {path:?}, which is missing"));
        }
        let tail = record_file::read(&path, |record| {
            manifest.apply(record);
            true
        });
        match tail.map_err(|error| io_error(&path, &error))? {
            Some(tail) if !tail.is_torn => {
                damaged(format!("{} has an invalid record at byte {}", path.display(), tail.from))
            }
            torn => Ok(Self { torn, ..manifest }),
        }
    }

    fn apply(&mut self, mut record: &[u8]) {
        while let (Ok(tag), Ok(number)) = (decode_varint(&mut record), decode_varint(&mut record)) {
            match tag {
                LAST_SEQUENCE => self.flushed_sequence = self.flushed_sequence.max(number),
                MIN_LOG_NUMBER => self.first_wal = self.first_wal.max(number),
                _ if STRINGS.contains(&tag) => record = record.get(number as usize..).unwrap_or_default(),
                _ if OTHER_NUMBERS.contains(&tag) => {}
                _ => return,
            }
        }
    }
}

/// Damage that no cut of the write-ahead log repairs.
pub(super) fn beyond_repair(folder: &Path, detail: &str) -> StoreError {
    StoreError::Damaged {
        path: folder.to_owned(),
        detail: format!("{detail}; replace the node, or restore a backup"),
    }
}

/// A new database writes `CURRENT` before any of these files.
fn has_data(folder: &Path) -> std::io::Result<bool> {
    let is_data =
        |path: &Path| path.extension().is_some_and(|end| end == "sst" || end == "blob" || end == "log");
    folder.read_dir()?.try_fold(false, |found, file| Ok(found || is_data(&file?.path())))
}
