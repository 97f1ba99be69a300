//! Blocked clients.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use holdfast_node_access::{Block, BlockKind};
use holdfast_node_api::answer::Time;
use holdfast_node_base::clock::parse_rfc_3339;
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Body, ListQuery, body, document, found};
use crate::context::input::{Shared, Url};
use crate::http::problem::Problem;

const KIND: AccessKind = AccessKind::Block;

type Place = Result<Path<(String, String)>, PathRejection>;

/// Body of PUT.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BlockBody {
    /// RFC 3339.
    until: Option<String>,
    reason: String,
    discard_will: bool,
}

pub(super) async fn list(State(setup): Shared, url: Url<ListQuery>) -> Result<Json<Value>, Problem> {
    super::list(&setup, KIND, url, str::to_owned, item).await
}

pub(super) async fn get_one(State(setup): Shared, place: Place) -> Result<Response, Problem> {
    let name = row_name(place)?;
    let row = setup.row(KIND, &name).await?.ok_or_else(missing)?;
    Ok(found(&row, item(&row)))
}

pub(super) async fn put(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    place: Place,
    block: Body<BlockBody>,
) -> Result<AccessAnswer, Problem> {
    let (name, BlockBody { until, reason, discard_will }) = (row_name(place)?, body(block)?);
    let until = until.map(|until| time(&until)).transpose()?;
    let block = Block { until, reason, discard_will };
    let text = serde_json::to_string(&block).expect("it has no maps");
    if text.len() > KIND.document_bytes_max() {
        return Err(Problem::bad_request("the reason is too long".into()));
    }
    setup.change(Some(&author), vec![AccessChange::new(KIND, name, Some(text))]).await
}

pub(super) async fn delete(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    place: Place,
) -> Result<AccessAnswer, Problem> {
    let name = row_name(place)?;
    setup.row(KIND, &name).await?.ok_or_else(missing)?;
    setup.change(Some(&author), vec![AccessChange::new(KIND, name, None)]).await
}

fn row_name(place: Place) -> Result<String, Problem> {
    let Path((kind, value)) = place.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    let known = "a block is one of a client_id, user, address or pattern";
    let kind = BlockKind::of_text(&kind).ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, known))?;
    kind.row_name(&value).map_err(|fault| Problem::bad_request(fault.to_string()))
}

fn item(row: &AccessDocument) -> Value {
    let (kind, value) = row.name.split_once('/').unwrap_or_default();
    let mut item = document(row, json!({ "kind": kind, "value": value }));
    if let Some(until) = item["until"].as_u64() {
        item["until"] = json!(Time(until));
    }
    item
}

/// Milliseconds since 1970.
fn time(text: &str) -> Result<u64, Problem> {
    parse_rfc_3339(text)
        .ok_or_else(|| Problem::bad_request("`until` is a time as 2026-12-31T12:00:00Z".into()))
}

fn missing() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "there is no such block")
}
