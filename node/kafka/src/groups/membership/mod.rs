//! The members of one consumer group: Kafka's classic protocol, with static members (KIP-345). Clients compute the assignment.
//!
//! The type is pure. Times are monotonic, ms. A member that waits for an answer does not expire.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use holdfast_node_api::kafka::ConsumerGroupState as State;
use holdfast_node_state::session::consumer_groups::{Generation, MemberRow};
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot::{self, Receiver, Sender};

use crate::wire::{Decoder, ErrorCode, JoinRequest, MemberId};

const SESSION_TIMEOUTS: RangeInclusive<u64> = 6_000..=1_800_000;
const MEMBERS_MAX: usize = 1_000;
const PROTOCOLS_MAX: usize = 16;
/// Bytes of all members with their subscriptions and assignments.
const BYTES_MAX: usize = 512 << 10;
/// Time for which the first member waits for others that start with it.
const INITIAL_DELAY: u64 = 300;

/// The answer to JoinGroup.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Joined {
    pub(crate) member_id: String,
    /// Only the leader gets the members. `None`: the client has to ask again with its id.
    pub(crate) generation: Option<Generation>,
}

type Reply<T> = Option<Sender<Result<T, ErrorCode>>>;
/// An answer that may come later, or a refusal at once.
pub(super) type Pending<T> = Result<Receiver<Result<T, ErrorCode>>, ErrorCode>;

fn answer<T>(reply: &mut Reply<T>, result: Result<T, ErrorCode>) {
    // The client may have gone. Then its session ends by its timeout.
    let _ = reply.take().map(|reply| reply.send(result));
}

fn at_once<T>(value: T) -> Pending<T> {
    let (reply, pending) = oneshot::channel();
    answer(&mut Some(reply), Ok(value));
    Ok(pending)
}

/// Lets a request wait, in place of an earlier one of the same member.
fn wait<T>(reply: &mut Reply<T>) -> Pending<T> {
    let (sender, pending) = oneshot::channel();
    answer(&mut reply.replace(sender), Err(ErrorCode::RebalanceInProgress));
    Ok(pending)
}

struct Member {
    row: MemberRow,
    heard_at: u64,
    join: Reply<Joined>,
    sync: Reply<Vec<u8>>,
}

impl Member {
    fn new(row: MemberRow, now: u64) -> Self {
        Self { row, heard_at: now, join: None, sync: None }
    }

    fn is_waiting(&self) -> bool {
        self.join.is_some() || self.sync.is_some()
    }

    fn expires_at(&self) -> u64 {
        if self.is_waiting() { u64::MAX } else { self.heard_at + self.row.session_timeout }
    }

    fn end(mut self, error: ErrorCode) -> MemberRow {
        answer(&mut self.join, Err(error));
        answer(&mut self.sync, Err(error));
        self.row
    }
}

/// What a member says with a protocol, if it offers that.
pub(crate) fn metadata<'a>(member: &'a MemberRow, protocol: &str) -> Option<&'a [u8]> {
    member.protocols.iter().find(|offered| offered.name == protocol).map(|offered| &*offered.metadata)
}

/// The topics of a consumer's subscription. The rest of it differs after a restart.
fn subscribed_topics(metadata: &[u8]) -> Option<BTreeSet<String>> {
    Decoder::new(metadata.get(2..)?).array(Decoder::string).ok()
}

#[derive(Default)]
pub(super) struct Membership {
    state: State,
    /// Without its members.
    generation: Generation,
    members: BTreeMap<String, Member>,
    /// Ids that were given out, with the times at which they expire.
    offered: BTreeMap<String, u64>,
    /// End of the initial delay.
    delayed_until: Option<u64>,
    /// Time at which a rebalance goes on without the members that are silent.
    deadline: u64,
    /// A generation that has to be stored before its members are answered.
    pub(super) unstored: Option<Generation>,
}

impl Membership {
    /// Continues a stored generation. The timers of its members begin anew.
    pub(super) fn load(mut generation: Generation, now: u64) -> Self {
        let members: BTreeMap<_, _> =
            generation.members.drain(..).map(|row| (row.id.clone(), Member::new(row, now))).collect();
        Self {
            state: if members.is_empty() { State::Empty } else { State::Stable },
            generation,
            members,
            ..Self::default()
        }
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn generation(&self, with_members: bool) -> Generation {
        let members = self.members.values().take_while(|_| with_members).map(|member| member.row.clone());
        Generation { members: members.collect(), ..self.generation.clone() }
    }

    fn id_of_instance(&self, instance: Option<&String>) -> Option<&String> {
        let instance = instance?;
        self.members
            .iter()
            .find(|(_, member)| member.row.instance.as_ref() == Some(instance))
            .map(|(id, _)| id)
    }

    fn check_id(&self, id: &str, instance: Option<&String>) -> Result<(), ErrorCode> {
        match self.members.get(id) {
            Some(member) if instance.is_none() || instance == member.row.instance.as_ref() => Ok(()),
            _ if self.id_of_instance(instance).is_some() => Err(ErrorCode::FencedInstanceId),
            _ => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// A member of this generation has shown that it lives.
    fn hear(&mut self, from: &MemberId, now: u64) -> Result<&mut Member, ErrorCode> {
        self.check_id(&from.id, from.instance.as_ref())?;
        let member = self
            .members
            .get_mut(&from.id)
            .filter(|_| from.generation == self.generation.number)
            .ok_or(ErrorCode::IllegalGeneration)?;
        member.heard_at = now;
        Ok(member)
    }

    /// Whether a member fits the others. It takes the place of `replaced`.
    fn check_join(
        &self,
        JoinRequest { member, protocol_type, .. }: &JoinRequest,
        replaced: &str,
    ) -> Result<(), ErrorCode> {
        let others = || self.members.values().map(|other| &other.row).filter(|other| other.id != replaced);
        let is_consistent = (1..256).contains(&protocol_type.len())
            && (others().next().is_none() || *protocol_type == self.generation.protocol_type)
            && member.protocols.len() <= PROTOCOLS_MAX
            && member.protocols.iter().all(|protocol| protocol.name.len() < 256)
            && member
                .protocols
                .iter()
                .any(|protocol| others().all(|other| metadata(other, &protocol.name).is_some()));
        let count = others().count() + if replaced.is_empty() { self.offered.len() } else { 0 };
        if !SESSION_TIMEOUTS.contains(&member.session_timeout) {
            Err(ErrorCode::InvalidSessionTimeout)
        } else if !is_consistent {
            Err(ErrorCode::InconsistentGroupProtocol)
        } else if count >= MEMBERS_MAX
            || others().chain([member]).map(Message::encoded_len).sum::<usize>() > BYTES_MAX
        {
            Err(ErrorCode::GroupMaxSizeReached)
        } else {
            Ok(())
        }
    }

    /// A member without an id gets `new_id`.
    pub(super) fn join(&mut self, request: JoinRequest, new_id: String, now: u64) -> Pending<Joined> {
        let MemberRow { id, instance, .. } = &request.member;
        let is_new = id.is_empty();
        if !(is_new || instance.is_none() && self.offered.remove(id).is_some()) {
            self.check_id(id, instance.as_ref())?;
        }
        let replaced = self.id_of_instance(instance.as_ref()).unwrap_or(id).clone();
        self.check_join(&request, &replaced)?;
        if is_new && instance.is_none() && request.takes_id_first {
            self.offered.insert(new_id.clone(), now + request.member.session_timeout);
            return at_once(Joined { member_id: new_id, generation: None });
        }
        let member_id = if is_new { new_id } else { replaced.clone() };
        let error = if is_new { ErrorCode::FencedInstanceId } else { ErrorCode::RebalanceInProgress };
        let old = self.members.remove(&replaced).map(|old| old.end(error));
        let topics = |row| metadata(row, &self.generation.protocol).map(subscribed_topics);
        let keeps_generation = old.as_ref().is_some_and(|old| match self.state {
            State::Stable if is_new => topics(old) == topics(&request.member),
            // The leader joins again when it wants to assign anew.
            State::Stable => old.protocols == request.member.protocols && member_id != self.generation.leader,
            State::CompletingRebalance => old.protocols == request.member.protocols && !is_new,
            State::Empty | State::PreparingRebalance => false,
        });
        let mut member = Member::new(
            MemberRow {
                id: member_id.clone(),
                assignment: old.unwrap_or_default().assignment,
                ..request.member
            },
            now,
        );
        let pending = wait(&mut member.join);
        self.generation.protocol_type = request.protocol_type;
        self.members.insert(member_id.clone(), member);
        if !keeps_generation {
            self.rebalance(now);
            return pending;
        }
        // A static leader that returns is told its old id as the leader, so that it does not assign.
        self.answer_joins(now);
        if replaced == self.generation.leader {
            self.generation.leader = member_id;
        }
        if is_new {
            self.unstored = Some(self.generation(true));
        }
        pending
    }

    fn answer_joins(&mut self, now: u64) {
        let is_leader_waiting =
            self.members.get(&self.generation.leader).is_some_and(|leader| leader.join.is_some());
        let mut whole = is_leader_waiting.then(|| self.generation(true));
        for (id, member) in self.members.iter_mut().filter(|(_, member)| member.join.is_some()) {
            let generation =
                whole.take_if(|whole| whole.leader == *id).unwrap_or_else(|| self.generation.clone());
            member.heard_at = now;
            answer(&mut member.join, Ok(Joined { member_id: id.clone(), generation: Some(generation) }));
        }
    }

    fn enter(&mut self, state: State, now: u64) {
        let timeouts = self.members.values().map(|member| member.row.rebalance_timeout);
        (self.state, self.deadline) = (state, now + timeouts.fold(*SESSION_TIMEOUTS.start(), u64::max));
    }

    /// Begins a rebalance, and ends its first half when all members have joined.
    fn rebalance(&mut self, now: u64) {
        if self.state != State::PreparingRebalance {
            self.delayed_until = (self.state == State::Empty).then_some(now + INITIAL_DELAY);
            self.enter(State::PreparingRebalance, now);
            self.answer_syncs(Some(ErrorCode::RebalanceInProgress), now);
        }
        self.delayed_until.take_if(|until| now >= *until || self.members.is_empty());
        if self.delayed_until.is_some() || self.members.values().any(|member| member.join.is_none()) {
            return;
        }
        self.generation.number = self.generation.number.checked_add(1).unwrap_or(1);
        self.generation.protocol = self.elect_protocol().unwrap_or_default();
        if !self.members.contains_key(&self.generation.leader) {
            self.generation.leader = self.members.keys().next().cloned().unwrap_or_default();
        }
        if self.members.is_empty() {
            (self.state, self.unstored) = (State::Empty, Some(self.generation.clone()));
        } else {
            self.members.values_mut().for_each(|member| member.row.assignment.clear());
            self.enter(State::CompletingRebalance, now);
            self.answer_joins(now);
        }
    }

    /// Of the protocols that all members offer, the one that most prefer.
    fn elect_protocol(&self) -> Option<String> {
        let rows = || self.members.values().map(|member| &member.row);
        let common = rows()
            .next()?
            .protocols
            .iter()
            .filter(|protocol| rows().all(|row| metadata(row, &protocol.name).is_some()));
        let mut votes: BTreeMap<_, _> = common.map(|protocol| (&protocol.name, 0)).collect();
        for row in rows() {
            let preferred = row.protocols.iter().find(|protocol| votes.contains_key(&protocol.name))?;
            *votes.entry(&preferred.name).or_default() += 1;
        }
        votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.clone())
    }

    fn answer_syncs(&mut self, error: Option<ErrorCode>, now: u64) {
        for member in self.members.values_mut().filter(|member| member.sync.is_some()) {
            member.heard_at = now;
            answer(&mut member.sync, error.map_or_else(|| Ok(member.row.assignment.clone()), Err));
        }
    }

    /// Gives a member its assignment, when the leader has brought them.
    pub(super) fn sync(
        &mut self,
        from: &MemberId,
        mut assignments: BTreeMap<String, Vec<u8>>,
        now: u64,
    ) -> Pending<Vec<u8>> {
        let (state, member) = (self.state, self.hear(from, now)?);
        let pending = match state {
            State::Stable => return at_once(member.row.assignment.clone()),
            State::CompletingRebalance => wait(&mut member.sync),
            State::Empty | State::PreparingRebalance => return Err(ErrorCode::RebalanceInProgress),
        };
        if from.id != self.generation.leader {
            return pending;
        }
        if self
            .members
            .values()
            .map(|member| member.row.encoded_len())
            .chain(assignments.values().map(Vec::len))
            .sum::<usize>()
            > BYTES_MAX
        {
            self.rebalance(now);
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        for (id, member) in &mut self.members {
            member.row.assignment = assignments.remove(id).unwrap_or_default();
        }
        (self.state, self.unstored) = (State::Stable, Some(self.generation(true)));
        self.answer_syncs(None, now);
        pending
    }

    pub(super) fn heartbeat(&mut self, from: &MemberId, now: u64) -> Result<(), ErrorCode> {
        self.hear(from, now)?;
        if self.state == State::PreparingRebalance { Err(ErrorCode::RebalanceInProgress) } else { Ok(()) }
    }

    /// Whether a client may commit. One without a generation may only while the group has no members.
    pub(super) fn check_commit(&mut self, from: &MemberId, now: u64) -> Result<(), ErrorCode> {
        if from.generation >= 0 || self.state != State::Empty {
            self.hear(from, now)?;
        }
        if self.state == State::CompletingRebalance { Err(ErrorCode::RebalanceInProgress) } else { Ok(()) }
    }

    /// Removes a member. An admin client names a static one only by its instance.
    pub(super) fn leave(
        &mut self,
        MemberId { id, instance, .. }: &MemberId,
        now: u64,
    ) -> Result<(), ErrorCode> {
        let id = self.id_of_instance(instance.as_ref()).filter(|_| id.is_empty()).unwrap_or(id).clone();
        if self.offered.remove(&id).is_none() {
            self.check_id(&id, instance.as_ref())?;
            self.members.remove(&id).map(|member| member.end(ErrorCode::UnknownMemberId));
            self.rebalance(now);
        }
        Ok(())
    }

    fn rebalance_deadline(&self) -> Option<u64> {
        matches!(self.state, State::PreparingRebalance | State::CompletingRebalance).then_some(self.deadline)
    }

    /// Removes the members that have been silent for too long.
    pub(super) fn expire(&mut self, now: u64) {
        let (before, is_late) =
            (self.members.len(), self.rebalance_deadline().is_some_and(|deadline| now >= deadline));
        self.offered.retain(|_, expires_at| now < *expires_at);
        self.members.retain(|_, member| member.is_waiting() || !is_late && now < member.expires_at());
        if self.members.len() < before || self.state == State::PreparingRebalance {
            self.rebalance(now);
        }
    }

    /// When [`Membership::expire`] has to run, at the latest.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.members
            .values()
            .map(Member::expires_at)
            .chain(self.offered.values().copied())
            .chain(self.delayed_until)
            .chain(self.rebalance_deadline())
            .min()
    }
}
