//! Memory of the store and its caches. One setting bounds all of them together.

use std::path::PathBuf;

use crate::control_group;

/// Default of `storage.memory` if the machine has plenty. Unit: bytes.
const PLENTY: u64 = 1 << 30;
/// Smallest default. With less, most reads go to the disk.
const LEAST: u64 = 96 << 20;

/// Parts of `storage.memory`. Together they use thirteen sixteenths of it; the rest is for messages on their way. Unit: bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageMemory {
    /// Newest entries of all partitions.
    pub tail_cache: usize,
    /// Newest entries of each worker.
    pub worker_tail: usize,
    /// One memtable of the log. Up to four are in memory.
    pub memtable: usize,
    /// Blocks of tables.
    pub block_cache: usize,
    /// Derived state that is written at once. Up to two such parts are in memory.
    pub state_flush: usize,
    /// Small retained messages.
    pub retained_cache: usize,
}

impl StorageMemory {
    /// Divides a number of bytes.
    pub(crate) fn divide(total: u64, workers: usize) -> Self {
        let part = |divisor: u64| usize::try_from(total / divisor).unwrap_or(usize::MAX);
        Self {
            tail_cache: part(4),
            worker_tail: part(16) / workers.max(1),
            memtable: part(16),
            block_cache: part(16),
            state_flush: part(16),
            retained_cache: part(16),
        }
    }
}

/// Default of `storage.memory`: a quarter of the memory that this process may use. Unit: bytes.
pub(crate) fn default_memory(limit: u64) -> u64 {
    (limit / 4).clamp(LEAST, PLENTY)
}

/// Default of `memory_max`. Unit: bytes.
pub(crate) fn memory_limit() -> u64 {
    memory_of_machine().min(lowest_limit(&control_group::own_folders("memory")))
}

fn memory_of_machine() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"));
    total.and_then(|kib| kib.trim().parse::<u64>().ok()).map_or(u64::MAX, |kib| kib * 1024)
}

/// The lowest limit of these control groups.
fn lowest_limit(folders: &[PathBuf]) -> u64 {
    // The last file is that of version 1.
    const FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let files = folders.iter().flat_map(|folder| FILES.map(|file| folder.join(file)));
    let limits = files.filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse::<u64>().ok());
    limits.min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_of_groups(root: &std::path::Path, groups: &str) -> u64 {
        lowest_limit(&control_group::folders(root, groups, "memory"))
    }

    #[test]
    fn the_parts_stay_within_the_whole() {
        for (total, workers) in [(LEAST, 1), (PLENTY, 2), (PLENTY, 64)] {
            let parts = StorageMemory::divide(total, workers);
            let StorageMemory { tail_cache, worker_tail, memtable, block_cache, state_flush, retained_cache } =
                parts;
            let sum = tail_cache + workers * worker_tail + 4 * memtable + block_cache + 2 * state_flush;
            assert!(sum as u64 <= total / 4 * 3 && retained_cache as u64 <= total / 16, "{parts:?}");
        }
        assert!((LEAST..=PLENTY).contains(&default_memory(memory_limit())));
    }

    #[test]
    fn the_lowest_limit_of_the_control_groups_counts() {
        let root = tempfile::tempdir().expect("a folder");
        let inner = root.path().join("a/b");
        std::fs::create_dir_all(&inner).expect("a folder");
        std::fs::write(root.path().join("a/memory.max"), "1000\n").expect("written");
        std::fs::write(inner.join("memory.max"), "max\n").expect("written");
        assert_eq!(limit_of_groups(root.path(), "0::/a/b\n"), 1_000);
        std::fs::write(inner.join("memory.high"), "700\n").expect("written");
        assert_eq!(limit_of_groups(root.path(), "0::/a/b\n"), 700);
        assert_eq!(limit_of_groups(root.path(), "0::/elsewhere\n"), u64::MAX);
        std::fs::create_dir_all(root.path().join("memory/a")).expect("a folder");
        std::fs::write(root.path().join("memory/a/memory.limit_in_bytes"), "500").expect("written");
        assert_eq!(limit_of_groups(root.path(), "5:cpu:/a\n4:memory,x:/a\n"), 500);
    }
}
