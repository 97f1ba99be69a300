//! Entries of a log, as the store has them.
//!
//! Damage that the store itself finds concerns only single entries here. The others can be read, and a peer can replace
//! the damaged ones.

use bytes::Bytes;

use crate::id::{GroupId, Index};
use crate::key;
use crate::log_item::LogItem;
use crate::store::{Range, Space, Store, StoreError};

/// Indices in a row that may be damaged or missing before a scan fails: those of several blocks of a table. If the block with the
/// end of a log is damaged, all higher indices look damaged too.
const UNREADABLE_MAX: u32 = 4_096;

/// Value of an entry on disk, or the description of its damage.
pub(crate) type StoredValue = Result<Bytes, String>;

/// Returns the value at an index, without verifying it; `None` if it is missing.
pub(crate) fn value(
    store: &dyn Store,
    group: GroupId,
    index: Index,
) -> Result<Option<StoredValue>, StoreError> {
    match store.get(Space::Entry, &key::entry::key(group, index)) {
        Ok(value) => Ok(value.map(Ok)),
        Err(StoreError::Damaged { detail, .. }) => Ok(Some(Err(detail))),
        Err(error) => Err(error),
    }
}

/// Reads the item at an index, and verifies it; `None` if it is missing.
pub(crate) fn item(
    store: &dyn Store,
    group: GroupId,
    index: Index,
) -> Result<Option<Result<LogItem, String>>, StoreError> {
    let value = value(store, group, index)?;
    Ok(value.map(|value| verify(group, index, value)))
}

/// Verifies the value of an entry.
pub(crate) fn verify(group: GroupId, index: Index, value: StoredValue) -> Result<LogItem, String> {
    LogItem::from_disk(group, index, value?).map_err(|error| error.to_string())
}

/// Passes the values of `low..high` to `visit` in order, until it returns false. Missing ones are left out.
pub(crate) fn scan(
    store: &dyn Store,
    group: GroupId,
    (low, high): (Index, Index),
    visit: &mut dyn FnMut(Index, StoredValue) -> bool,
) -> Result<(), StoreError> {
    let to = key::entry::key(group, high);
    let (mut next, mut unreadable) = (low, 0);
    while next < high {
        let (from, mut goes_on) = (key::entry::key(group, next), true);
        let scanned = store.scan(Range { space: Space::Entry, from: &from, to: &to }, &mut |key, value| {
            if let Some(index) = key::entry::index_of(key) {
                (next, unreadable) = (index.next(), 0);
                goes_on = visit(index, Ok(Bytes::copy_from_slice(value)));
            }
            goes_on
        });
        let Err(failure @ StoreError::Damaged { .. }) = scanned else { return scanned };
        // The store cannot step over the damage, but it can still look up single entries.
        let value = value(store, group, next)?;
        unreadable = if matches!(value, Some(Ok(_))) { 0 } else { unreadable + 1 };
        if unreadable > UNREADABLE_MAX {
            return Err(failure);
        }
        if value.is_some_and(|value| !visit(next, value)) {
            return Ok(());
        }
        next = next.next();
    }
    Ok(())
}
