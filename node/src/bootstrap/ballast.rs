//! The file `BALLAST`, which only takes space. The store has to write when it opens, so a node whose disk something else has filled
//! deletes this file at its start. Then it runs, and commands can free more.

use std::fs::File;
use std::path::PathBuf;

use holdfast_node_config::Config;
use rustix::fs::{FallocateFlags, fallocate};

use super::disk_bytes::{BALLAST_FILE, DiskBytes};

/// A smaller store gets none: to free it would not help.
const STORE_BYTES_MIN: u64 = 8 << 20;
/// Its largest part of the reserve, in percent. That holds a memtable, which a start writes.
const RESERVE_PERCENT: u64 = 40;

pub(super) struct Ballast {
    data_dir: PathBuf,
    reserve_bytes: u64,
}

impl Ballast {
    pub(super) fn new(config: &Config) -> Self {
        Self { data_dir: config.data_dir.clone(), reserve_bytes: config.storage.reserve_bytes }
    }

    /// Deletes the file if less than the reserve is free.
    pub(super) fn release_if_full(&self) {
        let is_full = DiskBytes::of(&self.data_dir).is_some_and(|disk| disk.free < self.reserve_bytes);
        if is_full && std::fs::remove_file(self.data_dir.join(BALLAST_FILE)).is_ok() {
            tracing::warn!(
                "the disk is full, so this node has deleted its file {BALLAST_FILE} in order to start"
            );
        }
    }

    /// Lets the file grow with the store, while the disk has room.
    pub(super) fn grow(&self) {
        let Some(disk) = DiskBytes::of(&self.data_dir).filter(|disk| disk.stored >= STORE_BYTES_MIN) else {
            return;
        };
        let wanted = disk.stored.min(self.reserve_bytes / 100 * RESERVE_PERCENT);
        if wanted <= disk.ballast || disk.free < 2 * self.reserve_bytes {
            return;
        }
        let file = File::options().create(true).append(true).open(self.data_dir.join(BALLAST_FILE));
        // Some file systems cannot allocate without writing. A node works without the file.
        if let Err(error) = file.and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, wanted)?)) {
            tracing::debug!(%error, "cannot allocate the file {BALLAST_FILE}");
        }
    }
}
