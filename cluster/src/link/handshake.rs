//! Opens connections and exchanges the hello, on both sides.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::NodeId;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::addresses::{canonical, is_own_host_name, with_last_seen};
use super::close_code::CloseCode;
use super::congestion::LinkControllers;
use super::frame;
use super::hello::{AddressHint, HELLO_BYTES_MAX, HINTS_MAX, Hello, Purpose};
use super::peer::PeerState;
use super::shared::Shared;
use super::stream::{ConnectionFailure, FrameReader};
use super::tls::Certificates;
use crate::names::SLOW_AFTER;

/// Time limit for the TLS handshake, and for the hello after it. Both take a few round trips, so after this time
/// it is better to dial again.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Wait for the look-up of a peer's name before its last address is dialed. The look-up goes on, for the next attempt.
const LOOKUP_WAIT: Duration = SLOW_AFTER.saturating_mul(2);
/// Time after which the next address of a node is dialed too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// Time without packets after which a connection is lost. It exceeds three elections, so that a stall does not
/// cost a new handshake.
#[cfg(not(test))]
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Tests must not depend on this timeout.
#[cfg(test)]
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Assumed round trip before the first measurement, as in a LAN. The default of 333 ms would turn a lost first
/// packet into a delay of a second.
const INITIAL_RTT: Duration = Duration::from_millis(10);
/// Longest wait of an ACK. It is also the pause of a sender whose congestion window has shrunk to a few packets.
const ACK_DELAY: Duration = Duration::from_millis(10);
/// Maximum datagram size. Ten datagrams are sent in one call, which the kernel limits to 64 KiB.
pub(super) const MTU_BYTES_MAX: u16 = 6_400;
/// Flow-control window of a stream in bytes. It allows a gigabyte per second at a round trip of 4 ms, and limits
/// the data that can delay a control frame. The windows of all streams together stay below that of the connection,
/// so that a stream which nobody reads cannot block another.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 40 << 20;
/// Maximum number of open streams. More than there are lanes, so that a new lane needs no new protocol version.
const STREAMS_MAX: u32 = 16;

/// A connection after the exchange of hellos.
pub(super) struct IdentifiedConnection {
    pub connection: quinn::Connection,
    pub hello: Hello,
    pub send: quinn::SendStream,
    pub reader: FrameReader,
}

/// Dials a peer at its current address, and where it was last seen. After a failure the next attempt uses its other address.
pub(super) async fn dial_peer(
    shared: &Arc<Shared>,
    peer: &PeerState,
    purpose: Purpose,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let address = peer.address();
    let slow = |_| Err(ConnectionFailure::Lost("the name server has not answered yet".to_owned()));
    let resolved = timeout(LOOKUP_WAIT, resolve(shared, &address)).await.unwrap_or_else(slow);
    let named = resolved.as_deref().unwrap_or_default();
    match dial_first(shared, &with_last_seen(named, peer.last_seen()), purpose, Some(peer.node)).await {
        Ok(identified) => {
            if named.contains(&canonical(identified.connection.remote_address())) {
                peer.addresses().learn(address);
            }
            Ok(identified)
        }
        Err(mut failures) => {
            peer.addresses().attempt_failed(&address);
            // Any other machine may have the peer's former address by now.
            failures.retain(|(target, _)| named.contains(target));
            Err(resolved.err().unwrap_or_else(|| most_telling(failures)))
        }
    }
}

/// Dials `address` (`HOST:PORT`), and exchanges the hello with the first node that answers.
pub(super) async fn dial(
    shared: &Arc<Shared>,
    address: &str,
    purpose: Purpose,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    dial_first(shared, &resolve(shared, address).await?, purpose, None).await.map_err(most_telling)
}

/// Dials one socket address, and exchanges the hello with whoever answers.
pub(super) async fn dial_at(
    shared: &Shared,
    address: SocketAddr,
    purpose: Purpose,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    exchange_hello(shared, connect(shared, address).await?, purpose, None).await
}

/// Resolves `address` to the socket addresses that this link's socket can reach.
pub(super) async fn resolve(shared: &Shared, address: &str) -> Result<Vec<SocketAddr>, ConnectionFailure> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let found = shared.resolver.resolve_address(address).await;
    let found =
        found.map_err(|error| ConnectionFailure::Lost(format!("cannot resolve the host name: {error}")))?;
    let bound = shared.endpoint.local_addr()?;
    let mut targets = Vec::new();
    for found in found.into_iter().filter(|found| found.is_ipv4() || bound.is_ipv6()) {
        let target = if is_own_host_name(address, found, bound) { bound } else { found };
        if !targets.contains(&target) {
            targets.push(target);
        }
    }
    // With a link key a peer listens by default on IPv4, and seldom on IPv6 too. Each silent address costs a delay.
    if bound.ip().is_unspecified() && matches!(shared.trust.certificates, Certificates::Key(_)) {
        targets.sort_by_key(SocketAddr::is_ipv6);
    }
    Ok(targets)
}

/// The failure to report for all addresses of a name. A refusal tells more than silence.
pub(super) fn most_telling(failures: Vec<(SocketAddr, ConnectionFailure)>) -> ConnectionFailure {
    let failure = failures.into_iter().map(|(_, failure)| failure).min_by_key(ConnectionFailure::is_lost);
    failure.unwrap_or_else(|| ConnectionFailure::Lost("the host name has no reachable address".to_owned()))
}

/// Dials `targets` one after the other, without waiting for silent ones, until the `expected` node answers. RFC 8305, 5.
///
/// Only one hello is sent at a time, because a second main connection would replace the first.
async fn dial_first(
    shared: &Arc<Shared>,
    targets: &[SocketAddr],
    purpose: Purpose,
    expected: Option<NodeId>,
) -> Result<IdentifiedConnection, Vec<(SocketAddr, ConnectionFailure)>> {
    let mut attempts = JoinSet::new();
    for (rank, &target) in (0_u32..).zip(targets) {
        let shared = shared.clone();
        attempts.spawn(async move {
            sleep(ATTEMPT_DELAY * rank).await;
            (target, connect(&shared, target).await)
        });
    }
    let mut failures = Vec::new();
    while let Some(Ok((target, connected))) = attempts.join_next().await {
        match async { exchange_hello(shared, connected?, purpose, expected).await }.await {
            Ok(identified) => return Ok(identified),
            Err(failure) => failures.push((target, failure)),
        }
    }
    Err(failures)
}

async fn connect(shared: &Shared, address: SocketAddr) -> Result<quinn::Connection, ConnectionFailure> {
    shared
        .trust
        .certificates
        .check_address(address)
        .map_err(|error| ConnectionFailure::Lost(error.to_string()))?;
    let mut config = quinn::ClientConfig::new(shared.trust.client());
    config.transport_config(transport_config());
    let connecting = shared.endpoint.connect_with(config, address, "holdfast")?;
    let silent = |_| ConnectionFailure::Lost("no answer".to_owned());
    Ok(timeout(HANDSHAKE_TIMEOUT, connecting).await.map_err(silent)??)
}

async fn exchange_hello(
    shared: &Shared,
    connection: quinn::Connection,
    purpose: Purpose,
    expected: Option<NodeId>,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let greeting = send_hello(shared, connection.clone(), purpose, expected);
    close_on_failure(&connection, timeout(HANDSHAKE_TIMEOUT, greeting).await)
}

async fn send_hello(
    shared: &Shared,
    connection: quinn::Connection,
    purpose: Purpose,
    expected: Option<NodeId>,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let local_node = shared.local_node();
    let (mut send, recv) = connection.open_bi().await?;
    let greeting = Hello {
        expected_node_id: expected.map(NodeId::get),
        missing: shared.missing_peers(),
        ..Hello::new(&local_node, purpose)
    };
    send.write_all(&frame::seal(&greeting)?).await?;
    let mut reader = FrameReader::new(recv, HELLO_BYTES_MAX);
    let hello: Hello = frame::open(reader.next().await?.ok_or(CloseCode::Timeout)?)?;
    hello.check(&local_node, &shared.trust.certificates.allowed_nodes(&connection))?;
    if expected.is_some() && hello.node() != expected {
        return Err(CloseCode::OtherNode.into());
    }
    Ok(IdentifiedConnection { connection, hello, send, reader })
}

/// Accepts a connection and reads its hello. The caller answers with [`IdentifiedConnection::reply_hello`].
pub(super) async fn accept(
    shared: &Shared,
    incoming: quinn::Incoming,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let connecting = incoming.accept()?;
    let connection = timeout(HANDSHAKE_TIMEOUT, connecting)
        .await
        .map_err(|_| ConnectionFailure::Lost("timed out during the handshake".to_owned()))??;
    close_on_failure(&connection, timeout(HANDSHAKE_TIMEOUT, receive_hello(shared, connection.clone())).await)
}

async fn receive_hello(
    shared: &Shared,
    connection: quinn::Connection,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let (send, recv) = connection.accept_bi().await?;
    let mut reader = FrameReader::new(recv, HELLO_BYTES_MAX);
    let hello: Hello = frame::open(reader.next().await?.ok_or(CloseCode::Timeout)?)?;
    hello.check(&shared.local_node(), &shared.trust.certificates.allowed_nodes(&connection))?;
    Ok(IdentifiedConnection { connection, hello, send, reader })
}

/// Closes the connection with the reason if the handshake has failed.
fn close_on_failure(
    connection: &quinn::Connection,
    identified: Result<Result<IdentifiedConnection, ConnectionFailure>, tokio::time::error::Elapsed>,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let identified = identified.unwrap_or(Err(ConnectionFailure::Rejected(CloseCode::Timeout)));
    if let Err(ConnectionFailure::Rejected(code)) = &identified {
        code.close(connection);
    }
    identified
}

impl IdentifiedConnection {
    /// Sends the own hello in reply.
    pub(super) async fn reply_hello(&mut self, shared: &Shared) -> Result<(), ConnectionFailure> {
        let wanted =
            shared.connected_peers().into_iter().filter(|peer| self.hello.missing.contains(&peer.node.get()));
        let found = wanted
            .take(HINTS_MAX)
            .map(|peer| AddressHint { node: peer.node.get(), address: peer.address })
            .collect();
        let hello =
            Hello { purpose: self.hello.purpose, found, ..Hello::new(&shared.local_node(), Purpose::Main) };
        self.send.write_all(&frame::seal(&hello)?).await?;
        Ok(())
    }
}

/// Transport settings of each connection.
pub(super) fn transport_config() -> Arc<quinn::TransportConfig> {
    let mut mtu = quinn::MtuDiscoveryConfig::default();
    mtu.upper_bound(MTU_BYTES_MAX);
    // An ACK waits for more packets than by default, so most of them travel with data.
    let mut acks = quinn::AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(4_u32.into()).max_ack_delay(Some(ACK_DELAY));
    let mut config = quinn::TransportConfig::default();
    config
        .max_idle_timeout(Some(IDLE_TIMEOUT.try_into().expect("seconds fit")))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(LinkControllers))
        .initial_rtt(INITIAL_RTT)
        .mtu_discovery_config(Some(mtu))
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .send_window(CONNECTION_WINDOW_BYTES.into())
        // Without this, a stream in progress is sent to its end before one with a higher priority.
        .send_fairness(true)
        .max_concurrent_uni_streams(STREAMS_MAX.into())
        .max_concurrent_bidi_streams(1_u32.into())
        .datagram_receive_buffer_size(None);
    Arc::new(config)
}
