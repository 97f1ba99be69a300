//! Tiny thresholds for a storm, so that a short log fills segments of the index and tables of RocksDB. `HOLDFAST_TINY_SIZES` is
//! their seed, and only a build with debug assertions reads it.

use holdfast_log::RocksConfig;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::read_thresholds::ReadThresholds;

const KIB: u64 = 1024;

/// The sizes of one seed.
#[derive(Clone, Copy)]
pub(super) struct TinySizes(pub(super) u64);

impl TinySizes {
    /// One of some values. Each `name` gets a draw of its own.
    fn pick<T: Copy, const N: usize>(self, name: &str, values: [T; N]) -> T {
        values[(hash(format!("{} {name}", self.0).as_bytes()) % N as u64) as usize]
    }

    pub(super) fn readers(self) -> ReadThresholds {
        ReadThresholds {
            // The index of a real node would fall behind with smaller segments.
            segment_bits: self.pick("segment", [4, 5, 6]),
            // With one entry in each answer, a subscriber that lags reads more slowly than a storm publishes.
            answer_bytes: self.pick("answer", [4 * KIB, 16 * KIB]),
            ..ReadThresholds::tiny(self.0)
        }
    }

    pub(super) fn log(self, usual: holdfast_log::Config) -> holdfast_log::Config {
        holdfast_log::Config {
            // Retention cuts only at marks.
            mark_bytes: self.pick("mark", [KIB, 4 * KIB, 16 * KIB]),
            state_flush_bytes: self.pick("state flush", [64 * KIB, 128 * KIB]),
            tail_cache_bytes: self.pick("tail cache", [64 * KIB, 1024 * KIB]),
            keep_entries: self.pick("kept entries", [16, 128]),
            chunk_bytes: usual.chunk_bytes.min(self.pick("chunk", [16 * KIB, 64 * KIB])),
            ..usual
        }
    }

    /// The memtable of the state keeps its size: only the log decides when that is flushed.
    pub(super) fn store(self, usual: RocksConfig) -> RocksConfig {
        // It also is the size of a blob file.
        let memtable_bytes = self.pick("memtable", [128 * KIB, 256 * KIB]);
        RocksConfig {
            log_memtable_bytes: memtable_bytes as usize,
            wal_bytes_max: 3 * memtable_bytes,
            log_level0_files: self.pick("level 0", [2, 3, 4]),
            compaction_bytes: Some(self.pick("compaction", [128 * KIB, 512 * KIB])),
            blob_bytes_min: self.pick("blob", [256, 512, KIB]),
            block_bytes: self.pick("block", [512, 4_096]),
            block_cache_bytes: self.pick("block cache", [64 << 10, 1 << 20]),
            buffered_changes_max: self.pick("buffered changes", [1, 8, 64]),
            ..usual
        }
    }

    /// Bytes of entries that a worker keeps for sessions that lag a little.
    pub(super) fn worker_tail_bytes(self) -> u64 {
        self.pick("worker tail", [64 * KIB, 1024 * KIB])
    }
}
