//! `holdfast restore` and `holdfast backup verify`. Both read a backup whole.

use std::fs::File;
use std::io;
use std::path::Path;

use holdfast_cluster::Identity;
use serde_json::json;

use super::archive::{ArchiveReader, Item};
use super::directory::{NewDirectory, empty, files_below, give_to_owner};
use super::error::BackupError;
use super::location::Location;
use super::s3;
use super::stream::Record;
use super::summary::Summary;
use crate::recover;

/// What a backup has.
struct Content {
    node: u64,
    cluster: String,
    records: u64,
}

impl Content {
    fn summary(self, start: &str, end: &str) -> Summary {
        let Self { node, cluster, records } = self;
        let message = format!("{start} {records} records of node {node} of cluster {cluster}.{end}");
        Summary::new(message, json!({ "records": records, "node_id": node, "cluster_id": cluster }))
    }
}

/// Reads a backup, and keeps nothing of it.
///
/// # Errors
/// [`BackupError`] if it is cut, damaged or no backup.
pub fn verify(from: &Location) -> Result<Summary, BackupError> {
    let content = match from {
        Location::Path(dir) if dir.is_dir() => {
            check_is_backup(dir)?;
            read_directory(dir)?
        }
        _ => read_archive(from, &mut |_| Ok(()))?.0,
    };
    Ok(content.summary("The backup is complete. It has", ""))
}

/// Makes the data directory `dir` from a backup. Its first start gives the cluster a new id.
///
/// # Errors
/// [`BackupError`] if the directory is not empty, or the backup cannot be used. What was written is removed.
pub fn restore(from: &Location, dir: &Path, pause_integrations: bool) -> Result<Summary, BackupError> {
    crate::umask::restrict_to_owner();
    let directory = NewDirectory::new(dir)?;
    let content = fill(directory, from, dir, pause_integrations).inspect_err(|_| drop(empty(dir)))?;
    if rustix::process::geteuid().is_root() {
        give_to_owner(dir).map_err(BackupError::of("change the owner of the files in", dir.display()))?;
    }
    let integrations = if pause_integrations { "are paused" } else { "send to their targets at once" };
    let next = format!(
        "\nA new cluster, whose integrations {integrations}, starts with: holdfast start --data-dir {}",
        dir.display()
    );
    Ok(content.summary("Restored", &next))
}

fn fill(
    mut directory: NewDirectory<'_>,
    from: &Location,
    dir: &Path,
    pause_integrations: bool,
) -> Result<Content, BackupError> {
    match from {
        Location::Path(source) if source.is_dir() => {
            check_is_backup(source)?;
            directory.copy_from(source, pause_integrations)?;
            read_directory(dir)
        }
        _ => {
            let (content, node) = read_archive(from, &mut |record| directory.put(record))?;
            directory.finish(node, pause_integrations)?;
            Ok(content)
        }
    }
}

/// The directory of a node would keep its cluster id, and two clusters would have the same.
fn check_is_backup(dir: &Path) -> Result<(), BackupError> {
    let failed = BackupError::of("read", dir.display());
    files_below(dir).map_err(&failed)?;
    if recover::may_be_backup(dir) {
        return Ok(());
    }
    Err(failed(io::Error::other("it is no complete backup, or a node has been started on it")))
}

fn read_directory(dir: &Path) -> Result<Content, BackupError> {
    let (node, records) = recover::read_whole(dir)?;
    // The backup has put the id of its cluster behind the earlier ones.
    let cluster = node.former_cluster_ids.last().cloned().unwrap_or_default();
    Ok(Content { node: node.node_id, cluster, records })
}

fn read_archive(
    from: &Location,
    write: &mut dyn FnMut(Record) -> Result<(), BackupError>,
) -> Result<(Content, Identity), BackupError> {
    let failed = BackupError::of("read", from);
    let archive = match from {
        Location::Path(file) => File::open(file).and_then(ArchiveReader::open),
        Location::Standard => ArchiveReader::open(io::stdin()),
        Location::Object(object) => s3::Download::begin(object).and_then(ArchiveReader::open),
    };
    let mut archive = archive.map_err(&failed)?;
    let mut records = 0;
    loop {
        match archive.next().map_err(&failed)? {
            Item::Record(record) => write(record)?,
            Item::End(node) => {
                return Ok((
                    Content { node: node.node_id, cluster: node.cluster_id.clone(), records },
                    *node,
                ));
            }
        }
        records += 1;
    }
}
