//! Proposer side of the founding, run by the seed with the lowest address: proposes, collects promises, decides.

use super::machine::{Founding, State};
use super::message::Phase;
use super::proposal::{Candidate, Proposal, assign_numbers};
use super::{Effect, FoundingConfig, Now};

impl Founding {
    /// Proposes, replaces an outdated proposal, or decides, whichever is possible. Does nothing on the other
    /// seeds.
    pub(super) fn advance(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(own) = self.own_seed.clone().filter(|own| *own == self.setup.config.seeds[0]) else {
            return;
        };
        match &self.state {
            State::Blank => {
                let blank = |seed: &String| self.phase_of(seed).is_some_and(|p| matches!(p, Phase::Blank(_)));
                if self.other_seeds().all(blank) {
                    self.propose(now, &own, 1, effects);
                }
            }
            State::Promised(proposal) if proposal.proposer().uuid == self.uuid => {
                if self.other_seeds().all(|seed| self.has_promised(seed, proposal)) {
                    self.write_identity(now, effects);
                } else if self.is_outdated(proposal) {
                    self.propose(now, &own, proposal.round + 1, effects);
                }
            }
            _ => {}
        }
    }

    /// Whether the node at `seed` is a member of `proposal` and has promised it.
    pub(super) fn has_promised(&self, seed: &str, proposal: &Proposal) -> bool {
        let Some(status) = self.answers.get(seed) else { return false };
        let same = matches!(&status.phase, Some(Phase::Promised(promised)) if promised == proposal);
        same && proposal.member(&status.uuid).is_some_and(|member| member.address == seed)
    }

    /// Whether a member changed after the proposal was made, for example a blank node that restarted with a new
    /// UUID. `false` while any seed has promised to another proposer.
    fn is_outdated(&self, proposal: &Proposal) -> bool {
        let changed = |seed: &String| {
            self.answers.get(seed).is_some_and(|status| {
                !proposal.members.iter().any(|member| {
                    member.address == *seed
                        && member.uuid == status.uuid
                        && (status.node_id == 0 || status.node_id == member.node)
                })
            })
        };
        let unbound = |seed: &String| match self.phase_of(seed) {
            Some(Phase::Blank(_)) => true,
            Some(Phase::Promised(promised)) => promised.proposer().uuid == self.uuid,
            _ => false,
        };
        self.other_seeds().all(unbound) && self.other_seeds().any(changed)
    }

    fn propose(&mut self, now: Now, own: &str, round: u64, effects: &mut Vec<Effect>) {
        let candidates = self.setup.config.seeds.iter().map(|seed| {
            let (uuid, requested) = match self.answers.get(seed) {
                Some(status) if seed != own => (&status.uuid, Some(status.node_id).filter(|id| *id > 0)),
                _ => (&self.uuid, self.setup.node_id),
            };
            Candidate { address: seed.clone(), uuid: uuid.clone(), requested }
        });
        let members = match assign_numbers(candidates.collect()) {
            Ok(members) => members,
            Err(error) => return self.fail(error, effects),
        };
        let FoundingConfig { partitions, session_groups, replicas, routing_rules, .. } =
            self.setup.config.clone();
        let cluster_id = self.new_cluster_id();
        let proposal =
            Proposal { cluster_id, round, partitions, session_groups, replicas, members, routing_rules };
        self.promise(proposal, effects);
        if self.setup.config.seeds.len() == 1 {
            self.write_identity(now, effects);
        } else {
            self.ask_seeds(now, effects);
        }
    }

    /// Draws a cluster UUID. Both halves of the entropy are mixed separately, so that all 128 bits count.
    pub(super) fn new_cluster_id(&mut self) -> String {
        self.ids_drawn += 1;
        let halves = self.setup.entropy.to_be_bytes();
        let (high, low) = halves.split_at(8);
        let stir = |half: &[u8]| {
            let half = u64::from_be_bytes(half.try_into().expect("half of 16 bytes"));
            let mut z = half.wrapping_add(self.ids_drawn.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            z ^ (z >> 31)
        };
        let bits = (u128::from(stir(high)) << 64) | u128::from(stir(low));
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().to_string()
    }
}
