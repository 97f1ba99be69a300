//! Credentials in bulk, one JSON document a line. An import may be repeated.

use std::sync::Arc;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_access::{CredentialId, PasswordHash};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AccessOp, Author};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::users::{self, CredentialBody};
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::TextBody;
use crate::openapi::Operation;

/// Changes that are under way at a time.
const AT_ONCE: usize = 512;
/// Lines with errors that the answer names.
const ERRORS_MAX: usize = 100;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        import,
        Operation::new(Method::POST, "/api/v1/access/import", ADMIN)
            .named("importCredentials", "Stores many credentials. May be repeated.")
            .description(
                "One credential a line, as JSON: the fields of a credential, with `user`, `client_id` or \
                 both.",
            )
            .fails(409, "A node has an earlier version.")
            .fails(413, "The body is too large; send fewer lines.")
            .fails(429, "Too many changes in this second."),
    );
}

/// One line.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    user: Option<Box<str>>,
    client_id: Option<Box<str>>,
    password_hash: String,
    #[serde(default)]
    roles: Vec<Box<str>>,
    #[serde(default)]
    client_ids: Vec<Box<str>>,
    #[serde(default)]
    disabled: bool,
    #[serde(default)]
    note: String,
}

/// The result of an import.
#[derive(Serialize, ToSchema)]
pub(super) struct Imported {
    written: u64,
    failed: usize,
    errors: Vec<LineError>,
}

/// A line that was not stored.
#[derive(Serialize, ToSchema)]
struct LineError {
    line: usize,
    error: String,
}

async fn import(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: TextBody<String>,
) -> Result<Json<Imported>, Problem> {
    users::begin_credentials(&api, &author).await?;
    let (mut written, mut errors) = (0_u64, Vec::new());
    let lines: Vec<(usize, &str)> =
        (1..).zip(body.text.lines()).filter(|(_, line)| !line.trim().is_empty()).collect();
    for part in lines.chunks(AT_ONCE) {
        let mut under_way = tokio::task::JoinSet::new();
        for (number, line) in part {
            match credential(line) {
                Ok((id, new)) => {
                    under_way.spawn(write(Arc::clone(&api), author.clone(), (id, new), *number));
                }
                Err(error) => errors.push((*number, error)),
            }
        }
        for result in under_way.join_all().await {
            match result {
                Ok(()) => written += 1,
                Err(error) => errors.push(error),
            }
        }
    }
    errors.sort_unstable();
    let failed = errors.len();
    let errors = errors.into_iter().take(ERRORS_MAX);
    let errors = errors.map(|(line, error)| LineError { line, error }).collect();
    Ok(Json(Imported { written, failed, errors }))
}

async fn write(
    api: Arc<ApiState>,
    author: Author,
    (id, new): (CredentialId, CredentialBody),
    number: usize,
) -> Result<(), (usize, String)> {
    let failed = |problem: Problem| (number, problem.detail().to_owned());
    let change = users::replacement(&api, &id, new).await.map_err(failed)?;
    let op = AccessOp { changes: vec![change], author: Some(author), actions: Vec::new() };
    let answer = api.ask(|reply| Query::ChangeAccess { op, confirm: false, reply }).await;
    answer.map_err(failed)?.map_err(|error| failed(error.into()))?;
    Ok(())
}

fn credential(line: &str) -> Result<(CredentialId, CredentialBody), String> {
    let line: Line = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let id = CredentialId { user: line.user, client_id: line.client_id };
    if id.group_name().is_empty() {
        return Err("`user` or `client_id` is missing".to_owned());
    }
    PasswordHash::parse(&line.password_hash).map_err(|fault| format!("`password_hash` {fault}"))?;
    let new = CredentialBody {
        password_hash: Some(line.password_hash),
        roles: Some(line.roles),
        client_ids: Some(line.client_ids),
        disabled: Some(line.disabled),
        note: Some(line.note),
        ..CredentialBody::default()
    };
    Ok((id, new))
}
