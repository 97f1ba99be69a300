//! `/api/v1/backup`: a copy of the groups, as a stream that `holdfast backup` writes to a directory.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::{BackupPart, BackupRequest};
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_state::session::record::Position;
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Pieces that wait for the client.
const PIECES_MAX: usize = 4;
/// Time that the client may take for one piece. Logs are not cut meanwhile.
const PIECE_TIME: Duration = Duration::from_secs(20);
/// Interval between two looks whether there is room for a piece.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        backup,
        Operation::new(Method::GET, "/api/v1/backup/{part}", ADMIN)
            .named(
                "backup",
                "Copies groups of this node, as they are at one moment. `holdfast backup` asks for the \
                 sessions, the partitions and the meta group in this order, and writes them to a directory.",
            )
            .answers_with("application/octet-stream", "A stream of records.")
            .fails(400, "There is no such part or group.")
            .fails(503, "The node is not serving, or lacks some of the data."),
    );
    routes.add(
        hold_logs,
        Operation::new(Method::PUT, "/api/v1/backup/hold", ADMIN)
            .named(
                "holdLogs",
                "Pauses retention in all partitions for at least five seconds, except for its hard limit. \
                 `holdfast backup` repeats this while it copies.",
            )
            .fails(503, "A partition has no leader."),
    );
}

/// The logs that are kept for a backup.
#[derive(serde::Serialize, ToSchema)]
struct HeldLogs {
    /// The first offset that each partition keeps.
    first_offsets: Vec<u64>,
}

async fn hold_logs(State(api): Shared) -> Result<Json<HeldLogs>, Problem> {
    let cluster = api.ask(|reply| Query::Cluster { reply }).await?;
    let hold =
        cluster.partitions.iter().map(|partition| Position { partition: partition.id, next: 0 }).collect();
    let bounds = api.ask(|reply| Query::Status(StatusQuery::LogBounds { hold, reply })).await;
    let bounds = bounds.map_err(|_| {
        Problem::unavailable("a partition has no leader; try again when the cluster is healthy")
    })?;
    Ok(Json(HeldLogs { first_offsets: bounds.iter().map(|offsets| offsets.start).collect() }))
}

#[derive(serde::Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct GroupsQuery {
    /// Numbers, separated by commas.
    ids: Option<String>,
}

async fn backup(
    State(api): Shared,
    part: Result<Path<BackupPart>, PathRejection>,
    url: Url<GroupsQuery>,
) -> Result<Response, Problem> {
    let Path(part) = part.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    let ids = checked(url)?.ids.map(|ids| ids.split(',').map(str::parse).collect()).transpose();
    let ids: Option<Vec<u32>> =
        ids.map_err(|_| Problem::bad_request("ids must be numbers, separated by commas".to_owned()))?;
    if api.backup.get().is_none() {
        return Err(Problem::unavailable("this node is not serving; try another node"));
    }
    if let Some(ids) = &ids {
        check_ids(&api, part, ids).await?;
    }
    let (pieces, mut rest) = mpsc::channel(PIECES_MAX);
    let source = Arc::clone(&api.backup);
    let read = move || {
        let read = source.get().expect("it is never taken away");
        if let Err(error) = read(&BackupRequest { part, ids }, &mut |piece| send(&pieces, piece)) {
            tracing::warn!("a backup has failed: {error}");
            // The client may have gone.
            let _ = pieces.blocking_send(Err(io::Error::other(error)));
        }
    };
    let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(read);
    thread.map_err(|error| Problem::unavailable(&format!("cannot start a thread: {error}")))?;
    match rest.recv().await {
        Some(Ok(first)) => {
            let body = Body::new(Pieces { first: Some(first), rest });
            Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
        }
        Some(Err(error)) => Err(Problem::unavailable(&error.to_string())),
        None => Err(Problem::unavailable("the node is stopping")),
    }
}

/// Refuses a number that no group of the part has, with status 400: no other node has it either.
async fn check_ids(api: &ApiState, part: BackupPart, ids: &[u32]) -> Result<(), Problem> {
    let cluster = api.ask(|reply| Query::Cluster { reply }).await?;
    let count = match part {
        BackupPart::Sessions => cluster.session_groups.len(),
        BackupPart::Partitions => cluster.partitions.len(),
        BackupPart::Meta => 1,
    };
    match ids.iter().find(|id| **id as usize >= count) {
        Some(id) => Err(Problem::bad_request(format!(
            "there is no group {id} in this part, whose numbers are below {count}"
        ))),
        None => Ok(()),
    }
}

/// Sends a piece. Returns false if the client has gone, or is too slow.
fn send(pieces: &mpsc::Sender<io::Result<Bytes>>, piece: Vec<u8>) -> bool {
    let (began, mut piece) = (Instant::now(), Ok(Bytes::from(piece)));
    while began.elapsed() < PIECE_TIME {
        match pieces.try_send(piece) {
            Ok(()) => return true,
            Err(TrySendError::Closed(_)) => return false,
            Err(TrySendError::Full(waits)) => piece = waits,
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    tracing::warn!("a backup has ended: its client is too slow");
    false
}

/// Body of the response.
struct Pieces {
    first: Option<Bytes>,
    rest: mpsc::Receiver<io::Result<Bytes>>,
}

impl hyper::body::Body for Pieces {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        self.rest.poll_recv(context).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    }
}
