//! Persisting state, flushing it and cutting logs, which keeps restarts short and the disk small.
//!
//! The log is cut only behind flushed state, and state is derived only from entries that are synced. The commit index on disk
//! may be behind it; a start then takes that of the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use crate::config::Config;
use crate::error::LogError;
use crate::group::StateBatch;
use crate::id::{GroupId, Index, Term};
use crate::journal::{Journal, JournalError};
use crate::key;
use crate::key::origin::Origin;
use crate::progress::KeptRecords;
use crate::store::{Batch, GarbageCollection, Range, Space, Store, StoreError};

/// Bytes of log that make a flush due, as a multiple of `Config::state_flush_bytes`.
const LOG_BYTES_FACTOR: u64 = 4;
/// Pause after a compaction that found no room. Each attempt flushes the state.
const COMPACTION_RETRY: Duration = Duration::from_secs(60);

/// Cuts of logs whose disk space is not free yet.
#[derive(Default)]
pub(super) struct Cuts {
    /// Whether a cut waits for a flush.
    wants_flush: bool,
    /// The last entry that was cut from each group at its last request for a compaction. Empty after a start.
    compacted: BTreeMap<GroupId, Index>,
    /// The cuts that the next flush compacts.
    requested: BTreeMap<GroupId, Index>,
    /// Retired groups whose compaction was not requested, has found no room on the disk, or may have before the start. The next
    /// request includes them.
    retired: BTreeSet<GroupId>,
    /// Whether a group was retired since the last request.
    has_new_retired: bool,
    /// Time from which the retired groups are tried again whose compaction found no room.
    retry_at: Option<Duration>,
    /// The garbage collection that the next flush runs.
    collection: Option<GarbageCollection>,
    /// Whether the last one has left a part of its work.
    has_garbage_left: bool,
}

impl Cuts {
    /// The state after a start.
    pub(super) fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let ([from, to], mut retired) = (key::tombstone::RANGE, BTreeSet::new());
        store.scan(Range { space: Space::Meta, from: &from, to: &to }, &mut |key, _| {
            retired.extend(key::group_of(key));
            true
        })?;
        Ok(Self { retired, ..Self::default() })
    }

    /// Notes that a whole log is deleted. Its files also have entries of other groups.
    pub(super) fn group_retired(&mut self, group: GroupId) {
        self.compacted.remove(&group);
        self.retired.insert(group);
        self.has_new_retired = true;
    }

    /// Adds the whole logs of all retired groups to the request.
    fn request_retired(&mut self) {
        (self.has_new_retired, self.retry_at) = (false, None);
        let whole_logs = std::mem::take(&mut self.retired).into_iter();
        self.requested.extend(whole_logs.map(|group| (group, Index::new(u64::MAX).before())));
    }
}

impl Engine {
    /// Persists the changes that the node derived from a group's entries up to and including `index`. Call
    /// this in order for the entries in `effects.committed` that change something, and for the last one of each
    /// group: a restart replays the entries after the last flushed `index`. Panics for an unknown group.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process.
    pub fn persist(&mut self, group: GroupId, index: Index, changes: StateBatch) -> Result<(), LogError> {
        self.counters.chunks_written(self.transfers.sender.add_changes(group, &changes)?);
        let progress = self.groups.progress_mut(group).expect("the group is running or replays its log");
        let kept = progress.keep(index);
        self.write_state(&state_batch(group, changes, kept))
    }

    pub(super) fn write_state(&mut self, batch: &Batch) -> Result<(), LogError> {
        self.journal.store().write_state(batch)?;
        self.counters.state_written(batch.bytes());
        Ok(())
    }

    /// Changes [`Config::tail_cache_bytes`](crate::Config::tail_cache_bytes). The next turns evict what exceeds it.
    pub fn set_tail_cache_bytes(&mut self, bytes: u64) {
        self.config.tail_cache_bytes = bytes;
        self.journal.set_cached_bytes_max(bytes);
    }

    /// Whether a flush is due: enough state or log was written since the last one, disk space waits for it, or a
    /// snapshot was installed.
    pub fn wants_flush(&self) -> bool {
        self.counters.unflushed_bytes() >= self.config.state_flush_bytes
            || self.counters.log_bytes_since_flush() / LOG_BYTES_FACTOR >= self.config.state_flush_bytes
            || self.cuts.wants_flush
            || !self.cuts.requested.is_empty()
            || self.cuts.collection.is_some()
            || self.groups.all_recovering().any(|(_, recovering)| recovering.wants_flush())
            || self.transfers.wants_flush(&self.groups)
    }

    /// Whether the node has become idle, and a flush would free memory. On a full disk the caller begins no flush for this.
    pub fn wants_idle_flush(&self) -> bool {
        self.expiry.is_flush_due()
    }

    /// First step of a flush, fast: the commit indices go into the next write. [`Flush::run`] is next.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process.
    pub fn flush_begin(&mut self) -> Result<Flush, LogError> {
        self.writes.request_hard_states();
        self.counters.flush_begins();
        let kept = self
            .groups
            .all_running()
            .map(|(group, replica)| (group, replica.progress.kept_index()))
            .collect();
        let installed = self.groups.all_recovering().filter(|(_, recovering)| recovering.wants_flush());
        let installed = installed.map(|(group, _)| group).collect();
        self.cuts.wants_flush = false;
        let cuts = std::mem::take(&mut self.cuts.requested);
        let includes_log = self.expiry.take_due_flush();
        let collection = self.cuts.collection.take().map(|request| {
            let origins =
                self.groups.all_running().map(|(group, _)| (group, self.journal.tail(group).origin.0));
            PlannedCollection { request, cuts: origins.filter(|(_, cut)| cut.get() > 0).collect() }
        });
        Ok(Flush { journal: Arc::clone(&self.journal), kept, installed, cuts, includes_log, collection })
    }

    /// Last step of a flush, fast: a restart need not replay the flushed entries any more.
    pub fn flush_end(&mut self, flushed: FinishedFlush) {
        self.cuts.has_garbage_left |= flushed.has_garbage_left;
        self.cuts.compacted.retain(|group, _| !flushed.skipped.contains(group));
        self.cuts.retired.extend(flushed.skipped.iter().filter(|group| self.groups.spec(**group).is_none()));
        if !flushed.skipped.is_empty() {
            self.cuts.retry_at = Some(self.ticked_until + COMPACTION_RETRY);
        }
        for (group, index) in flushed.kept {
            // A group that is installing a snapshot gets its flushed index from the snapshot.
            if let Some(replica) = self.groups.running_mut(group) {
                replica.progress.flushed = replica.progress.flushed.max(index);
            }
        }
        for group in flushed.installed {
            if let Some(recovering) = self.groups.recovering_mut(group) {
                recovering.on_flushed();
            }
        }
    }

    /// Runs all three steps of a flush. Takes as long as the disk needs for the state written since the last
    /// one.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process.
    pub fn flush_state(&mut self) -> Result<(), LogError> {
        self.sync_log()?;
        let flushed = self.flush_begin()?.run()?;
        self.flush_end(flushed);
        Ok(())
    }

    /// Cuts the logs of groups without history behind their flushed state, and other logs below their log
    /// start, and frees the disk space. One synced write, and none if there is nothing to cut.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails or an entry is damaged. The caller ends the process.
    pub fn cut_logs(&mut self) -> Result<(), LogError> {
        self.queue_cuts()?;
        Ok(self.writes.sync()?)
    }

    /// As [`Engine::cut_logs`], with the next write.
    ///
    /// # Errors
    ///
    /// The same.
    pub fn queue_cuts(&mut self) -> Result<(), LogError> {
        for (group, replica) in self.groups.all_running() {
            // The receiver of a snapshot needs the entries after it.
            if self.transfers.sender.is_sending(group) {
                continue;
            }
            self.cuts.wants_flush |= replica.cut_waits_for_flush();
            let Config { keep_entries, keep_bytes, .. } = self.config;
            let Some(cut) = replica.cut_point(keep_entries, keep_bytes) else { continue };
            let first = self.journal.tail(group).origin.0.next();
            let Some(term) = self.term_to_cut(group, cut)? else { continue };
            self.journal.cut(group, (cut, term), &mut self.writes.batch);
            let origin = Origin::new(replica.spec(), (cut, term));
            self.writes.batch.put(Space::Meta, &key::origin::key(group), origin.encode());
            self.writes.reclaim_after(group, first..cut.next());
        }
        Ok(())
    }

    /// Lets the next flush free the disk space of all retired groups, if one was retired since the last request, or that request
    /// found no room a minute ago. That may rewrite the logs of the other groups.
    pub fn request_retired_compaction(&mut self) {
        if self.cuts.has_new_retired || self.cuts.retry_at.is_some_and(|at| at <= self.ticked_until) {
            self.cuts.request_retired();
        }
    }

    /// Lets the next flush free the disk space of all cuts so far. Otherwise the store does that along with new entries, so the
    /// caller needs this while it refuses them.
    pub fn request_compaction(&mut self) {
        self.cuts.request_retired();
        for (group, _) in self.groups.all_running() {
            let tail = self.journal.tail(group);
            let cut = tail.origin.0;
            if tail.start.get() > 0 && self.cuts.compacted.insert(group, cut) != Some(cut) {
                self.cuts.requested.insert(group, cut);
            }
        }
    }

    /// Lets the next flush run [`Store::collect_garbage`]. It frees only the cuts that are written by then.
    pub fn request_garbage_collection(&mut self, request: GarbageCollection) {
        self.cuts.collection = Some(request);
        self.cuts.has_garbage_left = false;
    }

    /// Whether the last garbage collection has left a part of its work to the next one.
    pub fn has_garbage_left(&self) -> bool {
        self.cuts.has_garbage_left
    }

    /// Term of the entry behind which the log is to be cut. If the entry is damaged, and its neighbours have
    /// the same term, it is theirs. Otherwise `None`: the cut waits until the entry is repaired or given
    /// up, or the log is cut further on.
    fn term_to_cut(&self, group: GroupId, cut: Index) -> Result<Option<Term>, LogError> {
        match self.journal.term(group, cut) {
            Ok(term) => Ok(Some(term)),
            Err(JournalError::Damaged(..)) => {
                let low = self.journal.term(group, cut.before()).ok();
                let high = self.journal.term(group, cut.next()).ok();
                Ok(low.filter(|_| low == high))
            }
            Err(error) => Err(LogError::of(group, error)),
        }
    }
}

/// The node's changes and the applied index, in one batch.
pub(crate) fn state_batch(group: GroupId, changes: StateBatch, kept: KeptRecords) -> Batch {
    let mut batch = Batch::default();
    for (rest, value) in changes.puts {
        batch.put(Space::State, &key::derived::key(group, &rest), value);
    }
    for rest in changes.deletes {
        batch.delete(Space::State, &key::derived::key(group, &rest));
    }
    batch.put(Space::State, &key::applied::key(group), kept.applied);
    if let Some(members) = kept.members {
        batch.put(Space::State, &key::members::key(group), members);
    }
    batch
}

/// The garbage collection of a flush.
struct PlannedCollection {
    request: GarbageCollection,
    /// The last entry that was cut from each group.
    cuts: BTreeMap<GroupId, Index>,
}

impl PlannedCollection {
    /// Returns whether it is complete.
    fn run(self, store: &dyn Store) -> Result<bool, StoreError> {
        let keys = |(group, cut): (GroupId, Index)| {
            [Index::new(0), cut.next()].map(|index| key::entry::key(group, index))
        };
        let bounds: Vec<_> = self.cuts.into_iter().map(keys).collect();
        let deleted: Vec<_> =
            bounds.iter().map(|[from, to]| Range { space: Space::Entry, from, to }).collect();
        store.collect_garbage(&deleted, self.request)
    }
}

/// Slow step of a flush. It may run on another thread.
#[must_use = "a flush that is begun has to be run and ended"]
pub struct Flush {
    journal: Arc<Journal>,
    kept: Vec<(GroupId, Index)>,
    /// Groups whose installed snapshot becomes durable.
    installed: Vec<GroupId>,
    /// The last entry that was cut from each group that is to be compacted.
    cuts: BTreeMap<GroupId, Index>,
    /// Whether the memtables of the log are flushed too.
    includes_log: bool,
    collection: Option<PlannedCollection>,
}

impl Flush {
    /// Flushes the state, and flushes or compacts the logs if that was requested.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store fails. The caller ends the process.
    pub fn run(self) -> Result<FinishedFlush, StoreError> {
        self.journal.store().flush_state()?;
        if self.includes_log {
            self.journal.store().flush_log()?;
        }
        let is_collected =
            self.collection.map_or(Ok(true), |collection| collection.run(&**self.journal.store()))?;
        let mut skipped = Vec::new();
        for (group, cut) in self.cuts {
            let (from, to) = (key::entry::key(group, Index::new(0)), key::entry::key(group, cut.next()));
            if !self.journal.store().compact(Range { space: Space::Entry, from: &from, to: &to })? {
                skipped.push(group);
            }
        }
        Ok(FinishedFlush {
            kept: self.kept,
            installed: self.installed,
            skipped,
            has_garbage_left: !is_collected,
        })
    }
}

/// Proof that a flush has run, for [`Engine::flush_end`].
#[must_use = "the engine learns of a flush by its end"]
pub struct FinishedFlush {
    /// Groups whose compaction found no room on the disk. The next request tries again.
    skipped: Vec<GroupId>,
    /// Whether a garbage collection has left a part of its work.
    has_garbage_left: bool,
    kept: Vec<(GroupId, Index)>,
    /// Groups whose installed snapshot becomes durable.
    installed: Vec<GroupId>,
}
