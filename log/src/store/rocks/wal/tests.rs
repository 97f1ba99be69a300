//! Real files with each kind of damage: the store has everything that was synced, or does not open.

use std::collections::BTreeMap;
use std::fs;

use super::*;
use crate::store::rocks::{RocksConfig, RocksStore};
use crate::store::{Batch, Space, Store};

fn open(dir: &Path) -> Result<RocksStore, StoreError> {
    RocksStore::open(dir, &RocksConfig::default())
}

fn write(store: &RocksStore, key: u8, bytes: usize) {
    let mut batch = Batch::default();
    batch.put(Space::Entry, &[key], vec![key | 128; bytes]);
    store.write_log(&batch, true).unwrap();
}

fn keys(store: &RocksStore) -> u8 {
    (0..100).find(|key| store.get(Space::Entry, &[*key]).unwrap().is_none()).unwrap()
}

/// The files of `log/`, to put them back after each case.
struct Image {
    dir: tempfile::TempDir,
    files: BTreeMap<PathBuf, Vec<u8>>,
    wal: PathBuf,
}

impl Image {
    /// Twenty synced writes: the first in a table, the last 4 KiB across the border of a block. Then one of `unsynced`
    /// bytes, whose sync has not returned.
    fn new(unsynced: Option<usize>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        write(&open(dir.path()).unwrap(), 0, 200);
        let store = open(dir.path()).unwrap();
        (1..20).for_each(|key| write(&store, key, if key == 1 { 30_700 } else { 210 }));
        let synced = fs::read(log.join("SYNCED")).unwrap();
        unsynced.inspect(|bytes| write(&store, 20, *bytes));
        drop(store);
        fs::write(log.join("SYNCED"), synced).unwrap();
        Self { files: contents(&log), wal: files(&log, 0).unwrap().pop().unwrap(), dir }
    }

    /// Opens the store with other bytes in one file, and counts its keys.
    fn open_with(&self, path: &Path, bytes: &[u8]) -> Result<u8, StoreError> {
        fs::write(path, bytes).unwrap();
        let result = open(self.dir.path()).map(|store| keys(&store));
        if !matches!(result, Err(StoreError::WalDamaged { .. })) {
            contents(self.wal.parent().unwrap()).keys().for_each(|path| fs::remove_file(path).unwrap());
            self.files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        }
        result
    }
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = folder.read_dir().unwrap().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn zeroed(bytes: &[u8], from: usize, count: usize) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    changed[from..bytes.len().min(from + count)].fill(0);
    changed
}

/// A flipped bit, a zeroed header, the end of the file, and a zeroed sector, each at this byte.
fn damages(bytes: &[u8], at: usize) -> impl Iterator<Item = Vec<u8>> {
    let mut flipped = bytes.to_vec();
    flipped[at] ^= 1 << (at % 8);
    let sector = at.is_multiple_of(512).then(|| zeroed(bytes, at, 512));
    [flipped, zeroed(bytes, at, 7), bytes[..at].to_vec()]
        .into_iter()
        .chain(sector)
        .filter(move |damaged| damaged != bytes)
}

#[test]
fn damage_to_any_byte_or_sector_of_the_tail_is_refused_and_changes_nothing() {
    let image = Image::new(None);
    let whole = &image.files[&image.wal];
    for at in (whole.len() - 4_096..whole.len()).chain([0]) {
        for damaged in damages(whole, at) {
            let result = image.open_with(&image.wal, &damaged);
            assert!(matches!(result, Err(StoreError::WalDamaged { .. })), "byte {at}: {result:?}");
        }
    }
    fs::remove_file(&image.wal).unwrap();
    assert!(matches!(open(image.dir.path()), Err(StoreError::WalDamaged { .. })));
    fs::write(&image.wal, whole).unwrap();
    assert!(contents(image.wal.parent().unwrap()) == image.files);
    assert_eq!(image.open_with(&image.wal, whole), Ok(20));
}

#[test]
fn damage_before_the_last_record_is_refused_without_the_help_of_synced() {
    let image = Image::new(None);
    fs::remove_file(image.wal.with_file_name("SYNCED")).unwrap();
    let whole = &image.files[&image.wal];
    for at in whole.len() - 4_096..whole.len() - 800 {
        for damaged in damages(whole, at).filter(|damaged| damaged.len() == whole.len()) {
            assert!(image.open_with(&image.wal, &damaged).is_err(), "byte {at}");
        }
    }
}

#[test]
fn an_unsynced_write_that_lacks_any_page_is_dropped() {
    let (synced, image) = (Image::new(None), Image::new(Some(70_000)));
    let (start, whole) = (synced.files[&synced.wal].len(), &image.files[&image.wal]);
    for at in (start..whole.len()).filter(|at| *at == start || at.is_multiple_of(4_096)) {
        for torn in
            [zeroed(whole, at, 4_096 - at % 4_096), zeroed(whole, at, whole.len()), whole[..at + 3].to_vec()]
        {
            assert_eq!(image.open_with(&image.wal, &torn), Ok(20), "byte {at}");
        }
    }
    assert_eq!(image.open_with(&image.wal, whole), Ok(21));
}

#[test]
fn damage_to_the_other_small_files_loses_nothing_in_silence() {
    let image = Image::new(None);
    let current = image.wal.with_file_name("CURRENT");
    let manifest = current.with_file_name(str::from_utf8(&image.files[&current]).unwrap().trim());
    for (path, step) in [(&manifest, 3), (&current, 1), (&current.with_file_name("SYNCED"), 4)] {
        let whole = &image.files[path];
        for at in (0..whole.len()).step_by(step) {
            for damaged in damages(whole, at) {
                let result = image.open_with(path, &damaged);
                assert!(matches!(result, Ok(20) | Err(_)), "byte {at} of {path:?}: {result:?}");
            }
        }
        assert_eq!(image.open_with(path, whole), Ok(20));
    }
    let torn = [&image.files[&manifest][..], &[9, 9, 9, 9, 0, 8, 1, 9], &[0; 2_047]].concat();
    assert_eq!(image.open_with(&manifest, &torn), Ok(20));
}

#[test]
fn a_store_that_was_cut_at_the_damage_opens_only_when_the_recovery_has_ended() {
    let image = Image::new(None);
    let (dir, whole) = (image.dir.path(), &image.files[&image.wal]);
    fs::write(&image.wal, zeroed(whole, whole.len() - 300, 1)).unwrap();
    assert_eq!(keys(&RocksStore::open_cut(dir).unwrap()), 18);
    assert!(matches!(open(dir), Err(StoreError::WalDamaged { .. })));
    RocksStore::open_cut(dir).unwrap().end_recovery().unwrap();
    assert_eq!(keys(&open(dir).unwrap()), 18);
    assert!(fs::read(image.wal.with_added_extension("cut")).unwrap().ends_with(&whole[whole.len() - 299..]));
}

#[test]
fn an_empty_range_as_the_last_write_is_not_missed_after_a_flush() {
    let (dir, mut batch) = (tempfile::tempdir().unwrap(), Batch::default());
    batch.put(Space::Entry, &[0], "kept");
    batch.delete_range(Space::Entry, &[5], &[5]);
    open(dir.path()).unwrap().write_log(&batch, true).unwrap();
    assert_eq!([(); 3].map(|()| keys(&open(dir.path()).unwrap())), [1; 3]);
}

#[test]
fn a_database_without_its_current_file_is_not_taken_for_a_new_one() {
    for half in ["log", "state"] {
        let image = Image::new(None);
        let folder = image.dir.path().join(half);
        fs::remove_file(folder.join("CURRENT")).unwrap();
        let before = contents(&folder);
        assert!(matches!(open(image.dir.path()), Err(StoreError::Damaged { .. })), "{half}");
        assert!(contents(&folder) == before, "{half}");
    }
}

#[test]
fn a_whole_log_is_not_cut_to_fit_a_shortened_manifest() {
    let image = Image::new(None);
    let current = image.wal.with_file_name("CURRENT");
    let manifest = current.with_file_name(str::from_utf8(&image.files[&current]).unwrap().trim());
    for bytes in [0, 60] {
        fs::write(&manifest, &image.files[&manifest][..bytes]).unwrap();
        let before = contents(image.wal.parent().unwrap());
        assert!(matches!(RocksStore::open_cut(image.dir.path()), Err(StoreError::Damaged { .. })));
        assert!(contents(image.wal.parent().unwrap()) == before);
    }
}
