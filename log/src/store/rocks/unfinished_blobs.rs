//! Blob files that a flush or compaction was writing when the process ended. RocksDB never deletes a blob file without a
//! footer, so each crash could cost the disk space of a memtable for good.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// Length of the footer of a blob file, and the number with which it begins (RocksDB, `blob_log_format.h`).
const FOOTER_BYTES: i64 = 32;
const FOOTER_MAGIC: u32 = 2_395_959;

/// The blob files of a database by number. Call this before the database is opened: later files may be in progress.
pub(super) fn list(folder: &Path) -> Vec<(u64, PathBuf)> {
    let numbered =
        |path: PathBuf| Some((path.file_name()?.to_str()?.strip_suffix(".blob")?.parse().ok()?, path));
    folder.read_dir().into_iter().flatten().filter_map(|file| numbered(file.ok()?.path())).collect()
}

/// Deletes the `files` that the database does not use and that have no footer. `tables`: the property `rocksdb.sstables`.
pub(super) fn delete(files: &[(u64, PathBuf)], tables: &str) {
    let number = |text: &str| text.split(' ').next()?.parse().ok();
    let used: Vec<u64> = tables.split("blob_file_number: ").filter_map(number).collect();
    for (_, path) in files.iter().filter(|(number, _)| !used.contains(number)) {
        if has_footer(path).is_ok_and(|has| !has) {
            // The next start tries again.
            let _ = std::fs::remove_file(path);
        }
    }
}

fn has_footer(path: &Path) -> io::Result<bool> {
    let (mut file, mut magic) = (File::open(path)?, [0; 4]);
    if file.metadata()?.len() >= FOOTER_BYTES.unsigned_abs() {
        file.seek(SeekFrom::End(-FOOTER_BYTES))?;
        file.read_exact(&mut magic)?;
    }
    Ok(magic == FOOTER_MAGIC.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Space;
    use crate::store::rocks::{RocksConfig, RocksStore};

    #[test]
    fn an_unfinished_blob_file_is_deleted_and_a_damaged_one_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (log, open) =
            (dir.path().join("log"), || RocksStore::open(dir.path(), &RocksConfig::default()).unwrap());
        let store = open();
        let (db, cf) = store.db(Space::Entry);
        // These bytes do not compress.
        let value: Vec<u8> = (0..2_500_u32).flat_map(|n| n.wrapping_mul(0x9E37_79B9).to_le_bytes()).collect();
        db.put_cf(cf, [1], value).unwrap();
        db.flush_cf(cf).unwrap();
        drop(store);
        let used = list(&log);
        let (_, path) = &used[0];
        assert!(has_footer(path).unwrap());
        let mut bytes = std::fs::read(path).unwrap();
        std::fs::write(log.join("000002.blob"), &bytes[..5_000]).unwrap();
        bytes[5_000..].fill(0);
        std::fs::write(path, bytes).unwrap();
        drop(open());
        assert_eq!(list(&log), used);
    }
}
