//! What a node knows of the retained messages of a user with a quota: the list of the partitions' leaders, and what its own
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

/// The retained messages of one user. Times are ms of the monotonic clock.
#[derive(Debug, Default)]
pub struct RetainedUsage {
    /// Bytes by the digest of the topic.
    topics: BTreeMap<u64, u64>,
    bytes: u64,
    /// Time of the last change on this node, by the digest of the topic.
    changed_at: BTreeMap<u64, u64>,
    current_until: u64,
}

impl RetainedUsage {
    /// Whether it can decide without a new list.
    pub fn is_current(&self, now: u64) -> bool {
        now < self.current_until
    }

    /// Takes the list of the leaders, except for the topics that this node had just changed when it asked.
    pub fn load(&mut self, OwnedRetained { mut topics }: OwnedRetained, asked_at: u64, now: u64) {
        self.changed_at.retain(|_, at| *at + COMMIT_MAX > asked_at);
        for topic in self.changed_at.keys() {
            topics.remove(topic);
            topics.extend(self.topics.get_key_value(topic));
        }
        (self.bytes, self.current_until) = (topics.values().sum(), now + LIST_AGE_MAX);
        self.topics = topics;
    }

    /// Counts a message of `bytes` in place of the one on its topic. `false`: that would exceed a quota. One that is no larger
    /// than its predecessor always fits.
    pub fn try_put(&mut self, topic: &str, bytes: u64, quotas: &Quotas, now: u64) -> bool {
        let topic = topic_digest(topic);
        let old = self.topics.get(&topic).copied();
        let total = self.bytes - old.unwrap_or(0) + bytes;
        let has_place = old.is_some()
            || (self.topics.len() as u64) < quotas.retained_messages.unwrap_or(Quotas::RETAINED_MESSAGES_MAX);
        let fits = has_place && quotas.retained_bytes.is_none_or(|max| total <= max.max(self.bytes));
        if fits {
            self.bytes = total;
            self.topics.insert(topic, bytes);
            self.changed_at.insert(topic, now);
        }
        fits
    }

    /// Frees the place of a topic.
    pub fn remove(&mut self, topic: &str, now: u64) {
        if let Some((topic, bytes)) = self.topics.remove_entry(&topic_digest(topic)) {
            self.bytes -= bytes;
            self.changed_at.insert(topic, now);
        }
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
