//! Opens connections and exchanges the hello, on both sides.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::NodeId;
use tokio::time::timeout;

use super::addresses::is_own_host_name;
use super::close_code::CloseCode;
use super::congestion::LinkControllers;
use super::frame;
use super::hello::{AddressHint, HELLO_BYTES_MAX, HINTS_MAX, Hello, Purpose};
use super::peer::PeerState;
use super::shared::Shared;
use super::stream::{ConnectionFailure, FrameReader};
use super::tls::Certificates;

/// Time limit for the TLS handshake, and for the hello after it. Both take a few round trips, so after this time
/// it is better to dial again.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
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

/// Dials a peer at its current address. After a failure the next attempt uses its other address.
pub(super) async fn dial_peer(
    shared: &Shared,
    peer: &PeerState,
    purpose: Purpose,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let address = peer.address();
    let dialed = dial(shared, &address, purpose, Some(peer.node)).await;
    match &dialed {
        Ok(_) => peer.addresses().learn(address),
        Err(_) => peer.addresses().attempt_failed(&address),
    }
    dialed
}

/// Dials `address` (`HOST:PORT`) and exchanges the hello. Fails if another node than `expected` answers. Tries all
/// addresses of a host name in turn.
pub(super) async fn dial(
    shared: &Shared,
    address: &str,
    purpose: Purpose,
    expected: Option<NodeId>,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    let mut failed = ConnectionFailure::Lost("the host name has no reachable address".to_owned());
    for address in resolve(shared, address).await? {
        match dial_at(shared, address, purpose, expected).await {
            Ok(identified) => return Ok(identified),
            Err(failure) => failed = failure,
        }
    }
    Err(failed)
}

/// Resolves `address` to the socket addresses that this link's socket can reach.
async fn resolve(shared: &Shared, address: &str) -> Result<Vec<SocketAddr>, ConnectionFailure> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let looked_up = timeout(HANDSHAKE_TIMEOUT, tokio::net::lookup_host(address)).await;
    let found = looked_up
        .map_err(|_| ConnectionFailure::Lost("timed out while resolving the host name".to_owned()))?;
    let found =
        found.map_err(|error| ConnectionFailure::Lost(format!("cannot resolve the host name: {error}")))?;
    let bound = shared.endpoint.local_addr()?;
    let reachable = found.filter(|address| address.is_ipv4() || bound.is_ipv6());
    let mut targets: Vec<SocketAddr> =
        reachable.map(|found| if is_own_host_name(address, found, bound) { bound } else { found }).collect();
    // With a link key a peer listens by default on IPv4, and seldom on IPv6 too. Each silent address costs a timeout.
    if bound.ip().is_unspecified() && matches!(shared.trust.certificates, Certificates::Key(_)) {
        targets.sort_by_key(SocketAddr::is_ipv6);
    }
    Ok(targets)
}

async fn dial_at(
    shared: &Shared,
    address: SocketAddr,
    purpose: Purpose,
    expected: Option<NodeId>,
) -> Result<IdentifiedConnection, ConnectionFailure> {
    shared
        .trust
        .certificates
        .check_address(address)
        .map_err(|error| ConnectionFailure::Lost(error.to_string()))?;
    let mut config = quinn::ClientConfig::new(shared.trust.client());
    config.transport_config(transport_config());
    let connecting = shared.endpoint.connect_with(config, address, "holdfast")?;
    let silent = |_| ConnectionFailure::Lost("no answer".to_owned());
    let connection = timeout(HANDSHAKE_TIMEOUT, connecting).await.map_err(silent)??;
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
