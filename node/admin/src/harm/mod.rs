//! `/api/v1/harm`: what a change would do, for `holdfast apply`, the single commands and the console.
//!
//! Invariant: what cannot be found out is named as unknown, so an empty answer means that the change is harmless.

mod actions;
mod rows;
mod planning;
mod connections;
mod sessions;
mod admission;
mod anonymous;
mod integrations;
mod consumers;
mod topic_rules;
mod permissions;
mod report;
mod change;

use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::harm::{HARM_PATH, Harm, HarmRequest, PlannedRequest};
use holdfast_node_api::rights::{ADMIN, OPERATOR};

use crate::access::grants;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::LargeJsonBody;
use crate::openapi::Operation;
use planning::Target;
use report::Report;

pub(crate) use connections::of_this_node;

/// Time for the plan of an apply. The server ends a request after 30 seconds.
const APPLY_MAX: Duration = Duration::from_secs(25);
/// Time for one request, which waits for the answer. It covers a node that does not respond.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The part of that time in which messages are counted.
const COUNT_DIVISOR: u32 = 4;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    routes.add(
        harm,
        Operation::new(Method::POST, HARM_PATH, OPERATOR)
            .named("harm", "States the harm of a change, without making it.")
            .description(
                "The body may have 32 MiB. The requester needs the role that the change needs. A request to a route that \
                 changes no resource, session or cursor has no harm.",
            ),
    );
}

async fn harm(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    body: Result<LargeJsonBody<HarmRequest>, Problem>,
) -> Result<Json<Harm>, Problem> {
    let LargeJsonBody(request) = body?;
    if request.request.is_some() && !request.resources.is_empty() {
        return Err(Problem::bad_request("give either `resources` or `request`".to_owned()));
    }
    if needs_admin(&request) && !ADMIN.is_met_by(requester.rights) {
        let detail = "this change needs at least the role `admin`";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"));
    }
    if has_password(&request) {
        // The answer says whether it differs from the stored one.
        grants::check_password(requester.rights)?;
    }
    let time_max = if request.request.is_some() { REQUEST_MAX } else { APPLY_MAX };
    let mut report = Report::new(time_max / COUNT_DIVISOR);
    match tokio::time::timeout(time_max, find(&api, request, &mut report)).await {
        Ok(Ok(())) => {}
        // The change itself would be refused.
        Ok(Err(problem)) if problem.status().is_client_error() => {
            return Err(Problem::bad_request(problem.detail().to_owned()));
        }
        Ok(Err(problem)) => report.unknown(format!("the change could not be checked: {}", problem.detail())),
        Err(_) => report.unknown(format!("the check was not complete after {} s", time_max.as_secs())),
    }
    Ok(Json(report.finish()))
}

/// The answer names stored settings, so an operator gets it only for the changes that an operator may make.
fn needs_admin(request: &HarmRequest) -> bool {
    let Some(PlannedRequest { path, .. }) = &request.request else { return true };
    !matches!(
        Target::parse(path).segments()[..],
        ["access", "users" | "client_ids" | "blocks", ..]
            | ["clients" | "disconnect" | "shared_subscriptions", ..]
            | ["kafka", "groups", ..]
    )
}

fn has_password(request: &HarmRequest) -> bool {
    let body = request.request.as_ref().and_then(|request| request.body.as_ref());
    // Serde also reads the fields of a credential from a list.
    body.is_some_and(|body| {
        body.is_array() || !body["password"].is_null() || !body["password_hash"].is_null()
    })
}

async fn find(api: &ApiState, request: HarmRequest, report: &mut Report) -> Result<(), Problem> {
    let Some(request) = request.request else {
        let change = planning::of_resources(api, request.resources).await?;
        rows::find(api, &change, report).await;
        return Ok(());
    };
    match planning::of_request(api, &request).await? {
        Some(change) => rows::find(api, &change, report).await,
        None => actions::find(api, &request, report).await?,
    }
    Ok(())
}
