//! Opens a connection to a server, for integrations and for authentication providers.
//!
//! Invariant: the addresses that are called are those that were checked, so a second answer of DNS cannot lead elsewhere.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::names::{LOOKUP_MAX, RESOLVER};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::proxy::{Proxy, tunnel};
use super::server::Server;
use super::tls::connection_failure;
use crate::failure::{Failure, Steps};

/// A connection to a target.
#[derive(Debug)]
pub enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS, after the handshake.
    Tls(Box<TlsStream<TcpStream>>),
    /// To a target of a simulation.
    Simulated(DuplexStream),
}

/// Reads and writes a connection, with or without TLS.
pub trait StreamIo: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> StreamIo for T {}

impl Stream {
    /// The connection as one type.
    pub fn into_io(self) -> Box<dyn StreamIo> {
        match self {
            Self::Plain(stream) => Box::new(stream),
            Self::Tls(stream) => stream,
            Self::Simulated(stream) => Box::new(stream),
        }
    }
}

/// The way to a server.
#[derive(Clone, Copy, Debug)]
pub enum Route<'a> {
    /// Without a proxy.
    Direct(&'a Server),
    /// A proxy passes the bytes on.
    Tunnel(&'a Proxy, &'a Server),
    /// A proxy passes requests of plain HTTP on.
    Forwarded(&'a Proxy, &'a Server),
}

/// Connects to an address that has no `refusal`, with TLS if `tls` gives settings. Each step has `timeout`, and the
/// look-up at least the time of the resolver.
pub async fn connect(
    route: Route<'_>,
    refusal: impl Fn(SocketAddr) -> Option<&'static str>,
    tls: impl FnOnce() -> Result<Option<Arc<ClientConfig>>, Failure>,
    timeout: Duration,
    steps: &mut Steps,
) -> Result<Stream, Failure> {
    let (next_hop, server) = match route {
        Route::Direct(server) => (server, server),
        Route::Tunnel(proxy, server) | Route::Forwarded(proxy, server) => (&proxy.0, server),
    };
    let resolved = async {
        if next_hop != server {
            check_behind_proxy(server, &refusal, timeout / 2).await?;
        }
        resolve(next_hop, &refusal).await
    };
    let addresses = steps.run("resolve", timeout.max(LOOKUP_MAX), resolved).await?;
    let called = async {
        let stream = call(next_hop, &addresses, timeout).await?;
        if matches!(route, Route::Tunnel(..)) { Box::pin(tunnel(stream, server)).await } else { Ok(stream) }
    };
    let stream = steps.run("connect", timeout, called).await?;
    let Some(config) = tls().transpose() else { return Ok(Stream::Plain(stream)) };
    let handshake = async { handshake(server, config?, stream).await };
    Ok(Stream::Tls(Box::new(steps.run("tls", timeout, handshake).await?)))
}

/// Begins TLS on a connection to `server`.
pub async fn handshake<T: StreamIo>(
    server: &Server,
    config: Arc<ClientConfig>,
    stream: T,
) -> Result<TlsStream<T>, Failure> {
    let name = ServerName::try_from(server.host.clone())
        .map_err(|_| Failure::misconfigured(format!("{server} is not a valid server name for TLS")))?;
    TlsConnector::from(config).connect(name, stream).await.map_err(|error| connection_failure(server, &error))
}

/// A proxy chooses among the addresses, so none may be refused. A name that only the proxy knows is left to its rules.
/// Such a name may find no name server at all, so the look-up is not waited for beyond `timeout`.
async fn check_behind_proxy(
    server: &Server,
    refusal: impl Fn(SocketAddr) -> Option<&'static str>,
    timeout: Duration,
) -> Result<(), Failure> {
    let found = tokio::time::timeout(timeout, RESOLVER.resolve(&server.host, server.port)).await;
    let mut addresses = found.into_iter().flatten().flatten();
    addresses.find_map(|address| Some(not_called(address, refusal(address)?))).map_or(Ok(()), Err)
}

fn not_called(address: SocketAddr, why: &str) -> Failure {
    Failure::misconfigured(format!("calls to {address} are not allowed: {why}"))
}

async fn resolve(
    server: &Server,
    refusal: impl Fn(SocketAddr) -> Option<&'static str>,
) -> Result<Vec<SocketAddr>, Failure> {
    let found = RESOLVER.resolve(&server.host, server.port).await;
    let found = found.map_err(|error| Failure::unavailable(format!("cannot resolve {server}: {error}")))?;
    let mut failure = Failure::unavailable(format!("{server} has no address"));
    let mut usable = Vec::new();
    for address in found {
        match refusal(address) {
            Some(why) => failure = not_called(address, why),
            None => usable.push(address),
        }
    }
    if usable.is_empty() { Err(failure) } else { Ok(usable) }
}

/// Tries the addresses in turn. A silent one uses only its share of the time.
async fn call(server: &Server, addresses: &[SocketAddr], timeout: Duration) -> Result<TcpStream, Failure> {
    let share = timeout / addresses.len().clamp(1, 4) as u32;
    let mut last = std::io::ErrorKind::TimedOut.into();
    for address in addresses {
        let Ok(called) = tokio::time::timeout(share, TcpStream::connect(address)).await else { continue };
        match called.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(connection_failure(server, &last))
}
