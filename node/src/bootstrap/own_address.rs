//! The address at which the other nodes reach a node that joins, or a member that starts again and may have moved.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::{Link, is_loopback_address, is_own_host_name};
use holdfast_cluster::{ClusterRecord, Identity};
use holdfast_log::NodeId;
use holdfast_node_config::Config;

use super::NodeError;

/// Finds the address of this node. `None`: it listens on all interfaces, and no known address leads to it.
pub(super) fn find(config: &Config, record: &ClusterRecord, link: &Link) -> Option<String> {
    if let Some(advertised) = &config.cluster.advertise {
        return Some(advertised.clone());
    }
    let bound = link.address();
    let seeds = &config.cluster.seeds;
    let listed = record.own_member().address;
    let is_at_listed = is_local(&listed, bound);
    if is_at_listed == Some(true) {
        return Some(listed);
    }
    let local_seed = seeds.iter().find(|seed| is_local(seed, bound) == Some(true)).cloned();
    let has_link_key = config.cluster.link_key_file.is_some();
    local_seed
        // Behind a NAT or a mapped port only a connection tells.
        .or_else(|| wait_for_network(|| link.find_self(seeds.clone())))
        // The name service may be down for a moment.
        .or_else(|| (is_at_listed.is_none() && seeds.contains(&listed)).then_some(listed))
        .or_else(|| (!bound.ip().is_unspecified()).then(|| bound.to_string()))
        .or_else(|| has_link_key.then(|| towards_seeds(seeds, bound)).flatten())
}

/// Finds the address with which this node joins a cluster.
///
/// # Errors
/// [`NodeError::NoAdvertise`] if it listens on all interfaces, and has no link key or several possible addresses.
pub(super) fn find_for_join(config: &Config, link: &Link) -> Result<String, NodeError> {
    if let Some(advertised) = &config.cluster.advertise {
        return Ok(advertised.clone());
    }
    let bound = link.address();
    if !bound.ip().is_unspecified() {
        return Ok(bound.to_string());
    }
    let unknown = NodeError::NoAdvertise(config.listeners.cluster);
    if config.cluster.link_key_file.is_none() {
        return Err(unknown);
    }
    // On another machine a loopback address would lead to that machine.
    let seeds: Vec<String> =
        config.cluster.seeds.iter().filter(|seed| !is_loopback_address(seed)).cloned().collect();
    let local: Vec<&String> = seeds.iter().filter(|seed| is_local(seed, bound) == Some(true)).collect();
    let found = match *local {
        [seed] => Some(seed.clone()),
        [] => wait_for_network(|| link.find_self(seeds.clone()))
            .or_else(|| towards_seeds(&config.cluster.seeds, bound)),
        _ => None,
    };
    found.ok_or(unknown)
}

/// The address from which this machine sends to the seeds. `None` unless it is the same for all that have a route.
fn towards_seeds(seeds: &[String], bound: SocketAddr) -> Option<String> {
    let source_for = |seed: &String| {
        let mut resolved: Vec<SocketAddr> = wait_for_network(|| seed.to_socket_addrs()).ok()?.collect();
        resolved.retain(|address| address.is_ipv4() || bound.is_ipv6());
        resolved.sort_by_key(SocketAddr::is_ipv6);
        resolved.into_iter().find_map(source_address)
    };
    let source = only_source(seeds.iter().filter_map(source_for).collect())?;
    Some(SocketAddr::new(source, bound.port()).to_string())
}

/// The one address among `sources` that others can dial. Loopback counts only if all seeds are on this machine.
fn only_source(mut sources: BTreeSet<IpAddr>) -> Option<IpAddr> {
    if sources.iter().any(|source| !source.is_loopback()) {
        sources.retain(|source| !source.is_loopback());
    }
    // A link-local address needs the name of an interface, which differs on each machine.
    let is_link_local =
        |source: &IpAddr| matches!(source, IpAddr::V6(source) if source.is_unicast_link_local());
    sources.pop_first().filter(|source| sources.is_empty() && !is_link_local(source))
}

/// Whether `address` names the socket that is bound to `bound`. `None` if it cannot be resolved. Sends nothing to it.
fn is_local(address: &str, bound: SocketAddr) -> Option<bool> {
    let (_, port) = address.rsplit_once(':')?;
    if port.parse() != Ok(bound.port()) {
        return Some(false);
    }
    let mut resolved = wait_for_network(|| address.to_socket_addrs()).ok()?;
    Some(resolved.any(|candidate| {
        candidate.ip() == bound.ip()
            || (bound.ip().is_unspecified() && is_interface(candidate))
            || is_own_host_name(address, candidate, bound)
    }))
}

/// Makes a call that waits for the network. The starting thread keeps waking up meanwhile, so that its watchdog sees no stall.
fn wait_for_network<T: Send>(call: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let caller = scope.spawn(call);
        while !caller.is_finished() {
            std::thread::park_timeout(Duration::from_millis(1));
        }
        caller.join().expect("it does not panic")
    })
}

/// Whether this machine has the address: then the kernel chooses it as the source for itself.
fn is_interface(address: SocketAddr) -> bool {
    address.ip().is_loopback() || source_address(address) == Some(address.ip())
}

/// The source that the kernel chooses for packets to `target`; `None` without a route. Connecting a UDP socket sends nothing.
fn source_address(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The link of a member that was started without seeds. It has no identity yet, so it neither dials nor accepts a peer: the
/// directory may be a copy that somebody tries out beside the cluster.
pub(super) struct HeldLink {
    pub(super) link: Arc<Link>,
    pub(super) identity: Identity,
}

impl HeldLink {
    /// Lets the link connect. `registered` is this node's address in the cluster, if it has other members.
    ///
    /// # Errors
    /// [`NodeError::MovedWithoutSeeds`] if the node is at another address. The caller ends the process.
    pub(super) fn release(self, config: &Config, registered: Option<String>) -> Result<(), NodeError> {
        let bound = self.link.address();
        let advertised = config.cluster.advertise.as_ref();
        // An advertised address may be that of a NAT, or come with the copied settings.
        let leads_here = |address: &String| {
            advertised == Some(address)
                && wait_for_network(|| self.link.find_self(vec![address.clone()])).is_some()
        };
        let has_moved = |address: &String| is_local(address, bound) == Some(false) && !leads_here(address);
        if let Some(registered) = registered.filter(has_moved) {
            let path = config.data_dir.clone();
            return Err(NodeError::MovedWithoutSeeds { path, node: self.identity.node_id, registered });
        }
        self.link.identify(self.identity.cluster_id, NodeId::new(self.identity.node_id));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_local_if_it_has_the_port_and_an_interface_of_the_socket() {
        let check = |address, bound: &str| is_local(address, bound.parse().unwrap());
        assert_eq!(check("localhost:7883", "127.0.0.1:7883"), Some(true));
        assert_eq!(check("127.0.0.2:7883", "0.0.0.0:7883"), Some(true));
        assert_eq!(check("127.0.0.2:7883", "127.0.0.1:7883"), Some(false));
        assert_eq!(check("127.0.0.1:7881", "0.0.0.0:7883"), Some(false));
        assert_eq!(check("", "0.0.0.0:7883"), None);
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
}
