//! The first start of a backup makes it a cluster of its own, with a new id and with offsets above those of the old one.
//!
//! The old cluster has gone on after the backup. Its offsets live on in the tokens of partitions that were copied later, in the
//! rows of integrations, in databases and in consumers. Two restores of one backup differ only in their ids. The command `backup`
//! cannot do this instead: a backup may be restored twice, or come from an earlier release.

use std::fs::File;
use std::path::Path;

use holdfast_cluster::{ClusterRecord, Identity, has_start_number};
use holdfast_log::{Continuation, NodeId, Recovery, VisitRecord, read_groups};
use holdfast_node_base::offsets::RECOVERY_GAP;
use holdfast_node_base::routing::{META, Partition, Routing};

use super::{Directory, GroupTable, RecoverError, can_continue, name, open, open_store, read_record};

/// A file that makes the next start pause all integrations before any of them runs.
pub(crate) const PAUSE_MARKER: &str = "PAUSE_INTEGRATIONS";

/// Reads all groups of a directory, and passes their records to `visit`. Returns its node.
///
/// # Errors
/// [`RecoverError`] if a group is missing or damaged.
pub(crate) fn read_whole(dir: &Path, visit: VisitRecord<'_>) -> Result<Identity, RecoverError> {
    let (record, store) = open_store(dir)?;
    let route = Routing::new(record.identity.partitions, record.identity.session_groups);
    // Before the plan, which replaces the damaged entries of a single node.
    let read = read_groups(&store.view()?, &Vec::from_iter(route.all_groups()), visit);
    let recovery = Recovery::plan(store, NodeId::new(record.identity.node_id))?;
    let table = GroupTable::new(&record, recovery.reports());
    if let Some((group, _)) = table.groups.iter().find(|(_, report)| !report.is_some_and(can_continue)) {
        return Err(RecoverError::Missing(name(*group)));
    }
    read?;
    Ok(record.identity)
}

/// Gives a backup that no node has run yet a new cluster id and the [`PAUSE_MARKER`], and lets its partitions skip offsets. Does
/// nothing with any other directory. After a crash it can be called again.
///
/// # Errors
/// [`RecoverError`] if the backup cannot be read or written. The caller must not start the node.
pub fn restore_if_backup(dir: &Path) -> Result<(), RecoverError> {
    if !may_be_backup(dir) {
        return Ok(());
    }
    let Directory { record, mut recovery, .. } = open(dir)?;
    // In a recovered directory a gap follows.
    if !recovery.ends_with_new_voter(META) {
        return Ok(());
    }
    // The new identity comes after the marker, and syncs their directory.
    let marker = dir.join(PAUSE_MARKER);
    let written = File::create(&marker).and_then(|file| file.sync_all());
    written.map_err(|source| RecoverError::Marker { path: marker, source })?;
    let Identity { partitions, session_groups, cluster_id, .. } =
        record.recover_as_single_node(dir)?.identity;
    for group in Routing::new(partitions, session_groups).all_partitions().map(Partition::group) {
        recovery.keep(group, Continuation { gap: Some(RECOVERY_GAP), ..Continuation::default() });
    }
    recovery.accept_data_loss()?;
    tracing::info!(
        cluster_id,
        "restored a backup as a new cluster; its partitions continue 2^32 offsets later"
    );
    Ok(())
}

/// Spares other starts a second opening of the store. The start itself reports a directory that cannot be read.
pub(crate) fn may_be_backup(dir: &Path) -> bool {
    let is_separated =
        |record: ClusterRecord| !record.identity.former_cluster_ids.is_empty() && !record.is_open_to_others();
    !has_start_number(dir) && read_record(dir).is_ok_and(is_separated)
}
