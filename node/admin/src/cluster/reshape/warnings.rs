//! Warnings about a new shape: routing rules that do not fit the topics in use, and what cannot be undone.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_node_api::answer::Shape;
use holdfast_node_api::format::counted;
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::topic::{RoutingRules, matches_filter};
use holdfast_node_channel::history::{HistoryCursor, HistoryFilter, HistoryQuery, HistoryRequest};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::topic_rates::TopicsQuestion;

use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time for the search of a rule. A silent node delays each of its questions, and must not hide the obstacles.
const SEARCH_MAX: Duration = Duration::from_secs(5);
/// Stored messages and retained topics that are read for one rule.
const SAMPLE_MAX: usize = 200;
/// Names that are followed at each level of the recent topics.
const BRANCHES_MAX: usize = 8;
/// Topics from which on a single routing key is unlikely to be meant.
const TOPICS_MIN: u64 = 10;

/// The topics that were found for a rule.
#[derive(Default)]
struct Matches {
    keys: BTreeSet<String>,
    /// At least so many.
    topics: u64,
}

pub(super) async fn find(api: &ApiState, from: &Shape, to: &Shape) -> Vec<String> {
    let mut checks = Vec::new();
    for rule in to.routing_rules.iter().filter(|rule| !from.routing_rules.contains(rule)) {
        checks.push(of_rule(api, rule));
    }
    let mut warnings: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if to.sealed_partitions > from.sealed_partitions {
        warnings.push(format!(
            "The number of partitions never falls again. The cluster will have {} with the sealed ones, and each later \
             change of the routing rules adds {} more.",
            to.partitions + to.sealed_partitions,
            to.partitions
        ));
    }
    if to.session_groups > from.session_groups {
        warnings.push("The number of session groups never falls again.".to_owned());
    }
    warnings
}

async fn of_rule(api: &ApiState, rule: &str) -> Option<String> {
    let searched = tokio::time::timeout(SEARCH_MAX, search(api, rule)).await;
    match searched.unwrap_or_else(|_| Err(Problem::unavailable("a node did not respond in time"))) {
        Ok(found) => warning(rule, &found),
        Err(problem) => {
            Some(format!("The routing rule `{rule}` could not be checked: {}.", problem.detail()))
        }
    }
}

fn warning(rule: &str, found: &Matches) -> Option<String> {
    let has_wildcard = rule.split('/').any(|level| level == "+");
    let Some(key) = found.keys.first() else {
        let advice = match (rule.contains('*'), has_wildcard) {
            (true, _) => " It takes `*` as text; the wildcard is `+`.",
            (false, false) => " It has no `+`, so it would put all topics below it into one partition.",
            (false, true) => "",
        };
        return Some(format!("The routing rule `{rule}` matches no topic that was found.{advice}"));
    };
    if !has_wildcard {
        return Some(format!(
            "The routing rule `{rule}` has no `+`, so it puts all topics below it into one partition. \
             `{rule}/+` would spread them by their next level."
        ));
    }
    (found.keys.len() == 1 && found.topics >= TOPICS_MIN).then(|| {
        let topics = counted(found.topics, "topic");
        format!("The routing rule `{rule}` puts all {topics} that were found into one partition: their key is `{key}`.")
    })
}

/// Looks at the log, the retained messages, and the topics of the last hour, which also have those of QoS 0.
async fn search(api: &ApiState, rule: &str) -> Result<Matches, Problem> {
    let filter = format!("{rule}/#");
    let query = HistoryQuery {
        filter: HistoryFilter::topics(&filter),
        from: HistoryCursor::default(),
        until: u64::MAX,
        below: Vec::new(),
        messages_max: SAMPLE_MAX,
        bytes_max: 1 << 20,
        read_max: 16 << 20,
        time_max: api.answer_max / 10,
    };
    let logged = api.read(|reply| HistoryRequest::Page(Box::new(query), reply)).await?.messages;
    let mut topics: BTreeSet<String> = logged.iter().map(|one| one.record().topic.to_owned()).collect();
    let page = PageQuery { limit: SAMPLE_MAX, after: None };
    let retained = api.ask(|reply| Query::Retained { filter: Some(filter.clone()), page, reply }).await?;
    topics.extend(retained.items.into_iter().map(|one| one.topic));
    topics.retain(|topic| matches_filter(&filter, topic));
    let rules =
        RoutingRules::new(vec![rule.to_owned()]).map_err(|error| Problem::bad_request(error.to_string()))?;
    let mut found = recent(api, rule).await?;
    found.keys.extend(topics.iter().map(|topic| rules.key(topic).to_owned()));
    found.topics = found.topics.max(topics.len() as u64);
    Ok(found)
}

/// Walks down the tree of topics that the nodes have counted.
async fn recent(api: &ApiState, rule: &str) -> Result<Matches, Problem> {
    let mut found = Matches::default();
    let mut parents = vec![String::new()];
    for wanted in rule.split('/') {
        found = Matches::default();
        for under in parents {
            let prefix = if wanted == "+" { "" } else { wanted }.to_owned();
            let question = TopicsQuestion {
                under: under.clone(),
                limit: BRANCHES_MAX,
                prefix,
                ..TopicsQuestion::default()
            };
            let answers = api.ask_nodes(NodeQuestion::Topics, question).await?.answers;
            for level in answers.into_iter().flat_map(|(_, answer)| answer.levels) {
                let is_reserved = under.is_empty() && level.name.starts_with('$');
                if (wanted == "+" || wanted == level.name) && !is_reserved {
                    found.keys.insert(format!("{under}{}", level.name));
                    found.topics = found.topics.max(level.topics);
                }
            }
        }
        parents = found.keys.iter().take(BRANCHES_MAX).map(|key| format!("{key}/")).collect();
    }
    Ok(found)
}
