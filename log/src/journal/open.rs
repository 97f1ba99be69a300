//! Loads one group's log from disk.

use std::collections::BTreeSet;

use super::{JournalError, Marks};
use crate::id::{GroupId, Index, Term};
use crate::key;
use crate::store::{Range, Space, Store};
use crate::stored_entries;
use crate::tail::Tail;

/// Reads the marks, then all entries from the last mark on that is not above `commit`, and verifies them.
/// Entries that another leader may still replace, and the one before them, have to be in memory.
pub(super) fn load_tail(
    store: &dyn Store,
    group: GroupId,
    (origin, commit): ((Index, Term), Index),
) -> Result<Tail, JournalError> {
    let marks = marks(store, group, (origin.0.next(), Index::new(u64::MAX)))?;
    let from = marks.iter().rfind(|mark| mark.index <= commit).map_or(origin.0.next(), |mark| mark.index);
    let mut tail = Tail::new(origin);
    tail.load_marks(marks, from);
    let (mut expected, mut fault, mut damaged) = (from, None, BTreeSet::new());
    let mut detail = String::new();
    stored_entries::scan(store, group, (from, Index::new(u64::MAX)), &mut |index, value| {
        while expected < index {
            detail = "the entry is missing".into();
            damaged.insert(expected);
            expected = expected.next();
        }
        match stored_entries::verify(group, expected, value) {
            Ok(item) if damaged.is_empty() => {
                if tail.push(item, None).is_some() {
                    fault = Some(JournalError::Damaged(expected, "the mark of the entry is missing".into()));
                }
            }
            Ok(_) => {}
            Err(error) => {
                if damaged.is_empty() {
                    detail = error;
                }
                damaged.insert(expected);
            }
        }
        expected = expected.next();
        fault.is_none()
    })?;
    match fault {
        Some(fault) => Err(fault),
        None if tail.marks.back().is_some_and(|mark| mark.index >= expected) => {
            Err(JournalError::Damaged(expected, "the entry is missing".into()))
        }
        None if !damaged.is_empty() => Err(JournalError::DamagedEntries(damaged, detail)),
        None => Ok(tail),
    }
}

/// Reads the marks at the indices `low..high`.
pub(crate) fn marks(
    store: &dyn Store,
    group: GroupId,
    (low, high): (Index, Index),
) -> Result<Marks, JournalError> {
    let (from, to) = (key::mark::key(group, low), key::mark::key(group, high));
    let (mut found, mut fault) = (Marks::new(), None);
    store.scan(Range { space: Space::Meta, from: &from, to: &to }, &mut |key, value| {
        match key::mark::Mark::decode(key, value) {
            Ok(mark) => found.push_back(mark),
            Err(error) => fault = Some(JournalError::Damaged(low, error.to_string())),
        }
        fault.is_none()
    })?;
    fault.map_or(Ok(found), Err)
}
