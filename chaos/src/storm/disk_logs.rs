//! Entries of all Raft logs, read from the disks after the nodes have stopped.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use holdfast_chaos_checkers::history::{Event, EventKind};
use holdfast_log::store::{RocksConfig, RocksStore};

use crate::rows::{self, Entry};

/// Reads all entries of a data directory that no process uses.
///
/// # Errors
/// [`io::Error`] if the store cannot be opened, or an entry is damaged. The caller reports it as a failure of the node.
pub(super) fn read(data: &Path, node: u16, at: Duration) -> io::Result<Vec<Event>> {
    let store = RocksStore::open(data, &RocksConfig::default()).map_err(io::Error::other)?;
    let entries = rows::entries(&store).map_err(io::Error::other)?;
    let invalid =
        |key| io::Error::other(format!("node {}: the row with key {key:?} is no log entry", node + 1));
    let entries = entries.map_err(invalid)?;
    let mut known: BTreeMap<u32, u64> = BTreeMap::new();
    if let Some(Entry { group, index, .. }) = entries.iter().find(|entry| !entry.intact) {
        let message = format!("node {}: entry {index} of group {group} is damaged", node + 1);
        return Err(io::Error::other(message));
    }
    for Entry { group, .. } in &entries {
        if !known.contains_key(group) {
            let vote = rows::vote(&store, *group).map_err(io::Error::other)?;
            let none = || io::Error::other(format!("group {group} has entries but no stored term"));
            known.insert(*group, vote.ok_or_else(none)?.1);
        }
    }
    let event = |Entry { group, index, term, sum, .. }| {
        let committed = known.get(&group).is_some_and(|commit| index <= *commit);
        Event { at, kind: EventKind::Logged { node, group, index, term, sum, committed } }
    };
    Ok(entries.into_iter().map(event).collect())
}
