//! Keeps the main connection to a peer open. The node with the lower id dials; the other one asks it to dial back.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::info;

use super::close_code::CloseCode;
use super::connection::{self, ANSWER_TIMEOUT, PeerConnection};
use super::frame::Frame;
use super::handshake::{IdentifiedConnection, dial_peer};
use super::hello::Purpose;
use super::net::Incoming;
use super::peer::PeerState;
use super::shared::Shared;
use super::stream::{ConnectionFailure, FrameReader};
use super::survey::dial_for_question;

/// Shortest and longest pause between two attempts. The longest is a few election timeouts, because an election
/// may depend on the connection.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Keeps `peer` connected until the task is aborted.
pub(super) async fn keep_connected(shared: Arc<Shared>, peer: Arc<PeerState>, mut seed: u64) {
    let mut pause = RETRY_PAUSES.0;
    loop {
        if peer.generation().is_some() {
            pause = RETRY_PAUSES.0;
            peer.wake_dialer.notified().await;
            continue;
        }
        let Some((_, own_id)) = shared.local_node().identity else {
            peer.wake_dialer.notified().await;
            continue;
        };
        let address = peer.address();
        let attempt = if own_id < peer.node {
            connect(&shared, &peer).await
        } else {
            request_dial_back(&shared, &peer).await
        };
        let refusal =
            attempt.as_ref().err().filter(|failure| matches!(failure, ConnectionFailure::Untrusted(_)));
        peer.set_refusal(refusal.map(|failure| shared.trust.explain(failure)));
        if let Err(failure) = attempt {
            dial_failed(&shared, &address, &failure);
        }
        if peer.generation().is_none() {
            let _hurried = timeout(jitter(pause, &mut seed), peer.wake_dialer.notified()).await;
            pause = (pause * 2).min(RETRY_PAUSES.1);
        }
    }
}

/// Records and logs that dialing `address` has failed.
fn dial_failed(shared: &Shared, address: &str, failure: &ConnectionFailure) {
    if let ConnectionFailure::Rejected(code) | ConnectionFailure::ClosedByPeer(code) = failure {
        shared.refused(address, *code);
    }
    connection::report(shared, address, failure);
}

async fn connect(shared: &Arc<Shared>, peer: &Arc<PeerState>) -> Result<(), ConnectionFailure> {
    let identified = dial_peer(shared, peer, Purpose::Main).await?;
    start(shared, peer, &identified)
}

/// Asks the node with the lower id to dial, and sends it the current start number.
async fn request_dial_back(shared: &Arc<Shared>, peer: &PeerState) -> Result<(), ConnectionFailure> {
    let identified = dial_peer(shared, peer, Purpose::DialBack).await?;
    peer.will_dial_back();
    CloseCode::Done.close(&identified.connection);
    Ok(())
}

/// Makes this the main connection and starts its tasks.
pub(super) fn start(
    shared: &Arc<Shared>,
    peer: &Arc<PeerState>,
    identified: &IdentifiedConnection,
) -> Result<(), ConnectionFailure> {
    let connection = identified.connection.clone();
    let generation =
        peer.set_connected(&connection, &identified.hello, &shared.inbox).inspect_err(|code| {
            code.close(&connection);
        })?;
    // The oldest version may have risen since the hello was checked.
    peer.close_below_protocol(shared.local_node().protocol_min, &shared.inbox);
    shared.clear_warnings(&peer.address());
    info!(node = %peer.node, address = %connection.remote_address(), "cluster link: connected");
    let conn = PeerConnection { shared: shared.clone(), peer: peer.clone(), connection, generation };
    tokio::spawn(connection::run_main(conn));
    Ok(())
}

/// Asks the node at `address`. The answer or the failure goes to the inbox.
pub(super) async fn ask(shared: Arc<Shared>, address: String, question: Frame, token: u64) {
    let silent = |_| Err(ConnectionFailure::Lost("no answer".to_owned()));
    let (asked, shared_name) = match dial_for_question(&shared, &address).await {
        Ok((identified, shared_name)) => {
            let answered = timeout(ANSWER_TIMEOUT, send_question(identified, question)).await;
            (answered.unwrap_or_else(silent), shared_name)
        }
        Err(failure) => (Err(failure), None),
    };
    match &asked {
        Ok(_) => shared.clear_warnings(&address),
        Err(failure) => dial_failed(&shared, &address, failure),
    }
    let answer = asked.map_err(|failure| shared.trust.explain(&failure));
    shared.open_questions().remove(&token);
    shared.inbox.push(Incoming::Answer { token, answer, shared_name }, 64);
}

async fn send_question(
    identified: IdentifiedConnection,
    question: Frame,
) -> Result<Frame, ConnectionFailure> {
    let IdentifiedConnection { connection, mut send, mut reader, .. } = identified;
    send.write_all(&question.encode()?).await?;
    let answered = read_answer(&mut reader).await;
    match &answered {
        Err(ConnectionFailure::Rejected(code)) => code.close(&connection),
        _ => CloseCode::Done.close(&connection),
    }
    answered
}

async fn read_answer(reader: &mut FrameReader) -> Result<Frame, ConnectionFailure> {
    reader.set_bytes_max(super::frame::FRAME_BYTES_MAX);
    let body = reader.next().await?.ok_or(CloseCode::Truncated)?;
    Ok(Frame::decode(body)?)
}

/// Random duration between half of `pause` and `pause`, so that two nodes do not keep retrying at the same
/// moments.
fn jitter(pause: Duration, seed: &mut u64) -> Duration {
    *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *seed;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^= mixed >> 31;
    let half = pause / 2;
    half + half.mul_f64((mixed >> 11) as f64 / (1_u64 << 53) as f64)
}
