//! Recovery after the permanent loss of a majority: one data directory continues as a single replica.
//!
//! Neither Raft nor a node ever does this automatically: an operator has to confirm that the other replicas
//! are lost.

use std::sync::Arc;

use crate::error::LogError;
use crate::group::GroupSpec;
use crate::id::{GroupId, Index, NodeId, Offset, ReplicaId, Stamp, Term};
use crate::journal::Journal;
use crate::key;
use crate::key::entry::RaftEntry;
use crate::key::hard_state::HardState;
use crate::load::{self, LoadedGroup};
use crate::log_item::LogItem;
use crate::members::{ChangeStep, Members, Standing};
use crate::replica::ReplicaStart;
use crate::store::{Batch, Space, Store};

/// Plan to recover a closed data directory whose groups have lost their majorities.
///
/// Of all remaining directories, the one with the highest term and last index in a group has the most of its
/// data. Only one may continue. The others, and nodes that return later, have to be emptied and to join again
/// under new ids.
pub struct Recovery {
    store: Arc<dyn Store>,
    batch: Batch,
    reports: Vec<GroupReport>,
}

/// Result of the recovery for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// The group.
    pub group: GroupId,
    /// The replica in this directory.
    pub replica: ReplicaId,
    /// Whether the group can continue.
    pub outcome: RecoveryOutcome,
}

/// Whether a group can continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryOutcome {
    /// The group continues with this replica as its only member.
    Kept(KeptGroup),
    /// The group cannot continue, for this reason: the directory has no state of it, or a damaged one. Its
    /// data is not changed.
    Lost(String),
}

/// Data of a group that is kept. Entries after `last` that the other replicas had may have been acknowledged,
/// and are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptGroup {
    /// Standing of this replica among the members that it knows. `None` if it was removed from the group,
    /// which then continues elsewhere: this is the wrong directory.
    pub standing: Option<Standing>,
    /// Whether this is already the only replica, so that nothing is lost.
    pub alone: bool,
    /// The term of the last entry.
    pub term: Term,
    /// The last entry. All entries up to it are kept, and count as committed.
    pub last: Index,
    /// The last entry known to have been on a majority. Later ones may have been acknowledged.
    pub committed: Index,
    /// Stamp of the last entry that has one. Records acknowledged later are lost.
    pub stamp: Stamp,
    /// The offset after the last record.
    pub next_offset: Offset,
    /// The offset after the last record known to have been on a majority. From here on the lost replicas may
    /// have acknowledged other records at the same offsets.
    pub safe_offset: Offset,
    /// Records below this offset are lost, because their copy from other replicas was not complete. `None` if
    /// all are here.
    pub lost_below: Option<Offset>,
}

impl Recovery {
    /// Examines all groups of a closed store that belongs to `node`. Does not change the groups, except that
    /// it completes an installed snapshot, as every startup does.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails or has an unknown format. A damaged group is no error, but reported as
    /// lost.
    pub fn plan(store: Arc<dyn Store>, node: NodeId) -> Result<Self, LogError> {
        load::check_format(&*store)?;
        let journal = Journal::new(Arc::clone(&store), u64::MAX, u64::MAX);
        let mut recovery = Self { store, batch: Batch::default(), reports: Vec::new() };
        for spec in load::list_groups(&*recovery.store)? {
            journal.add_group(spec.id);
            let outcome = match load::load_group(&journal, &spec) {
                Ok(LoadedGroup::Ready(start)) => {
                    RecoveryOutcome::Kept(recovery.keep_group(&journal, *start, node))
                }
                Ok(LoadedGroup::NeedsEntries(indices, _)) => {
                    let index = indices.first().copied().unwrap_or_default();
                    RecoveryOutcome::Lost(format!(
                        "{} entries are damaged, the first is {index}",
                        indices.len()
                    ))
                }
                Ok(LoadedGroup::NeedsSnapshot(..)) => {
                    RecoveryOutcome::Lost("the replica has no state and needs a snapshot".into())
                }
                Err(LogError::Store(error)) => return Err(LogError::Store(error)),
                Err(error) => RecoveryOutcome::Lost(error.to_string()),
            };
            journal.close(spec.id);
            recovery.reports.push(GroupReport { group: spec.id, replica: spec.replica, outcome });
        }
        Ok(recovery)
    }

    /// Expected result for each group.
    pub fn reports(&self) -> &[GroupReport] {
        &self.reports
    }

    /// Makes the replicas of this directory the only members of their groups, in one synced write. This
    /// cannot be undone, and the other replicas must never be started again. The next start continues with
    /// these replicas alone.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the write fails.
    pub fn accept_data_loss(self) -> Result<Vec<GroupReport>, LogError> {
        if !self.batch.is_empty() {
            self.store.write_log(&self.batch, true)?;
        }
        Ok(self.reports)
    }

    /// Adds an entry that makes this replica the only member, in a new term, and commits all entries up to
    /// it.
    fn keep_group(&mut self, journal: &Journal, start: ReplicaStart, node: NodeId) -> KeptGroup {
        let GroupSpec { id: group, replica, .. } = start.spec;
        let tail = journal.tail(group);
        let (last, committed) = (tail.last(), start.hard_state.commit);
        let term = tail.term(last).expect("the end of a log is in memory");
        let (mut stamp, mut next_offset, mut safe_offset) = (tail.stamp, tail.next, tail.next);
        // The stored members are those of the last flush. Later changes are only in the log.
        let mut members = Members::clone(&start.progress.members);
        for index in (tail.first_cached().get()..=last.get()).map(Index::new) {
            if let Some(LogItem::Raft(entry)) = tail.get(index)
                && entry.kind == CONF_CHANGE_V2
                && index > start.progress.applied
                && let Some(after) =
                    ChangeStep::decode(entry.bytes.clone()).and_then(|step| members.after(&step))
                // A removal of this replica counts only if it is committed.
                && (index <= committed || after.standing(replica).is_some())
            {
                members = after;
            }
            if let Some(LogItem::Entry(entry)) = tail.get(index) {
                (stamp, next_offset) = (stamp.max(entry.stamp), entry.end());
                if index <= committed {
                    safe_offset = entry.end();
                }
            }
        }
        let saved = KeptGroup {
            standing: members.standing(replica),
            alone: members.is_only_member(replica),
            term,
            last,
            committed,
            stamp,
            next_offset,
            safe_offset,
            lost_below: start.history.map(|history| history.from),
        };
        let index = last.next();
        let term = term.max(start.hard_state.term).next();
        let bytes = ChangeStep::Recover(replica, node).encode();
        let entry = LogItem::Raft(Arc::new(RaftEntry { kind: CONF_CHANGE_V2, group, term, index, bytes }));
        let batch = &mut self.batch;
        batch.put(Space::Entry, &key::entry::key(group, index), entry.to_disk());
        let hard_state = HardState { term, vote: None, commit: index };
        batch.put(Space::Meta, &key::hard_state::key(group), hard_state.encode());
        if start.history.is_some() {
            // The copied entries do not reach the log yet.
            let (low, high) = (Index::new(0), tail.origin.0.next());
            batch.delete_range(Space::Entry, &key::entry::key(group, low), &key::entry::key(group, high));
            batch.delete_range(Space::Meta, &key::mark::key(group, low), &key::mark::key(group, high));
            batch.delete(Space::Meta, &key::history::key(group));
        }
        saved
    }
}

/// Raft's number of this type of entry.
const CONF_CHANGE_V2: u8 = 2;
