//! Storage of keys and values: the only IO of this crate.
//!
//! A store has two halves. The **log** half is written in batches that can be synced; the **state**
//! half is written without a log of its own and becomes durable when it is flushed, all of it at one
//! point. A store knows keys and values and nothing about Raft.
//!
//! Guarantees: a batch is visible as a whole or not at all, also after a crash. Data of a synced write
//! survives every crash. A store that has failed a write refuses all later ones.

mod batch;
mod error;
mod memory;
mod rocks;
pub mod suite;

pub use batch::{Batch, Key, Op, Space};
pub use error::StoreError;
pub use memory::MemoryStore;
pub use rocks::{RocksConfig, RocksStore, create_dir_synced};

use bytes::Bytes;

/// A disk, or its simulation. After an error of a write, a sync or a flush the caller ends the process.
pub trait Store: Send + Sync {
    /// Writes to the log half. With `sync` it returns when this and all earlier writes are on disk.
    fn write_log(&self, batch: &Batch, sync: bool) -> Result<(), StoreError>;

    /// Writes to the state half; durable after the next [`Store::flush_state`].
    fn write_state(&self, batch: &Batch) -> Result<(), StoreError>;

    /// Makes all changes of the state half durable, at one point.
    fn flush_state(&self) -> Result<(), StoreError>;

    /// Frees the memory that holds the newest writes to the log half. It writes files, so it is slow. If the disk may have no
    /// room for them, it does nothing.
    fn flush_log(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// The value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Passes the keys of a range to `visit` in order, until it returns false.
    fn scan(&self, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError>;

    /// The last key of `from..to` and its value.
    fn last(&self, range: Range<'_>) -> Result<Option<(Bytes, Bytes)>, StoreError>;

    /// Frees the disk space of a range that was deleted before. It is fast, and may leave a part to later writes.
    fn reclaim(&self, range: Range<'_>) -> Result<(), StoreError>;

    /// Frees the rest of that space without later writes. It may rewrite files, so it is slow. If the disk may have no
    /// room for them, it does nothing and returns `false`.
    fn compact(&self, _range: Range<'_>) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// Frees the space of deleted entries, of old versions of the state and of the write-ahead log, where that is worth the
    /// writes and the disk has room for them. It is slow. Returns `false` if it has left a part to the next call.
    fn collect_garbage(
        &self,
        _deleted: &[Range<'_>],
        _request: GarbageCollection,
    ) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// Used and free disk space.
    fn usage(&self) -> Result<Usage, StoreError>;

    /// Figures of the two halves, the log first. Zeros for a store that has none.
    fn figures(&self) -> Result<[HalfFigures; 2], StoreError> {
        Ok([HalfFigures::default(); 2])
    }
}

/// A store as it was at one moment.
pub trait StoreView {
    /// As [`Store::scan`].
    fn scan(&self, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError>;
}

/// Receives one key and its value. Returns whether to continue.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> bool;

/// The keys of one space from `from` on and below `to`.
#[derive(Clone, Copy, Debug)]
pub struct Range<'a> {
    /// The space of the keys.
    pub space: Space,
    /// The first key.
    pub from: &'a [u8],
    /// The first key after the range.
    pub to: &'a [u8],
}

/// Request for [`Store::collect_garbage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GarbageCollection {
    /// Bytes of the entries that are not deleted, before compression.
    pub live_bytes: u64,
    /// Bytes by which rewritten blob files and state may enlarge the store for a moment.
    pub growth_bytes_max: u64,
    /// Whether space is short, so that even little garbage is worth a compaction of the log.
    pub is_urgent: bool,
    /// Whether the node is full. It cannot wait for later cuts, which may need the space themselves.
    pub is_full: bool,
}

/// Disk figures of one node. Unit: bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Files of the log half.
    pub log_bytes: u64,
    /// Files of the state half, side tables included.
    pub state_bytes: u64,
    /// Free for this process on the file system.
    pub free_bytes: u64,
    /// Size of the file system.
    pub total_bytes: u64,
}

/// Figures of one half of a store. Unit: bytes, unless the name says otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HalfFigures {
    /// Data that is not in a table yet.
    pub memtable_bytes: u64,
    /// Data in tables.
    pub table_bytes: u64,
    /// Tables that await their first compaction.
    pub level0_files: u64,
    /// Data that compactions still have to rewrite.
    pub pending_compaction_bytes: u64,
    /// Cached blocks of tables; one cache serves both halves, so both show the same.
    pub block_cache_bytes: u64,
    /// Flushes and compactions that failed. Anything but 0 means that the disk is failing.
    pub background_errors: u64,
    /// 1 while writes wait for compactions, else 0.
    pub stalled: u64,
}
