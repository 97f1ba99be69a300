//! Measures the disk of the data directory, so that the settings can follow it.

use std::path::Path;

use holdfast_node_api::format::size;
use holdfast_node_config::Config;

use super::ballast::Ballast;

pub(super) const BALLAST_FILE: &str = "BALLAST";

/// The settings for the disk as it is now. If it cannot be measured they stay, and the store reports the cause when it opens.
/// On a full disk, the ballast makes room for the start.
pub(super) fn fit(config: &Config) -> Config {
    let mut config = config.clone();
    let storage = &mut config.storage;
    // With all three, a node that has filled its disk gets the same sizes after a restart.
    let bytes =
        DiskBytes::of(&config.data_dir).map(|disk| disk.free.saturating_add(disk.stored + disk.ballast));
    storage.fit_to_disk(bytes.unwrap_or(u64::MAX));
    if storage.disk.file_bytes.is_some() {
        tracing::info!(
            "this node has little disk space: storage.memtable_bytes is {}, and storage.reserve_bytes is {}",
            size(storage.memory.memtable as u64),
            size(storage.reserve_bytes)
        );
    }
    Ballast::new(&config).release_if_full();
    config
}

/// The free bytes of a disk, and those of the store and the ballast on it.
pub(super) struct DiskBytes {
    pub(super) free: u64,
    pub(super) stored: u64,
    pub(super) ballast: u64,
}

impl DiskBytes {
    pub(super) fn of(data_dir: &Path) -> Option<Self> {
        // The directory of a new node does not exist yet.
        let data_dir = std::path::absolute(data_dir).ok()?;
        let disk = data_dir.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok())?;
        let files =
            ["log", "state"].into_iter().filter_map(|half| data_dir.join(half).read_dir().ok()).flatten();
        Some(Self {
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            stored: files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum(),
            ballast: data_dir.join(BALLAST_FILE).metadata().map_or(0, |file| file.len()),
        })
    }
}
