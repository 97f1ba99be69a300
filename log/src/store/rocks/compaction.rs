//! Frees the disk space of deleted data.
//!
//! A compaction of tables drops the keys of deleted entries, and with them the blob files that have no other entry. Blob files
//! that are deleted in part have to be rewritten. A write that fails ends the process, so each step first checks for room.

use std::collections::BTreeSet;

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::blob_files::{self, BlobFile, BlobFiles, REWRITE_FACTOR};
use super::{RocksStore, options, sum};
use crate::store::{GarbageCollection, Range, Space, StoreError};

/// Bytes of tables that an automatic compaction rewrites with the default memtable: 25 files, rounded up.
const AUTOMATIC_TABLE_BYTES_MAX: u64 = 2 << 30;
/// Bytes that a garbage collection rewrites in one step. Flushes of the state and a shutdown wait for it.
const STEP_BYTES_MAX: u64 = 1 << 30;
/// Blob files that one compaction of a collection writes, unless the tables are larger.
const OUTPUT_FILES: u64 = 3;
/// Garbage below this part of the live entries stays in its blob files. The next cuts delete those as a whole.
const TOLERATED_GARBAGE_DIVISOR: u64 = 16;
/// Memtables that have to fit beside a compaction, so that it still finds room when it is due.
const AMPLE_ROOM_MEMTABLES: u64 = 8;

/// Which blob files compactions rewrite: a part of them, from the oldest on.
#[derive(Clone, Copy, Debug)]
enum BlobGc {
    /// RocksDB also starts a compaction when half of them is deleted. A blob file has entries of all groups, and one group may
    /// keep its log for an absent client.
    Automatic(f64),
    /// It does not. After such a compaction, the one of the caller would rewrite the next files.
    Manual(f64),
}

impl RocksStore {
    /// Deletes the tables inside a deleted range of entries, unless they refer to blob files. Only a compaction counts the garbage
    /// in those, so it gets these tables if the disk has room for it.
    pub(super) fn reclaim_entries(&self, range: Range<'_>) -> Result<(), StoreError> {
        if self.blob_files()?.count == 0 {
            return self.delete_tables(range);
        }
        if self.automatic_compaction_room()? < Some(AMPLE_ROOM_MEMTABLES * self.memtable_bytes) {
            return self.delete_tables_with_blobs(range);
        }
        // The list of all tables is expensive, and a small range has no whole one.
        let may_have_table = self.bytes_in_tables(range) >= self.memtable_bytes / 2;
        if may_have_table && !self.has_table_with_blobs(range)? {
            self.delete_tables(range)?;
        }
        Ok(())
    }

    /// Frees the tables inside a range without any room, and leaves their blobs to the next collection.
    pub(super) fn delete_tables_with_blobs(&self, range: Range<'_>) -> Result<(), StoreError> {
        let table_bytes = self.log_table_bytes()?;
        self.delete_tables(range)?;
        if self.log_table_bytes()? != table_bytes {
            let files = self.list_blob_files()?;
            self.uncounted_garbage().tables_deleted(&files);
        }
        Ok(())
    }

    /// Whether a table inside the range refers to a blob file.
    fn has_table_with_blobs(&self, range: Range<'_>) -> Result<bool, StoreError> {
        let with_blobs: BTreeSet<String> =
            self.describe_files()?.lines().filter_map(blob_files::table_with_blobs).collect();
        let is_inside =
            |key: &Option<Vec<u8>>| key.as_deref().is_some_and(|key| (range.from..=range.to).contains(&key));
        let tables = self.tables(Space::Entry)?;
        let mut inside =
            tables.iter().filter(|table| is_inside(&table.start_key) && is_inside(&table.end_key));
        Ok(inside.any(|table| with_blobs.contains(&table.name)))
    }

    /// Turns the garbage collection of blob files on while more than a third of their bytes is deleted. With it, each compaction
    /// rewrites the older half of the files, or as many as the disk has room for, also those without garbage.
    pub(super) fn adjust_blob_gc(&self) -> Result<(), StoreError> {
        // A collection on another thread adjusts it when it ends.
        let Ok(mut cutoff) = self.blob_gc_cutoff.try_lock() else { return Ok(()) };
        let blobs = self.blob_files()?;
        let room = if blobs.has_much_garbage() { self.automatic_compaction_room()? } else { None };
        self.set_blob_gc(
            &mut cutoff,
            BlobGc::Automatic(room.map_or(0.0, |room| blobs.automatic_cutoff(room))),
        );
        Ok(())
    }

    /// Frees a deleted range at any cost. Returns `false` if the disk has no room for that.
    pub(super) fn compact_deleted(&self, range: Range<'_>) -> Result<bool, StoreError> {
        if self.compaction_room(u64::MAX)?.is_none() {
            return Ok(false);
        }
        self.without_automatic_blob_gc(|cutoff| {
            self.flush_log_spaces()?;
            self.compact_range(range);
            // Only a compaction finds the garbage, and only a later one collects it.
            if !self.blob_files()?.has_much_garbage() {
                return Ok(true);
            }
            self.rewrite_blob_files(cutoff, &self.list_blob_files()?, u64::MAX)
        })
    }

    /// Frees the write-ahead log, and deleted entries where that is worth the writes. Returns `false` if a step is left.
    pub(super) fn collect_log_garbage(
        &self,
        deleted: &[Range<'_>],
        request: GarbageCollection,
    ) -> Result<bool, StoreError> {
        if self.automatic_compaction_room()?.is_none() {
            return Ok(true);
        }
        self.without_automatic_blob_gc(|cutoff| {
            self.flush_log_spaces()?;
            let table_bytes = self.log_table_bytes()?;
            let garbage_bytes = self.estimate_garbage(deleted, table_bytes, request.live_bytes)?;
            // Of a large log, only the upper levels and the tables at the cuts are rewritten.
            let is_worthwhile = garbage_bytes * REWRITE_FACTOR >= table_bytes.min(AUTOMATIC_TABLE_BYTES_MAX);
            if is_worthwhile || request.is_urgent {
                deleted.iter().for_each(|range| self.compact_range(*range));
            }
            let is_all_found = self.find_uncounted_garbage(&self.list_blob_files()?, request, STEP_BYTES_MAX);
            Ok(self.collect_blob_garbage(cutoff, request)? && is_all_found)
        })
    }

    /// Bytes of the files that belong to deleted entries. It is the higher of two estimates, each of which may be far too low.
    fn estimate_garbage(
        &self,
        deleted: &[Range<'_>],
        table_bytes: u64,
        live_bytes: u64,
    ) -> Result<u64, StoreError> {
        let file_bytes = table_bytes + self.blob_files()?.bytes;
        // This misses what compression has saved, because `live_bytes` counts plain entries.
        let by_size = file_bytes.saturating_sub(live_bytes);
        // This misses large blobs among small entries. RocksDB counts only whole blocks.
        let deleted_bytes =
            deleted.iter().map(|range| self.bytes_in_tables(*range)).sum::<u64>() + self.block_bytes;
        let deleted_part = (deleted_bytes as f64 / table_bytes.max(1) as f64).min(1.0);
        Ok(by_size.max((file_bytes as f64 * deleted_part) as u64))
    }

    /// Approximate bytes of a range in tables, with its deleted keys.
    fn bytes_in_tables(&self, range: Range<'_>) -> u64 {
        let (db, cf) = self.db(range.space);
        db.get_approximate_sizes_cf(cf, &[rocksdb::Range::new(range.from, range.to)]).iter().sum()
    }

    /// Rewrites the oldest blob files if much of them is deleted. Returns `false` if a step is left.
    fn collect_blob_garbage(&self, cutoff: &mut f64, request: GarbageCollection) -> Result<bool, StoreError> {
        // Any table may refer to them, so all tables are rewritten too.
        let table_bytes = self.log_table_bytes()?;
        let files = self.list_blob_files()?;
        // RocksDB's own compactions collect the garbage that it has counted.
        if table_bytes > STEP_BYTES_MAX && files.iter().all(|file| file.uncounted_bytes == 0) {
            return Ok(true);
        }
        // The garbage is compressed, so it is compared with the files and not with the plain entries.
        let live_bytes =
            request.live_bytes.min(table_bytes + files.iter().map(|file| file.live_bytes).sum::<u64>());
        let tolerated_bytes = if request.is_full { 0 } else { live_bytes / TOLERATED_GARBAGE_DIVISOR };
        let garbage_bytes_min = tolerated_bytes.max(table_bytes / REWRITE_FACTOR);
        let wanted = blob_files::worth_rewriting(&files, garbage_bytes_min);
        let step = blob_files::fitting(wanted, STEP_BYTES_MAX);
        let has_progress =
            !step.is_empty() && self.rewrite_blob_files(cutoff, step, request.growth_bytes_max)?;
        Ok(!has_progress || step.len() == wanted.len())
    }

    /// Compacts each space of the state of which much may be outdated. A large one is left to RocksDB.
    pub(super) fn collect_state_garbage(&self, growth_bytes_max: u64) -> Result<(), StoreError> {
        for space in [Space::State, Space::Side] {
            let tables = self.tables(space)?;
            let room = self.compaction_room(0)?.unwrap_or(0).min(growth_bytes_max) / 4 * 3;
            let bytes: u64 = tables.iter().map(|table| table.size as u64).sum();
            if bytes <= room.min(STEP_BYTES_MAX) && has_many_changes(&tables) {
                self.compact_space(space);
            }
        }
        Ok(())
    }

    /// Runs `work` while compactions rewrite only the blob files that it selects.
    fn without_automatic_blob_gc(
        &self,
        work: impl FnOnce(&mut f64) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let mut cutoff = self.blob_gc_cutoff.lock().expect("no holder of this lock panics");
        self.set_blob_gc(&mut cutoff, BlobGc::Automatic(0.0));
        let is_complete = work(&mut cutoff)?;
        self.set_blob_gc(&mut cutoff, BlobGc::Automatic(0.0));
        drop(cutoff);
        self.adjust_blob_gc()?;
        Ok(is_complete)
    }

    /// Rewrites the `oldest` blob files without their garbage, a few at a time. Returns `false` if there is no room for the
    /// next one.
    fn rewrite_blob_files(
        &self,
        cutoff: &mut f64,
        oldest: &[BlobFile],
        growth_bytes_max: u64,
    ) -> Result<bool, StoreError> {
        let Some(last) = oldest.last() else { return Ok(true) };
        let mut remaining_before = usize::MAX;
        loop {
            let mut remaining = self.list_blob_files()?;
            remaining.retain(|file| file.number <= last.number);
            // The bindings do not report a compaction that has failed. It leaves all files.
            if remaining.is_empty() || remaining.len() >= remaining_before {
                return Ok(remaining.is_empty());
            }
            remaining_before = remaining.len();
            // A quarter is left to other writes.
            let room = self.compaction_room(u64::MAX)?.unwrap_or(0).min(growth_bytes_max) / 4 * 3;
            // The store grows by the output until the compaction ends. But each compaction also rewrites all tables.
            let output_bytes = (OUTPUT_FILES * self.memtable_bytes).max(self.log_table_bytes()?);
            let wanted = blob_files::fitting(&remaining, output_bytes).len().max(1);
            let count = blob_files::fitting(&remaining[..wanted], room).len() as u64;
            if count == 0 || !self.set_blob_gc(cutoff, BlobGc::Manual(self.blob_files()?.cutoff(count))) {
                return Ok(false);
            }
            self.compact_space(Space::Entry);
        }
    }

    /// Sets the part of the blob files that compactions rewrite. Returns `false` if that fails: a change writes a file.
    fn set_blob_gc(&self, cutoff: &mut f64, blob_gc: BlobGc) -> bool {
        let (wanted, force_threshold) = match blob_gc {
            BlobGc::Automatic(part) => (part, "0.5"),
            BlobGc::Manual(part) => (part, "1"),
        };
        let (db, cf) = self.db(Space::Entry);
        let part = wanted.to_string();
        let options = [
            ("enable_blob_garbage_collection", if wanted > 0.0 { "true" } else { "false" }),
            ("blob_garbage_collection_age_cutoff", &*part),
            ("blob_garbage_collection_force_threshold", force_threshold),
        ];
        let is_set = cutoff.total_cmp(&wanted).is_eq() || db.set_options_cf(cf, &options).is_ok();
        if is_set {
            *cutoff = wanted;
        }
        is_set
    }

    fn compact_range(&self, range: Range<'_>) {
        let (db, cf) = self.db(range.space);
        db.compact_range_cf(cf, Some(range.from), Some(range.to));
    }

    /// Rewrites all tables of a space.
    fn compact_space(&self, space: Space) {
        let (db, cf) = self.db(space);
        let mut all_levels = CompactOptions::default();
        all_levels.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        db.compact_range_cf_opt(cf, None::<&[u8]>, None::<&[u8]>, &all_levels);
    }

    fn blob_files(&self) -> Result<BlobFiles, StoreError> {
        let figure = |name| sum(self, [Space::Entry, Space::Meta], name);
        Ok(BlobFiles {
            count: figure(c"rocksdb.num-blob-files")?,
            bytes: figure(c"rocksdb.live-blob-file-size")?,
            garbage_bytes: figure(c"rocksdb.live-blob-file-garbage-size")?,
            file_bytes: self.memtable_bytes,
        })
    }

    /// The blob files, from the oldest on, with all garbage that is known.
    fn list_blob_files(&self) -> Result<Vec<BlobFile>, StoreError> {
        let text = self.describe_files()?;
        let uncounted = self.uncounted_garbage();
        Ok(text.lines().filter_map(BlobFile::parse).map(|file| uncounted.correct(file)).collect())
    }

    /// A line for each table and each blob file of the entries.
    fn describe_files(&self) -> Result<String, StoreError> {
        let (db, cf) = self.db(Space::Entry);
        let text = db.property_value_cf(cf, c"rocksdb.sstables").map_err(|error| self.read_error(&error))?;
        Ok(text.unwrap_or_default())
    }

    fn tables(&self, space: Space) -> Result<Vec<LiveFile>, StoreError> {
        let mut tables = self.db(space).0.live_files().map_err(|error| self.read_error(&error))?;
        tables.retain(|table| table.column_family_name == options::name(space));
        Ok(tables)
    }

    fn log_table_bytes(&self) -> Result<u64, StoreError> {
        sum(self, [Space::Entry, Space::Meta], c"rocksdb.live-sst-files-size")
    }

    /// [`RocksStore::compaction_room`] beside a compaction that RocksDB starts.
    pub(super) fn automatic_compaction_room(&self) -> Result<Option<u64>, StoreError> {
        self.compaction_room(AUTOMATIC_TABLE_BYTES_MAX)
    }

    /// Free bytes for blob files, beside a flush and a compaction that rewrites at most `table_bytes_max` of tables. `None`: the
    /// disk may have no room even without blob files.
    fn compaction_room(&self, table_bytes_max: u64) -> Result<Option<u64>, StoreError> {
        let mut rewritten = self.log_table_bytes()?.min(table_bytes_max);
        if let Some(compaction_bytes) = self.compaction_bytes {
            // Level 0 is compacted as a whole, and a table from before a change of the settings may exceed the limit.
            let tables = self.tables(Space::Entry)?;
            let unlimited =
                tables.iter().filter(|table| table.level == 0 || table.size as u64 > compaction_bytes);
            rewritten =
                rewritten.min(unlimited.map(|table| table.size as u64).sum::<u64>() + 2 * compaction_bytes);
        }
        let flushed = sum(self, [Space::Entry, Space::Meta], c"rocksdb.cur-size-all-mem-tables")?;
        // RocksDB preallocates a tenth more than a memtable.
        let next_wal = self.memtable_bytes / 4 * 5;
        Ok(self.file_system()?.free_bytes.checked_sub(next_wal + flushed + rewritten))
    }
}

/// Whether the upper levels may replace so much of the last one that a compaction is worth its writes.
fn has_many_changes(tables: &[LiveFile]) -> bool {
    let last_level = tables.iter().map(|table| table.level).fold(1, i32::max);
    let is_much = |measure: fn(&LiveFile) -> u64| {
        let all: u64 = tables.iter().map(measure).sum();
        let upper: u64 = tables.iter().filter(|table| table.level < last_level).map(measure).sum();
        upper * REWRITE_FACTOR > all - upper
    };
    // A deletion is small, whatever it deletes.
    is_much(|table| table.size as u64) || is_much(|table| table.num_entries)
}
