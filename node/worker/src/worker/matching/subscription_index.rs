//! The receivers of a message: a trie of the worker's subscriptions, with a cache for topics in use.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_node_backlog::receiver::{Matches, Receiver, SlotSet, Target};
use holdfast_node_base::routing::hash;
use holdfast_node_base::topic::{Trie, is_same};
use holdfast_node_channel::sys_topics::reads_sys_topics;
use holdfast_node_channel::worker_interest::WorkerInterest;

use super::fan_in::FanIn;
use crate::worker::connection::connections::Connections;

/// Topics whose receivers are kept; a power of two.
const CACHE_ENTRIES: usize = 1_024;

/// Further entries for topics that take few bytes with their receivers, and those bytes.
const SMALL_ENTRIES: usize = 8_192;
const SMALL_BYTES: usize = 256;

/// Subscriptions to one topic that are counted. More would take too long.
const COUNTED_MAX: usize = 200_000;

/// The owner of a filter in the index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subscriber {
    /// The subscription at an index of the session in a slot.
    Session { slot: u32, at: usize },
    /// As [`Target::Share`].
    Share(usize),
    /// As [`Target::Watcher`].
    Watcher(usize),
}

impl Subscriber {
    /// Slots that no connection has. They sort behind the sessions.
    const SHARES: u32 = u32::MAX - 1;
    const WATCHERS: u32 = u32::MAX;

    /// Its value in the trie, where each byte counts for millions of subscriptions.
    fn pack(self) -> u64 {
        let (slot, at) = match self {
            Self::Session { slot, at } => (slot, at),
            Self::Share(at) => (Self::SHARES, at),
            Self::Watcher(at) => (Self::WATCHERS, at),
        };
        u64::from(slot) << 32 | at as u64
    }

    fn unpack(value: u64) -> Self {
        let at = value as u32 as usize;
        match (value >> 32) as u32 {
            Self::SHARES => Self::Share(at),
            Self::WATCHERS => Self::Watcher(at),
            slot => Self::Session { slot, at },
        }
    }

    fn slot(self) -> Option<u32> {
        if let Self::Session { slot, .. } = self { Some(slot) } else { None }
    }
}

/// Subscriptions of a worker by topic filter.
#[derive(Default)]
pub(crate) struct SubscriptionIndex {
    /// It shares the text of a filter with the first subscription that has it.
    trie: Trie<u64, Arc<str>>,
    /// Has the sieve of the filters, which the hub reads too.
    pub(super) interest: Arc<WorkerInterest>,
    /// Subscriptions that can match `$SYS` topics.
    sys_topics: usize,
    cache: Vec<Option<Cached>>,
    /// Place of the last topic in the cache. Messages often repeat it, and a comparison is cheaper than a hash.
    last: usize,
    fan_in: FanIn,
    found: Vec<u64>,
    /// The receivers of `found`.
    merged: Vec<Target>,
    /// The list of all topics without a receiver.
    nobody: Rc<[Target]>,
    /// Number of changes of rights.
    forgotten: u64,
}

struct Cached {
    /// Of the topic. It tells most others apart without a look at their text.
    hash: usize,
    topic: String,
    version: u64,
    receivers: Rc<[Target]>,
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

    pub(crate) fn insert(&mut self, filter: impl Into<Arc<str>>, subscriber: Subscriber) {
        let filter = filter.into();
        let added = self.trie.insert_text(Arc::clone(&filter), subscriber.pack());
        self.sys_topics += usize::from(added && reads_sys_topics(&filter));
        if added {
            self.interest.sieve().insert(&filter);
        }
    }

    pub(crate) fn remove(&mut self, filter: &str, subscriber: Subscriber) {
        let removed = self.trie.remove(filter, &subscriber.pack());
        self.sys_topics -= usize::from(removed && reads_sys_topics(filter));
        if removed {
            self.interest.sieve().remove(filter);
        }
    }

    /// The options of a subscription have changed: receivers that were cached are no longer right.
    pub(crate) fn replace(&mut self, filter: Arc<str>, subscriber: Subscriber) {
        self.remove(&filter, subscriber);
        self.insert(filter, subscriber);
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

    /// Number of sessions and shared subscriptions that match a topic. `budget` is the number
    /// of subscriptions that may still be looked at; `None` if it is used up.
    pub(crate) fn count(&mut self, topic: &str, budget: &mut usize) -> Option<u64> {
        self.found.clear();
        if *budget == 0 {
            return None;
        }
        self.trie.matches(topic, &mut self.found);
        *budget = budget.saturating_sub(self.found.len());
        if self.found.len() > COUNTED_MAX {
            return None;
        }
        let receiver = |value: &u64| match Subscriber::unpack(*value) {
            // A session counts once, however many of its subscriptions match.
            Subscriber::Session { slot, .. } => Some(u64::from(slot)),
            Subscriber::Share(_) => Some(*value),
            Subscriber::Watcher(_) => None,
        };
        let mut found: Vec<u64> = self.found.iter().filter_map(receiver).collect();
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
                    self.found.iter().filter_map(|value| Subscriber::unpack(*value).slot()).collect(),
                )
            };
            self.found.retain(|value| Subscriber::unpack(*value).slot().is_none());
            merge(&self.found, topic, conns, &mut self.merged);
            return Matches {
                receivers: self.merged.drain(..).collect(),
                broadcast: Some(slots),
                version: self.version(),
            };
        }
        self.found.sort_unstable();
        merge(&self.found, topic, conns, &mut self.merged);
        let at = if topic.len() + size_of_val(&*self.merged) <= SMALL_BYTES { small } else { large };
        let receivers = self.cache_merged(at, code, topic);
        let matches = Matches { receivers, broadcast: None, version: self.version() };
        self.fan_in.note_miss(&self.trie, topic, self.found.len(), &matches);
        matches
    }

    /// Makes `merged` the entry of a topic, and returns its list.
    ///
    /// A fleet has more topics than the cache, so most of its messages replace an entry. The new one takes over its memory.
    fn cache_merged(&mut self, at: usize, hash: usize, topic: &str) -> Rc<[Target]> {
        if self.cache.is_empty() {
            self.cache.resize_with(CACHE_ENTRIES + SMALL_ENTRIES, || None);
        }
        let shared = match &self.cache[self.last] {
            _ if self.merged.is_empty() => Some(Rc::clone(&self.nobody)),
            // The topics of a fan-in share one list, which stays in the processor's cache.
            Some(last) if *last.receivers == *self.merged => Some(Rc::clone(&last.receivers)),
            _ => None,
        };
        let (text, list) = self.cache[at].take().map(|old| (old.topic, old.receivers)).unzip();
        let receivers = shared.unwrap_or_else(|| refill(list, &mut self.merged));
        let mut text = text.unwrap_or_default();
        text.clear();
        text.reserve_exact(topic.len());
        text.push_str(topic);
        let version = self.trie.version();
        self.cache[at] = Some(Cached { hash, topic: text, version, receivers: Rc::clone(&receivers) });
        self.last = at;
        receivers
    }

    #[cfg(test)]
    pub(crate) fn fan_in(&self) -> &FanIn {
        &self.fan_in
    }
}

/// Moves `targets` into a list. That is `old`, if it has their length and nobody else uses it.
fn refill(old: Option<Rc<[Target]>>, targets: &mut Vec<Target>) -> Rc<[Target]> {
    if let Some(mut old) = old
        && let Some(list) = Rc::get_mut(&mut old).filter(|list| list.len() == targets.len())
    {
        list.swap_with_slice(targets);
        return old;
    }
    targets.drain(..).collect()
}

/// Sets `targets` to the receivers of sorted values: those of one session follow each other.
fn merge(found: &[u64], topic: &str, conns: &mut Connections, targets: &mut Vec<Target>) {
    targets.clear();
    for value in found {
        match Subscriber::unpack(*value) {
            Subscriber::Share(at) => targets.push(Target::Share(at as u32)),
            Subscriber::Watcher(at) => targets.push(Target::Watcher(at as u32)),
            Subscriber::Session { slot, at } => {
                let Some(session) = conns.session_at(slot) else { continue };
                let Some(Some(subscription)) = session.subscriptions.get(at) else { continue };
                if let Some(Target::Session(last)) = targets.last_mut()
                    && last.slot == slot
                {
                    last.merge(subscription);
                } else if let Some(authorized) = session.client.authorize(topic) {
                    targets.push(Target::Session(Receiver::of(slot, subscription, authorized)));
                }
            }
        }
    }
}
