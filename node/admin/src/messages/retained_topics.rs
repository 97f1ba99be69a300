//! The topics that have a retained message, level by level. Unlike the rates of topics, they outlast restarts and silence.
//!
//! The list of retained messages is in the order of topics, which is not that of levels: `a-b` lies between `a` and `a/b`.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_api::answer::Retained;
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::topic::is_wildcard;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::topic_rates::{TopicLevel, TopicsQuestion, VALUE_BYTES};
use tokio::time::{Instant, timeout};

use crate::context::state::ApiState;

/// Messages of one read. A level with more is counted only in part.
const READ_MESSAGES: usize = 256;
/// Time after which no further read begins.
const SEARCH_TIME: Duration = Duration::from_millis(300);
/// Time for all reads. A partition without a leader must not hold up the rates.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Levels that are looked up because their names begin the key at which the search has stopped.
const LOOKUPS_MAX: usize = 16;
/// Time by which the stamp of a message may follow its count in the rates. Unit: ms.
const COMMIT_MS: u64 = 1_000;

/// The retained messages at and below one level.
#[derive(Debug, Default)]
pub(super) struct RetainedLevel {
    level: TopicLevel,
    /// Group time of the message to this very topic.
    published: Option<u64>,
    /// Whether some of its topics were passed without a count.
    pub(super) has_more_topics: bool,
}

impl RetainedLevel {
    /// Adds these topics to those that the nodes have counted.
    pub(super) fn add_to(&self, counted: &mut TopicLevel) {
        let is_newer = self.published.is_some_and(|time| time > counted.time + COMMIT_MS);
        let last_value = counted.value.take().filter(|_| !is_newer);
        counted.add(self.level.clone());
        counted.value = last_value.or(counted.value.take());
    }
}

/// The first levels that a question selects.
#[derive(Debug, Default)]
pub(super) struct RetainedLevels {
    /// By name.
    pub(super) levels: BTreeMap<String, RetainedLevel>,
    /// The names from this one on were not searched. `None`: all were.
    pub(super) end: Option<String>,
}

impl RetainedLevels {
    /// Reads more levels than the page takes, as far as the time allows.
    pub(super) async fn read(api: &ApiState, question: &TopicsQuestion) -> Self {
        let read = |filter: String, from| async move {
            let query = |page, reply| Query::Retained { filter: Some(filter.clone()), page, reply };
            let page = PageQuery { limit: READ_MESSAGES, after: Some(from) };
            api.page_of_large_items(page, |one: &Retained| one.payload.0.len(), query).await.ok().flatten()
        };
        let found = timeout(ANSWER_MAX, Self::search(question, Instant::now() + SEARCH_TIME, read)).await;
        found.ok().flatten().unwrap_or_else(|| Self { end: Some(String::new()), ..Self::default() })
    }

    /// `read` returns the messages of a Topic Filter from a key on. `None`: a read has failed.
    async fn search<F: Future<Output = Option<Page<Retained>>>>(
        question: &TopicsQuestion,
        deadline: Instant,
        read: impl Fn(String, String) -> F,
    ) -> Option<Self> {
        let TopicsQuestion { under, prefix, after, limit, .. } = question;
        let mut found = Self::default();
        if is_wildcard(under) {
            return Some(found);
        }
        let mut from = format!("{under}{}", prefix.max(after.as_ref().unwrap_or(prefix)));
        let end = loop {
            let page = read(format!("{under}#"), from).await?;
            let Some(next) = found.add_page(question, page) else { return Some(found) };
            if name_in(question, &next).is_none() {
                return Some(found);
            }
            if found.levels.len() > *limit || Instant::now() >= deadline {
                break next[under.len()..].to_owned();
            }
            from = next;
        };
        // The levels `a` and `a-b` come before the end `a-b/c`, but have topics after it.
        let shorter = end.match_indices(|next| next <= '/').map(|(at, _)| &end[..at]);
        let shorter = shorter.take_while(|name| question.contains.is_empty() && !name.contains('/'));
        let shorter = shorter.filter(|name| is_selected(question, name));
        for name in shorter.take(LOOKUPS_MAX) {
            let page = read(format!("{under}{name}/#"), format!("{under}{name}/")).await?;
            found.add_page(question, page);
        }
        Some(Self { end: Some(end), ..found })
    }

    /// Returns the key of the next read. That passes the rest of a level, which may have millions of topics.
    fn add_page(&mut self, question: &TopicsQuestion, page: Page<Retained>) -> Option<String> {
        for Retained { topic, published, payload, .. } in page.items {
            let Some(name) = name_in(question, &topic).filter(|name| is_selected(question, name)) else {
                continue;
            };
            let found = self.levels.entry(name.to_owned()).or_default();
            found.level.add_topic(&topic, published.0);
            if topic.len() == question.under.len() + name.len() {
                found.level.value = Some(payload.0[..payload.0.len().min(VALUE_BYTES)].to_vec());
                found.published = Some(published.0);
            }
        }
        let next = page.next?;
        let name = name_in(question, &next)?;
        let is_below_level = next.len() > question.under.len() + name.len();
        match self.levels.get_mut(name).filter(|_| is_below_level) {
            Some(level) => level.has_more_topics = true,
            None if is_below_level && !is_selected(question, name) => {}
            None => return Some(next),
        }
        // The digit zero follows the slash.
        Some(format!("{}{name}0", question.under))
    }
}

/// The level of a key, or in a search its whole rest. `None`: it is beyond the names with the prefix.
fn name_in<'a>(question: &TopicsQuestion, key: &'a str) -> Option<&'a str> {
    let rest = key.strip_prefix(&question.under).filter(|rest| rest.starts_with(&question.prefix))?;
    if question.contains.is_empty() { rest.split('/').next() } else { Some(rest) }
}

fn is_selected(question: &TopicsQuestion, name: &str) -> bool {
    name.starts_with(&question.prefix)
        && name.contains(&question.contains)
        && question.after.as_deref().is_none_or(|after| name > after)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use holdfast_node_api::answer::{Payload, Time};
    use holdfast_node_base::topic::matches_filter;

    use super::*;

    /// In the order of topics.
    const TOPICS: [&str; 11] =
        ["/x", "a-1", "a-2/x", "a-3", "a/1", "a/2", "a/3", "a/4", "a0", "b", "b/a/valve"];

    /// Searches with reads of two messages.
    fn search(question: &TopicsQuestion) -> RetainedLevels {
        let read = |filter: String, from: String| async move {
            let mut topics = TOPICS.into_iter().filter(|one| **one >= *from && matches_filter(&filter, one));
            let message = |topic: &str| Retained {
                topic: topic.to_owned(),
                qos: 1,
                published: Time(1),
                expires: None,
                payload: Payload("on".into()),
            };
            let items = topics.by_ref().take(2).map(message).collect();
            Some(Page { items, next: topics.next().map(str::to_owned) })
        };
        let deadline = Instant::now() + Duration::from_secs(3_600);
        RetainedLevels::search(question, deadline, read).now_or_never().flatten().unwrap()
    }

    #[test]
    fn pages_of_any_size_have_each_level_once_in_the_order_of_names() {
        for limit in 1..=8 {
            let mut question = TopicsQuestion { limit, ..TopicsQuestion::default() };
            let mut names = Vec::new();
            for _ in TOPICS {
                let RetainedLevels { levels, end } = search(&question);
                let is_last = end.is_none() && levels.len() <= limit;
                names.extend(levels.into_keys().take(limit));
                if is_last {
                    break;
                }
                question.after = names.last().cloned();
            }
            assert_eq!(names, ["", "a", "a-1", "a-2", "a-3", "a0", "b"], "{limit}");
        }
    }

    #[test]
    fn a_level_that_is_counted_in_part_says_so() {
        let found = search(&TopicsQuestion { limit: 9, ..TopicsQuestion::default() });
        let count = |name: &str| (found.levels[name].level.topics, found.levels[name].has_more_topics);
        assert_eq!([count("a"), count("a-2")], [(2, true), (1, false)]);
    }

    #[test]
    fn a_search_finds_whole_topics_and_a_prefix_finds_levels() {
        let names = |under: &str, prefix: &str, contains: &str| -> Vec<String> {
            let question = TopicsQuestion {
                under: under.to_owned(),
                prefix: prefix.to_owned(),
                contains: contains.to_owned(),
                limit: 9,
                ..TopicsQuestion::default()
            };
            search(&question).levels.into_keys().collect()
        };
        assert_eq!(names("", "", "alv"), ["b/a/valve"]);
        assert_eq!(names("", "a-", ""), ["a-1", "a-2", "a-3"]);
        assert_eq!(names("b/", "", ""), ["a"]);
        assert!(names("+/", "", "").is_empty());
    }

    #[test]
    fn a_later_message_without_retain_stays_the_last_value() {
        let value = |published| {
            let level = TopicLevel { time: published, value: Some("eco".into()), ..TopicLevel::default() };
            let retained = RetainedLevel { level, published: Some(published), has_more_topics: false };
            let mut counted =
                TopicLevel { time: 5_000, value: Some("boost".into()), ..TopicLevel::default() };
            retained.add_to(&mut counted);
            counted.value.unwrap()
        };
        assert_eq!([value(4_000), value(5_010), value(9_000)], [&b"boost"[..], b"boost", b"eco"]);
    }
}
