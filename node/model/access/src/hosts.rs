//! The names under which browsers may reach this node, for `Host` and `Origin` of HTTP and WebSocket requests.

use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::http::HeaderValue;
use hyper::http::uri::Authority;

/// Host names of this node.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// Accepted names in `Host`, beside addresses and `localhost`, in lower case.
    names: Vec<String>,
    /// Sites whose pages may send requests although a proxy changes `Host`: names, with the port if one was given.
    sites: Vec<(String, Option<u16>)>,
}

impl Hosts {
    /// `configured` are of the form `HOST` or `HOST:PORT`; `names` are other names of this cluster's nodes.
    pub fn new(configured: &[String], names: impl IntoIterator<Item = String>) -> Self {
        let parsed = configured.iter().filter_map(|site| site.parse::<Authority>().ok());
        let sites: Vec<_> = parsed.map(|site| (name_of(&site), site.port_u16())).collect();
        let names = names.into_iter().map(|name| name.to_ascii_lowercase());
        Self { names: names.chain(sites.iter().map(|(name, _)| name.clone())).collect(), sites }
    }

    /// Whether a page of `origin` belongs to the host that its WebSocket request names as `host`. The port may differ: pages
    /// and MQTT have different ones. `is_verified`: TLS has shown that the name is this node's; otherwise it must be known.
    pub fn is_own_site(&self, origin: &str, host: &str, is_verified: bool) -> bool {
        let (Some((site, _)), Some(host)) = (site_of(origin), authority(host)) else { return false };
        name_of(&site) == name_of(&host) && (is_verified || is_own_host(self, &host))
    }
}

/// Whether a request with this `Host` is meant for this node.
pub fn is_own_host(hosts: &Hosts, host: &Authority) -> bool {
    let name = name_of(host);
    name == "localhost" || is_address(&name) || hosts.names.contains(&name)
}

/// Whether a page of this origin may call the node that the request names as `host`.
pub fn is_own_page(hosts: &Hosts, origin: &HeaderValue, host: &Authority) -> bool {
    let Some((site, port)) = origin.to_str().ok().and_then(site_of) else { return false };
    let name = name_of(&site);
    let own = name == name_of(host) && site.port_u16().unwrap_or(port) == host.port_u16().unwrap_or(port);
    let named = |known: &(String, Option<u16>)| {
        known.0 == name && known.1.unwrap_or(port) == site.port_u16().unwrap_or(port)
    };
    own || hosts.sites.iter().any(named)
}

/// Parses `HOST` or `HOST:PORT`. User names are not allowed.
pub fn authority(text: &str) -> Option<Authority> {
    text.parse().ok().filter(|_| !text.contains('@'))
}

/// Host and port of an origin, and the default port of its scheme.
fn site_of(origin: &str) -> Option<(Authority, u16)> {
    let (scheme, site) = origin.split_once("://")?;
    let port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    Some((authority(site)?, port))
}

/// The host in lower case, without the dot that ends a complete name.
pub fn name_of(authority: &Authority) -> String {
    let name = authority.host();
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

fn is_address(name: &str) -> bool {
    let v6 = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    v6.is_some_and(|name| name.parse::<Ipv6Addr>().is_ok()) || name.parse::<Ipv4Addr>().is_ok()
}
