//! The stored topic rules.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer, PageQuery};
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::topic::overlaps;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::view::ViewDocument;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::topic_rules::{Refusals, TopicRuleDocument};
use holdfast_node_state::access::AccessKind;
use serde::Serialize;
use utoipa::ToSchema;

use super::resource::{NamedResource, ResourceRoutes, add_routes, encoded};
use super::role_warnings;
use crate::auth::routes::Routes;
use crate::context::input::{Shared, checked_name};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;
use crate::openapi::Operation;

pub(crate) struct TopicRules;

impl NamedResource for TopicRules {
    const KIND: ResourceKind = ResourceKind::TopicRules;
    const ROUTES: ResourceRoutes = ResourceRoutes {
        path: "/api/v1/access/topic_rules/{name}",
        readers: VIEWER,
        list: ["topicRules", "Topic rules in the order of their names."],
        show: ["topicRule", "One topic rule."],
        save: ["putTopicRule", "Creates or replaces a topic rule. It applies to new messages at once."],
        remove: [
            "removeTopicRule",
            "Removes a topic rule. Stored messages keep their expiry and properties.",
        ],
    };
    type Document = TopicRuleDocument;

    async fn stored_form(_: &ApiState, name: &str, text: &str, _: Option<&str>) -> Result<String, Problem> {
        checked_name(name.to_owned())?;
        checked_document(&parse_json(text)?)
    }
}

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    add_routes::<TopicRules>(routes);
    routes.add(
        refusals,
        Operation::new(Method::GET, "/api/v1/access/topic_rule_refusals", VIEWER)
            .named("topicRuleRefusals", "The topic rules that have refused messages since their last change.")
            .description("A node counts in its memory, so its part is gone after its restart."),
    );
}

/// The messages that a topic rule has refused.
#[derive(Serialize, ToSchema)]
struct TopicRuleRefusals {
    /// Name of the rule.
    name: String,
    count: u64,
    /// Time of the last one.
    last: Time,
    /// Why that was refused.
    cause: String,
}

/// The refusals of all nodes, by the name of the rule.
pub(crate) async fn all_refusals(api: &ApiState) -> Result<BTreeMap<String, Refusals>, Problem> {
    let nodes = api.ask_nodes(NodeQuestion::TopicRuleRefusals, ()).await?;
    let mut all: BTreeMap<String, Refusals> = BTreeMap::new();
    for (name, of_node) in nodes.answers.into_iter().flat_map(|(_, rules)| rules) {
        let sum = all.entry(name).or_default();
        sum.count += of_node.count;
        if of_node.last >= sum.last {
            (sum.last, sum.cause) = (of_node.last, of_node.cause);
        }
    }
    Ok(all)
}

async fn refusals(State(api): Shared) -> Result<Json<PageAnswer<TopicRuleRefusals>>, Problem> {
    let all = all_refusals(&api).await?;
    let item = |(name, Refusals { count, last, cause })| TopicRuleRefusals {
        name,
        count,
        last: Time(last),
        cause: cause.into(),
    };
    Ok(Json(Page { items: all.into_iter().map(item).collect(), next: None }.into()))
}

/// A valid rule as it is stored.
pub(crate) fn checked_document(rule: &TopicRuleDocument) -> Result<String, Problem> {
    rule.check()?;
    encoded(ResourceKind::TopicRules, rule)
}

/// The likely mistakes in a planned rule, and the integrations and views that can lose messages to its `expiry`.
pub(super) async fn warnings(api: &ApiState, document: &str) -> Result<Vec<String>, Problem> {
    // An invalid rule gets its error when it is saved.
    let rule = serde_json::from_str::<TopicRuleDocument>(document).ok().filter(|rule| rule.check().is_ok());
    let Some(rule) = rule else { return Ok(Vec::new()) };
    let mut warnings =
        Vec::from_iter(role_warnings::of_filter(&rule.filter).into_iter().chain(rule.warnings()));
    let TopicRuleDocument { filter, expiry: Some(expiry), .. } = rule else { return Ok(warnings) };
    for (plural, names) in readers_of(api, &filter).await? {
        let names = names.join(", ");
        warnings.push(format!(
            "these {plural} skip messages on {filter} that are not read within {expiry}: {names}"
        ));
    }
    Ok(warnings)
}

/// The names of the integrations, and of the views, that read topics of a filter. Each list comes with its noun, and is not empty.
pub(crate) async fn readers_of(
    api: &ApiState,
    filter: &str,
) -> Result<Vec<(&'static str, Vec<String>)>, Problem> {
    let mut readers = Vec::new();
    for (kind, plural) in [(AccessKind::Integration, "integrations"), (AccessKind::View, "views")] {
        let page = PageQuery { limit: kind.rows_max(), after: None };
        let mut rows =
            api.ask(|reply| Query::AccessRows { kind, prefix: String::new(), page, reply }).await?.items;
        rows.retain(|row| {
            filters_of(kind, &row.document).iter().flatten().any(|read| overlaps(read, filter))
        });
        if !rows.is_empty() {
            readers.push((plural, rows.into_iter().map(|row| row.name).collect()));
        }
    }
    Ok(readers)
}

/// The Topic Filters that a view or an integration reads.
fn filters_of(kind: AccessKind, document: &str) -> Option<Vec<String>> {
    if kind == AccessKind::View {
        return Some(serde_json::from_str::<ViewDocument>(document).ok()?.topics);
    }
    let row: IntegrationRow = serde_json::from_str(document).ok()?;
    let settings = IntegrationSettings::parse(&row.settings).ok()?;
    Some(settings.filters.into_iter().map(|(filter, _)| filter).collect())
}
