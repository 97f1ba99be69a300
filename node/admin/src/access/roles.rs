//! Roles.

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_access::{ANONYMOUS_ROLE, RoleDocument, StoredRole};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author};

use super::rows::{ListQuery, Stored, list_rows, show_row};
use crate::auth::changes::expected_version;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked_body, checked_id};
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Versioned};
use crate::openapi::Operation;

const KIND: AccessKind = AccessKind::Role;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/roles", VIEWER)
            .named("roles", "Roles in the order of their names."),
    );
    routes.add(
        get_one,
        Operation::new(Method::GET, "/api/v1/access/roles/{name}", VIEWER)
            .named("role", "One role.")
            .fails(404, "No such role."),
    );
    routes.add(
        put,
        Operation::new(Method::PUT, "/api/v1/access/roles/{name}", ADMIN)
            .named("putRole", "Creates or replaces a role. Its rules apply to the next message."),
    );
    routes.add(
        delete,
        Operation::new(Method::DELETE, "/api/v1/access/roles/{name}", ADMIN)
            .named("removeRole", "Removes a role.")
            .fails(404, "No such role."),
    );
}

async fn list(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<RoleDocument>>>, Problem> {
    list_rows(&api, KIND, url, Stored::of).await
}

async fn get_one(State(api): Shared, id: Id) -> Result<Versioned<Stored<RoleDocument>>, Problem> {
    show_row(&api, KIND, id, missing).await
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    role: Body<RoleDocument>,
) -> Result<AccessAnswer, Problem> {
    let (name, role) = (checked_id(id)?, checked_body(role)?);
    let role = role.translated().map_err(|fault| Problem::bad_request(fault.to_string()))?;
    StoredRole::new(&role, 0).map_err(|fault| Problem::bad_request(fault.to_string()))?;
    let text = serde_json::to_string(&role).expect("it has no maps");
    if text.len() > KIND.document_bytes_max() {
        return Err(Problem::bad_request(format!(
            "the role is larger than {} KiB",
            KIND.document_bytes_max() / 1024
        )));
    }
    let change = AccessChange::new(KIND, name, Some(text)).expecting(expected_version(&headers)?);
    api.change(Some(&author), vec![change]).await
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let row = api.row(KIND, &name).await?.ok_or_else(|| missing(&name))?;
    if name == ANONYMOUS_ROLE {
        let detail = "without this role clients without a user name may do everything; save it without rules to remove their \
         permissions";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("anonymous_role"));
    }
    let version = expected_version(&headers)?.or(Some(row.version));
    api.change(Some(&author), vec![AccessChange::new(KIND, name, None).expecting(version)]).await
}

fn missing(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no role \"{name}\""))
}
