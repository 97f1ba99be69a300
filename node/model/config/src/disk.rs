//! Sizes that follow the disk. The write-ahead log, flushes and compactions need space beside the messages.

/// Default of `storage.reserve_bytes` if the disk has plenty of space.
pub(crate) const RESERVE_BYTES_MAX: u64 = 512 << 20;
/// Smallest default of the reserve: a large message is in the write-ahead log and in a blob file.
const RESERVE_BYTES_MIN: u64 = 24 << 20;
/// Space from which on only the memory decides the size of a memtable.
const PLENTY_BYTES: u64 = 4 << 30;
/// A memtable has this part of the space. So a reserve of a quarter has room for 16 of them.
const MEMTABLES_IN_SPACE: u64 = 64;
const MEMTABLE_BYTES_MIN: u64 = 1 << 20;
/// A lower `storage.bytes_max` makes no file smaller. The node may exceed it for a moment, which it cannot do with a disk.
const BYTES_MAX_FLOOR: u64 = 256 << 20;

/// What the settings leave to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSizing {
    /// Whether `storage.memtable_bytes` is set.
    pub is_memtable_set: bool,
    /// Whether `storage.reserve_bytes` is set.
    pub is_reserve_set: bool,
    /// The size of files that suits a small disk. `None`: there is plenty of space, or the disk is not measured yet.
    pub file_bytes: Option<u64>,
}

/// See [`DiskSizing::file_bytes`]. `disk_bytes`: the stored and the free bytes together.
pub(crate) fn file_bytes(disk_bytes: u64, bytes_max: Option<u64>) -> Option<u64> {
    let space = disk_bytes.min(bytes_max.unwrap_or(u64::MAX).max(BYTES_MAX_FLOOR));
    (space < PLENTY_BYTES).then_some((space / MEMTABLES_IN_SPACE).max(MEMTABLE_BYTES_MIN))
}

/// Default of `storage.reserve_bytes`. `needed_bytes`: what the memtable requires.
pub(crate) fn reserve_bytes(disk_bytes: u64, needed_bytes: u64) -> u64 {
    (disk_bytes / 4).max(needed_bytes).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
}
