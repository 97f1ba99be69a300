//! Handlers of the HTTP paths. Each decodes its request, sends a query to the broker and encodes the answer.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use holdfast_node_api::answer::{
    Client, ClientFilter, Cluster, Reason, Retained, SessionState, Subscription,
};
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{Least, METRICS, OPERATOR, VIEWER};
use holdfast_node_channel::query::status::SessionStatus;
use holdfast_node_channel::query::subscription::SubscriptionSearch;
use holdfast_node_channel::query::{NodeAction, NodeRefusal, Query};
use serde::Deserialize;
use serde_json::json;

use crate::accounts::{administrators, audit, login, tokens};
use crate::auth::routes::Routes;
use crate::clients::events::client_events;
use crate::clients::rates::client_rates;
use crate::clients::{self, mqtt};
use crate::cluster::health::health;
use crate::cluster::{backup, rates, settings};
use crate::context::input::{Id, OnlyPageQuery, Shared, Url, checked, checked_id, checked_page, page_query};
use crate::context::state::Setup;
use crate::http::problem::Problem;
use crate::messages::{self, live, publish, shared_subscriptions, topics};
use crate::{access, integrations};

/// Description of the API, which is served as well.
const OPENAPI: &str = include_str!("openapi.json");

type Number = Result<Path<u64>, PathRejection>;
type Answer<T> = Result<Json<T>, Problem>;

/// All routes, each with the least rights that it needs.
pub(crate) fn routes(setup: Arc<Setup>) -> Routes {
    let (get, post, delete) = (Method::GET, Method::POST, Method::DELETE);
    let routes = Routes::new(setup)
        .add(get.clone(), "/healthz", Least::Anyone, || async { "ok\n" })
        .add(get.clone(), "/readyz", Least::Anyone, readyz)
        .add(get.clone(), "/metrics", METRICS, metrics)
        .add(get.clone(), "/api/v1/cluster", VIEWER, cluster)
        .add(get.clone(), "/api/v1/health", VIEWER, health)
        .add(delete.clone(), "/api/v1/cluster/nodes/{node}", OPERATOR, remove)
        .add(post.clone(), "/api/v1/cluster/hand-over", OPERATOR, hand_over)
        .add(post.clone(), "/api/v1/cluster/moves/pause", OPERATOR, pause_moves)
        .add(post.clone(), "/api/v1/cluster/moves/resume", OPERATOR, resume_moves)
        .add(post.clone(), "/api/v1/cluster/nodes/{node}/replace", OPERATOR, replace)
        .add(post.clone(), "/api/v1/cluster/nodes/{node}/maintenance", OPERATOR, begin_maintenance)
        .add(delete.clone(), "/api/v1/cluster/nodes/{node}/maintenance", OPERATOR, end_maintenance)
        .add(post, "/api/v1/cluster/nodes/{node}/drain", OPERATOR, drain)
        .add(delete, "/api/v1/cluster/nodes/{node}/drain", OPERATOR, undrain)
        .add(get.clone(), "/api/v1/clients", VIEWER, clients)
        .add(get.clone(), "/api/v1/clients/{client_id}", VIEWER, client)
        .add(get.clone(), "/api/v1/clients/{client_id}/subscriptions", VIEWER, client_subscriptions)
        .add(get.clone(), "/api/v1/clients/{client_id}/events", VIEWER, client_events)
        .add(get.clone(), "/api/v1/clients/{client_id}/rates", VIEWER, client_rates)
        .add(get.clone(), "/api/v1/subscriptions", VIEWER, subscriptions)
        .add(get.clone(), "/api/v1/retained", Least::Payloads, retained)
        .add(get, "/api/v1/openapi.json", VIEWER, openapi);
    let parts: [fn(Routes) -> Routes; _] = [
        administrators::add,
        tokens::add,
        login::add,
        audit::add,
        access::add,
        clients::actions::add,
        settings::add,
        mqtt::add,
        integrations::add,
        backup::add,
        messages::history::add,
        live::add,
        publish::add,
        topics::add,
        rates::add,
        shared_subscriptions::add,
    ];
    parts.into_iter().fold(routes, |routes, add| add(routes))
}

/// The router of all paths.
pub(crate) fn router(setup: Arc<Setup>) -> Router {
    routes(setup).finish(no_path, no_method)
}

async fn readyz(State(setup): Shared) -> Response {
    let reasons = match setup.ask(|reply| Query::Ready { reply }).await {
        Ok(reasons) => reasons,
        Err(_) => vec![Reason { code: "no_answer".into(), detail: "the broker does not answer".into() }],
    };
    let status = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(json!({ "ready": reasons.is_empty(), "reasons": reasons }))).into_response()
}

async fn metrics(State(setup): Shared) -> Result<Response, Problem> {
    let Some(metrics) = &setup.metrics else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "metrics are off (metrics.enabled)"));
    };
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    Ok((kind, metrics.render()).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterQuery {
    partitions: Option<bool>,
}

async fn cluster(State(setup): Shared, url: Url<ClusterQuery>) -> Answer<Cluster> {
    let mut cluster = setup.cluster().await?;
    if checked(url)?.partitions == Some(false) {
        cluster.partitions.clear();
        cluster.session_groups.clear();
    }
    Ok(Json(Cluster { integration_files_differ: integrations::differing_files(&setup), ..cluster }))
}

async fn hand_over(State(setup): Shared) -> Result<StatusCode, Problem> {
    setup.ask(|reply| Query::HandOver { reply }).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn drain(State(setup): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&setup, node, NodeAction::Drain { on: true }).await
}

async fn undrain(State(setup): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&setup, node, NodeAction::Drain { on: false }).await
}

async fn replace(State(setup): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&setup, node, NodeAction::Replace).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MaintenanceQuery {
    seconds: std::num::NonZeroU32,
}

async fn begin_maintenance(
    State(setup): Shared,
    node: Number,
    url: Url<MaintenanceQuery>,
) -> Result<StatusCode, Problem> {
    let length = std::time::Duration::from_secs(checked(url)?.seconds.get().into());
    run_action(&setup, node, NodeAction::Maintain { length }).await
}

async fn end_maintenance(State(setup): Shared, node: Number) -> Result<StatusCode, Problem> {
    run_action(&setup, node, NodeAction::Maintain { length: std::time::Duration::ZERO }).await
}

async fn pause_moves(State(setup): Shared) -> Result<StatusCode, Problem> {
    accepted(setup.ask(|reply| Query::PauseMoves { paused: true, reply }).await?)
}

async fn resume_moves(State(setup): Shared) -> Result<StatusCode, Problem> {
    accepted(setup.ask(|reply| Query::PauseMoves { paused: false, reply }).await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RemoveQuery {
    #[serde(default)]
    force: bool,
}

async fn remove(State(setup): Shared, node: Number, url: Url<RemoveQuery>) -> Result<StatusCode, Problem> {
    run_action(&setup, node, NodeAction::Remove { force: checked(url)?.force }).await
}

/// Responds with 202 when the action is committed. The cluster carries it out afterwards.
async fn run_action(setup: &Setup, node: Number, action: NodeAction) -> Result<StatusCode, Problem> {
    let Path(node) = node.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    accepted(setup.ask(|reply| Query::Node { node, action, reply }).await?)
}

fn accepted(result: Result<(), NodeRefusal>) -> Result<StatusCode, Problem> {
    match result {
        Ok(()) => Ok(StatusCode::ACCEPTED),
        Err(NodeRefusal::Unknown(node)) => {
            Err(Problem::new(StatusCode::NOT_FOUND, format!("there is no node {node}")))
        }
        Err(NodeRefusal::Refused(reason)) => Err(Problem::new(StatusCode::CONFLICT, reason)),
        Err(NodeRefusal::NotServing) => {
            Err(Problem::unavailable("this node does not serve; ask another one"))
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientsQuery {
    limit: Option<usize>,
    cursor: Option<String>,
    state: Option<SessionState>,
    prefix: Option<String>,
    user: Option<String>,
    address: Option<String>,
    node: Option<u64>,
    order: Option<Order>,
}

/// Order of the list of sessions, unless it is that of the client ids.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    /// Those that are furthest behind come first.
    Backlog,
}

async fn clients(State(setup): Shared, url: Url<ClientsQuery>) -> Answer<PageAnswer<Client>> {
    let url = checked(url)?;
    let page = page_query(url.limit, url.cursor.as_deref())?;
    let ClientsQuery { state, prefix, user, address, node, order, .. } = url;
    let filter = ClientFilter { prefix: prefix.unwrap_or_default(), state, user, address, node };
    if let Some(Order::Backlog) = order {
        if filter != ClientFilter::default() {
            let detail = "the list of those that are furthest behind has no other filters";
            return Err(Problem::bad_request(detail.to_owned()));
        }
        return paged(setup.page(page, |page, reply| Query::FurthestBehind { page, reply }).await?);
    }
    let query = |page, reply| Query::Clients { filter: filter.clone(), page, reply };
    let mut found = setup.page(page, query).await?.unwrap_or_default();
    setup.complete_clients(&mut found.items).await?;
    Ok(Json(found.into()))
}

async fn client(State(setup): Shared, id: Id) -> Answer<SessionStatus> {
    Ok(Json(setup.session(&checked_id(id)?, None).await?))
}

async fn client_subscriptions(
    State(setup): Shared,
    id: Id,
    url: Url<OnlyPageQuery>,
) -> Answer<PageAnswer<Subscription>> {
    let client_id = checked_id(id)?;
    let page = checked_page(url)?;
    let search = SubscriptionSearch { client_id: Some(client_id.clone()), ..SubscriptionSearch::default() };
    let found = setup.subscriptions(&search, page).await?;
    found.map(|page| Json(page.into())).ok_or_else(|| Problem::no_client(&client_id))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SubscriptionsQuery {
    limit: Option<usize>,
    cursor: Option<String>,
    filter: Option<String>,
    topic: Option<String>,
}

async fn subscriptions(
    State(setup): Shared,
    url: Url<SubscriptionsQuery>,
) -> Answer<PageAnswer<Subscription>> {
    let SubscriptionsQuery { limit, cursor, filter, topic } = checked(url)?;
    let page = page_query(limit, cursor.as_deref())?;
    paged(setup.subscriptions(&SubscriptionSearch { client_id: None, filter, topic }, page).await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RetainedQuery {
    limit: Option<usize>,
    cursor: Option<String>,
    filter: Option<String>,
}

async fn retained(State(setup): Shared, url: Url<RetainedQuery>) -> Answer<PageAnswer<Retained>> {
    let RetainedQuery { limit, cursor, filter } = checked(url)?;
    let page = page_query(limit, cursor.as_deref())?;
    let query = |page, reply| Query::Retained { filter: filter.clone(), page, reply };
    paged(setup.page_of_large_items(page, |one: &Retained| one.payload.0.len(), query).await?)
}

async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

async fn no_path(uri: Uri) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is nothing at {}", uri.path()))
}

async fn no_method(uri: Uri) -> Problem {
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, format!("{} does not take this method", uri.path()))
}

fn paged<T>(page: Option<Page<T>>) -> Answer<PageAnswer<T>> {
    Ok(Json(page.unwrap_or_default().into()))
}
