//! Transport layers with a rustls client and hand-written frames, in pieces of any size.

use holdfast_cluster::link::cert;
use local_tls::tls_configs;
use proptest::prelude::*;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, SupportedProtocolVersion, version};

use super::*;

#[path = "../../../tests/common/local_tls.rs"]
mod local_tls;

const HEAD: &str = "GET /mqtt HTTP/1.1\r\nHost: localhost:8084\r\nUpgrade: websocket\r\nConnection: keep-alive, Upgrade\r\n\
                    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                    Sec-WebSocket-Protocol: mqtt\r\n";
const SOCKET: &str = "192.0.2.1:5000";
const BINARY: u8 = 0x82;
const PING: u8 = 0x89;
const CLOSE: u8 = 0x88;

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn layers(config: &TransportConfig) -> TransportLayers {
    TransportLayers::new(config, address(SOCKET)).expect("a good configuration").expect("it has layers")
}

fn websocket(rules: WebSocketRules) -> TransportConfig {
    TransportConfig { websocket: Some(Arc::new(rules)), ..TransportConfig::default() }
}

/// A client's frame.
fn frame(first: u8, payload: &[u8], mask: [u8; 4]) -> Vec<u8> {
    let len = payload.len();
    let mut bytes = vec![first];
    match len {
        0..126 => bytes.push(0x80 | u8::try_from(len).expect("short")),
        126..65_536 => {
            bytes.push(0x80 | 126);
            bytes.extend_from_slice(&u16::try_from(len).expect("short").to_be_bytes());
        }
        _ => {
            bytes.push(0x80 | 127);
            bytes.extend_from_slice(&(len as u64).to_be_bytes());
        }
    }
    bytes.extend_from_slice(&mask);
    bytes.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, key)| byte ^ key));
    bytes
}

/// Result of a connection: bytes of MQTT, answers, address of the client, and the error that ended it.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    plain: Vec<u8>,
    out: Vec<u8>,
    peer: SocketAddr,
    end: Option<String>,
}

/// Decodes `bytes` in pieces of these lengths, which are repeated. Incomplete bytes come first, as in the driver.
fn receive(layers: &mut TransportLayers, bytes: &[u8], pieces: &[usize]) -> Outcome {
    let (mut plain, mut out, mut end, mut rest) = (Vec::new(), Vec::new(), None, bytes);
    let mut pieces = pieces.iter().cycle();
    while !rest.is_empty() && end.is_none() {
        let (piece, later) = rest.split_at(rest.len().min(*pieces.next().expect("endless")));
        rest = later;
        let mut buffer = [layers.incomplete(), piece].concat();
        end = layers.decode(&mut buffer, &mut plain, &mut out).err().map(|error| error.to_string());
    }
    Outcome { plain, out, peer: layers.peer(), end }
}

fn whole(config: &TransportConfig, bytes: &[u8]) -> Outcome {
    receive(&mut layers(config), bytes, &[usize::MAX])
}

#[test]
fn an_upgrade_is_answered_and_frames_are_unwrapped() {
    let mut layers = layers(&websocket(WebSocketRules::default()));
    let mut bytes = format!("{HEAD}\r\n").into_bytes();
    // One packet over three frames with a ping between, then two packets in one frame.
    for (first, payload) in
        [(0x02, &b"a"[..]), (0x00, b"b"), (PING, b"hello"), (0x80, b"c"), (BINARY, b""), (BINARY, b"defg")]
    {
        bytes.extend(frame(first, payload, [1, 2, 3, 4]));
    }
    let outcome = receive(&mut layers, &bytes, &[usize::MAX]);
    assert_eq!((outcome.plain.as_slice(), outcome.end), (&b"abcdefg"[..], None));
    let answer = String::from_utf8_lossy(&outcome.out);
    // The example of RFC 6455, section 1.3.
    assert!(answer.contains("\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"), "{answer}");
    assert!(answer.starts_with("HTTP/1.1 101 ") && answer.contains("\r\nSec-WebSocket-Protocol: mqtt\r\n"));
    assert!(outcome.out.ends_with(b"\r\n\r\n\x8a\x05hello"), "{answer}");
    let mut out = Vec::new();
    let used = layers.encode(&[7; 300], &mut Buffers::default(), &mut out).expect("open");
    assert_eq!((used, &out[..5], out.len()), (300, &[BINARY, 126, 1, 44, 7][..], 304));
    out.clear();
    layers.finish(&mut out);
    assert_eq!(out, [CLOSE, 2, 3, 0xe8]);
}

#[test]
fn a_head_that_is_no_good_upgrade_is_refused() {
    let config = websocket(WebSocketRules {
        origins: vec!["https://app.example".into()],
        path: Some(PATH.into()),
        ..Default::default()
    });
    let head = |extra: &str| format!("{HEAD}{extra}\r\n");
    let changed = |from: &str, to: &str| {
        assert!(HEAD.contains(from), "{from}");
        format!("{}\r\n", HEAD.replace(from, to))
    };
    let many = "X: y\r\n".repeat(200);
    let long = format!("Cookie: {}\r\n", "x".repeat(HEAD_BYTES_MAX));
    for (bytes, status) in [
        (head(""), 101),
        (changed("/mqtt", "/mqtt?token=x"), 101),
        (changed(": mqtt", ": chat, mqttv3.1"), 101),
        (changed("Upgrade: websocket", "UPGRADE: WebSocket"), 101),
        (head("Origin: http://localhost:8000\r\n"), 101),
        (head("Origin: https://app.example\r\n"), 101),
        (head("Content-Length: 0\r\n"), 101),
        (head("Origin: https://evil.example\r\n"), 403),
        (head("Origin: null\r\n"), 403),
        // Two readers could choose different ones.
        (head("Origin: https://app.example\r\nOrigin: https://evil.example\r\n"), 400),
        (head("Host: evil.example\r\n"), 400),
        (head("Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"), 400),
        // A body would be taken for frames.
        (head("Content-Length: 5\r\n"), 400),
        (head("Transfer-Encoding: chunked\r\n"), 400),
        (changed("Connection: keep-alive, Upgrade", "Connection: close"), 426),
        (changed("Upgrade: websocket\r\n", ""), 426),
        (changed("Version: 13", "Version: 8"), 426),
        (changed("/mqtt", "/"), 404),
        (changed("/mqtt", "/mqtt/"), 404),
        (changed("/mqtt", "http://localhost/mqtt"), 404),
        (changed(": mqtt", ": chat"), 400),
        (changed("Sec-WebSocket-Protocol: mqtt\r\n", ""), 400),
        (changed("Host: localhost:8084\r\n", ""), 400),
        (changed("jZQ==", "jZQ"), 400),
        (changed("dGhlIHNhbXBsZSBub25jZQ==", "c2hvcnQ="), 400),
        (changed("HTTP/1.1", "HTTP/1.0"), 400),
        (changed("GET", "POST"), 400),
        (changed("\r\nHost", "\nHost"), 101),
        (format!("{}\n\nGET / HTTP/1.1\r\n\r\n", HEAD.trim_end()), 400),
        (head(" folded\r\n"), 400),
        (head(&many), 400),
        (head(&long), 431),
        ("\u{10}\u{c}\0\u{4}MQTT".to_owned(), 400),
    ] {
        let outcome = whole(&config, bytes.as_bytes());
        let answer = String::from_utf8(outcome.out).expect("text");
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{bytes}\n{answer}");
        assert_eq!(outcome.end.is_none(), status == 101, "{bytes}");
    }
}

#[test]
fn a_broken_frame_ends_the_connection_with_its_status() {
    let mask = [9, 8, 7, 6];
    let unmasked = vec![BINARY, 2, b'a', b'b'];
    let two = |a: Vec<u8>, b: Vec<u8>| [a, b].concat();
    for (bytes, status, plain) in [
        (unmasked, 1002, &b""[..]),
        (frame(0x81, b"text", mask), 1003, b""),
        (frame(0x80, b"rest", mask), 1002, b""),
        (two(frame(0x02, b"a", mask), frame(BINARY, b"b", mask)), 1002, b"a"),
        (frame(0xc2, b"compressed", mask), 1002, b""),
        (frame(0x09, b"fragment", mask), 1002, b""),
        (frame(PING, &[0; 126], mask), 1002, b""),
        (frame(0x83, b"", mask), 1002, b""),
        (frame(0x8b, b"", mask), 1002, b""),
        ([&[BINARY, 0xff, 0x80][..], &[0; 7], &mask].concat(), 1002, b""),
        // What came before the end counts, and the client's own status is sent back.
        (two(frame(BINARY, b"a", mask), frame(CLOSE, &[0x0f, 0xa1, b'x'], mask)), 4001, b"a"),
    ] {
        let bytes = [format!("{HEAD}\r\n").as_bytes(), &bytes].concat();
        let outcome = whole(&websocket(WebSocketRules::default()), &bytes);
        let last = outcome.out.last_chunk::<4>().expect("an answer");
        assert_eq!(
            (&last[..2], u16::from_be_bytes([last[2], last[3]])),
            (&[CLOSE, 2][..], status),
            "{bytes:?}"
        );
        assert!(outcome.end.is_some() && outcome.plain == plain, "{bytes:?}");
    }
}

#[test]
fn only_a_trusted_proxy_names_the_client() {
    let forwarded_from = Networks::parse(["192.0.2.0/24", "10.0.0.0/8"]).expect("networks");
    let trusting = websocket(WebSocketRules { forwarded_from, ..Default::default() });
    for (headers, peer) in [
        ("", SOCKET),
        ("X-Forwarded-For: 203.0.113.7\r\n", "203.0.113.7:0"),
        // Addresses left of the first unknown one may be forged.
        ("X-Forwarded-For: 198.51.100.1, 203.0.113.7:81, 10.1.1.1\r\n", "203.0.113.7:81"),
        ("X-Forwarded-For: 203.0.113.7\r\nX-Forwarded-For: 10.1.1.1\r\n", "203.0.113.7:0"),
        ("X-Forwarded-For: [2001:db8::1]\r\n", "[2001:db8::1]:0"),
        ("X-Forwarded-For: 203.0.113.7, unknown, 10.1.1.1\r\n", "10.1.1.1:0"),
        ("X-Forwarded-For: unknown\r\n", SOCKET),
    ] {
        let head = format!("{HEAD}{headers}\r\n");
        assert_eq!(whole(&trusting, head.as_bytes()).peer, address(peer), "{headers}");
        assert_eq!(whole(&websocket(WebSocketRules::default()), head.as_bytes()).peer, address(SOCKET));
    }
    // What the client sends itself must not hide what the proxy adds.
    let head = [HEAD.as_bytes(), b"X-Forwarded-For: \xff, 203.0.113.7\r\n\r\n"].concat();
    assert_eq!(whole(&trusting, &head).peer, address("203.0.113.7:0"));
}

/// A client of rustls and the server's layers.
struct Pair {
    client: ClientConnection,
    layers: TransportLayers,
    /// Bytes of MQTT that the server has received.
    plain: Vec<u8>,
    /// Bytes that the client has received and decrypted.
    received: Vec<u8>,
    pieces: Vec<usize>,
}

impl Pair {
    fn new(version: &'static SupportedProtocolVersion, websocket: bool, pieces: &[usize]) -> Self {
        let (server, client) = tls_configs(version);
        let rules = websocket.then(|| Arc::new(WebSocketRules { secure: true, ..Default::default() }));
        let config = TransportConfig {
            proxy: true,
            tls: Some(server),
            websocket: rules,
            ..TransportConfig::default()
        };
        let name = ServerName::try_from("localhost").expect("a name");
        let client = ClientConnection::new(client, name).expect("a client");
        let mut pair = Self {
            client,
            layers: layers(&config),
            plain: Vec::new(),
            received: Vec::new(),
            pieces: pieces.to_vec(),
        };
        let header = receive(&mut pair.layers, b"PROXY TCP4 203.0.113.7 10.0.0.1 56324 443\r\n", pieces);
        assert_eq!((header.end, header.peer), (None, address("203.0.113.7:56324")));
        pair
    }

    /// Exchanges bytes until both sides have nothing more to send. Returns the error that ended the connection, if any.
    fn exchange(&mut self) -> Option<String> {
        loop {
            let mut sent = Vec::new();
            while self.client.wants_write() {
                self.client.write_tls(&mut sent).expect("memory");
            }
            let outcome = receive(&mut self.layers, &sent, &self.pieces);
            self.plain.extend(outcome.plain);
            self.receive(&outcome.out);
            if outcome.end.is_some() || !self.client.wants_write() {
                return outcome.end;
            }
        }
    }

    fn receive(&mut self, mut bytes: &[u8]) {
        use std::io::Read;
        while !bytes.is_empty() {
            self.client.read_tls(&mut bytes).expect("memory");
            self.client.process_new_packets().expect("good records");
            // It ends with "would block" while the connection is open.
            let _ = self.client.reader().read_to_end(&mut self.received);
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Option<String> {
        use std::io::Write;
        self.client.set_buffer_limit(None);
        self.client.writer().write_all(bytes).expect("memory");
        self.exchange()
    }
}

fn check_tls(version: &'static SupportedProtocolVersion, websocket: bool, pieces: &[usize], payload: &[u8]) {
    let mut pair = Pair::new(version, websocket, pieces);
    assert_eq!(pair.exchange(), None);
    assert!(!pair.layers.is_handshaking() && pair.layers.opening().is_none());
    if websocket {
        assert_eq!(pair.send(format!("{HEAD}\r\n").as_bytes()), None);
        assert!(std::mem::take(&mut pair.received).starts_with(b"HTTP/1.1 101 "));
        assert_eq!(pair.send(&frame(BINARY, payload, [5, 6, 7, 8])), None);
    } else {
        assert_eq!(pair.send(payload), None);
    }
    assert_eq!(pair.plain, payload);
    let (mut out, mut used) = (Vec::new(), 0);
    while used < payload.len() {
        used += pair.layers.encode(&payload[used..], &mut Buffers::default(), &mut out).expect("open");
    }
    pair.layers.finish(&mut out);
    pair.receive(&out);
    let received = &pair.received;
    let ends: &[u8] = if websocket { &[CLOSE, 2, 3, 0xe8] } else { b"" };
    assert!(received.len() >= payload.len() + ends.len() && received.ends_with(ends));
    assert!(websocket || received == payload);
    pair.client.send_close_notify();
    assert_eq!(pair.exchange(), Some(TransportError::Closed.to_string()));
}

#[test]
fn both_versions_of_tls_carry_mqtt_and_websocket() {
    let payload: Vec<u8> = (0..200_000_u32).map(|n| n.to_le_bytes()[0]).collect();
    for version in [&version::TLS12, &version::TLS13] {
        for websocket in [false, true] {
            check_tls(version, websocket, &[READ_BYTES], &payload);
        }
    }
}

#[test]
fn a_failed_handshake_is_answered_with_an_alert() {
    let (server, _) = tls_configs(&version::TLS13);
    let config = TransportConfig { tls: Some(server), ..TransportConfig::default() };
    let outcome = whole(&config, b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0");
    assert_eq!(outcome.out.first_chunk(), Some(&[21, 3, 3, 0, 2]), "{outcome:?}");
    assert!(outcome.end.is_some());
    // An endless handshake message in whole records.
    let record = [&[22, 3, 1, 0x40, 0][..], &[1, 0, 0xff, 0xff], &[0; 0x3ffc]].concat();
    let outcome = whole(&config, &[&record[..], &record, &record].concat());
    assert!(outcome.end.is_some(), "{outcome:?}");
}

const READ_BYTES: usize = 65_536;

fn pieces() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(prop_oneof![1..4_usize, 1..300_usize, Just(16_384), Just(READ_BYTES)], 1..20)
}

/// A tenth of the usual number: a handshake takes milliseconds.
fn some_cases() -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig { cases: usual.cases.div_ceil(10), ..usual }
}

proptest! {
    #[test]
    fn any_cut_of_websocket_frames_gives_the_same_result(
        frames in prop::collection::vec((0..12_u8, prop::collection::vec(any::<u8>(), 0..400), any::<[u8; 4]>()), 0..12),
        pieces in pieces(),
    ) {
        let mut bytes = b"PROXY TCP4 203.0.113.7 10.0.0.1 56324 443\r\n".to_vec();
        bytes.extend(format!("{HEAD}\r\n").bytes());
        let mut open = false;
        for (kind, payload, mask) in frames {
            let short = &payload[..payload.len().min(125)];
            let (first, payload) = match kind {
                0 => (PING, short),
                1 => (0x8a, short),
                // Now and then something that must not be.
                2 => (payload.first().copied().unwrap_or(CLOSE), short),
                _ => (if open { 0 } else { 2 } | if kind > 6 { 0x80 } else { 0 }, &payload[..]),
            };
            if first & 0x0f < 3 {
                open = first & 0x80 == 0;
            }
            bytes.extend(frame(first, payload, mask));
        }
        let config = TransportConfig { proxy: true, ..websocket(WebSocketRules::default()) };
        prop_assert_eq!(receive(&mut layers(&config), &bytes, &pieces), whole(&config, &bytes));
    }

    #[test]
    fn any_bytes_in_any_cut_give_the_same_result(bytes in prop::collection::vec(any::<u8>(), 0..300), pieces in pieces()) {
        let bytes = [format!("{HEAD}\r\n").as_bytes(), &bytes].concat();
        let config = websocket(WebSocketRules::default());
        prop_assert_eq!(receive(&mut layers(&config), &bytes, &pieces), whole(&config, &bytes));
    }
}

proptest! {
    #![proptest_config(some_cases())]

    #[test]
    fn any_cut_of_tls_records_gives_the_same_result(
        payload in prop::collection::vec(any::<u8>(), 1..40_000), pieces in pieces(), websocket in any::<bool>(),
    ) {
        check_tls(&version::TLS13, websocket, &pieces, &payload);
        check_tls(&version::TLS12, websocket, &pieces, &payload);
    }

    /// rustls finds its place in the bytes that it was given before. No damage may let it look for bytes that are gone.
    #[test]
    fn damaged_tls_records_end_the_connection_and_nothing_else(
        record_len in 1..600_usize, flipped in (any::<prop::sample::Index>(), 1..=255_u8), cut in any::<prop::sample::Index>(),
        pieces in pieces(), is_open in any::<bool>(),
    ) {
        let mut pair = Pair::new(&version::TLS13, true, &pieces);
        if is_open {
            prop_assert_eq!(pair.exchange(), None);
            std::io::Write::write_all(&mut pair.client.writer(), &[7; 3_000]).expect("memory");
        }
        let mut bytes = Vec::new();
        while pair.client.wants_write() {
            pair.client.write_tls(&mut bytes).expect("memory");
        }
        if !is_open {
            // The same ClientHello in records of another length.
            bytes = bytes[5..].chunks(record_len).flat_map(|part| {
                let len = u16::try_from(part.len()).expect("short").to_be_bytes();
                [&[22, 3, 1][..], &len, part].concat()
            }).collect();
        }
        let undamaged = receive(&mut pair.layers, &bytes[..cut.index(bytes.len())], &pieces);
        prop_assert!(undamaged.end.is_none() || is_open, "{:?}", undamaged.end);
        let from = cut.index(bytes.len());
        let rest = &mut bytes[from..];
        rest[flipped.0.index(rest.len())] ^= flipped.1;
        // The worker may write at any time.
        let mut out = Vec::new();
        let _ = pair.layers.encode(b"well", &mut Buffers::default(), &mut out);
        receive(&mut pair.layers, rest, &pieces);
        let _ = pair.layers.encode(b"well", &mut Buffers::default(), &mut out);
        pair.layers.finish(&mut out);
    }
}
