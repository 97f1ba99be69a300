//! The addresses that integrations and authentication providers may call: the protection against server-side request forgery.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use holdfast_node_base::networks::Networks;

/// The settings of a node about addresses of targets.
#[derive(Clone, Debug, Default)]
pub struct AddressRules {
    /// `integrations.targets_allowed`: exceptions from the addresses that are refused by default.
    pub allowed: Networks,
    /// `integrations.targets_denied`. It overrides `allowed`.
    pub denied: Networks,
}

impl AddressRules {
    /// The reason why an address must not be called. `own` are the HTTP and cluster addresses of the cluster.
    pub fn refusal(&self, address: SocketAddr, own: &[SocketAddr]) -> Option<&'static str> {
        let ip = destination(address.ip());
        let is_own = |own: &SocketAddr| {
            let is_any = own.ip().is_unspecified();
            own.port() == address.port() && (own.ip().to_canonical() == ip || is_any && is_local(ip))
        };
        if ip.is_unspecified() {
            Some("it is the unspecified address")
        } else if own.iter().any(is_own) {
            Some("it belongs to this cluster")
        } else if self.denied.contains(ip) || self.denied.contains(address.ip()) {
            Some("it is in `integrations.targets_denied`")
        } else if is_internal(ip) && !self.allowed.contains(ip) {
            Some("it is internal, and not in `integrations.targets_allowed`")
        } else {
            None
        }
    }
}

/// The reason why an authentication provider must not call an address. Its service may run on this machine.
pub fn refusal_for_providers(address: SocketAddr) -> Option<&'static str> {
    let is_refused =
        !address.ip().to_canonical().is_loopback() && AddressRules::default().refusal(address, &[]).is_some();
    is_refused.then_some(
        "it is link-local, unspecified, multicast or broadcast, or the metadata service of a cloud",
    )
}

/// The IPv4 address inside an IPv4-mapped (RFC 4291, 2.5.5.2) or NAT64 (RFC 6052, 2.1) address, else the address.
fn destination(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(ip) if ip.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            Ipv4Addr::from_bits(ip.to_bits() as u32).into()
        }
        _ => ip.to_canonical(),
    }
}

/// Whether an address leads to this machine, to many machines, or to the metadata service of a cloud.
fn is_internal(ip: IpAddr) -> bool {
    let is_special = match ip {
        IpAddr::V4(ip) => {
            let is_metadata = ip.octets() == [100, 100, 100, 200];
            ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0 || is_metadata
        }
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.segments()[..2] == [0xfd00, 0x0ec2],
    };
    is_special || ip.is_loopback() || ip.is_multicast()
}

/// Whether an interface of this machine may have the address. Only such an address can be bound.
fn is_local(ip: IpAddr) -> bool {
    !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(rules: &AddressRules, address: &str) -> bool {
        let own = ["0.0.0.0:8083".parse().unwrap(), "10.0.0.2:7000".parse().unwrap()];
        rules.refusal(address.parse().unwrap(), &own).is_some()
    }

    #[test]
    fn internal_addresses_are_refused_in_every_form() {
        let rules = AddressRules::default();
        let v4 = ["127.0.0.1", "127.9.9.9", "169.254.169.254", "0.0.0.0", "224.0.0.1", "100.100.100.200"];
        for ip in v4 {
            for address in [format!("{ip}:80"), format!("[::ffff:{ip}]:80"), format!("[64:ff9b::{ip}]:80")] {
                assert!(is_refused(&rules, &address), "{address}");
            }
        }
        for address in ["[::1]:80", "[::]:80", "[fe80::1]:80", "[fd00:ec2::254]:80", "10.0.0.2:7000"] {
            assert!(is_refused(&rules, address), "{address}");
        }
        for address in ["10.0.0.2:80", "192.168.1.1:443", "[2001:db8::1]:80"] {
            assert!(!is_refused(&rules, address), "{address}");
        }
    }

    #[test]
    fn an_allowed_network_opens_neither_denied_nor_own_addresses() {
        let networks = |text| Networks::parse([text]).unwrap();
        let rules = AddressRules { allowed: networks("0.0.0.0/0"), denied: networks("127.0.0.2") };
        assert!(!is_refused(&rules, "127.0.0.1:80"));
        for address in ["127.0.0.2:80", "127.0.0.1:8083", "127.0.0.3:8083", "0.0.0.0:80"] {
            assert!(is_refused(&rules, address), "{address}");
        }
    }

    #[test]
    fn link_local_addresses_are_never_called() {
        let may_call = |ip: &str| refusal_for_providers(SocketAddr::new(ip.parse().unwrap(), 80)).is_none();
        for ip in ["169.254.169.254", "100.100.100.200", "224.0.0.1", "0.0.0.0"] {
            assert_eq!(
                ["", "::ffff:", "64:ff9b::"].map(|prefix| may_call(&format!("{prefix}{ip}"))),
                [false; 3],
                "{ip}"
            );
        }
        assert_eq!(["fe80::1", "fd00:ec2::254", "64:ff9b::127.0.0.1"].map(may_call), [false; 3]);
        assert_eq!(["127.0.0.1", "10.0.0.1", "192.0.2.7", "::1", "fd12:3456::1"].map(may_call), [true; 5]);
    }
}
