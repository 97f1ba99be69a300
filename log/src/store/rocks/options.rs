//! Options of the two databases, with their reasons.

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode,
    DEFAULT_COLUMN_FAMILY_NAME, Options,
};

use super::super::Space;

/// A key of the log begins with so many bytes of kind and group.
pub(super) const KEY_PREFIX_BYTES: usize = 5;

/// Settings of the two databases. Unit: bytes, unless stated otherwise.
#[derive(Clone, Debug)]
pub struct RocksConfig {
    /// One memtable of the log; four of them may be in memory. Default 64 MiB. With larger ones, more of a
    /// short log is deleted before it is written a second time.
    pub log_memtable_bytes: usize,
    /// Files on level 0 of the log at which a compaction starts. Default 8. It deletes what was truncated, and rewrites only small
    /// entries.
    pub log_level0_files: i32,
    /// Size of an entry from which on it is written to a blob file, which no compaction rewrites. Default
    /// 1 KiB. So 2.1 bytes are written per byte of log that is kept, the write-ahead log included, instead of
    /// 3.3 (`benches/amplification.rs`).
    pub blob_bytes_min: u64,
    /// Size of the write-ahead log at which old memtables are written out. Default 192 MiB. Bounds the disk
    /// space of a short log, its part of the page cache, and the time to open after a crash.
    pub wal_bytes_max: u64,
    /// One memtable of the state. Default 256 MiB, well above the data that the engine writes between two
    /// flushes, so that only the engine decides when to flush.
    pub state_memtable_bytes: usize,
    /// Cache of blocks for both databases. Default 64 MiB. The tail of the log has its own cache.
    pub block_cache_bytes: usize,
    /// Whether writes are synced. Default true. With false, acknowledged data survives the end of the
    /// process, and the newest is lost if the machine fails.
    pub sync: bool,
    /// Files of tables that both databases together keep open. Default 512. A read of another one opens it first, and
    /// closes the one that was not used for longest.
    pub open_files_max: usize,
    /// Threads that flush and compact. Default 2.
    pub background_jobs: i32,
    /// What a flush or compaction of the log gives the disk at once. Default 256 KiB.
    pub flush_step_bytes: u64,
    /// Size of the first level below level 0, and the input at which a compaction of lower levels is divided. Input and output
    /// are on the disk together, so a small disk needs this. Default none: a compaction may take up to 2 GiB.
    pub compaction_bytes: Option<u64>,
    /// Size of a block of a table before compression. Default 16 KiB.
    pub block_bytes: usize,
    /// Small changes of the state that are collected for one write. Default 4,096. Sorted keys that lie close together share most
    /// of their search in the memtable. The hub writes them in one turn: four times as many save no CPU time, and more than double
    /// its longest turn.
    pub buffered_changes_max: usize,
}

impl Default for RocksConfig {
    fn default() -> Self {
        Self {
            log_memtable_bytes: 64 * MIB,
            log_level0_files: 8,
            blob_bytes_min: 1024,
            wal_bytes_max: 192 * MIB as u64,
            state_memtable_bytes: 256 * MIB,
            block_cache_bytes: 64 * MIB,
            sync: true,
            open_files_max: 512,
            background_jobs: 2,
            flush_step_bytes: 256 * 1024,
            compaction_bytes: None,
            block_bytes: 16 * 1024,
            buffered_changes_max: 4_096,
        }
    }
}

impl RocksConfig {
    /// The settings for a directory whose node does not run, as in a restore or a recovery. These commands read and write in
    /// order, so large buffers would gain little, and small ones fit every machine on which a node runs.
    pub fn offline() -> Self {
        Self {
            log_memtable_bytes: 8 * MIB,
            wal_bytes_max: 24 * MIB as u64,
            state_memtable_bytes: 4 * MIB,
            block_cache_bytes: MIB,
            // Each open table has its index in memory.
            open_files_max: 64,
            ..Self::default()
        }
    }
}

/// The name of a space on disk; part of the format.
pub(super) const fn name(space: Space) -> &'static str {
    match space {
        Space::Entry => "entry",
        Space::Meta => "meta",
        Space::State => "state",
        Space::Side => "side",
    }
}

pub(super) fn cache(config: &RocksConfig) -> Cache {
    Cache::new_lru_cache(config.block_cache_bytes)
}

pub(super) fn log(config: &RocksConfig) -> Options {
    let mut options = common(paced(config.flush_step_bytes), config);
    // Nearly all files are of the log.
    options.set_max_open_files(open_files(config.open_files_max / 4 * 3));
    // The default mode would silently drop what follows a damaged record, which was acknowledged.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // A write-ahead log that is missing or shorter than it was when closed is damage too.
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_total_wal_size(config.wal_bytes_max);
    options
}

pub(super) fn state(config: &RocksConfig) -> Options {
    let mut options = common(Options::default(), config);
    options.set_bytes_per_sync(MIB as u64);
    options.set_max_open_files(open_files(config.open_files_max / 4));
    // Without a write-ahead log, only an atomic flush keeps all spaces at one point.
    options.set_atomic_flush(true);
    options
}

pub(super) fn log_spaces(config: &RocksConfig, cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    let mut entry = space(with_insert_hints(), config, cache);
    entry.set_write_buffer_size(config.log_memtable_bytes);
    entry.set_max_write_buffer_number(4);
    entry.set_level_zero_file_num_compaction_trigger(config.log_level0_files);
    entry.set_enable_blob_files(true);
    entry.set_min_blob_size(config.blob_bytes_min);
    entry.set_blob_file_size(config.log_memtable_bytes as u64);
    // Appends must not wait for a compaction: keys rise within a group, so level 0 reads stay cheap.
    entry.set_level_zero_slowdown_writes_trigger(48);
    entry.set_level_zero_stop_writes_trigger(96);
    entry.set_max_bytes_for_level_base(1024 * MIB as u64);
    entry.set_target_file_size_base(config.log_memtable_bytes as u64);
    // Flushes do the work, so no commit waits for it. Each file names its compression, so older ones stay readable.
    entry.set_compression_type(DBCompressionType::Lz4);
    entry.set_blob_compression_type(DBCompressionType::Lz4);
    limit_compactions(&mut entry, config);
    let mut meta = space(with_insert_hints(), config, cache);
    meta.set_write_buffer_size(config.log_memtable_bytes.min(8 * MIB));
    vec![default_space(), described(Space::Entry, entry), described(Space::Meta, meta)]
}

pub(super) fn state_spaces(config: &RocksConfig, cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    let mut state = space(Options::default(), config, cache);
    state.set_write_buffer_size(config.state_memtable_bytes);
    state.set_compression_type(DBCompressionType::Lz4);
    // A start reads all rows, and a compaction that the last process has left would share the disk. The first flush ends this.
    state.set_disable_auto_compactions(true);
    let mut side = space(Options::default(), config, cache);
    side.set_write_buffer_size(config.state_memtable_bytes);
    side.set_compression_type(DBCompressionType::Lz4);
    limit_compactions(&mut state, config);
    limit_compactions(&mut side, config);
    vec![default_space(), described(Space::State, state), described(Space::Side, side)]
}

fn limit_compactions(space: &mut Options, config: &RocksConfig) {
    if let Some(bytes) = config.compaction_bytes {
        space.set_max_bytes_for_level_base(bytes);
        space.set_max_compaction_bytes(bytes);
        space.set_target_file_size_base(bytes / 4);
    }
}

/// The limit as RocksDB wants it: it keeps ten of them for files that are no tables.
fn open_files(tables: usize) -> i32 {
    i32::try_from(tables + 10).unwrap_or(i32::MAX)
}

fn common(mut options: Options, config: &RocksConfig) -> Options {
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    // Entries are read in order, each one of a blob file by a call of its own, and so is the state at a start. So the kernel has
    // to read ahead.
    options.set_advise_random_on_open(false);
    options.set_max_background_jobs(config.background_jobs);
    options.set_keep_log_file_num(4);
    // The info logs and the manifest grow with each flush, and must not fill a small disk. RocksDB lets the manifest of a
    // database with many files exceed its limit.
    let file_bytes = (config.log_memtable_bytes / 16).clamp(MIB / 8, 4 * MIB);
    options.set_max_log_file_size(file_bytes);
    options.set_max_manifest_file_size(4 * file_bytes);
    options.set_manifest_preallocation_size(MIB / 4);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

/// A flush or compaction waits for the disk after each step, so a sync finds little in the disk's queue.
fn paced(step_bytes: u64) -> Options {
    let mut options = parsed("strict_bytes_per_sync=true");
    options.set_bytes_per_sync(step_bytes);
    options.set_writable_file_max_buffer_size(step_bytes.min(MIB as u64));
    options
}

fn space(mut options: Options, config: &RocksConfig, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(config.block_bytes);
    table.set_format_version(6);
    options.set_block_based_table_factory(&table);
    options
}

/// A key of the log lies next to the last one with its prefix. So the memtable remembers that place and need not search.
fn with_insert_hints() -> Options {
    parsed(&format!("memtable_insert_with_hint_prefix_extractor=fixed:{KEY_PREFIX_BYTES}"))
}

/// For options that the bindings have no method for.
fn parsed(text: &str) -> Options {
    Options::default().get_options_from_string(text).expect("RocksDB knows these options")
}

/// The default column family, which RocksDB requires. It stays empty.
fn default_space() -> ColumnFamilyDescriptor {
    let mut options = Options::default();
    // The first write-ahead log is preallocated for the largest memtable of all column families.
    options.set_write_buffer_size(MIB);
    ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, options)
}

fn described(space: Space, options: Options) -> ColumnFamilyDescriptor {
    ColumnFamilyDescriptor::new(name(space), options)
}

const MIB: usize = 1024 * 1024;
