//! Measures the disk of the data directory.

use std::path::Path;

pub(super) const BALLAST_FILE: &str = "BALLAST";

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
