//! The addresses of this machine, and those at which a peer may be.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// A name that does not stand for one node, and at which no other node of a cluster has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedName {
    /// One address for each node that has answered. If this node is among them, also those of other machines that are silent.
    pub addresses: Vec<SocketAddr>,
    /// Whether several nodes have answered.
    pub has_several_nodes: bool,
    /// Whether this node has answered.
    pub has_local_node: bool,
}

/// Whether `address` (`HOST:PORT`) names a socket that is bound to one interface, although it resolves to the loopback address `found`.
/// Debian resolves the name of the machine itself to 127.0.1.1, where such a socket does not listen.
pub fn is_own_host_name(address: &str, found: SocketAddr, bound: SocketAddr) -> bool {
    let is_on_interface = !bound.ip().is_loopback() && !bound.ip().is_unspecified();
    is_on_interface
        && found.ip().is_loopback()
        && found.port() == bound.port()
        && !is_loopback_address(address)
}

/// Whether `address` (`HOST:PORT`) means on every machine that machine itself.
pub fn is_loopback_address(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.eq_ignore_ascii_case("localhost")
        || address.parse::<SocketAddr>().is_ok_and(|literal| literal.ip().is_loopback())
}

/// Whether this machine has the address: then the kernel chooses it as the source for itself.
pub fn is_interface(address: SocketAddr) -> bool {
    address.ip().is_loopback() || source_address(address) == Some(address.ip())
}

/// The source that the kernel chooses for packets to `target`; `None` without a route. Connecting a UDP socket sends nothing.
pub fn source_address(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The one address among `sources` that others can dial. Loopback counts only if all seeds are on this machine.
pub fn only_source(mut sources: BTreeSet<IpAddr>) -> Option<IpAddr> {
    if sources.iter().any(|source| !source.is_loopback()) {
        sources.retain(|source| !source.is_loopback());
    }
    // A link-local address needs the name of an interface, which differs on each machine.
    let is_link_local =
        |source: &IpAddr| matches!(source, IpAddr::V6(source) if source.is_unicast_link_local());
    sources.pop_first().filter(|source| sources.is_empty() && !is_link_local(source))
}

/// A socket for both families shows an IPv4 sender as IPv6, which other nodes may not be able to dial.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, address.port()),
        IpAddr::V6(_) => address,
    }
}

/// The order in which to dial a peer. Its last address comes first if its name still has it. Otherwise the name may know better.
pub(super) fn with_last_seen(named: &[SocketAddr], last_seen: Option<SocketAddr>) -> Vec<SocketAddr> {
    let mut targets = named.to_vec();
    targets.sort_by_key(|target| Some(*target) != last_seen);
    targets.extend(last_seen.filter(|last_seen| !named.contains(last_seen)));
    targets
}

/// The address of a peer that the cluster has stored, and one that the link has learned. Attempts alternate between them until one
/// succeeds.
pub(super) struct PeerAddresses {
    registered: String,
    /// From a hello, a seed or the last successful attempt. It may be wrong, for example behind a NAT.
    learned: Option<String>,
    /// Whether the registered address has failed last.
    prefers_learned: bool,
}

impl PeerAddresses {
    pub(super) fn new(registered: String) -> Self {
        Self { registered, learned: None, prefers_learned: false }
    }

    /// The address for the next attempt.
    pub(super) fn current(&self) -> String {
        self.learned.as_ref().filter(|_| self.prefers_learned).unwrap_or(&self.registered).clone()
    }

    /// The address to tell other nodes.
    pub(super) fn latest(&self) -> String {
        self.learned.as_ref().unwrap_or(&self.registered).clone()
    }

    pub(super) fn register(&mut self, address: String) {
        self.prefers_learned &= address == self.registered;
        self.registered = address;
    }

    pub(super) fn learn(&mut self, address: String) {
        self.learned = Some(address);
    }

    pub(super) fn attempt_failed(&mut self, address: &str) {
        self.prefers_learned = address == self.registered;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_that_resolves_to_loopback_leads_to_the_bound_interface() {
        let check = |address, found: &str, bound: &str| {
            is_own_host_name(address, found.parse().unwrap(), bound.parse().unwrap())
        };
        assert!(check("kelp-1:7883", "127.0.1.1:7883", "10.0.0.1:7883"));
        assert!(!check("kelp-1:7884", "127.0.1.1:7884", "10.0.0.1:7883"));
        assert!(!check("kelp-2:7883", "10.0.0.2:7883", "10.0.0.1:7883"));
        assert!(!check("kelp-2:7883", "127.0.0.2:7883", "127.0.0.1:7883"));
        assert!(!check("localhost:7883", "127.0.0.1:7883", "10.0.0.1:7883"));
    }

    #[test]
    fn a_node_takes_the_source_of_its_packets_only_if_there_is_one_that_others_can_dial() {
        let only =
            |sources: &[&str]| only_source(sources.iter().map(|source| source.parse().unwrap()).collect());
        assert_eq!(only(&["127.0.0.1", "10.0.0.4"]), "10.0.0.4".parse().ok());
        assert_eq!(only(&["127.0.0.1"]), "127.0.0.1".parse().ok());
        assert_eq!(only(&["10.0.0.4", "10.1.0.4"]), None);
        assert_eq!(only(&["fe80::4"]), None);
        assert_eq!(only(&[]), None);
    }

    #[test]
    fn a_learned_address_is_tried_after_the_registered_one_and_cannot_hide_it() {
        let mut addresses = PeerAddresses::new("old:1".into());
        addresses.learn("new:1".into());
        for expected in ["old:1", "new:1", "old:1"] {
            assert_eq!(addresses.current(), expected);
            addresses.attempt_failed(expected);
        }
        addresses.register("old:1".into());
        assert_eq!(addresses.current(), "new:1");
        addresses.register("newer:1".into());
        assert_eq!(addresses.current(), "newer:1");
    }
}
