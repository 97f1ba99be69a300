//! Finds nodes at new addresses. A hello says who answers at a seed, and where that node reaches the missing peers.
//!
//! An address is only a hint: each connection to it is authenticated like any other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::NodeId;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;

use super::addresses::{is_interface, only_source, source_address};
use super::close_code::CloseCode;
use super::handshake::{IdentifiedConnection, dial, dial_at, resolve};
use super::hello::Purpose;
use super::shared::Shared;

/// Shortest and longest pause between two searches. A dead node may stay a member for months.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));
/// Interval between two checks whether this machine still has the address of the node.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Searches while a peer is not connected, until the link ends.
pub(super) async fn search_peers(shared: Arc<Shared>, seeds: Vec<String>) {
    let mut pause = PAUSES.0;
    for round in 0..usize::MAX {
        sleep(pause).await;
        pause = (pause * 2).min(PAUSES.1);
        if shared.missing_peers().is_empty() {
            continue;
        }
        let connected: Vec<String> = shared.connected_peers().into_iter().map(|peer| peer.address).collect();
        let own = shared.local_node().address;
        let unknown = seeds.iter().filter(|seed| **seed != own && !connected.contains(seed));
        // Connected peers take turns at being asked for those that are no seeds.
        let informant = connected.get(round % connected.len().max(1));
        let greetings = unknown.chain(informant).map(|address| greet(shared.clone(), address.clone()));
        greetings.collect::<JoinSet<()>>().join_all().await;
    }
}

/// Exchanges a hello with whoever has `address`. If it is a name, that may be several nodes.
async fn greet(shared: Arc<Shared>, address: String) {
    // The tasks that dial the peers report failures.
    let targets = resolve(&shared, &address).await.unwrap_or_default();
    let greetings = targets.into_iter().map(|target| greet_at(shared.clone(), address.clone(), target));
    greetings.collect::<JoinSet<()>>().join_all().await;
}

/// Exchanges a hello with the node at `target`, to which `address` resolves. That node learns the address of this one.
async fn greet_at(shared: Arc<Shared>, address: String, target: SocketAddr) {
    let Ok(IdentifiedConnection { connection, hello, .. }) =
        dial_at(&shared, target, Purpose::DialBack).await
    else {
        return;
    };
    CloseCode::Done.close(&connection);
    let hints = hello.found.into_iter().map(|hint| (hint.node, hint.address));
    for (node, address) in hints.chain([(hello.node_id, address)]) {
        if let Some(peer) = shared.peer(NodeId::new(node)) {
            peer.learn_address(address);
        }
    }
}

/// Gives this node a new address whenever its machine loses the present one: that from which it reaches its peers.
///
/// Only an IP address of an interface is followed. A name follows by itself, and that of a NAT cannot be seen from here.
pub(super) async fn follow_own_address(shared: Arc<Shared>) {
    let Some(mut own) = shared.local_node().address.parse().ok().filter(|own| is_interface(*own)) else {
        return;
    };
    loop {
        sleep(ADDRESS_CHECK_INTERVAL).await;
        if is_interface(own) {
            continue;
        }
        let peers: Vec<_> = shared.peers().values().filter_map(|peer| peer.state.last_seen()).collect();
        let source = only_source(peers.into_iter().filter_map(source_address).collect());
        if let Some(source) = source.filter(|source| !source.is_loopback() && *source != own.ip()) {
            let former = own;
            own = SocketAddr::new(source, former.port());
            info!(%former, address = %own, "cluster link: this node has a new address");
            shared.set_address(own.to_string());
            *shared.moved_to() = Some(own.to_string());
        }
    }
}

/// The first of `addresses` at which this process itself answers.
pub(super) async fn find_self(shared: Arc<Shared>, addresses: Vec<String>) -> Option<String> {
    let mut attempts = JoinSet::new();
    for address in addresses {
        let shared = shared.clone();
        attempts.spawn(async move {
            let identified = dial(&shared, &address, Purpose::Ask).await.ok()?;
            CloseCode::Done.close(&identified.connection);
            identified.hello.is_from(&shared.local_node()).then_some(address)
        });
    }
    while let Some(attempt) = attempts.join_next().await {
        if let Ok(Some(address)) = attempt {
            return Some(address);
        }
    }
    None
}
