//! Routes that show the cluster, and that drain, replace and remove its nodes.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode};
use holdfast_node_api::answer::{Cluster, Drain, Node};
use holdfast_node_api::rights::{OPERATOR, VIEWER};
use holdfast_node_channel::query::{NodeAction, NodeRefusal, Query};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::integrations;
use crate::openapi::{Operation, RouteHarm};

pub(super) type Number = Result<Path<u64>, PathRejection>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        cluster,
        Operation::new(Method::GET, "/api/v1/cluster", VIEWER)
            .named("cluster", "Nodes and partitions as this node sees them."),
    );
    routes.add(
        hand_over,
        Operation::new(Method::POST, "/api/v1/cluster/hand-over", OPERATOR).harm(RouteHarm::None)
            .named(
                "handOver",
                "Prepares this node for a stop. The node transfers its leaderships, and reports that it is not ready \
                 until it restarts. It still serves its clients.",
            )
            .answers(202, "It has begun. /api/v1/cluster shows how many groups the node still leads."),
    );
    routes.add(
        pause_moves,
        action(Method::POST, "/api/v1/cluster/moves/pause")
            .harm(RouteHarm::None)
            .named("pauseMoves", "Pauses replica moves. Running moves finish, and no new ones start."),
    );
    routes.add(
        resume_moves,
        action(Method::POST, "/api/v1/cluster/moves/resume")
            .harm(RouteHarm::None)
            .named("resumeMoves", "Resumes replica moves."),
    );
    add_node_actions(routes);
}

/// An operation that the cluster carries out after its answer.
fn action(method: Method, path: &'static str) -> Operation {
    Operation::new(method, path, OPERATOR)
        .answers(202, "The action is committed, and continues. /api/v1/cluster shows its progress.")
        .fails(409, "The action is refused, with the reason.")
}

fn node_action(method: Method, path: &'static str) -> Operation {
    action(method, path).fails(404, "No such node.")
}

fn add_node_actions(routes: &mut Routes) {
    routes.add(
        remove,
        node_action(Method::DELETE, "/api/v1/cluster/nodes/{node}")
            .harm(RouteHarm::NodeRemoval)
            .named("removeNode", "Removes a node permanently. It must be drained or dead."),
    );
    routes.add(
        replace,
        node_action(Method::POST, "/api/v1/cluster/nodes/{node}/replace")
            .harm(RouteHarm::None)
            .named("replaceNode", "Rebuilds the replicas of a dead node on other nodes now."),
    );
    routes.add(
        begin_maintenance,
        node_action(Method::POST, "/api/v1/cluster/nodes/{node}/maintenance").harm(RouteHarm::None).named(
            "beginMaintenance",
            "Announces that a node will be stopped for a while: it gets no replicas, and is not replaced \
                 automatically.",
        ),
    );
    routes.add(
        end_maintenance,
        node_action(Method::DELETE, "/api/v1/cluster/nodes/{node}/maintenance")
            .harm(RouteHarm::None)
            .named("endMaintenance", "Ends the maintenance of a node."),
    );
    routes.add(
        drain,
        node_action(Method::POST, "/api/v1/cluster/nodes/{node}/drain").harm(RouteHarm::Always("disconnects the clients of the node")).named(
            "drainNode",
            "Drains a node: its clients and leaderships move to other nodes, and its replicas too if those have room.",
        ),
    );
    routes.add(
        undrain,
        node_action(Method::DELETE, "/api/v1/cluster/nodes/{node}/drain")
            .harm(RouteHarm::None)
            .named("undrainNode", "Makes a drained node a full member again."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ClusterQuery {
    /// With false the lists of partitions and session groups are empty.
    partitions: Option<bool>,
}

/// The cluster, and the hosts, commits and drains of its nodes.
#[derive(Serialize, ToSchema)]
#[schema(as = Cluster)]
pub(super) struct ClusterResponse {
    #[serde(flatten)]
    #[schema(inline)]
    cluster: Cluster,
    /// The host by which sentences name each node, by the number of the node. A node is missing if its host tells nothing, as on loopback.
    hosts: BTreeMap<String, String>,
    /// The commit from which each node was built, by the number of the node. A node is missing if its commit is unknown: it
    /// was built without git, or it has started in the last seconds.
    commits: BTreeMap<String, String>,
    /// The drain of each node in the state `draining`, by the number of the node.
    drains: BTreeMap<String, Drain>,
    /// Load balancers that check /readyz of the responding node at a steady interval, and have not seen three failures in a row.
    balancers: usize,
}

impl ClusterResponse {
    pub(super) fn new(api: &ApiState, cluster: Cluster) -> Self {
        let drain_of = |node| Drain::of(node, &cluster);
        let drains = cluster.nodes.iter().filter_map(|node| Some((node.id.to_string(), drain_of(node)?)));
        let balancers = api.monitor.balancers.sending(tokio::time::Instant::now());
        let names = cluster.names();
        let host_of = |node: &Node| Some((node.id.to_string(), names.shown_host(node.id)?.to_owned()));
        let hosts = cluster.nodes.iter().filter_map(host_of).collect();
        Self {
            hosts,
            commits: api.monitor.commits.of_nodes(&cluster),
            drains: drains.collect(),
            balancers,
            cluster,
        }
    }
}

async fn cluster(State(api): Shared, url: Url<ClusterQuery>) -> Result<Json<ClusterResponse>, Problem> {
    let mut cluster = api.cluster().await?;
    if checked(url)?.partitions == Some(false) {
        cluster.partitions.clear();
        cluster.session_groups.clear();
    }
    cluster.integration_files_differ = integrations::differing_files(&api);
    Ok(Json(ClusterResponse::new(&api, cluster)))
}

async fn hand_over(State(api): Shared) -> Result<StatusCode, Problem> {
    api.ask(|reply| Query::HandOver { reply }).await?;
    let state = &mut *api.monitor.state();
    state.events.observe_hand_over(&state.sample, holdfast_node_base::cluster_time::group_time());
    Ok(StatusCode::ACCEPTED)
}

async fn drain(State(api): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&api, node, NodeAction::Drain { on: true }).await
}

async fn undrain(State(api): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&api, node, NodeAction::Drain { on: false }).await
}

async fn replace(State(api): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&api, node, NodeAction::Replace).await
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct MaintenanceQuery {
    /// Length of the maintenance from now on.
    #[param(value_type = u32, minimum = 1)]
    seconds: std::num::NonZeroU32,
}

async fn begin_maintenance(
    State(api): Shared,
    node: Number,
    url: Url<MaintenanceQuery>,
) -> Result<StatusCode, Problem> {
    let length = std::time::Duration::from_secs(checked(url)?.seconds.get().into());
    run_action(&api, node, NodeAction::Maintain { length }).await
}

async fn end_maintenance(State(api): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&api, node, NodeAction::Maintain { length: std::time::Duration::ZERO }).await
}

async fn pause_moves(State(api): Shared) -> Result<StatusCode, Problem> {
    accepted(api.ask(|reply| Query::PauseMoves { paused: true, reply }).await?)
}

async fn resume_moves(State(api): Shared) -> Result<StatusCode, Problem> {
    accepted(api.ask(|reply| Query::PauseMoves { paused: false, reply }).await?)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct RemoveQuery {
    /// Remove it even if it is alive or still has votes.
    #[serde(default)]
    force: bool,
}

async fn remove(State(api): Shared, node: Number, url: Url<RemoveQuery>) -> Result<StatusCode, Problem> {
    run_action(&api, node, NodeAction::Remove { force: checked(url)?.force }).await
}

/// Responds with 202 when the action is committed. The cluster carries it out afterwards.
async fn run_action(api: &ApiState, node: Number, action: NodeAction) -> Result<StatusCode, Problem> {
    let Path(node) = node.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    accepted(api.ask(|reply| Query::Node { node, action, reply }).await?)
}

pub(super) fn accepted(result: Result<(), NodeRefusal>) -> Result<StatusCode, Problem> {
    match result {
        Ok(()) => Ok(StatusCode::ACCEPTED),
        Err(NodeRefusal::Unknown(node)) => {
            Err(Problem::new(StatusCode::NOT_FOUND, format!("there is no node {node}")))
        }
        Err(NodeRefusal::Refused(reason)) => Err(Problem::new(StatusCode::CONFLICT, reason)),
        Err(NodeRefusal::NotServing) => {
            Err(Problem::unavailable("this node is not serving; try another node"))
        }
    }
}
