//! Rates of the whole cluster, and a stream of what changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use holdfast_node_api::answer::{Cluster, NodeLoad, SessionCounts, Time};
use holdfast_node_api::findings::Health;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::parse_time;
use holdfast_node_base::metrics::Count;
use holdfast_node_channel::topic_rates::per_second;
use serde::{Deserialize, Serialize};
use tokio::time::{MissedTickBehavior, interval};
use utoipa::{IntoParams, ToSchema};

use super::events::checked_since;
use super::nodes::ClusterResponse;
use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::readers::STREAMS_MAX;
use crate::http::sse::{Events, Gone};
use crate::monitor::{ClusterStep, HistoryQuestion, MINUTE, STEP, Series, most_complete};
use crate::openapi::Operation;

/// Interval between two looks for changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// Header with the last event that a reader has got.
const LAST_EVENT: &str = "last-event-id";

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        rates,
        Operation::new(Method::GET, "/api/v1/rates", VIEWER)
            .named("rates", "What the whole cluster did in the last hour, in steps of ten seconds.")
            .answers(200, "The steps. A step is missing if no node has data for it."),
    );
    routes.add(
        history,
        Operation::new(Method::GET, "/api/v1/rates/history", VIEWER)
            .named("ratesHistory", "Rates and series of the last seven days, in about 360 steps at most."),
    );
    routes.add(
        stream,
        Operation::new(Method::GET, "/api/v1/stream", VIEWER)
            .named(
                "stream",
                "What changes, as server-sent events: `rates`, `health` and `cluster`, each with the same body as its \
                 own route.",
            )
            .reads_header("Last-Event-ID", "Number of the last event; browsers send it by themselves.")
            .answers_with("text/event-stream", "The events.")
            .fails(429, "This node already has 100 readers of the stream."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct RatesQuery {
    /// Only steps that have ended after this time: `-10m` or a time as in RFC 3339.
    since: Option<String>,
}

/// Rates of the cluster.
#[derive(Serialize, ToSchema)]
struct Rates {
    /// Length of a step.
    #[schema(minimum = 1)]
    step_seconds: u64,
    steps: Vec<Step>,
    /// Members that the last step lacks.
    missing_nodes: Vec<u64>,
}

/// Rates of one step. Rates are per second.
#[derive(Serialize, ToSchema)]
#[schema(as = RatesStep)]
struct Step {
    /// End of the step.
    time: Time,
    /// Messages from clients per second.
    published: f64,
    /// Messages to clients per second.
    delivered: f64,
    /// Messages that a subscriber did not get per second.
    dropped: f64,
    /// Messages from clients that were refused per second: by a permission, a topic rule, a limit or a full disk.
    publishes_refused: f64,
    /// CONNECT packets per second.
    connects: f64,
    /// Bytes from clients per second.
    bytes_in: f64,
    /// Bytes to clients per second.
    bytes_out: f64,
    /// Connected clients at its end.
    clients: u64,
    /// Sessions at its end, with and without a connection.
    sessions: u64,
    /// Time in which 99 % of the stored publishes were committed; null without any.
    #[schema(required)]
    acknowledge_p99_ms: Option<u64>,
    /// Refused connections per second.
    refused: f64,
    /// `dropped` by the reasons of the metrics, without zeros.
    dropped_by_reason: BTreeMap<String, f64>,
    /// `refused` by the reasons of the metrics, without zeros.
    refused_by_reason: BTreeMap<String, f64>,
    /// Members whose counts the step lacks.
    missing_nodes: Vec<u64>,
    /// The series that were asked for, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    series: BTreeMap<String, f64>,
}

impl From<ClusterStep> for Step {
    fn from(step: ClusterStep) -> Self {
        let per_second = |count| per_second(count) / f64::from(step.steps.max(1));
        let rate = |count| per_second(step.activity.count(count));
        let rates = |counts: &BTreeMap<String, u64>| {
            counts.iter().map(|(reason, count)| (reason.clone(), per_second(*count))).collect()
        };
        Self {
            time: Time(step.time),
            published: rate(Count::PublishReceived),
            delivered: rate(Count::PublishSent),
            dropped: rate(Count::PublishDropped),
            publishes_refused: rate(Count::PublishRefused),
            connects: rate(Count::ConnectReceived),
            bytes_in: rate(Count::BytesReceived),
            bytes_out: rate(Count::BytesSent),
            clients: step.clients,
            sessions: step.sessions,
            acknowledge_p99_ms: step.activity.settled_p99(),
            refused: per_second(step.activity.refused.values().sum()),
            dropped_by_reason: rates(&step.activity.dropped),
            refused_by_reason: rates(&step.activity.refused),
            missing_nodes: step.missing.into_iter().collect(),
            series: step.series,
        }
    }
}

async fn rates(State(api): Shared, url: Url<RatesQuery>) -> Result<Json<Rates>, Problem> {
    Ok(Json(api.rates(checked_since(checked(url)?.since.as_deref())?)))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct HistoryQuery {
    /// Start time, such as -6h or 2026-12-31T12:00:00Z; by default seven days ago.
    since: Option<String>,
    /// End time; by default now.
    until: Option<String>,
    /// Also the series whose names begin with this: `node/`, `integration/NAME/` or `shared/NAME/FILTER/`.
    series: Option<String>,
}

async fn history(State(api): Shared, url: Url<HistoryQuery>) -> Result<Json<Rates>, Problem> {
    let (HistoryQuery { since, until, series }, now) = (checked(url)?, cluster_time::group_time());
    let from = checked_since(since.as_deref())?.clamp(now.saturating_sub(7 * 24 * 60 * MINUTE), now);
    let until = until
        .map_or(Some(now), |until| parse_time(&until, now))
        .ok_or_else(|| {
            Problem::bad_request("`until` must be a time such as -10m or 2026-12-31T12:00:00Z".to_owned())
        })?
        .min(now);
    let step = if from + 61 * MINUTE > now {
        STEP
    } else {
        (until.saturating_sub(from) / MINUTE).div_ceil(360).max(1) * MINUTE
    };
    let question =
        HistoryQuestion { from: from / step * step, until: until.div_ceil(step) * step, step, series };
    let (steps, missing_nodes) = if step == STEP {
        (
            api.monitor
                .state()
                .rates
                .since(from)
                .into_iter()
                .filter_map(|step| question.select(step))
                .collect(),
            Vec::new(),
        )
    } else {
        let found = api.ask_nodes(NodeQuestion::History, question).await?;
        (most_complete(found.answers.into_iter().flat_map(|(_, steps)| steps).collect()), found.missing)
    };
    Ok(Json(Rates {
        step_seconds: step / 1_000,
        steps: steps.into_iter().map(Step::from).collect(),
        missing_nodes,
    }))
}

impl ApiState {
    fn rates(&self, since: u64) -> Rates {
        let steps: Vec<Step> = self
            .monitor
            .state()
            .rates
            .since(since)
            .into_iter()
            .map(|step| ClusterStep { series: Series::new(), ..step }.into())
            .collect();
        let missing_nodes = steps.last().map(|last| last.missing_nodes.clone()).unwrap_or_default();
        Rates { step_seconds: STEP / 1_000, steps, missing_nodes }
    }
}

/// A reader, and what it was sent last.
struct Reader {
    api: Arc<ApiState>,
    events: Events,
    /// End of the last step, ms since 1970.
    since: u64,
    health: Option<Health>,
    cluster: Option<Cluster>,
}

async fn stream(State(api): Shared, headers: HeaderMap) -> Result<Response, Problem> {
    let Some(permit) = api.live.admit_stream() else {
        let detail = format!("{STREAMS_MAX} others read the stream of this node; try another node");
        return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, detail));
    };
    let last = headers.get(LAST_EVENT).and_then(|last| last.to_str().ok()?.parse().ok());
    let (events, response) = Events::new();
    let since = last.unwrap_or(0);
    let reader = Reader { api, events, since, health: None, cluster: None };
    tokio::spawn(async move {
        // The stream ends, and the reader connects again.
        let _ = reader.follow().await;
        drop(permit);
    });
    Ok(response)
}

impl Reader {
    async fn follow(mut self) -> Result<(), Gone> {
        let mut interval = interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            self.send_changes().await?;
        }
    }

    async fn send_changes(&mut self) -> Result<(), Gone> {
        let rates = self.api.rates(self.since);
        if let Some(last) = rates.steps.last() {
            self.since = last.time.0;
            self.events.send_numbered("rates", self.since, &rates).await?;
        }
        // All readers share one sample, so their number does not concern the hub.
        let latest = self.api.monitor.state().latest.clone();
        let latest = match latest {
            Some(latest) => latest,
            None => Arc::new(tokio::try_join!(self.api.health(), self.api.cluster()).map_err(|_| Gone)?),
        };
        let (health, cluster) = &*latest;
        if self.health.as_ref() != Some(health) {
            self.events.send("health", health).await?;
            self.health = Some(health.clone());
        }
        let states = Some(without_figures(cluster.clone()));
        if self.cluster != states || !rates.steps.is_empty() {
            self.events.send("cluster", &ClusterResponse::new(&self.api, cluster.clone())).await?;
            self.cluster = states;
        }
        self.events.keep_open().await
    }
}

/// The cluster without the figures that change with each message or client.
fn without_figures(mut cluster: Cluster) -> Cluster {
    cluster.sessions = SessionCounts::default();
    (cluster.moves.bytes, cluster.moves.seconds) = (0, 0);
    cluster.stuck_threads.iter_mut().for_each(|stuck| stuck.seconds = 0);
    for link in &mut cluster.link_problems {
        link.bytes_per_second = 0;
        link.lost_per_thousand = 0;
    }
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.load = NodeLoad { since: node.load.since, ..NodeLoad::default() });
    for partition in &mut cluster.partitions {
        (partition.committed, partition.first_offset, partition.next_offset) = (0, 0, 0);
        partition.messages = None;
    }
    let groups =
        cluster.session_groups.iter_mut().chain(&mut cluster.meta_group).map(|group| &mut group.replicas);
    for replica in groups.chain(cluster.partitions.iter_mut().map(|one| &mut one.replicas)).flatten() {
        (replica.r#match, replica.behind) = (None, 0);
    }
    cluster
}
