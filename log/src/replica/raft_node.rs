//! Raft's state machine for one replica.
//!
//! Raft draws its election timeouts at random. Here they depend only on seed, group, replica and term, so that a
//! simulation can be repeated. Each method that may change the term sets the timeout again.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use raft::eraftpb::{self, ConfChangeV2, MessageType};
use raft::{GetEntriesContext, ProgressState, Raft, RawNode, Ready, SnapshotStatus, StateRole};

use super::sabotage;
use super::storage::GroupStorage;
use crate::config::{Config, Sabotage};
use crate::group::GroupSpec;
use crate::id::{GroupId, Index, ReplicaId, Term};

/// Ticks without a request after which a snapshot has failed: two seconds by default. A follower that
/// receives one asks much more often.
const SNAPSHOT_STALL_TICKS: u32 = 40;

/// Index of the snapshot that Raft waits for while the replication to a follower is paused. No follower reaches it.
const PAUSED: u64 = u64::MAX;
/// Bytes of an append without history under `Config::in_steps`. A leader fills the whole window of a follower in one turn.
const STEP_APPEND_BYTES: u64 = 16 * 1024;

/// Raft's state machine for one replica.
pub(super) struct RaftNode {
    node: RawNode<GroupStorage>,
    election_timeouts: ElectionTimeouts,
    /// Followers that receive a snapshot, each with the ticks since its last request.
    receiving_snapshot: BTreeMap<ReplicaId, u32>,
    /// Term and index of the last response that accepted an append.
    acknowledged: Option<(Term, Index)>,
    /// Term and vote at the last `Ready`.
    vote: (u64, u64),
    /// The highest response of each follower whose disk is ahead of this leader's.
    early_responses: BTreeMap<u64, eraftpb::Message>,
    /// Number of the last request for a read index. It begins with the seed, so that another start uses others.
    read_attempt: u64,
    /// Whether the replica applies one entry at a time while it does not lead.
    pub(super) in_steps: bool,
    sabotage: Option<Sabotage>,
}

impl RaftNode {
    /// Starts Raft. `applied` is the last entry that it must not return again.
    pub(super) fn new(
        config: &Config,
        spec: &GroupSpec,
        seed: u64,
        applied: Index,
        storage: GroupStorage,
    ) -> raft::Result<Self> {
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut settings = raft_config(config, spec.replica, applied);
        let in_steps = config.in_steps && !spec.history;
        if in_steps {
            settings.max_size_per_msg = settings.max_size_per_msg.min(STEP_APPEND_BYTES);
        }
        let node = RawNode::new(&settings, storage, &logger)?;
        let place = (spec.id, spec.replica);
        let election_timeouts = ElectionTimeouts { seed, place, ticks: config.election_ticks.clone() };
        let receiving_snapshot = BTreeMap::new();
        let mut raft = Self {
            vote: (node.raft.term, node.raft.vote),
            early_responses: BTreeMap::new(),
            node,
            election_timeouts,
            receiving_snapshot,
            acknowledged: None,
            read_attempt: seed,
            in_steps,
            sabotage: config.sabotage,
        };
        raft.set_election_timeout();
        Ok(raft)
    }

    /// Returns Raft's own state.
    pub(super) fn state(&self) -> &Raft<GroupStorage> {
        &self.node.raft
    }

    /// Whether this replica is the leader of its term.
    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The leader, if it is known.
    pub(super) fn leader(&self) -> Option<ReplicaId> {
        Some(self.node.raft.leader_id).filter(|id| *id != 0).map(ReplicaId::new)
    }

    /// The present term.
    pub(super) fn term(&self) -> Term {
        Term::new(self.node.raft.term)
    }

    /// Begins an election.
    pub(super) fn campaign(&mut self) -> raft::Result<()> {
        let result = if self.may_campaign() { self.node.campaign() } else { Ok(()) };
        self.set_election_timeout();
        result
    }

    /// An only voter wins at once, and Raft requires a new leader to have its whole log on disk.
    fn may_campaign(&self) -> bool {
        let raft = &self.node.raft;
        self.is_leader()
            || raft.raft_log.persisted == raft.raft_log.last_index()
            || !raft.prs().has_quorum(&[raft.id].into_iter().collect())
    }

    /// Advances the time by one tick. Reports a failure for followers that have stopped requesting their
    /// snapshot, so that Raft offers it again.
    pub(super) fn tick(&mut self) {
        if self.may_campaign() {
            self.node.tick();
        }
        self.set_election_timeout();
        self.repeat_timeout_now();
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        let receivers = raft.prs().iter().filter(|(_, progress)| {
            leads && progress.state == ProgressState::Snapshot && !is_paused(progress)
        });
        let receivers: Vec<_> = receivers.map(|(id, _)| ReplicaId::new(*id)).collect();
        self.receiving_snapshot.retain(|peer, _| receivers.contains(peer));
        for peer in receivers {
            let ticks = self.receiving_snapshot.entry(peer).or_default();
            *ticks += 1;
            if *ticks > SNAPSHOT_STALL_TICKS {
                self.report_snapshot(peer, false);
            }
        }
    }

    /// Tells the successor of a transfer again to begin its election, if it has the whole log.
    ///
    /// Raft does so once, and a follower ignores that while it has a change of members to apply. The group would refuse proposals
    /// for an election timeout, and then keep its leader. A repeat that comes after the election has an old term, and is dropped.
    fn repeat_timeout_now(&mut self) {
        let raft = &mut self.node.raft;
        let Some(successor) = raft.lead_transferee else { return };
        let last_index = raft.raft_log.last_index();
        if raft.prs().get(successor).is_some_and(|progress| progress.matched == last_index) {
            raft.send_timeout_now(successor);
        }
    }

    /// Processes a message from a peer. A message that Raft refuses is dropped, as a lossy network would do.
    pub(super) fn step(&mut self, mut message: eraftpb::Message) {
        sabotage::change_message(self.sabotage, &mut self.node.raft, &mut message);
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow if !self.may_campaign() => return,
            MessageType::MsgAppendResponse => self.limit_to_persisted(&mut message),
            _ => {}
        }
        let is_empty_append = message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        let (committed, queued) = (self.node.raft.raft_log.committed, self.node.raft.msgs.len());
        let accepted = is_acceptance(&message, self.node.raft.term).then_some((message.from, message.index));
        let _refused = self.node.step(message);
        if let Some((follower, index)) = accepted {
            self.end_probing(follower, index);
        }
        if self.node.raft.msgs.len() > queued {
            self.drop_repeated_response(is_empty_append && self.node.raft.raft_log.committed > committed);
        }
        sabotage::change_answers(self.sabotage, &mut self.node.raft);
        self.set_election_timeout();
    }

    /// Streams to a follower that has accepted a probe without entries. Raft does so only if the follower has got further.
    fn end_probing(&mut self, follower: u64, accepted: u64) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(follower)
            && progress.state == ProgressState::Probe
            && progress.matched == accepted
            && progress.next_idx == accepted + 1
        {
            progress.become_replicate();
        }
    }

    /// Sends a follower no further probe until it answers. Raft does so only after a probe with entries.
    pub(super) fn pause_probing(&mut self, follower: ReplicaId) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(follower.get()) {
            progress.pause();
        }
    }

    /// Takes the messages that the next `Ready` would have. [`RaftNode::return_messages`] has to follow.
    pub(super) fn take_messages(&mut self) -> Vec<eraftpb::Message> {
        std::mem::take(&mut self.node.raft.msgs)
    }

    pub(super) fn return_messages(&mut self, messages: Vec<eraftpb::Message>) {
        self.node.raft.msgs = messages;
    }

    /// Notes that the entries after `index` were not sent to a follower after all.
    pub(super) fn take_back_after(&mut self, follower: ReplicaId, index: u64) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(follower.get()) {
            progress.next_idx = progress.next_idx.min(index.max(progress.matched) + 1);
            // Raft's window cannot drop only its newest appends. The budget still counts the others.
            progress.ins.reset();
        }
    }

    /// Makes an append of the next stored entries for a follower, about `bytes_max` bytes. `None` if Raft's window is full, or
    /// the entries cannot be read now.
    pub(super) fn send_stored(&mut self, follower: ReplicaId, bytes_max: u64) -> Option<&eraftpb::Message> {
        let queued = self.node.raft.msgs.len();
        self.node.store().allowed_bytes.set(Some(bytes_max));
        self.node.raft.send_append(follower.get());
        self.node.store().allowed_bytes.set(None);
        self.node.raft.msgs.get(queued).filter(|message| !message.entries.is_empty())
    }

    /// Lets an acknowledgement count only as far as this leader's own disk has come, and keeps the rest for later. So the leader
    /// applies each entry before any follower does. Drivers rely on that: what a client was told is in the leader's state.
    fn limit_to_persisted(&mut self, response: &mut eraftpb::Message) {
        let persisted = self.node.raft.raft_log.persisted;
        if self.is_leader()
            && response.term == self.node.raft.term
            && !response.reject
            && response.index > persisted
        {
            if response.index > self.early_acknowledgement(ReplicaId::new(response.from)) {
                self.early_responses.insert(response.from, response.clone());
            }
            response.index = persisted;
        }
    }

    /// The last entry that a follower has acknowledged ahead of this leader's disk, or 0.
    pub(super) fn early_acknowledgement(&self, follower: ReplicaId) -> u64 {
        self.early_responses.get(&follower.get()).map_or(0, |response| response.index)
    }

    /// Drops the newest message if it acknowledges the same entries as the last one did, and answers an append that has
    /// `only_committed`. That saves one of four messages per entry and follower.
    ///
    /// If the earlier response was lost, the leader sends an empty append after each heartbeat. It is answered as soon as it has no
    /// new commit index.
    fn drop_repeated_response(&mut self, only_committed: bool) {
        let messages = &mut self.node.raft.msgs;
        let Some(response) = messages.last() else { return };
        if response.get_msg_type() != MessageType::MsgAppendResponse || response.reject {
            return;
        }
        let position = (Term::new(response.term), Index::new(response.index));
        if self.acknowledged.replace(position) == Some(position) && only_committed {
            messages.pop();
        }
    }

    /// Drops the queued heartbeats for a follower, except those that confirm a read.
    pub(super) fn drop_heartbeats(&mut self, to: ReplicaId) {
        self.node.raft.msgs.retain(|message| !is_plain(message, MessageType::MsgHeartbeat, to));
    }

    /// Removes the response to a heartbeat of `leader` if Raft has no other output. Returns whether it did.
    ///
    /// If the heartbeat has advanced the commit index, the response is dropped: the leader has just heard from this replica.
    pub(super) fn take_only_heartbeat_response(&mut self, leader: ReplicaId) -> bool {
        let is_response = |last: &mut _| is_plain(last, MessageType::MsgHeartbeatResponse, leader);
        let Some(response) = self.node.raft.msgs.pop_if(is_response) else { return false };
        let is_only = !self.node.has_ready();
        let log = &self.node.raft.raft_log;
        if !is_only && log.committed <= log.applied {
            self.node.raft.msgs.push(response);
        }
        is_only
    }

    /// Appends an entry at the leader. Returns false if Raft refuses it: during a transfer of the leadership,
    /// and above the limit of uncommitted bytes.
    pub(super) fn append(&mut self, entry: eraftpb::Entry) -> bool {
        let mut message = eraftpb::Message { from: self.node.raft.id, ..Default::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(vec![entry].into());
        self.node.raft.step(message).is_ok()
    }

    /// Appends a change of members at the leader. Returns false above the limit of uncommitted bytes.
    ///
    /// Raft does the same with a proposal, which would have to be in Raft's own encoding.
    pub(super) fn append_change(&mut self, mut entry: eraftpb::Entry) -> bool {
        entry.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
        let raft = &mut self.node.raft;
        if !raft.append_entry(&mut [entry]) {
            return false;
        }
        raft.pending_conf_index = raft.raft_log.last_index();
        raft.bcast_append();
        true
    }

    /// Applies a committed change of members.
    pub(super) fn apply_change(&mut self, change: &ConfChangeV2) -> raft::Result<()> {
        self.node.apply_conf_change(change).map(drop)
    }

    /// Transfers the leadership to another replica, if this one leads.
    pub(super) fn transfer(&mut self, to: ReplicaId) {
        if self.is_leader() {
            self.node.transfer_leader(to.get());
        }
    }

    /// Tells a follower to begin an election now.
    pub(super) fn start_election_at(&mut self, follower: ReplicaId) {
        self.node.raft.send_timeout_now(follower.get());
    }

    /// Requests a read index. The context of the answer begins with `context`.
    pub(super) fn read_index(&mut self, mut context: Vec<u8>) {
        // With the same context, a late response to an earlier attempt would confirm this one at a deposed leader.
        self.read_attempt = self.read_attempt.wrapping_add(1);
        context.extend(self.read_attempt.to_le_bytes());
        self.node.read_index(context);
    }

    /// Notes that a follower is still receiving its snapshot.
    pub(super) fn snapshot_requested(&mut self, peer: ReplicaId) {
        if let Some(ticks) = self.receiving_snapshot.get_mut(&peer) {
            *ticks = 0;
        }
    }

    /// Reports that a follower has installed its snapshot or has failed, so that Raft continues with it.
    pub(super) fn report_snapshot(&mut self, peer: ReplicaId, success: bool) {
        self.receiving_snapshot.remove(&peer);
        if self.node.raft.prs().get(peer.get()).is_some_and(is_paused) {
            return;
        }
        let status = if success { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(peer.get(), status);
    }

    /// Pauses the replication to these followers, and continues it to all others. Raft sends only heartbeats to a
    /// follower that it takes for the receiver of a snapshot.
    pub(super) fn pause_replication(&mut self, paused: &[ReplicaId]) {
        let (leads, own) = (self.is_leader(), self.node.raft.id);
        for (id, progress) in self.node.raft.mut_prs().iter_mut().filter(|(id, _)| leads && **id != own) {
            if paused.contains(&ReplicaId::new(*id)) {
                progress.become_snapshot(PAUSED);
            } else if is_paused(progress) {
                progress.snapshot_failure();
                progress.become_probe();
            }
        }
    }

    /// Reports that a peer could not be reached, so that Raft probes it instead of streaming to it.
    pub(super) fn report_unreachable(&mut self, peer: ReplicaId) {
        self.node.report_unreachable(peer.get());
    }

    /// Resumes a deferred read for a follower.
    pub(super) fn resume_read(&mut self, context: GetEntriesContext) {
        self.node.on_entries_fetched(context);
    }

    /// Whether [`RaftNode::ready`] has output.
    pub(super) fn has_ready(&self) -> bool {
        self.node.has_ready()
    }

    /// Returns Raft's output. [`RaftNode::collected`] has to follow.
    pub(super) fn ready(&mut self) -> Ready {
        self.node.ready()
    }

    /// Whether term or vote have changed since the last call.
    pub(super) fn take_new_vote(&mut self) -> bool {
        let vote = (self.node.raft.term, self.node.raft.vote);
        std::mem::replace(&mut self.vote, vote) != vote
    }

    /// Reports that the entries of `ready` are in the journal.
    pub(super) fn collected(&mut self, ready: Ready) {
        self.node.advance_append_async(ready);
    }

    /// Reports that all output up to the `Ready` with this number is on disk.
    pub(super) fn persisted(&mut self, ready: u64) {
        self.node.on_persist_ready(ready);
        for response in std::mem::take(&mut self.early_responses).into_values() {
            self.step(response);
        }
    }

    pub(super) fn has_sabotage(&self) -> bool {
        cfg!(debug_assertions) && self.sabotage.is_some()
    }

    pub(super) fn is_sabotaged(&self, sabotage: Sabotage) -> bool {
        sabotage.is_in(self.sabotage)
    }

    /// Reports that all entries up to `index` are applied.
    pub(super) fn applied(&mut self, index: Index) {
        self.node.advance_apply_to(index.get());
        self.set_election_timeout();
    }

    /// Replaces the timeout that Raft has drawn at random.
    fn set_election_timeout(&mut self) {
        let ticks = self.election_timeouts.timeout(self.node.raft.term);
        self.node.raft.set_randomized_election_timeout(ticks);
    }
}

/// Whether a message has this kind and receiver, and confirms no read.
fn is_plain(message: &eraftpb::Message, kind: MessageType, to: ReplicaId) -> bool {
    message.get_msg_type() == kind && message.to == to.get() && message.context.is_empty()
}

fn is_acceptance(message: &eraftpb::Message, term: u64) -> bool {
    message.get_msg_type() == MessageType::MsgAppendResponse && !message.reject && message.term == term
}

fn is_paused(progress: &raft::Progress) -> bool {
    progress.pending_snapshot == PAUSED
}

/// Election timeouts of one replica.
struct ElectionTimeouts {
    seed: u64,
    place: (GroupId, ReplicaId),
    ticks: RangeInclusive<u32>,
}

impl ElectionTimeouts {
    /// Timeout in a term, in ticks.
    fn timeout(&self, term: u64) -> usize {
        let mut mixed = self.seed;
        for part in [u64::from(self.place.0.get()), self.place.1.get(), term] {
            mixed = mix(mixed ^ part);
        }
        let span = u64::from(self.ticks.end() - self.ticks.start()) + 1;
        let ticks = u64::from(*self.ticks.start()) + mixed % span;
        usize::try_from(ticks).expect("a number of ticks fits")
    }
}

/// Last step of SplitMix64: every bit of the input affects every bit of the output.
fn mix(mut x: u64) -> u64 {
    x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

fn raft_config(config: &Config, replica: ReplicaId, applied: Index) -> raft::Config {
    let ticks = |number: u32| usize::try_from(number).expect("a number of ticks fits");
    let (first, last) = (*config.election_ticks.start(), *config.election_ticks.end());
    raft::Config {
        id: replica.get(),
        election_tick: ticks(first),
        heartbeat_tick: ticks(config.heartbeat_ticks),
        applied: applied.get(),
        // The library's default of 0 would send every entry alone.
        max_size_per_msg: config.message_bytes_max,
        max_inflight_msgs: ticks(config.inflight_messages_max),
        // Pre-vote refuses candidates during a leader's lease only together with check-quorum.
        check_quorum: true,
        pre_vote: true,
        min_election_tick: ticks(first),
        max_election_tick: ticks(last) + 1,
        max_uncommitted_size: config.uncommitted_bytes_max,
        max_committed_size_per_ready: config.committed_bytes_max,
        ..raft::Config::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::journal::Journal;
    use crate::key::hard_state::HardState;
    use crate::load::{FIRST_ORIGIN, FIRST_TERM};
    use crate::store::MemoryStore;

    fn timeouts(replica: u64) -> Vec<usize> {
        let place = (GroupId::new(3), ReplicaId::new(replica));
        let timeouts = ElectionTimeouts { seed: 7, place, ticks: 10..=20 };
        (1..100).map(|term| timeouts.timeout(term)).collect()
    }

    #[test]
    fn election_timeouts_lie_in_their_range_and_can_be_repeated() {
        assert_eq!(timeouts(1), timeouts(1));
        assert_ne!(timeouts(1), timeouts(2));
        let seen: std::collections::BTreeSet<usize> = timeouts(1).into_iter().collect();
        assert_eq!((seen.first(), seen.last()), (Some(&10), Some(&20)));
    }

    #[test]
    fn each_attempt_of_a_read_has_another_context() {
        let spec =
            GroupSpec { id: GroupId::new(1), history: false, replica: ReplicaId::new(1), voters: Vec::new() };
        let journal = Arc::new(Journal::new(Arc::new(MemoryStore::new()), u64::MAX, u64::MAX));
        journal.add_group(spec.id);
        journal.open(spec.id, (FIRST_ORIGIN, FIRST_TERM), FIRST_ORIGIN, false).expect("the log is empty");
        let hard_state = HardState { term: FIRST_TERM, vote: None, commit: FIRST_ORIGIN };
        let storage = GroupStorage::new(journal, &spec, &hard_state, ([1, 2, 3], []).into());
        let mut raft = RaftNode::new(&Config::default(), &spec, 7, FIRST_ORIGIN, storage)
            .expect("the settings are valid");
        raft.node.raft.become_follower(FIRST_TERM.get(), 2);
        let [first, second] = [(); 2].map(|()| {
            raft.read_index(b"token".to_vec());
            raft.node.raft.msgs.pop().expect("it asks its leader").entries[0].data.clone()
        });
        assert!(first != second && first.starts_with(b"token") && second.starts_with(b"token"));
    }
}
