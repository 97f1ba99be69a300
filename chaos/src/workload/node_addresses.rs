//! Addresses of the nodes that clients may connect to. Each connection uses a random one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::seed::Seed;

/// Index and MQTT address of a node.
type NodeAddress = (u16, Endpoint);

/// Current addresses, shared by all clients.
#[derive(Clone, Debug)]
pub(crate) struct NodeAddresses(Arc<Mutex<Vec<NodeAddress>>>);

impl NodeAddresses {
    /// Creates the list from at least one address. The nodes are numbered from 0, in this order.
    pub(crate) fn new(addresses: Vec<Endpoint>) -> NodeAddresses {
        assert!(!addresses.is_empty(), "clients need at least one address");
        NodeAddresses(Arc::new(Mutex::new((0..).zip(addresses).collect())))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<NodeAddress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A random address.
    pub(crate) fn pick(&self, seed: &mut Seed) -> NodeAddress {
        let addresses = self.lock();
        addresses[seed.below(addresses.len() as u64) as usize].clone()
    }

    /// Whether clients use this node.
    pub(crate) fn has(&self, node: u16) -> bool {
        self.lock().iter().any(|(other, _)| *other == node)
    }

    /// Adds a node.
    pub(crate) fn add(&self, node: u16, address: Endpoint) {
        self.lock().push((node, address));
    }

    /// Removes a node. The last one is never removed.
    pub(crate) fn remove(&self, node: u16) {
        let mut addresses = self.lock();
        if addresses.len() > 1 {
            addresses.retain(|(other, _)| *other != node);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn clients_use_the_current_addresses_and_the_last_one_is_never_removed() {
        let address = |port| Endpoint::from(SocketAddr::from(([127, 0, 0, 1], port)));
        let addresses = NodeAddresses::new(vec![address(1), address(2)]);
        let shared = addresses.clone();
        let seen = |addresses: &NodeAddresses| {
            let mut seed = Seed::new(1);
            let seen: std::collections::BTreeSet<_> = (0..100).map(|_| addresses.pick(&mut seed).0).collect();
            seen.into_iter().collect::<Vec<_>>()
        };
        shared.add(2, address(3));
        shared.remove(0);
        assert_eq!(seen(&addresses), [1, 2]);
        shared.remove(1);
        shared.remove(2);
        assert_eq!(seen(&addresses), [2]);
    }
}
