//! Topics by rate, level by level. All nodes are asked, because each one counts what its own clients publish.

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
    TopicLevel, TopicOrder, TopicsAnswer, TopicsQuestion, UNCOUNTED, per_second, sort,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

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
    let NodeAnswers { answers, missing } =
        api.ask_nodes::<TopicsAnswer>(&NodeQuestion::Topics(question)).await?;
    let count = answers.iter().map(|(_, answer)| answer.count).max().unwrap_or(0);
    let mut others = TopicLevel::default();
    answers.iter().for_each(|(_, answer)| others.add(answer.others.clone()));
    let mut levels: BTreeMap<String, TopicLevel> = BTreeMap::new();
    for level in answers.into_iter().flat_map(|(_, answer)| answer.levels) {
        match levels.get_mut(&level.name) {
            Some(known) => known.add(level),
            None => drop(levels.insert(level.name.clone(), level)),
        }
    }
    let mut levels: Vec<TopicLevel> = levels.into_values().collect();
    // A node may have a version without this filter.
    levels.retain(|level| level.name.contains(&contains));
    sort(&mut levels, order);
    let more = count.max(levels.len()).saturating_sub(page.limit);
    let continues = order == TopicOrder::Name && more > 0;
    levels.truncate(page.limit);
    let subscribers = api.subscribers(&under, &levels).await?;
    let next_cursor = levels.last().filter(|_| continues).map(|last| cursor(&last.name));
    let shows_values = Least::Payloads.is_met_by(requester.rights);
    let items = levels.into_iter().map(|level| Topic::of(level, &subscribers, shows_values));
    let others = (others.messages > 0).then(|| Rate::of(&others));
    Ok(Json(TopicPage { items: items.collect(), next_cursor, more, others, missing_nodes: missing }))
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
        let question = NodeQuestion::Subscribers(names.iter().map(topic).collect());
        let mut counts = vec![0; names.len()];
        for (_, answer) in self.ask_nodes::<Vec<u64>>(&question).await?.answers {
            counts.iter_mut().zip(answer).for_each(|(sum, count)| *sum += count);
        }
        Ok(names.into_iter().cloned().zip(counts).filter(|(_, count)| *count < UNCOUNTED).collect())
    }
}

impl Topic {
    fn of(level: TopicLevel, subscribers: &BTreeMap<String, u64>, shows_value: bool) -> Self {
        Self {
            rate: Rate::of(&level),
            topics: level.topics,
            time: Time(level.time),
            value: level.value.filter(|_| shows_value).map(|value| Payload(Bytes::from(value))),
            subscribers: subscribers.get(&level.name).copied(),
            name: level.name,
        }
    }
}
