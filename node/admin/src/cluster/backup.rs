//! `/api/v1/backup`: a copy of the groups, as a stream that `holdfast backup` writes to a directory.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::backup::{BackupPart, BackupRequest};
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked};
use crate::http::problem::Problem;

/// Pieces that wait for the client.
const PIECES_MAX: usize = 4;
/// Time that the client may take for one piece. Logs are not cut meanwhile.
const PIECE_TIME: Duration = Duration::from_secs(20);
/// Interval between two looks whether there is room for a piece.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// Adds the route. A backup has all secrets of the cluster.
pub(crate) fn add(routes: Routes) -> Routes {
    routes.add(Method::GET, "/api/v1/backup/{part}", ADMIN, backup)
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupsQuery {
    /// Numbers, separated by commas.
    ids: Option<String>,
}

async fn backup(
    State(setup): Shared,
    part: Result<Path<BackupPart>, PathRejection>,
    url: Url<GroupsQuery>,
) -> Result<Response, Problem> {
    let Path(part) = part.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    let ids = checked(url)?.ids.map(|ids| ids.split(',').map(str::parse).collect()).transpose();
    let ids = ids.map_err(|_| Problem::bad_request("ids must be numbers, separated by commas".to_owned()))?;
    if setup.backup.get().is_none() {
        return Err(Problem::unavailable("this node does not serve; ask another one"));
    }
    let (pieces, mut rest) = mpsc::channel(PIECES_MAX);
    let source = Arc::clone(&setup.backup);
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
        Some(Ok(first)) => Ok(Body::new(Pieces { first: Some(first), rest }).into_response()),
        Some(Err(error)) => Err(Problem::unavailable(&error.to_string())),
        None => Err(Problem::unavailable("the node is stopping")),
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
