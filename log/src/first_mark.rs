//! The mark at the first entry of a log on disk, which has to follow when the front of the log is deleted.

use std::sync::Arc;

use crate::entry::Entry;
use crate::error::LogError;
use crate::id::{GroupId, Index};
use crate::key::mark::Mark;
use crate::log_item::LogItem;
use crate::store::{Batch, Space, Store};
use crate::{journal, key, stored_entries};

/// Adds a mark for the first entry after `end`, where the log will begin, because a log needs a mark at its
/// first entry. Returns the mark; `None` if the entry is damaged or missing.
pub(crate) fn put_first_mark(
    store: &dyn Store,
    group: GroupId,
    end: Index,
    batch: &mut Batch,
) -> Result<Option<Mark>, LogError> {
    let Some(entry) = first_entry(store, group, end)? else { return Ok(None) };
    // `before` only has to lie between the values of the marks around it.
    let marks = journal::marks(store, group, (Index::new(0), entry.index.next()));
    let marks = marks.map_err(|error| LogError::of(group, error))?;
    let before = marks.back().map_or(0, |mark| mark.before);
    let mark = Mark { index: entry.index, base: entry.base, stamp: entry.stamp, before };
    batch.put(Space::Meta, &key::mark::key(group, mark.index), mark.encode());
    Ok(Some(mark))
}

/// Writes the mark of a log's first entry if it has none. That entry was damaged when the log's front was deleted.
pub(crate) fn restore_first_mark(store: &dyn Store, group: GroupId, origin: Index) -> Result<(), LogError> {
    let Some(entry) = first_entry(store, group, origin)? else { return Ok(()) };
    let marks = journal::marks(store, group, (origin.next(), Index::new(u64::MAX)));
    let first = marks.map_err(|error| LogError::of(group, error))?.pop_front();
    if first.is_some_and(|mark| mark.index <= entry.index) {
        return Ok(());
    }
    let before = first.map_or(0, |mark| mark.before);
    let mark = Mark { index: entry.index, base: entry.base, stamp: entry.stamp, before };
    let mut batch = Batch::default();
    batch.put(Space::Meta, &key::mark::key(group, mark.index), mark.encode());
    Ok(store.write_log(&batch, true)?)
}

/// The first entry after `end` that is not one of Raft's. `None`: there is none, or it or one before it is damaged.
fn first_entry(store: &dyn Store, group: GroupId, end: Index) -> Result<Option<Arc<Entry>>, LogError> {
    let mut first = None;
    stored_entries::scan(store, group, (end.next(), Index::new(u64::MAX)), &mut |index, value| {
        first = stored_entries::verify(group, index, value).ok();
        matches!(first, Some(LogItem::Raft(_)))
    })?;
    Ok(if let Some(LogItem::Entry(entry)) = first { Some(entry) } else { None })
}
