//! The address at which the other nodes reach a member that starts again. It may have moved since its last start.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::Link;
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
    local_seed
        // Behind a NAT or a mapped port only a connection tells.
        .or_else(|| wait_for_network(|| link.find_self(seeds.clone())))
        // The name service may be down for a moment.
        .or_else(|| (is_at_listed.is_none() && seeds.contains(&listed)).then_some(listed))
        .or_else(|| (!bound.ip().is_unspecified()).then(|| bound.to_string()))
}

/// Whether `address` names the socket that is bound to `bound`. `None` if it cannot be resolved. Sends nothing to it.
fn is_local(address: &str, bound: SocketAddr) -> Option<bool> {
    let (_, port) = address.rsplit_once(':')?;
    if port.parse() != Ok(bound.port()) {
        return Some(false);
    }
    let mut resolved = wait_for_network(|| address.to_socket_addrs()).ok()?;
    Some(resolved.any(|candidate| {
        candidate.ip() == bound.ip() || (bound.ip().is_unspecified() && is_interface(candidate))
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

/// Whether this machine has the address: then the kernel chooses it as the source for itself. Connecting a UDP socket sends nothing.
fn is_interface(address: SocketAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0))
        .and_then(|socket| socket.connect(address).and_then(|()| socket.local_addr()));
    address.ip().is_loopback() || source.is_ok_and(|source| source.ip() == address.ip())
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
}
