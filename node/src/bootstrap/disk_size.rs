//! Measures the disk of the data directory, so that the settings can follow it.

use std::path::Path;

use holdfast_node_api::format::size;
use holdfast_node_config::Config;

/// The settings for the disk as it is now. If it cannot be measured they stay, and the store reports the cause when it opens.
pub(super) fn fit(config: &Config) -> Config {
    let mut config = config.clone();
    let storage = &mut config.storage;
    storage.fit_to_disk(disk_bytes(&config.data_dir).unwrap_or(u64::MAX));
    if storage.disk.file_bytes.is_some() {
        tracing::info!(
            "this node has little disk space: storage.memtable_bytes is {}, and storage.reserve_bytes is {}",
            size(storage.memory.memtable as u64),
            size(storage.reserve_bytes)
        );
    }
    config
}

/// The free bytes and those of the store. With both, a node that has filled its disk gets the same sizes after a restart.
fn disk_bytes(data_dir: &Path) -> Option<u64> {
    // The directory of a new node does not exist yet.
    let data_dir = std::path::absolute(data_dir).ok()?;
    let disk = data_dir.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok())?;
    let files = ["log", "state"].into_iter().filter_map(|half| data_dir.join(half).read_dir().ok()).flatten();
    let stored_bytes: u64 = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
    Some(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(stored_bytes))
}
