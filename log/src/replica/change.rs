//! Changes of members: a leader begins and completes them, and every replica applies their committed steps.
//!
//! A commit index that covers a change of members is on disk before any message reveals it, and so is the
//! commit index that came with an entry after such a change. So a replica that has the second of two changes
//! in its log, also after a crash, knows that the first is committed. No election is held under members that
//! are two changes old, and any two majorities that are asked overlap.

use std::sync::Arc;

use raft::{ProgressState, eraftpb};

use super::Replica;
use crate::config::Sabotage;
use crate::effects::Effects;
use crate::fault::Fault;
use crate::group::Contacts;
use crate::id::{Index, NodeId, ReplicaId};
use crate::members::{Change, ChangeStep, Members, Standing};
use crate::progress::{AppliedChange, KeptRecords};
use crate::proposal::ChangeRefusal;

impl Replica {
    /// Begins a change at the leader, which completes it without further calls; see `Effects::members`.
    pub(crate) fn change(&mut self, changes: &[Change]) -> Result<(), ChangeRefusal> {
        let step = self.first_change_step(changes)?;
        self.append_change_step(&step)
    }

    /// Returns the first step of a change, if it may begin now.
    fn first_change_step(&self, changes: &[Change]) -> Result<ChangeStep, ChangeRefusal> {
        let raft = self.raft.state();
        if self.is_stopped() {
            return Err(ChangeRefusal::Stopped);
        }
        if !self.raft.is_leader() {
            return Err(ChangeRefusal::NotLeader { leader: self.raft.leader() });
        }
        if !self.admission.is_open() || raft.lead_transferee.is_some() {
            return Err(ChangeRefusal::NotReady);
        }
        let members = &self.progress.members;
        if !members.is_stable() || raft.has_pending_conf() {
            return Err(ChangeRefusal::UnderWay);
        }
        changes.iter().try_for_each(|change| self.check_change(*change))?;
        let step = match changes {
            [change] if members.keeps_voters(*change) => ChangeStep::Simple(*change),
            _ => ChangeStep::EnterJoint(changes.to_vec()),
        };
        let next = members.after(&step).ok_or(ChangeRefusal::Contradiction)?;
        self.check_voters(&next)?;
        Ok(step)
    }

    fn check_change(&self, change: Change) -> Result<(), ChangeRefusal> {
        let members = &self.progress.members;
        let replica = change.replica();
        let standing = members.standing(replica);
        match change {
            Change::AddLearner(..) if replica <= members.highest() => {
                Err(ChangeRefusal::Used { replica, highest: members.highest() })
            }
            Change::AddLearner(..) => Ok(()),
            Change::Promote(_) if standing != Some(Standing::Learner) => Err(ChangeRefusal::Member(replica)),
            Change::Promote(_) if !self.is_caught_up(replica) => Err(ChangeRefusal::Behind(replica)),
            Change::Promote(_) if !self.has_history(replica) => Err(ChangeRefusal::NotWhole(replica)),
            Change::Promote(_) => Ok(()),
            Change::Demote(_) if standing != Some(Standing::Voter) => Err(ChangeRefusal::Member(replica)),
            Change::Remove(_) if standing.is_none() => Err(ChangeRefusal::Member(replica)),
            Change::Demote(_) | Change::Remove(_) if replica == self.spec.replica => {
                Err(ChangeRefusal::Leads(replica))
            }
            Change::Demote(_) | Change::Remove(_) => Ok(()),
        }
    }

    /// Checks the voters after a change. A majority of them must be reachable and have the whole history. If
    /// the change removes a voter, all remaining voters that are reachable must have the whole history.
    fn check_voters(&self, next: &Members) -> Result<(), ChangeRefusal> {
        let members = &self.progress.members;
        let goes = members.voters().any(|voter| next.standing(voter) != Some(Standing::Voter));
        if !goes && next.voters().eq(members.voters()) {
            return Ok(());
        }
        let up = |replica: ReplicaId| replica == self.spec.replica || self.peers.is_active(replica);
        if let Some(voter) = next.voters().find(|voter| goes && up(*voter) && !self.has_history(*voter)) {
            return Err(ChangeRefusal::NotWhole(voter));
        }
        let good = next.voters().filter(|voter| up(*voter) && self.has_history(*voter)).count();
        if good * 2 > next.voters().count() { Ok(()) } else { Err(ChangeRefusal::NoMajority) }
    }

    /// Whether a follower is reachable and lacks little of the log.
    fn is_caught_up(&self, replica: ReplicaId) -> bool {
        let raft = self.raft.state();
        let near = |progress: &raft::Progress| {
            self.is_replicating(progress)
                && progress.matched.saturating_add(CAUGHT_UP_ENTRIES) >= raft.raft_log.last_index()
        };
        self.peers.is_active(replica) && raft.prs().get(replica.get()).is_some_and(near)
    }

    /// Whether a follower accepts entries, or has all of them. In an idle group Raft keeps a follower in the state
    /// `Probe` after a snapshot or a lost connection, because only a new entry ends that state.
    fn is_replicating(&self, progress: &raft::Progress) -> bool {
        progress.state == ProgressState::Replicate
            || progress.matched == self.raft.state().raft_log.last_index()
    }

    fn has_history(&self, replica: ReplicaId) -> bool {
        if replica == self.spec.replica {
            self.is_history_whole()
        } else {
            self.peers.is_history_whole(replica) == Some(true)
        }
    }

    /// Whether this replica has all records from the log start on.
    pub(super) fn is_history_whole(&self) -> bool {
        self.journal.tail(self.spec.id).missing_below.is_none()
    }

    fn append_change_step(&mut self, step: &ChangeStep) -> Result<(), ChangeRefusal> {
        let entry = eraftpb::Entry { data: step.encode(), ..Default::default() };
        if self.raft.append_change(entry) { Ok(()) } else { Err(ChangeRefusal::Full) }
    }

    /// The next step that this leader has to append for a change in progress. A leader that has lost its vote
    /// leaves the step to its successor.
    pub(super) fn next_change_step(&self) -> Option<ChangeStep> {
        let raft = self.raft.state();
        let may = self.admission.is_open()
            && raft.lead_transferee.is_none()
            && !raft.has_pending_conf()
            && !self.has_no_vote();
        if may { self.progress.members.next_step() } else { None }
    }

    /// Appends the next step of a change in progress.
    pub(super) fn continue_change(&mut self) {
        if let Some(step) = self.next_change_step() {
            // With too many uncommitted bytes, the next turn tries again.
            let _full = self.append_change_step(&step);
        }
    }

    fn has_no_vote(&self) -> bool {
        !matches!(
            self.progress.members.standing(self.spec.replica),
            Some(Standing::Voter | Standing::Incoming)
        )
    }

    /// Transfers the leadership if this leader has lost its vote.
    pub(super) fn hand_over_without_vote(&mut self) {
        let transfers = self.raft.state().lead_transferee.is_some();
        if self.raft.is_leader() && self.has_no_vote() && !transfers {
            self.transfer_away();
        }
    }

    /// Transfers the leadership to the reachable voter with the longest log, and returns it.
    pub(crate) fn transfer_away(&mut self) -> Option<ReplicaId> {
        let raft = self.raft.state();
        let leads = !self.is_stopped() && self.raft.is_leader();
        let others = self.progress.members.voters().filter(|voter| *voter != self.spec.replica);
        let able = others.filter_map(|voter| {
            let progress = raft.prs().get(voter.get())?;
            let able = progress.state == ProgressState::Replicate && self.peers.is_active(voter);
            able.then_some((
                progress.matched.max(self.raft.early_acknowledgement(voter)),
                std::cmp::Reverse(voter),
            ))
        });
        let (_, std::cmp::Reverse(to)) = able.max().filter(|_| leads)?;
        self.transfer(to);
        Some(to)
    }

    /// Transfers the leadership at once, because the disk is stalled. Raft would wait for acknowledgements, which count only
    /// after this replica's own write.
    pub(crate) fn resign(&mut self) {
        if let Some(to) = self.transfer_away() {
            self.raft.start_election_at(to);
        }
    }

    /// Whether this leader has committed a change of members since the last call. Its messages would reveal the commit index,
    /// which has to be synced first.
    pub(super) fn take_committed_change(&mut self) -> bool {
        let raft = self.raft.state();
        let change = Index::new(raft.pending_conf_index);
        self.raft.is_leader()
            && raft.has_pending_conf()
            && raft.raft_log.committed >= change.get()
            && std::mem::replace(&mut self.unsynced.written_change, change) < change
            && !self.raft.is_sabotaged(Sabotage::RevealChangeEarly)
    }

    /// Passes applied changes of members to Raft and to the driver.
    pub(super) fn apply_member_changes(
        &mut self,
        changes: Vec<AppliedChange>,
        effects: &mut Effects,
    ) -> Result<(), Fault> {
        for AppliedChange { index, step, before, after } in changes {
            let fault = Fault::Members { index };
            let change = before.conf_change(&step).ok_or(fault.clone())?;
            self.raft.apply_change(&change).map_err(|_| fault)?;
            self.own_node = after.node(self.spec.replica).or(self.own_node);
            self.members_changed = true;
            effects.members.push((self.spec.id, after));
        }
        Ok(())
    }

    /// Returns the records to write for a change of members after which the node has no state to persist.
    pub(crate) fn keep_members(&mut self) -> Option<KeptRecords> {
        if !std::mem::take(&mut self.members_changed) {
            return None;
        }
        self.progress.keep_members()
    }

    /// Whether a replica was removed from the group: its id is not above the highest known one, and it is not
    /// a member. A replica with a higher id may be newer than the members known here.
    pub(super) fn is_removed(&self, replica: ReplicaId) -> bool {
        let members = &self.progress.members;
        members.standing(replica).is_none() && replica <= members.highest()
    }

    /// Node of a replica, if it is known.
    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.progress.members.node(replica).or_else(|| self.peers.node(replica))
    }

    /// Adds the contacts that the recovery of this replica knew.
    pub(crate) fn add_contacts(&mut self, contacts: &Contacts) {
        self.peers.add_contacts(contacts);
    }

    /// Replicas that can be asked for data, without this one.
    pub(crate) fn contacts(&self) -> Contacts {
        let members = self.progress.members.all().map(|(replica, node, _)| (replica, node));
        let heard = self.peers.nodes().filter(|(replica, _)| !self.is_removed(*replica));
        heard.chain(members).filter(|(replica, _)| *replica != self.spec.replica).collect()
    }

    /// Members at the applied index.
    pub(crate) fn members(&self) -> &Arc<Members> {
        &self.progress.members
    }
}

/// Entries that a learner may lack when it is promoted: a fraction of a second at full load.
const CAUGHT_UP_ENTRIES: u64 = 256;
