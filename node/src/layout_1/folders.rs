//! The folders of a conversion. They lie inside the data directory, which may be a mount point.
//!
//! Each step is one rename. While the old identity is in its place a new attempt begins again; from then on it only ends the swap.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_log::StoreError;

use super::{ConvertError, io_error};

/// Gets the old files. It is a data directory for the old program.
pub(super) const OLD: &str = "layout-1";
/// Copies of the old stores, and the new directory while it is written.
const WORK: &str = "converting";
/// The complete new directory.
const NEW: &str = "converted";
pub(super) const IDENTITY: &str = "IDENTITY";
/// The two halves of a store.
pub(super) const HALVES: [&str; 2] = ["log", "state"];

/// A data directory that this process alone converts.
pub(super) struct Folders {
    dir: PathBuf,
    _lock: File,
}

impl Folders {
    pub(super) fn lock(dir: &Path) -> Result<Self, ConvertError> {
        let lock = File::open(dir).map_err(io_error(dir))?;
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(StoreError::InUse { path: dir.to_owned() }.into());
        }
        let folders = Self { dir: dir.to_owned(), _lock: lock };
        folders.remove_work().map_err(io_error(dir))?;
        Ok(folders)
    }

    /// Whether only the swap is left.
    pub(super) fn is_complete(dir: &Path) -> bool {
        dir.join(NEW).join(IDENTITY).exists() && !dir.join(IDENTITY).exists()
    }

    /// Refuses to begin while the files of an earlier conversion are in the way.
    pub(super) fn check_room(&self) -> Result<(), ConvertError> {
        let old = self.dir.join(OLD);
        if HALVES.iter().any(|half| old.join(half).exists()) {
            Err(ConvertError::InTheWay(old))
        } else {
            Ok(())
        }
    }

    /// The place for the copy of an old store.
    pub(super) fn copy(&self, number: usize) -> PathBuf {
        self.dir.join(WORK).join(number.to_string())
    }

    /// The place for the new directory while it is written.
    pub(super) fn draft(&self) -> PathBuf {
        self.dir.join(WORK).join(NEW)
    }

    /// Declares the draft complete. Without its identity no program starts on the old files any more.
    pub(super) fn complete(&self) -> Result<(), ConvertError> {
        let (old, new) = (self.dir.join(OLD), self.dir.join(NEW));
        // The old program may have run since an attempt that came this far.
        unless_missing(fs::remove_dir_all(&new)).map_err(io_error(&new))?;
        fs::create_dir_all(&old).and_then(|()| File::create(old.join("STARTED"))).map_err(io_error(&old))?;
        move_if_present(NEW, &self.dir.join(WORK), &self.dir)?;
        move_if_present(IDENTITY, &self.dir, &old)
    }

    /// Moves the old files aside and the new ones in, the identity last.
    pub(super) fn swap(self) -> Result<(), ConvertError> {
        let (old, new) = (self.dir.join(OLD), self.dir.join(NEW));
        self.remove_work().and_then(|()| fs::create_dir_all(&old)).map_err(io_error(&self.dir))?;
        for name in ["LIFE", "FOUNDING", "JOINING"] {
            move_if_present(name, &self.dir, &old)?;
        }
        for half in HALVES.into_iter().filter(|half| new.join(half).exists()) {
            move_if_present(half, &self.dir, &old)?;
            move_if_present(half, &new, &self.dir)?;
        }
        move_if_present(IDENTITY, &new, &self.dir)?;
        fs::remove_dir(&new).map_err(io_error(&new))
    }

    fn remove_work(&self) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.dir.join(WORK)))
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        // The next attempt tries again.
        let _ = self.remove_work();
    }
}

fn move_if_present(name: &str, from: &Path, to: &Path) -> Result<(), ConvertError> {
    let target = to.join(name);
    unless_missing(fs::rename(from.join(name), &target)).map_err(io_error(&target))?;
    [to, from]
        .into_iter()
        .try_for_each(|folder| File::open(folder).and_then(|file| file.sync_all()).map_err(io_error(folder)))
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
