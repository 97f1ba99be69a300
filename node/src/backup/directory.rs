//! Writes the directory of a backup or a restore. Its identity comes last, so a node refuses one that is not complete.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use holdfast_cluster::Identity;
use holdfast_log::GroupWriter;
use tempfile::TempDir;

use super::error::BackupError;
use super::interrupt;
use super::stream::Record;
use crate::recover;
use crate::set_aside::is_set_aside;

/// A new file system has this, and a volume often is the data directory.
const LOST_AND_FOUND: &str = "lost+found";
/// The file that makes a directory that of a node.
const IDENTITY: &str = "IDENTITY";

/// A directory that was empty or missing.
pub struct NewDirectory {
    path: PathBuf,
    /// Made with the first record, so that a request that is refused leaves nothing behind.
    writer: Option<GroupWriter>,
}

impl NewDirectory {
    /// Checks that it is.
    pub fn new(path: &Path) -> Result<Self, BackupError> {
        match entries(path) {
            Ok(found) if !found.is_empty() => Err(BackupError::NotEmpty(path.to_owned())),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(BackupError::of("use", path.display())(error))
            }
            _ => Ok(Self { path: path.to_owned(), writer: None }),
        }
    }

    /// Adds a record of a stream.
    pub fn put(&mut self, (space, key, value): Record) -> Result<(), BackupError> {
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self.writer.insert(GroupWriter::create(&self.path)?),
        };
        Ok(writer.put(space, &key, value)?)
    }

    /// Makes the records a backup of `node`.
    pub fn finish(self, node: Identity) -> Result<(), BackupError> {
        self.writer.ok_or_else(|| BackupError::Incomplete("it has no records".to_owned()))?.finish()?;
        let report = recover::separate_copy(&self.path, node, recover::Source::Backup)?;
        if report.whole { Ok(()) } else { Err(BackupError::Incomplete(report.text)) }
    }

    /// Copies the files of a backup directory instead.
    pub(super) fn copy_from(self, source: &Path) -> Result<(), BackupError> {
        let mut files = files_below(source).map_err(BackupError::of("read", source.display()))?;
        files.sort_by_key(|file| file == Path::new(IDENTITY));
        let failed = BackupError::of("copy to", self.path.display());
        fs::create_dir_all(&self.path).map_err(&failed)?;
        files.iter().try_for_each(|file| {
            interrupt::check()?;
            copy_file(&source.join(file), &self.path.join(file)).map_err(&failed)
        })
    }
}

/// The copy gets the rights of this process, and not those of a backup that is read-only.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let parent = to.parent().expect("it is below a directory");
    fs::create_dir_all(parent)?;
    let mut copy = fs::File::create(to)?;
    io::copy(&mut fs::File::open(from)?, &mut copy)?;
    copy.sync_all()?;
    fs::File::open(parent)?.sync_all()
}

/// A temporary directory that can be opened in place of a backup, because opening a store writes to it. Tables and blobs never
/// change, so it only links to those.
pub(super) fn stand_in(backup: &Path) -> io::Result<TempDir> {
    let backup = backup.canonicalize()?;
    let copy = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
    for file in files_below(&backup)? {
        let to = copy.path().join(&file);
        if file.extension().is_some_and(|end| end == "sst" || end == "blob") {
            fs::create_dir_all(to.parent().expect("it is below a directory"))?;
            symlink(backup.join(&file), to)?;
        } else {
            copy_file(&backup.join(&file), &to)?;
        }
    }
    Ok(copy)
}

fn entries(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let mut found = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    found.retain(|entry| entry.file_name() != LOST_AND_FOUND && !is_set_aside(&entry.file_name()));
    Ok(found)
}

/// The relative paths of all files. A backup has no links, and one could lead anywhere.
pub(super) fn files_below(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in entries(dir)? {
        let kind = entry.file_type()?;
        if kind.is_dir() {
            files.extend(
                files_below(&entry.path())?.into_iter().map(|file| Path::new(&entry.file_name()).join(file)),
            );
        } else if kind.is_file() {
            files.push(entry.file_name().into());
        } else {
            return Err(io::Error::other(format!(
                "{} is a link or a special file, which no backup has",
                entry.path().display()
            )));
        }
    }
    Ok(files)
}

/// Removes what a failed restore has written, the identity first.
pub(super) fn empty(dir: &Path) -> io::Result<()> {
    let mut found = entries(dir)?;
    found.sort_by_key(|entry| entry.file_name() != IDENTITY);
    let remove = |entry: fs::DirEntry| {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())
        } else {
            fs::remove_file(entry.path())
        }
    };
    found.into_iter().try_for_each(remove)
}

/// Gives all files to the owner of the directory, so that root can restore for the user of a service.
pub(super) fn give_to_owner(dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(dir)?;
    for entry in entries(dir)? {
        lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        if entry.file_type()?.is_dir() {
            give_to_owner(&entry.path())?;
        }
    }
    Ok(())
}
