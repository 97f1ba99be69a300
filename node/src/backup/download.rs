//! Reads all groups from the nodes of a running cluster.
//!
//! The sessions are copied before the messages, and each part has everything that was acknowledged before it was asked
//! for. So no session of the copy is ahead of its messages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_cluster::Identity;
use holdfast_log::is_intact;
use holdfast_node_api::answer::{Cluster, NodeState, Replica, ReplicaState};
use holdfast_node_cli::client::ApiClient;

use super::error::BackupError;
use super::stream::{Record, RecordReader};
use super::{hold, interrupt};

const DAMAGED: &str = "entries of the log are damaged on the node, so the backup lacks their messages; back up from another node";

/// One request of a backup.
struct Download<'a> {
    api: &'a ApiClient,
    /// Number of the node that has the groups.
    node: u64,
    path: String,
}

/// A complete copy.
pub(super) struct Copied {
    /// The node whose meta group was copied.
    pub(super) identity: Identity,
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) warning: Option<&'static str>,
}

/// Passes all records of the cluster to `write`. There is at least one of `apis`. Each record raises `progress`, and
/// so does a `write` that takes long.
///
/// # Errors
/// [`BackupError`] of `write`, or if the copy is not complete.
pub(super) fn copy_all(
    apis: &[ApiClient],
    progress: &AtomicU64,
    write: &mut dyn FnMut(Record) -> Result<(), BackupError>,
) -> Result<Copied, BackupError> {
    let downloads = plan_downloads(apis)?;
    let mut records = 0;
    let mut bytes = 0;
    let mut has_damage = false;
    let mut counting = |record: Record| {
        interrupt::check()?;
        records += 1;
        progress.fetch_add(1, Ordering::Relaxed);
        bytes += (record.1.len() + record.2.len()) as u64;
        has_damage |= !is_intact(record.0, &record.2);
        write(record)
    };
    let progress = || progress.load(Ordering::Relaxed);
    let (identity, warning) =
        hold::with_logs_held(apis, progress, || download_all(downloads, &mut counting))?;
    Ok(Copied { identity, records, bytes, warning: has_damage.then_some(DAMAGED).or(warning) })
}

/// Divides the groups among the nodes, in the order in which they have to be copied. The first node relays those that no named one has.
fn plan_downloads(apis: &[ApiClient]) -> Result<Vec<Download<'_>>, BackupError> {
    let views: Vec<Cluster> = apis.iter().map(|api| api.get("/api/v1/cluster")).collect::<Result<_, _>>()?;
    let first = &views[0];
    if views.iter().any(|view| view.cluster_id != first.cluster_id) {
        return Err(BackupError::TwoClusters);
    }
    let named: Vec<u64> = views.iter().map(|view| view.node_id).collect();
    let sessions: Vec<&[Replica]> = first.session_groups.iter().map(|group| &*group.replicas).collect();
    let partitions = first.partitions.iter().map(|partition| &*partition.replicas).collect();
    let mut downloads = Vec::new();
    for (part, kind, groups) in
        [("sessions", "session group", sessions), ("partitions", "partition", partitions)]
    {
        let mut ids: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (id, replicas) in groups.into_iter().enumerate() {
            let voters = replicas.iter().filter(|replica| replica.state != ReplicaState::Learner);
            let nodes: Vec<u64> = voters.map(|replica| replica.node).collect();
            let node = source_of(first, &named, &nodes)
                .ok_or(BackupError::Elsewhere { group: format!("{kind} {id}"), nodes })?;
            ids.entry(node).or_default().push(id.to_string());
        }
        for (node, ids) in ids {
            let path = format!("/api/v1/backup/{part}?ids={}", ids.join(","));
            downloads.push(match named.iter().position(|one| *one == node) {
                Some(at) => Download { api: &apis[at], node, path },
                None => Download { api: &apis[0], node, path: format!("{path}&node={node}") },
            });
        }
    }
    downloads.push(Download { api: &apis[0], node: first.node_id, path: "/api/v1/backup/meta".to_owned() });
    Ok(downloads)
}

/// The best of the `voters` of a group: the first `named` one, unless it may lack data.
fn source_of(cluster: &Cluster, named: &[u64], voters: &[u64]) -> Option<u64> {
    let candidates = cluster.nodes.iter().filter(|node| voters.contains(&node.id)).filter_map(|node| {
        let place = named.iter().position(|id| *id == node.id);
        let serves =
            node.state == NodeState::Alive && !node.placement.unreachable && !node.placement.stopping;
        // A full node gets no new messages.
        let may_lag = node.disk_full || node.catching_up.is_some();
        (place.is_some() || serves).then_some((may_lag, place.unwrap_or(usize::MAX), node.id))
    });
    candidates.min().map(|(.., node)| node)
}

/// Returns the identity of the node whose meta group was copied.
fn download_all(
    downloads: Vec<Download<'_>>,
    write: &mut dyn FnMut(Record) -> Result<(), BackupError>,
) -> Result<Identity, BackupError> {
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
        while let Some(record) = reader.read()? {
            write(record)?;
        }
    }
    Ok(source.expect("the meta group is always copied"))
}
