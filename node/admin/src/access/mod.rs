//! Access control over HTTP: credentials, roles and blocks under `/api/v1/access`.
//!
//! A change is answered when it is in force on all nodes. `ETag` is the version of a row; `If-Match` and `If-None-Match: *`
//! protect a change against others.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use holdfast_node_api::rights::{ADMIN, OPERATOR, VIEWER};
use holdfast_node_channel::query::access_answer::etag;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::AccessKind;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::auth::routes::Routes;
use crate::context::input::{Url, checked, page_query};
use crate::context::state::Setup;
use crate::http::problem::Problem;

mod blocks;
mod import;
mod limits;
mod providers;
mod roles;
mod test;
mod users;
pub(crate) mod refusals;

type Body<T> = Result<Json<T>, JsonRejection>;

/// Adds the routes of access control.
pub(crate) fn add(routes: Routes) -> Routes {
    let (get, put, delete) = (Method::GET, Method::PUT, Method::DELETE);
    let (user, client) = ("/api/v1/access/users/{user}", "/api/v1/access/client_ids/{client_id}");
    let both = "/api/v1/access/users/{user}/client_ids/{client_id}";
    let (role, block) = ("/api/v1/access/roles/{name}", "/api/v1/access/blocks/{kind}/{value}");
    let (provider, rule) = ("/api/v1/access/providers/{name}", "/api/v1/access/certificates/{name}");
    routes
        .add(get.clone(), "/api/v1/access/users", OPERATOR, users::list)
        .add(get.clone(), user, OPERATOR, users::get_user)
        .add(put.clone(), user, OPERATOR, users::put_user)
        .add(Method::PATCH, user, OPERATOR, users::patch_user)
        .add(delete.clone(), user, OPERATOR, users::delete_user)
        .add(get.clone(), client, OPERATOR, users::get_client)
        .add(put.clone(), client, OPERATOR, users::put_client)
        .add(Method::PATCH, client, OPERATOR, users::patch_client)
        .add(delete.clone(), client, OPERATOR, users::delete_client)
        .add(get.clone(), both, OPERATOR, users::get_both)
        .add(put.clone(), both, OPERATOR, users::put_both)
        .add(Method::PATCH, both, OPERATOR, users::patch_both)
        .add(delete.clone(), both, OPERATOR, users::delete_both)
        .add(get.clone(), "/api/v1/access/roles", VIEWER, roles::list)
        .add(get.clone(), role, VIEWER, roles::get_one)
        .add(put.clone(), role, ADMIN, roles::put)
        .add(delete.clone(), role, ADMIN, roles::delete)
        .add(get.clone(), "/api/v1/access/blocks", OPERATOR, blocks::list)
        .add(get.clone(), block, OPERATOR, blocks::get_one)
        .add(put.clone(), block, OPERATOR, blocks::put)
        .add(delete.clone(), block, OPERATOR, blocks::delete)
        .add(get.clone(), "/api/v1/access/providers", ADMIN, providers::list)
        .add(get.clone(), provider, ADMIN, providers::get_one)
        .add(put.clone(), provider, ADMIN, providers::put)
        .add(delete.clone(), provider, ADMIN, providers::delete)
        .add(get.clone(), "/api/v1/access/certificates", ADMIN, providers::list_rules)
        .add(get.clone(), rule, ADMIN, providers::get_rule)
        .add(put, rule, ADMIN, providers::put_rule)
        .add(delete.clone(), rule, ADMIN, providers::delete_rule)
        .add(get.clone(), "/api/v1/access/limits", VIEWER, limits::get)
        .add(Method::PUT, "/api/v1/access/limits", ADMIN, limits::put)
        .add(Method::PATCH, "/api/v1/access/limits", ADMIN, limits::patch)
        .add(get, "/api/v1/access/refusals", OPERATOR, refusals::list)
        .add(delete, "/api/v1/access/refusals", OPERATOR, refusals::forget)
        .add(Method::POST, "/api/v1/access/test", OPERATOR, test::test)
        .add(Method::POST, "/api/v1/access/import", ADMIN, import::import)
}

/// Reads a JSON body.
///
/// # Errors
/// [`Problem`] with status 400 if it is not what the path takes.
pub(crate) fn body<T: DeserializeOwned>(body: Body<T>) -> Result<T, Problem> {
    body.map(|Json(body)| body).map_err(|rejection| Problem::bad_request(rejection.body_text()))
}

/// A row as a response: its document with further fields.
fn document(row: &AccessDocument, extra: Value) -> Value {
    let mut value: Value = serde_json::from_str(&row.document).unwrap_or_default();
    let fields = value.as_object_mut().into_iter();
    let Value::Object(extra) = extra else { return value };
    fields.for_each(|fields| fields.extend(extra.clone()));
    value["version"] = json!(row.version);
    value["changed"] = json!(row.changed);
    value
}

/// A row that is shown under its name.
fn named(row: &AccessDocument) -> Value {
    document(row, json!({ "name": row.name }))
}

fn found(row: &AccessDocument, value: Value) -> Response {
    (etag(row.version), Json(value)).into_response()
}

/// Query of a list.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    limit: Option<usize>,
    cursor: Option<String>,
    #[serde(default)]
    prefix: String,
}

/// One page of rows. `item` is the response for a row.
async fn list(
    setup: &Setup,
    kind: AccessKind,
    url: Url<ListQuery>,
    prefix: impl Fn(&str) -> String,
    item: impl Fn(&AccessDocument) -> Value,
) -> Result<Json<Value>, Problem> {
    let url = checked(url)?;
    let page = page_query(url.limit, url.cursor.as_deref())?;
    let prefix = prefix(&url.prefix);
    let query = |page, reply| Query::AccessRows { kind, prefix: prefix.clone(), page, reply };
    let found = setup.page(page, query).await?.unwrap_or_default();
    let items: Vec<Value> = found.items.iter().map(item).collect();
    Ok(Json(
        json!({ "items": items, "next_cursor": found.next.as_deref().map(holdfast_node_api::page::cursor) }),
    ))
}
