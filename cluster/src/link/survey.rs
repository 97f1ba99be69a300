//! Finds out who answers at each address of a name. A name may stand for several nodes, as that of a headless service does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::addresses::{SharedName, is_interface};
use super::close_code::CloseCode;
use super::connection;
use super::handshake::{IdentifiedConnection, dial_at, most_telling, resolve};
use super::hello::{LocalNode, Purpose};
use super::shared::Shared;
use super::stream::ConnectionFailure;

/// Wait for the other IP family once a node has answered. Most nodes with both kinds of address listen on only one.
const OTHER_FAMILY_WAIT: Duration = Duration::from_millis(250);
/// Pause between two searches for other clusters.
const WATCH_PAUSE: Duration = Duration::from_secs(10);

/// For each seed, those of its addresses at which a node of another cluster answers.
pub type OtherClusters = BTreeMap<String, Vec<SocketAddr>>;

type Attempts = JoinSet<(SocketAddr, Result<IdentifiedConnection, ConnectionFailure>)>;

/// A node that has answered at an address.
struct Responder {
    address: SocketAddr,
    identified: IdentifiedConnection,
}

/// Connects to the node that should get a question for `name`: another one that belongs to a cluster, else this one, else any.
/// Also returns who has the name, if it is shared.
pub(super) async fn dial_for_question(
    shared: &Arc<Shared>,
    name: &str,
) -> Result<(IdentifiedConnection, Option<SharedName>), ConnectionFailure> {
    let targets = resolve(shared, name).await?;
    let (mut responders, failures) = survey(shared, &targets).await;
    if responders.is_empty() {
        return Err(most_telling(failures));
    }
    // The question succeeds, so nothing else would tell that a node refuses this one.
    for (address, failure) in failures.iter().filter(|(_, failure)| !failure.is_lost()) {
        connection::report(shared, &address.to_string(), failure);
    }
    let local_node = shared.local_node();
    if let Some(member) = responders.pop_if(|last| last.is_other_member(&local_node)) {
        return Ok((member.identified, None));
    }
    let found = shared_name(&targets, &responders, &local_node);
    let own = responders.iter().position(|responder| responder.identified.hello.is_from(&local_node));
    Ok((responders.swap_remove(own.unwrap_or(0)).identified, found))
}

/// Dials all `targets`, until another node answers that belongs to a cluster.
async fn survey(
    shared: &Arc<Shared>,
    targets: &[SocketAddr],
) -> (Vec<Responder>, Vec<(SocketAddr, ConnectionFailure)>) {
    let mut attempts = dial_each(shared, targets);
    let mut pending = targets.to_vec();
    let mut responders: Vec<Responder> = Vec::new();
    let mut failures = Vec::new();
    while !responders.last().is_some_and(|last| last.is_other_member(&shared.local_node())) {
        let is_family_done = responders
            .first()
            .is_some_and(|first| pending.iter().all(|target| target.is_ipv4() != first.address.is_ipv4()));
        let next = if is_family_done {
            timeout(OTHER_FAMILY_WAIT, attempts.join_next()).await.unwrap_or(None)
        } else {
            attempts.join_next().await
        };
        let Some(Ok((address, attempt))) = next else { break };
        pending.retain(|target| *target != address);
        match attempt {
            Ok(identified) => responders.push(Responder { address, identified }),
            Err(failure) => failures.push((address, failure)),
        }
    }
    // The other end would warn of a handshake that is broken off.
    attempts.detach_all();
    (responders, failures)
}

fn dial_each(shared: &Arc<Shared>, targets: &[SocketAddr]) -> Attempts {
    let attempt = |&target: &SocketAddr| {
        let shared = shared.clone();
        async move { (target, dial_at(&shared, target, Purpose::Ask).await) }
    };
    targets.iter().map(attempt).collect()
}

/// What the answers at its `targets` tell about a name. `None` if it stands for one node.
fn shared_name(
    targets: &[SocketAddr],
    responders: &[Responder],
    local_node: &LocalNode,
) -> Option<SharedName> {
    let mut nodes = BTreeSet::new();
    let mut addresses = Vec::new();
    for Responder { address, identified } in responders {
        if nodes.insert((&identified.hello.node_uuid, identified.hello.start_number)) {
            addresses.push(*address);
        }
    }
    let own = responders.iter().find(|responder| responder.identified.hello.is_from(local_node));
    // A machine's own name may have a loopback address beside that of its NAT.
    if let Some(own) = own.filter(|own| !own.address.ip().is_loopback()) {
        let has_answered =
            |target: SocketAddr| responders.iter().any(|responder| responder.address == target);
        let is_silent_machine = |target: &SocketAddr| {
            target.is_ipv4() == own.address.is_ipv4() && !has_answered(*target) && !is_interface(*target)
        };
        addresses.extend(targets.iter().copied().filter(is_silent_machine));
    }
    addresses.sort();
    let has_several_nodes = nodes.len() > 1;
    (addresses.len() > 1).then_some(SharedName {
        addresses,
        has_several_nodes,
        has_local_node: own.is_some(),
    })
}

impl Responder {
    fn is_other_member(&self, local_node: &LocalNode) -> bool {
        let hello = &self.identified.hello;
        hello.node().is_some() && !hello.is_from(local_node)
    }
}

/// Keeps `found` up to date until the link ends. Only a seed with several addresses can have led to several clusters.
pub(super) async fn watch_seeds(
    shared: Arc<Shared>,
    seeds: Vec<String>,
    found: watch::Sender<OtherClusters>,
) {
    loop {
        let mut other_clusters = OtherClusters::new();
        for seed in &seeds {
            let mut targets = resolve(&shared, seed).await.unwrap_or_default();
            if targets.len() < 2 {
                continue;
            }
            targets.retain(|target| !shared.is_connected_at(*target));
            let addresses = find_other_clusters(&shared, &targets).await;
            if !addresses.is_empty() {
                other_clusters.insert(seed.clone(), addresses);
            }
        }
        found.send_replace(other_clusters);
        sleep(WATCH_PAUSE).await;
    }
}

/// Those of `targets` at which a node trusts this one, but belongs to another cluster.
async fn find_other_clusters(shared: &Arc<Shared>, targets: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut attempts = dial_each(shared, targets);
    let mut addresses = Vec::new();
    while let Some(Ok((address, attempt))) = attempts.join_next().await {
        match attempt {
            Ok(identified) => CloseCode::Done.close(&identified.connection),
            Err(ConnectionFailure::ClosedByPeer(CloseCode::OtherCluster)) => addresses.push(address),
            Err(_) => {}
        }
    }
    addresses.sort();
    addresses
}
