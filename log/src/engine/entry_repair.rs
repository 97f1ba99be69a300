//! Replaces damaged entries of running replicas by those of peers.
//!
//! An entry that no replica can read is given up, so that readers and new replicas get the entries after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::peer_rotation::PeerRotation;
use super::transfer_queue::PeerFrame;
use crate::error::LogError;
use crate::first_mark::put_first_mark;
use crate::group::Contacts;
use crate::id::{GroupId, Index, ReplicaId, Term};
use crate::journal::Journal;
use crate::key;
use crate::key::origin::Origin;
use crate::log_item::LogItem;
use crate::replica::Replica;
use crate::store::{Batch, Space, StoreError};
use crate::write_queue::WriteQueue;

/// Limit of damaged entries that are requested at a time. The others are found again by the next read.
const REPAIRS_MAX: usize = 64;

/// Damaged entries of running replicas, each with its repair.
pub(super) struct EntryRepairs {
    journal: Arc<Journal>,
    entries: BTreeMap<(GroupId, Index), EntryRepair>,
}

/// Repair of one damaged entry.
#[derive(Default)]
struct EntryRepair {
    rotation: PeerRotation,
    /// Peers that cannot read the entry either.
    unreadable_at: BTreeSet<ReplicaId>,
}

impl EntryRepairs {
    /// Creates a list without damaged entries.
    pub(super) fn new(journal: Arc<Journal>) -> Self {
        Self { journal, entries: BTreeMap::new() }
    }

    /// Adds the damaged entries that reads have found, if `is_applied` says that they are the same on every replica.
    /// Drops those that the log does not hold any more.
    pub(super) fn collect(&mut self, is_applied: impl Fn(GroupId, Index) -> bool) {
        for (group, index) in self.journal.take_damaged() {
            if is_applied(group, index) && self.entries.len() < REPAIRS_MAX {
                self.entries.entry((group, index)).or_default();
            }
        }
        let journal = &self.journal;
        self.entries.retain(|(group, index), _| *index > journal.tail(*group).origin.0);
    }

    /// Whether an entry is damaged and was requested.
    pub(super) fn is_requested(&self, group: GroupId, index: Index) -> bool {
        self.entries.contains_key(&(group, index))
    }

    /// Advances the time by one tick, and appends the requests that are due to `out`.
    pub(super) fn tick(&mut self, contacts_of: impl Fn(GroupId) -> Contacts, out: &mut Vec<PeerFrame>) {
        for ((group, index), EntryRepair { rotation, .. }) in &mut self.entries {
            rotation.give_up_if_silent();
            if rotation.tick() {
                let to = rotation.peer(&contacts_of(*group));
                out.extend(to.map(|to| PeerFrame::entry_wanted(*group, to, *index, false)));
            }
        }
    }

    /// Replaces a damaged entry by the one of a peer, if its term fits between those of its neighbours. An unreadable
    /// one is accepted only if the flushed state covers the entry.
    pub(super) fn on_entry(
        &mut self,
        (group, flushed): (GroupId, Index),
        index: Index,
        value: &Bytes,
    ) -> Result<(), StoreError> {
        let Some(EntryRepair { rotation, .. }) = self.entries.get_mut(&(group, index)) else { return Ok(()) };
        let Ok(item) = LogItem::from_disk(group, index, value.clone()) else { return Ok(()) };
        if item.is_unreadable() && index > flushed {
            return Ok(());
        }
        let low = self.journal.term(group, index.before()).is_ok_and(|term| term > item.term());
        let high = self.journal.term(group, index.next()).is_ok_and(|term| term < item.term());
        if low || high {
            rotation.next_peer();
            return Ok(());
        }
        let mut batch = Batch::default();
        batch.put(Space::Entry, &key::entry::key(group, index), value.clone());
        self.journal.store().write_log(&batch, true)?;
        self.entries.remove(&(group, index));
        Ok(())
    }

    /// The damaged entries.
    pub(super) fn entries(&self) -> impl Iterator<Item = (GroupId, Index)> {
        self.entries.keys().copied()
    }

    /// Notes that a peer cannot read the entry either.
    pub(super) fn on_unreadable(&mut self, group: GroupId, index: Index, peer: ReplicaId) {
        if let Some(repair) = self.entries.get_mut(&(group, index))
            && repair.unreadable_at.insert(peer)
        {
            repair.rotation.next_peer();
        }
    }

    /// Gives up the entries that no replica can read. `replica_of` returns the flushed index and the peers of a running
    /// replica: the flushed state must cover an entry, so that no restart needs it.
    pub(super) fn give_up(
        &mut self,
        replica_of: impl Fn(GroupId) -> Option<(Index, Contacts)>,
    ) -> Result<(), StoreError> {
        let journal = &self.journal;
        let mut failure = Ok(());
        self.entries.retain(|(group, index), repair| {
            let (group, index) = (*group, *index);
            let Some((flushed, contacts)) = replica_of(group) else { return true };
            if index > flushed || !contacts.keys().all(|peer| repair.unreadable_at.contains(peer)) {
                return true;
            }
            // The damage may have been in the memory or on the way.
            if journal.scan(group, (index, index.next()), 1).is_ok() {
                return false;
            }
            // If the entry before it is damaged too, that one is first.
            let Ok(term) = journal.term(group, index.before()) else { return true };
            if let Err(error) = journal.give_up((group, index), term) {
                failure = Err(error);
            }
            false
        });
        failure
    }

    /// Cuts the log where a peer has cut its own, at `origin`, if that removes damaged entries. No replica
    /// needs them any more.
    pub(super) fn cut_with_peer(
        &self,
        replica: &Replica,
        origin: (Index, Term),
        writes: &mut WriteQueue,
    ) -> Result<(), LogError> {
        let (group, progress) = (replica.spec().id, &replica.progress);
        let mut damaged = self.entries.range((group, Index::new(0))..=(group, origin.0));
        let (held, whole) = {
            let tail = self.journal.tail(group);
            (tail.origin.0, tail.missing_below.is_none())
        };
        let covered = held < origin.0 && origin.0 <= progress.flushed && origin.0 < progress.applied;
        if damaged.next().is_none() || !whole || !covered {
            return Ok(());
        }
        // An earlier cut must not overwrite this one.
        writes.sync()?;
        let mut batch = Batch::default();
        let store = self.journal.store();
        let mark = put_first_mark(&**store, group, origin.0, &mut batch)?;
        let Some(mark) = mark else { return Ok(()) };
        self.journal.insert_mark(group, mark);
        self.journal.cut(group, origin, &mut batch);
        batch.put(Space::Meta, &key::origin::key(group), Origin::new(replica.spec(), origin).encode());
        Ok(store.write_log(&batch, true)?)
    }

    /// Forgets the damaged entries of a group.
    pub(super) fn remove_group(&mut self, group: GroupId) {
        self.entries.retain(|(other, _), _| *other != group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::effects::LostEntry;
    use crate::id::{NodeId, ReplicaId};
    use crate::key::entry::RaftEntry;
    use crate::store::{MemoryStore, Store};

    const GROUP: GroupId = GroupId::new(1);
    const DAMAGED: Index = Index::new(7);
    const FLUSHED: Index = Index::new(8);

    fn entry(index: Index, term: u64) -> LogItem {
        let (term, bytes) = (Term::new(term), Bytes::new());
        LogItem::Raft(Arc::new(RaftEntry { kind: 0, group: GROUP, term, index, bytes }))
    }

    /// A log with the entries 6 to 8 of term 2, of which a read has found 7 damaged.
    fn repairs() -> EntryRepairs {
        let store = Arc::new(MemoryStore::new());
        let journal = Journal::new(Arc::clone(&store) as Arc<dyn Store>, 1 << 20, 1 << 20);
        journal.add_group(GROUP);
        let origin = (Index::new(5), Term::new(1));
        journal.open(GROUP, origin, origin.0, true).expect("the memory does not fail");
        let mut batch = Batch::default();
        journal.append(GROUP, (6..9).map(|index| entry(Index::new(index), 2)).collect(), &mut batch);
        batch.put(Space::Entry, &key::entry::key(GROUP, DAMAGED), vec![0]);
        store.write_log(&batch, true).expect("the memory does not fail");
        journal.scan(GROUP, (DAMAGED, DAMAGED.next()), 1).expect_err("the entry is damaged");
        let mut repairs = EntryRepairs::new(Arc::new(journal));
        repairs.collect(|_, _| true);
        repairs
    }

    fn asked(repairs: &mut EntryRepairs) -> Vec<ReplicaId> {
        let mut out = Vec::new();
        let contacts: Contacts = (2..4).map(|id| (ReplicaId::new(id), NodeId::new(id))).collect();
        repairs.tick(|_| contacts.clone(), &mut out);
        out.into_iter().map(|frame| frame.to).collect()
    }

    #[test]
    fn a_damaged_entry_is_requested_and_replaced() {
        let mut repairs = repairs();
        assert_eq!(asked(&mut repairs), [ReplicaId::new(2)]);
        repairs
            .on_entry((GROUP, FLUSHED), DAMAGED, &entry(DAMAGED, 2).to_disk())
            .expect("the memory does not fail");
        assert!(!repairs.is_requested(GROUP, DAMAGED));
        let read = repairs.journal.scan(GROUP, (DAMAGED, DAMAGED.next()), 1);
        assert_eq!(read.map(|items| items.len()), Ok(1));
    }

    #[test]
    fn an_entry_whose_term_does_not_fit_is_requested_from_the_next_peer() {
        let mut repairs = repairs();
        for term in [1, 3] {
            repairs
                .on_entry((GROUP, FLUSHED), DAMAGED, &entry(DAMAGED, term).to_disk())
                .expect("the memory does not fail");
            assert!(repairs.is_requested(GROUP, DAMAGED));
        }
        repairs
            .on_entry((GROUP, FLUSHED), DAMAGED, &entry(DAMAGED, 3).to_disk())
            .expect("the memory does not fail");
        assert_eq!(asked(&mut repairs), [ReplicaId::new(3)]);
    }

    #[test]
    fn an_entry_is_lost_when_no_replica_can_read_it_and_the_state_covers_it() {
        let mut repairs = repairs();
        let contacts: Contacts = (2..4).map(|id| (ReplicaId::new(id), NodeId::new(id))).collect();
        let give_up = |repairs: &mut EntryRepairs, flushed| {
            let replica = |_| Some((Index::new(flushed), contacts.clone()));
            repairs.give_up(replica).expect("the memory does not fail");
            repairs.journal.take_lost()
        };
        repairs.on_unreadable(GROUP, DAMAGED, ReplicaId::new(2));
        assert_eq!(give_up(&mut repairs, 8), [], "replica 3 may have it");
        repairs.on_unreadable(GROUP, DAMAGED, ReplicaId::new(3));
        assert_eq!(give_up(&mut repairs, 6), [], "a restart would need it");
        assert_eq!(give_up(&mut repairs, 7), [LostEntry { group: GROUP, index: DAMAGED }]);
        let read =
            repairs.journal.scan(GROUP, (Index::new(6), Index::new(9)), 1_000).expect("all is readable");
        assert_eq!(read.iter().map(LogItem::is_unreadable).collect::<Vec<_>>(), [false, true, false]);
    }
}
