//! The events of the cluster in words.

use std::time::Duration;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_api::answer::{Cluster, NodeState, Time};
use holdfast_node_api::findings::Level;
use holdfast_node_api::format::size;
use holdfast_node_api::node_names::NodeNames;
use holdfast_node_api::page::PageQuery;
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_base::clock::jump_text;
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::parse_time;
use holdfast_node_channel::cleaning::LOSS_PERIOD_GAP;
use holdfast_node_channel::query::Query;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked, page_query};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::{AccessEvent, BacklogEvent, ClusterEvent, EVENTS_MAX, MonitorState, Subject};
use crate::openapi::Operation;

/// Time that a request searches the audit records for changes of access. The next request goes on from there.
const SEARCH_MAX: Duration = Duration::from_secs(3);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        cluster_events,
        Operation::new(Method::GET, "/api/v1/cluster/events", VIEWER)
            .named("clusterEvents", "The last 1,000 events of the cluster."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EventsQuery {
    /// Only events that lasted beyond this time: `-1h` or a time as in RFC 3339.
    since: Option<String>,
    /// From 1 to 1000, which is the default.
    limit: Option<usize>,
}

/// The events, the newest first.
#[derive(Serialize, ToSchema)]
#[schema(as = ClusterEvents)]
pub(crate) struct ClusterEventList {
    /// The newest first.
    items: Vec<ShownEvent>,
    /// Members that did not respond.
    missing_nodes: Vec<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ClusterEvent)]
struct ShownEvent {
    #[schema(
        pattern = "^(node_started|node_hand_over|node_stopped|node_down|node_joining|node_draining|node_removed|disk_full|slow_consumer|leader_changed|mass_disconnect|access_changed|no_majority|clock_jumped|messages_removed|backlog_given_up|backup|backup_failed)$"
    )]
    kind: &'static str,
    level: Level,
    from: Time,
    /// `None`: it has not ended.
    #[schema(required)]
    to: Option<Time>,
    /// The node, or the new leader.
    #[schema(required)]
    node: Option<u64>,
    /// The old leader.
    #[schema(required)]
    previous_node: Option<u64>,
    #[schema(required)]
    partition: Option<u16>,
    #[schema(required)]
    client_id: Option<String>,
    /// A sentence.
    detail: String,
}

async fn cluster_events(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    url: Url<EventsQuery>,
) -> Result<Json<ClusterEventList>, Problem> {
    let EventsQuery { since, limit } = checked(url)?;
    let (since, page) = (checked_since(since.as_deref())?, page_query(limit.or(Some(EVENTS_MAX)), None)?);
    let missing_nodes = api.fetch_reports().await?;
    if api.check_lease().await.is_ok() {
        // While a group has no leader, the known changes are shown.
        let _ = tokio::time::timeout(SEARCH_MAX, find_access_changes(&api)).await;
    }
    let MonitorState { events, access_changes, sample, .. } = &*api.monitor.state();
    let summed = events.summed_since(since, LOSS_PERIOD_GAP);
    let mut found: Vec<&ClusterEvent> = summed.iter().collect();
    found.sort_by_key(|event| std::cmp::Reverse((event.from, &event.subject)));
    let items = found.into_iter().take(page.limit);
    let items = items
        .map(|event| ShownEvent::of(event, &sample.names, events.ongoing(&event.subject) == Some(event)));
    let changes = access_changes
        .since(since)
        .map(|change| ShownEvent::of_change(change, ADMIN.is_met_by(requester.rights)));
    let backlogs = access_changes.backlogs_since(since).map(ShownEvent::of_backlog);
    let mut items: Vec<_> = items.chain(changes).chain(backlogs).collect();
    items.sort_by_key(|event| std::cmp::Reverse(event.from));
    items.truncate(page.limit);
    Ok(Json(ClusterEventList { items, missing_nodes }))
}

async fn find_access_changes(api: &ApiState) -> Result<(), Problem> {
    let now = api.monitor.state().sample.time;
    let mut next = Some(api.monitor.state().access_changes.search(now));
    while let Some(search) = next {
        let page = PageQuery { limit: 200, after: search.after.clone() };
        let page = api.ask(|reply| Query::Audit { page, reply }).await?;
        next = api.monitor.state().access_changes.add_page(search, page);
    }
    Ok(())
}

/// The value of `?since=` in ms since 1970; 0 without one.
pub(crate) fn checked_since(since: Option<&str>) -> Result<u64, Problem> {
    let since = since.map_or(Some(0), |since| parse_time(since, cluster_time::group_time()));
    since.ok_or_else(|| {
        Problem::bad_request("`since` must be a time such as -10m or 2026-12-31T12:00:00Z".to_owned())
    })
}

impl ApiState {
    /// Merges the rates and events of the other nodes into the monitor. Returns the nodes that have not answered.
    pub(crate) async fn fetch_reports(&self) -> Result<Vec<u64>, Problem> {
        let reported = self.monitor.state().reported.clone();
        let found = self.ask_nodes(NodeQuestion::Monitor, reported).await?;
        found.answers.into_iter().for_each(|(node, report)| self.monitor.merge(node, report));
        Ok(found.missing)
    }

    /// The cluster as this node sees it.
    pub(crate) async fn cluster(&self) -> Result<Cluster, Problem> {
        Ok(self.with_down_times(self.ask(|reply| Query::Cluster { reply }).await?))
    }

    /// Adds since when dead nodes are down.
    pub(crate) fn with_down_times(&self, mut cluster: Cluster) -> Cluster {
        let events = &self.monitor.state().events;
        for node in cluster.nodes.iter_mut().filter(|node| node.state == NodeState::Dead) {
            node.load.since = events.ongoing(&Subject::NodeDown(node.id)).map(|event| Time(event.from));
        }
        cluster
    }
}

impl ShownEvent {
    /// Only who may read the audit records sees the names in a change.
    fn of_change(change: &AccessEvent, shows_names: bool) -> Self {
        Self {
            kind: "access_changed",
            level: Level::Plain,
            from: change.time,
            to: Some(change.time),
            node: None,
            previous_node: None,
            partition: None,
            client_id: None,
            detail: if shows_names { &change.with_names } else { &change.without_names }.clone(),
        }
    }

    fn of_backlog(backlog: &BacklogEvent) -> Self {
        Self {
            kind: "backlog_given_up",
            level: Level::Warn,
            from: backlog.time,
            to: Some(backlog.time),
            node: None,
            previous_node: None,
            partition: None,
            client_id: backlog.client_id.clone(),
            detail: backlog.sentence.clone(),
        }
    }

    fn of(event: &ClusterEvent, names: &NodeNames, is_ongoing: bool) -> Self {
        let is = if is_ongoing { "is" } else { "was" };
        let new = |kind, level, node: Option<&u64>, detail| Self {
            kind,
            level,
            from: Time(event.from),
            to: (!is_ongoing).then_some(Time(event.to)),
            node: node.copied(),
            previous_node: event.previous,
            partition: None,
            client_id: None,
            detail,
        };
        let of_node = |kind, level, node: &u64, rest: &str| {
            new(kind, level, Some(node), format!("Node {} {rest}.", names.of(*node)))
        };
        match &event.subject {
            Subject::NodeStarted { node, version, .. } => {
                of_node("node_started", Level::Plain, node, &format!("started with {version}"))
            }
            Subject::HandOver(node) => {
                of_node("node_hand_over", Level::Plain, node, "handed over before a stop")
            }
            Subject::NodeStopped(node) => of_node("node_stopped", Level::Plain, node, "was stopped"),
            Subject::NodeDown(node) => of_node("node_down", Level::Bad, node, &format!("{is} down")),
            Subject::NodeJoining(node) => {
                of_node("node_joining", Level::Plain, node, &format!("{is} joining"))
            }
            Subject::NodeDraining(node) => {
                of_node("node_draining", Level::Plain, node, &format!("{is} set to drain"))
            }
            Subject::NoMajority { node, silent } => {
                let rest = format!(
                    "{is} without a majority: no response from {}",
                    names.listed(silent.iter().copied())
                );
                of_node("no_majority", Level::Bad, node, &rest)
            }
            Subject::MassDisconnect => {
                new("mass_disconnect", Level::Warn, None, "Most clients were disconnected.".to_owned())
            }
            Subject::ClockJumped { ahead_ms, .. } => {
                new("clock_jumped", Level::Warn, None, format!("The clock {}.", jump_text(*ahead_ms)))
            }
            Subject::MessagesRemoved(loss) => Self {
                client_id: loss.client_id.clone(),
                ..new("messages_removed", Level::Bad, None, loss.sentence())
            },
            Subject::Backup { bytes: Some(bytes), .. } => {
                new("backup", Level::Plain, None, format!("A backup of {} was made.", size(*bytes)))
            }
            Subject::Backup { .. } => new(
                "backup_failed",
                Level::Warn,
                None,
                "A backup failed; the audit log has the cause.".to_owned(),
            ),
            Subject::NodeRemoved(node) => of_node("node_removed", Level::Plain, node, "was removed"),
            Subject::DiskFull(node) => {
                of_node("disk_full", Level::Bad, node, &format!("{is} out of disk space"))
            }
            Subject::SlowConsumer(client_id) => {
                let detail = format!("{client_id} {is} reading too slowly.");
                Self { client_id: Some(client_id.clone()), ..new("slow_consumer", Level::Warn, None, detail) }
            }
            Subject::LeaderChanged { partition, leader, .. } => {
                let rest = format!("became the leader of partition {partition}");
                Self { partition: Some(*partition), ..of_node("leader_changed", Level::Plain, leader, &rest) }
            }
        }
    }
}
