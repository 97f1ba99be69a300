//! Recovery of a directory whose write-ahead log has lost synced writes.
//!
//! Invariant: it never continues as a member of its cluster, because it has forgotten votes and acknowledgements.

use std::path::Path;
use std::sync::Arc;

use holdfast_log::{NodeId, Recovery, RocksStore};

use super::{GroupTable, RecoverError, RecoveryReport, Source, command, make_single_node, name, read_record};

const LOSS: &str = "\
All that the node has written from the damage on is lost, although it may have been acknowledged: messages, and changes of
sessions, retained messages and users.";

/// Says what is lost with this damage, and names the ways out.
pub(super) fn report(dir: &Path, damage: &str) -> Result<RecoveryReport, RecoverError> {
    let record = read_record(dir)?;
    let advice = if record.is_open_to_others() {
        format!(
            "If other nodes of its cluster are left, they have the data: run `holdfast remove {}` there, and let this\nnode join \
             again after `holdfast set-aside`. Only if none is left, copy the directory, and let it continue as a cluster of its own:",
            record.identity.node_id
        )
    } else {
        "Restore a backup, or copy the directory and continue with what came before the damage:".to_owned()
    };
    let text = format!(
        "{} is damaged: {damage}.\n\n{LOSS}\n\nNothing was changed. {advice}\n\n  {}",
        dir.display(),
        command(dir)
    );
    Ok(RecoveryReport { text, whole: false })
}

/// Ends the write-ahead log before the damage, and lets the node continue alone. After a crash it can be called again.
pub(super) fn recover(dir: &Path, damage: &str) -> Result<RecoveryReport, RecoverError> {
    let record = read_record(dir)?;
    // The bytes that are cut off have messages and secrets.
    crate::umask::restrict_to_owner();
    let store = Arc::new(RocksStore::open_cut(dir)?);
    let recovery = Recovery::plan_after_cut(store.clone(), NodeId::new(record.identity.node_id))?;
    if let Some(group) = GroupTable::new(&record, recovery.reports()).elsewhere() {
        return Err(RecoverError::IncompleteAfterCut { path: dir.to_owned(), group: name(group) });
    }
    let RecoveryReport { text, whole } = make_single_node(dir, record, recovery, Source::DamagedWal)?;
    store.end_recovery()?;
    let text = format!(
        "The write-ahead log was cut: {damage}.\n{LOSS} Bytes that were cut off are in log/*.cut.\n\n{text}"
    );
    Ok(RecoveryReport { text, whole })
}
