//! Errors of a store.

use std::path::PathBuf;

/// Error of the disk or of the data directory. After an error of a write or a sync the process has to end:
/// the kernel may have dropped the data that it failed to write, so a second sync would report success for
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Another process holds the data directory.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// No space is left.
    #[error("no space left for {}: {detail}", path.display())]
    Full {
        /// The directory.
        path: PathBuf,
        /// Message of the database.
        detail: String,
    },
    /// Data is damaged.
    #[error("{} is damaged: {detail}", path.display())]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// Message of the database, with file and offset if known.
        detail: String,
    },
    /// Synced writes of the write-ahead log are damaged or missing. The directory was not changed.
    #[error("{} is damaged: {detail}; `holdfast recover --data-dir DIR` lists the recovery options", path.display())]
    WalDamaged {
        /// The directory.
        path: PathBuf,
        /// File and position of the damage.
        detail: String,
    },
    /// Written by a version that this one does not know.
    #[error("{} has format {found}, but this version reads format {known}", path.display())]
    Format {
        /// The directory.
        path: PathBuf,
        /// The version on disk.
        found: u8,
        /// The newest version that is known.
        known: u8,
    },
    /// A file cannot be read or written.
    #[error("{} cannot be read or written: {detail}", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// Message of the database.
        detail: String,
    },
    /// An earlier write has failed, so the store refuses all others.
    #[error("an earlier write failed, so the store accepts no more writes")]
    Stopped,
}
