//! The receivers of a message: a trie of the worker's subscriptions, with a cache for topics in use.

use std::rc::Rc;

use holdfast_codec::Qos;
use holdfast_node_base::routing::hash;
use holdfast_node_base::topic::{Trie, is_same};
use holdfast_node_channel::sys_topics::reads_sys_topics;
use smallvec::SmallVec;

use super::fan_in::FanIn;
use super::receiver::{Matches, Receiver, SlotSet};
use crate::worker::connection::connections::Connections;

/// Topics whose receivers are kept; a power of two.
const CACHE_ENTRIES: usize = 1_024;

/// Further entries for topics that take few bytes with their receivers, and those bytes.
const SMALL_ENTRIES: usize = 8_192;
const SMALL_BYTES: usize = 256;

/// Marks the value of a shared subscription.
const SHARE: u64 = 1 << 63;
/// Subscriptions to one topic that are counted. More would take too long.
const COUNTED_MAX: usize = 200_000;

/// Subscriptions of a worker by topic filter.
#[derive(Default)]
pub(crate) struct SubscriptionIndex {
    trie: Trie<u64>,
    /// Subscriptions that can match `$SYS` topics.
    sys_topics: usize,
    cache: Vec<Option<Cached>>,
    /// Place of the last topic in the cache. Messages often repeat it, and a comparison is cheaper than a hash.
    last: usize,
    fan_in: FanIn,
    found: Vec<u64>,
    /// Number of changes of rights.
    forgotten: u64,
}

struct Cached {
    /// Of the topic. It tells most others apart without a look at their text.
    hash: usize,
    topic: Box<str>,
    version: u64,
    receivers: Rc<[Receiver]>,
}

impl SubscriptionIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.trie.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.trie.len()
    }

    /// Whether a subscription can match `$SYS` topics.
    pub(crate) fn reads_sys_topics(&self) -> bool {
        self.sys_topics > 0
    }

    pub(crate) fn insert(&mut self, filter: &str, slot: u32, at: usize) {
        self.insert_value(filter, value(slot, at));
    }

    pub(crate) fn remove(&mut self, filter: &str, slot: u32, at: usize) {
        self.remove_value(filter, value(slot, at));
    }

    fn insert_value(&mut self, filter: &str, value: u64) {
        let added = self.trie.insert(filter, value);
        self.sys_topics += usize::from(added && reads_sys_topics(filter));
    }

    fn remove_value(&mut self, filter: &str, value: u64) {
        let removed = self.trie.remove(filter, &value);
        self.sys_topics -= usize::from(removed && reads_sys_topics(filter));
    }

    /// The options of a subscription have changed: receivers that were cached are no longer right.
    pub(crate) fn replace(&mut self, filter: &str, slot: u32, at: usize) {
        self.remove(filter, slot, at);
        self.insert(filter, slot, at);
    }

    pub(crate) fn insert_share(&mut self, filter: &str, at: usize) {
        self.insert_value(filter, SHARE | at as u64);
    }

    pub(crate) fn remove_share(&mut self, filter: &str, at: usize) {
        self.remove_value(filter, SHARE | at as u64);
    }

    /// Forgets all receivers in the cache.
    pub(crate) fn forget_receivers(&mut self) {
        self.cache.clear();
        self.forgotten += 1;
    }

    /// Rises whenever the receivers of a topic may change.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.trie.version() + self.forgotten
    }

    /// Number of sessions and shared subscriptions that match a topic, among those for which `counts` holds. `budget` is the number
    /// of subscriptions that may still be looked at; `None` if it is used up.
    pub(crate) fn count(&mut self, topic: &str, first_watcher: u32, budget: &mut usize) -> Option<u64> {
        self.found.clear();
        if *budget == 0 {
            return None;
        }
        self.trie.matches(topic, &mut self.found);
        *budget = budget.saturating_sub(self.found.len());
        if self.found.len() > COUNTED_MAX {
            return None;
        }
        let receiver = |value: u64| if value & SHARE == 0 { value >> 32 } else { value };
        let is_subscriber = |value: &u64| value & SHARE == 0 || (value & !SHARE) < u64::from(first_watcher);
        let mut found: Vec<u64> = self.found.iter().copied().filter(is_subscriber).map(receiver).collect();
        found.sort_unstable();
        found.dedup();
        Some(found.len() as u64)
    }

    /// The receivers of messages to `topic`, without sessions whose clients may not read it.
    #[inline]
    pub(crate) fn receivers(&mut self, topic: &str, conns: &mut Connections) -> Matches {
        self.cached(self.last, topic).unwrap_or_else(|| self.receivers_of_other(topic, conns))
    }

    /// As [`SubscriptionIndex::receivers`], for another topic than the last one of the cache.
    #[inline(never)]
    fn receivers_of_other(&mut self, topic: &str, conns: &mut Connections) -> Matches {
        let version = self.version();
        match self.fan_in.receivers(&self.trie, version, topic, conns) {
            Some(receivers) => Matches { receivers, broadcast: None, version },
            None => self.find_receivers(topic, conns),
        }
    }

    #[inline]
    fn cached(&self, at: usize, topic: &str) -> Option<Matches> {
        let cached = self.cache.get(at)?.as_ref()?;
        (cached.version == self.trie.version() && is_same(&cached.topic, topic)).then(|| Matches {
            receivers: Rc::clone(&cached.receivers),
            broadcast: None,
            version: self.version(),
        })
    }

    #[inline]
    fn find_receivers(&mut self, topic: &str, conns: &mut Connections) -> Matches {
        let version = self.trie.version();
        let code = hash(topic.as_bytes()) as usize;
        let [small, large] = [CACHE_ENTRIES + code % SMALL_ENTRIES, code % CACHE_ENTRIES];
        for at in [small, large] {
            if matches!(self.cache.get(at), Some(Some(cached)) if cached.hash == code)
                && let Some(receivers) = self.cached(at, topic)
            {
                self.last = at;
                return receivers;
            }
        }
        self.found.clear();
        self.trie.matches(topic, &mut self.found);
        if self.found.len() > conns.env.receivers_max {
            // A list of most slots would only take time and memory.
            let slots = if 8 * self.found.len() > conns.slot_bound() {
                SlotSet::Below(conns.slot_bound() as u32)
            } else {
                SlotSet::Listed(
                    self.found
                        .iter()
                        .filter(|value| *value & SHARE == 0)
                        .map(|value| (value >> 32) as u32)
                        .collect(),
                )
            };
            self.found.retain(|value| value & SHARE != 0);
            return Matches {
                receivers: merge(&self.found, topic, conns).into(),
                broadcast: Some(slots),
                version: self.version(),
            };
        }
        self.found.sort_unstable();
        let merged = merge(&self.found, topic, conns);
        // The topics of a fan-in share one list, which stays in the processor's cache.
        let receivers = match self.cache.get(self.last) {
            Some(Some(last)) if *last.receivers == *merged => Rc::clone(&last.receivers),
            _ => merged.into(),
        };
        if self.cache.is_empty() {
            self.cache.resize_with(CACHE_ENTRIES + SMALL_ENTRIES, || None);
        }
        self.last = if topic.len() + size_of_val(&*receivers) <= SMALL_BYTES { small } else { large };
        self.cache[self.last] =
            Some(Cached { hash: code, topic: topic.into(), version, receivers: Rc::clone(&receivers) });
        let matches = Matches { receivers, broadcast: None, version: self.version() };
        self.fan_in.note_miss(&self.trie, topic, self.found.len(), &matches);
        matches
    }

    #[cfg(test)]
    pub(crate) fn fan_in(&self) -> &FanIn {
        &self.fan_in
    }
}

fn value(slot: u32, at: usize) -> u64 {
    u64::from(slot) << 32 | at as u64
}

/// The receivers of sorted values: those of one session follow each other.
fn merge(found: &[u64], topic: &str, conns: &mut Connections) -> Vec<Receiver> {
    let mut receivers: Vec<Receiver> = Vec::with_capacity(found.len());
    for value in found {
        if value & SHARE != 0 {
            let slot = u32::try_from(value & !SHARE).expect("indexes are small");
            receivers.push(Receiver {
                slot,
                shared: true,
                qos: Qos::ExactlyOnce,
                no_local: false,
                retain_as_published: false,
                ids: SmallVec::new(),
                share: None,
                authorized: None,
            });
            continue;
        }
        let slot = u32::try_from(value >> 32).expect("shifted");
        let at = usize::try_from(value & 0xffff_ffff).expect("masked");
        let Some(session) = conns.session_at(slot) else { continue };
        let Some(Some(subscription)) = session.subscriptions.get(at) else { continue };
        match receivers.last_mut().filter(|last| last.slot == slot && !last.shared) {
            Some(last) => last.merge(subscription),
            None => {
                let authorized = session.client.authorize(topic);
                receivers.extend(authorized.map(|authorized| Receiver::of(slot, subscription, authorized)));
            }
        }
    }
    receivers
}
