//! Makes a log fit its state again after its last writes were lost.
//!
//! The state keeps what it has derived from the lost entries, such as sessions and retained messages. Items without records take
//! their place, so the earlier entries stay readable.

use crate::error::LogError;
use crate::id::{GroupId, Index};
use crate::key::applied::Applied;
use crate::key::entry::RaftEntry;
use crate::key::hard_state::HardState;
use crate::store::{Batch, Range, Space, Store};
use crate::{key, load};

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
    let (Some(origin), Some(Ok(mut hard_state))) = (origin, hard_state.as_deref().map(HardState::decode))
    else {
        return Ok(());
    };
    let end = Index::new(u64::MAX);
    let (from, to) = (key::entry::key(group, origin.index), key::entry::key(group, end));
    let last = store.last(Range { space: Space::Entry, from: &from, to: &to })?;
    let mut last = last.and_then(|(key, _)| key::number_of(&key)).map_or(origin.index, Index::new);
    batch.delete_range(Space::Meta, &key::mark::key(group, last.next()), &key::mark::key(group, end));
    if let Some(Ok(flushed)) =
        store.get(Space::State, &key::applied::key(group))?.as_deref().map(Applied::decode)
    {
        while last < flushed.index {
            last = last.next();
            let item = RaftEntry::unreadable(group, flushed.term, last);
            batch.put(Space::Entry, &key::entry::key(group, last), item.encode());
        }
    }
    hard_state.commit = hard_state.commit.min(last);
    batch.put(Space::Meta, &key::hard_state::key(group), hard_state.encode());
    Ok(())
}
