//! The address of a node, as `--http`, HOLDFAST_URL and contexts give it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ureq::http::Uri;

use crate::call_error::CallError;

/// The URL for `PORT`, `:PORT` or `HOST:PORT`, each with or without a scheme. A port alone is one on loopback.
///
/// # Errors
/// [`CallError::Unknown`] if the host is a number. The resolver would read it as an IPv4 address.
pub(crate) fn url_of(address: &str) -> Result<String, CallError> {
    let address = address.trim();
    let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
    let scheme = scheme.to_ascii_lowercase();
    let rest = rest.trim_end_matches('/');
    if let Ok(port @ 1..) = rest.strip_prefix(':').unwrap_or(rest).parse::<u16>() {
        return Ok(format!("{scheme}://127.0.0.1:{port}"));
    }
    let host = rest.split([':', '/']).next().unwrap_or_default();
    // `0:PORT` is a common short form of this machine.
    if host.bytes().all(|byte| byte.is_ascii_digit()) && !rest.starts_with("0:") {
        return Err(CallError::Unknown(format!(
            "`{address}` is not an address of the form PORT, HOST:PORT or https://HOST:PORT"
        )));
    }
    Ok(format!("{scheme}://{rest}"))
}

/// Whether a URL is on this machine.
pub(crate) fn is_local(url: &str) -> bool {
    !loopback_addresses(url).is_empty()
}

/// The addresses that a URL stands for. Empty unless it is on loopback.
pub(crate) fn loopback_addresses(url: &str) -> Vec<SocketAddr> {
    let Ok(uri) = url.parse::<Uri>() else { return Vec::new() };
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let ips = match uri.host().unwrap_or_default().trim_matches(['[', ']']) {
        "localhost" => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
        host => Vec::from_iter(host.parse().ok().filter(IpAddr::is_loopback)),
    };
    ips.into_iter().map(|ip: IpAddr| SocketAddr::new(ip, port)).collect()
}

/// Whether the network can read a request to this URL.
pub(crate) fn is_readable_on_its_way(url: &str) -> bool {
    !url.starts_with("https://") && !is_local(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_is_one_on_loopback() {
        for address in ["8083", ":8083", " 8083 ", "http://8083", "http://:8083/"] {
            assert_eq!(url_of(address).unwrap(), "http://127.0.0.1:8083", "{address}");
        }
        assert_eq!(url_of("HTTPS://8083").unwrap(), "https://127.0.0.1:8083");
    }

    #[test]
    fn a_host_stays_as_it_is_unless_it_is_a_number() {
        for address in ["node-1", "1a:8083", "192.0.2.7:8083", "[::1]:8083", "0:8083", "a.example/holdfast"] {
            assert_eq!(url_of(address).unwrap(), format!("http://{address}"));
        }
        for address in ["0", "80830", ":80830", "8083:8083", "8083/api", "http://", "::1"] {
            assert!(url_of(address).unwrap_err().to_string().contains("is not an address"), "{address}");
        }
    }

    #[test]
    fn only_a_request_to_another_host_without_tls_is_readable() {
        for address in ["192.0.2.7:8083", "localhost.example", "http://127.0.0.1@a.example"] {
            assert!(is_readable_on_its_way(&url_of(address).unwrap()), "{address}");
        }
        for address in ["8083", "localhost:8083", "[::1]:8083", "https://a.example"] {
            assert!(!is_readable_on_its_way(&url_of(address).unwrap()), "{address}");
        }
    }
}
