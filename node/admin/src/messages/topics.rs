//! Topics by rate, level by level. All nodes are asked, because each one counts what its own clients publish.
//! Topics with a retained message are listed even if no node has counted a message to them.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use bytes::Bytes;
use holdfast_node_api::answer::{Payload, Time};
use holdfast_node_api::page::{PageQuery, cursor};
use holdfast_node_api::rights::{Least, VIEWER};
use holdfast_node_channel::query::nodes::NodeAnswers;
use holdfast_node_channel::topic_rates::{
    TopicLevel, TopicOrder, TopicsQuestion, UNCOUNTED, per_second, sort,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::retained_topics::RetainedLevels;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked, page_query};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Levels of a page. The subscribers of each are counted.
const LEVELS_MAX: usize = 100;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        topics,
        Operation::new(Method::GET, "/api/v1/topics", VIEWER)
            .named("topics", "Topics level by level, with their rates in the last ten seconds."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct TopicsQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// The levels below this topic. Default: the first levels.
    #[serde(default)]
    under: String,
    /// By name, or the highest rate first. A list by rate has one page.
    #[serde(default)]
    #[param(default = "name", inline)]
    order: TopicOrder,
    /// Only levels whose name begins with this string.
    #[serde(default)]
    prefix: String,
    /// In place of levels, the whole topics below `under` that contain this string.
    #[serde(default)]
    contains: String,
}

/// A page of levels.
#[derive(Serialize, ToSchema)]
struct TopicPage {
    items: Vec<Topic>,
    /// For the next page; null at the end.
    #[schema(required)]
    next_cursor: Option<String>,
    /// Number of the levels after this page, at least.
    more: usize,
    /// Messages to topics beyond the limit of a node, on any level.
    #[schema(required)]
    others: Option<Rate>,
    /// Nodes that did not respond, so that their clients are not counted.
    missing_nodes: Vec<u64>,
    /// Whether topics that have only a retained message may be missing: there are too many to search, or a leader does not respond.
    lacks_retained: bool,
}

#[derive(Serialize, ToSchema)]
struct Rate {
    /// Messages at and below this level, about.
    messages_per_second: f64,
    /// Bytes of their payloads, about.
    bytes_per_second: f64,
}

impl Rate {
    fn of(level: &TopicLevel) -> Self {
        Self { messages_per_second: per_second(level.messages), bytes_per_second: per_second(level.bytes) }
    }
}

/// One level.
#[derive(Serialize, ToSchema)]
struct Topic {
    /// The level.
    name: String,
    #[serde(flatten)]
    rate: Rate,
    /// Topics at and below this level.
    topics: u64,
    /// Whether there are more, because not all retained messages of the level were counted.
    topics_are_more: bool,
    /// Time of the last message.
    time: Time,
    /// Beginning of the last payload to this very topic. `None`: there are only topics below, or the requester may not read payloads.
    #[schema(required)]
    value: Option<Payload>,
    /// Sessions and shared subscriptions that get its messages. `None`: there are only topics below, or too many to count.
    #[schema(required)]
    subscribers: Option<u64>,
}

async fn topics(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    url: Url<TopicsQuery>,
) -> Result<Json<TopicPage>, Problem> {
    let TopicsQuery { limit, cursor: from, under, order, prefix, contains } = checked(url)?;
    let page = page_query(limit, from.as_deref())?;
    let page = PageQuery { limit: page.limit.min(LEVELS_MAX), ..page };
    // With its last slash `under` can name an empty level.
    let under = if under.is_empty() || under.ends_with('/') { under } else { under + "/" };
    let question = TopicsQuestion {
        under: under.clone(),
        order,
        after: page.after,
        limit: page.limit,
        prefix,
        contains: contains.clone(),
    };
    let of_nodes = api.ask_nodes(NodeQuestion::Topics, question.clone());
    let (counted, retained) = tokio::join!(of_nodes, RetainedLevels::read(&api, &question));
    let NodeAnswers { answers, missing } = counted?;
    let count = answers.iter().map(|(_, answer)| answer.count).max().unwrap_or(0);
    let mut others = TopicLevel::default();
    answers.iter().for_each(|(_, answer)| others.add(answer.others.clone()));
    let mut levels = merge(answers.into_iter().flat_map(|(_, answer)| answer.levels), &retained);
    // A node may have a version without this filter.
    levels.retain(|level| level.name.contains(&contains));
    sort(&mut levels, order);
    let count = count.max(levels.len());
    // A list by name continues where the retained messages were left, if that is any further.
    let is_paged = order == TopicOrder::Name && contains.is_empty() && !retained.levels.is_empty();
    let end = retained.end.as_ref().filter(|_| is_paged);
    levels.retain(|level| end.is_none_or(|end| level.name < *end));
    levels.truncate(page.limit);
    let more = (count - levels.len()).max(end.is_some().into());
    let continues = order == TopicOrder::Name && more > 0;
    let lacks_retained = retained.end.is_some() && !is_paged && retained.levels.len() < page.limit;
    let subscribers = api.subscribers(&under, &levels).await?;
    let next_cursor = levels.last().filter(|_| continues).map(|last| cursor(&last.name));
    let shows_values = Least::Payloads.is_met_by(requester.rights);
    let items = levels.into_iter().map(|level| Topic::of(level, &subscribers, &retained, shows_values));
    let others = (others.messages > 0).then(|| Rate::of(&others));
    Ok(Json(TopicPage {
        items: items.collect(),
        next_cursor,
        more,
        others,
        missing_nodes: missing,
        lacks_retained,
    }))
}

/// One level for each name, of those that the nodes have counted and those with retained messages.
fn merge(counted: impl Iterator<Item = TopicLevel>, retained: &RetainedLevels) -> Vec<TopicLevel> {
    let mut levels: BTreeMap<String, TopicLevel> = BTreeMap::new();
    for level in counted {
        match levels.get_mut(&level.name) {
            Some(known) => known.add(level),
            None => drop(levels.insert(level.name.clone(), level)),
        }
    }
    for (name, level) in &retained.levels {
        let empty = || TopicLevel { name: name.clone(), ..TopicLevel::default() };
        level.add_to(levels.entry(name.clone()).or_insert_with(empty));
    }
    levels.into_values().collect()
}

impl ApiState {
    /// Number of subscribers of each level that is a topic.
    async fn subscribers(
        &self,
        under: &str,
        levels: &[TopicLevel],
    ) -> Result<BTreeMap<String, u64>, Problem> {
        let names: Vec<&String> =
            levels.iter().filter(|one| one.value.is_some()).map(|one| &one.name).collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let topic = |name: &&String| format!("{under}{name}");
        let topics = names.iter().map(topic).collect();
        let mut counts = vec![0; names.len()];
        for (_, answer) in self.ask_nodes(NodeQuestion::Subscribers, topics).await?.answers {
            counts.iter_mut().zip(answer).for_each(|(sum, count)| *sum += count);
        }
        Ok(names.into_iter().cloned().zip(counts).filter(|(_, count)| *count < UNCOUNTED).collect())
    }
}

impl Topic {
    fn of(
        level: TopicLevel,
        subscribers: &BTreeMap<String, u64>,
        retained: &RetainedLevels,
        shows_value: bool,
    ) -> Self {
        Self {
            rate: Rate::of(&level),
            topics: level.topics,
            topics_are_more: retained.levels.get(&level.name).is_some_and(|level| level.has_more_topics),
            time: Time(level.time),
            value: level.value.filter(|_| shows_value).map(|value| Payload(Bytes::from(value))),
            subscribers: subscribers.get(&level.name).copied(),
            name: level.name,
        }
    }
}
