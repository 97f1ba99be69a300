//! Answers a replica that needs a single entry, also from a log that is damaged elsewhere.
//!
//! Replicas that are damaged in different places would wait for each other if only those gave entries that take part.

use crate::bulk::BulkBody;
use crate::error::LogError;
use crate::id::{GroupId, Index, Term};
use crate::key::{self, hard_state::HardState};
use crate::load;
use crate::store::{Space, Store};
use crate::stored_entries;

/// Reads an entry from disk. If it is damaged or missing here too, the answer says so. `None` if it may not be committed,
/// and the peer does not want it then.
pub(super) fn read_entry(
    store: &dyn Store,
    (group, index): (GroupId, Index),
    wants_uncommitted: bool,
) -> Result<Option<BulkBody>, LogError> {
    let hard_state = store.get(Space::Meta, &key::hard_state::key(group))?;
    let commit = hard_state.and_then(|value| HardState::decode(&value).ok()).map(|state| state.commit);
    let Some(Ok(item)) = stored_entries::item(store, group, index)? else {
        return Ok(Some(BulkBody::EntryUnreadable { index }));
    };
    let before = load::term_on_disk(store, group, index.before())?;
    // Without the term before it, the peer cannot tell whether its own log fits, so it must be as careful as with an entry that may
    // not be committed.
    let is_committed = before.is_some() && commit.is_some_and(|commit| index <= commit);
    if !is_committed && !wants_uncommitted {
        return Ok(None);
    }
    let (before, values) = (before.unwrap_or_default(), vec![item.to_disk()]);
    Ok(Some(BulkBody::History { asked: index, first: index, before, values, is_committed }))
}

/// The term that a damaged entry must have had; `None` if it can be one of several. Terms never fall within a log, and two logs
/// have the same entry if index and term are the same (Raft, Log Matching).
pub(super) fn only_term(
    store: &dyn Store,
    (group, index): (GroupId, Index),
) -> Result<Option<Term>, LogError> {
    let Some(low) = load::term_on_disk(store, group, index.before())? else { return Ok(None) };
    let mut high = None;
    stored_entries::scan(store, group, (index.next(), Index::new(u64::MAX)), &mut |index, value| {
        high = stored_entries::verify(group, index, value).ok().map(|item| item.term());
        high.is_none()
    })?;
    if high.is_none() {
        // No entry has a later term than its replica has seen.
        let hard_state = store.get(Space::Meta, &key::hard_state::key(group))?;
        high = hard_state.and_then(|value| HardState::decode(&value).ok()).map(|state| state.term);
    }
    Ok(Some(low).filter(|low| high == Some(*low)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::id::ReplicaId;
    use crate::key::entry::RaftEntry;
    use crate::key::origin::Origin;
    use crate::log_item::LogItem;
    use crate::store::{Batch, MemoryStore};

    const GROUP: GroupId = GroupId::new(1);

    /// A log from entry 6 on with these terms, of which 0 stands for a damaged entry, and the present term.
    fn store(terms: &[u64], present: u64) -> MemoryStore {
        let (store, mut batch) = (MemoryStore::new(), Batch::default());
        let (index, term, replica) = (Index::new(5), Term::new(1), ReplicaId::new(1));
        let origin = Origin { history: true, replica, index, term, voters: Vec::new(), joining: false };
        let state = HardState { term: Term::new(present), vote: None, commit: Index::new(7) };
        batch.put(Space::Meta, &key::origin::key(GROUP), origin.encode());
        batch.put(Space::Meta, &key::hard_state::key(GROUP), state.encode());
        for (index, term) in (6..).map(Index::new).zip(terms) {
            let (term, bytes) = (Term::new(*term), Bytes::new());
            let item = LogItem::Raft(Arc::new(RaftEntry { kind: 0, group: GROUP, term, index, bytes }));
            let value = if term.get() == 0 { Bytes::from_static(b"rot") } else { item.to_disk() };
            batch.put(Space::Entry, &key::entry::key(GROUP, index), value);
        }
        store.write_log(&batch, true).expect("the memory does not fail");
        store
    }

    #[test]
    fn a_damaged_entry_has_one_possible_term_only_between_equal_ones() {
        for (terms, present, expected) in [
            (&[2, 0, 2][..], 9, Some(2)),
            (&[2, 0, 0, 2], 9, Some(2)),
            (&[2, 0, 3], 9, None),
            (&[2, 0], 2, Some(2)),
            (&[2, 0], 3, None),
            (&[0, 0, 2], 2, None),
        ] {
            let term = only_term(&store(terms, present), (GROUP, Index::new(7)));
            assert_eq!(term.expect("the memory does not fail"), expected.map(Term::new), "{terms:?}");
        }
    }

    #[test]
    fn an_intact_entry_is_given_with_what_is_known_of_it() {
        let store = store(&[2, 2, 2, 0, 2], 2);
        let read = |index, wants| {
            let found = read_entry(&store, (GROUP, Index::new(index)), wants);
            match found.expect("the memory does not fail") {
                Some(BulkBody::History { before, is_committed, .. }) => Some((before.get(), is_committed)),
                _ => None,
            }
        };
        assert_eq!(
            (read(6, false), read(7, false), read(8, false)),
            (Some((1, true)), Some((2, true)), None)
        );
        assert_eq!((read(8, true), read(9, true), read(11, true)), (Some((2, false)), None, None));
        assert_eq!(read(10, true), Some((0, false)), "the entry before it is damaged");
    }
}
