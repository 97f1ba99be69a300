//! `holdfast restore` and `holdfast backup verify`. Both read a backup whole.

use std::fs::File;
use std::io;
use std::path::Path;

use holdfast_cluster::Identity;
use holdfast_log::{Space, is_intact};
use serde_json::json;

use super::archive::{ArchiveReader, Item};
use super::directory::{NewDirectory, empty, files_below, give_to_owner, stand_in};
use super::error::BackupError;
use super::location::Location;
use super::stream::Record;
use super::summary::Summary;
use super::{interrupt, s3};
use crate::recover;

/// What a backup has.
#[derive(Default)]
struct Content {
    node: u64,
    cluster: String,
    records: u64,
    /// Entries of the log whose checksums are wrong.
    damaged: u64,
}

impl Content {
    fn count(&mut self, space: Space, value: &[u8]) {
        self.records += 1;
        self.damaged += u64::from(!is_intact(space, value));
    }

    fn whole(self, from: &Location) -> Result<Self, BackupError> {
        if self.damaged == 0 {
            return Ok(self);
        }
        let cause = format!(
            "{} entries of its log are damaged, and a cluster that starts with it lacks their messages",
            self.damaged
        );
        Err(BackupError::of("trust", from)(io::Error::other(cause)))
    }

    fn summary(self, start: &str, end: &str) -> Summary {
        let Self { node, cluster, records, .. } = self;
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
            read_directory(stand_in(dir).map_err(BackupError::of("read", from))?.path())?
        }
        _ => read_archive(from, &mut |_| Ok(()))?.0,
    };
    Ok(content.whole(from)?.summary("The backup is complete. It has", ""))
}

/// Makes the data directory `dir` from a backup. Its first start gives the cluster a new id. `config` is the file of
/// settings that names `dir`, if one does.
///
/// # Errors
/// [`BackupError`] if the directory is not empty, or the backup cannot be used. What was written is removed.
pub fn restore(from: &Location, dir: &Path, config: Option<&Path>) -> Result<Summary, BackupError> {
    crate::umask::restrict_to_owner();
    let directory = NewDirectory::new(dir)?;
    let is_inside = |source: &Path| {
        std::path::absolute(dir)
            .is_ok_and(|dir| dir.ancestors().any(|one| one.canonicalize().ok() == source.canonicalize().ok()))
    };
    if matches!(from, Location::Path(source) if source.is_dir() && is_inside(source)) {
        return Err(BackupError::of("use", dir.display())(io::Error::other("it is inside the backup")));
    }
    let content = fill(directory, from, dir).inspect_err(|_| drop(empty(dir)))?;
    if rustix::process::geteuid().is_root() {
        give_to_owner(dir).map_err(BackupError::of("change the owner of the files in", dir.display()))?;
    }
    // With settings, a service usually starts the node. A start by root would leave files that the service cannot read.
    let start = match config {
        Some(file) => format!("with the next start of the node of {}", file.display()),
        None => format!("with: holdfast start --data-dir {}", dir.display()),
    };
    let mut next = format!(
        "\nA new cluster starts {start}\nIts integrations are paused until: holdfast integration resume --all"
    );
    // The archive is as it was written, so the node had this damage. Its other data is worth having.
    if content.damaged > 0 {
        next.push_str(&format!(
            "\nWarning: {} entries of the log were damaged on the node, so their messages are lost.",
            content.damaged
        ));
    }
    Ok(content.summary("Restored", &next))
}

fn fill(mut directory: NewDirectory, from: &Location, dir: &Path) -> Result<Content, BackupError> {
    match from {
        Location::Path(source) if source.is_dir() => {
            check_is_backup(source)?;
            directory.copy_from(source)?;
            read_directory(dir)?.whole(from)
        }
        _ => {
            let from = from.clone();
            interrupt::abandonable(interrupt::COPY_GRACE, move || {
                let (content, node) = read_archive(&from, &mut |record| directory.put(record))?;
                interrupt::whole_step(|| directory.finish(node))?;
                Ok(content)
            })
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
    let mut content = Content::default();
    let node = recover::read_whole(dir, &mut |space, _, value| {
        content.count(space, value);
        true
    })?;
    // A backup changes the id twice: at once, and again when it has become a single node.
    let cluster = node.former_cluster_ids.iter().nth_back(1).cloned().unwrap_or_default();
    Ok(Content { node: node.node_id, cluster, ..content })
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
    let mut content = Content::default();
    loop {
        match archive.next().map_err(&failed)? {
            Item::Record(record) => {
                // The thread may have been abandoned during the read, and its directory emptied.
                interrupt::check()?;
                content.count(record.0, &record.2);
                write(record)?;
            }
            Item::End(node) => {
                return Ok((
                    Content { node: node.node_id, cluster: node.cluster_id.clone(), ..content },
                    *node,
                ));
            }
        }
    }
}
