//! Makes a log fit its state again after its last writes were lost.
//!
//! The state keeps what it has derived from the lost entries, such as sessions and retained messages. Items without records take
//! their place, so the earlier entries stay readable.

use crate::error::LogError;
use crate::first_mark::put_first_mark;
use crate::id::{GroupId, Index};
use crate::key::applied::Applied;
use crate::key::entry::RaftEntry;
use crate::key::hard_state::HardState;
use crate::key::origin::Origin;
use crate::store::{Batch, Range, Space, Store};
use crate::{key, load, stored_entries};

const END: Index = Index::new(u64::MAX);

/// Extends each log up to its flushed state, and removes the references to later entries.
pub(crate) fn replace_lost_entries(store: &dyn Store) -> Result<(), LogError> {
    let mut batch = Batch::default();
    for spec in load::list_groups(store)? {
        replace_in_group(store, spec.id, &mut batch)?;
    }
    Ok(store.write_log(&batch, true)?)
}

fn replace_in_group(store: &dyn Store, group: GroupId, batch: &mut Batch) -> Result<(), LogError> {
    let origin = load::read_origin(store, group)?.filter(|origin| !origin.joining);
    let hard_state = store.get(Space::Meta, &key::hard_state::key(group))?;
    // Without these the group cannot continue, which the report of the recovery says.
    let (Some(mut origin), Some(Ok(mut hard_state))) = (origin, hard_state.as_deref().map(HardState::decode))
    else {
        return Ok(());
    };
    let (from, to) = (key::entry::key(group, origin.index), key::entry::key(group, END));
    let last = store.last(Range { space: Space::Entry, from: &from, to: &to })?;
    let mut last = last.and_then(|(key, _)| key::number_of(&key)).map_or(origin.index, Index::new);
    let flushed =
        store.get(Space::State, &key::applied::key(group))?.and_then(|row| Applied::decode(&row).ok());
    if let Some(flushed) = &flushed {
        follow_deleted_front(store, group, &mut origin, flushed, batch)?;
        last = last_fitting(
            store,
            group,
            (hard_state.commit.max(origin.index), last.max(origin.index)),
            flushed,
        )?;
    }
    batch.delete_range(Space::Entry, &key::entry::key(group, last.next()), &to);
    batch.delete_range(Space::Meta, &key::mark::key(group, last.next()), &key::mark::key(group, END));
    while let Some(flushed) = flushed.as_ref().filter(|flushed| last < flushed.index) {
        last = last.next();
        batch.put(
            Space::Entry,
            &key::entry::key(group, last),
            RaftEntry::unreadable(group, flushed.term, last).encode(),
        );
    }
    hard_state.commit = hard_state.commit.clamp(origin.index, last);
    batch.put(Space::Meta, &key::hard_state::key(group), hard_state.encode());
    Ok(())
}

/// Entries and their records are flushed apart, so a change of the log's front may have reached the entries alone.
fn follow_deleted_front(
    store: &dyn Store,
    group: GroupId,
    origin: &mut Origin,
    flushed: &Applied,
    batch: &mut Batch,
) -> Result<(), LogError> {
    let mut before_first = flushed.index;
    stored_entries::scan(store, group, (origin.index.next(), END), &mut |index, _| {
        before_first = before_first.min(index.before());
        false
    })?;
    put_first_mark(store, group, before_first.max(origin.index), batch)?;
    if before_first > origin.index {
        origin.index = before_first;
        if before_first == flushed.index {
            origin.term = flushed.term;
        }
        batch.delete_range(
            Space::Meta,
            &key::mark::key(group, Index::new(0)),
            &key::mark::key(group, before_first.next()),
        );
        batch.put(Space::Meta, &key::origin::key(group), origin.encode());
    }
    Ok(())
}

/// The last entry that is known to fit the state. A lost write may have replaced the entries after `commit` by another leader's.
fn last_fitting(
    store: &dyn Store,
    group: GroupId,
    (commit, last): (Index, Index),
    flushed: &Applied,
) -> Result<Index, LogError> {
    let has_term_of_state = load::term_on_disk(store, group, last.min(flushed.index))? == Some(flushed.term);
    Ok(if has_term_of_state || flushed.index <= commit { last } else { commit.min(last) })
}
