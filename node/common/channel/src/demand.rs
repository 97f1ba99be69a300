//! Data that is written only on demand: names of publishers, copies of QoS 0 messages, and lifecycle events.
//!
//! The hub sets the demand of all integrations. Each worker keeps a reference to it, and compares one number for each
//! read from a socket.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_node_base::events::{EventKind, EventKinds};
use holdfast_node_base::topic::Trie;

/// Events about refusals that all strangers of a node cause in a second, at most. So many may each connection that has logged in.
pub const EVENTS_PER_SECOND: usize = 200;

/// Demand of all integrations together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntegrationDemand {
    /// Topic Filters of messages whose records have the names of their publisher.
    pub names: Vec<String>,
    /// Topic Filters of QoS 0 messages that get a copy in the log.
    pub copies: Vec<String>,
    /// Kinds of lifecycle events.
    pub events: EventKinds,
}

/// Demand for the messages of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicDemand {
    /// Records have the names of their publisher.
    pub names: bool,
    /// QoS 0 messages get a copy in the log.
    pub copies: bool,
}

/// An [`IntegrationDemand`], prepared for matching.
pub struct DemandIndex {
    /// For each byte whether a topic that begins with it may match.
    first_bytes: [bool; 256],
    trie: Trie<TopicDemand>,
    demand: IntegrationDemand,
}

impl DemandIndex {
    fn new(demand: IntegrationDemand) -> Self {
        let (mut first_bytes, mut trie) = ([false; 256], Trie::new());
        let names = demand.names.iter().map(|filter| (filter, TopicDemand { names: true, copies: false }));
        let copies = demand.copies.iter().map(|filter| (filter, TopicDemand { names: false, copies: true }));
        for (filter, value) in names.chain(copies) {
            match filter.bytes().next() {
                Some(b'+' | b'#') | None => first_bytes.fill(true),
                Some(byte) => first_bytes[usize::from(byte)] = true,
            }
            trie.insert(filter, value);
        }
        Self { first_bytes, trie, demand }
    }

    /// Whether a filter may match the topic. This is much cheaper than [`DemandIndex::of_topic`].
    #[inline]
    pub fn may_match(&self, topic: &str) -> bool {
        topic.bytes().next().is_some_and(|byte| self.first_bytes[usize::from(byte)])
    }

    /// The demand for a topic. `found` is an empty buffer, and stays empty.
    pub fn of_topic(&self, topic: &str, found: &mut Vec<TopicDemand>) -> TopicDemand {
        self.trie.matches(topic, found);
        found.drain(..).fold(TopicDemand::default(), |all, one| TopicDemand {
            names: all.names || one.names,
            copies: all.copies || one.copies,
        })
    }

    /// Kinds of lifecycle events that integrations ask for.
    pub fn events(&self) -> EventKinds {
        self.demand.events
    }
}

impl Default for DemandIndex {
    fn default() -> Self {
        Self::new(IntegrationDemand::default())
    }
}

impl std::fmt::Debug for DemandIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.demand.fmt(f)
    }
}

/// The demand, as all threads of a node read it.
#[derive(Debug, Default)]
pub struct SharedDemand {
    version: AtomicU64,
    index: Mutex<Arc<DemandIndex>>,
    limit: Mutex<EventLimit>,
    /// Id of this cluster, which the bridges of other clusters ask for.
    pub cluster_id: std::sync::OnceLock<String>,
}

impl SharedDemand {
    /// Sets the demand of the integrations. It applies to all bytes that are read from clients afterwards.
    pub fn set_integrations(&self, demand: IntegrationDemand) {
        if self.index().demand != demand {
            let index = Arc::new(DemandIndex::new(demand));
            *self.index.lock().unwrap_or_else(PoisonError::into_inner) = index;
            self.version.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Number of changes.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The demand of the integrations.
    pub fn index(&self) -> Arc<DemandIndex> {
        Arc::clone(&self.index.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The rate limit of the events that strangers cause.
    pub fn event_limit(&self) -> MutexGuard<'_, EventLimit> {
        self.limit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Rate limit of the events that strangers cause on a node. Seconds are those of the monotonic clock.
#[derive(Debug, Default)]
pub struct EventLimit {
    second: u32,
    admitted: usize,
    /// Events above the limit, by kind.
    omitted: [u64; EventKind::ALL.len()],
    omitted_taken_at: u32,
}

impl EventLimit {
    /// Whether another event may be written in this second.
    pub fn admit(&mut self, second: u32) -> bool {
        if second > self.second {
            (self.second, self.admitted) = (second, 0);
        }
        self.admitted += 1;
        self.admitted <= EVENTS_PER_SECOND
    }

    /// Counts events that are not written.
    pub fn omit(&mut self, kind: EventKind, count: u64) {
        self.omitted[kind as usize] += count;
    }

    /// The numbers of events that were not written. Only the first call in a second gets them.
    pub fn take_omitted(&mut self, second: u32) -> Vec<(EventKind, u64)> {
        if second <= self.omitted_taken_at {
            return Vec::new();
        }
        self.omitted_taken_at = second;
        let counts = EventKind::ALL.into_iter().zip(std::mem::take(&mut self.omitted));
        counts.filter(|(_, count)| *count > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demand_for_a_topic_is_that_of_all_filters_that_match() {
        let (names, copies) = (vec!["a/#".to_owned()], vec!["a/b".to_owned(), "c".to_owned()]);
        let index = DemandIndex::new(IntegrationDemand { names, copies, ..IntegrationDemand::default() });
        let found = ["a", "a/b", "c", "ab"].map(|topic| index.of_topic(topic, &mut Vec::new()));
        let expected = [(true, false), (true, true), (false, true), (false, false)];
        assert_eq!(found.map(|one| (one.names, one.copies)), expected);
        assert!(index.may_match("c") && !index.may_match("b"));
    }

    #[test]
    fn each_second_admits_a_fixed_number_of_events() {
        let mut limit = EventLimit::default();
        let admitted = [5, 4, 6].map(|second| (0..300).filter(|_| limit.admit(second)).count());
        assert_eq!(admitted, [200, 0, 200]);
    }
}
