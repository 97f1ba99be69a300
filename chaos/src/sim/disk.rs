//! A simulated disk with faults: power cuts, failed syncs, slow syncs, no free space, damaged bits. It may be small.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use holdfast_log::store::{Batch, GarbageCollection, Range, Space, Visit};
use holdfast_log::{MemoryStore, Store, StoreError, Usage};

use super::clock::Time;
use super::small_disk::SmallDisk;

/// Size and free space of a disk that is not full.
const FREE_BYTES: u64 = 1 << 40;

/// Faults of one disk.
#[derive(Default)]
struct DiskFaults {
    /// Number of writes that still succeed; `None` for all.
    fail_after: Option<u64>,
    /// Whether the first failing write is applied although it returns an error.
    applied: bool,
    /// Whether a write or sync has failed. All later writes fail until the next power cut.
    failed: bool,
    /// Time of a sync, in microseconds.
    sync_micros: u64,
    /// Additional time of the next sync.
    stall_micros: u64,
    /// Whether the time of the current sync has passed already.
    is_time_spent: bool,
    /// Whether the hub has synced by itself.
    synced_by_hub: bool,
    /// Whether the node must have noticed that its write hangs.
    is_stalled: bool,
    full: bool,
    /// `None`: the disk is so large that nothing is counted.
    small: Option<SmallDisk>,
    /// Number of writes to the log since the last sync.
    unsynced: usize,
    /// Whether a bit was flipped, so that the node may find damage at any time.
    damaged: bool,
}

/// A [`MemoryStore`] with faults.
pub(super) struct SimDisk {
    store: MemoryStore,
    /// Virtual time, which syncs advance; set only in a simulation of one node.
    time: Option<Arc<Time>>,
    /// Time that the node has to wait for its syncs, in microseconds. Other nodes continue meanwhile.
    sync_wait: AtomicU64,
    faults: Mutex<DiskFaults>,
    /// Whether syncs return without syncing.
    ignores_syncs: bool,
    state_writes: AtomicU64,
}

impl SimDisk {
    /// Creates an empty disk. With `time`, its syncs advance the virtual time. With `ignores_syncs`, nothing is ever
    /// synced.
    pub(super) fn new(time: Option<Arc<Time>>, ignores_syncs: bool) -> SimDisk {
        let (store, faults) = (MemoryStore::new(), Mutex::new(DiskFaults::default()));
        SimDisk {
            store,
            time,
            sync_wait: AtomicU64::new(0),
            faults,
            ignores_syncs,
            state_writes: AtomicU64::new(0),
        }
    }

    /// Number of the writes of derived state so far.
    pub(super) fn state_writes(&self) -> u64 {
        self.state_writes.load(Ordering::Relaxed)
    }

    /// Sync time since the last call of [`SimDisk::take_sync_wait`], in microseconds.
    pub(super) fn sync_wait(&self) -> u64 {
        self.sync_wait.load(Ordering::Relaxed)
    }

    /// Returns and resets the sync time. The node waits for it from now on.
    pub(super) fn take_sync_wait(&self) -> u64 {
        self.sync_wait.swap(0, Ordering::Relaxed)
    }

    /// After this many writes all writes fail, as in a power cut. `applied`: the first of them reaches the disk.
    pub(super) fn fail_after(&self, writes: u64, applied: bool) {
        self.with(|faults| (faults.fail_after, faults.applied) = (Some(writes), applied));
    }

    /// Makes the next sync fail.
    pub(super) fn fail_sync(&self) {
        self.store.fail_sync();
        self.with(|faults| faults.failed = true);
    }

    pub(super) fn set_full(&self, full: bool) {
        self.with(|faults| faults.full = full);
    }

    /// Makes the disk small. A write to the log that does not fit then fails.
    pub(super) fn shrink(&self, total_bytes: u64) {
        self.with(|faults| faults.small = Some(SmallDisk::new(total_bytes, self.live())));
    }

    /// Makes the disk large again. Returns the least free bytes that it has reported while it was small.
    pub(super) fn enlarge(&self) -> Option<u64> {
        self.with(|faults| Some(faults.small.take()?.least_free_bytes))
    }

    pub(super) fn set_sync_micros(&self, micros: u64) {
        self.with(|faults| faults.sync_micros = micros);
    }

    /// Makes the hub wait after its next turn, as it may when it writes state.
    pub(super) fn stall_hub(&self, micros: u64) {
        self.sync_wait.fetch_add(micros, Ordering::Relaxed);
    }

    /// Lets the next sync take this much longer.
    pub(super) fn stall_next_sync(&self, micros: u64) {
        self.with(|faults| faults.stall_micros = micros);
    }

    /// Takes the time of the next sync.
    pub(super) fn next_sync_micros(&self) -> u64 {
        self.with(|faults| faults.sync_micros + std::mem::take(&mut faults.stall_micros))
    }

    /// Runs a write whose time has passed already.
    pub(super) fn without_delay<T>(&self, write: impl FnOnce() -> T) -> T {
        self.with(|faults| faults.is_time_spent = true);
        let result = write();
        self.with(|faults| faults.is_time_spent = false);
        result
    }

    pub(super) fn take_synced_by_hub(&self) -> bool {
        self.with(|faults| std::mem::take(&mut faults.synced_by_hub))
    }

    /// A stall ends with the next write.
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.with(|faults| faults.is_stalled = is_stalled);
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.with(|faults| faults.is_stalled)
    }

    /// Whether a fault of the disk explains that the node ends by itself.
    pub(super) fn may_fail(&self) -> bool {
        self.with(|faults| faults.failed || faults.damaged || faults.fail_after.is_some())
    }

    /// Whether any bit was flipped.
    pub(super) fn is_damaged(&self) -> bool {
        self.with(|faults| faults.damaged)
    }

    /// Flips a bit of a value. Returns false if there is no such value.
    pub(super) fn rot(&self, space: Space, key: &[u8]) -> bool {
        let done = self.store.rot(space, key);
        self.with(|faults| faults.damaged |= done);
        done
    }

    /// Cuts the power. `kept` unsynced writes have reached the disk. Returns whether others were lost.
    pub(super) fn power_cut(&self, kept: usize) -> bool {
        let unsynced = self.with(|faults| std::mem::take(&mut faults.unsynced));
        self.store.crash(kept);
        self.with(|faults| (faults.fail_after, faults.applied, faults.failed) = (None, false, false));
        unsynced > kept
    }

    fn with<T>(&self, change: impl FnOnce(&mut DiskFaults) -> T) -> T {
        change(&mut self.faults.lock().expect("no holder of this lock panics"))
    }

    /// The size of all that is not deleted.
    fn live(&self) -> Usage {
        self.store.usage().expect("a store in memory knows its size")
    }

    /// Takes the space of a write to the log.
    fn allocate(&self, bytes: u64) -> Result<(), StoreError> {
        let has_room = self.with(|faults| {
            let Some(small) = &mut faults.small else { return true };
            if small.is_compaction_due() {
                small.compact(self.live());
            }
            small.allocate(bytes)
        });
        if has_room {
            Ok(())
        } else {
            Err(StoreError::Full { path: "memory".into(), detail: "the small disk".into() })
        }
    }

    fn free_deleted(&self) {
        self.with(|faults| faults.small.iter_mut().for_each(|small| small.compact(self.live())));
    }

    /// Decides whether the next write fails: `None` if not, otherwise whether it is applied all the same.
    fn fails(&self) -> Option<bool> {
        self.with(|faults| {
            match &mut faults.fail_after {
                Some(0) => {}
                Some(left) => {
                    *left -= 1;
                    return None;
                }
                None => return None,
            }
            let first = !std::mem::replace(&mut faults.failed, true);
            Some(first && faults.applied)
        })
    }

    fn write(&self, write: impl FnOnce(&MemoryStore) -> Result<(), StoreError>) -> Result<(), StoreError> {
        match self.fails() {
            None => write(&self.store),
            Some(applied) => {
                if applied {
                    write(&self.store)?;
                }
                Err(StoreError::Io { path: "memory".into(), detail: "power cut".into() })
            }
        }
    }
}

impl Store for SimDisk {
    fn write_log(&self, batch: &Batch, sync: bool) -> Result<(), StoreError> {
        self.set_stalled(false);
        self.allocate(batch.bytes())?;
        if sync && !self.with(|faults| faults.is_time_spent) {
            self.with(|faults| faults.synced_by_hub = true);
            let micros = self.next_sync_micros();
            match &self.time {
                Some(time) => time.advance(micros),
                None => drop(self.sync_wait.fetch_add(micros, Ordering::Relaxed)),
            }
        }
        let sync = sync && !self.ignores_syncs;
        self.with(|faults| faults.unsynced += 1);
        self.write(|store| store.write_log(batch, sync))?;
        if sync {
            self.with(|faults| faults.unsynced = 0);
        }
        Ok(())
    }

    fn write_state(&self, batch: &Batch) -> Result<(), StoreError> {
        self.state_writes.fetch_add(1, Ordering::Relaxed);
        self.write(|store| store.write_state(batch))
    }

    fn flush_state(&self) -> Result<(), StoreError> {
        if self.ignores_syncs {
            return Ok(());
        }
        self.write(Store::flush_state)
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.store.get(space, key)
    }

    fn scan(&self, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError> {
        self.store.scan(range, visit)
    }

    fn last(&self, range: Range<'_>) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.store.last(range)
    }

    fn reclaim(&self, range: Range<'_>) -> Result<(), StoreError> {
        self.write(|store| store.reclaim(range))
    }

    fn compact(&self, _range: Range<'_>) -> Result<bool, StoreError> {
        self.free_deleted();
        Ok(true)
    }

    fn collect_garbage(
        &self,
        _deleted: &[Range<'_>],
        _request: GarbageCollection,
    ) -> Result<bool, StoreError> {
        self.free_deleted();
        Ok(true)
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        let large = Usage { log_bytes: 0, state_bytes: 0, free_bytes: FREE_BYTES, total_bytes: FREE_BYTES };
        Ok(self.with(|faults| {
            let usage = faults.small.as_mut().map_or(large, |small| small.usage(self.live()));
            if faults.full { Usage { free_bytes: 0, ..usage } } else { usage }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_frees_deleted_entries_only_in_a_compaction_and_refuses_what_does_not_fit() {
        let disk = SimDisk::new(None, false);
        disk.shrink(1_000);
        let write = |bytes: usize| {
            let mut batch = Batch::default();
            batch.put(Space::Entry, b"a", vec![0; bytes - 1]);
            disk.write_log(&batch, true)
        };
        write(400).unwrap();
        let range = Range { space: Space::Entry, from: b"a", to: b"b" };
        disk.reclaim(range).unwrap();
        assert_eq!(disk.usage().unwrap().free_bytes, 600);
        assert!(matches!(write(700), Err(StoreError::Full { .. })));
        disk.compact(range).unwrap();
        write(700).unwrap();
        assert_eq!(disk.enlarge(), Some(600));
    }
}
