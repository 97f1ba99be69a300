//! Bytes of clients in any cut, through the layers between a socket and MQTT. The input is the fuzzer's: each byte chooses
//! something, and the rest is what a client sends.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_cluster::link::cert;
use holdfast_node_transport::{
    Buffers, TlsConfig, TlsFiles, TransportConfig, TransportLayers, WebSocketRules,
};
use local_tls::tls_configs;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, SupportedProtocolVersion, version};

#[path = "local_tls.rs"]
mod local_tls;

const HEAD: &[u8] = b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                      Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                      Sec-WebSocket-Protocol: mqtt\r\n\r\n";
/// Longest PROXY header, in bytes.
const PROXY_HEADER_MAX: usize = 1_024;
/// What a stranger's incomplete bytes may cost, in bytes.
const INCOMPLETE_MAX: usize = 32 * 1024;
/// Steps and frames that are taken from one input, so that none takes long.
const STEPS_MAX: usize = 32;
/// Changes of keys in one input. A server accepts 32 in a row.
const KEY_UPDATES_MAX: usize = 8;

/// What came of a connection: the bytes of MQTT, the answers, the address of the client, and how it ended.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    plain: Vec<u8>,
    out: Vec<u8>,
    peer: SocketAddr,
    end: Option<String>,
}

/// Sizes of pieces, as one byte chooses: about a power of two, each a little different from the one before.
fn pieces(choice: u8) -> impl Iterator<Item = usize> {
    let (size, step) = (1 << (choice % 16), usize::from(choice / 16));
    (0_usize..).map(move |number| size + number * step % size)
}

fn layers(config: &TransportConfig) -> TransportLayers {
    let socket = SocketAddr::from(([192, 0, 2, 1], 5000));
    TransportLayers::new(config, socket).expect("a good configuration").expect("it has layers")
}

/// Hands `bytes` over in these pieces. As the driver does, incomplete bytes come first.
fn receive(config: &TransportConfig, bytes: &[u8], pieces: impl Iterator<Item = usize>) -> Outcome {
    let mut layers = layers(config);
    let (mut plain, mut out, mut end, mut rest) = (Vec::new(), Vec::new(), None, bytes);
    for size in pieces {
        let (piece, later) = rest.split_at(rest.len().min(size));
        rest = later;
        let mut buffer = [layers.incomplete(), piece].concat();
        end = layers.decode(&mut buffer, &mut plain, &mut out).err().map(|error| error.to_string());
        if rest.is_empty() || end.is_some() {
            break;
        }
        assert!(layers.incomplete().len() <= INCOMPLETE_MAX);
    }
    Outcome { plain, out, peer: layers.peer(), end }
}

/// What comes of `bytes` as a whole, which is the same in any cut.
fn in_any_cut(config: &TransportConfig, bytes: &[u8], choice: u8) -> Outcome {
    let whole = receive(config, bytes, std::iter::once(bytes.len()));
    assert_eq!(receive(config, bytes, pieces(choice)), whole);
    whole
}

/// A PROXY header or something like it, and what follows it. The first byte chooses the pieces.
pub(crate) fn proxy(input: &[u8]) {
    let Some((choice, bytes)) = input.split_first() else { return };
    let config = TransportConfig { proxy: true, ..TransportConfig::default() };
    let whole = in_any_cut(&config, bytes, *choice);
    assert!(bytes.ends_with(&whole.plain) && whole.out.is_empty());
    if !whole.plain.is_empty() {
        assert!(bytes.len() - whole.plain.len() <= PROXY_HEADER_MAX);
    }
}

/// The request and the frames of a client. The first byte chooses the pieces, and the second what the rest is: a request and
/// frames, frames alone, or the shapes of valid frames.
pub(crate) fn websocket(input: &[u8]) {
    let [choice, kind, rest @ ..] = input else { return };
    let rules = WebSocketRules::default();
    let config = TransportConfig { websocket: Some(Arc::new(rules)), ..TransportConfig::default() };
    match kind % 3 {
        0 => drop(in_any_cut(&config, rest, *choice)),
        1 => drop(in_any_cut(&config, &[HEAD, rest].concat(), *choice)),
        _ => {
            let (frames, plain, pongs) = valid_frames(rest);
            let whole = in_any_cut(&config, &[HEAD, &frames].concat(), *choice);
            assert_eq!((whole.end, whole.plain), (None, plain));
            assert!(whole.out.ends_with(&pongs));
        }
    }
}

/// Frames whose kind, length and mask the input chooses, three bytes each. Also their payload, and the answers to pings.
fn valid_frames(shapes: &[u8]) -> (Vec<u8>, Vec<u8>, Vec<u8>) {
    let (mut frames, mut plain, mut pongs) = (Vec::new(), Vec::new(), Vec::new());
    let mut in_message = false;
    for (number, shape) in (0_u8..=255).cycle().zip(shapes.as_chunks::<3>().0.iter().take(STEPS_MAX)) {
        let (kind, mask) = (shape[0] % 4, [shape[2], number, 0, 7]);
        let is_ping = kind == 3;
        let len = if is_ping { usize::from(shape[1] % 126) } else { usize::from(shape[1]).pow(2) * 2 };
        let payload = vec![number; len];
        let first = match (is_ping, in_message) {
            (true, _) => 0x89,
            (false, true) => 0,
            (false, false) => 2,
        };
        let ends = kind < 2;
        frames.push(if ends { first | 0x80 } else { first });
        match len {
            0..126 => frames.push(0x80 | len as u8),
            126..65_536 => frames.extend([&[0xfe][..], &(len as u16).to_be_bytes()].concat()),
            _ => frames.extend([&[0xff][..], &(len as u64).to_be_bytes()].concat()),
        }
        frames.extend(mask);
        frames.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, key)| byte ^ key));
        if is_ping {
            pongs.extend([&[0x8a, len as u8][..], &payload].concat());
        } else {
            in_message = !ends;
            plain.extend(payload);
        }
    }
    (frames, plain, pongs)
}

/// A client of rustls and the layers of a server, and the bytes between them.
struct Pair {
    client: ClientConnection,
    layers: TransportLayers,
    /// What the client has sent and the server has not received.
    sent: Vec<u8>,
    /// What the server has received as MQTT.
    plain: Vec<u8>,
    /// What the client has received as MQTT.
    heard: Vec<u8>,
}

impl Pair {
    fn new(version: &'static SupportedProtocolVersion) -> Self {
        let (server, client) = tls_configs(version);
        let config = TransportConfig { tls: Some(server), ..TransportConfig::default() };
        let name = ServerName::try_from("localhost").expect("a name");
        let mut client = ClientConnection::new(client, name).expect("a client");
        client.set_buffer_limit(None);
        Self { client, layers: layers(&config), sent: Vec::new(), plain: Vec::new(), heard: Vec::new() }
    }

    /// Hands the next bytes of the client over. `false`: one side has ended the connection.
    fn deliver(&mut self, len: usize) -> bool {
        while self.client.wants_write() {
            self.client.write_tls(&mut self.sent).expect("memory");
        }
        let piece: Vec<u8> = self.sent.drain(..len.min(self.sent.len())).collect();
        if piece.is_empty() {
            return true;
        }
        let mut buffer = [self.layers.incomplete(), &piece].concat();
        let mut out = Vec::new();
        let is_open = self.layers.decode(&mut buffer, &mut self.plain, &mut out).is_ok();
        assert!(!is_open || self.layers.incomplete().len() <= INCOMPLETE_MAX);
        self.hear(&out) && is_open
    }

    /// Delivers all that both have to say.
    fn deliver_all(&mut self, choice: u8) -> bool {
        pieces(choice).find_map(|size| match self.deliver(size) {
            true if self.sent.is_empty() && !self.client.wants_write() => Some(true),
            true => None,
            false => Some(false),
        }) == Some(true)
    }

    /// The server sends something.
    fn answer(&mut self, mut plain: &[u8]) -> bool {
        let mut out = Vec::new();
        while !plain.is_empty() {
            let Ok(used) = self.layers.encode(plain, &mut Buffers::default(), &mut out) else { return false };
            plain = &plain[used..];
        }
        self.hear(&out)
    }

    fn hear(&mut self, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let read = self.client.read_tls(&mut bytes);
            if read.is_err() || self.client.process_new_packets().is_err() {
                return false;
            }
            // It ends with "would block" while the connection is open.
            let _ = std::io::Read::read_to_end(&mut self.client.reader(), &mut self.heard);
        }
        true
    }
}

/// A handshake and what follows it. The first byte chooses the version and the pieces at the end; then each pair of bytes
/// chooses a step: the client or the server sends, some bytes arrive, keys change, or a byte is damaged on its way.
pub(crate) fn tls(input: &[u8]) {
    let Some((choice, steps)) = input.split_first() else { return };
    let version = if choice & 0x80 == 0 { &version::TLS13 } else { &version::TLS12 };
    let mut pair = Pair::new(version);
    let (mut said, mut answered) = (Vec::new(), Vec::new());
    let (mut key_updates, mut is_damaged, mut is_open) = (0, false, true);
    for step in steps.as_chunks::<2>().0.iter().take(STEPS_MAX) {
        let len = usize::from(step[1]);
        let bytes = vec![step[1]; len * len];
        is_open = match step[0] % 8 {
            0 | 1 => {
                std::io::Write::write_all(&mut pair.client.writer(), &bytes).expect("memory");
                said.extend(bytes);
                true
            }
            // The driver has nothing to send before the end of the handshake.
            2 if !pair.layers.is_handshaking() => {
                answered.extend(&bytes);
                pair.answer(&bytes)
            }
            3 if key_updates < KEY_UPDATES_MAX => {
                key_updates += 1;
                // Before the end of the handshake, and in TLS 1.2, there is no such thing.
                let _ = pair.client.refresh_traffic_keys();
                true
            }
            4 if step[0] > 0xf0 && !pair.sent.is_empty() => {
                let at = len % pair.sent.len();
                pair.sent[at] ^= 0x10;
                is_damaged = true;
                true
            }
            _ => pair.deliver(len + 1),
        };
        if !is_open {
            break;
        }
    }
    // Small pieces of large records would take long; the steps above have them.
    is_open = is_open && pair.deliver_all(choice | 9);
    // What was changed on its way is never taken for what was sent.
    assert!(said.starts_with(&pair.plain) && answered.starts_with(&pair.heard));
    assert!(is_damaged || is_open && (pair.plain.len(), pair.heard.len()) == (said.len(), answered.len()));
    let mut out = Vec::new();
    pair.layers.finish(&mut out);
    assert!(is_damaged || pair.hear(&out));
}
