//! Messages and bytes of each topic. Workers count what their clients publish, in intervals; one thread of the node adds that up,
//! and nodes ask each other when somebody wants to know.

mod batch;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use holdfast_node_base::topic::matches_filter;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use utoipa::ToSchema;

use batch::{BatchTopics, NAMES_MAX, TOPICS_MAX, TopicCount};
pub use batch::{TopicBatch, VALUE_BYTES};

/// Length of an interval of group time. Unit: ms.
pub const INTERVAL: u64 = 10_000;
/// Intervals without a message after which a topic is forgotten: an hour. If there is no room for others, one interval is enough.
const IDLE_MAX: u64 = 360;
/// Topics of one step of work. The thread answers questions between two steps.
const STEP_TOPICS: usize = 1_024;
/// Memory of a topic beside its name: an entry of a tree whose nodes are two thirds full, and the longest value.
const TOPIC_BYTES: usize = size_of::<(Box<str>, TopicRate)>() * 3 / 2 + VALUE_BYTES;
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

/// Sort order of the topic levels in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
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
    /// Unless it is empty: whole topics with this text, in place of levels.
    #[serde(default)]
    pub contains: String,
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
    /// Counts a topic that it does not have yet, whose last message has this group time.
    pub fn add_topic(&mut self, topic: &str, time: u64) {
        self.topics += 1;
        self.time = self.time.max(time);
        self.hashes.push(hash(topic));
        keep_lowest(&mut self.hashes);
    }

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
    // Of two merged lists a hash may be there twice.
    if hashes.len() > 2 * HASHES_MAX {
        hashes.select_nth_unstable(2 * HASHES_MAX);
        hashes.truncate(2 * HASHES_MAX);
    }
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
        TopicOrder::Messages => levels.sort_by_key(|one| Reverse(one.messages)),
        TopicOrder::Bytes => levels.sort_by_key(|one| Reverse(one.bytes)),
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
    /// Counts of workers that are not added yet, with the numbers of their intervals.
    pending: VecDeque<(u64, BatchTopics)>,
    sweep: Option<Sweep>,
    /// Memory from which on further topics count as others. `None`: only the fixed limits apply.
    bytes_max: Option<usize>,
}

/// A walk over all topics that removes those without messages.
#[derive(Debug)]
struct Sweep {
    /// The next topic.
    from: Box<str>,
    /// A topic stays if its last message came in this interval or later.
    interval_min: u64,
}

#[derive(Debug, Default)]
struct TopicRate {
    /// The interval with the last message, and its number.
    newest: TopicCount,
    interval: u64,
    /// The beginning of the last payload.
    value: Vec<u8>,
    /// Messages and bytes of the interval before it.
    previous: (u64, u64),
    hash: u32,
}

impl TopicRate {
    fn add(&mut self, count: TopicCount, value: &[u8], interval: u64) {
        let newest = &mut self.newest;
        if interval > self.interval {
            let ended = (std::mem::take(&mut newest.messages), std::mem::take(&mut newest.bytes));
            self.previous = if interval == self.interval + 1 { ended } else { (0, 0) };
            (self.interval, newest.time) = (interval, 0);
        }
        newest.messages += count.messages;
        newest.bytes += count.bytes;
        if count.time >= newest.time {
            newest.time = count.time;
            self.value.clear();
            self.value.reserve_exact(value.len());
            self.value.extend_from_slice(value);
        }
    }

    /// Messages and bytes of the interval before `current`. A topic that had no message in it shows what has come since.
    fn shown(&self, current: u64) -> (u64, u64) {
        match current - self.interval {
            0 if self.previous.0 > 0 => self.previous,
            0 | 1 => (self.newest.messages, self.newest.bytes),
            _ => (0, 0),
        }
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
    fn of(name: &'a str, rate: &'a TopicRate, interval: u64, is_topic: bool) -> Self {
        let (messages, bytes) = rate.shown(interval);
        let value = is_topic.then_some(&*rate.value);
        Self { name, messages, bytes, topics: 1, time: rate.newest.time, value }
    }

    /// Key by which levels are sorted.
    fn rank(&self, order: TopicOrder) -> (Reverse<u64>, &'a str) {
        let rate = match order {
            TopicOrder::Name => 0,
            TopicOrder::Messages => self.messages,
            TopicOrder::Bytes => self.bytes,
        };
        (Reverse(rate), self.name)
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

/// The first levels in an order, out of many more.
struct FirstLevels<'a> {
    order: TopicOrder,
    limit: usize,
    /// Number of all levels.
    count: usize,
    /// The first `limit` levels are among these.
    levels: Vec<LevelSum<'a>>,
}

impl<'a> FirstLevels<'a> {
    fn add(&mut self, level: LevelSum<'a>) {
        // After the first truncation the list begins with `limit` levels in order.
        let last = self.levels.get(self.limit.saturating_sub(1)).filter(|_| self.count > self.levels.len());
        self.count += 1;
        if last.is_none_or(|last| level.rank(self.order) < last.rank(self.order)) {
            self.levels.push(level);
        }
        if self.levels.len() > 2 * self.limit {
            self.truncate();
        }
    }

    fn truncate(&mut self) {
        self.levels.sort_by_key(|level| level.rank(self.order));
        self.levels.truncate(self.limit);
    }
}

impl TopicRates {
    /// Limits the memory of the topics. Above it, new ones count as others, and idle ones are removed soon.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = Some(bytes_max);
    }

    /// An estimate of the memory of the topics.
    pub fn bytes(&self) -> usize {
        self.topics.len() * TOPIC_BYTES + self.names
    }

    /// Takes the counts of a worker. Each worker sends them once a second, also if nothing came. The counts of many topics
    /// are added by later calls of [`TopicRates::apply_pending`].
    pub fn add(&mut self, batch: TopicBatch) {
        let interval = batch.second * 1_000 / INTERVAL;
        if interval > self.interval {
            if self.interval == 0 {
                // The admin API may have counted before any worker has reported the time. Those topics are not idle.
                self.topics.values_mut().chain([&mut self.others]).for_each(|rate| rate.interval = interval);
                self.pending.iter_mut().for_each(|(counted, _)| *counted = interval);
            }
            self.interval = interval;
            let idle_max = if self.is_full() { 1 } else { IDLE_MAX };
            self.sweep =
                Some(Sweep { from: Box::default(), interval_min: interval.saturating_sub(idle_max) });
        }
        let (count, value) = batch.others();
        self.others.add(count, value, self.interval);
        self.pending.push_back((self.interval, batch.into_topics()));
        let topics_max = self.bytes_max.map_or(TOPICS_MAX, |bytes| TOPICS_MAX.min(bytes / TOPIC_BYTES));
        while self.apply_pending()
            && self.pending.iter().map(|(_, counts)| counts.len()).sum::<usize>() > 2 * topics_max
        {}
    }

    /// Removes idle topics and adds counts, for about a millisecond. Returns whether work is left.
    pub fn apply_pending(&mut self) -> bool {
        self.sweep = self.sweep.take().and_then(|sweep| self.remove_idle(sweep));
        if self.sweep.is_none()
            && let Some((interval, mut counts)) = self.pending.pop_front()
        {
            for (topic, count, value) in counts.take(STEP_TOPICS) {
                self.add_count(topic, count, value, interval);
            }
            if counts.len() > 0 {
                self.pending.push_front((interval, counts));
            }
        }
        self.sweep.is_some() || !self.pending.is_empty()
    }

    fn add_count(&mut self, topic: &str, count: TopicCount, value: &[u8], interval: u64) {
        let is_full = self.is_full();
        let rate = match self.topics.get_mut(topic) {
            Some(known) => known,
            None if is_full => &mut self.others,
            None => {
                self.names += topic.len();
                let new = TopicRate { hash: hash(topic), ..TopicRate::default() };
                self.topics.entry(topic.into()).or_insert(new)
            }
        };
        rate.add(count, value, interval);
    }

    fn is_full(&self) -> bool {
        let lacks_memory = self.bytes_max.is_some_and(|bytes_max| self.bytes() >= bytes_max);
        self.topics.len() >= TOPICS_MAX || self.names >= NAMES_MAX || lacks_memory
    }

    /// Makes one step of a sweep. Returns the rest of it.
    fn remove_idle(&mut self, Sweep { from, interval_min }: Sweep) -> Option<Sweep> {
        let next = self.topics.range(from.clone()..).nth(STEP_TOPICS).map(|(topic, _)| topic.clone());
        let range = (Bound::Included(from), next.clone().map_or(Bound::Unbounded, Bound::Excluded));
        let removed = self.topics.extract_if(range, |_, rate| rate.interval < interval_min);
        self.names -= removed.map(|(topic, _)| topic.len()).sum::<usize>();
        next.map(|from| Sweep { from, interval_min })
    }

    /// The levels below a topic, with the messages of the last complete interval.
    pub fn levels(&self, question: &TopicsQuestion) -> TopicsAnswer {
        let above = &question.under;
        let limit = if question.order == TopicOrder::Name { question.limit } else { RANKED_MAX };
        let mut first = FirstLevels { order: question.order, limit, count: 0, levels: Vec::new() };
        // The topics of a level are not always neighbours: `a-b` lies between `a` and `a/b`. So a level is open as long as
        // names begin with its name.
        let mut open: Vec<LevelSum<'_>> = Vec::new();
        for (topic, rate) in self.with_prefix(&format!("{above}{}", question.prefix)) {
            let rest = &topic[above.len()..];
            let slash = if question.contains.is_empty() {
                rest.bytes().position(|byte| byte == b'/')
            } else if rest.contains(&question.contains) {
                None
            } else {
                continue;
            };
            let name = &rest[..slash.unwrap_or(rest.len())];
            if question.after.as_deref().is_some_and(|after| name <= after) {
                continue;
            }
            while let Some(complete) = open.pop_if(|last| !name.starts_with(last.name)) {
                first.add(complete);
            }
            let one = LevelSum::of(name, rate, self.interval, slash.is_none());
            if !open.last_mut().is_some_and(|last| last.merge(&one)) {
                open.push(one);
            }
        }
        open.into_iter().for_each(|level| first.add(level));
        first.truncate();
        let FirstLevels { count, levels, .. } = first;
        let mut bytes = 0;
        let shown = levels.iter().enumerate().take_while(|(at, level)| {
            bytes += level.name.len();
            *at < question.limit || bytes < RANKED_BYTES
        });
        TopicsAnswer {
            count,
            levels: shown.map(|(_, sum)| sum.level(self.hashes(&format!("{above}{}", sum.name)))).collect(),
            others: LevelSum::of("", &self.others, self.interval, false).level(Vec::new()),
        }
    }

    /// Messages of an interval that match each Topic Filter. `None`: there were too many topics to look at.
    pub fn arriving(&self, filters: &[String]) -> Vec<Option<u64>> {
        let mut budget = TOPICS_MAX + filters.len();
        let count = |filter: &String| {
            let Some(wildcard) = filter.find(['+', '#']) else {
                return Some(self.topics.get(filter.as_str()).map_or(0, |rate| rate.shown(self.interval).0));
            };
            // `a/#` matches `a` too.
            let parent = self.topics.get_key_value(&filter[..wildcard.saturating_sub(1)]);
            let parent = parent.map(|(topic, rate)| (&**topic, rate));
            self.with_prefix(&filter[..wildcard]).chain(parent).try_fold(0, |sum, (topic, rate)| {
                budget = budget.checked_sub(1)?;
                let messages = rate.shown(self.interval).0;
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

    fn with_prefix<'a>(&'a self, prefix: &str) -> impl Iterator<Item = (&'a str, &'a TopicRate)> + use<'a> {
        // With an upper bound no name has to be compared.
        let mut end = prefix.trim_end_matches(char::MAX).to_owned();
        let next = end.pop().and_then(|last| (last..=char::MAX).nth(1));
        end.extend(next);
        let end = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end.as_str()) };
        self.topics.range::<str, _>((Bound::Included(prefix), end)).map(|(topic, rate)| (&**topic, rate))
    }
}

#[cfg(test)]
mod tests;
