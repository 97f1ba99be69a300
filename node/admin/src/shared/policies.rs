//! The policies of share names.

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::share_policy::is_by_publisher;
use holdfast_node_channel::share_policy::{SharePolicy, SharePolicyDocument, check_share_name};
use holdfast_node_state::access::{AccessKind, Author};

use super::subscriptions::{full_name, subscriptions_of};
use crate::access::rows::{ListQuery, Stored, list_rows, remove_row, show_row};
use crate::auth::changes::{document_change, expected_version};
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Versioned};
use crate::openapi::Operation;

const KIND: AccessKind = AccessKind::SharePolicy;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    let one = |method, least| Operation::new(method, "/api/v1/shared_policies/{name}", least);
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/shared_policies", VIEWER)
            .named("sharedPolicies", "Policies in the order of their share names."),
    );
    routes.add(
        get_one,
        one(Method::GET, VIEWER)
            .named("sharedPolicy", "The policy of one share name.")
            .fails(404, "No such policy."),
    );
    routes.add(
        put,
        one(Method::PUT, ADMIN)
            .named(
                "putSharedPolicy",
                "Sets the policy of all shared subscriptions with this share name. It applies at once.",
            )
            .fails(
                409,
                "The strategy needs a single dispatcher, and a subscription with this name has several.",
            ),
    );
    routes.add(
        delete,
        one(Method::DELETE, ADMIN)
            .named("removeSharedPolicy", "Removes a policy. Its dead letters stay.")
            .fails(404, "No such policy."),
    );
}

async fn list(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<SharePolicyDocument>>>, Problem> {
    list_rows(&api, KIND, url, Stored::of).await
}

async fn get_one(State(api): Shared, id: Id) -> Result<Versioned<Stored<SharePolicyDocument>>, Problem> {
    show_row(&api, KIND, id, missing).await
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    body: Body<SharePolicyDocument>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let mut document = checked_body(body)?;
    let policy = check_share_name(&name).and(SharePolicy::new(&document)).map_err(Problem::bad_request)?;
    if policy.dispatchers.is_some() {
        api.require_level_16("`dispatchers`").await?;
    }
    if policy.strategy.is_some_and(is_by_publisher) {
        refuse_if_divided(&api, &name).await?;
    }
    document.strategy = document.strategy.map(|name| name.to_ascii_lowercase());
    api.change(
        Some(&author),
        vec![document_change(KIND, &name, &document).expecting(expected_version(&headers)?)],
    )
    .await
}

/// Several dispatchers cannot keep the order of a publisher, and a subscription keeps them for as long as it exists.
async fn refuse_if_divided(api: &ApiState, name: &str) -> Result<(), Problem> {
    let subscriptions = subscriptions_of(api, name).await?;
    let Some(divided) = subscriptions.iter().find(|share| share.dispatchers > 1) else { return Ok(()) };
    let detail = format!(
        "{} has {} dispatchers, so its strategy must be round_robin or hash_topic; use a new share name",
        full_name(divided),
        divided.dispatchers
    );
    Err(Problem::new(StatusCode::CONFLICT, detail))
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
    Problem::new(StatusCode::NOT_FOUND, format!("the share name \"{name}\" has no policy"))
}
