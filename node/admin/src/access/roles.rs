//! Roles.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use holdfast_node_access::{ANONYMOUS_ROLE, RoleDocument, StoredRole};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde_json::Value;

use super::{Body, ListQuery, body, found, named};
use crate::auth::changes::expected_version;
use crate::context::input::{Id, Shared, Url, checked_id};
use crate::http::problem::Problem;

const KIND: AccessKind = AccessKind::Role;

pub(super) async fn list(State(setup): Shared, url: Url<ListQuery>) -> Result<Json<Value>, Problem> {
    super::list(&setup, KIND, url, str::to_owned, named).await
}

pub(super) async fn get_one(State(setup): Shared, id: Id) -> Result<Response, Problem> {
    let name = checked_id(id)?;
    let row = setup.row(KIND, &name).await?.ok_or_else(|| missing(&name))?;
    Ok(found(&row, named(&row)))
}

pub(super) async fn put(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    role: Body<RoleDocument>,
) -> Result<AccessAnswer, Problem> {
    let (name, role) = (checked_id(id)?, body(role)?);
    StoredRole::new(&role, 0).map_err(|fault| Problem::bad_request(fault.to_string()))?;
    let text = serde_json::to_string(&role).expect("it has no maps");
    if text.len() > KIND.document_bytes_max() {
        return Err(Problem::bad_request("the role is larger than 64 KiB".into()));
    }
    let change = AccessChange::new(KIND, name, Some(text)).expecting(expected_version(&headers)?);
    setup.change(Some(&author), vec![change]).await
}

pub(super) async fn delete(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let row = setup.row(KIND, &name).await?.ok_or_else(|| missing(&name))?;
    if name == ANONYMOUS_ROLE {
        let detail = "without this role clients without a user name may do everything; store it without rules to take their \
                      rights away";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("anonymous_role"));
    }
    let version = expected_version(&headers)?.or(Some(row.version));
    setup.change(Some(&author), vec![AccessChange::new(KIND, name, None).expecting(version)]).await
}

fn missing(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no role \"{name}\""))
}
