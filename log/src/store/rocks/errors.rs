//! Errors of RocksDB and of the file system as [`StoreError`].

use std::path::Path;

use rocksdb::ErrorKind;

use crate::store::StoreError;

/// Converts an error of RocksDB. Some causes can only be found in its text.
pub(super) fn store_error(path: &Path, error: &rocksdb::Error) -> StoreError {
    let (path, detail) = (path.to_owned(), error.as_ref().to_owned());
    let holds = |words: &str| detail.contains(words);
    if error.kind() == ErrorKind::Corruption {
        let detail = match damaged_place(&path) {
            Some(place) => format!("{detail} ({place})"),
            None => detail,
        };
        StoreError::Damaged { path, detail }
    } else if holds("No space left") || holds("Space limit") {
        StoreError::Full { path, detail }
    } else if holds("/LOCK") && (holds("lock hold") || holds("lock file")) {
        StoreError::InUse { path }
    } else {
        StoreError::Io { path, detail }
    }
}

/// File and position of the damage that an opening has met. RocksDB writes them only to its own log, as
/// "FILE: dropping N bytes; REASON", where N counts from the damage to the end of the data that it had read.
fn damaged_place(path: &Path) -> Option<String> {
    let text = std::fs::read(path.join("LOG")).ok()?;
    let text = String::from_utf8_lossy(&text);
    let line = text.lines().rev().find(|line| line.contains(": dropping "))?;
    let (file, rest) = line.split_once(": dropping ")?;
    let file = file.rsplit(' ').next()?;
    let dropped: u64 = rest.split(' ').next()?.parse().ok()?;
    let size = std::fs::metadata(file).ok()?.len();
    Some(format!("{file} from about byte {} of {size} on", size.saturating_sub(dropped)))
}

pub(super) fn io_error(path: &Path, error: &std::io::Error) -> StoreError {
    let (path, detail) = (path.to_owned(), error.to_string());
    if error.kind() == std::io::ErrorKind::StorageFull {
        return StoreError::Full { path, detail };
    }
    StoreError::Io { path, detail }
}
