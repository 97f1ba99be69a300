//! Binds all addresses of a node. It waits a while for a port that is in use, and for an address that is not up yet.

use std::io::ErrorKind;
use std::net::{Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_node_access::hosts::Hosts;
use holdfast_node_config::{Config, Source};
use socket2::{Domain, Socket, Type};

use super::listeners::Reserved;
use super::{NodeError, chain};

const WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The bound addresses.
pub(super) struct Ports {
    pub(super) mqtt: Reserved,
    pub(super) http: TcpListener,
    pub(super) cluster: UdpSocket,
}

impl Ports {
    /// Binds all or none. Setting `stopping` ends the wait.
    pub(super) fn bind(config: &Config, hosts: &Hosts, stopping: &AtomicBool) -> Result<Self, NodeError> {
        let (end, mut logged) = (Instant::now() + WAIT_MAX, String::new());
        while !stopping.load(Ordering::Acquire) {
            let cause = match Self::try_bind(config, hosts) {
                Err(error) if is_temporary(&error) && Instant::now() < end => chain(&error),
                result => return result,
            };
            if cause != logged {
                tracing::warn!("{cause}; trying again for up to {} s", WAIT_MAX.as_secs());
                logged = cause;
            }
            std::thread::park_timeout(RETRY_INTERVAL);
        }
        Err(NodeError::Stopped)
    }

    fn try_bind(config: &Config, hosts: &Hosts) -> Result<Self, NodeError> {
        let failed_at = |listener, address| move |source| NodeError::Listen { listener, address, source };
        let (http, cluster) = (config.listeners.http, config.listeners.cluster);
        let ports = Self {
            mqtt: Reserved::new(config, hosts)?,
            http: TcpListener::bind(http).map_err(failed_at("http", http))?,
            cluster: bind_link(config).map_err(failed_at("cluster", cluster))?,
        };
        crate::listener::limit_unsent(&(&ports.http).into());
        Ok(ports)
    }
}

/// Binds the cluster link. Its default for all interfaces includes IPv6 if a seed needs that, or may need it later.
fn bind_link(config: &Config) -> std::io::Result<UdpSocket> {
    let address = config.listeners.cluster;
    let is_default =
        config.settings.iter().any(|one| one.key == "listeners.cluster" && one.source == Source::Default);
    if !(is_default && address.ip().is_unspecified()) {
        return UdpSocket::bind(address);
    }
    match ipv6_need(&resolve_all(&config.cluster.seeds)) {
        Ipv6Need::No => UdpSocket::bind(address),
        // The machine may have no IPv6.
        Ipv6Need::Unknown => bind_both_families(address.port()).or_else(|_| UdpSocket::bind(address)),
        Ipv6Need::Yes => bind_both_families(address.port()),
    }
}

fn bind_both_families(port: u16) -> std::io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
    // The name of this machine may still resolve to 127.0.1.1.
    socket.set_only_v6(false)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    Ok(socket.into())
}

/// Whether the link needs IPv6 to reach the seeds.
enum Ipv6Need {
    No,
    /// A name does not resolve yet, and the others do not tell which family the cluster uses.
    Unknown,
    /// A seed has only IPv6 addresses.
    Yes,
}

fn ipv6_need(seeds: &[Vec<SocketAddr>]) -> Ipv6Need {
    let is_only_ipv6 = |seed: &Vec<SocketAddr>| !seed.is_empty() && seed.iter().all(SocketAddr::is_ipv6);
    let uses_ipv4 = seeds.iter().flatten().any(|address| address.is_ipv4() && !address.ip().is_loopback());
    if seeds.iter().any(is_only_ipv6) {
        Ipv6Need::Yes
    } else if !uses_ipv4 && seeds.iter().any(Vec::is_empty) {
        Ipv6Need::Unknown
    } else {
        Ipv6Need::No
    }
}

/// The addresses of each seed; none if its name does not resolve. The lookups run side by side, since each may wait for a silent
/// name server.
fn resolve_all(seeds: &[String]) -> Vec<Vec<SocketAddr>> {
    let resolve = |seed: &String| seed.to_socket_addrs().map(Iterator::collect).unwrap_or_default();
    std::thread::scope(|scope| {
        let lookups: Vec<_> = seeds.iter().map(|seed| scope.spawn(move || resolve(seed))).collect();
        lookups.into_iter().map(|lookup| lookup.join().expect("it does not panic")).collect()
    })
}

fn is_temporary(error: &NodeError) -> bool {
    let NodeError::Listen { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable)
}
