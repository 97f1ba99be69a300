//! What a worker counts of the topics of one second.
//!
//! Each message of a fleet has another topic. So names and values lie in one buffer each, and a topic needs no allocation.

use std::hash::BuildHasher;
use std::ops::Range;

use foldhash::fast::RandomState;
use holdfast_node_base::topic::ShardedTable;

/// Topics that are counted. What comes to others is counted as a whole.
pub(super) const TOPICS_MAX: usize = 100_000;
/// Bytes of their names.
pub(super) const NAMES_MAX: usize = 16 << 20;
/// Bytes of a payload that are kept.
pub const VALUE_BYTES: usize = 128;

/// Messages and bytes published to a topic in one interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopicCount {
    pub(super) messages: u64,
    /// Bytes of their payloads.
    pub(super) bytes: u64,
    /// Group time of the last one, ms since 1970.
    pub(super) time: u64,
}

#[derive(Clone, Debug, Default)]
struct CountedTopic {
    count: TopicCount,
    /// Its place in `names`.
    name: Range<usize>,
    /// The place of its last value in `values`.
    value: Range<usize>,
    /// Bytes that a later value may take in that place.
    value_room: usize,
}

/// What came to all topics of a worker in a second.
#[derive(Debug, Default)]
pub struct TopicBatch {
    topics: Vec<CountedTopic>,
    /// Hash of the name, and index in `topics`.
    by_name: ShardedTable<(u64, usize)>,
    hasher: RandomState,
    names: String,
    /// The beginnings of payloads.
    values: Vec<u8>,
    /// Topics beyond the limit.
    others: CountedTopic,
    /// Number of the second, since 1970.
    pub(super) second: u64,
}

impl TopicBatch {
    /// An empty batch for the second of this group time.
    pub fn new(time: u64) -> Self {
        Self { second: time / 1_000, ..Self::default() }
    }

    /// Whether its second is over at this group time.
    pub fn is_over(&self, time: u64) -> bool {
        time / 1_000 > self.second
    }

    /// Counts a message as `weight` messages. `time` is group time in ms.
    pub fn add(&mut self, topic: &str, payload: &[u8], time: u64, weight: u64) {
        let counted = match self.find_or_add(topic) {
            Some(at) => &mut self.topics[at],
            None => &mut self.others,
        };
        counted.count.messages += weight;
        counted.count.bytes += weight * payload.len() as u64;
        counted.count.time = time;
        let value = &payload[..payload.len().min(VALUE_BYTES)];
        if value.len() > counted.value_room {
            // A second place has room for every value, so no topic takes a third.
            counted.value_room = if counted.value_room == 0 { value.len() } else { VALUE_BYTES };
            counted.value.start = self.values.len();
            self.values.resize(counted.value.start + counted.value_room, 0);
        }
        counted.value.end = counted.value.start + value.len();
        self.values[counted.value.clone()].copy_from_slice(value);
    }

    /// The index of a topic. `None`: it is new, and there is no room for it.
    fn find_or_add(&mut self, topic: &str) -> Option<usize> {
        let hash = self.hasher.hash_one(topic);
        let is_it = |&(other, at): &(u64, usize)| other == hash && self.name(&self.topics[at]) == topic;
        if let Some((_, at)) = self.by_name.find(hash, is_it) {
            return Some(*at);
        }
        let at = self.topics.len();
        if at >= TOPICS_MAX || self.names.len() >= NAMES_MAX {
            return None;
        }
        let name = self.names.len()..self.names.len() + topic.len();
        self.names.push_str(topic);
        self.topics.push(CountedTopic { name, ..CountedTopic::default() });
        self.by_name.insert_unique((hash, at), |(hash, _)| *hash);
        Some(at)
    }

    fn name(&self, topic: &CountedTopic) -> &str {
        &self.names[topic.name.clone()]
    }

    /// Count and last value of the topics beyond the limit.
    pub(super) fn others(&self) -> (TopicCount, &[u8]) {
        (self.others.count, &self.values[self.others.value.clone()])
    }

    /// Ends the counting.
    pub(super) fn into_topics(self) -> BatchTopics {
        BatchTopics { topics: self.topics.into_iter(), names: self.names, values: self.values }
    }
}

/// The topics of a batch that are still to be added up.
#[derive(Debug)]
pub(super) struct BatchTopics {
    topics: std::vec::IntoIter<CountedTopic>,
    names: String,
    values: Vec<u8>,
}

impl BatchTopics {
    pub(super) fn len(&self) -> usize {
        self.topics.len()
    }

    /// Takes name, count and last value of up to so many topics.
    pub(super) fn take(&mut self, topics: usize) -> impl Iterator<Item = (&str, TopicCount, &[u8])> {
        let taken = self.topics.by_ref().take(topics);
        taken.map(|topic| (&self.names[topic.name], topic.count, &self.values[topic.value]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_keeps_its_last_value_while_values_grow_and_shrink() {
        let mut batch = TopicBatch::default();
        for bytes in [0, 3, 2, 4, 200, 1, 128, 5] {
            batch.add("a", &vec![b'a'; bytes], 0, 1);
            batch.add("ab", &vec![b'b'; 2 * bytes], 0, 1);
        }
        assert_eq!(batch.values.len(), 3 + 6 + 2 * VALUE_BYTES);
        let mut topics = batch.into_topics();
        let topics = Vec::from_iter(topics.take(3).map(|(name, count, value)| (name, count.bytes, value)));
        assert_eq!(topics, [("a", 343, &[b'a'; 5][..]), ("ab", 686, &[b'b'; 10][..])]);
    }
}
