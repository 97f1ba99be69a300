//! Captures of the packets of one client id. Each node records its own connections, and the node that is asked merges them.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::{Payload, Time};
use holdfast_node_api::rights::{Least, OPERATOR};
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_channel::capture::{CAPTURES_MAX, PacketSummary, Recording};
use holdfast_node_channel::query::Query;
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_state::access::{AuditedAction, Author};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked, checked_body, checked_id};
use crate::context::nodes::{CaptureAction, CaptureQuestion, NodeQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

const PATH: &str = "/api/v1/clients/{client_id}/capture";
/// Length of a capture, at most.
const SECONDS_MAX: u64 = 3_600;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        start,
        Operation::new(Method::POST, PATH, OPERATOR)
            .harm(RouteHarm::None)
            .named(
                "startCapture",
                "Records the packets of a client id on all nodes, in place of its last capture.",
            )
            .fails(400, "The body is invalid.")
            .fails(409, "Refused. `code` is too_many_captures or integration."),
    );
    routes.add(
        read,
        Operation::new(Method::GET, PATH, OPERATOR).named("capture", "The captured packets of a client id."),
    );
    routes.add(
        stop,
        Operation::new(Method::DELETE, PATH, OPERATOR)
            .harm(RouteHarm::None)
            .named("stopCapture", "Ends a capture. Its packets can be read for another hour."),
    );
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CaptureBody {
    /// How long to record.
    #[schema(minimum = 1, maximum = 3600)]
    seconds: u64,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct CaptureQuery {
    /// The `position` of an earlier response about the same capture. Only later packets are returned.
    after: Option<String>,
}

/// A capture.
#[derive(Default, Serialize, ToSchema)]
struct Capture {
    /// Its start; null if the client id has no capture.
    #[schema(required)]
    from: Option<Time>,
    /// Its end.
    #[schema(required)]
    until: Option<Time>,
    /// Whether some node is still recording.
    recording: bool,
    /// The packets, the oldest first. Only GET returns them.
    items: Vec<CapturedPacket>,
    /// The value of `after` for the packets that follow.
    position: String,
    /// Nodes that have stopped recording at their limit of 1 MiB.
    full_nodes: Vec<u64>,
    /// Members that did not respond, or that do not have this capture.
    missing_nodes: Vec<u64>,
}

#[derive(Serialize, ToSchema)]
struct CapturedPacket {
    time: Time,
    node: u64,
    #[serde(flatten)]
    summary: PacketSummary,
    /// The first 256 bytes of the payload of a PUBLISH. It needs the permission to read payloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Payload>,
}

async fn start(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<CaptureBody>,
) -> Result<Json<Capture>, Problem> {
    let client_id = checked_id(id)?;
    let seconds = checked_body(body)?.seconds;
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(Problem::bad_request(format!("a capture must last from 1 to {SECONDS_MAX} seconds")));
    }
    if client_id.starts_with(CLIENT_ID_PREFIX) {
        return Err(conflict(
            "integration",
            "this session belongs to an integration, which cannot be captured",
        ));
    }
    if !api.shared().await?.captures.has_room(&client_id, group_time()) {
        let detail = format!("{CAPTURES_MAX} captures are recording; stop one, or wait for its end");
        return Err(conflict("too_many_captures", &detail));
    }
    // The record comes first, so that nothing is captured without one.
    api.audit(&author, vec![AuditedAction::new("capture", &client_id, None)]).await?;
    let from = group_time();
    let capture = ask(&api, client_id, CaptureAction::Start { from, until: from + seconds * 1_000 }).await?;
    if capture.from.is_none() {
        return Err(Problem::unavailable("no node has confirmed the capture; try again"));
    }
    Ok(Json(capture))
}

async fn stop(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
) -> Result<Json<Capture>, Problem> {
    let client_id = checked_id(id)?;
    api.audit(&author, vec![AuditedAction::new("capture_stop", &client_id, None)]).await?;
    ask(&api, client_id, CaptureAction::Stop { until: group_time() }).await.map(Json)
}

async fn read(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    url: Url<CaptureQuery>,
) -> Result<Json<Capture>, Problem> {
    let client_id = checked_id(id)?;
    let skipped = parse_position(&checked(url)?.after.unwrap_or_default())
        .ok_or_else(|| Problem::bad_request("`after` is not the position of a capture".to_owned()))?;
    let mut capture = ask(&api, client_id, CaptureAction::Read { skipped }).await?;
    // A token with topic roles is not admitted to this route at all.
    if !Least::Payloads.is_met_by(requester.rights) {
        capture.items.iter_mut().for_each(|packet| packet.payload = None);
    }
    Ok(Json(capture))
}

fn conflict(code: &'static str, detail: &str) -> Problem {
    Problem::new(StatusCode::CONFLICT, detail).with_code(code)
}

/// The number of packets that were read from each node: `1-20.3-4`.
fn parse_position(text: &str) -> Option<BTreeMap<u64, usize>> {
    text.split_terminator('.')
        .map(|pair| {
            let (node, count) = pair.split_once('-')?;
            Some((node.parse::<u64>().ok()?, count.parse::<usize>().ok()?))
        })
        .collect()
}

/// Lets all nodes act, and merges their recordings.
async fn ask(api: &ApiState, client_id: String, action: CaptureAction) -> Result<Capture, Problem> {
    let mut position = match &action {
        CaptureAction::Read { skipped } => skipped.clone(),
        _ => BTreeMap::new(),
    };
    // Read before the question, so that a capture that is reported as ended has all its packets.
    let now = group_time();
    let found = api.ask_nodes(NodeQuestion::Capture, CaptureQuestion { client_id, action }).await?;
    let newest = found.answers.iter().filter_map(|(_, recording)| Some(recording.as_ref()?.from)).max();
    let mut capture = Capture { from: newest.map(Time), missing_nodes: found.missing, ..Capture::default() };
    for (node, recording) in found.answers {
        // A node that has missed the start may still have an earlier capture.
        let Some(recording) = recording.filter(|recording| Some(recording.from) == newest) else {
            capture.missing_nodes.extend(newest.is_some().then_some(node));
            continue;
        };
        capture.until = capture.until.max(Some(Time(recording.until)));
        capture.recording |= now < recording.until && !recording.is_full;
        capture.full_nodes.extend(recording.is_full.then_some(node));
        *position.entry(node).or_default() += recording.packets.len();
        capture.items.extend(recording.packets.into_iter().map(|packet| CapturedPacket {
            time: Time(packet.time),
            node,
            summary: packet.summary,
            payload: packet.payload.map(|bytes| Payload(bytes.into())),
        }));
    }
    capture.items.sort_by_key(|packet| packet.time);
    capture.missing_nodes.sort_unstable();
    capture.position =
        position.iter().map(|(node, count)| format!("{node}-{count}")).collect::<Vec<_>>().join(".");
    Ok(capture)
}

/// Carries out an action on this node, and returns its recording.
pub(crate) async fn act_here(
    api: &ApiState,
    client_id: &str,
    action: CaptureAction,
) -> Result<Option<Recording>, Problem> {
    let shared = api.shared().await?;
    let node = api.ask(|reply| Query::Cluster { reply }).await?.node_id;
    match action {
        CaptureAction::Start { from, until } => {
            if shared.captures.start(client_id, from, until) {
                // A worker that is asked about a connection also taps it.
                api.local_connections(vec![(client_id.to_owned(), node)], None).await?;
            }
        }
        CaptureAction::Stop { until } => shared.captures.stop(client_id, until),
        CaptureAction::Read { skipped } => {
            return Ok(shared.captures.read(client_id, skipped.get(&node).copied().unwrap_or(0)));
        }
    }
    Ok(shared.captures.read(client_id, usize::MAX))
}
