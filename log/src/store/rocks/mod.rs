//! Store on disk: two RocksDB databases in one data directory.
//!
//! `log/` has a write-ahead log, which is what a sync makes durable. `state/` has none: it becomes
//! durable by flushes of all its spaces at one point.

mod compaction;
mod open;
mod uncounted_garbage;
mod blob_files;
mod errors;
mod options;
mod unfinished_blobs;
mod wal;
mod write_buffer;

#[cfg(test)]
mod tests;

use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use rocksdb::{
    ColumnFamily, DB, DBRawIterator, FlushOptions, ReadOptions, Snapshot, WriteBatch, WriteOptions,
};

use super::{
    Batch, GarbageCollection, HalfFigures, Op, Range, Space, Store, StoreError, StoreView, Usage, Visit,
};
use errors::{io_error, store_error};
use open::FolderLock;
pub use open::create_dir_synced;
pub use options::RocksConfig;
use uncounted_garbage::UncountedGarbage;
use wal::{SyncedFile, WalShrinker};
use write_buffer::WriteBuffer;

/// Bytes that RocksDB adds to an operation in a batch, and bytes of the header of a batch, at most.
const OPERATION_BYTES: usize = 16;

/// Two databases in one directory. Only one process at a time can open them.
pub struct RocksStore {
    path: PathBuf,
    log: DB,
    state: DB,
    /// The newest writes to [`Space::State`]. They are written before a read of it, a flush, or another write to `state`.
    buffer: Mutex<WriteBuffer>,
    sync: bool,
    stopped: AtomicBool,
    /// Whether compactions of [`Space::State`] are on.
    compacts_state: AtomicBool,
    /// Part of the blob files, from the oldest on, whose garbage compactions collect.
    blob_gc_cutoff: Mutex<f64>,
    uncounted_garbage: Mutex<UncountedGarbage>,
    /// Size of a memtable of the log, and so of its files.
    memtable_bytes: u64,
    /// See [`RocksConfig::compaction_bytes`].
    compaction_bytes: Option<u64>,
    /// See [`RocksConfig::block_bytes`].
    block_bytes: u64,
    /// Locked during a write of the log. Only the last write may be unsynced, or a start could not tell a power cut from damage.
    synced: Mutex<SyncedFile>,
    torn_files: Vec<PathBuf>,
    _shrinker: WalShrinker,
    /// The last field, so it is released after the databases are closed.
    lock: FolderLock,
}

impl RocksStore {
    /// The store as it is now, whatever is written later. Both halves are of the same moment only if nobody writes
    /// meanwhile. While it exists, [`Store::reclaim`] must not be called: it deletes files that the view needs.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the newest changes of the state cannot be written.
    pub fn view(&self) -> Result<impl StoreView, StoreError> {
        self.write_buffered(&mut self.buffer())?;
        Ok(RocksView { log: self.log.snapshot(), state: self.state.snapshot(), store: self })
    }

    /// Database and column family of a space, with all writes so far.
    fn current(&self, space: Space) -> Result<(&DB, &ColumnFamily), StoreError> {
        if space == Space::State {
            self.write_buffered(&mut self.buffer())?;
        }
        Ok(self.db(space))
    }

    fn buffer(&self) -> MutexGuard<'_, WriteBuffer> {
        self.buffer.lock().expect("no write panics")
    }

    /// Empties the buffer into the state half. After a failure the buffer stays, so no read returns an old value.
    fn write_buffered(&self, buffer: &mut WriteBuffer) -> Result<(), StoreError> {
        if buffer.is_empty() {
            return Ok(());
        }
        let (mut batch, (_, cf)) = (WriteBatch::default(), self.db(Space::State));
        for (key, value) in buffer.last_changes() {
            match value {
                Some(value) => batch.put_cf(cf, key, value),
                None => batch.delete_cf(cf, key),
            }
        }
        self.write_memtables(batch)?;
        buffer.clear();
        Ok(())
    }

    fn write_memtables(&self, batch: WriteBatch) -> Result<(), StoreError> {
        self.check()?;
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.state.write_opt(batch, &options).map_err(|error| self.fatal(&error))
    }

    fn db(&self, space: Space) -> (&DB, &ColumnFamily) {
        let db = if space.in_log() { &self.log } else { &self.state };
        (db, db.cf_handle(options::name(space)).expect("every space was opened"))
    }

    fn translate(&self, batch: &Batch) -> WriteBatch {
        // A batch that has to grow is copied whole.
        let overhead = OPERATION_BYTES * (batch.ops().len() + 1);
        let mut out = WriteBatch::with_capacity_bytes(usize::try_from(batch.bytes()).unwrap_or(0) + overhead);
        for op in batch.ops() {
            let (_, cf) = self.db(op.space());
            match op {
                Op::Put(_, key, value) => out.put_cf(cf, key, value),
                Op::Delete(_, key) => out.delete_cf(cf, key),
                // It would use a sequence number that no table records, and so look like a lost write.
                Op::DeleteRange(_, from, to) if from == to => {}
                Op::DeleteRange(_, from, to) => out.delete_range_cf(cf, from.as_slice(), to.as_slice()),
            }
        }
        out
    }

    fn check(&self) -> Result<(), StoreError> {
        if self.stopped.load(Ordering::Acquire) { Err(StoreError::Stopped) } else { Ok(()) }
    }

    /// Converts the error of a failed write, after which nothing is written any more.
    fn fatal(&self, error: &rocksdb::Error) -> StoreError {
        self.stopped.store(true, Ordering::Release);
        store_error(&self.path, error)
    }

    /// The change writes a file. If that fails, the next flush tries again.
    fn start_state_compactions(&self) {
        if !self.compacts_state.load(Ordering::Relaxed) {
            let (db, cf) = self.db(Space::State);
            let is_set = db.set_options_cf(cf, &[("disable_auto_compactions", "false")]).is_ok();
            self.compacts_state.store(is_set, Ordering::Relaxed);
        }
    }

    /// Flushes both spaces of the log half, so that its write-ahead log is deleted. The caller has checked for room.
    fn flush_log_spaces(&self) -> Result<(), StoreError> {
        // The next write-ahead log is preallocated for the memtable of the first space, so that is the small one.
        let spaces = [self.db(Space::Meta).1, self.db(Space::Entry).1];
        self.log.flush_cfs_opt(&spaces, &FlushOptions::default()).map_err(|error| self.fatal(&error))
    }

    /// Deletes the tables that are inside a range. Other tables shrink when RocksDB compacts them next.
    fn delete_tables(&self, range: Range<'_>) -> Result<(), StoreError> {
        let (db, cf) = self.current(range.space)?;
        // RocksDB includes the end of the range, and that key stays.
        db.delete_file_in_range_cf(cf, range.from, &key_below(range.to)).map_err(|error| self.fatal(&error))
    }

    /// The figures of the file system, without those of the store.
    fn file_system(&self) -> Result<Usage, StoreError> {
        let disk = nix::sys::statvfs::statvfs(&self.path)
            .map_err(|error| io_error(&self.path, &std::io::Error::from(error)))?;
        Ok(Usage {
            free_bytes: disk.blocks_available() * disk.fragment_size(),
            total_bytes: disk.blocks() * disk.fragment_size(),
            ..Usage::default()
        })
    }

    fn read_error(&self, error: &rocksdb::Error) -> StoreError {
        store_error(&self.path, error)
    }

    fn read_all(&self, mut iterator: DBRawIterator<'_>, visit: Visit<'_>) -> Result<(), StoreError> {
        iterator.seek_to_first();
        while let Some((key, value)) = iterator.item() {
            if !visit(key, value) {
                return Ok(());
            }
            iterator.next();
        }
        iterator.status().map_err(|error| self.read_error(&error))
    }
}

impl Drop for RocksStore {
    fn drop(&mut self) {
        // RocksDB flushes its memtables when it closes. After a failure the next start replays the log instead.
        if let Ok(mut buffer) = self.buffer.lock() {
            drop(self.write_buffered(&mut buffer));
        }
    }
}

/// Snapshots of both halves.
struct RocksView<'a> {
    store: &'a RocksStore,
    log: Snapshot<'a>,
    state: Snapshot<'a>,
}

impl StoreView for RocksView<'_> {
    fn scan(&self, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError> {
        let (_, cf) = self.store.db(range.space);
        let half = if range.space.in_log() { &self.log } else { &self.state };
        self.store.read_all(half.raw_iterator_cf_opt(cf, bounded(range)), visit)
    }
}

impl Store for RocksStore {
    fn write_log(&self, batch: &Batch, sync: bool) -> Result<(), StoreError> {
        let synced = self.synced.lock().expect("no write panics");
        self.check()?;
        assert!(batch.ops().iter().all(|op| op.space().in_log()), "only log spaces go to the log half");
        let mut options = WriteOptions::default();
        options.set_sync(sync && self.sync);
        self.log.write_opt(self.translate(batch), &options).map_err(|error| self.fatal(&error))?;
        if sync
            && self.sync
            && let Err(error) = synced.write(self.log.latest_sequence_number())
        {
            self.stopped.store(true, Ordering::Release);
            return Err(io_error(&self.path, &error));
        }
        Ok(())
    }

    fn write_state(&self, batch: &Batch) -> Result<(), StoreError> {
        self.check()?;
        assert!(!batch.ops().iter().any(|op| op.space().in_log()), "only state spaces go to the state half");
        let mut buffer = self.buffer();
        let is_buffered = buffer.try_add(batch);
        if !is_buffered || buffer.is_full() {
            self.write_buffered(&mut buffer)?;
        }
        drop(buffer);
        if is_buffered { Ok(()) } else { self.write_memtables(self.translate(batch)) }
    }

    fn flush_state(&self) -> Result<(), StoreError> {
        self.check()?;
        self.write_buffered(&mut self.buffer())?;
        let spaces = [self.db(Space::State).1, self.db(Space::Side).1];
        self.start_state_compactions();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.state.flush_cfs_opt(&spaces, &options).map_err(|error| self.fatal(&error))
    }

    fn flush_log(&self) -> Result<(), StoreError> {
        self.check()?;
        if self.automatic_compaction_room()?.is_none() {
            return Ok(());
        }
        self.flush_log_spaces()
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let (db, cf) = self.current(space)?;
        let found = db.get_pinned_cf(cf, key).map_err(|error| self.read_error(&error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError> {
        if range.from >= range.to {
            return Ok(());
        }
        let (db, cf) = self.current(range.space)?;
        self.read_all(db.raw_iterator_cf_opt(cf, bounded(range)), visit)
    }

    fn last(&self, range: Range<'_>) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        if range.from >= range.to {
            return Ok(None);
        }
        let (db, cf) = self.current(range.space)?;
        let mut iterator = db.raw_iterator_cf_opt(cf, bounded(range));
        iterator.seek_to_last();
        let found = iterator.item().map(|(k, v)| (Bytes::copy_from_slice(k), Bytes::copy_from_slice(v)));
        iterator.status().map_err(|error| self.read_error(&error))?;
        Ok(found)
    }

    fn reclaim(&self, range: Range<'_>) -> Result<(), StoreError> {
        if range.from >= range.to {
            return Ok(());
        }
        if range.space == Space::Entry {
            self.reclaim_entries(range)?;
        } else {
            self.delete_tables(range)?;
        }
        self.adjust_blob_gc()
    }

    fn compact(&self, range: Range<'_>) -> Result<bool, StoreError> {
        self.check()?;
        self.compact_deleted(range)
    }

    fn collect_garbage(&self, deleted: &[Range<'_>], request: GarbageCollection) -> Result<bool, StoreError> {
        self.check()?;
        let is_complete = self.collect_log_garbage(deleted, request)?;
        self.collect_state_garbage(request.growth_bytes_max)?;
        Ok(is_complete)
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        Ok(Usage {
            log_bytes: folder_bytes(&self.path.join("log"))?,
            state_bytes: folder_bytes(&self.path.join("state"))?,
            ..self.file_system()?
        })
    }

    fn figures(&self) -> Result<[HalfFigures; 2], StoreError> {
        Ok([half(self, [Space::Entry, Space::Meta])?, half(self, [Space::State, Space::Side])?])
    }
}

/// Sum of one property over the spaces of a half.
fn sum(store: &RocksStore, spaces: [Space; 2], name: &CStr) -> Result<u64, StoreError> {
    let mut total = 0;
    for space in spaces {
        let (db, cf) = store.db(space);
        let text = db.property_value_cf(cf, name).map_err(|error| store.read_error(&error))?;
        total += text.and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0);
    }
    Ok(total)
}

fn half(store: &RocksStore, spaces: [Space; 2]) -> Result<HalfFigures, StoreError> {
    let sum = |name| sum(store, spaces, name);
    Ok(HalfFigures {
        memtable_bytes: sum(c"rocksdb.cur-size-all-mem-tables")?,
        table_bytes: sum(c"rocksdb.total-sst-files-size")? + sum(c"rocksdb.total-blob-file-size")?,
        level0_files: sum(c"rocksdb.num-files-at-level0")?,
        pending_compaction_bytes: sum(c"rocksdb.estimate-pending-compaction-bytes")?,
        // These belong to the whole half: every space gives the same number.
        block_cache_bytes: sum(c"rocksdb.block-cache-usage")? / 2,
        background_errors: sum(c"rocksdb.background-errors")? / 2,
        stalled: sum(c"rocksdb.is-write-stopped")? / 2,
    })
}

/// The highest key of the same length below this one. The empty key if there is none.
fn key_below(key: &[u8]) -> Vec<u8> {
    let Some(at) = key.iter().rposition(|byte| *byte > 0) else { return Vec::new() };
    let mut below = key.to_vec();
    below[at] -= 1;
    below[at + 1..].fill(u8::MAX);
    below
}

fn bounded(range: Range<'_>) -> ReadOptions {
    let mut options = ReadOptions::default();
    // Without a lower bound a seek would step over every tombstone of what was truncated.
    options.set_iterate_lower_bound(range.from);
    options.set_iterate_upper_bound(range.to);
    // Scans of the state are long and seldom repeated, so they would only displace other blocks.
    options.fill_cache(range.space != Space::State);
    options
}

fn folder_bytes(path: &Path) -> Result<u64, StoreError> {
    let files = std::fs::read_dir(path).map_err(|error| io_error(path, &error))?;
    // A file that vanishes while we look was deleted by a compaction and takes no space.
    Ok(files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum())
}
