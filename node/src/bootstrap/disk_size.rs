//! Fits the settings to the disk of the data directory.

use holdfast_node_api::format::size;
use holdfast_node_config::Config;

use super::ballast::Ballast;
use super::disk_bytes::DiskBytes;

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
