//! The route by which `rebalance` and `drain --rate` disconnect some clients of a node. The commands set the pace, so nothing goes
//! on once they have ended.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode};
use holdfast_node_api::answer::{Node, NodeState};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::client_moves::ClientSelection;
use holdfast_node_channel::query::Query;
use serde::Serialize;
use utoipa::ToSchema;

use super::nodes::Number;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::nodes::{ClientMove, NodeQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Clients of one request, at most.
const COUNT_MAX: u64 = 10_000;
/// Time after a request for which a node refuses new clients. It outlasts the pause between two requests of a drain.
const REFUSAL: Duration = Duration::from_secs(10);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        move_clients,
        Operation::new(Method::POST, "/api/v1/cluster/nodes/{node}/move-clients", OPERATOR)
            .harm(RouteHarm::Always("disconnects clients of the node"))
            .named("moveClients", "Disconnects some clients of a node, so that they connect to other nodes.")
            .description("Clients without a will go first. MQTT 5.0 clients get the reason code 0x9C.")
            .fails(400, "The body is invalid.")
            .fails(404, "No such node.")
            .fails(409, "No other node serves clients."),
    );
}

/// The result.
#[derive(Serialize, ToSchema)]
struct MovedClients {
    /// Number of the clients that were disconnected.
    disconnected: u64,
}

async fn move_clients(
    State(api): Shared,
    node: Number,
    body: Body<ClientMove>,
) -> Result<Json<MovedClients>, Problem> {
    let Path(node) = node.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    let wanted = checked_body(body)?;
    if wanted.count > COUNT_MAX {
        return Err(Problem::bad_request(format!(
            "count is {}, and may be at most {COUNT_MAX}",
            wanted.count
        )));
    }
    let nodes = api.cluster().await?.nodes;
    if nodes.iter().all(|one| one.id != node) {
        return Err(Problem::new(StatusCode::NOT_FOUND, format!("there is no node {node}")));
    }
    let takes_clients = |other: &Node| {
        other.id != node
            && other.state == NodeState::Alive
            && !other.placement.unreachable
            && !other.placement.stopping
    };
    if !nodes.iter().any(takes_clients) {
        let detail = format!("no other node could take the clients of node {}", api.name_of(node));
        return Err(Problem::new(StatusCode::CONFLICT, detail));
    }
    let found = api.ask_members(Some(node), NodeQuestion::MoveClients, wanted).await?;
    let silent = || Problem::unavailable(&format!("node {} does not respond", api.name_of(node)));
    Ok(Json(MovedClients { disconnected: found.answers.first().ok_or_else(silent)?.1 }))
}

/// Disconnects clients of this node, and returns their number.
pub(crate) async fn move_here(api: &ApiState, wanted: ClientMove) -> Result<u64, Problem> {
    let refuse_for = if wanted.refuse_new { REFUSAL } else { Duration::ZERO };
    let mut left = wanted.count;
    for spares_wills in [true, false] {
        // A worker may have fewer such clients than its part, so the others are asked again.
        loop {
            let selection = ClientSelection { count: left, age_min: wanted.age_min_ms, spares_wills };
            let moved = api.ask(|reply| Query::MoveClients { selection, refuse_for, reply }).await?;
            left -= moved;
            if left == 0 {
                return Ok(wanted.count);
            } else if moved == 0 {
                break;
            }
        }
    }
    Ok(wanted.count - left)
}
