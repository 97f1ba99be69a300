//! The memory that the process may use, and the sizes that follow from it. One setting bounds the store and its caches together.

use std::path::{Path, PathBuf};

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
    fn divide(total: u64, workers: usize) -> Self {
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

/// The sizes of memory that are set. `None`: it follows `memory_max`. Unit: bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemorySettings {
    /// `memory_max`. `None`: it follows [`memory_limit`].
    pub memory_max: Option<u64>,
    pub(crate) storage: Option<u64>,
    pub(crate) tail_cache: Option<u64>,
    pub(crate) retained_index: Option<u64>,
    pub(crate) outgoing: Option<u64>,
    pub(crate) incoming: Option<u64>,
}

impl MemorySettings {
    pub(crate) fn storage(&self, memory_max: u64, workers: usize) -> StorageMemory {
        let parts = StorageMemory::divide(self.storage.unwrap_or(default_memory(memory_max)), workers);
        StorageMemory { tail_cache: self.tail_cache.map_or(parts.tail_cache, size), ..parts }
    }

    pub(crate) fn retained_index_bytes(&self, memory_max: u64) -> u64 {
        self.retained_index.unwrap_or(memory_max / 4)
    }

    pub(crate) fn outgoing_node_bytes(&self, memory_max: u64) -> usize {
        size(self.outgoing.unwrap_or(default_node_bytes(memory_max)))
    }

    pub(crate) fn incoming_node_bytes(&self, memory_max: u64) -> usize {
        size(self.incoming.unwrap_or(default_node_bytes(memory_max)))
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Default of `storage.memory`: a quarter of the memory that this process may use. Unit: bytes.
fn default_memory(limit: u64) -> u64 {
    (limit / 4).clamp(LEAST, PLENTY)
}

/// Default of the budgets for incoming and for outgoing messages. Unit: bytes.
fn default_node_bytes(limit: u64) -> u64 {
    (limit / 16).clamp(32 << 20, 256 << 20)
}

/// Default of `memory_max`: the limit that is in force now. Unit: bytes.
///
/// `None`: the process is short of descriptors or memory, and cannot read it.
pub fn memory_limit() -> Option<u64> {
    let groups = read(Path::new(control_group::OWN_GROUPS))?;
    let folders = control_group::folders(Path::new(control_group::ROOT), &groups, "memory");
    Some(memory_of_machine()?.min(lowest_limit(&folders)?))
}

/// The text of a file, which is empty if the machine does not have or show it. `None` as for [`memory_limit`].
fn read(path: &Path) -> Option<String> {
    const ENOMEM: i32 = 12;
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    match std::fs::read_to_string(path) {
        Err(error) if matches!(error.raw_os_error(), Some(ENOMEM | ENFILE | EMFILE)) => None,
        text => Some(text.unwrap_or_default()),
    }
}

fn memory_of_machine() -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"));
    Some(total.and_then(|kib| kib.trim().parse::<u64>().ok()).map_or(u64::MAX, |kib| kib * 1024))
}

/// The lowest limit of these control groups, of which the innermost comes first.
fn lowest_limit(folders: &[PathBuf]) -> Option<u64> {
    const LIMIT_OF_VERSION_1: &str = "memory.limit_in_bytes";
    let number = |text: &str| text.trim().parse().unwrap_or(u64::MAX);
    let mut lowest = u64::MAX;
    for folder in folders {
        for file in ["memory.max", "memory.high", LIMIT_OF_VERSION_1] {
            lowest = lowest.min(number(&read(&folder.join(file))?));
        }
    }
    // A container cannot see the groups around its own, such as that of an ECS task. Version 1 tells their lowest limit.
    if let Some(own) = folders.iter().find(|folder| folder.join(LIMIT_OF_VERSION_1).exists()) {
        let figures = read(&own.join("memory.stat"))?;
        let inherited = figures.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        lowest = lowest.min(inherited.map_or(u64::MAX, number));
    }
    Some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_of_groups(root: &Path, groups: &str) -> u64 {
        lowest_limit(&control_group::folders(root, groups, "memory")).expect("readable")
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
        assert!((LEAST..=PLENTY).contains(&default_memory(memory_limit().expect("readable"))));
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

    #[test]
    fn a_container_of_version_1_has_the_limit_of_a_group_that_it_cannot_see() {
        let root = tempfile::tempdir().expect("a folder");
        let own = root.path().join("memory");
        std::fs::create_dir(&own).expect("a folder");
        std::fs::write(own.join("memory.limit_in_bytes"), "9223372036854771712\n").expect("written");
        let figures = "rss 7\nhierarchical_memory_limit 500\nhierarchical_memsw_limit 1000\n";
        std::fs::write(own.join("memory.stat"), figures).expect("written");
        assert_eq!(limit_of_groups(root.path(), "4:memory:/ecs/task/container\n"), 500);
    }
}
