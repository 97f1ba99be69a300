//! One turn: collect the output of all groups, write and sync it once, and apply what is committed.

use std::sync::Arc;

use super::recovering::{Recovered, RecoveringReplica};
use super::snapshot_install::{self, SnapshotCheck};
use super::snapshot_receive::SnapshotHeader;
use super::transfer_queue::PeerFrame;
use super::{Engine, state_batch};
use crate::bulk::BulkBody;
use crate::effects::{Effects, Role};
use crate::error::LogError;
use crate::fault::Fault;
use crate::group::StateBatch;
use crate::id::GroupId;
use crate::load::{self, LoadedGroup};
use crate::replica::Replica;
use crate::store::Batch;

impl Engine {
    /// First half of a turn: collects the writes and the messages of all groups.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store or Raft fails. The caller ends the process.
    pub fn collect(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        assert!(!self.in_turn, "a collect is followed by a commit");
        self.in_turn = true;
        self.batch.clear();
        self.sync = false;
        self.counters.chunks_written(self.transfers.advance_snapshots(&self.groups)?);
        for (group, header) in self.transfers.receiver.complete() {
            self.begin_install(group, header, effects)?;
        }
        self.advance_recovering(effects)?;
        self.transfers.give_up_entries(&self.groups)?;
        effects.lost.append(&mut self.journal.take_lost());
        self.transfers.drain(&mut effects.bulk);
        effects.heartbeats.extend(std::mem::take(&mut self.heartbeats.outgoing));
        self.groups.try_for_each_changed(|replica| {
            self.sync |= replica.collect(&mut self.batch, effects)?;
            Ok(())
        })
    }

    /// Second half of a turn: writes and syncs the changes of all groups together.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process: after a failed sync the state of the
    /// disk is unknown, and a second sync would hide that.
    pub fn commit(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        assert!(self.in_turn, "a commit follows a collect");
        if self.sync {
            // A commit index alone is not worth a sync, so it is written with changes that need one.
            self.write_hard_states()?;
        } else {
            assert!(self.batch.is_empty(), "every entry asks for a sync");
        }
        let mut sync_commits = false;
        self.groups.for_each_changed(|replica| sync_commits |= replica.persisted(effects));
        if sync_commits {
            // The commit index of a change of members is on disk before any message reveals it; see
            // `replica/change.rs`.
            self.batch.clear();
            self.write_hard_states()?;
        }
        self.keep_members()?;
        self.groups.forget_changes();
        self.replay_committed(effects)?;
        self.journal.evict();
        self.in_turn = false;
        Ok(())
    }

    /// Adds the outdated hard states to the batch, and writes and syncs it.
    fn write_hard_states(&mut self) -> Result<(), LogError> {
        self.groups.write_hard_states(&mut self.batch);
        self.journal.store().write_log(&self.batch, true)?;
        self.counters.log_written(self.batch.bytes());
        Ok(())
    }

    /// Persists changes of members after which the node has nothing to persist.
    fn keep_members(&mut self) -> Result<(), LogError> {
        let mut kept = Vec::new();
        self.groups.for_each_changed(|replica| {
            kept.extend(replica.keep_members().map(|records| (replica.spec().id, records)));
        });
        for (group, kept) in kept {
            self.write_state(&state_batch(group, StateBatch::default(), kept))?;
        }
        Ok(())
    }

    /// Begins to install a complete snapshot. This deletes the old state.
    fn begin_install(
        &mut self,
        group: GroupId,
        header: SnapshotHeader,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        let spec = self.groups.spec(group).expect("only known groups receive snapshots").clone();
        let store = Arc::clone(self.journal.store());
        let receiver = &mut self.transfers.receiver;
        let contacts = self.groups.contacts(group);
        match snapshot_install::check(&*store, (group, spec.replica), header)? {
            SnapshotCheck::Usable => {}
            SnapshotCheck::Invalid => return Ok(receiver.reject(group)?),
            SnapshotCheck::NotMember => return Ok(receiver.request_later(group, header.index)?),
            SnapshotCheck::ForgottenVote(replica) => {
                receiver.finish(group, &contacts);
                if let Some(recovering) = self.groups.recovering_mut(group) {
                    recovering.stop_without_vote();
                }
                effects.stopped.push((group, Fault::ForgottenVote { replica }));
                return Ok(receiver.delete_chunks(group)?);
            }
        }
        let source = receiver.finish(group, &contacts);
        if let Some(replica) = self.groups.running_mut(group) {
            if header.index <= replica.progress.applied {
                return Ok(receiver.delete_chunks(group)?);
            }
            // The running replica is dropped, so its hard state has to be on disk.
            let mut batch = Batch::default();
            replica.write_hard_state(&mut batch);
            if !batch.is_empty() {
                store.write_log(&batch, true)?;
            }
            let term = replica.status().role.term;
            effects.roles.push((group, Role { leads: false, term, leader: None }));
            self.transfers.copies.remove(group);
            self.transfers.sender.remove(group)?;
        }
        self.journal.close(group);
        let batch = snapshot_install::begin(&spec, header);
        let replaces_log = self.groups.recovering(group).is_some_and(RecoveringReplica::replaces_log);
        self.groups.recover(RecoveringReplica::installing(spec, header, source, contacts, replaces_log));
        Ok(store.write_state(&batch)?)
    }

    /// Installs the next chunks of received snapshots, and loads the groups that have all data.
    fn advance_recovering(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        for group in self.recovering_groups() {
            let recovering = self.groups.recovering_mut(group).expect("it was just seen");
            if recovering.wants_load() {
                self.reload_group(group, effects)?;
            } else if self.transfers.may_work()
                && let Some(batch) = recovering.install_chunk(&**self.journal.store())?
            {
                self.transfers.installed(batch.bytes());
                self.write_state(&batch)?;
            }
        }
        Ok(())
    }

    /// Loads a group again after its missing data has arrived.
    fn reload_group(&mut self, group: GroupId, effects: &mut Effects) -> Result<(), LogError> {
        let recovering = self.groups.recovering_mut(group).expect("the group is recovering");
        let loaded = load::load_group(&self.journal, recovering.spec())?;
        if let LoadedGroup::Ready(start) = &loaded {
            effects.installed.push((group, start.progress.applied));
            effects.members.push((group, Arc::clone(&start.progress.members)));
            if let Some(history) = start.history {
                self.transfers.copies.begin(group, history)?;
            }
        }
        recovering.on_loaded(loaded);
        if let Some(at_least) = recovering.wants_snapshot() {
            self.transfers.request_snapshot(&self.groups, group, None, at_least);
        }
        Ok(())
    }

    /// Replays committed entries that the state does not cover, some of them each turn, and then starts the
    /// replicas.
    fn replay_committed(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        for group in self.recovering_groups() {
            let recovering = self.groups.recovering_mut(group).expect("it was just seen");
            if !recovering.replay(&self.journal, self.config.committed_bytes_max, effects)? {
                continue;
            }
            let Recovered { start, contacts, source } = self.groups.take_recovered(group);
            let index = start.progress.applied;
            let mut replica = Replica::new(start, Arc::clone(&self.journal), &self.config, self.seed)?;
            replica.add_contacts(&contacts);
            self.groups.run(replica);
            let body = BulkBody::SnapshotDone { index, success: true };
            self.transfers.send(&self.groups, source.map(|to| PeerFrame { group, to, body }));
        }
        Ok(())
    }

    fn recovering_groups(&self) -> Vec<GroupId> {
        self.groups.all_recovering().map(|(group, _)| group).collect()
    }
}
