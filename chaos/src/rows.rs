//! Rows on a node's disk, read without its engine.
//!
//! The keys are those of docs/internals/storage.md: entries `1 group index`;
//! term, vote and commit `3 group`; origin `4 group`; applied index `5 group`; derived state `6 group ...`; marker of a snapshot `9 group`.

use holdfast_log::store::{Range, Space, Store};
use holdfast_log::{Reader, StoreError};

const ENTRY: u8 = 1;
const VOTE: u8 = 3;
const ORIGIN: u8 = 4;
/// Position of the index in the row of an origin.
const ORIGIN_INDEX_AT: usize = 10;
const APPLIED: u8 = 5;
const DERIVED: u8 = 6;
const INSTALL: u8 = 9;
/// Second byte of the marker while a snapshot is not installed completely.
const INCOMPLETE: u8 = 1;

/// An entry of a Raft log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) group: u32,
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// Checksum of the whole row.
    pub(crate) sum: u32,
    /// Whether the checksum at the end of the row is right. If not, the other fields are invalid.
    pub(crate) intact: bool,
    pub(crate) changes_members: bool,
}

/// All entries of all groups. The inner error is the key of a row that cannot be parsed.
pub(crate) fn entries(store: &dyn Store) -> Result<Result<Vec<Entry>, Vec<u8>>, StoreError> {
    let mut found = Vec::new();
    let mut invalid = None;
    let range = Range { space: Space::Entry, from: &[ENTRY], to: &[ENTRY + 1] };
    store.scan(range, &mut |key, value| {
        match entry(key, value) {
            Some(entry) => found.push(entry),
            None => invalid = Some(key.to_vec()),
        }
        invalid.is_none()
    })?;
    Ok(invalid.map_or(Ok(found), Err))
}

/// The entry with this index.
pub(crate) fn entry_at(store: &dyn Store, group: u32, index: u64) -> Result<Option<Entry>, StoreError> {
    let key = [&[ENTRY], &group.to_be_bytes()[..], &index.to_be_bytes()].concat();
    Ok(store.get(Space::Entry, &key)?.and_then(|value| entry(&key, &value)))
}

/// First index in the log of a group. Rows up to its origin are left out: after a snapshot they are the part of the history that is copied
/// so far, and need not reach the log.
pub(crate) fn first(store: &dyn Store, group: u32) -> Result<Option<u64>, StoreError> {
    let origin = store.get(Space::Meta, &[&[ORIGIN], &group.to_be_bytes()[..]].concat())?;
    let origin = origin.and_then(|row| u64_at(&row, ORIGIN_INDEX_AT)).unwrap_or(0);
    let from = [&[ENTRY], &group.to_be_bytes()[..], &(origin + 1).to_be_bytes()].concat();
    let to = [&[ENTRY], &(group + 1).to_be_bytes()[..]].concat();
    let mut first = None;
    store.scan(Range { space: Space::Entry, from: &from, to: &to }, &mut |key, value| {
        first = entry(key, value).map(|entry| entry.index);
        false
    })?;
    Ok(first)
}

/// Term and committed index that a replica has stored.
pub(crate) fn vote(store: &dyn Store, group: u32) -> Result<Option<(u64, u64)>, StoreError> {
    let key = [&[VOTE], &group.to_be_bytes()[..]].concat();
    let row = store.get(Space::Meta, &key)?;
    Ok(row.and_then(|row| Some((u64_at(&row, 1)?, u64_at(&row, 17)?))))
}

/// The replica that has got the stored vote.
pub(crate) fn voted_for(store: &dyn Store, group: u32) -> Result<Option<u64>, StoreError> {
    Ok(store.get(Space::Meta, &[&[VOTE], &group.to_be_bytes()[..]].concat())?.and_then(|row| u64_at(&row, 9)))
}

/// Derived state of each group that the node would use: group, applied index, checksum.
pub(crate) fn derived(store: &dyn Store) -> Result<Vec<(u32, u64, u32)>, StoreError> {
    let mut sums: Vec<(u32, u64, crc32fast::Hasher)> = Vec::new();
    let range = Range { space: Space::State, from: &[APPLIED], to: &[DERIVED + 1] };
    store.scan(range, &mut |key, value| {
        let Some(group) = key.get(1..5).and_then(|group| group.try_into().ok()).map(u32::from_be_bytes)
        else {
            return true;
        };
        if key[0] == APPLIED {
            sums.extend(u64_at(value, 1).map(|index| (group, index, crc32fast::Hasher::new())));
        } else if let Some((_, _, sum)) = sums.iter_mut().find(|(own, ..)| *own == group) {
            sum.update(key);
            sum.update(value);
        }
        true
    })?;
    let mut usable = Vec::new();
    for (group, index, sum) in sums {
        if is_state_usable(store, group)? {
            usable.push((group, index, sum.finalize()));
        }
    }
    Ok(usable)
}

/// Whether a node would start from the state of a group. A crash may leave parts of the state of a deleted replica. Its
/// successor has the commit index 0 until it has installed a snapshot.
fn is_state_usable(store: &dyn Store, group: u32) -> Result<bool, StoreError> {
    let marker = store.get(Space::State, &[&[INSTALL], &group.to_be_bytes()[..]].concat())?;
    let is_installing = marker.is_some_and(|marker| marker.get(1) == Some(&INCOMPLETE));
    Ok(!is_installing && matches!(vote(store, group)?, Some((_, 1..))))
}

/// Whether the topic index has a segment of tiny size. The key is that of `node/reader/src/index.rs`.
pub(crate) fn has_index(reader: &Reader, segment_bits: u8, partition: u16, segment: u64) -> bool {
    let key = [&[0x80 + segment_bits, b'm'][..], &partition.to_be_bytes(), &segment.to_be_bytes()].concat();
    reader.side_get(&key).is_ok_and(|row| row.is_some())
}

fn entry(key: &[u8], value: &[u8]) -> Option<Entry> {
    let group = u32::from_be_bytes(key.get(1..5)?.try_into().ok()?);
    let index = u64::from_be_bytes(key.get(5..13)?.try_into().ok()?);
    // The row is an envelope of records or a bare Raft entry; the term is at another position in each.
    let term = u64_at(value, if *value.first()? < 128 { 16 } else { 8 })?;
    let (body, end) = value.split_last_chunk::<4>()?;
    let intact = crc32fast::hash(body).to_le_bytes() == *end;
    Some(Entry {
        group,
        index,
        term,
        sum: crc32fast::hash(value),
        intact,
        changes_members: value.starts_with(&[128, 2]),
    })
}

pub(crate) fn u64_at(row: &[u8], at: usize) -> Option<u64> {
    row.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use holdfast_log::MemoryStore;
    use holdfast_log::store::Batch;

    use super::*;

    #[test]
    fn a_history_that_is_copied_in_part_is_not_the_start_of_the_log() {
        let mut batch = Batch::default();
        for index in [65_u64, 66, 137, 138] {
            batch.put(Space::Entry, &[&[ENTRY, 0, 0, 0, 1][..], &index.to_be_bytes()].concat(), vec![0; 64]);
        }
        let origin = [&[0; ORIGIN_INDEX_AT][..], &136_u64.to_le_bytes()].concat();
        batch.put(Space::Meta, &[ORIGIN, 0, 0, 0, 1], origin);
        let store = MemoryStore::new();
        store.write_log(&batch, true).unwrap();
        assert_eq!(first(&store, 1).unwrap(), Some(137));
    }

    #[test]
    fn the_state_that_a_crash_has_left_of_a_deleted_replica_is_not_compared() {
        let (mut state, mut votes) = (Batch::default(), Batch::default());
        // Group 2 has a new replica, and group 3 has none.
        for (group, commit) in [(1, Some(7_u64)), (2, Some(0)), (3, None)] {
            let row = |numbers: &[u64]| {
                Vec::from_iter([0].into_iter().chain(numbers.iter().copied().flat_map(u64::to_le_bytes)))
            };
            state.put(Space::State, &[APPLIED, 0, 0, 0, group], row(&[7]));
            if let Some(commit) = commit {
                votes.put(Space::Meta, &[VOTE, 0, 0, 0, group], row(&[1, 0, commit]));
            }
        }
        let store = MemoryStore::new();
        store.write_state(&state).unwrap();
        store.write_log(&votes, true).unwrap();
        assert!(matches!(derived(&store).unwrap()[..], [(1, 7, _)]));
    }
}
