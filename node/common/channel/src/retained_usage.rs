//! What a node knows of the retained and delayed messages of a user with a quota: the list of the partitions' leaders, and what its own
//! clients have published since. All workers share it, so the quota is exact for the clients of one node.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use holdfast_node_access::Quotas;
use holdfast_node_state::partition::{OwnedRetained, topic_digest};

/// Time for which a list is used. Unit: ms.
const LIST_AGE_MAX: u64 = 1_000;
/// Time after which a publish is taken to be in the lists of the leaders. Unit: ms.
const COMMIT_MAX: u64 = 2_000;

/// The usage of one user, for its connections.
pub type SharedUsage = Arc<Mutex<RetainedUsage>>;

/// The usages that a connection holds, by subject.
#[derive(Debug, Default)]
pub struct RetainedUsages(Mutex<HashMap<String, Weak<Mutex<RetainedUsage>>>>);

impl RetainedUsages {
    /// The usage of a subject.
    pub fn of(&self, owner: String) -> SharedUsage {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            all.retain(|_, usage| usage.strong_count() > 0);
            let live = all.len();
            all.reserve(live);
        }
        let usage = all.get(&owner).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(owner, Arc::downgrade(&usage));
        usage
    }
}

/// The retained and delayed messages of one user. Times are ms of the monotonic clock.
#[derive(Debug, Default)]
pub struct RetainedUsage {
    /// By the digest of the topic.
    retained: CountedMessages,
    /// By the quota key.
    delayed: CountedMessages,
    current_until: u64,
}

impl RetainedUsage {
    /// Whether it can decide without a new list.
    pub fn is_current(&self, now: u64) -> bool {
        now < self.current_until
    }

    /// Takes the list of the leaders, except for the messages that this node had just changed when it asked.
    pub fn load(&mut self, OwnedRetained { topics, delayed }: OwnedRetained, asked_at: u64, now: u64) {
        self.retained.load(topics, asked_at);
        self.delayed.load(delayed, asked_at);
        self.current_until = now + LIST_AGE_MAX;
    }

    /// Counts a message of `bytes` in place of the one on its topic. `false`: that would exceed a quota. One that is no larger
    /// than its predecessor always fits.
    pub fn try_put(&mut self, topic: &str, bytes: u64, quotas: &Quotas, now: u64) -> bool {
        let limit = Limit { messages: quotas.retained_messages, bytes: quotas.retained_bytes };
        self.retained.try_put(topic_digest(topic), bytes, limit, now)
    }

    /// Counts a delayed message of `bytes`. `false`: that would exceed a quota.
    pub fn try_delay(&mut self, quota_key: u64, bytes: u64, quotas: &Quotas, now: u64) -> bool {
        let limit = Limit { messages: quotas.delayed_messages, bytes: quotas.delayed_bytes };
        self.delayed.try_put(quota_key, bytes, limit, now)
    }

    /// Frees the place of a topic.
    pub fn remove(&mut self, topic: &str, now: u64) {
        if let Some((topic, bytes)) = self.retained.sizes.remove_entry(&topic_digest(topic)) {
            self.retained.bytes -= bytes;
            self.retained.changed_at.insert(topic, now);
        }
    }
}

/// The quotas for one kind of messages.
#[derive(Clone, Copy)]
struct Limit {
    messages: Option<u64>,
    bytes: Option<u64>,
}

/// The messages of one kind, by a key.
#[derive(Debug, Default)]
struct CountedMessages {
    /// Unit: bytes.
    sizes: BTreeMap<u64, u64>,
    bytes: u64,
    /// Time of the last change on this node.
    changed_at: BTreeMap<u64, u64>,
}

impl CountedMessages {
    fn load(&mut self, mut sizes: BTreeMap<u64, u64>, asked_at: u64) {
        self.changed_at.retain(|_, at| *at + COMMIT_MAX > asked_at);
        for key in self.changed_at.keys() {
            sizes.remove(key);
            sizes.extend(self.sizes.get_key_value(key));
        }
        self.bytes = sizes.values().sum();
        self.sizes = sizes;
    }

    fn try_put(&mut self, key: u64, bytes: u64, limit: Limit, now: u64) -> bool {
        let old = self.sizes.get(&key).copied();
        let total = self.bytes - old.unwrap_or(0) + bytes;
        let has_place = old.is_some()
            || (self.sizes.len() as u64) < limit.messages.unwrap_or(Quotas::RETAINED_MESSAGES_MAX);
        let fits = has_place && limit.bytes.is_none_or(|max| total <= max.max(self.bytes));
        if fits {
            self.bytes = total;
            self.sizes.insert(key, bytes);
            self.changed_at.insert(key, now);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_undoes_only_the_changes_that_it_must_have_seen() {
        let (mut usage, quotas) =
            (RetainedUsage::default(), Quotas { retained_messages: Some(1), ..Quotas::default() });
        assert!(usage.try_put("a", 5, &quotas, 0));
        for (asked_at, has_room) in [(COMMIT_MAX - 1, false), (COMMIT_MAX, true)] {
            usage.load(OwnedRetained::default(), asked_at, COMMIT_MAX);
            assert_eq!(usage.try_put("b", 5, &quotas, COMMIT_MAX), has_room);
        }
    }
}
