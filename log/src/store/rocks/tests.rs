//! Tests of what only the store on disk does.

use super::*;

/// Bytes that do not compress.
fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let mut state = u64::from(seed);
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..bytes).map(next).collect()
}

#[test]
fn a_table_that_ends_with_the_first_kept_entry_is_not_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    [[1, 255], [2, 0]].iter().for_each(|key| db.put_cf(cf, key, [7]).unwrap());
    db.compact_range_cf(cf, None::<&[u8]>, None::<&[u8]>);
    let stays = |to: [u8; 2]| {
        store.reclaim(Range { space: Space::Entry, from: &[1, 0], to: &to }).unwrap();
        store.get(Space::Entry, &[2, 0]).unwrap().is_some()
    };
    assert_eq!([[2, 0], [2, 1]].map(stays), [true, false]);
}

#[test]
fn a_compaction_frees_the_deleted_part_of_the_newest_blob_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    (0..10).for_each(|index| db.put_cf(cf, [index], noise(index, 10_000)).unwrap());
    db.flush_cf(cf).unwrap();
    db.delete_range_cf(cf, [0], [8]).unwrap();
    assert!(store.compact(Range { space: Space::Entry, from: &[0], to: &[8] }).unwrap());
    let bytes = sum(&store, [Space::Entry, Space::Meta], c"rocksdb.live-blob-file-size").unwrap();
    assert_eq!(bytes / 10_000, 2);
}

#[test]
fn blob_files_are_rewritten_only_while_much_of_them_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    // Each of four files has entries of four groups.
    for index in 0..4 {
        (0..4).for_each(|group| db.put_cf(cf, [group, index], noise(index, 10_000)).unwrap());
        db.flush_cf(cf).unwrap();
    }
    let mut options = rocksdb::CompactOptions::default();
    options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::Force);
    let garbage_after_deleting = |groups: u8| {
        db.delete_range_cf(cf, [0], [groups]).unwrap();
        store.reclaim(Range { space: Space::Entry, from: &[0], to: &[groups] }).unwrap();
        db.compact_range_cf_opt(cf, None::<&[u8]>, None::<&[u8]>, &options);
        sum(&store, [Space::Entry, Space::Meta], c"rocksdb.live-blob-file-garbage-size").unwrap() / 10_000
    };
    assert_eq!([1, 1, 3].map(garbage_after_deleting), [4, 4, 12]);
    assert_eq!([3; 6].map(garbage_after_deleting)[5], 0);
    assert!(*store.blob_gc_cutoff.lock().unwrap() <= 0.0);
}

#[test]
fn a_view_and_a_new_opening_have_the_newest_write_of_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let open = || RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let put = |store: &RocksStore, value: &'static str| {
        let mut batch = Batch::default();
        batch.put(Space::State, b"k", value);
        store.write_state(&batch).unwrap();
    };
    let store = open();
    put(&store, "first");
    let view = store.view().unwrap();
    put(&store, "second");
    let mut seen = Vec::new();
    let mut visit = |_: &[u8], value: &[u8]| {
        seen.push(value.to_vec());
        true
    };
    view.scan(Range { space: Space::State, from: b"k", to: b"l" }, &mut visit).unwrap();
    assert_eq!(seen, [b"first"]);
    drop(view);
    drop(store);
    assert_eq!(open().get(Space::State, b"k").unwrap().unwrap(), "second");
}

#[test]
fn a_flush_of_the_log_frees_its_memtables_and_keeps_the_entries() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    (0..200).for_each(|index| db.put_cf(cf, [index], noise(index, 10_000)).unwrap());
    let megabytes = || store.figures().unwrap()[0].memtable_bytes >> 20;
    assert!(megabytes() > 0);
    store.flush_log().unwrap();
    assert_eq!((megabytes(), store.get(Space::Entry, &[199]).unwrap().unwrap().len()), (0, 10_000));
}

#[test]
fn the_state_is_compacted_from_its_first_flush_on() {
    let folder = tempfile::tempdir().unwrap();
    let store = RocksStore::open(folder.path(), &RocksConfig::default()).unwrap();
    for _ in 0..4 {
        let mut batch = Batch::default();
        batch.put(Space::State, b"key", "value");
        store.write_state(&batch).unwrap();
        store.flush_state().unwrap();
    }
    store.state.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    assert_eq!(store.figures().unwrap()[1].level0_files, 0);
}

/// The files of a half with one of these extensions.
fn files(store: &RocksStore, half: &str, extensions: &[&str]) -> std::collections::BTreeSet<PathBuf> {
    let paths = store.path.join(half).read_dir().unwrap().map(|file| file.unwrap().path());
    paths.filter(|path| extensions.iter().any(|end| path.extension() == Some(end.as_ref()))).collect()
}

fn collection(live_bytes: u64) -> GarbageCollection {
    GarbageCollection { live_bytes, growth_bytes_max: u64::MAX, is_urgent: false, is_full: false }
}

#[test]
fn a_garbage_collection_frees_deleted_entries_and_the_next_one_rewrites_nothing() {
    // Small entries are in tables, and large ones in blob files.
    for entry_bytes in [900, 10_000] {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
        let (db, cf) = store.db(Space::Entry);
        for first in [0, 50, 100] {
            (first..first + 50).for_each(|index| db.put_cf(cf, [index], noise(index, entry_bytes)).unwrap());
            db.flush_cf(cf).unwrap();
        }
        let newest_blob = files(&store, "log", &["blob"]).pop_last();
        db.delete_range_cf(cf, [0], [90]).unwrap();
        let live_bytes = 60 * entry_bytes as u64;
        let collect = || {
            let deleted = [Range { space: Space::Entry, from: &[0], to: &[90] }];
            assert!(store.collect_garbage(&deleted, collection(live_bytes)).unwrap());
            db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
            files(&store, "log", &["blob", "sst", "log"])
        };
        let left = collect();
        let bytes: u64 = left.iter().map(|path| path.metadata().unwrap().len()).sum();
        assert!(bytes < live_bytes / 10 * 11, "{bytes} of {live_bytes}");
        assert!(newest_blob.is_none_or(|path| left.contains(&path)), "it has no garbage");
        assert_eq!(collect(), left);
        assert!((90..150).all(|index| store.get(Space::Entry, &[index]).unwrap().is_some()));
    }
}

#[test]
fn entries_are_compressed_and_their_garbage_is_collected_although_the_files_are_smaller_than_the_live_entries()
 {
    for entry_bytes in [1_000, 20_000] {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
        let (db, cf) = store.db(Space::Entry);
        let key = |index: u32| index.to_be_bytes();
        for index in 0..2_000 {
            db.put_cf(cf, key(index), noise(index as u8, entry_bytes / 10).repeat(10)).unwrap();
        }
        db.flush_cf(cf).unwrap();
        let stored = || {
            files(&store, "log", &["blob", "sst"])
                .iter()
                .map(|path| path.metadata().unwrap().len())
                .sum::<u64>()
        };
        let before = stored();
        let live_bytes = 1_000 * entry_bytes as u64;
        assert!(before < live_bytes / 2, "{before}");
        db.delete_range_cf(cf, key(0), key(1_000)).unwrap();
        let deleted = [Range { space: Space::Entry, from: &key(0), to: &key(1_000) }];
        assert!(store.collect_garbage(&deleted, collection(live_bytes)).unwrap());
        db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        assert!(stored() < before / 10 * 6, "{} of {before}", stored());
        assert_eq!(store.get(Space::Entry, &key(1_999)).unwrap().unwrap().len(), entry_bytes);
    }
}

#[test]
fn only_a_full_node_rewrites_a_file_for_garbage_that_is_a_small_part_of_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    (0..50).for_each(|index| db.put_cf(cf, [index], noise(index, 10_000)).unwrap());
    db.flush_cf(cf).unwrap();
    db.put_cf(cf, [50], noise(50, 4_000_000)).unwrap();
    db.flush_cf(cf).unwrap();
    db.delete_range_cf(cf, [0], [15]).unwrap();
    let before = files(&store, "log", &["blob"]);
    let is_rewritten = |is_full| {
        let deleted = [Range { space: Space::Entry, from: &[0], to: &[15] }];
        let request = GarbageCollection { is_urgent: true, is_full, ..collection(1 << 30) };
        store.collect_garbage(&deleted, request).unwrap();
        db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        files(&store, "log", &["blob"]) != before
    };
    assert_eq!([false, true].map(is_rewritten), [false, true]);
}

#[test]
fn a_garbage_collection_compacts_the_state_only_if_much_of_it_has_changed() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let mut batch = Batch::default();
    (0..4_000_u32).for_each(|key| batch.put(Space::State, &key.to_be_bytes(), key.pow(2).to_string()));
    store.write_state(&batch).unwrap();
    let versions_after_deleting = |keys: u32| {
        let mut batch = Batch::default();
        (0..keys).for_each(|key| batch.delete(Space::State, &key.to_be_bytes()));
        store.write_state(&batch).unwrap();
        store.flush_state().unwrap();
        store.collect_garbage(&[], collection(0)).unwrap();
        store.state.live_files().unwrap().iter().map(|table| table.num_entries).sum::<u64>()
    };
    assert_eq!([0, 10, 3_000].map(versions_after_deleting), [4_000, 4_010, 1_000]);
}

#[test]
fn a_store_opens_again_after_its_manifest_was_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let config = RocksConfig { log_memtable_bytes: 1 << 20, ..RocksConfig::default() };
    let store = RocksStore::open(dir.path(), &config).unwrap();
    let manifest = || std::fs::read(dir.path().join("log/CURRENT")).unwrap();
    let first_manifest = manifest();
    let is_replaced = (0..20).any(|number| {
        // The manifest has the first and the last key of each table.
        store.log.put_cf(store.db(Space::Entry).1, vec![number; 100_000], [7]).unwrap();
        store.flush_log().unwrap();
        manifest() != first_manifest
    });
    assert!(is_replaced);
    let mut batch = Batch::default();
    batch.put(Space::Entry, b"key", "value");
    store.write_log(&batch, true).unwrap();
    drop(store);
    let store = RocksStore::open(dir.path(), &config).unwrap();
    assert_eq!(store.get(Space::Entry, b"key").unwrap().unwrap(), "value");
}

/// The groups of [`store_with_a_cut_group`]: one is cut, and one keeps an entry in each blob file.
const CUT: Range<'static> =
    Range { space: Space::Entry, from: &[1, 0, 0, 0, 2, 0, 0], to: &[1, 0, 0, 0, 3, 0, 0] };
const KEPT: Range<'static> = Range { space: Space::Entry, from: &[1, 0, 0, 0, 1, 0, 0], to: CUT.from };

fn small_files() -> RocksConfig {
    RocksConfig { log_memtable_bytes: 64 << 10, compaction_bytes: Some(64 << 10), ..RocksConfig::default() }
}

/// Writes entries of these sizes to the group of [`CUT`], so that it has tables of its own, and deletes them. Before that, the
/// group of [`KEPT`] gets `older_entries` of 20 kB.
fn store_with_a_cut_group(dir: &Path, older_entries: u16, sizes: &[usize]) -> RocksStore {
    let store = RocksStore::open(dir, &small_files()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    let mut indices = 0_u16..;
    let mut append = |group: Range<'_>, bytes| {
        let index = indices.next().unwrap();
        db.put_cf(cf, [&group.from[..5], &index.to_be_bytes()].concat(), noise(index as u8, bytes)).unwrap();
    };
    (0..older_entries).for_each(|_| append(KEPT, 20_000));
    for _ in 0..20 {
        append(KEPT, 1_100);
        sizes.iter().for_each(|bytes| append(CUT, *bytes));
    }
    let mut options = rocksdb::CompactOptions::default();
    options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::Force);
    db.compact_range_cf_opt(cf, None::<&[u8]>, None::<&[u8]>, &options);
    db.delete_range_cf(cf, CUT.from, CUT.to).unwrap();
    store
}

const MIXED_SIZES: [usize; 9] = [800, 800, 800, 800, 800, 800, 800, 800, 30_000];

/// Collects the garbage of such a store, whose entries claim to be well compressed. Returns the kilobytes of its blob files.
fn blob_kilobytes_after_collection(store: &RocksStore, older_entries: u16) -> u64 {
    assert!(store.collect_garbage(&[CUT], collection(1 << 30)).unwrap());
    let mut kept = 0;
    store
        .scan(KEPT, &mut |key, value| {
            kept += u16::from(value == noise(key[6], value.len()));
            true
        })
        .unwrap();
    assert_eq!(kept, older_entries + 20);
    sum(store, [Space::Entry, Space::Meta], c"rocksdb.live-blob-file-size").unwrap() / 1_000
}

#[test]
fn only_tables_without_blobs_are_deleted_at_once() {
    let is_deleted = |sizes: &[usize]| {
        let dir = tempfile::tempdir().unwrap();
        let store = store_with_a_cut_group(dir.path(), 0, sizes);
        let before = files(&store, "log", &["sst"]);
        store.reclaim(CUT).unwrap();
        let is_deleted = !before.is_subset(&files(&store, "log", &["sst"]));
        assert!(blob_kilobytes_after_collection(&store, 0) < 30);
        is_deleted
    };
    assert_eq!([&MIXED_SIZES[..8], &MIXED_SIZES].map(is_deleted), [true, false]);
}

#[test]
fn the_blobs_of_tables_that_a_full_disk_has_deleted_are_freed() {
    let dir = tempfile::tempdir().unwrap();
    let store = store_with_a_cut_group(dir.path(), 0, &MIXED_SIZES);
    store.delete_tables_with_blobs(CUT).unwrap();
    assert!(blob_kilobytes_after_collection(&store, 0) < 30);
}

#[test]
fn the_blobs_of_tables_that_an_earlier_release_has_deleted_are_freed_also_behind_many_live_ones() {
    for older_entries in [0, 150] {
        let dir = tempfile::tempdir().unwrap();
        let store = store_with_a_cut_group(dir.path(), older_entries, &MIXED_SIZES);
        store.delete_tables(CUT).unwrap();
        let live_kilobytes = u64::from(older_entries) * 20 + 22;
        let unnoticed = blob_kilobytes_after_collection(&store, older_entries);
        assert!(unnoticed > live_kilobytes + 300, "RocksDB counts this garbage now: {unnoticed}");
        drop(store);
        let store = RocksStore::open(dir.path(), &small_files()).unwrap();
        let left = blob_kilobytes_after_collection(&store, older_entries);
        assert!(left < live_kilobytes / 10 * 11 + 10, "{left} of {live_kilobytes}");
    }
}
