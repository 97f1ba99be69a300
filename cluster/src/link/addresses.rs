//! The addresses at which a peer may be: the one that the cluster has stored, and one that the link has learned.

use std::net::SocketAddr;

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

/// Addresses of one peer. Attempts alternate between them until one succeeds.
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
