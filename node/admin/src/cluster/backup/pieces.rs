//! Reads groups of this node on a thread of its own, as fast as their pieces are taken.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use holdfast_node_channel::query::backup::BackupRequest;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Pieces that wait for the client.
pub(super) const PIECES_MAX: usize = 4;
/// Time that the client may take for one piece. Logs are not cut meanwhile.
pub(super) const PIECE_TIME: Duration = Duration::from_secs(20);
/// Interval between two looks whether there is room for a piece.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// The pieces of a stream of records. An error is the last one.
pub(super) type PieceReceiver = mpsc::Receiver<io::Result<Bytes>>;

/// Begins to read. The thread ends when the receiver is dropped.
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
            let _ = pieces.blocking_send(Err(io::Error::other(error)));
        }
    };
    let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(read);
    thread.map_err(|error| Problem::unavailable(&format!("cannot start a thread: {error}")))?;
    Ok(receiver)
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
