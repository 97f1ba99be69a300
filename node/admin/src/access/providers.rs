//! Authentication providers and certificate rules.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use holdfast_node_access::{CertificateRuleDocument, ProviderDocument};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde_json::Value;

use super::{ListQuery, found, named};
use crate::auth::changes::expected_version;
use crate::context::input::{Id, Shared, Url, checked_id};
use crate::context::state::Setup;
use crate::http::problem::Problem;

/// Characters of a name, at most.
const NAME_MAX: usize = 64;

const PROVIDER: AccessKind = AccessKind::Provider;
const RULE: AccessKind = AccessKind::CertificateRule;

pub(super) async fn list(State(setup): Shared, url: Url<ListQuery>) -> Result<Json<Value>, Problem> {
    list_kind(&setup, PROVIDER, url).await
}

pub(super) async fn get_one(State(setup): Shared, id: Id) -> Result<Response, Problem> {
    show(&setup, PROVIDER, id).await
}

pub(super) async fn put(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    body: String,
) -> Result<AccessAnswer, Problem> {
    ProviderDocument::parse(&body).map_err(|fault| Problem::bad_request(fault.to_string()))?;
    store(&setup, &author, (PROVIDER, id), &headers, Some(body)).await
}

pub(super) async fn delete(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    store(&setup, &author, (PROVIDER, id), &headers, None).await
}

pub(super) async fn list_rules(State(setup): Shared, url: Url<ListQuery>) -> Result<Json<Value>, Problem> {
    list_kind(&setup, RULE, url).await
}

pub(super) async fn get_rule(State(setup): Shared, id: Id) -> Result<Response, Problem> {
    show(&setup, RULE, id).await
}

pub(super) async fn put_rule(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    body: String,
) -> Result<AccessAnswer, Problem> {
    CertificateRuleDocument::parse(&body).map_err(Problem::bad_request)?;
    store(&setup, &author, (RULE, id), &headers, Some(body)).await
}

pub(super) async fn delete_rule(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    store(&setup, &author, (RULE, id), &headers, None).await
}

async fn list_kind(setup: &Setup, kind: AccessKind, url: Url<ListQuery>) -> Result<Json<Value>, Problem> {
    super::list(setup, kind, url, str::to_owned, named).await
}

async fn show(setup: &Setup, kind: AccessKind, id: Id) -> Result<Response, Problem> {
    let name = checked_id(id)?;
    let row = setup.row(kind, &name).await?.ok_or_else(|| missing(&name))?;
    Ok(found(&row, named(&row)))
}

/// Stores or deletes a row.
async fn store(
    setup: &Setup,
    author: &Author,
    (kind, id): (AccessKind, Id),
    headers: &HeaderMap,
    document: Option<String>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.len() > NAME_MAX || !name.chars().all(is_good) {
        let detail = format!("a name has up to {NAME_MAX} letters, digits, dots, hyphens and underscores");
        return Err(Problem::bad_request(detail));
    }
    if document.as_ref().is_some_and(|document| document.len() > kind.document_bytes_max()) {
        return Err(Problem::bad_request(format!("it may have {} bytes", kind.document_bytes_max())));
    }
    let mut expected = expected_version(headers)?;
    if document.is_none() {
        let row = setup.row(kind, &name).await?.ok_or_else(|| missing(&name))?;
        expected = expected.or(Some(row.version));
    }
    let change = AccessChange::new(kind, name, document).expecting(expected);
    setup.change(Some(author), vec![change]).await
}

fn missing(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no \"{name}\""))
}
