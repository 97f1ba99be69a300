//! `holdfast set-aside`: moves the files of a stopped node into a folder of its data directory, and deletes nothing.
//!
//! The folder lies inside, because the directory may be a mount point, or its parent may not be writable. Each step is one
//! rename. Until the last one the folder has a name with which no node starts, and the command can be repeated.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

use holdfast_cluster::{ClusterRecord, SETTING_ASIDE};
use holdfast_log::StoreError;
use holdfast_log::store::create_dir_synced;
use holdfast_node_api::secret::OPERATOR_KEY_FILE;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use crate::recover::PAUSE_MARKER;

/// Start of the name of a finished folder. A number follows.
const PREFIX: &str = "set-aside-";
/// All that a node writes. Other files, such as settings and keys, stay. Without the identity, which goes first, also an
/// earlier version refuses the rest.
const NODE_FILES: [&str; 16] = [
    "IDENTITY",
    "FOUNDING",
    "JOINING",
    "STARTED",
    "REMOVED",
    "RECOVERING",
    "REFUSED",
    "LIFE",
    PAUSE_MARKER,
    OPERATOR_KEY_FILE,
    "monitor",
    "layout-1",
    "converting",
    "converted",
    "state",
    "log",
];
/// One of these shows that a directory is that of a node. Any directory may have a folder `log`.
const SIGNS: [&str; 6] = ["IDENTITY", "FOUNDING", "JOINING", "STARTED", "log/CURRENT", SETTING_ASIDE];

/// Reason why the data was not set aside.
#[derive(Debug, thiserror::Error)]
pub enum SetAsideError {
    /// There is no such directory.
    #[error("there is no directory {0}; name the data directory with --data-dir or --config")]
    Missing(PathBuf),
    /// No directory was named, and both usual ones exist.
    #[error("both {0} and {1} exist; name one of them with --data-dir")]
    Ambiguous(PathBuf, PathBuf),
    /// The node runs.
    #[error("{0} is in use; stop its node first")]
    InUse(PathBuf),
    /// A file of an interrupted attempt would be overwritten.
    #[error("{0} is in the way; move it out of the data directory, and run the command again")]
    InTheWay(PathBuf),
    /// A file cannot be used.
    #[error("cannot use {0}")]
    Io(PathBuf, #[source] io::Error),
}

impl SetAsideError {
    /// Whether the command was given a wrong directory.
    pub fn is_misuse(&self) -> bool {
        !matches!(self, Self::Io(..))
    }
}

/// Data that was set aside.
#[derive(Debug)]
pub struct SetAside {
    /// The folder that has it now. It is a data directory.
    pub folder: PathBuf,
    /// Number of its node, if a cluster of several nodes may still count on it.
    pub member: Option<u64>,
}

/// The only one of the usual data directories that exists.
///
/// # Errors
/// [`SetAsideError`] if none does, or several. The command prints it.
pub fn find_directory([first, second]: [PathBuf; 2]) -> Result<PathBuf, SetAsideError> {
    match (first.is_dir(), second.is_dir()) {
        (true, true) => Err(SetAsideError::Ambiguous(first, second)),
        (true, false) => Ok(first),
        (false, true) => Ok(second),
        (false, false) => Err(SetAsideError::Missing(first)),
    }
}

/// Sets the data in `dir` aside, or completes an interrupted attempt. `None`: it has no data of a node.
///
/// # Errors
/// [`SetAsideError`] if the node runs, or a file cannot be moved. The command prints it, and can be repeated.
pub fn set_aside(dir: &Path) -> Result<Option<SetAside>, SetAsideError> {
    let _locks = lock_out_nodes(dir)?;
    if !SIGNS.iter().any(|sign| dir.join(sign).exists()) {
        return Ok(None);
    }
    let unfinished = dir.join(SETTING_ASIDE);
    create_folder(dir, &unfinished)?;
    for name in NODE_FILES.into_iter().filter(|name| is_present(&dir.join(name))) {
        let (from, to) = (dir.join(name), unfinished.join(name));
        if is_present(&to) {
            return Err(SetAsideError::InTheWay(from));
        }
        fs::rename(&from, &to).map_err(io_error(&from))?;
        sync(&unfinished)?;
        sync(dir)?;
    }
    let mut folders = (1_u64..).map(|number| dir.join(format!("{PREFIX}{number}")));
    let folder = folders.find(|folder| !is_present(folder)).expect("some number is free");
    fs::rename(&unfinished, &folder).map_err(io_error(&folder))?;
    sync(dir)?;
    let record = ClusterRecord::read(&folder).ok().flatten();
    // The number of a node that has run alone is that of another node in the cluster that it wants to join.
    let is_member = |record: &ClusterRecord| {
        record.members.len() > 1 && record.identity.check_node(&folder, None).is_ok()
    };
    let member = record.filter(is_member).map(|record| record.identity.node_id);
    Ok(Some(SetAside { folder, member }))
}

/// Whether a name in a data directory is that of data that was set aside.
pub(crate) fn is_set_aside(name: &OsStr) -> bool {
    name.to_str()
        .and_then(|name| name.strip_prefix(PREFIX))
        .is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Keeps the command out of the directory of a node that starts. That node may wait for others before it opens its store.
/// `None`: the directory cannot be used, which the next step of the start reports.
///
/// # Errors
/// [`StoreError::InUse`] while a command changes the directory. The caller must not start the node.
pub(crate) fn lock_for_start(dir: &Path) -> Result<Option<File>, StoreError> {
    let Ok(lock) = create_dir_synced(dir).and_then(|()| File::open(dir)) else { return Ok(None) };
    match lock.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { path: dir.to_owned() }),
        _ => Ok(Some(lock)),
    }
}

/// Takes the lock of a start, that of the store, and that of RocksDB, which is the only one of an early version.
fn lock_out_nodes(dir: &Path) -> Result<Vec<File>, SetAsideError> {
    let directory = File::open(dir).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => SetAsideError::Missing(dir.to_owned()),
        _ => io_error(dir)(error),
    })?;
    let mut locks = vec![directory];
    locks.extend(open_if_present(&dir.join("log"))?);
    // A file system that cannot lock folders leaves it to the lock of RocksDB.
    let is_folder_held =
        locks.iter().any(|folder| matches!(folder.try_lock(), Err(TryLockError::WouldBlock)));
    let rocks = open_if_present(&dir.join("log/LOCK"))?;
    let is_rocks_held = rocks.as_ref().is_some_and(|file| {
        matches!(fcntl_lock(file, FlockOperation::NonBlockingLockShared), Err(Errno::AGAIN | Errno::ACCESS))
    });
    if is_folder_held || is_rocks_held {
        return Err(SetAsideError::InUse(dir.to_owned()));
    }
    locks.extend(rocks);
    Ok(locks)
}

fn open_if_present(path: &Path) -> Result<Option<File>, SetAsideError> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(io_error(path)),
    }
}

/// Creates `folder` unless an interrupted attempt has left it. Root gives it to the owner of `dir`.
fn create_folder(dir: &Path, folder: &Path) -> Result<(), SetAsideError> {
    match folder.symlink_metadata() {
        Ok(found) if found.is_dir() => {}
        Ok(_) => return Err(SetAsideError::InTheWay(folder.to_owned())),
        Err(_) => DirBuilder::new().mode(0o700).create(folder).map_err(io_error(dir))?,
    }
    if rustix::process::geteuid().is_root() {
        let owner = dir.metadata().map_err(io_error(dir))?;
        lchown(folder, Some(owner.uid()), Some(owner.gid())).map_err(io_error(folder))?;
    }
    sync(dir)
}

/// Unlike [`Path::exists`], also true for a link that leads nowhere.
fn is_present(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn sync(folder: &Path) -> Result<(), SetAsideError> {
    File::open(folder).and_then(|file| file.sync_all()).map_err(io_error(folder))
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> SetAsideError {
    move |error| SetAsideError::Io(path.to_owned(), error)
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::IdentityError;

    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = entries.collect();
        names.sort();
        names
    }

    fn fill(dir: &Path) {
        fs::create_dir(dir.join("log")).unwrap();
        for file in ["IDENTITY", "STARTED", "log/CURRENT", "link.key"] {
            fs::write(dir.join(file), file).unwrap();
        }
    }

    #[test]
    fn only_the_files_of_the_node_move_and_each_time_to_a_new_folder() {
        let dir = tempfile::tempdir().unwrap();
        for expected in ["set-aside-1", "set-aside-2"] {
            fill(dir.path());
            let folder = set_aside(dir.path()).unwrap().unwrap().folder;
            assert_eq!(folder, dir.path().join(expected));
            assert_eq!(names(&folder), ["IDENTITY", "STARTED", "log"]);
            assert!(is_set_aside(expected.as_ref()) && set_aside(dir.path()).unwrap().is_none());
        }
        assert_eq!(names(dir.path()), ["link.key", "set-aside-1", "set-aside-2"]);
    }

    #[test]
    fn after_an_interruption_no_node_starts_and_the_command_completes_the_move() {
        let files = ["IDENTITY", "STARTED", "log"];
        for moved in 0..=files.len() {
            let dir = tempfile::tempdir().unwrap();
            let unfinished = dir.path().join(SETTING_ASIDE);
            fill(dir.path());
            fs::create_dir(&unfinished).unwrap();
            for file in &files[..moved] {
                fs::rename(dir.path().join(file), unfinished.join(file)).unwrap();
            }
            assert!(matches!(ClusterRecord::read(dir.path()), Err(IdentityError::SettingAside { .. })));
            assert_eq!(names(&set_aside(dir.path()).unwrap().unwrap().folder), files);
            assert!(ClusterRecord::read(dir.path()).unwrap().is_none());
        }
        assert!(!is_set_aside(SETTING_ASIDE.as_ref()));
    }

    #[test]
    fn a_file_of_an_interrupted_attempt_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let earlier = dir.path().join(SETTING_ASIDE).join("IDENTITY");
        fill(dir.path());
        fs::create_dir(dir.path().join(SETTING_ASIDE)).unwrap();
        fs::write(&earlier, "earlier").unwrap();
        assert!(matches!(set_aside(dir.path()), Err(SetAsideError::InTheWay(_))));
        assert_eq!(fs::read(earlier).unwrap(), b"earlier");
    }

    #[test]
    fn a_directory_of_something_else_and_one_of_a_node_that_starts_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        assert!(set_aside(dir.path()).unwrap().is_none());
        fill(dir.path());
        let _start = lock_for_start(dir.path()).unwrap();
        assert!(matches!(set_aside(dir.path()), Err(SetAsideError::InUse(_))));
        assert!(matches!(set_aside(&dir.path().join("typo")), Err(SetAsideError::Missing(_))));
    }

    #[test]
    fn a_usual_directory_is_chosen_only_if_the_other_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let usual = || ["here", "package"].map(|name| dir.path().join(name));
        assert!(matches!(find_directory(usual()), Err(SetAsideError::Missing(_))));
        fs::create_dir(&usual()[1]).unwrap();
        assert_eq!(find_directory(usual()).unwrap(), usual()[1]);
        fs::create_dir(&usual()[0]).unwrap();
        assert!(matches!(find_directory(usual()), Err(SetAsideError::Ambiguous(..))));
    }
}
