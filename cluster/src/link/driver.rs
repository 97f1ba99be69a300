//! Main task of a link: accepts connections until it is stopped.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::close_code::CloseCode;
use super::connection::{self, ANSWER_TIMEOUT, PeerConnection};
use super::dialer;
use super::handshake::{self, IdentifiedConnection};
use super::hello::Purpose;
use super::peer::PeerState;
use super::queue::Queue;
use super::shared::{HANDSHAKES_MAX, Shared};
use super::stream::ConnectionFailure;

/// Time limit for telling the peers that the node stops.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs until `stop` is notified.
pub(super) async fn run(shared: Arc<Shared>, stop: Arc<Notify>) {
    let announcer = Arc::clone(&shared);
    tokio::spawn(async move { announcer.inbox.announce().await });
    tokio::spawn(flush_queues(Arc::clone(&shared)));
    loop {
        tokio::select! {
            incoming = shared.endpoint.accept() => match incoming {
                Some(incoming) => accept(&shared, incoming),
                None => break,
            },
            () = stop.notified() => break,
        }
    }
    #[cfg(test)]
    if shared.killed.load(std::sync::atomic::Ordering::Relaxed) {
        return;
    }
    shared.endpoint.close(quinn::VarInt::from_u32(CloseCode::Leaving as u32), b"the node stops");
    let _heard = timeout(CLOSE_TIMEOUT, shared.endpoint.wait_idle()).await;
}

/// Wakes all writers with queued frames together, so that these share packets.
async fn flush_queues(shared: Arc<Shared>) {
    loop {
        shared.flush.notified().await;
        shared.peers().values().flat_map(|peer| &peer.state.queues).for_each(Queue::notify);
    }
}

fn accept(shared: &Arc<Shared>, incoming: quinn::Incoming) {
    let Ok(permit) = shared.handshakes.clone().try_acquire_owned() else {
        return incoming.refuse();
    };
    if !incoming.remote_address_validated() && shared.handshakes.available_permits() < HANDSHAKES_MAX / 2 {
        // A sender with a real address repeats the attempt with a token. A forged address has no effect.
        let _sent = incoming.retry();
        return;
    }
    let shared = shared.clone();
    tokio::spawn(async move {
        let _permit = permit;
        let mut address = incoming.remote_address();
        let served = async {
            let identified = handshake::accept(&shared, incoming).await?;
            address = identified.connection.remote_address();
            let connection = identified.connection.clone();
            let served = serve(&shared, identified).await;
            if let Err(ConnectionFailure::Rejected(code)) = &served {
                code.close(&connection);
            }
            served
        };
        if let Err(failure) = served.await {
            if matches!(failure, ConnectionFailure::Lost(_) | ConnectionFailure::Untrusted(_)) {
                // An unknown sender uses another port each time. Without the port, the warning appears once.
                address.set_port(0);
            }
            connection::report(&shared, &address.to_string(), &failure);
        }
    });
}

async fn serve(shared: &Arc<Shared>, mut identified: IdentifiedConnection) -> Result<(), ConnectionFailure> {
    let purpose = Purpose::try_from(identified.hello.purpose).map_err(|_| CloseCode::Kind)?;
    if purpose == Purpose::Ask {
        identified.reply_hello(shared).await?;
        // A node that asks but never reads the answer must not occupy a permit.
        return timeout(ANSWER_TIMEOUT, connection::answer_question(shared, identified))
            .await
            .unwrap_or(Err(CloseCode::Timeout.into()));
    }
    let (peer, has_higher_id) = find_peer(shared, &identified)?;
    let source = identified.connection.remote_address();
    let address = identified.hello.dial_address(source);
    match purpose {
        Purpose::Main if has_higher_id => return Err(CloseCode::Direction.into()),
        Purpose::Main => {
            peer.check_duplicate(&identified.hello, source).await?;
            dialer::start(shared, &peer, &identified)?;
            peer.addresses().learn(address);
            identified.reply_hello(shared).await?;
        }
        Purpose::Bulk => {
            let generation =
                peer.generation_of(identified.hello.start_number).ok_or(CloseCode::NotConnected)?;
            identified.reply_hello(shared).await?;
            let connection = identified.connection;
            tokio::spawn(connection::receive_bulk(PeerConnection {
                shared: shared.clone(),
                peer,
                connection,
                generation,
            }));
        }
        Purpose::DialBack | Purpose::Ask => {
            peer.check_duplicate(&identified.hello, source).await?;
            peer.end_earlier_start(&identified.hello, &shared.inbox)?;
            peer.seen_at(source);
            peer.learn_address(address);
            identified.reply_hello(shared).await?;
            let _closed = timeout(ANSWER_TIMEOUT, identified.connection.closed()).await;
        }
    }
    Ok(())
}

/// Peer that sent the hello, and whether its id is higher than that of this node.
fn find_peer(
    shared: &Shared,
    identified: &IdentifiedConnection,
) -> Result<(Arc<PeerState>, bool), CloseCode> {
    let (_, own_id) = shared.local_node().identity.ok_or(CloseCode::Blank)?;
    let node = identified.hello.node().ok_or(CloseCode::Blank)?;
    if identified.hello.is_from(&shared.local_node()) {
        // A seed is another name of this node.
        return Err(CloseCode::Done);
    }
    if node == own_id {
        return Err(CloseCode::SameId);
    }
    let peer = shared.peer(node).ok_or(CloseCode::UnknownNode)?;
    Ok((peer, node > own_id))
}
