//! Tests of what only the store on disk does.

use super::*;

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
    (0..10).for_each(|index| db.put_cf(cf, [index], [7; 10_000]).unwrap());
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
        (0..4).for_each(|group| db.put_cf(cf, [group, index], [7; 10_000]).unwrap());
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
    assert_eq!(view.get(Space::State, b"k").unwrap().unwrap(), b"first");
    drop(view);
    drop(store);
    assert_eq!(open().get(Space::State, b"k").unwrap().unwrap(), "second");
}

#[test]
fn a_flush_of_the_log_frees_its_memtables_and_keeps_the_entries() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), &RocksConfig::default()).unwrap();
    let (db, cf) = store.db(Space::Entry);
    (0..200).for_each(|index| db.put_cf(cf, [index], [7; 10_000]).unwrap());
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
