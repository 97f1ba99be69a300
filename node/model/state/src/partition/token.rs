//! Tokens of applied QoS 2 messages and wills, by which repeated ones are recognized.
//!
//! For each incarnation the tokens from the lowest open one on are kept. All lower ones are settled, so they are
//! repeats. The lowest open token may stay behind for long: after a reconnect, it is that of a message without PUBREL.
//! So the row of an incarnation has only its last tokens, and the older ones are in rows that are written once.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_node_base::message::{Generation, Token};

use crate::changes::Changes;

/// Tokens in the row of an incarnation. With debug assertions they are few, so that tests and simulations have older ones.
const RECENT_MAX: usize = if cfg!(debug_assertions) { 2 } else { 64 };

/// Applied tokens by incarnation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    sets: HashMap<u64, Set>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Set {
    lowest_open: u64,
    applied: BTreeSet<u64>,
    /// The rows of older tokens, by their highest one. Each is sorted. From feature level 17 on.
    older: BTreeMap<u64, Vec<u64>>,
}

impl Set {
    fn has(&self, token: u64) -> bool {
        token < self.lowest_open
            || self.applied.contains(&token)
            || self.older.range(token..).any(|(_, tokens)| tokens.binary_search(&token).is_ok())
    }
}

impl Tokens {
    /// Whether the message was applied or settled.
    pub(crate) fn repeats(&self, token: Token) -> bool {
        self.sets.get(&token.incarnation).is_some_and(|set| set.has(token.token))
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

    /// Writes the rows of an incarnation. `may_split`: the entry allows rows of older tokens.
    pub(super) fn save(&mut self, incarnation: u64, may_split: bool, changes: &mut Changes) {
        let set = self.sets.get_mut(&incarnation).expect("a token was applied");
        while let Some(settled) = set.older.first_entry().filter(|row| *row.key() < set.lowest_open) {
            changes.delete(older_key(incarnation, settled.remove_entry().0));
        }
        if may_split
            && set.applied.len() > RECENT_MAX
            && let Some(&highest) = set.applied.last()
            && !set.older.contains_key(&highest)
        {
            let tokens = Vec::from_iter(std::mem::take(&mut set.applied));
            let row = tokens.iter().flat_map(|token| token.to_le_bytes()).collect();
            changes.put_bytes(older_key(incarnation, highest), row);
            set.older.insert(highest, tokens);
        }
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
        if let Some(set) = self.sets.remove(&incarnation) {
            set.older.into_keys().for_each(|highest| changes.delete(older_key(incarnation, highest)));
            changes.delete(tokens_key(incarnation));
        }
    }

    /// Adds a stored row. `rest` is its key without the first byte. `None`: it is damaged.
    pub(super) fn load(&mut self, rest: &[u8], value: &[u8]) -> Option<()> {
        let (incarnation, highest) = rest.split_first_chunk()?;
        let (words, []) = value.as_chunks::<8>() else { return None };
        let mut tokens = words.iter().map(|word| u64::from_le_bytes(*word));
        let set = self.sets.entry(u64::from_be_bytes(*incarnation)).or_default();
        if highest.is_empty() {
            set.lowest_open = tokens.next()?;
            set.applied = tokens.collect();
        } else {
            set.older.insert(u64::from_be_bytes(highest.try_into().ok()?), tokens.collect());
        }
        Some(())
    }
}

fn older_key(incarnation: u64, highest: u64) -> Vec<u8> {
    let mut key = tokens_key(incarnation);
    key.extend_from_slice(&highest.to_be_bytes());
    key
}

fn tokens_key(incarnation: u64) -> Vec<u8> {
    let mut key = vec![super::TOKENS];
    key.extend_from_slice(&incarnation.to_be_bytes());
    key
}
