//! Replicas that do not take part in their group yet: they need a snapshot or entries from a peer, or replay
//! their log.
//!
//! ```text
//! damaged entries --> NeedsEntries -------------- all repaired --------------.
//! no state ---------> NeedsSnapshot --.                                     v
//! running, lagging -------------------+--> Installing --> NeedsFlush --> NeedsLoad --> Replaying --> running
//!                      snapshot received   one chunk a turn
//! ```
//!
//! Meanwhile the replica neither votes nor acknowledges, so the others see it as down. Its hard state stays
//! on disk. A crash before the end of the flush leaves a group without state (`NeedsSnapshot`). A crash after
//! it leaves a state, and the next startup makes the log fit it.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::entry_answer::only_term;
use super::history_copy::ReceivedEntries;
use super::peer_rotation::PeerRotation;
use super::snapshot_install;
use super::snapshot_receive::SnapshotHeader;
use super::transfer_queue::PeerFrame;
use crate::effects::SnapshotRows;
use crate::effects::{Effects, Role};
use crate::error::LogError;
use crate::group::{Contacts, GroupSpec, GroupStatus};
use crate::id::{Index, Offset, ReplicaId, Stamp, Term};
use crate::journal::{Journal, JournalError};
use crate::key;
use crate::load::{self, LoadedGroup};
use crate::log_item::LogItem;
use crate::message::Message;
use crate::progress::Progress;
use crate::replica::ReplicaStart;
use crate::store::Range;
use crate::store::{Batch, Space, Store, StoreError};

/// Replica that does not take part in its group yet.
pub(crate) struct RecoveringReplica {
    spec: GroupSpec,
    /// Key from which on the driver has not got the rows of an installed snapshot.
    unread_from: Option<Vec<u8>>,
    stage: RecoveryStage,
    /// Replica that sent the snapshot. It gets a report when the snapshot is installed.
    source: Option<ReplicaId>,
    /// Whether the snapshot replaces the log: the peers have cut the entries that are damaged here.
    replaces_log: bool,
    rotation: PeerRotation,
    /// Replicas that can be asked.
    contacts: Contacts,
    /// Damaged entries with the peers that cannot read them either.
    unreadable_at: BTreeSet<(Index, ReplicaId)>,
}

/// Progress of a recovery.
enum RecoveryStage {
    /// Needs these damaged entries from a peer.
    NeedsEntries(BTreeSet<Index>),
    /// Needs a snapshot of this index or a later one from a peer.
    NeedsSnapshot(Index),
    /// Installs a received snapshot, the chunk with this number next.
    Installing(u32, SnapshotHeader),
    /// Has installed the snapshot, and needs a flush.
    NeedsFlush,
    /// Has all data, and needs to be loaded.
    NeedsLoad,
    /// Replays the committed entries that the state does not cover.
    Replaying(Box<ReplicaStart>),
    /// Has stopped at an entry that it can neither apply nor skip.
    Stopped(Box<ReplicaStart>),
    /// Has stopped because it is a voter, and its disk has lost its vote.
    ForgottenVote,
}

/// Replica that has recovered.
pub(super) struct Recovered {
    pub(super) start: ReplicaStart,
    /// Replicas that could be asked.
    pub(super) contacts: Contacts,
    /// Replica that sent the snapshot, if there was one.
    pub(super) source: Option<ReplicaId>,
}

impl RecoveringReplica {
    /// Begins the recovery of a group that was loaded and cannot start.
    pub(crate) fn new(spec: GroupSpec, loaded: LoadedGroup) -> Self {
        let (stage, mut contacts) = match loaded {
            LoadedGroup::Ready(start) => (RecoveryStage::Replaying(start), Contacts::new()),
            LoadedGroup::NeedsEntries(indices, contacts) => (RecoveryStage::NeedsEntries(indices), contacts),
            LoadedGroup::NeedsSnapshot(at_least, contacts) => {
                (RecoveryStage::NeedsSnapshot(at_least), contacts)
            }
        };
        contacts.remove(&spec.replica);
        Self {
            spec,
            stage,
            source: None,
            replaces_log: false,
            rotation: PeerRotation::default(),
            contacts,
            unreadable_at: BTreeSet::new(),
            unread_from: None,
        }
    }

    pub(super) fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// Adds the sender of a message to the contacts, because those on disk may be outdated.
    pub(super) fn learn_contact(&mut self, message: &Message) {
        let mine = message.to() == self.spec.replica;
        if let Some(node) = message.sender().node.filter(|_| mine && self.contacts.len() < CONTACTS_MAX) {
            self.contacts.insert(message.from(), node);
        }
    }

    pub(super) fn spec(&self) -> &GroupSpec {
        &self.spec
    }

    /// Whether the next turn can advance the recovery. `may_install`: the budget allows another chunk.
    pub(super) fn is_busy(&self, may_install: bool) -> bool {
        match self.stage {
            RecoveryStage::Installing(..) => may_install,
            _ => matches!(self.stage, RecoveryStage::NeedsLoad | RecoveryStage::Replaying(_)),
        }
    }

    /// Whether the recovery needs a flush.
    pub(super) fn wants_flush(&self) -> bool {
        matches!(self.stage, RecoveryStage::NeedsFlush)
    }

    pub(super) fn status(&self) -> GroupStatus {
        let (term, leader) = (Term::default(), None);
        let (index, offset) = (Index::default(), Offset::default());
        GroupStatus {
            group: self.spec.id,
            replica: self.spec.replica,
            role: Role { leads: false, term, leader },
            stopped: matches!(self.stage, RecoveryStage::Stopped(_) | RecoveryStage::ForgottenVote),
            recovering: true,
            history_whole: false,
            first: index,
            flushed: index,
            applied: index,
            committed: index,
            last: index,
            first_offset: offset,
            next_offset: offset,
            stamp: Stamp::default(),
            log_bytes: 0,
            joint: false,
            highest_replica: ReplicaId::default(),
            replicas: Vec::new(),
        }
    }

    /// Begins to install a snapshot from `source`. `contacts` are the replicas that can be asked;
    /// `replaces_log` is [`RecoveringReplica::replaces_log`] of the recovery before this one.
    pub(super) fn installing(
        spec: GroupSpec,
        header: SnapshotHeader,
        source: Option<ReplicaId>,
        contacts: Contacts,
        replaces_log: bool,
    ) -> Self {
        let (stage, rotation) = (RecoveryStage::Installing(0, header), PeerRotation::default());
        Self {
            spec,
            stage,
            source,
            replaces_log,
            rotation,
            contacts,
            unreadable_at: BTreeSet::new(),
            unread_from: None,
        }
    }

    /// Whether the next snapshot replaces the log: the peers have cut the entries that are damaged here.
    pub(super) fn replaces_log(&self) -> bool {
        self.replaces_log
    }

    /// Index of the snapshot that is needed, or of a later one.
    pub(super) fn wants_snapshot(&self) -> Option<Index> {
        match self.stage {
            RecoveryStage::NeedsSnapshot(at_least) => Some(at_least),
            _ => None,
        }
    }

    /// Whether all data is there, and the group can be loaded again.
    pub(super) fn wants_load(&self) -> bool {
        matches!(self.stage, RecoveryStage::NeedsLoad)
    }

    /// The next rows of the snapshot that was installed; `None` after the last.
    pub(super) fn read_rows(&mut self, store: &dyn Store) -> Result<Option<SnapshotRows>, StoreError> {
        let Some(first) = self.unread_from.take() else { return Ok(None) };
        let (group, mut rows, mut bytes) = (self.spec.id, Vec::new(), 0);
        let (from, (_, to)) = (key::derived::key(group, &first), key::derived::range(group));
        store.scan(Range { space: Space::State, from: &from, to: &to }, &mut |key, value| {
            let key = key::derived::rest_of(key).to_vec();
            if rows.len() == STEP_ROWS || bytes >= STEP_BYTES {
                self.unread_from = Some(key);
                return false;
            }
            bytes += value.len();
            rows.push((key, value.to_vec()));
            true
        })?;
        Ok(Some(SnapshotRows { group, is_first: first.is_empty(), rows }))
    }

    /// Advances the time by one tick. Returns a request for a damaged entry, if one is due.
    pub(super) fn tick(&mut self) -> Option<PeerFrame> {
        let RecoveryStage::NeedsEntries(indices) = &self.stage else { return None };
        self.rotation.give_up_if_silent();
        if !self.rotation.tick() {
            return None;
        }
        let index = *indices.first().expect("it waits for entries");
        Some(PeerFrame::entry_wanted(self.spec.id, self.rotation.peer(&self.contacts)?, index, true))
    }

    /// Returns the rows of the next chunk of a snapshot that is being installed, for the caller to write.
    /// `None` if no snapshot is being installed.
    pub(super) fn install_chunk(&mut self, store: &dyn Store) -> Result<Option<Batch>, StoreError> {
        let RecoveryStage::Installing(number, header) = self.stage else { return Ok(None) };
        let mut batch = snapshot_install::read_chunk(store, self.spec.id, number)?;
        if number + 1 < header.chunks {
            self.stage = RecoveryStage::Installing(number + 1, header);
        } else {
            snapshot_install::finish(&self.spec, header, self.replaces_log, &mut batch);
            self.stage = RecoveryStage::NeedsFlush;
        }
        Ok(Some(batch))
    }

    /// Notes that a flush has made the installed snapshot durable.
    pub(super) fn on_flushed(&mut self) {
        if self.wants_flush() {
            self.unread_from = Some(Vec::new());
            self.stage = RecoveryStage::NeedsLoad;
        }
    }

    /// Continues with the result of loading the group again.
    pub(super) fn on_loaded(&mut self, loaded: LoadedGroup) {
        let Self { stage, contacts, .. } = Self::new(self.spec.clone(), loaded);
        self.stage = stage;
        self.contacts.extend(contacts);
    }

    /// Stops a replica that voted before its disk was emptied: whatever it does now may contradict its vote.
    pub(super) fn stop_without_vote(&mut self) {
        self.stage = RecoveryStage::ForgottenVote;
    }

    /// Replays committed entries that the state does not cover, about `bytes_max` bytes. Returns whether all
    /// are replayed, so that the replica can start.
    pub(super) fn replay(
        &mut self,
        journal: &Journal,
        bytes_max: u64,
        effects: &mut Effects,
    ) -> Result<bool, LogError> {
        let group = self.spec.id;
        let RecoveryStage::Replaying(start) = &mut self.stage else { return Ok(false) };
        let range = (start.progress.applied.next(), start.hard_state.commit.next());
        if range.0 == range.1 {
            return Ok(true);
        }
        let items = match journal.entries(group, range, bytes_max) {
            Err(JournalError::Damaged(index, _)) => {
                journal.close(group);
                self.stage = RecoveryStage::NeedsEntries([index].into());
                return Ok(false);
            }
            other => other.map_err(|error| LogError::of(group, error))?,
        };
        let result = start.progress.apply(&items, &mut effects.committed);
        journal.set_applied(group, start.progress.applied, &start.progress.ledger);
        match result {
            Ok(changes) => {
                effects.members.extend(changes.into_iter().map(|change| (group, change.after)));
            }
            Err(fault) => {
                effects.stopped.push((group, fault));
                self.stage = match std::mem::replace(&mut self.stage, RecoveryStage::NeedsLoad) {
                    RecoveryStage::Replaying(start) => RecoveryStage::Stopped(start),
                    other => other,
                };
            }
        }
        Ok(false)
    }

    /// Returns the data with which the replica starts. Panics if it has not replayed its log.
    pub(super) fn into_recovered(self) -> Recovered {
        let RecoveryStage::Replaying(start) = self.stage else { panic!("the log is not replayed") };
        Recovered { start: *start, contacts: self.contacts, source: self.source }
    }

    /// Progress of a replica that replays its log.
    pub(super) fn progress_mut(&mut self) -> Option<&mut Progress> {
        match &mut self.stage {
            RecoveryStage::Replaying(start) | RecoveryStage::Stopped(start) => Some(&mut start.progress),
            _ => None,
        }
    }

    /// Turns to a snapshot if damaged entries are below `first`, where the log of a peer begins. That peer
    /// cannot repair them. Returns the index from which on a snapshot is needed.
    pub(super) fn on_log_start(&mut self, first: Index) -> Option<Index> {
        let RecoveryStage::NeedsEntries(indices) = &self.stage else { return None };
        indices.first().filter(|index| **index < first)?;
        (self.stage, self.replaces_log) = (RecoveryStage::NeedsSnapshot(first.before()), true);
        Some(first.before())
    }

    /// Whether this is the damaged entry that the peers are asked for.
    fn is_requested(&self, index: Index) -> bool {
        matches!(&self.stage, RecoveryStage::NeedsEntries(indices) if indices.first() == Some(&index))
    }

    /// Notes that a peer cannot read a damaged entry either. Returns whether no peer can.
    pub(super) fn on_unreadable(&mut self, index: Index, peer: ReplicaId) -> bool {
        if !self.is_requested(index) {
            return false;
        }
        if self.unreadable_at.insert((index, peer)) {
            self.rotation.next_peer();
        }
        self.contacts.keys().all(|peer| self.unreadable_at.contains(&(index, *peer)))
    }

    /// Gives up an entry that no replica can read, if the state covers it. Returns whether it did.
    pub(super) fn give_up(&mut self, journal: &Journal, index: Index) -> Result<bool, LogError> {
        let given_up = self.is_requested(index) && load::give_up_entry(journal, &self.spec, index)?;
        if given_up {
            self.stage = RecoveryStage::NeedsLoad;
        }
        Ok(given_up)
    }

    /// Replaces a damaged entry by the one of a peer, which comes with the term of the entry before it.
    /// Returns whether the group needed the entry.
    ///
    /// The entry is accepted only if the entry before it has the same term in both logs. If the terms differ,
    /// the entry before it and all later ones were never committed, and are deleted. An entry of the peer
    /// between them would make two different logs look the same.
    ///
    /// An entry that may not be committed is accepted only if the damaged one must have had its term: then it is the same.
    pub(super) fn on_entry(
        &mut self,
        store: &dyn Store,
        entries: &ReceivedEntries,
        value: &Bytes,
    ) -> Result<bool, LogError> {
        let (group, (first, before)) = (self.spec.id, entries.first);
        let RecoveryStage::NeedsEntries(indices) = &mut self.stage else { return Ok(false) };
        let item = LogItem::from_disk(group, first, value.clone());
        let Some(item) = item.ok().filter(|_| indices.contains(&first)) else { return Ok(false) };
        let mut batch = Batch::default();
        let held = load::term_on_disk(store, group, first.before())?;
        let is_same = !entries.is_committed && only_term(store, (group, first))? == Some(item.term());
        match held {
            _ if !entries.is_committed && !is_same => {}
            Some(term) if is_same || term == before => {
                batch.put(Space::Entry, &key::entry::key(group, first), value.clone());
                indices.remove(&first);
            }
            Some(_) => {
                let (from, end) = (first.before(), Index::new(u64::MAX));
                batch.delete_range(Space::Entry, &key::entry::key(group, from), &key::entry::key(group, end));
                batch.delete_range(Space::Meta, &key::mark::key(group, from), &key::mark::key(group, end));
                indices.retain(|index| *index < from);
            }
            None => drop(indices.insert(first.before())),
        }
        if !batch.is_empty() {
            store.write_log(&batch, true)?;
        }
        self.rotation.next_peer();
        if indices.is_empty() {
            self.stage = RecoveryStage::NeedsLoad;
        }
        Ok(true)
    }
}

/// Limit of contacts, more than a cluster has nodes.
const CONTACTS_MAX: usize = 1_024;
/// Rows and bytes of a snapshot that the driver gets at once. With debug assertions they are few, so that tests have several parts.
const STEP_ROWS: usize = if cfg!(debug_assertions) { 16 } else { 512 };
const STEP_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{GroupId, NodeId};

    #[test]
    fn a_snapshot_is_needed_if_the_peers_have_cut_the_damaged_entries() {
        let spec =
            GroupSpec { id: GroupId::new(1), history: true, replica: ReplicaId::new(1), voters: Vec::new() };
        let contacts = [(ReplicaId::new(2), NodeId::new(2))].into();
        let damaged = [Index::new(7), Index::new(20)].into();
        let mut recovering = RecoveringReplica::new(spec, LoadedGroup::NeedsEntries(damaged, contacts));
        let request = recovering.tick().expect("the first request is due at once");
        assert_eq!(request, PeerFrame::entry_wanted(GroupId::new(1), ReplicaId::new(2), Index::new(7), true));
        assert_eq!(recovering.on_log_start(Index::new(7)), None);
        assert_eq!(recovering.on_log_start(Index::new(8)), Some(Index::new(7)));
        assert_eq!((recovering.wants_snapshot(), recovering.replaces_log()), (Some(Index::new(7)), true));
        assert_eq!(recovering.tick(), None);
    }
}
