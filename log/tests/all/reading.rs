//! Reads by offset from memory and disk, retention and cuts.

use std::sync::Arc;
use std::time::Duration;

use holdfast_log::store::Space;
use holdfast_log::*;

use crate::common::{self, GROUP, Node, read_all, records, spec};

fn filled(store: &Arc<MemoryStore>, entries: u32) -> Node {
    let mut node = Node::open(store.clone(), &[spec(GROUP, true)], 1).unwrap();
    for number in 0..entries {
        if number % 5 == 4 {
            node.propose(GROUP, Body::Command(vec![0; 40].into()));
        }
        node.append(GROUP, 1 + number % 3, 150);
    }
    node
}

#[test]
fn every_offset_is_found_in_memory_and_on_disk() {
    let store = Arc::new(MemoryStore::new());
    let node = filled(&store, 300);
    let reader = node.engine.reader();
    let all = read_all(&reader, GROUP);
    assert_eq!(all.len(), 300);
    for entry in &all {
        for offset in entry.base.get()..entry.end().get() {
            let found = reader.read(GROUP, Offset::new(offset), 1).unwrap();
            assert_eq!(found.len(), 1);
            assert_eq!(found[0], *entry, "offset {offset}");
        }
    }
    let next = node.status().next_offset;
    assert_eq!(reader.read(GROUP, next, 1), Ok(Vec::new()));
    assert_eq!(reader.read(GROUP, next.next(), 1), Err(ReadError::Beyond { next }));
    assert_eq!(reader.read(GroupId::new(1), next, 1), Err(ReadError::Unknown(GroupId::new(1))));
}

#[test]
fn the_next_offset_is_known_as_of_every_index_in_memory_and_on_disk() {
    let store = Arc::new(MemoryStore::new());
    let node = filled(&store, 300);
    let reader = node.engine.reader();
    let last = node.status().applied;
    // What Raft adds for itself has no offset.
    let mut next = Offset::new(0);
    let mut entries = node.applied.iter().filter(|entry| entry.group == GROUP).peekable();
    for index in (node.status().first.get()..=last.get()).map(Index::new) {
        if let Some(entry) = entries.next_if(|entry| entry.index == index) {
            next = entry.end();
        }
        assert_eq!(reader.next_at(GROUP, index), Ok(next), "{index}");
    }
    assert_eq!(next, node.status().next_offset);
}

#[test]
fn memory_and_disk_give_the_same_entries_after_a_restart() {
    let store = Arc::new(MemoryStore::new());
    let before = read_all(&filled(&store, 120).engine.reader(), GROUP);
    store.crash(0);
    let node = Node::open(store, &[spec(GROUP, true)], 2).unwrap();
    assert_eq!(read_all(&node.engine.reader(), GROUP), before);
}

#[test]
fn a_read_respects_its_byte_limit_and_never_returns_nothing() {
    let store = Arc::new(MemoryStore::new());
    let node = filled(&store, 200);
    let reader = node.engine.reader();
    for from in [0, 100, 380] {
        let one = reader.read(GROUP, Offset::new(from), 0).unwrap();
        assert_eq!(one.len(), 1);
        let some = reader.read(GROUP, Offset::new(from), 1_000).unwrap();
        assert!(some.iter().map(|entry| entry.bytes()).sum::<u64>() <= 1_000);
        assert!(some.len() > 1);
    }
}

#[test]
fn the_tail_is_shared_and_not_copied() {
    let store = Arc::new(MemoryStore::new());
    let mut node = filled(&store, 20);
    node.append(GROUP, 1, 10);
    let last = node.applied.last().unwrap();
    let read = node.engine.reader().read(GROUP, last.base, 1).unwrap();
    assert!(Arc::ptr_eq(&read[0], last.entry()));
}

#[test]
fn a_damaged_entry_is_reported_and_never_served() {
    let store = Arc::new(MemoryStore::new());
    let node = filled(&store, 200);
    let reader = node.engine.reader();
    let victim = reader.read(GROUP, Offset::new(50), 1).unwrap()[0].clone();
    let key = [&[1][..], &GROUP.get().to_be_bytes(), &victim.index.get().to_be_bytes()].concat();
    assert!(store.rot(Space::Entry, &key));
    let read = reader.read(GROUP, victim.base, 1);
    assert!(matches!(read, Err(ReadError::Damaged { group: GROUP, index, .. }) if index == victim.index));
    assert!(reader.read(GROUP, victim.end(), 1).is_ok());
    drop(node);
    store.crash(0);
    let opened = Node::open(store, &[spec(GROUP, true)], 2);
    assert!(
        matches!(opened, Err(LogError::Damaged { index, .. }) if index == victim.index),
        "replay meets it"
    );
}

#[test]
fn the_only_replica_gives_up_a_damaged_entry_and_reads_the_others() {
    let store = Arc::new(MemoryStore::new());
    let mut node = filled(&store, 200);
    let reader = node.engine.reader();
    let all = read_all(&reader, GROUP);
    for victim in [&all[20], &all[21]] {
        let key = [&[1][..], &GROUP.get().to_be_bytes(), &victim.index.get().to_be_bytes()].concat();
        assert!(store.rot(Space::Entry, &key));
    }
    let (lost, next) = (all[20].base, all[22].base);
    assert!(matches!(reader.read(GROUP, lost, 1), Err(ReadError::Damaged { .. })));
    node.ticks(3);
    assert!(
        matches!(reader.read(GROUP, lost, 1), Err(ReadError::Damaged { .. })),
        "a restart would need the entry"
    );
    assert!(node.engine.wants_flush());
    node.engine.flush_state().unwrap();
    assert!(!node.engine.wants_flush());
    for _ in 0..2 {
        node.ticks(1);
        assert!(reader.read(GROUP, all[21].base, 1).is_err());
    }
    node.ticks(1);
    for offset in [lost, all[21].base] {
        assert_eq!(reader.read(GROUP, offset, 1_000), Err(ReadError::Lost { next }));
    }
    let before = reader.read(GROUP, all[18].base, u64::MAX).unwrap();
    assert_eq!(before.last().map(|entry| entry.end()), Some(lost), "an answer ends before the gap");
    assert_eq!(reader.read(GROUP, next, 1).unwrap()[0], all[22]);
    assert_eq!(node.effects.lost.len(), 2);
    drop(node);
    let node = Node::open(store, &[spec(GROUP, true)], 2).unwrap();
    assert_eq!(node.engine.reader().read(GROUP, lost, 1), Err(ReadError::Lost { next }));
}

#[test]
fn only_the_first_read_of_the_gap_of_a_recovery_searches_the_disk() {
    let store = Arc::new(MemoryStore::new());
    let start = filled(&store, 30).status().next_offset;
    let mut recovery = Recovery::plan(store.clone(), NodeId::new(1)).unwrap();
    recovery.keep(GROUP, Continuation { gap: Some(1_000), ..Continuation::default() });
    recovery.accept_data_loss().unwrap();
    let mut node = Node::open(store.clone(), &[spec(GROUP, true)], 2).unwrap();
    node.append(GROUP, 1, 150);
    let (reader, next) = (node.engine.reader(), start.after(1_000));
    assert_eq!(reader.read(GROUP, start.after(500), 1), Err(ReadError::Lost { next }));
    // Any further search would find damage.
    for index in 0..100_u64 {
        store.rot(Space::Entry, &[&[1][..], &GROUP.get().to_be_bytes(), &index.to_be_bytes()].concat());
    }
    for offset in [start, start.after(500), start.after(999)] {
        assert_eq!(reader.read(GROUP, offset, 1), Err(ReadError::Lost { next }));
        assert_eq!(reader.skipped_around(GROUP, offset), Some(start..next));
    }
    for outside in [Offset::new(start.get() - 1), next] {
        assert_eq!(reader.skipped_around(GROUP, outside), None);
    }
}

#[test]
fn damage_that_a_start_finds_costs_one_entry_wherever_it_is() {
    for victim in 0..30 {
        let store = Arc::new(MemoryStore::new());
        let mut node = filled(&store, 30);
        node.engine.flush_state().unwrap();
        let mut all = read_all(&node.engine.reader(), GROUP);
        drop(node);
        let lost = all.remove(victim);
        let key = [&[1][..], &GROUP.get().to_be_bytes(), &lost.index.get().to_be_bytes()].concat();
        assert!(store.rot(Space::Entry, &key));
        let mut node = Node::open(store, &[spec(GROUP, true)], 2).unwrap();
        let reader = node.engine.reader();
        assert!(reader.read(GROUP, lost.base, 1).is_err());
        node.ticks(2);
        assert_eq!(reader.read(GROUP, lost.base, 1), Err(ReadError::Lost { next: lost.end() }), "{victim}");
        for entry in all {
            assert_eq!(reader.read(GROUP, entry.base, 1), Ok(vec![entry]), "{victim}");
        }
    }
}

#[test]
fn retention_cuts_by_age_and_by_bytes_and_the_log_shrinks() {
    let store = Arc::new(MemoryStore::new());
    let mut node = filled(&store, 300);
    let whole = node.status();
    assert_eq!(node.engine.log_start_for(GROUP, Stamp::new(0), u64::MAX), None);
    let by_bytes = node.engine.log_start_for(GROUP, Stamp::new(0), whole.log_bytes / 2).unwrap();
    let by_age = node.engine.log_start_for(GROUP, Stamp::new(1_100), u64::MAX).unwrap();
    assert!(by_age < by_bytes);
    let kept: Vec<_> =
        read_all(&node.engine.reader(), GROUP).into_iter().filter(|e| e.base >= by_age).collect();
    let gone = read_all(&node.engine.reader(), GROUP).len() - kept.len();
    assert!(gone > 0);
    node.propose(GROUP, Body::LogStart(by_age));
    node.run_until_idle().unwrap();
    node.engine.cut_logs().unwrap();
    assert_eq!(node.status().log_bytes, whole.log_bytes + 84, "nothing goes before its state is flushed");
    node.engine.flush_state().unwrap();
    node.engine.cut_logs().unwrap();
    let cut = node.status();
    assert!(cut.log_bytes < whole.log_bytes && cut.first > whole.first);
    assert_eq!(cut.first_offset, by_age);
    assert_eq!(read_all(&node.engine.reader(), GROUP), kept);
    let read = node.engine.reader().read(GROUP, by_age, 1).unwrap();
    assert_eq!(read[0].base, by_age);
    drop(node);
    store.crash(0);
    let node = Node::open(store, &[spec(GROUP, true)], 2).unwrap();
    assert_eq!(node.status().first, cut.first);
    assert_eq!(read_all(&node.engine.reader(), GROUP), kept);
}

#[test]
fn everything_is_old_when_the_last_stamp_is() {
    let store = Arc::new(MemoryStore::new());
    let mut node = filled(&store, 50);
    let next = node.status().next_offset;
    let start = node.engine.log_start_for(GROUP, Stamp::new(1_000_000), u64::MAX);
    assert_eq!(start, Some(next));
    node.propose(GROUP, Body::LogStart(next));
    node.run_until_idle().unwrap();
    node.engine.flush_state().unwrap();
    node.engine.cut_logs().unwrap();
    assert_eq!(node.engine.reader().bounds(GROUP), Some((next, next)));
    assert_eq!(node.engine.log_start_for(GROUP, Stamp::new(1_000_000), 0), None);
    node.append(GROUP, 2, 100);
    assert_eq!(read_all(&node.engine.reader(), GROUP)[0].base, next);
}

#[test]
fn a_group_without_history_keeps_what_its_state_does_not_cover() {
    let store = Arc::new(MemoryStore::new());
    let mut node = Node::open(store.clone(), &[spec(GROUP, false)], 1).unwrap();
    for _ in 0..200 {
        node.append(GROUP, 1, 150);
    }
    node.engine.cut_logs().unwrap();
    assert_eq!(node.status().first, Index::new(6));
    node.engine.flush_state().unwrap();
    node.engine.cut_logs().unwrap();
    let status = node.status();
    assert!(status.first > Index::new(150) && status.first.get() + 10 <= status.applied.get());
    drop(node);
    store.crash(0);
    let mut node = Node::open(store, &[spec(GROUP, false)], 2).unwrap();
    assert_eq!(node.counts[&GROUP], 200);
    node.append(GROUP, 1, 150);
    assert_eq!(node.status().next_offset, Offset::new(201));
}

#[test]
fn the_side_table_scans_by_prefix() {
    let store = Arc::new(MemoryStore::new());
    let reader = filled(&store, 1).engine.reader();
    let row = |key: &str, value: &str| (key.as_bytes().to_vec(), Some(value.as_bytes().to_vec()));
    reader.side_write(vec![row("a/1", "x"), row("a/2", "y"), row("a/3", "z"), row("b/1", "w")]).unwrap();
    assert_eq!(reader.side_get(b"a/2").unwrap().as_deref(), Some(&b"y"[..]));
    let keys = |from: &[u8], limit| {
        let rows = reader.side_scan(b"a/", from, limit).unwrap();
        rows.iter().map(|(key, _)| String::from_utf8_lossy(key).into_owned()).collect::<Vec<_>>()
    };
    assert_eq!(keys(b"", 10), ["a/1", "a/2", "a/3"]);
    assert_eq!(keys(b"2", 1), ["a/2"]);
    reader.side_write(vec![(b"a/2".to_vec(), None)]).unwrap();
    reader.side_delete_range(b"a/3", b"b").unwrap();
    assert_eq!(keys(b"", 10), ["a/1"]);
    assert_eq!(reader.side_scan(b"", b"", 10).unwrap().len(), 2);
}

#[test]
fn memory_stays_within_its_limit_and_every_group_keeps_its_last_entry() {
    let store = Arc::new(MemoryStore::new());
    let groups: Vec<_> = (1..5).map(|id| spec(GroupId::new(id), true)).collect();
    let mut node = Node::open(store, &groups, 1).unwrap();
    node.append(GroupId::new(1), 1, 500);
    for _ in 0..100 {
        node.append(GroupId::new(2), 1, 500);
        node.propose(GroupId::new(3), records(1, 500));
    }
    let reader = node.engine.reader();
    assert!(reader.cached_bytes() <= 8_000);
    let last = node.applied.iter().find(|entry| entry.group == GroupId::new(1)).unwrap();
    assert!(Arc::ptr_eq(&reader.read(GroupId::new(1), Offset::new(0), 1).unwrap()[0], last.entry()));
    assert_eq!(read_all(&reader, GroupId::new(2)).len(), 100);
}

#[test]
fn entries_leave_memory_at_their_age_and_are_read_from_the_disk() {
    let config = Config { tail_cache_age: Duration::from_secs(6), ..Config::default() };
    let mut node = Node::open_with(Arc::new(MemoryStore::new()), &[spec(GROUP, true)], 1, config).unwrap();
    let reader = node.engine.reader();
    let entries_in_memory = || reader.cached_bytes() / 10_000;
    (0..5).for_each(|_| node.append(GROUP, 1, 10_000));
    node.ticks(60);
    (0..3).for_each(|_| node.append(GROUP, 1, 10_000));
    // A tick is 50 ms. An entry stays for 120 ticks, and at most one step of two ticks longer.
    for (ticks, expected) in [(60, 8), (2, 3), (58, 3), (2, 1), (500, 1)] {
        node.ticks(ticks);
        assert_eq!(entries_in_memory(), expected);
    }
    assert_eq!(read_all(&reader, GROUP).len(), 8);
}

#[test]
fn a_node_that_has_become_idle_flushes_once_and_a_busy_one_does_not() {
    let config =
        Config { tail_cache_age: Duration::from_secs(1), state_flush_bytes: 1 << 20, ..common::config() };
    let mut node = Node::open_with(Arc::new(MemoryStore::new()), &[spec(GROUP, true)], 1, config).unwrap();
    node.ticks(50);
    assert!(!node.engine.wants_idle_flush(), "nothing was written");
    for _ in 0..50 {
        node.append(GROUP, 1, 40_000);
        node.ticks(1);
        assert!(!node.engine.wants_idle_flush());
    }
    node.ticks(21);
    assert!(node.engine.wants_idle_flush());
    node.engine.flush_state().unwrap();
    node.append(GROUP, 1, 10_000);
    node.ticks(100);
    assert!(!node.engine.wants_idle_flush(), "so little is not worth a file");
}

#[test]
fn a_long_log_and_a_cut_each_make_a_flush_due_however_little_state_there_is() {
    let config = Config { state_flush_bytes: 100_000, ..common::config() };
    let mut node = Node::open_with(Arc::new(MemoryStore::new()), &[spec(GROUP, true)], 1, config).unwrap();
    let append = |node: &mut Node| {
        (0..30).for_each(|_| node.append(GROUP, 1, 10_000));
        node.engine.cut_logs().unwrap();
        node.engine.wants_flush()
    };
    assert_eq!([append(&mut node), append(&mut node)], [false, true]);
    node.engine.flush_state().unwrap();
    assert!(!append(&mut node));
    node.propose(GROUP, Body::LogStart(Offset::new(80)));
    node.run_until_idle().unwrap();
    for is_due in [true, false] {
        node.engine.cut_logs().unwrap();
        assert_eq!(node.engine.wants_flush(), is_due);
        node.engine.flush_state().unwrap();
    }
}

#[test]
fn the_compaction_of_a_retired_group_is_requested_again_if_it_found_no_room() {
    for is_full in [false, true] {
        let store = Arc::new(MemoryStore::new());
        let mut node = filled(&store, 300);
        node.engine.retire(GROUP).unwrap();
        assert!(!node.engine.wants_flush());
        node.engine.request_retired_compaction();
        assert!(node.engine.wants_flush());
        if is_full {
            store.fill_nearly();
        }
        node.engine.flush_state().unwrap();
        node.engine.request_retired_compaction();
        assert!(!node.engine.wants_flush(), "no further group was retired");
        node.engine.request_compaction();
        assert_eq!(node.engine.wants_flush(), is_full);
        node.engine.flush_state().unwrap();
        node.engine.tick(std::time::Duration::from_secs(600));
        node.engine.request_retired_compaction();
        assert_eq!(node.engine.wants_flush(), is_full, "later it needs no full disk");
    }
}

#[test]
fn a_compaction_that_found_no_room_is_requested_again() {
    for is_full in [false, true] {
        let store = Arc::new(MemoryStore::new());
        let mut node = filled(&store, 300);
        node.propose(GROUP, Body::LogStart(node.status().next_offset));
        node.run_until_idle().unwrap();
        node.engine.flush_state().unwrap();
        node.engine.cut_logs().unwrap();
        node.engine.request_compaction();
        if is_full {
            store.fill_nearly();
        }
        node.engine.flush_state().unwrap();
        node.engine.request_compaction();
        assert_eq!(node.engine.wants_flush(), is_full);
    }
}
