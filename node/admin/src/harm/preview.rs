//! `/api/v1/access/preview`: of the harm of a change of access, only the connections that it closes.

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::query::Query;
use serde::Serialize;
use utoipa::ToSchema;

use super::report::MANY;
use super::{connections, planning};
use crate::access::warnings::row_change;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::nodes::PlannedChange;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        preview,
        Operation::new(Method::POST, "/api/v1/access/preview", OPERATOR)
            .harm(RouteHarm::None)
            .named("previewAccess", "Counts the connections that a change would close, without making it."),
    );
}

/// The effect of a change.
#[derive(Serialize, ToSchema)]
struct AccessPreview {
    /// Connections that it would close now.
    connections: u64,
    /// Whether they are so many that a person should confirm it.
    many: bool,
    /// Nodes that did not respond. Their connections are not counted.
    missing_nodes: Vec<u64>,
}

async fn preview(State(api): Shared, change: Body<PlannedChange>) -> Result<Json<AccessPreview>, Problem> {
    Ok(Json(count(&api, checked_body(change)?, None).await?))
}

/// The connections of this node that the change would close.
pub(crate) async fn closed_here(api: &ApiState, change: PlannedChange) -> Result<u64, Problem> {
    let node = api.ask(|reply| Query::Cluster { reply }).await?.node_id;
    Ok(count(api, change, Some(node)).await?.connections)
}

async fn count(api: &ApiState, planned: PlannedChange, only: Option<u64>) -> Result<AccessPreview, Problem> {
    let change = planning::of_row(api, row_change(&planned)?, planned.body.as_ref()).await;
    // The cause may name stored settings, which an operator may not see.
    let change = change.map_err(|cause| {
        Problem::new(cause.status(), "this change is not valid, or cannot be checked now")
    })?;
    let changes = connections::policy_changes(api, &change).await?;
    let (harmed, missing) = connections::count(api, &change, &changes, only).await?;
    let missing_nodes = Vec::from_iter(missing);
    Ok(AccessPreview { connections: harmed.closed, many: harmed.closed >= MANY, missing_nodes })
}
