//! `holdfast backup`: copies all groups of a running cluster to a directory, with which a new cluster can be started.
//!
//! The sessions are copied before the messages, and each part has everything that was acknowledged before it was asked
//! for. So no session of the copy is ahead of its messages. Each group comes from the first named node that has it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_cluster::Identity;
use holdfast_log::{CopyError, GroupWriter};
use holdfast_node_api::answer::{Cluster, Replica, ReplicaState};
use holdfast_node_cli::client::{ApiClient, CallError};

use crate::recover::{self, RecoverError};
use stream::RecordReader;

pub use source::BackupSource;

mod hold;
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
    #[error("two different nodes responded; name the address of one node in --http")]
    TwoNodes,
    /// The directory cannot be written.
    #[error("cannot write the copy")]
    Write(#[from] CopyError),
    /// The nodes belong to different clusters.
    #[error("the named nodes belong to different clusters")]
    TwoClusters,
    /// The parts of the copy do not fit together.
    #[error("the cluster was reshaped during the backup; delete the copy, and try again")]
    #[doc(hidden)]
    Reshaped,
    /// A group is on other nodes.
    #[error("no named node has {group}, which is on the nodes {nodes:?}; name one of them in --other-http")]
    Elsewhere {
        /// Name of the group.
        group: String,
        /// The nodes that have it.
        nodes: Vec<u64>,
    },
    /// The copy cannot be used.
    #[error("the copy cannot be used")]
    Recover(#[from] RecoverError),
    /// A group is missing.
    #[error("the copy is not complete:\n{0}")]
    Incomplete(String),
    /// Retention has gone on while the command was suspended or cut off.
    #[error(
        "the backup was interrupted, and retention has deleted messages that the copied sessions may need; delete the copy, and try again"
    )]
    HoldLapsed,
}

/// One request of a backup.
struct Download<'a> {
    api: &'a ApiClient,
    /// Number of the node that has to answer.
    node: u64,
    path: String,
}

/// Divides the groups among the nodes, in the order in which they have to be copied. The first node is `apis[0]`.
fn plan_downloads(apis: &[ApiClient]) -> Result<Vec<Download<'_>>, BackupError> {
    let views: Vec<Cluster> = apis.iter().map(|api| api.get("/api/v1/cluster")).collect::<Result<_, _>>()?;
    let first = &views[0];
    if views.iter().any(|view| view.cluster_id != first.cluster_id) {
        return Err(BackupError::TwoClusters);
    }
    let sessions: Vec<&[Replica]> = first.session_groups.iter().map(|group| &*group.replicas).collect();
    let partitions = first.partitions.iter().map(|partition| &*partition.replicas).collect();
    let mut downloads = Vec::new();
    for (part, kind, groups) in
        [("sessions", "session group", sessions), ("partitions", "partition", partitions)]
    {
        let mut ids = vec![Vec::new(); apis.len()];
        for (id, replicas) in groups.into_iter().enumerate() {
            let voters = replicas.iter().filter(|replica| replica.state != ReplicaState::Learner);
            let nodes: Vec<u64> = voters.map(|replica| replica.node).collect();
            // A full node gets no new messages.
            let is_full = |id: u64| first.nodes.iter().any(|node| node.id == id && node.disk_full);
            let holders = (0..apis.len()).filter(|at| nodes.contains(&views[*at].node_id));
            let holder = holders.min_by_key(|at| is_full(views[*at].node_id));
            ids[holder.ok_or(BackupError::Elsewhere { group: format!("{kind} {id}"), nodes })?]
                .push(id.to_string());
        }
        for (at, ids) in ids.into_iter().enumerate().filter(|(_, ids)| !ids.is_empty()) {
            let path = format!("/api/v1/backup/{part}?ids={}", ids.join(","));
            downloads.push(Download { api: &apis[at], node: views[at].node_id, path });
        }
    }
    downloads.push(Download { api: &apis[0], node: first.node_id, path: "/api/v1/backup/meta".to_owned() });
    Ok(downloads)
}

/// Copies all groups of a cluster from the nodes of `apis`, at least one, to the new directory `dir`. Returns the result
/// for the operator.
///
/// # Errors
/// [`BackupError`] if the copy is not complete. A node refuses to start with the directory then.
pub fn save(apis: &[ApiClient], dir: &Path) -> Result<String, BackupError> {
    if std::fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some()) {
        return Err(BackupError::NotEmpty(dir.to_owned()));
    }
    // The copy has all secrets of the cluster.
    crate::umask::restrict_to_owner();
    let downloads = plan_downloads(apis)?;
    let copied = Copied::default();
    let progress = || copied.records.load(Ordering::Relaxed);
    let (identity, warning) = hold::with_logs_held(apis, progress, || download_all(downloads, dir, &copied))?;
    let records = copied.records.into_inner();
    let bytes = copied.bytes.into_inner();
    let (node, former) = (identity.node_id, identity.cluster_id.clone());
    let report = recover::separate_copy(dir, identity, recover::Source::Backup)?;
    if !report.whole {
        return Err(BackupError::Incomplete(report.text));
    }
    let dir = dir.display();
    let mut message = format!(
        "Copied {records} records, {bytes} bytes, of node {node} of cluster {former}.\n\
         A new cluster starts with a copy of the directory: cp -r {dir} NEW && holdfast start --data-dir NEW"
    );
    message.extend(warning.map(|warning| format!("\nWarning: {warning}.")));
    apis[0].set_result(serde_json::json!({
        "directory": dir.to_string(),
        "records": records,
        "bytes": bytes,
        "node_id": node,
        "cluster_id": former,
        "warning": warning,
        "message": message,
    }));
    Ok(message)
}

/// What a backup has copied so far.
#[derive(Default)]
struct Copied {
    records: AtomicU64,
    bytes: AtomicU64,
}

/// Writes the groups to a new store in `dir`. Returns the identity of the node whose meta group was copied.
fn download_all(downloads: Vec<Download<'_>>, dir: &Path, copied: &Copied) -> Result<Identity, BackupError> {
    let mut writer = None;
    let mut source: Option<Identity> = None;
    for Download { api, node, path } in downloads {
        let mut reader = RecordReader::open(api.download(&path)?)?;
        if reader.header.node_id != node {
            return Err(BackupError::TwoNodes);
        }
        match source.replace(reader.header.clone()) {
            Some(last) if last.cluster_id != reader.header.cluster_id => {
                return Err(BackupError::TwoClusters);
            }
            Some(last) if last.shape() != reader.header.shape() => return Err(BackupError::Reshaped),
            _ => {}
        }
        let writer = match &mut writer {
            Some(writer) => writer,
            None => writer.insert(GroupWriter::create(dir)?),
        };
        while let Some((space, key, value)) = reader.read()? {
            copied.records.fetch_add(1, Ordering::Relaxed);
            copied.bytes.fetch_add((key.len() + value.len()) as u64, Ordering::Relaxed);
            writer.put(space, &key, value)?;
        }
    }
    let (Some(writer), Some(identity)) = (writer, source) else {
        unreachable!("the meta group is always copied")
    };
    writer.finish()?;
    Ok(identity)
}
