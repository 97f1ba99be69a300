//! Transport layers between the socket and MQTT: the PROXY protocol, TLS and WebSocket, in this order.
//!
//! They do no I/O. Invariant: [`TransportLayers::decode`] decodes every complete record and frame, in whatever pieces
//! they arrive.

mod client_verifier;
mod client_certificate;
mod x509;
mod opening;
mod proxy;
mod tickets;
mod tls;
mod client_hello;
mod upgrade;
mod websocket;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use holdfast_node_access::ClientCertificate;
use holdfast_node_access::hosts::Hosts;
use holdfast_node_base::networks::Networks;
use holdfast_node_channel::sockets::Sockets;
use rustls::ServerConfig;

use tls::Tls;
use websocket::WebSocket;

pub use client_certificate::ClientAuthorities;
pub use client_verifier::ClientVerifier;
pub use opening::{Opening, Protocol};
pub use proxy::InvalidHeader;
pub use tickets::Tickets;
pub use tls::limit_records;
pub use upgrade::{HEAD_BYTES_MAX, PATH, Refusal};
pub use websocket::FrameError;

/// Maximum number of MQTT bytes that are encoded at a time.
pub const ENCODED_BYTES_MAX: usize = 64 * 1024;

/// Reason why a transport layer ends a connection.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The client closed the connection.
    #[error("the client closed the connection")]
    Closed,
    /// The PROXY header is missing or invalid.
    #[error(transparent)]
    Proxy(#[from] InvalidHeader),
    /// The TLS handshake failed, or a record is invalid.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// An incomplete TLS message is too long.
    #[error("a TLS message is too long")]
    TooLong,
    /// The HTTP request is not one for MQTT over WebSocket.
    #[error("WebSocket: {0}")]
    Refused(#[from] Refusal),
    /// A WebSocket frame is invalid.
    #[error("WebSocket: {0}")]
    Frame(#[from] FrameError),
}

/// Transport layers of a listener.
#[derive(Debug, Default)]
pub struct TransportConfig {
    /// Name of the listener, for metrics.
    pub name: String,
    /// Whether each connection begins with a PROXY header.
    pub proxy: bool,
    /// Whether the load balancer terminates TLS, and is trusted to name the client's certificate in that header.
    pub trusts_proxy_certificate: bool,
    /// TLS configuration; `None`: no TLS.
    pub tls: Option<Arc<TlsConfig>>,
    /// Rules for WebSockets; `None`: no WebSocket.
    pub websocket: Option<Arc<WebSocketRules>>,
    /// Counts the connected clients, if the listener has a limit of its own.
    pub clients: Option<Arc<Sockets>>,
}

impl TransportConfig {
    /// What its clients send first.
    pub fn opening(&self) -> Opening {
        let protocol = match (&self.tls, &self.websocket) {
            (Some(_), _) => Protocol::Tls,
            (None, Some(_)) => Protocol::WebSocket,
            (None, None) => Protocol::Mqtt,
        };
        Opening { has_proxy_header: self.proxy, protocol }
    }
}

/// The TLS configuration of new connections. It is replaced when certificates change; open connections keep theirs.
#[derive(Debug)]
pub struct TlsConfig {
    current: RwLock<TlsFiles>,
    /// Number of replacements.
    changes: AtomicU64,
}

/// What the certificate files of a listener contain.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// Certificates and keys of this node.
    pub server: Arc<ServerConfig>,
    /// Authorities for the certificates of clients; `None`: they show none.
    pub clients: Option<Arc<ClientAuthorities>>,
}

impl TlsConfig {
    /// Creates it with a first configuration.
    pub fn new(files: TlsFiles) -> Self {
        Self { current: RwLock::new(files), changes: AtomicU64::new(0) }
    }

    /// Replaces the configuration for new connections.
    pub fn replace(&self, files: TlsFiles) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = files;
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Number of replacements since the start.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Certificates and keys for new connections.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.current().server
    }

    fn current(&self) -> TlsFiles {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Rules for the WebSockets of a listener.
#[derive(Clone, Debug, Default)]
pub struct WebSocketRules {
    /// Whether TLS protects the connection, so that the client has verified the name of this node.
    pub secure: bool,
    /// Names of this node.
    pub hosts: Hosts,
    /// Origins whose pages may connect, such as `https://app.example`; `*` stands for all.
    pub origins: Vec<String>,
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub forwarded_from: Networks,
    /// The only path that is served; `None`: any.
    pub path: Option<String>,
    /// Whether a request with another origin is upgraded. If a browser has sent it, its CONNECT needs a password or token.
    pub upgrades_any_origin: bool,
    /// Longest request head. `None`: [`HEAD_BYTES_MAX`].
    pub head_bytes_max: Option<usize>,
}

impl WebSocketRules {
    /// Whether a page of this origin may connect to the node that its request names as `host`: a page of the same host, or
    /// of a configured origin.
    fn allows_page(&self, origin: &str, host: &str) -> bool {
        self.origins.iter().any(|known| known == "*" || known.eq_ignore_ascii_case(origin))
            || self.hosts.is_own_site(origin, host, self.secure)
    }
}

/// Memory that the connections of a worker share while they encode and decode.
#[derive(Debug, Default)]
pub struct Buffers {
    framed: Vec<u8>,
}

/// The layers of one connection.
pub struct TransportLayers {
    /// Whether the PROXY header is still incomplete.
    proxy: bool,
    trusts_proxy_certificate: bool,
    /// The certificate that the header has named, until it is taken.
    proxy_certificate: Option<Box<ClientCertificate>>,
    tls: Option<Box<Tls>>,
    websocket: Option<WebSocket>,
    /// Received part of the PROXY header.
    header: Vec<u8>,
    peer: SocketAddr,
}

impl TransportLayers {
    /// Layers for a new connection from `peer`. `None`: MQTT follows directly.
    ///
    /// # Errors
    /// [`TransportError::Tls`] if the TLS configuration is unusable. The caller must close the connection.
    pub fn new(config: &TransportConfig, peer: SocketAddr) -> Result<Option<Self>, TransportError> {
        let TransportConfig { proxy, tls, websocket, .. } = config;
        if !proxy && tls.is_none() && websocket.is_none() {
            return Ok(None);
        }
        Ok(Some(Self {
            proxy: *proxy,
            trusts_proxy_certificate: config.trusts_proxy_certificate,
            proxy_certificate: None,
            tls: tls.as_ref().map(|tls| Tls::new(Arc::clone(tls)).map(Box::new)).transpose()?,
            websocket: websocket.as_ref().map(|rules| WebSocket::new(Arc::clone(rules))),
            header: Vec::new(),
            peer,
        }))
    }

    /// Address of the client: of the socket, or the one that a trusted proxy has named.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Whether the next bytes belong to a TLS handshake. Nothing can be encoded until it is complete.
    pub fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    /// What the client has to send first. `None`: the node has answered that, so its handshake has begun.
    pub fn opening(&self) -> Option<Opening> {
        let protocol = match (&self.tls, &self.websocket) {
            (Some(tls), _) => tls.awaits_hello().then_some(Protocol::Tls)?,
            (None, Some(websocket)) => websocket.awaits_request().then_some(Protocol::WebSocket)?,
            (None, None) => Protocol::Mqtt,
        };
        Some(Opening { has_proxy_header: self.proxy, protocol })
    }

    /// The verified certificate of the client, once, when the handshake or the PROXY header is complete.
    pub fn take_client_certificate(&mut self) -> Option<ClientCertificate> {
        match &mut self.tls {
            Some(tls) => tls.take_client_certificate(),
            None => self.proxy_certificate.take().map(|certificate| *certificate),
        }
    }

    /// Whether the client's certificate has been revoked since the connection was opened.
    pub fn is_revoked(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_revoked())
    }

    /// Whether a browser has opened the connection for a page of another site.
    pub fn is_foreign_page(&self) -> bool {
        self.websocket.as_ref().is_some_and(|websocket| websocket.is_foreign_page)
    }

    /// Whether the layers are no longer needed: there was only a PROXY header, and it is complete.
    pub fn is_finished(&self) -> bool {
        !self.proxy && self.tls.is_none() && self.websocket.is_none()
    }

    /// Received bytes that the caller must put before the next ones for [`TransportLayers::decode`].
    pub fn incomplete(&self) -> &[u8] {
        match &self.tls {
            Some(tls) if !self.proxy => tls.incomplete(),
            _ => &self.header,
        }
    }

    /// Decodes `received`, which begins with [`TransportLayers::incomplete`]. Appends the bytes of MQTT to `plain`, and what
    /// has to be sent to `out`.
    ///
    /// # Errors
    /// [`TransportError`] if the connection ends. The caller must take `plain` first, send `out`, and close the socket.
    pub fn decode(
        &mut self,
        mut received: &mut [u8],
        plain: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), TransportError> {
        if self.proxy {
            let Some(header) = proxy::parse(received)? else {
                self.header = received.to_vec();
                return Ok(());
            };
            self.proxy = false;
            self.header = Vec::new();
            self.peer = header.client.unwrap_or(self.peer);
            if self.trusts_proxy_certificate {
                self.proxy_certificate = proxy::verified_certificate(&received[..header.len]).map(Box::new);
            }
            received = &mut received[header.len..];
        }
        let peer = &mut self.peer;
        match (&mut self.tls, &mut self.websocket) {
            (None, None) => plain.extend_from_slice(received),
            (None, Some(websocket)) => websocket.decode(received, peer, plain, out)?,
            (Some(tls), None) => tls.decode(received, |payload| plain.extend_from_slice(payload), out)?,
            (Some(tls), Some(websocket)) => {
                let (mut answers, mut framing) = (Vec::new(), Ok(()));
                let decrypted = tls.decode(
                    received,
                    |payload| {
                        if framing.is_ok() {
                            framing = websocket.decode(payload, peer, plain, &mut answers);
                        }
                    },
                    out,
                );
                if !answers.is_empty() {
                    tls.encode(&answers, out)?;
                }
                framing.and(decrypted)?;
            }
        }
        Ok(())
    }

    /// Encodes the first bytes of `plain`, and appends the result to `out`. Returns how many bytes were encoded, at most
    /// [`ENCODED_BYTES_MAX`].
    ///
    /// # Errors
    /// [`TransportError`] if the connection cannot send any more. The caller must close the socket.
    pub fn encode(
        &mut self,
        plain: &[u8],
        buffers: &mut Buffers,
        out: &mut Vec<u8>,
    ) -> Result<usize, TransportError> {
        let plain = &plain[..plain.len().min(ENCODED_BYTES_MAX)];
        match (&mut self.tls, &mut self.websocket) {
            (None, None) => out.extend_from_slice(plain),
            (None, Some(websocket)) => websocket.encode(plain, out),
            (Some(tls), None) => tls.encode(plain, out)?,
            (Some(tls), Some(websocket)) => {
                buffers.framed.clear();
                websocket.encode(plain, &mut buffers.framed);
                tls.encode(&buffers.framed, out)?;
            }
        }
        Ok(plain.len())
    }

    /// Appends the closing messages of all layers. Nothing may be encoded afterwards.
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        let mut close = Vec::new();
        if let Some(websocket) = &mut self.websocket {
            websocket.finish(&mut close);
        }
        match &mut self.tls {
            Some(tls) => {
                if !close.is_empty() {
                    // If TLS has failed, the client cannot receive it.
                    let _ = tls.encode(&close, out);
                }
                tls.finish(out);
            }
            None => out.append(&mut close),
        }
    }
}
