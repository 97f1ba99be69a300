//! The address at which the other nodes reach a node that joins, or a member that starts again and may have moved.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::{
    Link, is_interface, is_loopback_address, is_own_host_name, only_source, source_address,
};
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
    let is_at_listed = is_local(&listed, link);
    if is_at_listed == Some(true) {
        return Some(listed);
    }
    let candidates = without_shared_names(seeds, link);
    let local_seed = candidates.iter().find(|seed| is_local(seed, link) == Some(true)).cloned();
    let has_link_key = config.cluster.link_key_file.is_some();
    local_seed
        // Behind a NAT or a mapped port only a connection tells.
        .or_else(|| wait_for_network(|| link.find_self(candidates)))
        // The name service may be down for a moment.
        .or_else(|| (is_at_listed.is_none() && seeds.contains(&listed)).then_some(listed))
        .or_else(|| (!bound.ip().is_unspecified()).then(|| bound.to_string()))
        .or_else(|| has_link_key.then(|| towards_seeds(seeds, link)).flatten())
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
    let mut seeds = without_shared_names(&config.cluster.seeds, link);
    // On another machine a loopback address would lead to that machine.
    seeds.retain(|seed| !is_loopback_address(seed));
    let local: Vec<&String> = seeds.iter().filter(|seed| is_local(seed, link) == Some(true)).collect();
    let found = match *local {
        [seed] => Some(seed.clone()),
        [] => wait_for_network(|| link.find_self(seeds.clone()))
            .or_else(|| towards_seeds(&config.cluster.seeds, link)),
        _ => None,
    };
    found.ok_or(unknown)
}

/// The seeds that can be the address of this node. A name that other machines have too cannot.
fn without_shared_names(seeds: &[String], link: &Link) -> Vec<String> {
    let is_shared = |seed: &String| {
        let resolved = resolve(seed, link).unwrap_or_default();
        let beyond_loopback = resolved.into_iter().filter(|address| !address.ip().is_loopback());
        let (own, foreign): (Vec<_>, Vec<_>) = beyond_loopback.partition(|address| is_interface(*address));
        own.iter().any(|own| foreign.iter().any(|foreign| foreign.is_ipv4() == own.is_ipv4()))
    };
    seeds.iter().filter(|seed| !is_shared(seed)).cloned().collect()
}

/// The address from which this machine sends to the seeds. `None` unless it is the same for all that have a route.
fn towards_seeds(seeds: &[String], link: &Link) -> Option<String> {
    let bound = link.address();
    let source_for = |seed: &String| {
        let mut resolved = resolve(seed, link)?;
        resolved.retain(|address| address.is_ipv4() || bound.is_ipv6());
        resolved.sort_by_key(SocketAddr::is_ipv6);
        resolved.into_iter().find_map(source_address)
    };
    let source = only_source(seeds.iter().filter_map(source_for).collect())?;
    Some(SocketAddr::new(source, bound.port()).to_string())
}

/// Whether `address` names the socket of the link. `None` if it cannot be resolved. Sends nothing to it.
fn is_local(address: &str, link: &Link) -> Option<bool> {
    names_socket(address, link.address(), || resolve(address, link))
}

fn names_socket(
    address: &str,
    bound: SocketAddr,
    resolve: impl FnOnce() -> Option<Vec<SocketAddr>>,
) -> Option<bool> {
    let (_, port) = address.rsplit_once(':')?;
    if port.parse() != Ok(bound.port()) {
        return Some(false);
    }
    Some(resolve()?.into_iter().any(|candidate| {
        candidate.ip() == bound.ip()
            || (bound.ip().is_unspecified() && is_interface(candidate))
            || is_own_host_name(address, candidate, bound)
    }))
}

fn resolve(address: &str, link: &Link) -> Option<Vec<SocketAddr>> {
    wait_for_network(|| link.resolve(address))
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
        let advertised = config.cluster.advertise.as_ref();
        // An advertised address may be that of a NAT, or come with the copied settings.
        let leads_here = |address: &String| {
            advertised == Some(address)
                && wait_for_network(|| self.link.find_self(vec![address.clone()])).is_some()
        };
        let has_moved =
            |address: &String| is_local(address, &self.link) == Some(false) && !leads_here(address);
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
    use std::net::ToSocketAddrs;

    use super::*;

    #[test]
    fn an_address_is_local_if_it_has_the_port_and_an_interface_of_the_socket() {
        let check = |address: &str, bound: &str| {
            names_socket(address, bound.parse().unwrap(), || Some(address.to_socket_addrs().ok()?.collect()))
        };
        assert_eq!(check("localhost:7883", "127.0.0.1:7883"), Some(true));
        assert_eq!(check("127.0.0.2:7883", "0.0.0.0:7883"), Some(true));
        assert_eq!(check("127.0.0.2:7883", "127.0.0.1:7883"), Some(false));
        assert_eq!(check("127.0.0.1:7881", "0.0.0.0:7883"), Some(false));
        assert_eq!(check("", "0.0.0.0:7883"), None);
    }
}
