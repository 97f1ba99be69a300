//! The engine: all groups of a node, with one synced write for all of them at a time.

mod turn;
mod founding;
mod maintenance;
mod node_heartbeats;
mod transfers;
mod groups;
mod recovering;
mod snapshot_install;
mod snapshot_receive;
mod snapshot_send;
mod history_copy;
mod entry_answer;
mod entry_repair;
mod transfer_queue;
mod peer_rotation;
mod counters;
mod cache_expiry;

pub use counters::EngineFigures;
pub(crate) use maintenance::state_batch;
pub use maintenance::{FinishedFlush, Flush};
pub(crate) use recovering::RecoveringReplica;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::MessageType;

use crate::append_budget::AppendBudgets;
use crate::bulk::{Bulk, BulkBody};
use crate::config::Config;
use crate::error::LogError;
use crate::group::{GroupSpec, GroupStatus};
use crate::group_table::GROUPS_MAX;
use crate::heartbeat::NodeHeartbeat;
use crate::id::{BootEpoch, GroupId, Index, NodeId, Offset, ReplicaId, Sequence, Stamp};
use crate::journal::Journal;
use crate::key;
use crate::load::{self, LoadedGroup};
use crate::members::{Change, Members};
use crate::message::Message;
use crate::proposal::{ChangeRefusal, Proposal, Refusal};
use crate::reader::Reader;
use crate::replica::{Replica, ReplicaStart, flow};
use crate::store::{Range, Space};
use crate::write_queue::{WriteNumber, WriteQueue};
use counters::EngineCounters;
use groups::Groups;
use node_heartbeats::NodeHeartbeats;
use transfers::Transfers;
use turn::Appended;

/// Engine for all groups of a node. One thread drives it in turns:
///
/// 1. any number of [`Engine::propose`], [`Engine::step`], [`Engine::step_bulk`], [`Engine::step_heartbeat`] and
///    [`Engine::tick`];
/// 2. [`Engine::collect`], then the driver sends `effects.send_now`, `effects.heartbeats` and `effects.bulk`;
/// 3. [`Engine::commit`], then it sends `effects.send_after`, loads the state of
///    the groups in `effects.installed` with [`Engine::state`], and applies `effects.committed`;
/// 4. [`Engine::persist`] for each group that had something to apply;
/// 5. again from 1, at once while [`Engine::is_busy`].
///
/// A driver that must not wait for the disk replaces `commit` by [`Engine::take_write`], runs the write on another thread, and
/// goes on with its turns. After [`Engine::written`] the next `collect` has the output that waited for it.
pub struct Engine {
    config: Config,
    journal: Arc<Journal>,
    seed: u64,
    groups: Groups,
    /// Snapshots, histories and damaged entries in transfer.
    transfers: Transfers,
    heartbeats: NodeHeartbeats,
    budgets: AppendBudgets,
    writes: WriteQueue,
    /// The last write whose end the replicas know.
    released: WriteNumber,
    ticked_until: Duration,
    counters: EngineCounters,
    cuts: maintenance::Cuts,
    expiry: cache_expiry::CacheExpiry,
}

/// Data with which an engine starts, besides its groups.
pub(crate) struct EngineContext {
    pub(crate) config: Config,
    pub(crate) journal: Arc<Journal>,
    pub(crate) seed: u64,
    pub(crate) now: Duration,
}

impl Engine {
    /// Starts all groups. A group with one voter begins its election at once.
    pub(crate) fn start(
        context: EngineContext,
        starts: BTreeMap<GroupId, ReplicaStart>,
        recovering: BTreeMap<GroupId, RecoveringReplica>,
    ) -> Result<Self, LogError> {
        let EngineContext { config, journal, seed, now } = context;
        let mut groups = Groups::default();
        recovering.into_values().for_each(|recovering| groups.recover(recovering));
        let mut transfers = Transfers::new(&journal, &config);
        for (group, start) in starts {
            if let Some(history) = start.history {
                transfers.copies.begin(group, history)?;
            }
            let mut replica = Replica::new(start, Arc::clone(&journal), &config, seed)?;
            if replica.members().is_only_voter(replica.spec().replica) {
                replica.campaign()?;
            }
            groups.run(replica);
        }
        for (group, recovering) in groups.all_recovering() {
            if let Some(at_least) = recovering.wants_snapshot() {
                transfers.request_snapshot(&groups, group, None, at_least);
            }
        }
        let (writes, counters) = (WriteQueue::new(Arc::clone(journal.store())), EngineCounters::default());
        let cuts = maintenance::Cuts::load(&**journal.store())?;
        Ok(Self {
            budgets: AppendBudgets::new(&config),
            config,
            journal,
            seed,
            groups,
            transfers,
            heartbeats: NodeHeartbeats::default(),
            writes,
            released: WriteNumber::default(),
            ticked_until: now,
            counters,
            cuts,
            expiry: cache_expiry::CacheExpiry::default(),
        })
    }

    /// Passes a group's derived state, as it was persisted last, to `visit`, ordered by key. Load it again
    /// when `Effects::installed` names the group.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process.
    pub fn state(&self, group: GroupId, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), LogError> {
        let (from, to) = key::derived::range(group);
        let range = Range { space: Space::State, from: &from, to: &to };
        self.journal.store().scan(range, &mut |key, value| {
            visit(key::derived::rest_of(key), value);
            true
        })?;
        Ok(())
    }

    /// Appends an entry at the leader. `effects.committed` reports it when it is committed, or never if this
    /// replica loses its leadership first.
    ///
    /// # Errors
    ///
    /// [`Refusal`] if nothing was appended. It says whether to ask the leader, to wait, or to drop the
    /// proposal.
    pub fn propose(&mut self, proposal: Proposal) -> Result<(), Refusal> {
        let group = proposal.group;
        let is_full = self.has_no_room(group, Appended::Proposal);
        let result = match self.groups.running_mut(group) {
            Some(replica) if is_full => replica.check(&proposal).and(Err(Refusal::Full)),
            Some(replica) => replica.propose(proposal),
            None => Err(self.refusal_without_replica(group)),
        };
        self.counters.proposed(result.is_ok());
        result
    }

    /// Checks whether [`Engine::propose`] would append this now, so that the caller can delay encoding the
    /// entry.
    ///
    /// # Errors
    ///
    /// The [`Refusal`] that [`Engine::propose`] would return.
    pub fn check(&self, proposal: &Proposal) -> Result<(), Refusal> {
        let group = proposal.group;
        let is_full = self.has_no_room(group, Appended::Proposal);
        match self.groups.running(group) {
            Some(replica) if is_full => replica.check(proposal).and(Err(Refusal::Full)),
            Some(replica) => replica.check(proposal).map(drop),
            None => Err(self.refusal_without_replica(group)),
        }
    }

    /// Begins a change of members at the leader. The leader or its successor completes it without further
    /// calls; [`Effects::members`] reports each step. If this replica loses its leadership first, the change
    /// may never begin. A new replica has to be opened on its node with [`Engine::open`], before or after
    /// this call.
    ///
    /// # Errors
    ///
    /// [`ChangeRefusal`] if nothing was appended.
    ///
    /// [`Effects::members`]: crate::Effects::members
    pub fn change(&mut self, group: GroupId, changes: &[Change]) -> Result<(), ChangeRefusal> {
        let recovering = self.groups.recovering(group).is_some();
        match self.groups.running_mut(group) {
            Some(replica) => replica.change(changes),
            None if recovering => Err(ChangeRefusal::NotLeader { leader: None }),
            None => Err(ChangeRefusal::Unknown(group)),
        }
    }

    /// Members of a group at the applied index. `None` for a group that is unknown or needs data from a peer.
    pub fn members(&self, group: GroupId) -> Option<&Members> {
        Some(self.groups.running(group)?.members())
    }

    /// Id of this node's replica of a group, also while it needs data from a peer. `None` for an unknown group.
    pub fn replica(&self, group: GroupId) -> Option<ReplicaId> {
        Some(self.groups.spec(group)?.replica)
    }

    /// Sequence of the last applied proposal of a boot; 0 if there is none, or the boot is closed. `None` for a group
    /// that is unknown or needs data from a peer.
    pub fn last_sequence(&self, group: GroupId, node: NodeId, boot: BootEpoch) -> Option<Sequence> {
        Some(self.groups.running(group)?.progress.ledger.last(node, boot))
    }

    /// Lets a leader send no entries and no snapshot to the `paused` followers, and continues with all others. They
    /// still get heartbeats, and vote. A new leader begins without paused followers.
    pub fn pause_replication(&mut self, group: GroupId, paused: &[ReplicaId]) {
        if let Some(replica) = self.groups.running_mut(group) {
            replica.pause_replication(paused);
        }
    }

    /// Lets a follower cut its log below a log start that it has not received. The caller has learned from a leader
    /// that the log start is committed.
    pub fn raise_log_start(&mut self, group: GroupId, start: Offset) {
        if self.groups.running_mut(group).is_some() {
            self.journal.raise_start(group, start);
        }
    }

    /// Node of a replica that is a member, or that has sent a message and is newer than the members known
    /// here.
    pub fn node_of(&self, group: GroupId, replica: ReplicaId) -> Option<NodeId> {
        self.groups.node_of(group, replica)
    }

    /// Groups that this node leads and in which it accepts proposals, in order.
    pub fn leads(&self) -> Vec<GroupId> {
        let leads = self.groups.all_running().filter(|(_, replica)| replica.leads());
        leads.map(|(group, _)| group).collect()
    }

    /// Begins an election now instead of after a timeout. Does nothing for an unknown group.
    ///
    /// # Errors
    ///
    /// [`LogError`] if Raft fails. The caller ends the process.
    pub fn campaign(&mut self, group: GroupId) -> Result<(), LogError> {
        self.groups.running_mut(group).map_or(Ok(()), Replica::campaign)
    }

    /// Transfers the leadership to another replica, if this one leads and the other is up to date.
    pub fn transfer(&mut self, group: GroupId, to: ReplicaId) {
        if let Some(replica) = self.groups.running_mut(group) {
            replica.transfer(to);
        }
    }

    /// Transfers the leadership to the reachable voter with the longest log, and returns it. `None` if this
    /// replica does not lead, or no voter is reachable. Proposals are refused until the transfer has
    /// succeeded or failed.
    pub fn transfer_away(&mut self, group: GroupId) -> Option<ReplicaId> {
        self.groups.running_mut(group)?.transfer_away()
    }

    /// Requests the index from which on a read sees everything that was acknowledged before this call.
    /// `effects.reads` has the answer after a majority has confirmed the leader. There is no answer without a
    /// leader, or if a message is lost: ask again with a new token after a while. A duplicated message may
    /// bring the answer twice.
    pub fn read_index(&mut self, group: GroupId, token: u64) {
        if let Some(replica) = self.groups.running_mut(group) {
            replica.read_index(token);
        }
    }

    /// Processes a message from a peer. A message for an unknown group or another replica is dropped.
    pub fn step(&mut self, message: Message) {
        let group = message.group();
        // Many leaders, or those of earlier releases, may send more than the disk takes. They send the entries again.
        if message.has_entries() && self.has_no_room(group, Appended::Replicated) {
            return;
        }
        if let Some(recovering) = self.groups.recovering_mut(group) {
            recovering.learn_contact(&message);
        }
        let offer = self.groups.running_mut(group).and_then(|replica| replica.step(message));
        if let Some((peer, at_least)) = offer {
            self.transfers.request_snapshot(&self.groups, group, Some(peer), at_least);
        }
    }

    /// Lets idle groups hibernate from now on. The caller has to send each [`NodeHeartbeat`] of
    /// `effects.heartbeats`. Does nothing if the shortest election timeout is below three heartbeat intervals.
    pub fn allow_hibernation(&mut self) {
        self.heartbeats.allow(&self.config);
    }

    /// Processes a node heartbeat of node `from`. Parts for unknown groups or other replicas are dropped.
    pub fn step_heartbeat(&mut self, from: NodeId, heartbeat: NodeHeartbeat) {
        for request in heartbeat.requests {
            self.step(request.into_message(MessageType::MsgHeartbeat, from));
            self.heartbeats.respond(&mut self.groups, from, request);
        }
        for response in heartbeat.responses {
            self.step(response.into_message(MessageType::MsgHeartbeatResponse, from));
        }
    }

    /// Processes a frame from a peer. A frame for another replica, or from an unknown one, is dropped.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process.
    pub fn step_bulk(&mut self, bulk: Bulk) -> Result<(), LogError> {
        // The entries are requested again.
        if matches!(bulk.body, BulkBody::History { .. }) && self.has_no_room(bulk.group, Appended::History) {
            return Ok(());
        }
        self.counters.chunks_written(self.transfers.step(&mut self.groups, bulk, &mut self.writes)?);
        Ok(())
    }

    /// Reports whether a [`Bulk`] frame has arrived in part. Meanwhile requests are seldom repeated: on a thin link their answers
    /// are only waiting for their turn.
    pub fn set_bulk_arriving(&mut self, is_arriving: bool) {
        self.transfers.is_frame_arriving = is_arriving;
    }

    /// Reports that a follower has installed its snapshot, or has failed to get it. Followers report this
    /// themselves in a [`Bulk`] frame. A driver that cannot reach a follower may report a failure as well.
    pub fn report_snapshot(&mut self, group: GroupId, peer: ReplicaId, success: bool) {
        if let Some(replica) = self.groups.running_mut(group) {
            replica.report_snapshot(peer, success);
        }
    }

    /// Reports that a message to `peer` could not be delivered. Without this report, Raft streams entries in
    /// vain to a follower that was away, until its next answer.
    pub fn unreachable(&mut self, group: GroupId, peer: ReplicaId) {
        if let Some(replica) = self.groups.running_mut(group) {
            replica.unreachable(peer);
        }
    }

    /// Advances the time to `now`, the monotonic time since some start. After a long stall the groups see one
    /// tick instead of many, because many would start elections before a message of the leader is read.
    pub fn tick(&mut self, now: Duration) {
        let late = now.saturating_sub(self.ticked_until);
        if late < self.config.tick {
            return;
        }
        let stalled = late > self.config.tick * (self.config.heartbeat_ticks + 1);
        self.ticked_until = if stalled { now } else { self.ticked_until + self.config.tick };
        self.heartbeats.tick(&mut self.groups, self.config.heartbeat_ticks);
        self.tick_write();
        self.budgets.tick();
        self.groups.all_running().for_each(|(_, replica)| flow::report_in_flight(replica, &mut self.budgets));
        let written = self.counters.take_log_bytes();
        self.transfers.tick(&mut self.groups, written);
        self.tick_read_throttle(written);
        self.expiry.tick(&self.config, &self.groups, &self.journal, self.counters.figures());
        if !stalled {
            self.tick(now);
        }
    }

    fn tick_read_throttle(&mut self, written: u64) {
        for (group, context) in self.journal.read_throttle.tick(&self.config, written) {
            if let Some(replica) = self.groups.running_mut(group) {
                replica.resume_read(context);
            }
        }
    }

    /// Whether a turn has work to do.
    pub fn is_busy(&self) -> bool {
        self.writes.is_due() || self.has_output()
    }

    /// The same, apart from a write that is due.
    pub fn has_output(&self) -> bool {
        self.groups.is_any_busy()
            || self.released < self.writes.synced()
            || !self.heartbeats.outgoing.is_empty()
            || self.transfers.is_busy()
            || self.groups.all_recovering().any(|(_, group)| group.is_busy(self.transfers.may_work()))
    }

    /// Status of a group; `None` if it is unknown.
    pub fn status(&self, group: GroupId) -> Option<GroupStatus> {
        self.groups.status(group)
    }

    /// Bytes of a group's history that are copied, and are not part of its log until the copy is complete.
    pub fn copied_history_bytes(&self, group: GroupId) -> u64 {
        self.transfers.copies.copied_bytes(group)
    }

    /// All groups, in order.
    pub fn groups(&self) -> Vec<GroupId> {
        self.groups.ids()
    }

    /// Last closed boot of a node in a group, at the applied index. `None` if no boot is closed, and for a
    /// group that is unknown or needs data from a peer.
    pub fn closed(&self, group: GroupId, node: NodeId) -> Option<BootEpoch> {
        self.groups.running(group)?.progress.ledger.closed(node)
    }

    /// Log start for a retention that deletes records stamped before `older_than`, and the oldest ones above
    /// `bytes_max` bytes. `None` if nothing would be deleted. The log is cut only at marks, so it may keep a
    /// little more than asked for.
    pub fn log_start_for(&self, group: GroupId, older_than: Stamp, bytes_max: u64) -> Option<Offset> {
        self.journal.find(group)?.retention_start(older_than, bytes_max)
    }

    /// Whether records follow the last mark of a log, and any entry with this stamp would get a mark behind them.
    pub fn awaits_mark(&self, group: GroupId, now: Stamp) -> bool {
        self.journal.find(group).is_some_and(|tail| tail.awaits_mark(now))
    }

    /// Counters since the start of the engine.
    pub fn figures(&self) -> EngineFigures {
        self.counters.figures()
    }

    /// Returns a handle with which other threads read committed records.
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.journal))
    }

    /// Opens a blank replica of an existing group. `spec.voters` are the replicas to ask, without this one.
    /// The replica takes part only after it has become a learner and installed a snapshot, and gets its vote
    /// by [`Change::Promote`]. It may be opened before or after the change that adds it. Its id must never have
    /// been used, on any disk: a replica that finds that it already has a vote stops. Does nothing if the
    /// replica is open.
    ///
    /// # Errors
    ///
    /// [`LogError::Spec`] if the id or the voters are invalid, or the disk has another replica of the group or
    /// has retired this one; nothing has changed then. After any other [`LogError`] the caller ends the process.
    pub fn open(&mut self, spec: GroupSpec) -> Result<(), LogError> {
        let group = spec.id;
        if self.groups.spec(group).is_some_and(|open| open.replica == spec.replica) {
            return Ok(());
        }
        if group.get() >= GROUPS_MAX {
            return Err(LogError::Spec { group, reason: "the group number is too high" });
        }
        load::create_joining(&**self.journal.store(), &spec)?;
        self.journal.add_group(group);
        let needed = LoadedGroup::NeedsSnapshot(Index::default(), spec.voters.iter().copied().collect());
        self.groups.recover(RecoveringReplica::new(spec, needed));
        self.transfers.request_snapshot(&self.groups, group, None, Index::default());
        Ok(())
    }

    /// Deletes the log, the hard state and the state of a group; [`Engine::request_retired_compaction`] frees their files. Call this only if
    /// this replica is no longer a member, as `Effects::members` reports here or on another node, and never
    /// because a removal is planned. Does nothing for an unknown group.
    ///
    /// # Errors
    ///
    /// [`LogError`] if the store fails. The caller ends the process.
    pub fn retire(&mut self, group: GroupId) -> Result<(), LogError> {
        let Some(replica) = self.replica(group) else { return Ok(()) };
        self.sync_log()?;
        self.groups.remove(group);
        self.cuts.group_retired(group);
        self.transfers.remove_group(group);
        self.journal.remove_group(group);
        let store = &**self.journal.store();
        load::delete_log(store, group, replica)?;
        Ok(load::delete_state(store, group)?)
    }

    /// Reason why a group that does not run refuses proposals.
    fn refusal_without_replica(&self, group: GroupId) -> Refusal {
        let recovering = self.groups.recovering(group).is_some();
        if recovering { Refusal::NotLeader { leader: None } } else { Refusal::Unknown(group) }
    }
}
