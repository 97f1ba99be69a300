//! Reads groups of this node on a thread of its own, as fast as their pieces are taken.

use std::io;
use std::sync::Arc;

use axum::body::Bytes;
use holdfast_node_channel::query::backup::BackupRequest;
use tokio::sync::mpsc;

use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::simulation;

/// Pieces that wait for the client.
pub(super) const PIECES_MAX: usize = 4;

/// The pieces of a stream of records. An error is the last one.
pub(super) type PieceReceiver = mpsc::Receiver<io::Result<Bytes>>;

/// Begins to read. The thread ends when the receiver is dropped. Logs are not cut until then.
pub(super) fn read(api: &ApiState, request: BackupRequest) -> Result<PieceReceiver, Problem> {
    if api.backup.get().is_none() {
        return Err(Problem::unavailable("this node is not serving; try another node"));
    }
    let (pieces, receiver) = mpsc::channel(PIECES_MAX);
    let source = Arc::clone(&api.backup);
    let read = move || {
        let read = source.get().expect("it is never taken away");
        if let Err(error) = read(&request, &mut |piece| send(&pieces, piece)) {
            tracing::warn!("a backup has failed: {error}");
            // The client may have gone.
            put(&pieces, Err(io::Error::other(error)));
        }
    };
    if simulation::is_running() {
        read();
        return Ok(receiver);
    }
    let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(read);
    thread.map_err(|error| Problem::unavailable(&format!("cannot start a thread: {error}")))?;
    Ok(receiver)
}

/// Sends a piece when there is room. Returns false if the receiver is dropped, as it is when its client has been silent for too long.
fn send(pieces: &mpsc::Sender<io::Result<Bytes>>, piece: Vec<u8>) -> bool {
    let is_sent = put(pieces, Ok(Bytes::from(piece)));
    if !is_sent {
        tracing::warn!("a backup has ended early: its client has gone, or is silent");
    }
    is_sent
}

/// A simulation reads in place, so it cannot wait for room. Its source sends one piece.
fn put(pieces: &mpsc::Sender<io::Result<Bytes>>, piece: io::Result<Bytes>) -> bool {
    if simulation::is_running() {
        pieces.try_send(piece).is_ok()
    } else {
        pieces.blocking_send(piece).is_ok()
    }
}
