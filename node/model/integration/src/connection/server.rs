//! The address of a target as its settings name it.

use std::fmt;

use hyper::http::uri::Authority;

/// Host and port of a target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Server {
    /// A name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Server {
    /// Parses `host`, `host:port` or `[address]:port`. `None`: the text is something else, or has a user part.
    pub(crate) fn parse(text: &str, default_port: u16) -> Option<Self> {
        let authority: Authority = text.parse().ok().filter(|_| !text.contains('@'))?;
        let port = if authority.host() == text { default_port } else { authority.port_u16()? };
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        (!host.is_empty() && port != 0).then(|| Self { host: host.to_owned(), port })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}
