//! What carries MQTT between a load and a broker: TCP alone, TLS, or WebSocket.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use clap::ValueEnum;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use crate::wire;

/// Key of all frames of a WebSocket client: any that is not 0, for which a broker could spare itself the work.
const MASK: [u8; 4] = *b"kelp";
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;

/// What carries MQTT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Transport {
    /// Plain TCP
    #[default]
    Tcp,
    /// TLS 1.3, with a full handshake for each connection
    Tls,
    /// WebSocket, with a frame for each packet, as clients send it
    #[value(name = "websocket")]
    WebSocket,
}

/// What new connections begin with.
#[derive(Debug, Default)]
pub enum TransportConfig {
    /// Plain TCP.
    #[default]
    Tcp,
    /// TLS with these settings.
    Tls(Arc<ClientConfig>),
    /// WebSocket without TLS.
    WebSocket,
}

impl TransportConfig {
    /// `ca` is the certificate of the authority that the broker's certificate must come from.
    ///
    /// # Errors
    /// [`io::Error`] if TLS is wanted and `ca` is missing or not usable. The caller reports it.
    pub fn new(transport: Transport, ca: Option<&Path>) -> io::Result<Self> {
        Ok(match transport {
            Transport::Tcp => Self::Tcp,
            Transport::Tls => {
                let ca = ca.ok_or_else(|| io::Error::other("TLS needs the certificate of an authority"))?;
                Self::Tls(Arc::new(tls(ca).map_err(io::Error::other)?))
            }
            Transport::WebSocket => Self::WebSocket,
        })
    }

    /// The layer of a new connection to the broker whose certificate has this name. `None`: MQTT directly over TCP.
    ///
    /// # Errors
    /// [`io::Error`] if TLS cannot begin. The caller reports it.
    pub fn layer(&self, broker: &ServerName<'static>) -> io::Result<Option<Layer>> {
        Ok(match self {
            Self::Tcp => None,
            Self::Tls(config) => {
                let connection = ClientConnection::new(Arc::clone(config), broker.clone());
                let mut connection = connection.map_err(io::Error::other)?;
                // The load bounds what waits to be sent.
                connection.set_buffer_limit(None);
                Some(Layer::Tls(Box::new(connection)))
            }
            Self::WebSocket => Some(Layer::WebSocket(WebSocket::default())),
        })
    }
}

/// TLS 1.3 with the key exchange that every broker knows, so that all do the same work.
fn tls(ca: &Path) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca)?)?;
    let provider =
        CryptoProvider { kx_groups: vec![aws_lc_rs::kx_group::X25519], ..aws_lc_rs::default_provider() };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Encodes and decodes the bytes of one connection.
pub enum Layer {
    /// Encrypts them.
    Tls(Box<ClientConnection>),
    /// Puts them into frames.
    WebSocket(WebSocket),
}

impl Layer {
    /// Moves the packets of `plain` to `out`, as soon as they may be sent.
    ///
    /// # Errors
    /// [`io::Error`] if the connection cannot send any more. The caller must close it.
    pub fn encode(&mut self, plain: &mut Vec<u8>, out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Tls(connection) => {
                connection.writer().write_all(plain)?;
                plain.clear();
                while connection.wants_write() {
                    connection.write_tls(out)?;
                }
            }
            Self::WebSocket(websocket) => websocket.encode(plain, out),
        }
        Ok(())
    }

    /// Appends the bytes of MQTT in `received` to `plain`.
    ///
    /// # Errors
    /// [`io::Error`] if the broker breaks the protocol, or refuses the client. The caller must close the connection.
    pub fn decode(&mut self, mut received: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Tls(connection) => {
                // It takes nothing after the broker has said that it closes.
                while !received.is_empty() && connection.read_tls(&mut received)? > 0 {
                    let state = connection.process_new_packets().map_err(io::Error::other)?;
                    let start = plain.len();
                    plain.resize(start + state.plaintext_bytes_to_read(), 0);
                    connection.reader().read_exact(&mut plain[start..])?;
                }
                Ok(())
            }
            Self::WebSocket(websocket) => websocket.decode(received, plain),
        }
    }
}

/// The client's side of a WebSocket.
#[derive(Default)]
pub struct WebSocket {
    stage: Stage,
    /// The answer to the request, or the header of a frame, as far as it has arrived.
    incomplete: Vec<u8>,
    /// Payload of the current frame that has not arrived, in bytes.
    remaining: usize,
}

#[derive(Default, PartialEq, Eq)]
enum Stage {
    /// The request has not been sent.
    #[default]
    New,
    /// The broker has not answered.
    Requested,
    Open,
}

impl WebSocket {
    fn encode(&mut self, plain: &mut Vec<u8>, out: &mut Vec<u8>) {
        if self.stage == Stage::New {
            out.extend_from_slice(
                b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                  Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                  Sec-WebSocket-Protocol: mqtt\r\n\r\n",
            );
            self.stage = Stage::Requested;
        }
        if self.stage == Stage::Open {
            let mut rest = plain.as_slice();
            while let Some(len) = wire::packet_len(rest) {
                let (packet, later) = rest.split_at(len);
                append_frame(packet, out);
                rest = later;
            }
            plain.clear();
        }
    }

    fn decode(&mut self, received: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        let mut joined = std::mem::take(&mut self.incomplete);
        let mut bytes = received;
        if !joined.is_empty() {
            joined.extend_from_slice(received);
            bytes = &joined;
        }
        if self.stage != Stage::Open {
            let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else {
                self.incomplete = bytes.to_vec();
                return Ok(());
            };
            if !bytes.starts_with(b"HTTP/1.1 101 ") {
                let answer = String::from_utf8_lossy(&bytes[..end]).into_owned();
                return Err(io::Error::other(format!("the broker refused a WebSocket: {answer}")));
            }
            self.stage = Stage::Open;
            bytes = &bytes[end + 4..];
        }
        loop {
            let (payload, rest) = bytes.split_at(self.remaining.min(bytes.len()));
            plain.extend_from_slice(payload);
            self.remaining -= payload.len();
            if rest.is_empty() {
                return Ok(());
            }
            let Some((len, header_len)) = frame_len(rest) else {
                self.incomplete = rest.to_vec();
                return Ok(());
            };
            match rest[0] {
                BINARY => self.remaining = len,
                // The end of the connection follows.
                CLOSE => return Ok(()),
                first => return Err(io::Error::other(format!("a WebSocket frame begins with {first:#x}"))),
            }
            bytes = &rest[header_len..];
        }
    }
}

/// Length of the payload of a broker's frame, and of its header. `None`: the header is incomplete.
fn frame_len(bytes: &[u8]) -> Option<(usize, usize)> {
    match *bytes {
        [_, 126, high, low, ..] => Some((usize::from(u16::from_be_bytes([high, low])), 4)),
        [_, 127, ref rest @ ..] => Some((u64::from_be_bytes(*rest.first_chunk()?) as usize, 10)),
        [_, len, ..] if len < 126 => Some((usize::from(len), 2)),
        _ => None,
    }
}

fn append_frame(payload: &[u8], out: &mut Vec<u8>) {
    out.push(BINARY);
    match payload.len() {
        len @ ..126 => out.push(0x80 | len as u8),
        len @ ..65_536 => {
            out.push(0x80 | 126);
            out.extend_from_slice(&(len as u16).to_be_bytes());
        }
        len => {
            out.push(0x80 | 127);
            out.extend_from_slice(&(len as u64).to_be_bytes());
        }
    }
    out.extend_from_slice(&MASK);
    let start = out.len();
    out.extend_from_slice(payload);
    let [a, b, c, d] = MASK;
    let wide = u64::from_ne_bytes([a, b, c, d, a, b, c, d]);
    let (words, rest) = out[start..].as_chunks_mut::<8>();
    for word in words {
        *word = (u64::from_ne_bytes(*word) ^ wide).to_ne_bytes();
    }
    for (byte, key) in rest.iter_mut().zip(MASK.iter().cycle()) {
        *byte ^= key;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_wait_for_the_upgrade_and_get_a_masked_frame_each() {
        let (mut websocket, mut plain, mut out) = (WebSocket::default(), Vec::new(), Vec::new());
        wire::ping(&mut plain);
        wire::disconnect(&mut plain);
        websocket.encode(&mut plain, &mut out);
        assert!(out.starts_with(b"GET /mqtt HTTP/1.1\r\n") && out.ends_with(b"\r\n\r\n"));
        out.clear();
        websocket.encode(&mut plain, &mut out);
        assert!(out.is_empty() && plain.len() == 4);
        let mut heard = Vec::new();
        websocket.decode(b"HTTP/1.1 101 Switching Protocols\r\n\r\n\x82", &mut heard).expect("accepted");
        websocket.encode(&mut plain, &mut out);
        let masked =
            |packet: [u8; 2]| [BINARY, 0x82, b'k', b'e', b'l', b'p', packet[0] ^ b'k', packet[1] ^ b'e'];
        assert_eq!(out, [masked([0xc0, 0]), masked([0xe0, 0])].concat());
        assert!(plain.is_empty());
    }

    #[test]
    fn every_byte_of_a_packet_is_masked() {
        for len in 0..40 {
            let packet: Vec<u8> = (0..len).collect();
            let mut out = Vec::new();
            append_frame(&packet, &mut out);
            assert_eq!(out[..6], [&[BINARY, 0x80 | len], &MASK[..]].concat());
            let unmasked: Vec<u8> =
                out[6..].iter().zip(MASK.iter().cycle()).map(|(byte, key)| byte ^ key).collect();
            assert_eq!(unmasked, packet);
        }
    }

    #[test]
    fn frames_of_any_length_arrive_in_any_pieces() {
        let answer = b"HTTP/1.1 101 x\r\nA: b\r\n\r\n";
        let long = [&[BINARY, 126, 1, 0][..], &[7; 256]].concat();
        let longer = [&[BINARY, 127, 0, 0, 0, 0, 0, 1, 0, 0][..], &[8; 65_536]].concat();
        let bytes =
            [&answer[..], &[BINARY, 2, 1, 2], &long, &[BINARY, 0], &longer, &[CLOSE, 2, 3, 0xe8]].concat();
        let expected = [&[1, 2][..], &[7; 256], &[8; 65_536]].concat();
        for size in [1, 3, 100, bytes.len()] {
            let (mut websocket, mut heard) = (WebSocket::default(), Vec::new());
            for piece in bytes.chunks(size) {
                websocket.decode(piece, &mut heard).expect("valid frames");
            }
            assert!(heard == expected, "{} bytes in pieces of {size}", heard.len());
        }
        let refused = WebSocket::default().decode(b"HTTP/1.1 403 Forbidden\r\n\r\n", &mut Vec::new());
        assert!(refused.is_err_and(|error| error.to_string().contains("403")));
    }
}
