//! Relays the groups of another node, so that one address is enough for a backup.
//!
//! The relay asks for one piece at a time, so the slowest reader sets the pace. A question can be repeated: the source keeps its last piece.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::BackupRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::pieces::{self, PIECES_MAX, PieceReceiver};
use crate::context::nodes::{NodeQuestion, PieceQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time for which the source waits for a piece. It is shorter than the time for which a node waits for an answer.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Time without an answer after which the relay gives up.
const SILENCE_MAX: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Time without a question after which the source gives up.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Interval between two signs of life of a relay whose client reads nothing.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// The number of a piece that never comes. A question for it is only a sign of life.
const NO_PIECE: u64 = u64::MAX;

/// The first byte of an answer. A piece, or the text of a failure, follows it.
const PIECE: u8 = b'p';
const FAILURE: u8 = b'f';
const END: u8 = b'e';
const NOT_YET: u8 = b'w';

/// The number of a piece, and the channel for its answer.
type PieceRequest = (u64, oneshot::Sender<Bytes>);

/// The streams that this node reads for other nodes.
#[derive(Default)]
pub(crate) struct Sources(Mutex<BTreeMap<u64, mpsc::Sender<PieceRequest>>>);

impl Sources {
    /// Answers a question of a relay. The first one begins the stream.
    pub(crate) async fn answer(self: &Arc<Self>, api: &ApiState, question: PieceQuestion) -> Bytes {
        let PieceQuestion { stream, piece, part, ids } = question;
        if piece == 0 && !self.streams().contains_key(&stream) {
            let receiver = match pieces::read(api, BackupRequest { part, ids }) {
                Ok(receiver) => receiver,
                Err(problem) => return encode(FAILURE, problem.detail().as_bytes()),
            };
            let (sender, requests) = mpsc::channel(1);
            self.streams().insert(stream, sender);
            let sources = Arc::clone(self);
            tokio::spawn(async move {
                serve(receiver, requests).await;
                sources.streams().remove(&stream);
            });
        }
        let Some(requests) = self.streams().get(&stream).cloned() else {
            return encode(FAILURE, b"it has started anew, or the backup is read too slowly");
        };
        let (reply, answer) = oneshot::channel();
        // If the stream is busy with a repeat, the reply is dropped.
        let _ = requests.try_send((piece, reply));
        answer.await.unwrap_or_else(|_| encode(NOT_YET, b""))
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<u64, mpsc::Sender<PieceRequest>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Answers the requests for one stream, until the relay has been silent for too long.
async fn serve(mut pieces: PieceReceiver, mut requests: mpsc::Receiver<PieceRequest>) {
    let mut next = 0;
    let mut last = Bytes::new();
    while let Ok(Some((number, reply))) = timeout(IDLE_MAX, requests.recv()).await {
        if number == next
            && let Ok(piece) = timeout(WAIT_MAX, pieces.recv()).await
        {
            next += 1;
            last = match piece {
                Some(Ok(piece)) => encode(PIECE, &piece),
                Some(Err(error)) => encode(FAILURE, error.to_string().as_bytes()),
                None => encode(END, b""),
            };
        }
        if number.checked_add(1) == Some(next) {
            // The relay may have given up.
            let _ = reply.send(last.clone());
        }
    }
}

fn encode(kind: u8, content: &[u8]) -> Bytes {
    [&[kind], content].concat().into()
}

/// Begins to fetch groups from another node. That ends when the receiver is dropped.
pub(super) async fn fetch(
    api: &Arc<ApiState>,
    node: u64,
    request: BackupRequest,
) -> Result<PieceReceiver, Problem> {
    if api.ask(|reply| Query::Cluster { reply }).await?.nodes.iter().all(|member| member.id != node) {
        return Err(Problem::bad_request(format!("there is no node {node}")));
    }
    let stream =
        getrandom::u64().map_err(|_| Problem::unavailable("the system's random number generator failed"))?;
    let mut question = PieceQuestion { stream, piece: 0, part: request.part, ids: request.ids };
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    let api = Arc::clone(api);
    tokio::spawn(async move {
        let mut answered_at = Instant::now();
        let cause = loop {
            let answer = ask(&api, node, &question).await.unwrap_or_default();
            match answer.first().copied() {
                _ if sender.is_closed() => return,
                Some(END) => return,
                Some(PIECE) => {
                    question.piece += 1;
                    let Some(room) = wait_for_room(&api, node, &question, &sender).await else { return };
                    room.send(Ok(answer.slice(1..)));
                    answered_at = Instant::now();
                }
                Some(NOT_YET) => answered_at = Instant::now(),
                Some(_) => break String::from_utf8_lossy(&answer[1..]).into_owned(),
                None if answered_at.elapsed() > SILENCE_MAX => break "it does not respond".to_owned(),
                None => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        };
        tracing::warn!(node, "the relay of a backup has failed: {cause}");
        let name = api.name_of(node);
        let _ = sender.send(Err(io::Error::other(format!("cannot read from node {name}: {cause}")))).await;
    });
    Ok(receiver)
}

/// Waits until the client takes a piece, and keeps the stream of the source alive meanwhile. `None`: the client has gone.
async fn wait_for_room<'a>(
    api: &ApiState,
    node: u64,
    question: &PieceQuestion,
    client: &'a mpsc::Sender<io::Result<Bytes>>,
) -> Option<mpsc::Permit<'a, io::Result<Bytes>>> {
    loop {
        if let Ok(room) = timeout(KEEP_ALIVE_INTERVAL, client.reserve()).await {
            return room.ok();
        }
        // The next real question shows whether the source is still there.
        ask(api, node, &PieceQuestion { piece: NO_PIECE, ..question.clone() }).await;
    }
}

async fn ask(api: &ApiState, node: u64, question: &PieceQuestion) -> Option<Bytes> {
    let found = api.ask_for_bytes(Some(node), NodeQuestion::BackupPiece(question.clone())).await;
    Some(found.ok()?.answers.pop()?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_repeated_question_gets_the_same_piece_and_an_older_one_gets_none() {
        let (pieces, receiver) = mpsc::channel(2);
        for piece in ["a", "b"] {
            pieces.try_send(Ok(Bytes::from(piece))).unwrap();
        }
        drop(pieces);
        let (sender, requests) = mpsc::channel(1);
        tokio::spawn(serve(receiver, requests));
        let mut answers = Vec::new();
        for number in [0, 0, 1, 0, 3, NO_PIECE, 1, 2, 2] {
            let (reply, answer) = oneshot::channel();
            sender.send((number, reply)).await.unwrap();
            answers.push(answer.await.unwrap_or_default());
        }
        assert_eq!(answers, ["pa", "pa", "pb", "", "", "", "pb", "e", "e"]);
    }
}
