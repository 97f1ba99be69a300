//! One replica of one group: Raft, the ledger, and admission.
//!
//! ```text
//!            election won                    first entry of its term applied
//! follower --------------> leader, not ready ------------------------------> leader, accepts proposals
//!     ^                            |                                               |
//!     '----------------------------+------------ a higher term, or no quorum ------'
//! any of them -- a committed entry that it can neither apply nor skip, or a leader that contradicts its log --> stopped
//! ```
//!
//! Raft's `Ready` and its random election timeout are hidden in this module.

mod change;
pub(crate) mod hibernation;
pub(crate) mod flow;
mod status;
mod admission;
mod divergence;
mod peers;
mod raft_node;
mod sabotage;
mod redundant;
mod unsynced;
mod storage;

use std::sync::Arc;

use bytes::Bytes;
use raft::GetEntriesContext;
use raft::eraftpb::{self, MessageType};

use crate::config::{Config, Sabotage};
use crate::effects::{Effects, ReadReady, Role};
use crate::envelope::{ENVELOPE_BYTES, Header};
use crate::error::LogError;
use crate::fault::Fault;
use crate::group::{Contacts, GroupSpec};
use crate::id::{GroupId, Index, NodeId, ReplicaId, Term};
use crate::journal::Journal;
use crate::key::{hard_state::HardState, history::HistoryRecord};
use crate::log_item::LogItem;
use crate::message::{Message, SenderInfo};
use crate::progress::Progress;
use crate::proposal::{Body, Proposal, Refusal};
use crate::write_queue::{WriteNumber, WriteQueue};
use admission::{Admission, NextEntry};
use divergence::LogSummary;
use flow::FollowerFlow;
use peers::Peers;
use raft_node::RaftNode;
use storage::GroupStorage;
use unsynced::Unsynced;

/// One replica of a group. It reads the journal and writes batches; it does no other IO.
pub(crate) struct Replica {
    spec: GroupSpec,
    raft: RaftNode,
    journal: Arc<Journal>,
    pub(crate) progress: Progress,
    admission: Admission,
    /// The role that was last reported to the driver.
    role: Option<Role>,
    state: RunState,
    unsynced: Unsynced,
    peers: Peers,
    /// At a leader, the followers to which it streams entries.
    flows: Vec<FollowerFlow>,
    /// This node, as named by the members.
    own_node: Option<NodeId>,
    /// Whether the members have changed since they were last written.
    members_changed: bool,
}

/// Whether a replica takes part in its group.
#[derive(PartialEq, Eq)]
enum RunState {
    Running,
    /// A message has stopped it, and the driver is not told yet.
    Contradicted(Fault),
    Stopped,
}

/// Loaded data with which a replica starts.
pub(crate) struct ReplicaStart {
    pub(crate) spec: GroupSpec,
    pub(crate) hard_state: HardState,
    pub(crate) progress: Progress,
    pub(crate) stale_commit: bool,
    /// The copy of the history that has to be completed.
    pub(crate) history: Option<HistoryRecord>,
}

impl ReplicaStart {
    /// Replicas that can be asked for data.
    pub(crate) fn contacts(&self) -> Contacts {
        self.progress.members.all().map(|(replica, node, _)| (replica, node)).collect()
    }
}

impl Replica {
    /// Starts a replica that has applied all entries up to its commit index. Raft would read the rest into
    /// memory at its first election.
    pub(crate) fn new(
        start: ReplicaStart,
        journal: Arc<Journal>,
        config: &Config,
        seed: u64,
    ) -> Result<Self, LogError> {
        let ReplicaStart { spec, hard_state, progress, stale_commit, .. } = start;
        assert_eq!(progress.applied, hard_state.commit, "everything committed is replayed before the start");
        let members = progress.members.conf_state();
        let storage = GroupStorage::new(Arc::clone(&journal), &spec, &hard_state, members);
        let raft = RaftNode::new(config, &spec, seed, hard_state.commit, storage)
            .map_err(|error| raft_error(spec.id, &error))?;
        Ok(Self {
            own_node: progress.members.node(spec.replica),
            peers: Peers::new(*config.election_ticks.start()),
            flows: Vec::new(),
            members_changed: true,
            spec,
            raft,
            journal,
            progress,
            admission: Admission::new(config.uncommitted_bytes_max),
            role: None,
            state: RunState::Running,
            unsynced: Unsynced::new(stale_commit),
        })
    }

    pub(crate) fn spec(&self) -> &GroupSpec {
        &self.spec
    }

    fn is_stopped(&self) -> bool {
        self.state != RunState::Running
    }

    /// Begins an election.
    pub(crate) fn campaign(&mut self) -> Result<(), LogError> {
        if self.is_stopped() {
            return Ok(());
        }
        self.raft.campaign().map_err(|error| raft_error(self.spec.id, &error))
    }

    /// Transfers the leadership, if this replica leads.
    pub(crate) fn transfer(&mut self, to: ReplicaId) {
        if !self.is_stopped() {
            self.raft.transfer(to);
        }
    }

    /// Requests a read index. The leader answers after a majority has confirmed it.
    pub(crate) fn read_index(&mut self, token: u64) {
        if !self.is_stopped() {
            // Two nodes may use the same token, so the replica id makes it unique for Raft.
            let unique = [self.spec.replica.get().to_le_bytes(), token.to_le_bytes()].concat();
            self.raft.read_index(unique);
        }
    }

    /// Appends an entry at the leader. Followers do not forward proposals: a proposer finds the leader
    /// itself, so that its proposals arrive in order.
    pub(crate) fn propose(&mut self, proposal: Proposal) -> Result<(), Refusal> {
        let header = self.check(&proposal)?;
        let payload = match proposal.body {
            Body::Records { bytes, .. } | Body::Command(bytes) => bytes,
            Body::CloseBoot { .. } | Body::LogStart(_) => Bytes::new(),
        };
        let entry = eraftpb::Entry { data: header.encode(&payload), ..Default::default() };
        if !self.raft.append(entry) {
            return Err(Refusal::Full);
        }
        assert_eq!(
            self.raft.state().raft_log.last_index(),
            header.index.get(),
            "the entry stands where its envelope says"
        );
        self.admission.appended(&header);
        Ok(())
    }

    /// Returns the header of the entry, if the proposal would be appended now.
    pub(crate) fn check(&self, proposal: &Proposal) -> Result<Header, Refusal> {
        let raft = self.raft.state();
        if self.is_stopped() {
            return Err(Refusal::Stopped);
        }
        if !self.raft.is_leader() {
            return Err(Refusal::NotLeader { leader: self.raft.leader() });
        }
        if raft.lead_transferee.is_some() {
            return Err(Refusal::NotReady);
        }
        let index = Index::new(raft.raft_log.last_index()).next();
        let next = NextEntry { group: self.spec.id, term: self.raft.term(), index };
        let header = self.admission.check(proposal, next, &self.progress.ledger)?;
        let payload = match &proposal.body {
            Body::Records { bytes, .. } | Body::Command(bytes) => bytes.len(),
            Body::CloseBoot { .. } | Body::LogStart(_) => 0,
        };
        let uncommitted = u64::try_from(raft.uncommitted_size()).expect("a size is not negative");
        self.admission.check_bytes(uncommitted, (ENVELOPE_BYTES + payload) as u64)?;
        Ok(header)
    }

    /// Processes a message from a peer. If the sender says that this replica needs a snapshot, returns the
    /// sender and the lowest index that it may have.
    pub(crate) fn step(&mut self, message: Message) -> Option<(ReplicaId, Index)> {
        if self.is_stopped() || message.to() != self.spec.replica || self.is_removed(message.from()) {
            return None;
        }
        let (from, offer, sender) = (message.from(), message.snapshot_offer(), message.sender());
        self.peers.heard_from(from, sender);
        let mut raft = message.into_raft();
        if raft.get_msg_type() == MessageType::MsgPropose {
            return None;
        }
        if let Some(fault) = self.contradiction(&raft) {
            self.state = RunState::Contradicted(fault);
            return None;
        }
        if let Some((index, term)) = offer {
            if !self.log_contains(index, term) {
                return Some((from, index));
            }
            // Raft answers that it has the entries of the snapshot, and the leader continues with appends.
            let metadata = raft.mut_snapshot().mut_metadata();
            (metadata.index, metadata.term) = (index.get(), term.get());
            metadata.set_conf_state(self.raft.state().prs().conf().to_conf_state());
        }
        self.raft.step(raft);
        None
    }

    fn contradiction(&self, message: &eraftpb::Message) -> Option<Fault> {
        let log = LogSummary {
            term: self.raft.term(),
            last: Index::new(self.raft.state().raft_log.last_index()),
            applied: self.progress.applied,
            applied_term: self.progress.applied_term,
        };
        // A planted fault has to reach its checker.
        log.contradiction(message).filter(|_| !self.raft.has_sabotage())
    }

    fn log_contains(&self, index: Index, term: Term) -> bool {
        let log = &self.raft.state().raft_log;
        index.get() < log.committed || log.match_term(index.get(), term.get())
    }

    /// Notes that a follower is still receiving its snapshot.
    pub(crate) fn snapshot_requested(&mut self, peer: ReplicaId) {
        self.raft.snapshot_requested(peer);
    }

    /// Reports that a follower has installed its snapshot or has failed, so that Raft continues with it.
    pub(crate) fn report_snapshot(&mut self, peer: ReplicaId, success: bool) {
        if !self.is_stopped() {
            self.raft.report_snapshot(peer, success);
        }
    }

    /// Pauses the replication to these followers, and continues it to all others.
    pub(crate) fn pause_replication(&mut self, paused: &[ReplicaId]) {
        self.raft.pause_replication(paused);
    }

    /// Reports that a peer could not be reached, so that Raft probes it instead of streaming to it.
    pub(crate) fn unreachable(&mut self, peer: ReplicaId) {
        if !self.is_stopped() {
            self.raft.report_unreachable(peer);
        }
    }

    pub(crate) fn tick(&mut self) {
        if !self.is_stopped() {
            self.raft.tick();
            self.peers.tick();
            self.hand_over_without_vote();
        }
    }

    /// Resumes a deferred read for a follower.
    pub(crate) fn resume_read(&mut self, context: GetEntriesContext) {
        if !self.is_stopped() {
            self.raft.resume_read(context);
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        if self.is_stopped() {
            return self.state != RunState::Stopped;
        }
        self.raft.has_ready()
            || self.may_apply()
            || self.role != Some(self.role_now())
            || self.next_change_step().is_some()
    }

    fn may_apply(&self) -> bool {
        self.unsynced.committed > self.progress.applied && !self.unsynced.is_blocked()
    }

    /// Whether output waits for a write.
    pub(crate) fn awaits_write(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// The writes up to `synced` are on disk: releases the messages that have waited for them.
    pub(crate) fn persisted(&mut self, synced: WriteNumber, out: &mut Vec<Message>) {
        while let Some(write) = self.unsynced.pop_synced(synced) {
            if !self.is_stopped() {
                self.raft.persisted(write.ready);
                self.send(write.messages, out);
            }
        }
    }

    /// Adds changes to the open write, and the output that need not wait for it to the effects.
    pub(crate) fn collect(&mut self, writes: &mut WriteQueue, effects: &mut Effects) -> Result<(), LogError> {
        self.note_role(effects);
        self.continue_change();
        if self.is_stopped() {
            if let RunState::Contradicted(fault) = std::mem::replace(&mut self.state, RunState::Stopped) {
                effects.stopped.push((self.spec.id, fault));
            }
            return Ok(());
        }
        if self.raft.has_ready() || self.unsynced.stale_commit {
            self.take_ready(writes, effects)?;
        }
        if self.may_apply() {
            // A leader applies each entry before its followers do.
            let is_step = self.raft.in_steps && !self.leads();
            self.apply_committed(
                if is_step { self.progress.applied.next() } else { self.unsynced.committed },
                effects,
            );
            self.raft.applied(self.progress.applied);
        }
        self.note_role(effects);
        Ok(())
    }

    fn take_ready(&mut self, writes: &mut WriteQueue, effects: &mut Effects) -> Result<(), LogError> {
        let (group, blocks_all) = (self.spec.id, self.take_committed_change() | self.raft.take_new_vote());
        let mut ready = self.raft.ready();
        if !ready.snapshot().is_empty() {
            return Err(LogError::Raft { group, detail: "a snapshot that is not installed".into() });
        }
        let items = ready.take_entries().into_iter().map(|entry| LogItem::from_raft(group, entry)).collect();
        self.journal.append(group, items, &mut writes.batch);
        if std::mem::take(&mut self.unsynced.stale_commit) || blocks_all || ready.hs().is_some() {
            writes.set_hard_state(group, self.current_hard_state());
        }
        if blocks_all || ready.must_sync() {
            writes.request_hard_states();
            self.unsynced.add_write(writes.open(), blocks_all);
        }
        effects.reads.extend(ready.take_read_states().iter().filter_map(|read| self.read_ready(read)));
        if let Some(last) = ready.committed_entries().last() {
            self.unsynced.committed = Index::new(last.index);
        }
        let (number, is_leader) = (ready.number(), self.raft.is_leader());
        let mut messages = if is_leader { ready.take_messages() } else { ready.take_persisted_messages() };
        let skips_write =
            if ready.must_sync() { Sabotage::AnswerBeforeSync } else { Sabotage::EmptyReadyPassesWrite };
        if self.raft.is_sabotaged(skips_write) {
            self.send(std::mem::take(&mut messages), &mut effects.send_now);
        }
        self.unsynced.hold(number, &mut messages, is_leader);
        self.raft.collected(ready);
        if self.unsynced.is_empty() {
            self.raft.persisted(number);
        }
        self.send(messages, &mut effects.send_now);
        Ok(())
    }

    fn read_ready(&self, read: &raft::ReadState) -> Option<ReadReady> {
        let token = read.request_ctx.get(8..16)?.try_into().expect("eight bytes were taken");
        let (token, index) = (u64::from_le_bytes(token), Index::new(read.index));
        Some(ReadReady { group: self.spec.id, token, index })
    }

    /// Applies all entries up to `last`, in memory, and makes them visible to readers.
    fn apply_committed(&mut self, last: Index, effects: &mut Effects) {
        let range = (self.progress.applied.next(), last.next());
        let items: Vec<_> = {
            let tail = self.journal.tail(self.spec.id);
            let held = |index: u64| tail.get(Index::new(index)).cloned();
            (range.0.get()..range.1.get())
                .map(|i| held(i).expect("what is not applied is in memory"))
                .collect()
        };
        let result = self.progress.apply(&items, &mut effects.committed);
        let result = result.and_then(|changes| self.apply_member_changes(changes, effects));
        self.journal.set_applied(self.spec.id, self.progress.applied, &self.progress.ledger);
        if let Err(fault) = result {
            self.state = RunState::Stopped;
            self.admission.close();
            effects.stopped.push((self.spec.id, fault));
        }
    }

    fn send(&mut self, mut messages: Vec<eraftpb::Message>, out: &mut Vec<Message>) {
        if messages.is_empty() {
            return;
        }
        redundant::drop_redundant(&mut messages);
        let stored_by_all = self.stored_by_all_now();
        self.peers.stored_by_all = stored_by_all;
        let sender =
            SenderInfo { node: self.own_node, history_whole: self.is_history_whole(), stored_by_all };
        for message in messages {
            let node = self.node_of(ReplicaId::new(message.to));
            out.push(Message::new(self.spec.id, node, sender, message));
        }
    }

    /// Whether the replica leads and accepts proposals.
    pub(crate) fn leads(&self) -> bool {
        self.role_now().leads
    }

    fn role_now(&self) -> Role {
        let term = self.raft.term();
        let leads = self.raft.is_leader() && self.progress.applied_term == term && !self.is_stopped();
        Role { leads, term, leader: self.raft.leader() }
    }

    /// Reports a new role to the driver, and begins or ends the admission of proposals.
    fn note_role(&mut self, effects: &mut Effects) {
        let role = self.role_now();
        if role.leads && !self.admission.is_open_in(role.term) {
            let last = self.raft.state().raft_log.last_index();
            assert_eq!(last, self.progress.applied.get(), "nothing was admitted in this term yet");
            self.admission.open(role.term, self.progress.ledger.clone());
        }
        if !role.leads {
            self.admission.close();
        }
        if self.role != Some(role) {
            self.role = Some(role);
            effects.roles.push((self.spec.id, role));
        }
    }

    fn current_hard_state(&self) -> HardState {
        let raft = self.raft.state();
        HardState {
            term: Term::new(raft.term),
            vote: Some(raft.vote).filter(|id| *id != 0).map(ReplicaId::new),
            commit: Index::new(raft.raft_log.committed),
        }
    }
}

fn raft_error(group: GroupId, error: &raft::Error) -> LogError {
    LogError::Raft { group, detail: error.to_string() }
}
