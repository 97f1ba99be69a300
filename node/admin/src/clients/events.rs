//! The last events of one client, from all nodes.

use std::net::SocketAddr;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_codec::ReasonCode;
use holdfast_node_api::answer::Time;
use holdfast_node_api::findings::{Finding, Level};
use holdfast_node_api::rights::{OPERATOR, VIEWER};
use holdfast_node_base::cluster_time;
use holdfast_node_channel::client_log::{ClientLogEvent, ClientLogKind, DroppedMessage, EVENTS_MAX};
use holdfast_node_channel::query::Query;
use serde::Serialize;
use utoipa::ToSchema;

use super::findings::reconnect_findings;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Id, Shared, checked_id};
use crate::context::nodes::NodeQuestion;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        client_events,
        Operation::new(Method::GET, "/api/v1/clients/{client_id}/events", VIEWER)
            .named("clientEvents", "The last events of a client id, also of one without a session."),
    );
}

/// The events, the newest first.
#[derive(Serialize, ToSchema)]
#[schema(as = ClientEvents)]
pub(crate) struct ClientEventList {
    /// The last 50, the newest first. Each node keeps those of its clients in memory.
    items: Vec<ShownEvent>,
    /// Members that did not respond.
    missing_nodes: Vec<u64>,
    /// A block that keeps the client out.
    #[schema(required)]
    block: Option<BlockName>,
    /// `client_id_conflict`, `client_reconnecting` or `shared_member_slow`, if one applies to this client id.
    findings: Vec<Finding>,
}

/// The path of a block below `access/blocks`.
#[derive(Serialize, ToSchema)]
struct BlockName {
    kind: &'static str,
    value: String,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ClientEvent)]
struct ShownEvent {
    time: Time,
    kind: ClientLogKind,
    level: Level,
    node: u64,
    /// Address of the client, for a CONNECT.
    #[schema(required)]
    address: Option<String>,
    /// The Reason Code in words, or `connection lost`.
    #[schema(required)]
    reason: Option<String>,
    /// A sentence.
    detail: String,
}

async fn client_events(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
) -> Result<Json<ClientEventList>, Problem> {
    let client_id = checked_id(id)?;
    let (found, mut findings) = tokio::try_join!(
        api.ask_nodes(NodeQuestion::ClientEvents, client_id.clone()),
        reconnect_findings(&api, Some(client_id.clone()))
    )?;
    let mut items = Vec::new();
    for (node, events) in found.answers {
        let name = api.name_of(node);
        for mut event in events {
            // The answers of providers need the role that the list of refusals needs.
            event.providers.take_if(|_| !OPERATOR.is_met_by(requester.rights));
            items.push(ShownEvent::of(node, &name, event));
        }
    }
    // Within one millisecond the new connection follows the takeover, also on another node.
    items.sort_by_key(|event| (std::cmp::Reverse(event.time), event.kind == ClientLogKind::TakenOver));
    items.truncate(EVENTS_MAX);
    let mut block = None;
    if let Some(policy) =
        api.ask(|reply| Query::Policy { reply }).await?.filter(|policy| !policy.blocks().is_empty())
    {
        let user = api
            .recorded_sessions(vec![client_id.clone()], None)
            .await
            .unwrap_or_default()
            .pop()
            .and_then(|session| session.client.user);
        let address =
            items.iter().find_map(|event| Some(event.address.as_ref()?.parse::<SocketAddr>().ok()?.ip()));
        block = policy
            .blocks()
            .name_for(&client_id, user.as_deref(), address, cluster_time::date())
            .map(|(kind, value)| BlockName { kind, value });
    }
    findings.extend(api.monitor.state().shares.slow_member(&client_id));
    Ok(Json(ClientEventList { items, block, findings, missing_nodes: found.missing }))
}

impl ShownEvent {
    fn of(node: u64, name: &str, event: ClientLogEvent) -> Self {
        let kind = event.kind();
        if let Some(message) = DroppedMessage::from_event(&event) {
            let (reason, detail) = (Some(message.cause.to_owned()), dropped(message));
            return Self {
                time: Time(event.time),
                kind,
                level: Level::Warn,
                node,
                address: None,
                reason,
                detail,
            };
        }
        let code = event.code.and_then(|code| ReasonCode::from_u8(u8::try_from(code).ok()?));
        let reason = code
            .map(in_words)
            .or_else(|| (kind == ClientLogKind::Closed).then(|| "connection lost".to_owned()));
        let [why, address, filter] =
            [&reason, &event.address, &event.filter].map(|text| text.as_deref().unwrap_or_default());
        let (level, detail) = match (kind, code) {
            (ClientLogKind::Connected, _) => {
                let session = if event.session_present { "session present" } else { "new session" };
                (Level::Good, format!("Connected to node {name} from {address}, {session}."))
            }
            (ClientLogKind::Closed, Some(ReasonCode::Success)) => {
                (Level::Plain, format!("Disconnected from node {name}."))
            }
            (ClientLogKind::Closed, None) => {
                (Level::Warn, format!("The connection to node {name} ended without DISCONNECT."))
            }
            (ClientLogKind::Closed, _) => (Level::Warn, format!("Closed by node {name}: {why}.")),
            (ClientLogKind::TakenOver, _) => {
                (Level::Warn, format!("Closed by node {name}: another connection uses its client id."))
            }

            (ClientLogKind::Refused, _) if event.filter.is_some() => {
                (Level::Bad, format!("Subscription to {filter} refused: {why}."))
            }
            (ClientLogKind::Refused, _) => {
                let said = event.providers.map_or_else(String::new, |said| format!(" ({said})"));
                (Level::Bad, format!("Refused by node {name}: {why}{said}."))
            }
            (ClientLogKind::Subscribed, _) => (Level::Plain, format!("Subscribed to {filter}.")),
            (ClientLogKind::Unsubscribed, _) => (Level::Plain, format!("Unsubscribed from {filter}.")),
        };
        Self { time: Time(event.time), kind, level, node, address: event.address, reason, detail }
    }
}

/// The name of a Reason Code in small letters. MQTT 5.0, 2.4.
fn in_words(code: ReasonCode) -> String {
    if code == ReasonCode::Success {
        return "normal disconnection".to_owned();
    }
    let mut words = String::new();
    for letter in format!("{code:?}").chars() {
        words.extend((letter.is_ascii_uppercase() && !words.is_empty()).then_some(' '));
        words.push(letter.to_ascii_lowercase());
    }
    words
}

fn dropped(DroppedMessage { cause, topic, rule }: DroppedMessage<'_>) -> String {
    let why = rule.unwrap_or(super::drops::in_words(cause));
    if topic.is_empty() {
        format!("Messages were dropped: {why}.")
    } else {
        format!("A message to {topic} was dropped: {why}.")
    }
}
