//! The file `SYNCED`: the last sequence number that the write-ahead log has synced, and a checksum.
//!
//! It is overwritten after each sync, and is itself synced only when it is opened and closed. So it is exact after the end of
//! the process, and a lower bound after a power cut.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const FILE: &str = "SYNCED";

/// The open file.
pub(in crate::store::rocks) struct SyncedFile(File);

impl SyncedFile {
    /// The number in the file of `folder`. A missing or invalid file counts as 0.
    pub(super) fn read(folder: &Path) -> u64 {
        let bytes = std::fs::read(folder.join(FILE)).unwrap_or_default();
        let sequence = bytes.first_chunk().map_or(0, |number| u64::from_le_bytes(*number));
        if bytes.starts_with(&encode(sequence)) { sequence } else { 0 }
    }

    /// Opens or creates the file, with this number.
    pub(in crate::store::rocks) fn open(folder: &Path, sequence: u64) -> io::Result<Self> {
        let file = Self(File::options().write(true).create(true).truncate(false).open(folder.join(FILE))?);
        file.write(sequence)?;
        file.0.sync_data()?;
        Ok(file)
    }

    pub(in crate::store::rocks) fn write(&self, sequence: u64) -> io::Result<()> {
        self.0.write_all_at(&encode(sequence), 0)
    }
}

impl Drop for SyncedFile {
    fn drop(&mut self) {
        // After a failure the file stays a lower bound.
        let _ = self.0.sync_data();
    }
}

fn encode(sequence: u64) -> [u8; 12] {
    let (number, mut bytes) = (sequence.to_le_bytes(), [0; 12]);
    bytes[..8].copy_from_slice(&number);
    bytes[8..].copy_from_slice(&crc32c::crc32c(&number).to_le_bytes());
    bytes
}
