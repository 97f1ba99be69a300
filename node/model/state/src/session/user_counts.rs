//! The number of sessions of each user in a session group, for the quotas of roles. It is derived, and not stored.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::record::Core;

/// Its key is random, so nobody can choose a name that counts for another user.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Counts by a hash of the user, so a fleet with a user for each device pays a few bytes for each. Integrations do not count.
#[derive(Debug, Default)]
pub(super) struct UserCounts {
    counts: BTreeMap<u64, u32>,
}

impl UserCounts {
    pub(super) fn get(&self, user: &str) -> u64 {
        self.counts.get(&HASHER.hash_one(user)).copied().unwrap_or(0).into()
    }

    pub(super) fn add(&mut self, core: &Core) {
        if core.configured == 0 {
            *self.counts.entry(HASHER.hash_one(&core.username)).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, core: &Core) {
        if core.configured == 0
            && let Entry::Occupied(mut count) = self.counts.entry(HASHER.hash_one(&core.username))
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
