//! Recovery after the permanent loss of a majority: a group continues from the replica in one data directory.
//!
//! Neither Raft nor a node ever does this automatically: an operator has to confirm that the other replicas
//! are lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::entry::Entry;
use crate::envelope::{Header, Kind};
use crate::error::LogError;
use crate::group::GroupSpec;
use crate::id::{BootEpoch, GroupId, Index, NodeId, Offset, Proposer, ReplicaId, Sequence, Stamp, Term};
use crate::journal::Journal;
use crate::key;
use crate::key::entry::RaftEntry;
use crate::key::hard_state::HardState;
use crate::key::mark::Mark;
use crate::load::{self, LoadedGroup};
use crate::log_item::LogItem;
use crate::members::{ChangeStep, Members, Standing};
use crate::replica::ReplicaStart;
use crate::store::{Batch, Range, Space, Store};

/// Bytes of a log that are examined at a time.
const READ_BYTES: u64 = 4 << 20;

/// Plan to recover groups in a closed data directory. It changes nothing until [`Recovery::accept_data_loss`].
///
/// Of all remaining replicas of a group, the one with the highest term and last index has the most of its
/// data. Only one may continue. The others have to be deleted, and nodes that return later have to be emptied.
pub struct Recovery {
    store: Arc<dyn Store>,
    node: NodeId,
    batch: Batch,
    reports: Vec<GroupReport>,
    /// The replicas from which a group can continue.
    ends: BTreeMap<GroupId, LogEnd>,
    /// Groups that begin anew. A state of theirs is deleted before their log is written.
    created: Vec<GroupId>,
    /// Groups whose state is deleted after their log.
    deleted: Vec<GroupId>,
}

/// Data that a directory has of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// The group.
    pub group: GroupId,
    /// The replica in this directory.
    pub replica: ReplicaId,
    /// Whether the group can continue.
    pub outcome: RecoveryOutcome,
    /// The members at the committed entry, then those after each later change. Empty if the group cannot continue.
    pub configurations: Vec<Members>,
}

/// How a recovered group continues. Its replica in this directory is the only voter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Continuation {
    /// The gap of [`Kind::Recovered`]. `None`: no other group refers to a lost entry, so that entry is not written.
    pub gap: Option<u64>,
    /// Replicas that stay members, without a vote. Their directories need [`Recovery::rejoin`].
    pub learners: Vec<(ReplicaId, NodeId)>,
    /// The highest id of a replica that other directories know.
    pub highest: ReplicaId,
}

/// Whether a group can continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryOutcome {
    /// The group can continue from this replica.
    Kept(KeptGroup),
    /// The group cannot continue, for this reason: the directory has no state of it, or a damaged one.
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

/// The position at which a recovery appends to a log.
struct LogEnd {
    spec: GroupSpec,
    last: Index,
    /// The highest term that the replica has seen.
    term: Term,
    next_offset: Offset,
    stamp: Stamp,
    /// Whether the log has an entry with an envelope, and so a mark.
    has_mark: bool,
    /// The first index of the log, if an unfinished copy of the history lies before it.
    incomplete_below: Option<Index>,
    /// Whether the last entry is the change of members of an earlier recovery.
    ends_with_new_voter: bool,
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
        let (mut reports, mut ends) = (Vec::new(), BTreeMap::new());
        for spec in load::list_groups(&*store)? {
            journal.add_group(spec.id);
            let examined = load::load_group(&journal, &spec).and_then(|loaded| match loaded {
                LoadedGroup::Ready(start) => {
                    let (report, end) = examine(&journal, *start)?;
                    ends.insert(spec.id, end);
                    Ok(report)
                }
                LoadedGroup::NeedsEntries(indices, _) => {
                    let index = indices.first().copied().unwrap_or_default();
                    Ok(lost(&spec, format!("{} entries are damaged, the first is {index}", indices.len())))
                }
                LoadedGroup::NeedsSnapshot(..) => {
                    Ok(lost(&spec, "the replica has no state and needs a snapshot".into()))
                }
            });
            reports.push(match examined {
                Err(LogError::Store(error)) => return Err(LogError::Store(error)),
                other => other.unwrap_or_else(|error| lost(&spec, error.to_string())),
            });
            journal.close(spec.id);
        }
        let (batch, created, deleted) = Default::default();
        Ok(Self { store, node, batch, reports, ends, created, deleted })
    }

    /// As [`Recovery::plan`], for a store that has lost its last writes. The state may be ahead of the logs, which are changed
    /// to fit it.
    pub fn plan_after_cut(store: Arc<dyn Store>, node: NodeId) -> Result<Self, LogError> {
        load::check_format(&*store)?;
        crate::lost_tail::replace_lost_entries(&*store)?;
        Self::plan(store, node)
    }

    /// The data of each group that has a replica in the directory.
    pub fn reports(&self) -> &[GroupReport] {
        &self.reports
    }

    /// Whether the log of a group ends with the entry by which [`Recovery::keep`] made this replica its only voter. So no gap
    /// was asked for, and the group has had no leader since.
    pub fn ends_with_new_voter(&self, group: GroupId) -> bool {
        self.ends.get(&group).is_some_and(|end| end.ends_with_new_voter)
    }

    /// Passes the flushed state of a group to `visit_row`, and then all later entries to `visit_entry`, also those that are not
    /// committed. Passes nothing if the group cannot continue.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails.
    pub fn replay(
        &self,
        group: GroupId,
        visit_row: &mut dyn FnMut(&[u8], &[u8]),
        visit_entry: &mut dyn FnMut(&Entry),
    ) -> Result<(), LogError> {
        let Some(end) = self.ends.get(&group) else { return Ok(()) };
        let journal = Journal::new(Arc::clone(&self.store), u64::MAX, u64::MAX);
        journal.add_group(group);
        let LoadedGroup::Ready(mut start) = load::load_group(&journal, &end.spec)? else { return Ok(()) };
        let (from, to) = key::derived::range(group);
        self.store.scan(Range { space: Space::State, from: &from, to: &to }, &mut |key, value| {
            visit_row(key::derived::rest_of(key), value);
            true
        })?;
        while start.progress.applied < end.last {
            let items = journal.entries(group, (start.progress.applied.next(), end.last.next()), READ_BYTES);
            let items = items.map_err(|error| LogError::of(group, error))?;
            let mut entries = Vec::new();
            let applied = start.progress.apply(&items, &mut entries);
            let _changes = applied.map_err(|source| LogError::Replay { group, source })?;
            for entry in &entries {
                visit_entry(entry);
            }
        }
        Ok(())
    }

    /// The highest id of a replica of the group that the directory knows, retired ones included.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails or a record is damaged.
    pub fn highest_replica(&self, group: GroupId) -> Result<Option<ReplicaId>, LogError> {
        let known = self.report(group).and_then(|report| {
            report.configurations.iter().map(Members::highest).chain([report.replica]).max()
        });
        Ok(load::read_tombstone(&*self.store, group)?.max(known))
    }

    /// Plans that a group continues from its replica here. All entries count as committed. Does nothing for a
    /// group that cannot continue.
    pub fn keep(&mut self, group: GroupId, continuation: Continuation) {
        if let Some(end) = self.ends.remove(&group) {
            self.append(end, continuation);
        }
    }

    /// Plans that a group begins anew without data, with a replica above `continuation.highest`. A replica here is deleted.
    pub fn create(&mut self, group: GroupId, history: bool, continuation: Continuation) {
        let replica = continuation.highest.next();
        let spec = GroupSpec { id: group, history, replica, voters: vec![(replica, self.node)] };
        load::put_log_deletion(group, &mut self.batch);
        load::put_new_group(&spec, &mut self.batch);
        self.created.push(group);
        let (last, term, (next_offset, stamp)) = (load::FIRST_ORIGIN, load::FIRST_TERM, Default::default());
        let end = LogEnd {
            spec,
            last,
            term,
            next_offset,
            stamp,
            has_mark: false,
            incomplete_below: None,
            ends_with_new_voter: false,
        };
        self.append(end, continuation);
    }

    /// Plans to delete the replica of a group that continues in another directory, if there is one here.
    pub fn delete(&mut self, group: GroupId) {
        let Some(replica) = self.report(group).map(|report| report.replica) else { return };
        self.batch.put(Space::Meta, &key::tombstone::key(group), key::tombstone::encode(replica));
        load::put_log_deletion(group, &mut self.batch);
        self.deleted.push(group);
    }

    /// Plans to empty a replica that stays a learner of a group that continues in another directory. It gets a snapshot
    /// from `spec.voters`: its own log may differ from the recovered one.
    pub fn rejoin(&mut self, spec: &GroupSpec) {
        load::put_log_deletion(spec.id, &mut self.batch);
        load::put_joining(spec, &mut self.batch);
        self.deleted.push(spec.id);
    }

    /// Plans to forget how far the directories of the peers had come, so that old copies of them are admitted. No group may
    /// keep its voters then.
    pub fn forget_peers(&mut self) {
        let [from, to] = key::lineage::PEERS;
        self.batch.delete_range(Space::Meta, &from, &to);
    }

    /// Carries the plan out. All logs change in one synced write. This cannot be undone, and the lost replicas must
    /// never be started again.
    ///
    /// # Errors
    ///
    /// [`LogError`] if a write fails.
    pub fn accept_data_loss(self) -> Result<Vec<GroupReport>, LogError> {
        let delete_states = |groups: &[GroupId]| {
            groups.iter().try_for_each(|group| load::delete_state(&*self.store, *group))?;
            self.store.flush_state()
        };
        delete_states(&self.created)?;
        if !self.batch.is_empty() {
            self.store.write_log(&self.batch, true)?;
        }
        delete_states(&self.deleted)?;
        Ok(self.reports)
    }

    fn report(&self, group: GroupId) -> Option<&GroupReport> {
        self.reports.iter().find(|report| report.group == group)
    }

    /// Adds the entries of a recovery, in a new term, and commits all entries up to them.
    fn append(&mut self, end: LogEnd, Continuation { gap, learners, highest }: Continuation) {
        let (group, term, mut index) = (end.spec.id, end.term.next(), end.last.next());
        let batch = &mut self.batch;
        if let Some(first) = end.incomplete_below {
            let low = Index::new(0);
            batch.delete_range(Space::Entry, &key::entry::key(group, low), &key::entry::key(group, first));
            batch.delete_range(Space::Meta, &key::mark::key(group, low), &key::mark::key(group, first));
            batch.delete(Space::Meta, &key::history::key(group));
        }
        let bytes = ChangeStep::Recover { voter: (end.spec.replica, self.node), learners, highest }.encode();
        let entry = LogItem::Raft(Arc::new(RaftEntry { kind: CONF_CHANGE_V2, group, term, index, bytes }));
        batch.put(Space::Entry, &key::entry::key(group, index), entry.to_disk());
        if let Some(gap) = gap {
            index = index.next();
            let base = Offset::new(end.next_offset.get() + if end.spec.history { gap } else { 0 });
            let proposer =
                Proposer { node: self.node, boot: BootEpoch::default(), sequence: Sequence::default() };
            let (kind, stamp) = (Kind::Recovered { gap }, end.stamp);
            let header = Header { kind, group, term, index, proposer, base, count: 0, stamp };
            batch.put(Space::Entry, &key::entry::key(group, index), header.encode(&[]));
            if !end.has_mark {
                let mark = Mark { index, base, stamp, before: 0 };
                batch.put(Space::Meta, &key::mark::key(group, index), mark.encode());
            }
        }
        let hard_state = HardState { term, vote: None, commit: index };
        batch.put(Space::Meta, &key::hard_state::key(group), hard_state.encode());
    }
}

fn lost(spec: &GroupSpec, reason: String) -> GroupReport {
    let outcome = RecoveryOutcome::Lost(reason);
    GroupReport { group: spec.id, replica: spec.replica, outcome, configurations: Vec::new() }
}

/// Reads and checks all entries that the flushed state does not cover, as the next start will.
fn examine(journal: &Journal, start: ReplicaStart) -> Result<(GroupReport, LogEnd), LogError> {
    let ReplicaStart { spec, hard_state, mut progress, history, .. } = start;
    let (group, replica, committed) = (spec.id, spec.replica, hard_state.commit);
    let (last, first, has_mark) = {
        let tail = journal.tail(group);
        (tail.last(), tail.origin.0.next(), !tail.marks.is_empty())
    };
    let mut advance = |through: Index| {
        let mut changes = Vec::new();
        while progress.applied < through {
            let items = journal.entries(group, (progress.applied.next(), through.next()), READ_BYTES);
            let items = items.map_err(|error| LogError::of(group, error))?;
            let applied = progress.apply(&items, &mut Vec::new());
            changes.extend(applied.map_err(|source| LogError::Replay { group, source })?);
        }
        Ok::<_, LogError>((Members::clone(&progress.members), progress.ledger.next, changes))
    };
    let (members, safe_offset, _) = advance(committed)?;
    let (_, next_offset, changes) = advance(last)?;
    let later = changes.iter().map(|change| Members::clone(&change.after));
    let configurations: Vec<Members> = [members].into_iter().chain(later).collect();
    let (term, stamp) = (progress.applied_term, progress.ledger.stamp);
    let kept = KeptGroup {
        // A removal of this replica counts only if it is committed.
        standing: configurations.iter().rev().find_map(|members| members.standing(replica)),
        alone: configurations.iter().all(|members| members.is_only_member(replica)),
        term,
        last,
        committed,
        stamp,
        next_offset,
        safe_offset,
        lost_below: history.map(|history| history.from),
    };
    let (term, incomplete_below) = (term.max(hard_state.term), history.map(|_| first));
    let ends_with_new_voter = last >= first && is_new_voter(journal, group, last);
    let end =
        LogEnd { spec, last, term, next_offset, stamp, has_mark, incomplete_below, ends_with_new_voter };
    Ok((GroupReport { group, replica, outcome: RecoveryOutcome::Kept(kept), configurations }, end))
}

/// Whether an entry is the change of members of a recovery. One that cannot be read is covered by the flushed state, so it is none.
fn is_new_voter(journal: &Journal, group: GroupId, index: Index) -> bool {
    let items = journal.entries(group, (index, index.next()), READ_BYTES).unwrap_or_default();
    let Some(LogItem::Raft(entry)) = items.first() else { return false };
    matches!(ChangeStep::decode(entry.bytes.clone()), Some(ChangeStep::Recover { .. }))
}

/// Raft's number of this type of entry.
const CONF_CHANGE_V2: u8 = 2;
