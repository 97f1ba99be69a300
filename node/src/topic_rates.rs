//! Messages and bytes of each topic. Workers count what their clients publish, in intervals; one thread of the node adds that up,
//! and nodes ask each other when somebody wants to know.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use foldhash::fast::RandomState;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::topic::matches_filter;

/// Length of an interval of group time. Unit: ms.
pub const INTERVAL: u64 = 10_000;
/// Topics that are counted. What comes to others is counted as a whole.
const TOPICS_MAX: usize = 100_000;
/// Bytes of their names.
const NAMES_MAX: usize = 16 << 20;
/// Intervals without a message after which a topic is forgotten: an hour. If there is no room for others, one interval is enough.
const IDLE_MAX: u32 = 360;
/// Levels of an answer that is ordered by rate.
const RANKED_MAX: usize = 1_000;
/// Bytes of names after which such an answer has no more levels than its page.
const RANKED_BYTES: usize = 64 << 10;
/// Hashes of a level. Up to so many topics are counted exactly over several nodes.
const HASHES_MAX: usize = 64;

/// Stands for a number of subscribers that would take too long to count. A sum with it is larger.
pub const UNCOUNTED: u64 = 1 << 48;

/// Converts a count of one interval to a rate.
pub fn per_second(count: u64) -> f64 {
    // The numbers of ten seconds fit a float.
    count as f64 * 1_000.0 / INTERVAL as f64
}

/// What came to a topic in an interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicCount {
    /// Messages.
    pub messages: u64,
    /// Bytes of their payloads.
    pub bytes: u64,
    /// Group time of the last one, ms since 1970.
    pub time: u64,
    /// The beginning of its payload.
    pub value: Vec<u8>,
}

/// What came to all topics of a worker in a second.
#[derive(Clone, Debug, Default)]
pub struct TopicBatch {
    topics: HashMap<Box<str>, TopicCount, RandomState>,
    /// Bytes of their names.
    names: usize,
    /// Topics beyond the limit.
    others: TopicCount,
    /// Number of the second, since 1970.
    second: u64,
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

    /// The count of a topic, to be changed.
    pub fn count_of(&mut self, topic: &str) -> &mut TopicCount {
        if !self.topics.contains_key(topic) {
            if self.topics.len() >= TOPICS_MAX || self.names >= NAMES_MAX {
                return &mut self.others;
            }
            self.names += topic.len();
            self.topics.insert(topic.into(), TopicCount::default());
        }
        self.topics.get_mut(topic).expect("it is there or was inserted")
    }
}

/// Order of the levels of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicOrder {
    /// By name.
    #[default]
    Name,
    /// Most messages first.
    Messages,
    /// Most bytes first.
    Bytes,
}

/// A question to a node about its topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicsQuestion {
    /// The levels below this topic, which ends with a slash; empty: the first levels.
    pub under: String,
    /// Their order.
    pub order: TopicOrder,
    /// Only names after this one, in the order of names.
    pub after: Option<String>,
    /// Levels of the answer in the order of names, at most.
    pub limit: usize,
    /// Only names that begin with this text.
    pub prefix: String,
}

/// The answer of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicsAnswer {
    /// The levels.
    pub levels: Vec<TopicLevel>,
    /// Number of all levels that the question selects.
    pub count: usize,
    /// Messages to topics beyond the limit of the node, as a level without a name.
    pub others: TopicLevel,
}

/// One level of the tree of topics. Messages and bytes are those of an interval, with the levels below.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLevel {
    /// The level.
    pub name: String,
    /// Messages.
    pub messages: u64,
    /// Bytes of payloads.
    pub bytes: u64,
    /// Number of topics.
    pub topics: u64,
    /// The lowest hashes of their names in rising order (a bottom-k sketch). They show how far the topics of two nodes overlap.
    pub hashes: Vec<u32>,
    /// Group time of the last message, ms since 1970.
    pub time: u64,
    /// Beginning of the last payload to this very topic. `None`: there are only topics below.
    pub value: Option<Vec<u8>>,
}

impl TopicLevel {
    /// Adds what another node has counted for the same level.
    pub fn add(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        let mut all = [&self.hashes[..], &other.hashes].concat();
        keep_lowest(&mut all);
        let common =
            all.iter().filter(|hash| self.hashes.contains(hash) && other.hashes.contains(hash)).count();
        // The size of the union is the sum of both sizes, divided by 1 plus their Jaccard index.
        let union = (self.topics + other.topics) * all.len() as u64 / (all.len() + common).max(1) as u64;
        (self.topics, self.hashes) = (union.max(self.topics).max(other.topics), all);
        if other.time > self.time || self.value.is_none() {
            self.value = other.value.or(self.value.take());
        }
        self.time = self.time.max(other.time);
    }
}

fn keep_lowest(hashes: &mut Vec<u32>) {
    hashes.sort_unstable();
    hashes.dedup();
    hashes.truncate(HASHES_MAX);
}

/// Hash of a topic, which is the same on every node.
fn hash(topic: &str) -> u32 {
    (SipHasher13::new().hash(topic.as_bytes()) >> 32) as u32
}

/// Puts levels in an order.
pub fn sort(levels: &mut [TopicLevel], order: TopicOrder) {
    match order {
        TopicOrder::Name => levels.sort_unstable_by(|one, other| one.name.cmp(&other.name)),
        TopicOrder::Messages => levels.sort_by_key(|one| std::cmp::Reverse(one.messages)),
        TopicOrder::Bytes => levels.sort_by_key(|one| std::cmp::Reverse(one.bytes)),
    }
}

/// The topics of a node.
#[derive(Debug, Default)]
pub struct TopicRates {
    topics: BTreeMap<Box<str>, TopicRate>,
    /// Bytes of their names.
    names: usize,
    /// Topics beyond the limit.
    others: TopicRate,
    /// Number of the interval that is being added up.
    interval: u64,
}

#[derive(Debug, Default)]
struct TopicRate {
    /// The last complete interval.
    last: TopicCount,
    current: TopicCount,
    /// Complete intervals without a message.
    idle: u32,
    hash: u32,
}

impl TopicRate {
    fn add(&mut self, count: TopicCount) {
        self.current.messages += count.messages;
        self.current.bytes += count.bytes;
        if count.time >= self.current.time {
            (self.current.time, self.current.value) = (count.time, count.value);
        }
    }

    /// The last complete interval. A topic that had no message in it shows what has come since.
    fn shown(&self) -> &TopicCount {
        if self.last.messages > 0 { &self.last } else { &self.current }
    }

    /// The interval with the last message.
    fn newest(&self) -> &TopicCount {
        if self.current.messages > 0 { &self.current } else { &self.last }
    }
}

/// A level whose topics are being added up. It borrows, because most levels are not on the page.
#[derive(Default)]
struct LevelSum<'a> {
    name: &'a str,
    messages: u64,
    bytes: u64,
    topics: u64,
    time: u64,
    value: Option<&'a [u8]>,
}

impl<'a> LevelSum<'a> {
    fn of(name: &'a str, rate: &'a TopicRate, is_topic: bool) -> Self {
        let (shown, newest) = (rate.shown(), rate.newest());
        let value = is_topic.then_some(&*newest.value);
        Self { name, messages: shown.messages, bytes: shown.bytes, topics: 1, time: newest.time, value }
    }

    /// Adds another sum if it is of the same level. Returns whether it is.
    fn merge(&mut self, other: &Self) -> bool {
        let is_same = self.name == other.name;
        if is_same {
            self.messages += other.messages;
            self.bytes += other.bytes;
            self.topics += other.topics;
            self.time = self.time.max(other.time);
            self.value = self.value.or(other.value);
        }
        is_same
    }

    fn level(&self, hashes: Vec<u32>) -> TopicLevel {
        let Self { name, messages, bytes, topics, time, value } = *self;
        TopicLevel {
            name: name.to_owned(),
            hashes,
            messages,
            bytes,
            topics,
            time,
            value: value.map(<[u8]>::to_vec),
        }
    }
}

impl TopicRates {
    /// Adds the counts of a worker. Each worker sends them once a second, also if nothing came.
    pub fn add(&mut self, batch: TopicBatch) {
        let interval = batch.second * 1_000 / INTERVAL;
        if interval > self.interval {
            self.interval = interval;
            self.end_interval();
        }
        self.others.add(batch.others);
        for (topic, count) in batch.topics {
            if let Some(rate) = self.topics.get_mut(&topic) {
                rate.add(count);
            } else if self.is_full() {
                self.others.add(count);
            } else {
                self.names += topic.len();
                let new = TopicRate { hash: hash(&topic), ..TopicRate::default() };
                self.topics.entry(topic).or_insert(new).add(count);
            }
        }
    }

    fn is_full(&self) -> bool {
        self.topics.len() >= TOPICS_MAX || self.names >= NAMES_MAX
    }

    /// Begins the next interval, and forgets topics without messages.
    fn end_interval(&mut self) {
        let (is_full, mut names) = (self.is_full(), 0);
        let idle_max = if is_full { 1 } else { IDLE_MAX };
        self.topics.retain(|topic, rate| {
            let current = std::mem::take(&mut rate.current);
            rate.idle = if current.messages > 0 { 0 } else { rate.idle + 1 };
            if current.messages > 0 {
                rate.last = current;
            } else {
                (rate.last.messages, rate.last.bytes) = (0, 0);
            }
            let stays = rate.idle < idle_max;
            names += if stays { topic.len() } else { 0 };
            stays
        });
        self.names = names;
        self.others.last = std::mem::take(&mut self.others.current);
    }

    /// The levels below a topic, with the messages of the last complete interval.
    pub fn levels(&self, question: &TopicsQuestion) -> TopicsAnswer {
        let above = &question.under;
        let (prefix, after) = (format!("{above}{}", question.prefix), question.after.as_deref());
        let mut levels: Vec<LevelSum<'_>> = Vec::new();
        for (topic, rate) in self.with_prefix(&prefix) {
            let rest = &topic[above.len()..];
            let (name, is_topic) = rest.split_once('/').map_or((rest, true), |(name, _)| (name, false));
            let one = LevelSum::of(name, rate, is_topic);
            if after.is_none_or(|after| name > after)
                && !levels.last_mut().is_some_and(|last| last.merge(&one))
            {
                levels.push(one);
            }
        }
        // The topics of a level are not always neighbours: `a-b` lies between `a` and `a/b`.
        levels.sort_by_key(|level| level.name);
        levels.dedup_by(|later, first| first.merge(later));
        match question.order {
            TopicOrder::Name => {}
            TopicOrder::Messages => levels.sort_by_key(|level| std::cmp::Reverse(level.messages)),
            TopicOrder::Bytes => levels.sort_by_key(|level| std::cmp::Reverse(level.bytes)),
        }
        let limit = if question.order == TopicOrder::Name { question.limit } else { RANKED_MAX };
        let mut bytes = 0;
        let shown = levels.iter().take(limit).enumerate().take_while(|(at, level)| {
            bytes += level.name.len();
            *at < question.limit || bytes < RANKED_BYTES
        });
        TopicsAnswer {
            count: levels.len(),
            levels: shown.map(|(_, sum)| sum.level(self.hashes(&format!("{above}{}", sum.name)))).collect(),
            others: LevelSum::of("", &self.others, false).level(Vec::new()),
        }
    }

    /// Messages of an interval that match each Topic Filter. `None`: there were too many topics to look at.
    pub fn arriving(&self, filters: &[String]) -> Vec<Option<u64>> {
        let mut budget = TOPICS_MAX + filters.len();
        let count = |filter: &String| {
            let Some(wildcard) = filter.find(['+', '#']) else {
                return Some(self.topics.get(filter.as_str()).map_or(0, |rate| rate.shown().messages));
            };
            // `a/#` matches `a` too.
            self.with_prefix(&filter[..wildcard.saturating_sub(1)]).try_fold(0, |sum, (topic, rate)| {
                budget = budget.checked_sub(1)?;
                let messages = rate.shown().messages;
                Some(if messages > 0 && matches_filter(filter, topic) { sum + messages } else { sum })
            })
        };
        filters.iter().map(count).collect()
    }

    /// The lowest hashes of the topics at and below a level.
    fn hashes(&self, level: &str) -> Vec<u32> {
        let below = format!("{level}/");
        let rates = self.with_prefix(&below).map(|(_, rate)| rate).chain(self.topics.get(level));
        let mut hashes = rates.map(|rate| rate.hash).collect();
        keep_lowest(&mut hashes);
        hashes
    }

    fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a TopicRate)> {
        let from = self.topics.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(topic, rate)| (&**topic, rate)).take_while(move |(topic, _)| topic.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(interval: u64, counts: &[(&str, u64)]) -> TopicBatch {
        let mut batch = TopicBatch::new(interval * INTERVAL);
        for (topic, messages) in counts {
            *batch.count_of(topic) =
                TopicCount { messages: *messages, bytes: 2 * messages, time: *messages, value: vec![7] };
        }
        batch
    }

    fn names(rates: &TopicRates, question: &TopicsQuestion) -> Vec<(String, u64, u64, bool)> {
        let levels = rates.levels(question).levels.into_iter();
        levels.map(|level| (level.name, level.messages, level.topics, level.value.is_some())).collect()
    }

    #[test]
    fn a_new_topic_shows_at_once_and_those_beyond_the_limit_count_as_others() {
        let mut rates = TopicRates::default();
        let question = TopicsQuestion { limit: 9, prefix: "a".into(), ..TopicsQuestion::default() };
        rates.add(batch(1, &[("a", 1), ("a-b", 2), ("a/b", 4)]));
        assert_eq!(names(&rates, &question), [("a".to_owned(), 5, 2, true), ("a-b".to_owned(), 2, 1, true)]);
        let many: Vec<String> = (0..TOPICS_MAX).map(|number| number.to_string()).collect();
        rates.add(batch(1, &many.iter().map(|topic| (topic.as_str(), 1)).collect::<Vec<_>>()));
        assert_eq!((rates.topics.len(), rates.levels(&question).others.messages), (TOPICS_MAX, 3));
    }

    #[test]
    fn levels_add_up_what_is_below_them() {
        let mut rates = TopicRates::default();
        rates.add(batch(1, &[("a", 1), ("a/b", 2), ("a/c/d", 4), ("b/x", 3)]));
        rates.add(batch(1, &[("a/c/d", 3), ("a/c/e", 5)]));
        rates.add(batch(2, &[]));
        let question = |under: &str, order: TopicOrder| TopicsQuestion {
            under: under.into(),
            order,
            limit: 10,
            ..TopicsQuestion::default()
        };
        let first = question("", TopicOrder::Name);
        let all = [("a".to_owned(), 15, 4, true), ("b".to_owned(), 3, 1, false)];
        assert_eq!(names(&rates, &first), all);
        let ranked = question("a/", TopicOrder::Messages);
        assert_eq!(names(&rates, &ranked), [("c".to_owned(), 12, 2, false), ("b".to_owned(), 2, 1, true)]);
        let after = TopicsQuestion { after: Some("a".into()), ..first };
        assert_eq!(names(&rates, &after), all[1..]);
        assert!(names(&rates, &question("a/b/", TopicOrder::Name)).is_empty());
        // Without new messages the rate falls to zero, and an hour later the topic is forgotten.
        rates.add(batch(3, &[]));
        assert_eq!(names(&rates, &ranked)[0].1, 0);
        (4..=u64::from(IDLE_MAX) + 4).for_each(|interval| rates.add(batch(interval, &[])));
        assert!(rates.topics.is_empty());
    }
}
