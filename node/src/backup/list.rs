//! `holdfast backup list`: the backups in a directory, or in a folder of a bucket. It reads none of them whole.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use holdfast_node_api::format::size;
use holdfast_node_base::clock::format_rfc_3339;
use holdfast_node_cli::commands::status::columns;
use serde_json::{Value, json};

use super::archive::ArchiveReader;
use super::directory::files_below;
use super::error::BackupError;
use super::location::Location;
use super::s3::{self, Object};
use super::summary::Summary;
use crate::recover;

/// A backup that was found.
struct Backup {
    /// The argument with which `holdfast restore` reads it.
    location: Location,
    bytes: u64,
    /// Time of the last write, in ms since 1970.
    modified: u64,
}

/// Lists the backups in `folder`, the newest last. In a bucket, every object of the folder counts as one.
///
/// # Errors
/// [`BackupError`] if the folder cannot be read.
pub fn list(folder: &Location) -> Result<Summary, BackupError> {
    let found = match folder {
        Location::Path(dir) => in_directory(dir),
        Location::Object(object) => in_bucket(object),
        Location::Standard => Err(io::Error::other("name a directory or s3://BUCKET/FOLDER/")),
    };
    let mut backups = found.map_err(BackupError::of("list", folder))?;
    backups.sort_by_cached_key(|backup| (backup.modified, backup.location.to_string()));
    let message = if backups.is_empty() {
        format!("There is no backup in the folder {folder}.")
    } else {
        columns(&["time", "size", "backup"], backups.iter().map(Backup::row).collect())
    };
    let items: Vec<Value> = backups.iter().map(Backup::fields).collect();
    Ok(Summary::new(message, json!({ "items": items })))
}

impl Backup {
    fn row(&self) -> Vec<String> {
        vec![format_rfc_3339(self.modified), size(self.bytes), self.location.to_string()]
    }

    fn fields(&self) -> Value {
        let time = format_rfc_3339(self.modified);
        json!({ "location": self.location.to_string(), "bytes": self.bytes, "time": time })
    }
}

fn in_bucket(folder: &Object) -> io::Result<Vec<Backup>> {
    let backups = s3::list(folder)?.into_iter().map(|listed| Backup {
        location: Location::Object(Object { key: listed.key, ..folder.clone() }),
        bytes: listed.bytes,
        modified: listed.modified,
    });
    Ok(backups.collect())
}

fn in_directory(dir: &Path) -> io::Result<Vec<Backup>> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        // A backup that this user may not read must not look like a missing one.
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
        if is_backup(&path).map_err(named)? {
            backups.push(describe(path.clone()).map_err(named)?);
        }
    }
    Ok(backups)
}

fn is_backup(path: &Path) -> io::Result<bool> {
    // Opening a named pipe would wait for a writer.
    if path.is_file() {
        return Ok(ArchiveReader::open(File::open(path)?).is_ok());
    }
    Ok(path.is_dir() && recover::may_be_backup(path))
}

fn describe(path: PathBuf) -> io::Result<Backup> {
    let metadata = path.metadata()?;
    let bytes = if metadata.is_dir() { bytes_below(&path)? } else { metadata.len() };
    let since_1970 = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let modified = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
    Ok(Backup { location: Location::Path(path), bytes, modified })
}

fn bytes_below(dir: &Path) -> io::Result<u64> {
    files_below(dir)?.iter().map(|file| Ok(dir.join(file).metadata()?.len())).sum()
}
