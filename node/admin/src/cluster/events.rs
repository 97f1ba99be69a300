//! The events of the cluster in words.

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_api::answer::{Cluster, NodeState, Time};
use holdfast_node_api::findings::Level;
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_base::logged_message::parse_time;
use holdfast_node_channel::query::{AuditEntry, Query};
use holdfast_node_state::access::AccessKind;
use holdfast_node_state::access::CREDENTIALS_IN_USE;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::requester::{Requester, now_ms};
use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked, page_query};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::{ClusterEvent, EVENTS_MAX, Subject};
use crate::openapi::Operation;

/// Audit records that are searched for changes of access.
const CHANGES_MAX: usize = 200;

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
    /// Members that have not answered.
    missing_nodes: Vec<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ClusterEvent)]
struct ShownEvent {
    #[schema(
        pattern = "^(node_started|node_down|node_joining|node_draining|node_removed|disk_full|slow_consumer|leader_changed|mass_disconnect|access_changed)$"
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
    // A node that is cut off cannot tell whether a login is still valid.
    let shows_names = api.check_lease().await.is_ok();
    let audit = if shows_names {
        api.page(page_query(Some(CHANGES_MAX), None)?, |page, reply| Query::Audit { page, reply }).await?
    } else {
        None
    };
    let events = &api.monitor.state().events;
    let mut found: Vec<&ClusterEvent> = events
        .since(since)
        .filter(|event| shows_names || !matches!(event.subject, Subject::SlowConsumer(_)))
        .collect();
    found.sort_by_key(|event| std::cmp::Reverse((event.from, &event.subject)));
    let items = found.into_iter().take(page.limit);
    let items = items.map(|event| ShownEvent::of(event, events.ongoing(&event.subject) == Some(event)));
    let changes = audit.unwrap_or_default().items.into_iter().filter(|entry| entry.time.0 > since);
    let mut items: Vec<_> = items
        .chain(changes.filter_map(|entry| ShownEvent::of_change(&entry, ADMIN.is_met_by(requester.rights))))
        .collect();
    items.sort_by_key(|event| std::cmp::Reverse(event.from));
    items.truncate(page.limit);
    Ok(Json(ClusterEventList { items, missing_nodes }))
}

/// The value of `?since=` in ms since 1970; 0 without one.
pub(crate) fn checked_since(since: Option<&str>) -> Result<u64, Problem> {
    let since = since.map_or(Some(0), |since| parse_time(since, now_ms()));
    since.ok_or_else(|| Problem::bad_request("`since` is a time as -10m or 2026-12-31T12:00:00Z".to_owned()))
}

impl ApiState {
    /// Merges the rates and events of the other nodes into the monitor. Returns the nodes that have not answered.
    pub(crate) async fn fetch_reports(&self) -> Result<Vec<u64>, Problem> {
        let question = NodeQuestion::Monitor(self.monitor.state().reported.clone());
        let found = self.ask_nodes(&question).await?;
        found.answers.into_iter().for_each(|(node, report)| self.monitor.state().merge(node, report));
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
    /// A change that can lock clients out. Only who may read the audit records sees its names.
    fn of_change(entry: &AuditEntry, shows_names: bool) -> Option<Self> {
        let what = entry.changes.iter().find_map(|change| {
            let noun = match change.kind() {
                AccessKind::Provider => "provider",
                AccessKind::CertificateRule => "certificate rule",
                AccessKind::Block => "block",
                AccessKind::Role if change.before.is_some() => "role",
                AccessKind::Credential if change.before.is_some() => {
                    return Some("a user was changed or removed".to_owned());
                }
                AccessKind::Setting if change.name == CREDENTIALS_IN_USE && change.before.is_none() => {
                    return Some("the first user was added".to_owned());
                }
                _ => return None,
            };
            let verb = match (change.before, change.after) {
                (None, _) => "added",
                (_, None) => "removed",
                _ => "changed",
            };
            Some(if shows_names {
                format!("the {noun} {} was {verb}", change.name)
            } else {
                format!("a {noun} was {verb}")
            })
        })?;
        let by = if shows_names && !entry.author.name.is_empty() {
            format!(" by {}", entry.author.name)
        } else {
            String::new()
        };
        Some(Self {
            kind: "access_changed",
            level: Level::Plain,
            from: entry.time,
            to: Some(entry.time),
            node: None,
            previous_node: None,
            partition: None,
            client_id: None,
            detail: format!("Access: {what}{by}."),
        })
    }

    fn of(event: &ClusterEvent, is_ongoing: bool) -> Self {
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
            new(kind, level, Some(node), format!("Node {node} {rest}."))
        };
        match &event.subject {
            Subject::NodeStarted { node, version, .. } => {
                of_node("node_started", Level::Plain, node, &format!("started with {version}"))
            }
            Subject::NodeDown(node) => of_node("node_down", Level::Bad, node, &format!("{is} down")),
            Subject::NodeJoining(node) => {
                of_node("node_joining", Level::Plain, node, &format!("{is} joining"))
            }
            Subject::NodeDraining(node) => {
                of_node("node_draining", Level::Plain, node, &format!("{is} drained"))
            }
            Subject::MassDisconnect => {
                new("mass_disconnect", Level::Warn, None, "Most clients were disconnected.".to_owned())
            }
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
