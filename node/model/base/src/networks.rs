//! Networks from which something is accepted.

use std::net::IpAddr;

use ipnet::IpNet;

/// A list of networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(Vec<IpNet>);

impl Networks {
    /// Reads `ADDRESS` or `ADDRESS/BITS` from each text.
    ///
    /// # Errors
    /// The first text that is neither.
    pub fn parse<'t>(texts: impl IntoIterator<Item = &'t str>) -> Result<Self, &'t str> {
        let network = |text: &'t str| {
            let single = text.parse::<IpAddr>().map(|address| IpNet::from(address.to_canonical()));
            single.or_else(|_| text.parse::<IpNet>()).map_err(|_| text)
        };
        texts.into_iter().map(network).collect::<Result<_, _>>().map(Self)
    }

    /// Whether one of the networks contains the address. An IPv4 address in the form of IPv6 counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(&address))
    }

    /// Whether there is no network, so that nothing is accepted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_in_networks_of_their_kind() {
        let networks = Networks::parse(["10.1.0.0/16", "192.0.2.7", "2001:db8::/32"]).expect("networks");
        for (address, expected) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("10.2.0.1", false),
            ("192.0.2.7", true),
            ("192.0.2.8", false),
            ("2001:db8::1", true),
            ("2001:db9::1", false),
        ] {
            assert_eq!(networks.contains(address.parse().expect("an address")), expected, "{address}");
        }
        assert_eq!(Networks::parse(["10.0.0.0/8", "10.0.0.0/33"]), Err("10.0.0.0/33"));
        assert!(!Networks::default().contains("127.0.0.1".parse().expect("an address")));
    }
}
