//! `/api/v1/harm`: what a change would do, for `holdfast apply`, the single commands and the console.
//!
//! Invariant: what cannot be found out is named as unknown, so an empty answer means that the change is harmless.

mod preview;
mod actions;
mod rows;
mod planning;
mod connections;
mod sessions;
mod admission;
mod integrations;
mod consumers;
mod topic_rules;
mod permissions;
mod report;
mod change;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::harm::{Ask, HARM_PATH, Harm, HarmRequest};
use holdfast_node_api::rights::{ADMIN, OPERATOR};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::HarmQuery;

use crate::access::grants;
use crate::auth::admission::check_rights;
use crate::auth::requester::Requester;
use crate::auth::routes::{DeclaredRoute, Routes};
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::LargeJsonBody;
use crate::openapi::{Operation, RouteHarm};
use planning::Planned;
use report::Report;

pub(crate) use connections::of_this_node;
pub(crate) use preview::closed_here;

/// Time for the replicas of this node to get the messages that were acknowledged before the request.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// Time for the plan of an apply. The server ends a request after 30 seconds.
const APPLY_MAX: Duration = Duration::from_secs(25);
/// Time for one request, which waits for the answer. It covers a node that does not respond.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The part of that time in which messages are counted.
const COUNT_DIVISOR: u32 = 4;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    preview::add(routes);
    routes.add(
        harm,
        Operation::new(Method::POST, HARM_PATH, OPERATOR)
            .harm(RouteHarm::None)
            .named("harm", "States the harm of a change, without making it.")
            .description("The body may have 32 MiB. The requester needs the role that the change needs."),
    );
}

async fn harm(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    Extension(routes): Extension<Arc<[DeclaredRoute]>>,
    body: Result<LargeJsonBody<HarmRequest>, Problem>,
) -> Result<Json<Harm>, Problem> {
    let LargeJsonBody(HarmRequest { resources, request }) = body?;
    if request.is_some() && !resources.is_empty() {
        return Err(Problem::bad_request("give either `resources` or `request`".to_owned()));
    }
    let planned = request.map(|request| Planned::new(request, &routes));
    // The answer names stored settings.
    check_rights(planned.as_ref().map_or(ADMIN, |planned| planned.least), &requester)?;
    if planned.as_ref().is_some_and(Planned::has_password) {
        // The answer says whether it differs from the stored one.
        grants::check_password(requester.rights)?;
    }
    let is_apply = planned.as_ref().is_none_or(|planned| planned.harm == RouteHarm::Apply);
    let time_max = if is_apply { APPLY_MAX } else { REQUEST_MAX };
    let mut report = Report::new(is_apply, time_max / COUNT_DIVISOR);
    let find = async {
        let is_fixed = |planned: &Planned| {
            matches!(planned.harm, RouteHarm::None | RouteHarm::Always(_) | RouteHarm::NodeRemoval)
        };
        if !planned.as_ref().is_some_and(is_fixed) {
            catch_up(&api, &mut report).await?;
        }
        match &planned {
            Some(planned) => actions::find(&api, planned, &mut report).await,
            None => rows::find(&api, &planning::of_resources(&api, resources).await?, &mut report).await,
        }
    };
    match tokio::time::timeout(time_max, find).await {
        Ok(Err(busy)) if busy.status() == StatusCode::TOO_MANY_REQUESTS => return Err(busy),
        // The change itself would be refused.
        Ok(Err(problem)) if problem.status().is_client_error() => {
            return Err(Problem::bad_request(problem.detail().to_owned()));
        }
        Ok(result) => report.checked("the change", result),
        Err(_) => report.unknown(format!("the check was not complete after {} s", time_max.as_secs())),
    }
    let mut harm = report.finish();
    harm.needs_confirmation &= !planned.as_ref().is_some_and(Planned::is_deliberate);
    harm.ask = match planned {
        _ if harm.is_none() => Ask::Nobody,
        Some(planned) => planned.whom_to_ask(&harm),
        None => Ask::AnyPerson,
    };
    Ok(Json(harm))
}

/// Waits until this node has what was acknowledged before. It fails without a lease, because then even its settings may be old.
async fn catch_up(api: &ApiState, report: &mut Report) -> Result<(), Problem> {
    let question = |reply| Query::Harm(HarmQuery::CatchUp { reply });
    report.is_behind = api.ask_within(CATCH_UP_MAX, question).await.is_err();
    if report.is_behind && api.check_lease().await.is_err() {
        return Err(Problem::unavailable("this node does not serve now, so ask another one"));
    }
    Ok(())
}
