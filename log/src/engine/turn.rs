//! One turn: collect the output of all groups, write and sync it once, and apply what is committed.

use std::sync::Arc;

use raft::eraftpb::MessageType;

use super::recovering::{Recovered, RecoveringReplica};
use super::snapshot_install::{self, SnapshotCheck};
use super::snapshot_receive::SnapshotHeader;
use super::transfer_queue::PeerFrame;
use super::{Engine, state_batch};
use crate::bulk::BulkBody;
use crate::config::Sabotage;
use crate::effects::{Effects, Role};
use crate::error::LogError;
use crate::fault::Fault;
use crate::group::StateBatch;
use crate::id::GroupId;
use crate::lineage::Lineage;
use crate::load::{self, LoadedGroup};
use crate::replica::{Replica, flow};
use crate::write_queue::{FinishedWrite, LogWrite};

/// Where entries come from. When the disk falls behind, the first gives way first.
#[derive(Clone, Copy)]
pub(super) enum Appended {
    /// Old entries for a new replica. No client waits for them.
    History,
    Proposal,
    /// A leader has accepted them already.
    Replicated,
}

impl Engine {
    /// Collects the changes of all groups in the open write, and all output that does not wait for one.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store or Raft fails. The caller ends the process.
    pub fn collect(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        self.counters.chunks_written(self.transfers.advance_snapshots(&self.groups)?);
        for (group, header) in self.transfers.receiver.complete() {
            self.begin_install(group, header, effects)?;
        }
        self.advance_recovering(effects)?;
        self.transfers.give_up_entries(&self.groups)?;
        effects.lost.append(&mut self.journal.take_lost());
        self.transfers.drain(&mut effects.bulk);
        effects.heartbeats.extend(std::mem::take(&mut self.heartbeats.outgoing));
        self.collect_replicas(effects)?;
        if self.has_resigned() {
            // The others treat a silent node as they treat a dead one.
            effects.send_now.retain(|message| message.raft().get_msg_type() == MessageType::MsgTimeoutNow);
            effects.heartbeats.clear();
        }
        self.replay_committed(effects)
    }

    fn collect_replicas(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        if self.released < self.writes.synced() {
            self.released = self.writes.synced();
            let synced = if Sabotage::ConfirmOpenWrite.is_in(self.config.sabotage) {
                self.writes.open()
            } else {
                self.released
            };
            self.groups.for_each_awaiting(|replica| replica.persisted(synced, &mut effects.send_after));
        }
        self.regulate_appends();
        self.groups.try_for_each_changed(|replica| replica.collect(&mut self.writes, effects))?;
        self.keep_members()?;
        self.groups.forget_changes();
        super::cache_expiry::evict_to_limit(&self.config, &self.groups, &self.journal);
        self.counters.set_log_totals(self.writes.taken_writes(), self.writes.taken_bytes());
        Ok(())
    }

    /// Lets the leaders send as many entries as the budgets allow.
    fn regulate_appends(&mut self) {
        self.groups.for_each_changed(|replica| flow::regulate(replica, &mut self.budgets));
        while let Some(turn) = self.budgets.next_turn() {
            if let Some(replica) = self.groups.running_mut(turn.group) {
                flow::take_turn(replica, turn, &mut self.budgets);
            }
        }
    }

    /// Writes and syncs the collected changes of all groups on this thread, and adds the output that has waited for that.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process: after a failed sync the state of the
    /// disk is unknown, and a second sync would hide that.
    pub fn commit(&mut self, effects: &mut Effects) -> Result<(), LogError> {
        let earlier = effects.send_now.len();
        loop {
            self.writes.sync()?;
            if self.released == self.writes.synced() {
                return Ok(());
            }
            self.collect_replicas(effects)?;
            effects.send_after.extend(effects.send_now.drain(earlier..));
        }
    }

    /// Takes the collected changes, if there are any and no write is in flight. [`Engine::written`] has to follow.
    pub fn take_write(&mut self) -> Option<LogWrite> {
        self.writes.take()
    }

    /// Reports the end of a write.
    ///
    /// # Errors
    ///
    /// As [`Engine::commit`].
    pub fn written(&mut self, write: FinishedWrite) -> Result<(), LogError> {
        Ok(self.writes.finish(write)?)
    }

    /// Waits until all collected changes are on disk, with the commit indices. For rare operations that need the store at rest.
    ///
    /// # Errors
    ///
    /// As [`Engine::commit`].
    pub fn sync_log(&mut self) -> Result<(), LogError> {
        self.writes.request_hard_states();
        if let Some(lineage) = &mut self.writes.lineage {
            lineage.request_write();
        }
        Ok(self.writes.sync()?)
    }

    /// Counts the writes of this start in the lineage of the directory. The seed of the engine is the id of the start.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails or a record is damaged. The caller ends the process.
    pub fn track_lineage(&mut self) -> Result<(), LogError> {
        self.writes.lineage = Some(Lineage::load(&**self.journal.store(), self.seed)?);
        Ok(())
    }

    /// The lineage, after [`Engine::track_lineage`].
    pub fn lineage_mut(&mut self) -> Option<&mut Lineage> {
        self.writes.lineage.as_mut()
    }

    /// Whether a write is in flight.
    pub fn is_writing(&self) -> bool {
        self.writes.age_ticks().is_some()
    }

    /// Whether a write has been in flight for the longest election timeout. The replicas then give up their leadership, and
    /// are silent until it ends. A pause of the whole process counts as one tick.
    pub fn is_stalled(&self) -> bool {
        self.writes.age_ticks() >= Some(*self.config.election_ticks.end())
    }

    fn has_resigned(&self) -> bool {
        self.is_stalled() && !Sabotage::LeadWhileStalled.is_in(self.config.sabotage)
    }

    pub(super) fn tick_write(&mut self) {
        let had_resigned = self.has_resigned();
        self.writes.tick();
        if self.has_resigned() && !had_resigned {
            self.groups.update_running(Replica::resign);
        }
    }

    /// Whether a group has to give way because the node has too many unsynced bytes. Those without a history never do: their
    /// entries are few, and leases and sessions depend on them.
    pub(super) fn has_no_room(&self, group: GroupId, appended: Appended) -> bool {
        let bytes = match appended {
            Appended::History => self.config.uncommitted_bytes_max / 4,
            Appended::Proposal => self.config.uncommitted_bytes_max,
            Appended::Replicated => self.config.uncommitted_bytes_max.saturating_mul(2),
        };
        self.writes.unsynced_bytes() > bytes && self.groups.spec(group).is_some_and(|spec| spec.history)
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
            // The running replica is dropped, and its successor is loaded from disk.
            self.writes.request_hard_states();
            self.writes.sync()?;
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
            if self.config.in_steps
                && let Some(rows) = recovering.read_rows(&**self.journal.store())?
            {
                effects.snapshot_rows.push(rows);
            } else if recovering.wants_load() {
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
