//! Members of a group, and the steps that change them.
//!
//! ```text
//!         Simple, EnterJoint: AddLearner       EnterJoint: Promote
//! absent -------------------------------> learner ---------------> incoming --LeaveJoint--> voter
//!    ^                                     |   ^                                              |
//!    |<---- Simple, EnterJoint: Remove ----'   |                    EnterJoint: Demote, Remove |
//!    |                                         |                                              v
//!    |                                         '------------- LeaveJoint: Demote ------- outgoing
//!    '---------- Simple: Remove ---------- leaving <--------- LeaveJoint: Remove -------------'
//! ```
//!
//! Members depend only on the log, so all replicas agree on them. A voter that is removed first loses its
//! vote, and only the next entry removes it. A replica that has this entry knows that the vote is gone, so a
//! majority of the others can elect a leader without the removed replica.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};

use crate::id::{NodeId, ReplicaId};

/// Requested change of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a replica that receives the log and has no vote. Its id must be higher than that of every replica
    /// that ever belonged to the group.
    AddLearner(ReplicaId, NodeId),
    /// Gives a learner a vote.
    Promote(ReplicaId),
    /// Takes the vote from a voter, which stays as a learner.
    Demote(ReplicaId),
    /// Removes a replica. A voter first loses its vote; the leader removes it afterwards without further
    /// calls.
    Remove(ReplicaId),
}

impl Change {
    /// The replica that changes.
    pub fn replica(self) -> ReplicaId {
        match self {
            Self::AddLearner(replica, _)
            | Self::Promote(replica)
            | Self::Demote(replica)
            | Self::Remove(replica) => replica,
        }
    }
}

/// Standing of a replica among the members of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Votes.
    Voter,
    /// Receives the log and does not vote.
    Learner,
    /// Gains its vote by the change in progress.
    Incoming,
    /// Loses its vote by the change in progress.
    Outgoing,
    /// Has lost its vote, and will be removed by the leader.
    Leaving,
}

/// The members of a group, with their nodes.
///
/// Invariant: there is a voter, and no id is above `highest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The highest id that a replica of the group ever had.
    highest: ReplicaId,
    by_id: BTreeMap<ReplicaId, Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Member {
    node: NodeId,
    /// Votes. During a joint change, votes in the new configuration.
    is_voter: bool,
    /// Votes in the old configuration of a joint change.
    was_voter: bool,
    /// Will be removed.
    is_leaving: bool,
}

/// Change of the members by one entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChangeStep {
    /// Begins a joint change: from here on decisions need two majorities.
    EnterJoint(Vec<Change>),
    /// Ends a joint change.
    LeaveJoint,
    /// Changes one replica that has no vote, before or after.
    Simple(Change),
    /// Replaces all members. Written to a closed log after a majority was lost.
    Recover {
        /// The only voter.
        voter: (ReplicaId, NodeId),
        learners: Vec<(ReplicaId, NodeId)>,
        /// No later replica gets an id up to this one.
        highest: ReplicaId,
    },
}

impl Members {
    /// The first members of a group, all of them voters.
    pub(crate) fn founding(voters: &[(ReplicaId, NodeId)]) -> Self {
        let member = |node| Member { node, is_voter: true, was_voter: false, is_leaving: false };
        let by_id: BTreeMap<_, _> = voters.iter().map(|(replica, node)| (*replica, member(*node))).collect();
        Self { highest: by_id.keys().last().copied().unwrap_or_default(), by_id }
    }

    /// All replicas with their nodes, ordered by id.
    pub fn all(&self) -> impl Iterator<Item = (ReplicaId, NodeId, Standing)> {
        let joint = self.is_joint();
        self.by_id.iter().map(move |(replica, member)| (*replica, member.node, member.standing(joint)))
    }

    /// Standing of a replica, if it is a member.
    pub fn standing(&self, replica: ReplicaId) -> Option<Standing> {
        Some(self.by_id.get(&replica)?.standing(self.is_joint()))
    }

    /// Node of a replica, if it is a member.
    pub fn node(&self, replica: ReplicaId) -> Option<NodeId> {
        Some(self.by_id.get(&replica)?.node)
    }

    /// Whether a joint change is in progress, so that decisions need two majorities.
    pub(crate) fn is_joint(&self) -> bool {
        self.by_id.values().any(|member| member.was_voter)
    }

    /// Whether no change is in progress: no replica gains or loses a vote, or is removed.
    pub fn is_stable(&self) -> bool {
        !self.by_id.values().any(|member| member.was_voter || member.is_leaving)
    }

    /// The highest id that a replica of the group ever had.
    pub fn highest(&self) -> ReplicaId {
        self.highest
    }

    /// Replicas that vote after the change in progress.
    pub fn voters(&self) -> impl Iterator<Item = ReplicaId> {
        self.by_id.iter().filter(|(_, member)| member.is_voter).map(|(replica, _)| *replica)
    }

    /// The sets of replicas of which a decision needs a majority: the voters, and during a joint change also the former ones.
    pub fn voter_sets(&self) -> Vec<Vec<ReplicaId>> {
        let former = self.by_id.iter().filter(|(_, member)| member.was_voter).map(|(replica, _)| *replica);
        let sets = [self.voters().collect::<Vec<_>>(), former.collect()];
        sets.into_iter().filter(|set| !set.is_empty()).collect()
    }

    fn has_voter(&self) -> bool {
        self.voters().next().is_some()
    }

    /// Whether this replica is the only member.
    pub(crate) fn is_only_member(&self, replica: ReplicaId) -> bool {
        self.by_id.keys().all(|other| *other == replica)
    }

    /// Whether this replica alone is a majority.
    pub(crate) fn is_only_voter(&self, replica: ReplicaId) -> bool {
        self.by_id.iter().all(|(other, member)| *other == replica || !(member.is_voter || member.was_voter))
    }

    /// The next step that the leader has to append for the change in progress.
    pub(crate) fn next_step(&self) -> Option<ChangeStep> {
        if self.is_joint() {
            return Some(ChangeStep::LeaveJoint);
        }
        let leaving = self.by_id.iter().find(|(_, member)| member.is_leaving);
        leaving.map(|(replica, _)| ChangeStep::Simple(Change::Remove(*replica)))
    }

    /// Returns the members after a step; `None` if the step is invalid, which the leader has excluded.
    pub(crate) fn after(&self, step: &ChangeStep) -> Option<Self> {
        let mut next = self.clone();
        match step {
            ChangeStep::EnterJoint(changes) => {
                let named: BTreeSet<_> = changes.iter().map(|change| change.replica()).collect();
                if self.is_joint() || changes.is_empty() || named.len() != changes.len() {
                    return None;
                }
                next.by_id.values_mut().for_each(|member| member.was_voter = member.is_voter);
                changes.iter().try_for_each(|change| next.apply(*change))?;
            }
            ChangeStep::LeaveJoint if self.is_joint() => {
                next.by_id.values_mut().for_each(|member| member.was_voter = false);
            }
            ChangeStep::Simple(change) if !self.is_joint() && self.keeps_voters(*change) => {
                next.apply(*change)?
            }
            ChangeStep::Recover { voter, learners, highest } => {
                let member = |&(replica, node): &(ReplicaId, NodeId)| {
                    (
                        replica,
                        Member { node, is_voter: replica == voter.0, was_voter: false, is_leaving: false },
                    )
                };
                next.by_id = learners.iter().chain([voter]).map(member).collect();
                next.highest = next.by_id.keys().copied().fold(next.highest.max(*highest), ReplicaId::max);
            }
            ChangeStep::LeaveJoint | ChangeStep::Simple(_) => return None,
        }
        Some(next).filter(Self::has_voter)
    }

    /// Whether a change leaves the voters as they are.
    pub(crate) fn keeps_voters(&self, change: Change) -> bool {
        match change {
            Change::AddLearner(..) => true,
            Change::Promote(_) | Change::Demote(_) => false,
            Change::Remove(replica) => self.by_id.get(&replica).is_some_and(|member| !member.is_voter),
        }
    }

    fn apply(&mut self, change: Change) -> Option<()> {
        match change {
            Change::AddLearner(replica, node) if replica > self.highest => {
                self.highest = replica;
                self.by_id
                    .insert(replica, Member { node, is_voter: false, was_voter: false, is_leaving: false });
            }
            Change::AddLearner(..) => return None,
            Change::Promote(replica) => {
                let member =
                    self.by_id.get_mut(&replica).filter(|member| !member.is_voter && !member.is_leaving)?;
                member.is_voter = true;
            }
            Change::Demote(replica) => {
                let member =
                    self.by_id.get_mut(&replica).filter(|member| member.is_voter && member.was_voter)?;
                member.is_voter = false;
            }
            Change::Remove(replica) => {
                let member = self.by_id.get_mut(&replica)?;
                match (member.is_voter, member.was_voter) {
                    (true, true) => (member.is_voter, member.is_leaving) = (false, true),
                    (false, false) => drop(self.by_id.remove(&replica)),
                    // The vote of this replica is changing by another step.
                    _ => return None,
                }
            }
        }
        Some(())
    }

    /// Converts the members for Raft.
    pub(crate) fn conf_state(&self) -> ConfState {
        let ids = |which: fn(&Member) -> bool| {
            self.by_id.iter().filter(|(_, member)| which(member)).map(|(replica, _)| replica.get()).collect()
        };
        ConfState {
            voters: ids(|member| member.is_voter),
            voters_outgoing: ids(|member| member.was_voter),
            learners: ids(|member| !member.is_voter && !member.was_voter),
            learners_next: ids(|member| !member.is_voter && member.was_voter),
            ..ConfState::default()
        }
    }

    /// Converts a step for Raft; `None` for `Recover`, which Raft never sees.
    pub(crate) fn conf_change(&self, step: &ChangeStep) -> Option<ConfChangeV2> {
        let mut change = ConfChangeV2::default();
        match step {
            ChangeStep::EnterJoint(changes) => {
                change.set_transition(ConfChangeTransition::Explicit);
                let singles: Vec<_> = changes.iter().map(|change| self.conf_change_single(*change)).collect();
                change.set_changes(singles.into());
            }
            ChangeStep::Simple(one) => change.set_changes(vec![self.conf_change_single(*one)].into()),
            ChangeStep::LeaveJoint => {}
            ChangeStep::Recover { .. } => return None,
        }
        Some(change)
    }

    fn conf_change_single(&self, change: Change) -> ConfChangeSingle {
        let mut raft = ConfChangeSingle { node_id: change.replica().get(), ..ConfChangeSingle::default() };
        raft.set_change_type(match change {
            Change::AddLearner(..) => ConfChangeType::AddLearnerNode,
            Change::Promote(_) => ConfChangeType::AddNode,
            Change::Remove(_) if self.keeps_voters(change) => ConfChangeType::RemoveNode,
            Change::Remove(_) | Change::Demote(_) => ConfChangeType::AddLearnerNode,
        });
        raft
    }
}

impl Member {
    fn standing(self, joint: bool) -> Standing {
        match (self.is_voter, self.was_voter) {
            (true, false) if joint => Standing::Incoming,
            (true, _) => Standing::Voter,
            (false, true) => Standing::Outgoing,
            (false, false) if self.is_leaving => Standing::Leaving,
            (false, false) => Standing::Learner,
        }
    }
}

/// Conversion to and from the rows of `key/members.rs`.
impl Members {
    /// Replica, node and flags of each member.
    pub(crate) fn rows(&self) -> impl ExactSizeIterator<Item = (ReplicaId, NodeId, u8)> {
        self.by_id.iter().map(|(replica, member)| {
            let Member { node, is_voter, was_voter, is_leaving } = *member;
            (*replica, node, u8::from(is_voter) | u8::from(was_voter) << 1 | u8::from(is_leaving) << 2)
        })
    }

    /// Returns the members of these rows; `None` if a flag is unknown, or there is no voter.
    pub(crate) fn from_rows(
        highest: ReplicaId,
        rows: impl Iterator<Item = (ReplicaId, NodeId, u8)>,
    ) -> Option<Self> {
        let mut members = Self { highest, by_id: BTreeMap::new() };
        for (replica, node, flags) in rows {
            let flag = |bit: u8| flags & bit != 0;
            let member = Member { node, is_voter: flag(1), was_voter: flag(2), is_leaving: flag(4) };
            members.by_id.insert(replica, member);
            if flags > 7 || replica > highest {
                return None;
            }
        }
        Some(members).filter(Self::has_voter)
    }
}

/// | bytes | field |
/// | --- | --- |
/// | 0 | version, 1 |
/// | 1 | 1 enter joint, 2 leave joint, 3 simple, 4 recover |
/// | 2..6 | number of changes, u32 |
/// | then | per change: 1 add learner, 2 promote, 3 remove, 4 demote u8; replica u64; node u64, 0 where none is needed |
/// | n-4..n | CRC-32 of all before, u32 |
///
/// A recovery has the changes "add learner" for its voter, "remove" for the highest id, and "add learner" for each learner.
impl ChangeStep {
    /// Encodes the payload of the entry.
    pub(crate) fn encode(&self) -> Bytes {
        let (kind, changes) = match self {
            Self::EnterJoint(changes) => (ENTER_JOINT, changes.clone()),
            Self::LeaveJoint => (LEAVE_JOINT, Vec::new()),
            Self::Simple(change) => (SIMPLE, vec![*change]),
            Self::Recover { voter, learners, highest } => {
                let add = |&(replica, node): &(ReplicaId, NodeId)| Change::AddLearner(replica, node);
                (
                    RECOVER,
                    [add(voter), Change::Remove(*highest)]
                        .into_iter()
                        .chain(learners.iter().map(add))
                        .collect(),
                )
            }
        };
        let mut out = BytesMut::new();
        out.put_slice(&[VERSION, kind]);
        out.put_u32_le(u32::try_from(changes.len()).expect("a change concerns a handful of replicas"));
        for change in changes {
            let (kind, node) = match change {
                Change::AddLearner(_, node) => (ADD_LEARNER, node),
                Change::Promote(_) => (PROMOTE, NodeId::default()),
                Change::Remove(_) => (REMOVE, NodeId::default()),
                Change::Demote(_) => (DEMOTE, NodeId::default()),
            };
            out.put_u8(kind);
            out.put_u64_le(change.replica().get());
            out.put_u64_le(node.get());
        }
        let sum = crc32fast::hash(&out);
        out.put_u32_le(sum);
        out.freeze()
    }

    /// Decodes a step; `None` if the bytes are damaged, or a later version wrote them.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let mut sum = bytes.split_off(bytes.len().checked_sub(4)?);
        if bytes.len() < 6 || crc32fast::hash(&bytes) != sum.get_u32_le() || bytes.get_u8() != VERSION {
            return None;
        }
        let (kind, count) = (bytes.get_u8(), bytes.get_u32_le() as usize);
        if bytes.len() != count.checked_mul(CHANGE_BYTES)? {
            return None;
        }
        let mut changes = Vec::with_capacity(count);
        for _ in 0..count {
            let kind = bytes.get_u8();
            let (replica, node) = (ReplicaId::new(bytes.get_u64_le()), NodeId::new(bytes.get_u64_le()));
            changes.push(match kind {
                ADD_LEARNER => Change::AddLearner(replica, node),
                PROMOTE => Change::Promote(replica),
                REMOVE => Change::Remove(replica),
                DEMOTE => Change::Demote(replica),
                _ => return None,
            });
        }
        match (kind, &changes[..]) {
            (ENTER_JOINT, _) => Some(Self::EnterJoint(changes)),
            (LEAVE_JOINT, []) => Some(Self::LeaveJoint),
            (SIMPLE, [change]) => Some(Self::Simple(*change)),
            // Earlier versions wrote only the voter.
            (RECOVER, &[Change::AddLearner(replica, node)]) => {
                Some(Self::Recover { voter: (replica, node), learners: Vec::new(), highest: replica })
            }
            (RECOVER, &[Change::AddLearner(replica, node), Change::Remove(highest), ref learners @ ..]) => {
                let learners = learners.iter().map(|change| match *change {
                    Change::AddLearner(replica, node) => Some((replica, node)),
                    _ => None,
                });
                Some(Self::Recover {
                    voter: (replica, node),
                    learners: learners.collect::<Option<_>>()?,
                    highest,
                })
            }
            _ => None,
        }
    }
}

const VERSION: u8 = 1;
const ENTER_JOINT: u8 = 1;
const LEAVE_JOINT: u8 = 2;
const SIMPLE: u8 = 3;
const RECOVER: u8 = 4;
const ADD_LEARNER: u8 = 1;
const PROMOTE: u8 = 2;
const REMOVE: u8 = 3;
const DEMOTE: u8 = 4;
const CHANGE_BYTES: usize = 17;

#[cfg(test)]
mod tests;
