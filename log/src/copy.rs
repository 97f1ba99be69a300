//! Copies of whole groups: read from the store of a running node, and written to a new store.

use crate::error::LogError;
use crate::id::{GroupId, Index};
use crate::key::{self, install::InstallMarker, origin::Origin};
use crate::load;
use crate::store::{Batch, Range, RocksConfig, RocksStore, Space, Store, StoreError, StoreView};

/// Bytes that are written to the new store at a time.
const BATCH_BYTES: u64 = 1024 * 1024;

/// Reasons why groups are not copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The store cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The new store cannot be prepared.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The replica of a group has not all data. Another node has.
    #[error("the replica of group {0} is not complete")]
    Incomplete(GroupId),
}

/// Receives space, key and value of a record. Returns whether to continue.
pub type VisitRecord<'a> = &'a mut dyn FnMut(Space, &[u8], &[u8]) -> bool;

/// Passes all records of `groups` to `visit`, until that returns false. They belong together: a new store with them
/// can be opened like one after a crash.
///
/// # Errors
/// [`CopyError`] if the replica of a group is not complete, or the store cannot be read.
pub fn read_groups(
    view: &impl StoreView,
    groups: &[GroupId],
    visit: VisitRecord<'_>,
) -> Result<(), CopyError> {
    for group in groups {
        if !is_complete(view, *group)? {
            return Err(CopyError::Incomplete(*group));
        }
    }
    for (space, from, to) in groups.iter().flat_map(|group| ranges(*group)) {
        let mut wanted = true;
        view.scan(Range { space, from: &from, to: &to }, &mut |key, value| {
            wanted = visit(space, key, value);
            wanted
        })?;
        if !wanted {
            return Ok(());
        }
    }
    Ok(())
}

/// Whether a record of [`read_groups`] is undamaged. The store checks all others, but leaves entries to their own checksums.
pub fn is_intact(space: Space, value: &[u8]) -> bool {
    // An envelope and an entry of Raft both end with the checksum of all before.
    let has_checksum = |(body, sum): (&[u8], &[u8; 4])| *sum == crc32fast::hash(body).to_le_bytes();
    space != Space::Entry || value.split_last_chunk().is_some_and(has_checksum)
}

/// Whether a replica has its state and its whole log.
fn is_complete(view: &impl StoreView, group: GroupId) -> Result<bool, StoreError> {
    let origin = get(view, Space::Meta, &key::origin::key(group))?;
    let has_joined =
        origin.and_then(|value| Origin::decode(&value).ok()).is_some_and(|origin| !origin.joining);
    let copies_history = get(view, Space::Meta, &key::history::key(group))?.is_some();
    let marker = get(view, Space::State, &key::install::key(group))?;
    let installs =
        marker.is_some_and(|value| !InstallMarker::decode(&value).is_ok_and(|marker| marker.complete));
    Ok(has_joined && !copies_history && !installs)
}

fn get(view: &impl StoreView, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let mut found = None;
    view.scan(Range { space, from: key, to: &[key, &[0]].concat() }, &mut |_, value| {
        found = Some(value.to_vec());
        false
    })?;
    Ok(found)
}

/// Key ranges with all records of a complete replica.
fn ranges(group: GroupId) -> Vec<(Space, Vec<u8>, Vec<u8>)> {
    let (low, high) = (Index::new(0), Index::new(u64::MAX));
    let one = |space, key: &[u8]| (space, key.to_vec(), [key, &[0]].concat());
    let (from, to) = key::derived::range(group);
    vec![
        one(Space::Meta, &key::origin::key(group)),
        one(Space::Meta, &key::hard_state::key(group)),
        (Space::Meta, key::mark::key(group, low).to_vec(), key::mark::key(group, high).to_vec()),
        (Space::Entry, key::entry::key(group, low).to_vec(), key::entry::key(group, high).to_vec()),
        one(Space::State, &key::applied::key(group)),
        one(Space::State, &key::members::key(group)),
        one(Space::State, &key::install::key(group)),
        (Space::State, from, to),
    ]
}

/// A new store that receives copied groups. Its memory does not depend on their size.
pub struct GroupWriter {
    store: RocksStore,
    log: Batch,
    state: Batch,
}

impl GroupWriter {
    /// Creates the store in the directory `dir`.
    ///
    /// # Errors
    /// [`CopyError`] if it cannot be created. The same for the other functions.
    pub fn create(dir: &std::path::Path) -> Result<Self, CopyError> {
        let store = RocksStore::open(dir, &RocksConfig::offline())?;
        load::check_format(&store)?;
        // This starts the compactions of the state. Without them, each later read would have to open all its tables at once.
        store.flush_state()?;
        Ok(Self { store, log: Batch::default(), state: Batch::default() })
    }

    /// Adds a record of [`read_groups`].
    pub fn put(&mut self, space: Space, key: &[u8], value: Vec<u8>) -> Result<(), CopyError> {
        // Written before the record is added: so the last batch, which is synced, is never empty.
        if self.log.bytes().max(self.state.bytes()) >= BATCH_BYTES {
            self.write(false)?;
        }
        let batch = if space.in_log() { &mut self.log } else { &mut self.state };
        batch.put(space, key, value);
        Ok(())
    }

    /// Makes everything durable, and closes the store.
    pub fn finish(mut self) -> Result<(), CopyError> {
        self.write(true)?;
        Ok(self.store.flush_state()?)
    }

    fn write(&mut self, sync: bool) -> Result<(), CopyError> {
        self.store.write_log(&std::mem::take(&mut self.log), sync)?;
        self.store.write_state(&std::mem::take(&mut self.state))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_copy_keeps_little_in_memory_and_few_tables_on_level_0() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = GroupWriter::create(dir.path()).unwrap();
        for index in 0..1_000_u32 {
            for space in [Space::Entry, Space::State] {
                writer.put(space, &index.to_be_bytes(), vec![7; 100_000]).unwrap();
            }
            let [log, state] = writer.store.figures().unwrap();
            assert!(log.memtable_bytes + state.memtable_bytes < 50 << 20, "{log:?} {state:?}");
            assert!(state.level0_files < 21, "{state:?}");
        }
        writer.finish().unwrap();
    }
}
