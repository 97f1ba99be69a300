//! Blocked clients.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_access::{Block, BlockKind};
use holdfast_node_api::answer::{Date, Time};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::clock::parse_rfc_3339;
use holdfast_node_base::cluster_time::date;
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::rows::{ListQuery, list_rows};
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, Url, checked_body};
use crate::http::problem::Problem;
use crate::http::typed::Versioned;
use crate::openapi::{Operation, RouteHarm};

const KIND: AccessKind = AccessKind::Block;

pub(super) type Place = Result<Path<(String, String)>, PathRejection>;

/// The values of `{kind}` in a path.
pub(super) const KINDS: [&str; 4] = ["client_id", "user", "address", "pattern"];

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/blocks", OPERATOR).named("blocks", "Blocked clients."),
    );
    routes.add(
        get_one,
        Operation::new(Method::GET, "/api/v1/access/blocks/{kind}/{value}", OPERATOR)
            .named("block", "One block.")
            .description("`value`: The client id, user name, address or network, or pattern of client ids.")
            .path_values(&KINDS)
            .fails(404, "No such block."),
    );
    routes.add(
        put,
        Operation::new(Method::PUT, "/api/v1/access/blocks/{kind}/{value}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Blocks))
            .named("putBlock", "Blocks clients, and closes their connections.")
            .description("`value`: The client id, user name, address or network, or pattern of client ids.")
            .path_values(&KINDS)
            .fails(404, "No such kind."),
    );
    routes.add(
        delete,
        Operation::new(Method::DELETE, "/api/v1/access/blocks/{kind}/{value}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Blocks))
            .named("removeBlock", "Removes a block.")
            .path_values(&KINDS)
            .fails(404, "No such block."),
    );
}

/// Body of PUT.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = Block)]
pub(crate) struct BlockBody {
    /// RFC 3339.
    #[schema(format = DateTime)]
    until: Option<String>,
    reason: String,
    discard_will: bool,
}

/// A block, and what it blocks.
#[derive(Serialize, ToSchema)]
pub(super) struct StoredBlock {
    kind: String,
    value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Time>)]
    until: Option<Date>,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    discard_will: bool,
    version: u64,
    changed: Time,
}

async fn list(State(api): Shared, url: Url<ListQuery>) -> Result<Json<PageAnswer<StoredBlock>>, Problem> {
    list_rows(&api, KIND, url, item).await
}

async fn get_one(State(api): Shared, place: Place) -> Result<Versioned<StoredBlock>, Problem> {
    let name = row_name(place)?;
    let row = api.row(KIND, &name).await?.ok_or_else(missing)?;
    let block = item(&row);
    // An ended block is kept only in case the clocks are wrong.
    if block.until.is_some_and(|until| until.0 <= date()) {
        return Err(missing());
    }
    Ok(Versioned::new(row.version, block))
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    place: Place,
    block: Body<BlockBody>,
) -> Result<AccessAnswer, Problem> {
    let name = row_name(place)?;
    let text = stored_form(checked_body(block)?)?;
    api.save(&author, vec![AccessChange::new(KIND, name, Some(text))]).await
}

/// The text that is stored for a block.
pub(crate) fn stored_form(BlockBody { until, reason, discard_will }: BlockBody) -> Result<String, Problem> {
    let until = until.map(|until| time(&until)).transpose()?;
    let text = serde_json::to_string(&Block { until, reason, discard_will }).expect("it has no maps");
    if text.len() > KIND.document_bytes_max() {
        return Err(Problem::bad_request("the reason is too long".into()));
    }
    Ok(text)
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    place: Place,
) -> Result<AccessAnswer, Problem> {
    let name = row_name(place)?;
    if api.row(KIND, &name).await?.is_none() {
        return api.removed_already(KIND, &name, missing()).await;
    }
    api.change(Some(&author), vec![AccessChange::new(KIND, name, None)]).await
}

pub(super) fn row_name(place: Place) -> Result<String, Problem> {
    let Path((kind, value)) = place.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    checked_name(&kind, &value)
}

/// The name of the row of a block.
pub(crate) fn checked_name(kind: &str, value: &str) -> Result<String, Problem> {
    let known = "the kind of a block must be client_id, user, address or pattern";
    let kind = BlockKind::of_text(kind).ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, known))?;
    kind.row_name(value).map_err(|fault| Problem::bad_request(fault.to_string()))
}

fn item(row: &AccessDocument) -> StoredBlock {
    let (kind, value) = row.name.split_once('/').unwrap_or_default();
    let Block { until, reason, discard_will } = serde_json::from_str(&row.document).unwrap_or_default();
    StoredBlock {
        kind: kind.to_owned(),
        value: value.to_owned(),
        until: until.map(Date),
        reason,
        discard_will,
        version: row.version,
        changed: row.changed,
    }
}

/// Milliseconds since 1970.
fn time(text: &str) -> Result<u64, Problem> {
    parse_rfc_3339(text)
        .ok_or_else(|| Problem::bad_request("`until` must be a time such as 2026-12-31T12:00:00Z".into()))
}

fn missing() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "there is no such block")
}
