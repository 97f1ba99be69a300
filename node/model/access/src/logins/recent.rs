//! A bounded set of what was seen lately. It keeps only hashes under a random key.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash, RandomState};

/// Members of one half. When the younger half is full, the older one is dropped.
const HALF_MAX: usize = 50_000;

/// The set.
#[derive(Debug, Default)]
pub struct RecentSet {
    hasher: RandomState,
    young: HashSet<u64>,
    old: HashSet<u64>,
}

impl RecentSet {
    /// Whether a value was inserted lately.
    pub fn contains(&self, value: impl Hash) -> bool {
        let hash = self.hasher.hash_one(value);
        self.young.contains(&hash) || self.old.contains(&hash)
    }

    /// Returns whether the value is new.
    pub fn insert(&mut self, value: impl Hash) -> bool {
        if self.young.len() >= HALF_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        let hash = self.hasher.hash_one(value);
        self.young.insert(hash) && !self.old.contains(&hash)
    }
}
