//! Conflicts between the settings of founders, clock skew, and what the founding waits for.

use super::machine::{Founding, State};
use super::message::{Phase, Status};
use super::{Effect, FoundingError, Now, WaitReason};
use crate::Member;

/// Clock difference that is reported, in milliseconds. It breaks nothing: deadlines use group time.
pub const SKEW_MS_MAX: u64 = 60_000;

impl Founding {
    /// First conflict between this node and any known seed. `None` while this node does not know its own address.
    pub(super) fn find_conflict(&self) -> Option<FoundingError> {
        self.answers
            .iter()
            .chain(&self.unverified)
            .find_map(|(seed, status)| self.conflict_with(seed, status))
    }

    /// Conflict between this node and `seed`: different settings or the same node id. A node that is no seed
    /// cannot conflict.
    pub(super) fn conflict_with(&self, seed: &str, status: &Status) -> Option<FoundingError> {
        let here = self.own_seed.clone()?;
        if !matches!(status.phase, Some(Phase::Blank(_) | Phase::Promised(_))) || here == seed {
            return None;
        }
        let differences = self.setup.config.differences(&status.config);
        if !differences.is_empty() {
            return Some(FoundingError::Disagree { here, there: seed.to_owned(), differences });
        }
        let number = self.setup.node_id.filter(|number| *number == status.node_id)?;
        Some(FoundingError::NumberTaken { number, nodes: [here, seed.to_owned()] })
    }

    /// The error if this node would found a cluster, but a seed reaches several nodes. `None` while it may still join one: it is
    /// no seed, or a seed has not answered.
    pub(super) fn find_seed_of_several_nodes(&self) -> Option<FoundingError> {
        let (seed, name) = self.shared_names.iter().find(|(_, name)| name.has_several_nodes)?;
        let is_seed = self.own_seed.is_some() || self.shared_names.values().any(|name| name.has_local_node);
        let has_answered =
            |seed: &String| self.answers.contains_key(seed) || self.shared_names.contains_key(seed);
        let would_found =
            matches!(self.state, State::Blank) && is_seed && self.other_seeds().all(has_answered);
        would_found
            .then(|| FoundingError::SeveralNodes { seed: seed.clone(), addresses: name.addresses.clone() })
    }

    pub(super) fn wait_reason(&self) -> WaitReason {
        if let Some((seed, name)) = self.shared_names.first_key_value() {
            return WaitReason::SharedName { seed: seed.clone(), addresses: name.addresses.clone() };
        }
        let reason = |seed: &String| self.failures.get(seed).cloned();
        let with_reason = |seed: &String| (seed.clone(), reason(seed));
        let missing = self.other_seeds().filter(|seed| !self.answers.contains_key(*seed));
        let seeds: Vec<_> = missing.map(with_reason).collect();
        let lowest = &self.setup.config.seeds[0];
        match &self.state {
            State::Promised(proposal) if proposal.proposer().uuid != self.uuid => {
                let Member { uuid, address, .. } = proposal.proposer();
                let gone = self.answers.get(address).is_some_and(|status| status.uuid != *uuid);
                let (seed, proposer) = (self.own_seed.clone().unwrap_or_default(), address.clone());
                if gone {
                    WaitReason::Stranded { seed, proposer }
                } else {
                    WaitReason::Decision { proposer, reason: reason(address) }
                }
            }
            _ if !seeds.is_empty() => WaitReason::Missing { seeds, total: self.setup.config.seeds.len() },
            State::Promised(proposal) => {
                let open = self.other_seeds().filter(|seed| !self.has_promised(seed, proposal));
                let seeds = open.map(with_reason).collect();
                self.find_stranded(&self.uuid).unwrap_or(WaitReason::Promises { seeds })
            }
            _ if self.own_seed.is_none() => WaitReason::NotASeed,
            _ => {
                let uuid = self.answers.get(lowest).map_or(&self.uuid, |status| &status.uuid);
                let waiting = WaitReason::Proposal { proposer: lowest.clone(), reason: reason(lowest) };
                self.find_stranded(uuid).unwrap_or(waiting)
            }
        }
    }

    /// Seed that has promised to another node than `proposer`, which is the one that could decide now.
    fn find_stranded(&self, proposer: &str) -> Option<WaitReason> {
        self.answers.iter().find_map(|(seed, status)| match &status.phase {
            Some(Phase::Promised(promised)) if promised.proposer().uuid != proposer => {
                let proposer = promised.proposer().address.clone();
                Some(WaitReason::Stranded { seed: seed.clone(), proposer })
            }
            _ => None,
        })
    }

    pub(super) fn compare_clocks(
        &mut self,
        now: Now,
        seed: &str,
        status: &Status,
        effects: &mut Vec<Effect>,
    ) {
        if now.wall_ms.abs_diff(status.wall_ms) <= SKEW_MS_MAX
            || self.skew_reported.iter().any(|known| known == seed)
        {
            return;
        }
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let ahead_ms = signed(status.wall_ms).saturating_sub(signed(now.wall_ms));
        self.skew_reported.push(seed.to_owned());
        effects.push(Effect::Skewed { seed: seed.to_owned(), ahead_ms });
    }
}
