//! Tokens of applied QoS 2 messages and wills, by which repeated ones are recognized.
//!
//! For each incarnation the tokens from the lowest open one on are kept. All lower ones are settled, so they are
//! repeats.

use std::collections::{BTreeSet, HashMap};

use holdfast_node_base::message::{Generation, Token};

use crate::changes::Changes;

/// Applied tokens by incarnation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    sets: HashMap<u64, Set>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Set {
    lowest_open: u64,
    applied: BTreeSet<u64>,
}

impl Tokens {
    /// Whether the message was applied or settled.
    pub fn repeats(&self, token: Token) -> bool {
        self.sets
            .get(&token.incarnation)
            .is_some_and(|set| token.token < set.lowest_open || set.applied.contains(&token.token))
    }

    /// Adds a token in memory. [`Tokens::save`] has to follow.
    pub(super) fn apply(&mut self, token: Token) {
        let set = self.sets.entry(token.incarnation).or_default();
        set.lowest_open = set.lowest_open.max(token.lowest_open);
        set.applied.insert(token.token);
        while set.applied.first().is_some_and(|first| *first < set.lowest_open) {
            set.applied.pop_first();
        }
    }

    /// Writes the row of an incarnation.
    pub(super) fn save(&self, incarnation: u64, changes: &mut Changes) {
        let set = &self.sets[&incarnation];
        let mut row = set.lowest_open.to_le_bytes().to_vec();
        row.extend(set.applied.iter().flat_map(|token| token.to_le_bytes()));
        changes.put_bytes(tokens_key(incarnation), row);
    }

    /// Removes the tokens of an ended session or generation, whose owners can propose none of them again.
    pub(super) fn forget(&mut self, incarnation: u64, changes: &mut Changes) {
        match Generation::of(incarnation) {
            Some(generation) => {
                generation.incarnations().for_each(|incarnation| self.remove(incarnation, changes))
            }
            None => self.remove(incarnation, changes),
        }
    }

    fn remove(&mut self, incarnation: u64, changes: &mut Changes) {
        if self.sets.remove(&incarnation).is_some() {
            changes.delete(tokens_key(incarnation));
        }
    }

    pub(super) fn load(&mut self, incarnation: &[u8], value: &[u8]) -> Option<()> {
        let incarnation = u64::from_be_bytes(incarnation.try_into().ok()?);
        let (words, rest) = value.as_chunks::<8>();
        let (lowest_open, applied) = words.split_first()?;
        if !rest.is_empty() {
            return None;
        }
        let set = Set {
            lowest_open: u64::from_le_bytes(*lowest_open),
            applied: applied.iter().map(|word| u64::from_le_bytes(*word)).collect(),
        };
        self.sets.insert(incarnation, set);
        Some(())
    }
}

fn tokens_key(incarnation: u64) -> Vec<u8> {
    let mut key = vec![super::TOKENS];
    key.extend_from_slice(&incarnation.to_be_bytes());
    key
}
