//! Loads groups from disk and checks that their records fit together: at startup, and again after a peer has
//! sent missing data.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::error::LogError;
use crate::first_mark::{put_first_mark, restore_first_mark};
use crate::group::{Contacts, GroupSpec};
use crate::id::{GroupId, Index, NodeId, ReplicaId, Term};
use crate::journal::{Journal, JournalError};
use crate::key::chunk::Direction;
use crate::key::history::HistoryRecord;
use crate::key::install::InstallMarker;
use crate::key::{self, RecordError, applied::Applied, hard_state::HardState, origin::Origin};
use crate::ledger::Ledger;
use crate::members::Members;
use crate::progress::Progress;
use crate::replica::ReplicaStart;
use crate::store::{Batch, Range, Space, Store, StoreError};
use crate::stored_entries;

/// Refuses an unknown format, and writes the present one to an empty store.
pub(crate) fn check_format(store: &dyn Store) -> Result<(), LogError> {
    let mut missing = Vec::new();
    for space in [Space::Meta, Space::State] {
        match store.get(space, &key::format::KEY)?.as_deref() {
            None => missing.push(space),
            Some([key::format::KNOWN]) => {}
            Some(other) => {
                let found = other.first().copied().unwrap_or(0);
                let (path, known) = (PathBuf::from(space_name(space)), key::format::KNOWN);
                return Err(StoreError::Format { path, found, known }.into());
            }
        }
    }
    for space in missing {
        let mut batch = Batch::default();
        batch.put(space, &key::format::KEY, vec![key::format::KNOWN]);
        if space.in_log() {
            store.write_log(&batch, true)?;
        } else {
            store.write_state(&batch)?;
        }
    }
    Ok(())
}

/// Checks the specified groups against the disk, and creates those that are new in one synced batch.
pub(crate) fn create_groups(store: &dyn Store, specs: &[GroupSpec]) -> Result<(), LogError> {
    let mut seen = BTreeSet::new();
    let mut batch = Batch::default();
    for spec in specs {
        let refuse = |reason| LogError::Spec { group: spec.id, reason };
        if !seen.insert(spec.id) {
            return Err(refuse("the group is specified twice"));
        }
        match read_origin(store, spec.id)? {
            Some(origin) if origin.history == spec.history && origin.replica == spec.replica => {}
            Some(_) => return Err(refuse("the disk has another replica, or another kind of log")),
            None => {
                check_new_group(spec).map_err(refuse)?;
                put_new_group(spec, &mut batch);
            }
        }
    }
    if !batch.is_empty() {
        store.write_log(&batch, true)?;
    }
    Ok(())
}

/// Reads the record of a group's replica.
pub(crate) fn read_origin(store: &dyn Store, group: GroupId) -> Result<Option<Origin>, LogError> {
    let value = store.get(Space::Meta, &key::origin::key(group))?;
    value.map(|value| Origin::decode(&value).map_err(|error| damaged(group, error))).transpose()
}

pub(crate) fn check_new_group(spec: &GroupSpec) -> Result<(), &'static str> {
    let ids: BTreeSet<_> = spec.voters.iter().map(|(replica, _)| *replica).collect();
    match () {
        () if ids.contains(&ReplicaId::new(0)) => Err("0 is not a replica"),
        () if !ids.contains(&spec.replica) => Err("this replica is not among the voters"),
        () if ids.len() != spec.voters.len() => Err("a voter is specified twice"),
        () => Ok(()),
    }
}

/// Adds the records of a new group. Its log begins after a fixed position, the same on all founding replicas.
pub(crate) fn put_new_group(spec: &GroupSpec, batch: &mut Batch) {
    let origin = Origin::new(spec, (FIRST_ORIGIN, FIRST_TERM));
    let hard_state = HardState { term: FIRST_TERM, vote: None, commit: FIRST_ORIGIN };
    batch.put(Space::Meta, &key::origin::key(spec.id), origin.encode());
    batch.put(Space::Meta, &key::hard_state::key(spec.id), hard_state.encode());
}

/// Deletes the chunks of snapshots that were in transfer when the process ended. Their transfers cannot be
/// continued.
pub(crate) fn delete_chunks(store: &dyn Store) -> Result<(), StoreError> {
    let (from, to) = key::chunk::ALL;
    let mut batch = Batch::default();
    batch.delete_range(Space::State, &from, &to);
    store.write_state(&batch)
}

/// Lists the groups of a store, with the present voters if the members are known.
pub(crate) fn list_groups(store: &dyn Store) -> Result<Vec<GroupSpec>, LogError> {
    let (from, to) = key::origin::ALL;
    let (mut found, mut fault) = (Vec::new(), None);
    store.scan(Range { space: Space::Meta, from: &from, to: &to }, &mut |key, value| {
        match (key::group_of(key), Origin::decode(value)) {
            (Some(group), Ok(origin)) => found.push((group, origin)),
            (group, error) => fault = error.err().map(|error| damaged(group.unwrap_or_default(), error)),
        }
        fault.is_none()
    })?;
    fault.map_or(Ok(()), Err)?;
    let mut specs = Vec::with_capacity(found.len());
    for (id, Origin { history, replica, voters, joining, .. }) in found {
        let members = if joining { None } else { store.get(Space::State, &key::members::key(id))? };
        let members = members.map(|value| key::members::decode(&value)).transpose();
        let voters = match members.map_err(|error| damaged(id, error))? {
            Some(members) => members.voters().filter_map(|id| Some((id, members.node(id)?))).collect(),
            None => voters,
        };
        specs.push(GroupSpec { id, history, replica, voters });
    }
    Ok(specs)
}

/// Deletes the state of groups that were retired just before a power cut. The groups of `specs` are never
/// touched: a group with a state and without a log is damaged, and must not be taken for a new one.
pub(crate) fn delete_orphaned_states(store: &dyn Store, specs: &[GroupSpec]) -> Result<(), LogError> {
    let mut orphans = BTreeSet::new();
    for (from, to) in [key::applied::ALL, key::install::ALL, key::members::ALL] {
        store.scan(Range { space: Space::State, from: &from, to: &to }, &mut |key, _| {
            orphans.extend(key::group_of(key));
            true
        })?;
    }
    for group in orphans.into_iter().filter(|group| !specs.iter().any(|spec| spec.id == *group)) {
        if read_origin(store, group)?.is_none() {
            delete_state(store, group)?;
        }
    }
    Ok(())
}

/// Deletes everything in the state half that belongs to a group.
pub(crate) fn delete_state(store: &dyn Store, group: GroupId) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    let (from, to) = key::derived::range(group);
    batch.delete_range(Space::State, &from, &to);
    for direction in [Direction::In, Direction::Out] {
        let (from, to) = key::chunk::range(direction, group);
        batch.delete_range(Space::State, &from, &to);
    }
    for key in [key::applied::key(group), key::install::key(group), key::members::key(group)] {
        batch.delete(Space::State, &key);
    }
    store.write_state(&batch)?;
    store.reclaim(Range { space: Space::State, from: &from, to: &to })
}

/// Deletes the log, the hard state and the record of a replica, and writes its tombstone, synced.
pub(crate) fn delete_log(store: &dyn Store, group: GroupId, replica: ReplicaId) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    batch.put(Space::Meta, &key::tombstone::key(group), key::tombstone::encode(replica));
    put_log_deletion(group, &mut batch);
    store.write_log(&batch, true)?;
    let [from, to] = [0, u64::MAX].map(|index| key::entry::key(group, Index::new(index)));
    store.reclaim(Range { space: Space::Entry, from: &from, to: &to })
}

/// Adds the deletion of the log, the hard state and the record of a replica.
pub(crate) fn put_log_deletion(group: GroupId, batch: &mut Batch) {
    let (low, high) = (Index::new(0), Index::new(u64::MAX));
    batch.delete_range(Space::Entry, &key::entry::key(group, low), &key::entry::key(group, high));
    batch.delete_range(Space::Meta, &key::mark::key(group, low), &key::mark::key(group, high));
    for key in [key::hard_state::key(group), key::origin::key(group), key::history::key(group)] {
        batch.delete(Space::Meta, &key);
    }
}

/// The last replica of a group that was retired on this disk.
pub(crate) fn read_tombstone(store: &dyn Store, group: GroupId) -> Result<Option<ReplicaId>, LogError> {
    let value = store.get(Space::Meta, &key::tombstone::key(group))?;
    value.map(|value| key::tombstone::decode(&value).map_err(|error| damaged(group, error))).transpose()
}

/// Creates the records of a replica that joins an existing group and needs its first snapshot.
pub(crate) fn create_joining(store: &dyn Store, spec: &GroupSpec) -> Result<(), LogError> {
    let refuse = |reason| LogError::Spec { group: spec.id, reason };
    let is_me = |(replica, _): &(ReplicaId, NodeId)| *replica == spec.replica;
    if spec.replica.get() == 0 || spec.voters.is_empty() || spec.voters.iter().any(is_me) {
        return Err(refuse("a replica that joins needs an id of its own and voters to ask"));
    }
    if read_origin(store, spec.id)?.is_some() {
        return Err(refuse("the disk has a replica of the group"));
    }
    if read_tombstone(store, spec.id)? >= Some(spec.replica) {
        return Err(refuse("this replica or a later one was retired on this disk"));
    }
    delete_state(store, spec.id)?;
    let mut batch = Batch::default();
    put_joining(spec, &mut batch);
    Ok(store.write_log(&batch, true)?)
}

/// Adds the records of a replica that needs its first snapshot.
pub(crate) fn put_joining(spec: &GroupSpec, batch: &mut Batch) {
    let GroupSpec { history, replica, ref voters, .. } = *spec;
    let (index, term, voters) = (Index::default(), Term::default(), voters.clone());
    let origin = Origin { history, replica, index, term, voters, joining: true };
    let hard_state = HardState { term: FIRST_TERM, vote: None, commit: index };
    batch.put(Space::Meta, &key::origin::key(spec.id), origin.encode());
    batch.put(Space::Meta, &key::hard_state::key(spec.id), hard_state.encode());
}

/// Result of loading a group.
pub(crate) enum LoadedGroup {
    /// All data is there.
    Ready(Box<ReplicaStart>),
    /// These entries are damaged, and a peer may have them.
    NeedsEntries(BTreeSet<Index>, Contacts),
    /// The state is missing, and a peer may have a snapshot of this index or a later one.
    NeedsSnapshot(Index, Contacts),
}

/// Loads one group. Synced data that is missing or damaged is an error, unless a peer may have it.
pub(crate) fn load_group(journal: &Journal, spec: &GroupSpec) -> Result<LoadedGroup, LogError> {
    let id = spec.id;
    let records = read_records(journal, spec)?;
    let Records { origin, mut hard_state, flushed, marker, members, .. } = records;
    let alone = !origin.joining && members.is_only_member(spec.replica);
    let contacts = || members.all().map(|(replica, node, _)| (replica, node)).collect();
    if origin.joining {
        return Ok(LoadedGroup::NeedsSnapshot(origin.index, origin.voters.into_iter().collect()));
    }
    if marker.is_some_and(|marker| !marker.complete) || (flushed.index < origin.index && !alone) {
        return Ok(LoadedGroup::NeedsSnapshot(origin.index, contacts()));
    }
    let wrong = |index, detail: &str| LogError::Damaged { group: id, index, detail: detail.into() };
    let open = || {
        restore_first_mark(&**journal.store(), id, origin.index)?;
        let start = (origin.index, origin.term);
        Ok::<_, LogError>(journal.open(id, start, hard_state.commit.max(flushed.index), spec.history))
    };
    match open()? {
        // No replica can read these entries, and the state covers them.
        Err(JournalError::DamagedEntries(indices, _)) if alone && indices.last() <= Some(&flushed.index) => {
            for index in indices {
                give_up_entry(journal, spec, index)?;
            }
            open()?.map_err(|error| LogError::of(id, error))?;
        }
        Err(JournalError::DamagedEntries(indices, _)) if !alone => {
            return Ok(LoadedGroup::NeedsEntries(indices, contacts()));
        }
        other => other.map_err(|error| LogError::of(id, error))?,
    }
    let last = journal.tail(id).last();
    if hard_state.commit > last {
        return Err(wrong(hard_state.commit, "the entry is committed and missing"));
    }
    if flushed.index < origin.index {
        return Err(wrong(flushed.index, "the log was cut above the state that replaces it"));
    }
    let term = if flushed.index > last { None } else { Some(journal.term(id, flushed.index)) };
    match term {
        Some(Ok(term)) if term == flushed.term => {}
        Some(Err(JournalError::Damaged(index, _))) if !alone => {
            journal.close(id);
            return Ok(LoadedGroup::NeedsEntries([index].into(), contacts()));
        }
        Some(Err(error)) => return Err(LogError::of(id, error)),
        _ => return Err(wrong(flushed.index, "the state was derived from an entry that is missing")),
    }
    // State is derived only from committed entries, and this entry is in the log. So it is committed, even if
    // the commit index on disk is lower.
    let stale_commit = flushed.index > hard_state.commit;
    hard_state.commit = hard_state.commit.max(flushed.index);
    let progress = Progress::new(flushed, members);
    journal.set_applied(id, progress.applied, &progress.ledger);
    if let Some(history) = records.history {
        journal.set_missing_below(id, history.from);
    }
    let (spec, history) = (GroupSpec { voters: origin.voters, ..spec.clone() }, records.history);
    Ok(LoadedGroup::Ready(Box::new(ReplicaStart { spec, hard_state, progress, stale_commit, history })))
}

/// Gives up an entry that no replica can read, in a group that has not started. Returns whether it did: the flushed state must
/// cover the entry, and its term must be known.
pub(crate) fn give_up_entry(journal: &Journal, spec: &GroupSpec, index: Index) -> Result<bool, LogError> {
    let flushed = read_records(journal, spec)?.flushed;
    let term = match index.cmp(&flushed.index) {
        Ordering::Less => term_on_disk(&**journal.store(), spec.id, index.before())?,
        Ordering::Equal => Some(flushed.term),
        Ordering::Greater => None,
    };
    let Some(term) = term else { return Ok(false) };
    journal.give_up((spec.id, index), term)?;
    Ok(true)
}

/// The records of one group.
struct Records {
    origin: Origin,
    hard_state: HardState,
    flushed: Applied,
    history: Option<HistoryRecord>,
    marker: Option<InstallMarker>,
    members: Members,
}

/// Reads a group's records. If a snapshot has replaced the state, and the log does not fit it, restarts the
/// log.
fn read_records(journal: &Journal, spec: &GroupSpec) -> Result<Records, LogError> {
    let (id, store) = (spec.id, &**journal.store());
    let wrong = |detail: &str| LogError::Damaged { group: id, index: Index::new(0), detail: detail.into() };
    let read = |key: &[u8], space| store.get(space, key);
    let bad = |error| damaged(id, error);
    let origin = read_origin(store, id)?.ok_or(wrong("the record of the replica is missing"))?;
    let hard_state =
        read(&key::hard_state::key(id), Space::Meta)?.ok_or(wrong("the hard state is missing"))?;
    let hard_state = HardState::decode(&hard_state).map_err(bad)?;
    let flushed = match read(&key::applied::key(id), Space::State)? {
        Some(value) => Applied::decode(&value).map_err(bad)?,
        None => Applied { index: FIRST_ORIGIN, term: FIRST_TERM, ledger: Ledger::default() },
    };
    let history = read(&key::history::key(id), Space::Meta)?.map(|value| HistoryRecord::decode(&value));
    let marker = read(&key::install::key(id), Space::State)?.map(|value| InstallMarker::decode(&value));
    let members = match read(&key::members::key(id), Space::State)? {
        Some(value) => key::members::decode(&value).map_err(bad)?,
        None => Members::founding(&origin.voters),
    };
    let mut records = Records {
        members,
        origin,
        hard_state,
        flushed,
        history: history.transpose().map_err(bad)?,
        marker: marker.transpose().map_err(bad)?,
    };
    if records.origin.joining && records.marker.is_some_and(|marker| marker.replica != spec.replica) {
        // The marker belongs to an earlier replica on this disk.
        records.marker = None;
    }
    if let Some(marker) = records.marker.filter(|marker| marker.complete) {
        let fit = compare_log(store, id, &records)?;
        let replaces_log = marker.replaces_log && records.flushed.index > records.origin.index;
        if fit != LogFit::Same || replaces_log {
            restart_log(store, spec, &mut records, fit != LogFit::Other)?;
        }
        let mut batch = Batch::default();
        batch.delete(Space::State, &key::install::key(id));
        store.write_state(&batch)?;
    }
    Ok(records)
}

/// Entry of the log at the end of the state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogFit {
    /// The entry of the state. The whole log fits and stays.
    Same,
    /// A damaged entry. The entries after it stay; those before it may be wrong.
    Damaged,
    /// Another entry, or none. No entry of the log can be used.
    Other,
}

fn compare_log(store: &dyn Store, group: GroupId, records: &Records) -> Result<LogFit, LogError> {
    let Records { origin, flushed, .. } = records;
    if flushed.index <= origin.index {
        return Ok(LogFit::Same);
    }
    let (from, to) = (key::entry::key(group, flushed.index), key::entry::key(group, Index::new(u64::MAX)));
    if store.last(Range { space: Space::Entry, from: &from, to: &to })?.is_none() {
        return Ok(LogFit::Other);
    }
    Ok(match term_on_disk(store, group, flushed.index)? {
        None => LogFit::Damaged,
        Some(term) if term == flushed.term => LogFit::Same,
        Some(_) => LogFit::Other,
    })
}

/// Term of an entry of a closed group, or of the entry before its log; `None` if the entry is damaged or
/// missing.
pub(crate) fn term_on_disk(
    store: &dyn Store,
    group: GroupId,
    index: Index,
) -> Result<Option<Term>, LogError> {
    if let Some(value) = store.get(Space::Meta, &key::origin::key(group))? {
        let origin = Origin::decode(&value).map_err(|error| damaged(group, error))?;
        if origin.index == index {
            return Ok(Some(origin.term));
        }
    }
    let item = stored_entries::item(store, group, index)?;
    Ok(item.and_then(Result::ok).map(|item| item.term()))
}

/// Restarts the log after the state, in one synced batch. The entries after the state stay if the log `fits`
/// it. No committed data is lost, because the state covers all entries before.
fn restart_log(
    store: &dyn Store,
    spec: &GroupSpec,
    records: &mut Records,
    fits: bool,
) -> Result<(), LogError> {
    let (id, end) = (spec.id, (records.flushed.index, records.flushed.term));
    let (low, high) = (Index::new(0), if fits { end.0.next() } else { Index::new(u64::MAX) });
    let mut batch = Batch::default();
    if fits {
        put_first_mark(store, id, end.0, &mut batch)?;
    }
    batch.delete_range(Space::Entry, &key::entry::key(id, low), &key::entry::key(id, high));
    batch.delete_range(Space::Meta, &key::mark::key(id, low), &key::mark::key(id, high));
    (records.origin.index, records.origin.term, records.origin.joining) = (end.0, end.1, false);
    // A snapshot may come before any message of its term. No entry has a later term than its replica (Raft, figure 2).
    if records.hard_state.term < end.1 {
        (records.hard_state.term, records.hard_state.vote) = (end.1, None);
    }
    records.hard_state.commit = if fits { records.hard_state.commit.max(end.0) } else { end.0 };
    records.history =
        spec.history.then_some(HistoryRecord { end, from: records.flushed.ledger.next, copied: None });
    batch.put(Space::Meta, &key::origin::key(id), records.origin.encode());
    batch.put(Space::Meta, &key::hard_state::key(id), records.hard_state.encode());
    match &records.history {
        Some(history) => batch.put(Space::Meta, &key::history::key(id), history.encode()),
        None => batch.delete(Space::Meta, &key::history::key(id)),
    }
    store.write_log(&batch, true)?;
    Ok(())
}

fn damaged(group: GroupId, error: RecordError) -> LogError {
    LogError::Damaged { group, index: Index::new(0), detail: error.to_string() }
}

fn space_name(space: Space) -> &'static str {
    if space.in_log() { "log" } else { "state" }
}

/// Position before the log of a new group. Not 0, because Raft treats a snapshot at 0 as none, and so that a
/// founding replica differs from a blank one.
pub(crate) const FIRST_ORIGIN: Index = Index::new(5);
pub(crate) const FIRST_TERM: Term = Term::new(1);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::MemoryStore;

    #[test]
    fn a_snapshot_raises_the_term_of_its_replica_and_keeps_a_vote_of_its_own_term() {
        let (id, replica, index, term) = (GroupId::new(1), ReplicaId::new(4), Index::new(88), Term::new(8));
        let spec =
            GroupSpec { id, history: false, replica, voters: vec![(ReplicaId::new(1), NodeId::new(1))] };
        let vote = Some(ReplicaId::new(1));
        for (before, after) in [(7, (8, None)), (8, (8, vote)), (9, (9, vote))] {
            let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
            let (mut log, mut state) = (Batch::default(), Batch::default());
            put_joining(&spec, &mut log);
            let hard_state = HardState { term: Term::new(before), vote, commit: Index::default() };
            log.put(Space::Meta, &key::hard_state::key(id), hard_state.encode());
            let marker = InstallMarker { complete: true, replaces_log: false, index, term, replica };
            state.put(Space::State, &key::install::key(id), marker.encode());
            state.put(
                Space::State,
                &key::applied::key(id),
                key::applied::encode(index, term, &Ledger::default()),
            );
            store
                .write_log(&log, true)
                .and_then(|()| store.write_state(&state))
                .expect("the memory does not fail");
            let journal = Journal::new(store, u64::MAX, u64::MAX);
            // The second reading shows what is on the disk.
            for _ in 0..2 {
                let loaded = read_records(&journal, &spec).expect("the records fit").hard_state;
                assert_eq!((loaded.term.get(), loaded.vote), after);
            }
        }
    }
}
