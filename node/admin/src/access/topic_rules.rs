//! The stored topic rules.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer, PageQuery};
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_base::topic::overlaps;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::view::ViewDocument;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::topic_rules::{Refusals, TopicRuleDocument};
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde::Serialize;
use utoipa::ToSchema;

use super::role_warnings;
use super::rows::{ListQuery, Stored, list_rows, remove_row, show_row};
use crate::auth::changes::expected_version;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked_body, checked_id, checked_name};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Versioned};
use crate::openapi::Operation;

const KIND: AccessKind = AccessKind::TopicRule;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    let one = |method, least| Operation::new(method, "/api/v1/access/topic_rules/{name}", least);
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/topic_rules", VIEWER)
            .named("topicRules", "Topic rules in the order of their names."),
    );
    routes.add(
        refusals,
        Operation::new(Method::GET, "/api/v1/access/topic_rule_refusals", VIEWER)
            .named("topicRuleRefusals", "The topic rules that have refused messages since their last change.")
            .description("A node counts in its memory, so its part is gone after its restart."),
    );
    routes.add(
        get_one,
        one(Method::GET, VIEWER).named("topicRule", "One topic rule.").fails(404, "No such rule."),
    );
    routes.add(
        put,
        one(Method::PUT, ADMIN)
            .named("putTopicRule", "Creates or replaces a topic rule. It applies to new messages at once.")
            .fails(409, "There are too many, or a node runs an earlier release."),
    );
    routes.add(
        delete,
        one(Method::DELETE, ADMIN)
            .named(
                "removeTopicRule",
                "Removes a topic rule. Stored messages keep their expiry and properties.",
            )
            .fails(404, "No such rule."),
    );
}

async fn list(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<TopicRuleDocument>>>, Problem> {
    list_rows(&api, KIND, url, Stored::of).await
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

async fn refusals(State(api): Shared) -> Result<Json<PageAnswer<TopicRuleRefusals>>, Problem> {
    let nodes = api.ask_nodes::<BTreeMap<String, Refusals>>(&NodeQuestion::TopicRuleRefusals).await?;
    let mut all: BTreeMap<String, Refusals> = BTreeMap::new();
    for (name, of_node) in nodes.answers.into_iter().flat_map(|(_, rules)| rules) {
        let sum = all.entry(name).or_default();
        sum.count += of_node.count;
        if of_node.last >= sum.last {
            (sum.last, sum.cause) = (of_node.last, of_node.cause);
        }
    }
    let item = |(name, Refusals { count, last, cause })| TopicRuleRefusals {
        name,
        count,
        last: Time(last),
        cause: cause.into(),
    };
    Ok(Json(Page { items: all.into_iter().map(item).collect(), next: None }.into()))
}

async fn get_one(State(api): Shared, id: Id) -> Result<Versioned<Stored<TopicRuleDocument>>, Problem> {
    show_row(&api, KIND, id, missing).await
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    body: Body<TopicRuleDocument>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_name(checked_id(id)?)?;
    let rule = checked_body(body)?;
    let document = checked_document(&rule)?;
    if rule.needs_level_16() {
        let stored: Option<TopicRuleDocument> = api.document(KIND, &name).await?;
        if stored.is_none_or(|stored| stored.require != rule.require) {
            api.require_level_16("this `require`").await?;
        }
    }
    let change = AccessChange::new(KIND, name, Some(document)).expecting(expected_version(&headers)?);
    api.change(Some(&author), vec![change]).await
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    remove_row(&api, &author, KIND, id, &headers, missing).await
}

fn missing(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no topic rule \"{name}\""))
}

/// A valid rule as it is stored.
pub(crate) fn checked_document(rule: &TopicRuleDocument) -> Result<String, Problem> {
    rule.check()?;
    let text = serde_json::to_string(rule).expect("it has no maps");
    let bytes_max = KIND.document_bytes_max();
    if text.len() > bytes_max {
        return Err(Problem::bad_request(format!("the rule is larger than {bytes_max} bytes")));
    }
    Ok(text)
}

/// The likely mistakes in a planned rule, and the integrations and views that can lose messages to its `expiry`.
pub(super) async fn warnings(api: &ApiState, document: &str) -> Result<Vec<String>, Problem> {
    // An invalid rule gets its error when it is saved.
    let rule = serde_json::from_str::<TopicRuleDocument>(document).ok().filter(|rule| rule.check().is_ok());
    let Some(rule) = rule else { return Ok(Vec::new()) };
    let mut warnings =
        Vec::from_iter(role_warnings::of_filter(&rule.filter).into_iter().chain(rule.warnings()));
    let TopicRuleDocument { filter, expiry: Some(expiry), .. } = rule else { return Ok(warnings) };
    for (kind, plural) in [(AccessKind::Integration, "integrations"), (AccessKind::View, "views")] {
        let page = PageQuery { limit: kind.rows_max(), after: None };
        let mut rows =
            api.ask(|reply| Query::AccessRows { kind, prefix: String::new(), page, reply }).await?.items;
        rows.retain(|row| {
            filters_of(kind, &row.document).iter().flatten().any(|read| overlaps(read, &filter))
        });
        if !rows.is_empty() {
            let names = Vec::from_iter(rows.into_iter().map(|row| row.name)).join(", ");
            warnings.push(format!(
                "these {plural} skip messages on {filter} that are not read within {expiry}: {names}"
            ));
        }
    }
    Ok(warnings)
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
