//! Routes for probes and scrapers: liveness, readiness and metrics.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_api::answer::{CatchUp, Reason};
use holdfast_node_api::rights::{Least, METRICS};
use holdfast_node_channel::query::Query;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::openapi::{Describe, Operation};

const STALLED: &str = "disk_stalled";

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        healthz,
        Operation::new(Method::GET, "/healthz", Least::Anyone)
            .named("healthz", "Whether the process serves.")
            .answers_with("text/plain", "It does.")
            .fails(503, "It has been stalled for longer than a lease."),
    );
    routes.add(
        readyz,
        Operation::new(Method::GET, "/readyz", Least::Anyone)
            .named("readyz", "Whether this node serves MQTT."),
    );
    routes.add(
        metrics,
        Operation::new(Method::GET, "/metrics", METRICS)
            .named("metrics", "All series in the text format of Prometheus.")
            .answers_with("text/plain", "The series.")
            .fails(404, "Metrics are off."),
    );
}

async fn healthz(State(api): Shared) -> Result<&'static str, Problem> {
    let stall = &api.monitor.stall;
    stall
        .beyond(stall.healthy_max)
        .map_or(Ok("ok\n"), |detail| Err(Problem::unavailable(&detail).with_code(STALLED)))
}

/// Whether this node serves clients, and why not.
#[derive(Serialize, ToSchema)]
struct Ready {
    ready: bool,
    reasons: Vec<Reason>,
    /// The progress of this node, only while it is catching up. A ready node may be catching up too.
    #[serde(skip_serializing_if = "Option::is_none")]
    catching_up: Option<CatchUp>,
}

impl IntoResponse for Ready {
    fn into_response(self) -> Response {
        let status = if self.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        (status, Json(self)).into_response()
    }
}

impl Describe for Ready {
    fn describe(operation: &mut Operation) {
        operation.add_json::<Self>(200, "It is ready.");
        operation.add_json::<Self>(503, "It is not ready.");
    }
}

async fn readyz(State(api): Shared, Extension(peer): Extension<Peer>, headers: HeaderMap) -> Ready {
    let ready = readiness(&api).await;
    // The clients of a single node have nowhere else to go.
    if api.monitor.state().sample.cluster.nodes.len() > 1 {
        let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        api.monitor.balancers.record(peer.address.ip(), agent, ready.ready, Instant::now());
    }
    ready
}

async fn readiness(api: &ApiState) -> Ready {
    if let Some(detail) = api.monitor.stall.beyond(api.monitor.stall.ready_max) {
        return Ready {
            ready: false,
            reasons: vec![Reason { code: STALLED.into(), detail }],
            catching_up: None,
        };
    }
    let mut reasons = match api.ask(|reply| Query::Ready { reply }).await {
        Ok(reasons) => reasons,
        Err(_) => vec![Reason { code: "no_answer".into(), detail: "the broker does not respond".into() }],
    };
    // The hub serves a moment before the listeners are opened.
    if reasons.is_empty() && api.node.get().is_err() {
        reasons.push(Reason { code: "starting".into(), detail: "the node is opening its listeners".into() });
    }
    // Anybody may ask, so the figures come from the last sample, which costs the hub nothing.
    let sample = Arc::clone(&api.monitor.state().sample);
    let local_node = sample.cluster.nodes.iter().find(|node| node.id == sample.cluster.node_id);
    let ready = reasons.is_empty();
    let catching_up =
        local_node.and_then(|node| node.catching_up).filter(|own| !(ready && own.delays_serving));
    Ready { ready, reasons, catching_up }
}

async fn metrics(State(api): Shared) -> Result<Response, Problem> {
    let Some(metrics) = &api.metrics else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "metrics are off (metrics.enabled)"));
    };
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    Ok((kind, metrics.render()).into_response())
}
