//! `holdfast backup`: copies all groups of a running cluster to a directory, with which a new cluster can be started.
//!
//! The sessions are copied before the messages, and each part has everything that was acknowledged before it was asked
//! for. So no session of the copy is ahead of its messages.

use std::io;
use std::path::{Path, PathBuf};

use holdfast_cluster::{ClusterRecord, Identity, IdentityError};
use holdfast_log::{CopyError, GroupWriter};

use crate::admin::{ApiClient, CallError};
use crate::recover::{self, RecoverError};
pub use source::BackupSource;
use stream::RecordReader;

mod source;
mod stream;

/// Reason why there is no backup. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The directory is in use.
    #[error("{0} is not empty; name a new directory")]
    NotEmpty(PathBuf),
    /// The node refuses the backup, or does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The connection has ended too early, or the node sends something else.
    #[error("the copy is not complete")]
    Stream(#[from] io::Error),
    /// The address leads to several nodes.
    #[error("two nodes have answered; name the address of one node in --http")]
    TwoNodes,
    /// The directory cannot be written.
    #[error("cannot write the copy")]
    Write(#[from] CopyError),
    /// The directory cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The copy cannot be used.
    #[error("the copy cannot be used")]
    Recover(#[from] RecoverError),
    /// A group is missing.
    #[error("the copy is not complete:\n{0}")]
    Incomplete(String),
}

/// Copies all groups of the node of `api` to the new directory `dir`. Returns the result for the operator.
///
/// # Errors
/// [`BackupError`] if the copy is not complete. A node refuses to start with the directory then.
pub fn save(api: &ApiClient, dir: &Path) -> Result<String, BackupError> {
    if std::fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some()) {
        return Err(BackupError::NotEmpty(dir.to_owned()));
    }
    // The copy has all secrets of the cluster.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let mut writer = None;
    let mut source: Option<Identity> = None;
    let (mut records, mut bytes) = (0_u64, 0_u64);
    for part in ["sessions", "partitions"] {
        let mut reader = RecordReader::open(api.download(&format!("/api/v1/backup/{part}"))?)?;
        if source.get_or_insert_with(|| reader.header.clone()) != &reader.header {
            return Err(BackupError::TwoNodes);
        }
        let writer = match &mut writer {
            Some(writer) => writer,
            None => writer.insert(GroupWriter::create(dir)?),
        };
        while let Some((space, key, value)) = reader.read()? {
            (records, bytes) = (records + 1, bytes + (key.len() + value.len()) as u64);
            writer.put(space, &key, value)?;
        }
    }
    let (Some(writer), Some(mut identity)) = (writer, source) else { unreachable!("there are two parts") };
    writer.finish()?;
    let (node, former) = (identity.node_id, identity.cluster_id.clone());
    // Even a copy that is not complete must never be taken for a node of the living cluster.
    identity.former_cluster_ids.push(std::mem::replace(&mut identity.cluster_id, Identity::new_uuid()));
    ClusterRecord { identity, replicas: 0, members: Vec::new(), joined: false }.create(dir)?;
    Identity::mark_started(dir)?;
    let report = recover::separate_copy(dir)?;
    if !report.whole {
        return Err(BackupError::Incomplete(report.text));
    }
    let dir = dir.display();
    Ok(format!(
        "Copied {records} records, {bytes} bytes, of node {node} of cluster {former}.\n\
         A new cluster starts with a copy of the directory: cp -r {dir} NEW && holdfast start --data-dir NEW"
    ))
}
