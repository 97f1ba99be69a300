//! Tasks of an open connection: one writer per queue, one reader per stream.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::NodeId;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::close_code::CloseCode;
use super::frame::{FRAME_BYTES_MAX, Frame};
use super::handshake::{IdentifiedConnection, dial_peer};
use super::hello::Purpose;
use super::lane::{BULK, Lane, QUEUES, SPECS, UNREAD_BYTES_MAX};
use super::net::{Incoming, Reply};
use super::peer::PeerState;
use super::shared::Shared;
use super::stream::{ConnectionFailure, FrameReader};

/// Time limit for an answer. Later ones are useless to the asking node.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle time after which a bulk connection is closed.
const BULK_IDLE: Duration = Duration::from_secs(30);
/// Pause between two attempts to open a bulk connection.
const BULK_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A connection to a peer, as its tasks share it.
#[derive(Clone)]
pub(super) struct PeerConnection {
    pub shared: Arc<Shared>,
    pub peer: Arc<PeerState>,
    pub connection: quinn::Connection,
    pub generation: u64,
}

/// Runs the main connection until it ends: all lanes except bulk.
pub(super) async fn run_main(conn: PeerConnection) {
    let mut tasks = JoinSet::new();
    for queue_index in (0..QUEUES).filter(|queue_index| *queue_index != BULK) {
        tasks.spawn(write_queue(conn.clone(), queue_index));
    }
    tasks.spawn(send_bulk(conn.clone()));
    read_streams(&conn, &mut tasks, |class| class != BULK).await;
    conn.peer.connection_ended(conn.generation, &conn.shared.inbox);
    let why = conn.connection.close_reason().map(|reason| reason.to_string());
    info!(node = %conn.peer.node, why, "cluster link: connection ended");
}

/// Reads the bulk lane of the peer until its connection or the main one ends.
pub(super) async fn receive_bulk(conn: PeerConnection) {
    read_streams(&conn, &mut JoinSet::new(), |class| class == BULK).await;
}

async fn read_streams(conn: &PeerConnection, tasks: &mut JoinSet<()>, allowed: fn(usize) -> bool) {
    let mut revoked = pin!(conn.shared.trust.revoked(&conn.connection));
    loop {
        tokio::select! {
            biased;
            () = &mut revoked => return conn.close_on_violation(Err(CloseCode::KeyRemoved.into())),
            stream = conn.connection.accept_uni() => match stream {
                Ok(stream) => {
                    let conn = conn.clone();
                    tasks.spawn(async move {
                        let read = read_stream(&conn, stream, allowed).await;
                        conn.close_on_violation(read);
                    });
                }
                Err(error) => return conn.close_on_violation(Err(error.into())),
            },
            Some(_) = tasks.join_next() => {}
        }
    }
}

async fn read_stream(
    conn: &PeerConnection,
    stream: quinn::RecvStream,
    allowed: fn(usize) -> bool,
) -> Result<(), ConnectionFailure> {
    let PeerConnection { shared, peer, generation, .. } = conn;
    let mut reader = FrameReader::new(stream, FRAME_BYTES_MAX);
    let class = usize::from(reader.byte().await?);
    if class >= UNREAD_BYTES_MAX.len() || !allowed(class) {
        return Err(CloseCode::Lane.into());
    }
    while reader.wait_for_bytes().await? {
        let _arriving = (class == BULK).then(|| ArrivingBulk::new(shared, peer.node));
        let body = reader.next().await?.ok_or(CloseCode::Truncated)?;
        let bytes = body.len();
        let frame = Frame::decode(body)?;
        shared.inbox.wait_for_room(UNREAD_BYTES_MAX[class]).await;
        if peer.generation() != Some(*generation) {
            return Err(CloseCode::NotConnected.into());
        }
        peer.count_received(bytes);
        shared.inbox.push(Incoming::Frame { from: peer.node, frame }, bytes);
    }
    Ok(())
}

/// Lists a peer among the senders of bulk frames while it exists.
struct ArrivingBulk<'a> {
    shared: &'a Shared,
    node: NodeId,
}

impl<'a> ArrivingBulk<'a> {
    fn new(shared: &'a Shared, node: NodeId) -> Self {
        shared.bulk_senders().push(node);
        Self { shared, node }
    }
}

impl Drop for ArrivingBulk<'_> {
    fn drop(&mut self) {
        self.shared.bulk_senders().retain(|node| *node != self.node);
    }
}

async fn write_queue(conn: PeerConnection, queue_index: usize) {
    let queue = &conn.peer.queues[queue_index];
    let mut batch = Vec::new();
    queue.next_batch(&mut batch).await;
    let written = async {
        let mut stream = open_stream(&conn.connection, queue_index).await?;
        loop {
            flush(&conn.peer, &mut stream, &mut batch).await?;
            queue.next_batch(&mut batch).await;
        }
    };
    let failure: Result<(), ConnectionFailure> = written.await;
    conn.close_on_violation(failure);
}

async fn open_stream(
    connection: &quinn::Connection,
    queue_index: usize,
) -> Result<quinn::SendStream, ConnectionFailure> {
    let mut stream = connection.open_uni().await?;
    stream
        .set_priority(SPECS[queue_index].priority)
        .map_err(|_| ConnectionFailure::Lost("the stream is closed".to_owned()))?;
    stream.write_all(&[SPECS[queue_index].class]).await?;
    Ok(stream)
}

async fn flush(
    peer: &PeerState,
    stream: &mut quinn::SendStream,
    batch: &mut Vec<Bytes>,
) -> Result<(), ConnectionFailure> {
    let bytes = batch.iter().map(Bytes::len).sum();
    stream.write_all_chunks(batch).await?;
    peer.count_sent(bytes);
    batch.clear();
    Ok(())
}

/// Sends the bulk lane. Opens its connection when there is a frame to send.
async fn send_bulk(conn: PeerConnection) {
    let PeerConnection { shared, peer, .. } = &conn;
    let queue = &peer.queues[BULK];
    let mut batch = Vec::new();
    loop {
        queue.next_batch(&mut batch).await;
        match dial_peer(shared, peer, Purpose::Bulk).await {
            Ok(identified) => {
                let bulk = PeerConnection { connection: identified.connection.clone(), ..conn.clone() };
                peer.set_bulk(Some(identified.connection.clone()));
                let sent = tokio::select! {
                    biased;
                    () = shared.trust.revoked(&identified.connection) => Err(CloseCode::KeyRemoved.into()),
                    sent = write_bulk(peer, &identified.connection, &mut batch) => sent,
                };
                peer.set_bulk(None);
                bulk.close_on_violation(sent);
                queue.count_dropped(batch.len());
            }
            Err(failure) => {
                conn.report(&failure);
                queue.count_dropped(batch.len());
                sleep(BULK_RETRY_PAUSE).await;
            }
        }
        batch.clear();
    }
}

async fn write_bulk(
    peer: &PeerState,
    connection: &quinn::Connection,
    batch: &mut Vec<Bytes>,
) -> Result<(), ConnectionFailure> {
    let mut stream = open_stream(connection, BULK).await?;
    loop {
        flush(peer, &mut stream, batch).await?;
        if timeout(BULK_IDLE, peer.queues[BULK].next_batch(batch)).await.is_err() {
            stream.finish().map_err(|_| ConnectionFailure::Lost("the stream is closed".to_owned()))?;
            let _all_arrived = timeout(BULK_IDLE, stream.stopped()).await;
            CloseCode::Done.close(connection);
            return Ok(());
        }
    }
}

/// Reads one question, passes it to the inbox and sends the answer.
pub(super) async fn answer_question(
    shared: &Shared,
    mut identified: IdentifiedConnection,
) -> Result<(), ConnectionFailure> {
    identified.reader.set_bytes_max(FRAME_BYTES_MAX);
    let body = identified.reader.next().await?.ok_or(CloseCode::Truncated)?;
    let bytes = body.len();
    let frame = Frame::decode(body)?;
    shared.inbox.wait_for_room(UNREAD_BYTES_MAX[Lane::Rpc.queue_index()]).await;
    let (send, answer) = oneshot::channel();
    let reply = Reply::new(move |frame| {
        let _gone = send.send(frame);
    });
    let from_address = identified.connection.remote_address();
    shared.inbox.push(Incoming::Ask { from_address, frame, reply }, bytes);
    let Ok(frame) = answer.await else {
        return Err(CloseCode::Done.into());
    };
    identified.send.write_all(&frame.encode()?).await?;
    // The asking node closes the connection after it has read the answer.
    identified.connection.closed().await;
    Ok(())
}

impl PeerConnection {
    /// Logs a failure, and closes the connection if the peer violated the protocol.
    fn close_on_violation(&self, result: Result<(), ConnectionFailure>) {
        let Err(failure) = result else { return };
        self.report(&failure);
        if let ConnectionFailure::Rejected(code) = failure {
            code.close(&self.connection);
        }
    }

    fn report(&self, failure: &ConnectionFailure) {
        report(&self.shared, &self.peer.address(), failure);
    }
}

/// Warns of failures that an operator has to repair. Leaves out those of a normal shutdown or reconnect.
pub(super) fn report(shared: &Shared, address: &str, failure: &ConnectionFailure) {
    match failure {
        ConnectionFailure::Rejected(CloseCode::NotConnected | CloseCode::Done)
        | ConnectionFailure::ClosedByPeer(CloseCode::Done | CloseCode::Leaving) => {}
        ConnectionFailure::ClosedByPeer(CloseCode::Replaced | CloseCode::NotConnected) => {}
        // A part of each change of the link key. If the next handshake fails, that is reported.
        ConnectionFailure::Rejected(CloseCode::KeyRemoved)
        | ConnectionFailure::ClosedByPeer(CloseCode::KeyRemoved) => {}
        // Normal for a node that is about to get its identity.
        ConnectionFailure::Rejected(CloseCode::Blank) | ConnectionFailure::ClosedByPeer(CloseCode::Blank) => {
        }
        failure => shared.warn_once(address, &shared.trust.explain(failure)),
    }
}
