//! Opens a data directory: locks it, checks the write-ahead log, and only then lets RocksDB read it.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use rocksdb::DB;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use super::errors::{io_error, store_error};
use super::uncounted_garbage::UncountedGarbage;
use super::wal::{SyncedFile, WalCheck, WalShrinker};
use super::write_buffer::WriteBuffer;
use super::{RocksConfig, RocksStore, options, unfinished_blobs};
use crate::store::{Space, StoreError};

/// This file is in `log/` from the cut of a damaged write-ahead log to the end of its recovery.
const CUT_MARKER: &str = "CUT";

/// What to do if synced writes are missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    Refuse,
    Cut,
}

impl RocksStore {
    /// Opens the data directory, and creates it if it is missing. An unfinished write at the very end of the log is dropped: it
    /// was never acknowledged.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if another process has the directory open, or a synced write is damaged or missing.
    pub fn open(path: &Path, config: &RocksConfig) -> Result<Self, StoreError> {
        Self::open_checked(path, config, OnDamage::Refuse)
    }

    /// Opens the directory after [`StoreError::WalDamaged`], without the writes from the damage on. [`RocksStore::open`] refuses
    /// it until [`RocksStore::end_recovery`].
    pub fn open_cut(path: &Path) -> Result<Self, StoreError> {
        Self::open_checked(path, &RocksConfig::offline(), OnDamage::Cut)
    }

    /// Lets the directory open again after [`RocksStore::open_cut`].
    pub fn end_recovery(&self) -> Result<(), StoreError> {
        let marker = self.path.join("log").join(CUT_MARKER);
        std::fs::remove_file(&marker)
            .and_then(|()| self.lock.0.sync_all())
            .map_err(|error| io_error(&marker, &error))
    }

    /// The files that had an unfinished write at their end when the store was opened.
    pub fn torn_files(&self) -> &[PathBuf] {
        &self.torn_files
    }

    fn open_checked(path: &Path, config: &RocksConfig, on_damage: OnDamage) -> Result<Self, StoreError> {
        let (log_path, state_path) = (path.join("log"), path.join("state"));
        for folder in [&log_path, &state_path] {
            create_dir_synced(folder).map_err(|error| io_error(folder, &error))?;
        }
        let (lock, marker) = (FolderLock::take(&log_path)?, log_path.join(CUT_MARKER));
        let damaged = |detail| Err(StoreError::WalDamaged { path: log_path.clone(), detail });
        let mut log_options = options::log(config);
        let check = config.sync.then(|| WalCheck::run(&log_path, &state_path)).transpose()?;
        if on_damage == OnDamage::Cut {
            File::create(&marker)
                .and_then(|_| lock.0.sync_all())
                .map_err(|error| io_error(&marker, &error))?;
            log_options.set_track_and_verify_wals_in_manifest(false);
        } else if marker.exists() {
            return damaged("its write-ahead log was cut, and the recovery is not complete".to_owned());
        } else if let Some(detail) = check.as_ref().and_then(|check| check.damage.clone()) {
            return damaged(detail);
        }
        let torn_files = check.map_or(Ok(Vec::new()), WalCheck::cut_off_invalid)?;
        let (cache, blobs) = (options::cache(config), unfinished_blobs::list(&log_path));
        let log = DB::open_cf_descriptors(&log_options, &log_path, options::log_spaces(config, &cache))
            .map_err(|error| store_error(&log_path, &error))?;
        if let Some(entries) = log.cf_handle(options::name(Space::Entry))
            && let Ok(Some(tables)) = log.property_value_cf(entries, c"rocksdb.sstables")
        {
            unfinished_blobs::delete(&blobs, &tables);
        }
        let state = DB::open_cf_descriptors(
            &options::state(config),
            &state_path,
            options::state_spaces(config, &cache),
        )
        .map_err(|error| store_error(&state_path, &error))?;
        // RocksDB has written all that it found into tables.
        let flushed = log.latest_sequence_number();
        Ok(Self {
            path: path.to_owned(),
            synced: SyncedFile::open(&log_path, flushed).map_err(|error| io_error(&log_path, &error))?.into(),
            log,
            state,
            buffer: Mutex::new(WriteBuffer::new(config.buffered_changes_max)),
            sync: config.sync,
            stopped: AtomicBool::new(false),
            compacts_state: false.into(),
            blob_gc_cutoff: Mutex::new(0.0),
            uncounted_garbage: UncountedGarbage::at_start(blobs.iter().map(|(number, _)| *number)).into(),
            memtable_bytes: config.log_memtable_bytes as u64,
            compaction_bytes: config.compaction_bytes,
            block_bytes: config.block_bytes as u64,
            torn_files,
            _shrinker: WalShrinker::start(log_path.clone()).map_err(|error| io_error(&log_path, &error))?,
            lock,
        })
    }
}

/// Keeps others out of a folder, also before RocksDB has taken its own lock.
pub(super) struct FolderLock(File);

impl FolderLock {
    fn take(path: &Path) -> Result<Self, StoreError> {
        let in_use = || StoreError::InUse { path: path.to_owned() };
        let folder = File::open(path).map_err(|error| io_error(path, &error))?;
        // A file system that cannot lock folders leaves it to the next check.
        if matches!(folder.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(in_use());
        }
        // An earlier version has only the lock of RocksDB.
        let file = File::options().write(true).open(path.join("LOCK"));
        match file.map(|file| fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)) {
            Ok(Err(Errno::AGAIN | Errno::ACCESS)) => Err(in_use()),
            _ => Ok(Self(folder)),
        }
    }
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        // A child process that is just starting shares the descriptor, so closing it may not be enough.
        let _ = self.0.unlock();
    }
}

/// Creates a folder and its missing parents, so that they outlive a power cut.
pub fn create_dir_synced(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|folder| !folder.is_dir()).count();
    std::fs::create_dir_all(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| File::open(parent)?.sync_all())
}
