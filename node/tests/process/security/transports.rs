//! Attackers on the TLS and WebSocket listeners: they cost little, for a limited time, and do not affect other clients.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proptest::prelude::*;
use proptest::sample::Index;
use rcgen::{
    CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
    date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use wire::{Connect, Message};

use crate::common::client::Client;
use crate::common::{self, Home, Node, wire};
use crate::layers;

const HEAD: &[u8] = b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n";
/// A TLS record of 512 bytes that begins a ClientHello, without its end.
const HALF_HELLO: [u8; 16] = [22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3, 7, 7, 7, 7, 7];
const QUOTA_EXCEEDED: u8 = 0x97;
const NOT_AUTHORIZED: u8 = 0x87;

/// Makes a certificate for a server, or for the client of this name.
fn make_certificate(certs: &Path, client: Option<&str>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.args(["cert", if client.is_some() { "client" } else { "server" }, "--out"]).arg(certs);
    let made = command.args(client.map(|name| format!("--name={name}"))).output().expect("the program");
    assert!(made.status.success(), "{made:?}");
}

/// Makes certificates and settings for one listener of each kind.
fn configure(home: &Home, settings: &str) {
    let certs = home.file().with_file_name("certs");
    make_certificate(&certs, None);
    let certs = certs.display();
    home.configure(&format!(
        "{settings}\n[listeners]\nmqtts = \"127.0.0.1:0\"\nws = \"127.0.0.1:0\"\n\
         [tls]\ncert = [\"{certs}/server.pem\"]\nkey = [\"{certs}/server.key\"]\n"
    ));
}

/// Address of a listener by its kind, from the line `ready`.
fn address(node: &Node, kind: &str) -> SocketAddr {
    let line = node.trace.wait(|line| line.contains(" ready ")).expect("it serves");
    let text = line.split_whitespace().find_map(|word| word.strip_prefix(kind)?.strip_prefix('='));
    text.and_then(|text| text.parse().ok()).expect("it is in the line")
}

/// Processor time of the node from a publish to its delivery, in the best of some runs. The latency is only printed, for
/// `./just bench at-size`: it includes the wait for a core.
fn cpu_per_message(node: &Node, client: &mut Client, case: &str) -> Duration {
    let run = |_| {
        let before = node.cpu_time();
        let mut times: Vec<Duration> = (0..300)
            .map(|_| {
                let start = Instant::now();
                client.publish(&Message::new("t", 0, b"well"));
                assert_eq!(client.expect_message().payload, b"well");
                start.elapsed()
            })
            .collect();
        times.sort_unstable();
        let cpu = (node.cpu_time() - before) / 300;
        eprintln!("{case}: p99 {:?}, {cpu:?} of processor time for a message", times[297]);
        cpu
    };
    (0..5).map(run).min().expect("some runs")
}

#[test]
fn half_handshakes_cost_little_and_end_while_others_are_served() {
    let home = Home::new();
    configure(&home, "");
    let node = home.start();
    let mut client = node.clean(5, "bystander");
    client.subscribe("t", 0);
    let alone = cpu_per_message(&node, &mut client, "alone");
    let before = node.rss();
    let mut hanging = Vec::new();
    for (kind, bytes) in [("mqtts", &HALF_HELLO[..]), ("ws", HEAD)] {
        let address = address(&node, kind);
        for number in 0..2_000 {
            let mut stranger = Client::open(address, 5);
            stranger.send(bytes);
            hanging.push(stranger);
            if number % 100 == 0 {
                client.publish(&Message::new("t", 0, b"well"));
                assert_eq!(client.expect_message().payload, b"well");
            }
        }
    }
    let grown = node.rss().saturating_sub(before);
    assert!(grown < 4_000 * 16 * 1024, "{grown} bytes");
    let beside = cpu_per_message(&node, &mut client, "beside 4,000 half handshakes");
    assert!(beside < 2 * alone + Duration::from_micros(250), "{beside:?} instead of {alone:?}");
    for mut stranger in hanging {
        assert_eq!(stranger.next(), None);
    }
    client.expect_silence();
}

#[test]
fn bytes_of_another_protocol_are_answered_and_closed() {
    let home = Home::new();
    configure(&home, "");
    let node = home.start();
    let connect = Connect::clean("lost").bytes(5);
    for (kind, answer) in [("mqtts", &[21, 3, 3, 0, 2][..]), ("ws", b"HTTP/1.1 400 ")] {
        let mut stranger = Client::open(address(&node, kind), 5);
        stranger.send(&connect);
        let mut received = Vec::new();
        std::io::Read::read_to_end(&mut stranger.stream, &mut received).expect("it is closed");
        assert!(received.starts_with(answer), "{kind}: {received:?}");
    }
    common::eventually("both are counted", || {
        let metrics = common::get(&node, "/metrics");
        metrics.lines().any(|line| line.contains("result=\"transport\"") && line.ends_with(" 2"))
    });
}

#[test]
fn a_listener_has_a_limit_of_its_own() {
    let home = Home::new();
    home.configure(
        "[listener.small]\nkind = \"mqtt\"\naddress = \"127.0.0.1:0\"\nconnections_max = 1\nproxy_from = [\"127.0.0.1\"]\n",
    );
    let mut node = home.spawn(&["--mqtt", "off"]);
    node.wait_ready();
    let connect = |id| {
        let mut client = node.open(5);
        client.send(b"PROXY UNKNOWN\r\n");
        let reason = client.connect(Connect::clean(id)).1;
        (client, reason)
    };
    let (mut first, reason) = connect("first");
    assert_eq!(reason, 0);
    assert_eq!(connect("second").1, QUOTA_EXCEEDED);
    // A client whose former connection looks alive may take its place.
    for _ in 0..2 {
        let (again, reason) = connect("first");
        assert_eq!(reason, 0);
        first = again;
        assert_eq!(connect("second").1, QUOTA_EXCEEDED);
    }
    first.send(&wire::packet(0xe0, &[]));
    assert_eq!(first.next(), None);
    assert_eq!(connect("third").1, 0);
}

/// A frame of a WebSocket client. Its mask is zero, so the payload stays as it is.
fn frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).expect("a short payload");
    // 126 and above stand for longer forms. RFC 6455, section 5.2.
    let length = if length < 126 { vec![0x80 | length] } else { vec![0x80 | 126, 0, length] };
    [&[0x80 | opcode], &length[..], &[0; 4], payload].concat()
}

/// Opens a WebSocket for MQTT.
fn open_websocket(address: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(address).expect("it listens");
    let rest = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";
    socket.write_all(&[HEAD, rest].concat()).expect("open");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).expect("an answer");
        answer.extend(byte);
    }
    assert!(answer.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&answer));
    socket
}

#[test]
fn packets_before_the_end_of_a_websocket_count() {
    let home = Home::new();
    configure(&home, "");
    let node = home.start();
    let mut subscriber = node.clean(5, "subscriber");
    subscriber.subscribe("t", 0);
    // All of it waits for the CONNECT, which has to be committed first.
    let connect = Connect { will: Some(("t", "will")), ..Connect::clean("hasty") };
    let message = Message::new("t", 0, b"last words").bytes(5);
    let packets = [connect.bytes(5), message, wire::packet(0xe0, &[])].concat();
    let mut socket = open_websocket(address(&node, "ws"));
    socket.write_all(&[frame(2, &packets), frame(8, &1_000_u16.to_be_bytes())].concat()).expect("open");
    assert_eq!(subscriber.expect_message().payload, b"last words");
    let mut rest = Vec::new();
    socket.read_to_end(&mut rest).expect("it is closed");
    subscriber.expect_silence();
}

#[test]
fn a_stranger_who_sends_pings_and_reads_nothing_is_closed() {
    let home = Home::new();
    configure(&home, "mqtt.connect_timeout = \"2s\"\n");
    let node = home.start();
    let mut socket = open_websocket(address(&node, "ws"));
    socket.set_write_timeout(Some(Duration::from_secs(1))).expect("a time");
    let pings = frame(9, &[7; 125]).repeat(1_000);
    let start = Instant::now();
    while start.elapsed() < common::PATIENCE {
        match socket.write(&pings) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
    panic!("it is still open");
}

/// Replaces the list of revoked certificates by one that names this client.
fn revoke(certs: &Path, name: &str) {
    let read = |name: &str| std::fs::read_to_string(certs.join(name)).expect("there");
    let key = KeyPair::from_pem(&read("ca.key")).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), key).expect("an authority");
    let certificate =
        CertificateDer::from_pem_file(certs.join(format!("{name}.pem"))).expect("a certificate");
    let parsed = webpki::EndEntityCert::try_from(&certificate).expect("a certificate");
    let revoked = RevokedCertParams {
        serial_number: SerialNumber::from_slice(parsed.serial()),
        revocation_time: date_time_ymd(2025, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2025, 1, 1),
        next_update: date_time_ymd(4000, 1, 1),
        crl_number: SerialNumber::from(1_u64),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let text = list.signed_by(&issuer).expect("signed").pem().expect("text");
    // At once, so that the node does not read half of it.
    std::fs::write(certs.join("new.crl"), text).expect("written");
    std::fs::rename(certs.join("new.crl"), certs.join("clients.crl")).expect("renamed");
}

type Secured = StreamOwned<ClientConnection, TcpStream>;

/// Connects with the certificate of this client.
fn connect_with(certs: &Path, name: &str, address: SocketAddr) -> std::io::Result<Secured> {
    let read = |name: &str| CertificateDer::from_pem_file(certs.join(name)).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(certs.join(format!("{name}.key"))).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(read("ca.pem")).expect("an authority");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![read(&format!("{name}.pem"))], key)
        .expect("a pair");
    let connection = ClientConnection::new(Arc::new(config), address.ip().into()).expect("a client");
    let socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(common::PATIENCE))?;
    let mut client = StreamOwned::new(connection, socket);
    client.write_all(&Connect::clean(name).bytes(5))?;
    assert_eq!(next_packet(&mut client)?.kind(), wire::CONNACK);
    Ok(client)
}

/// The next packet, which comes alone.
fn next_packet(client: &mut Secured) -> std::io::Result<wire::Packet> {
    let mut bytes = [0; 1024];
    let len = client.read(&mut bytes)?;
    wire::take(&bytes[..len]).map(|(packet, _)| packet).ok_or(std::io::ErrorKind::UnexpectedEof.into())
}

#[test]
fn a_client_whose_certificate_is_revoked_is_closed_and_stays_out() {
    let home = Home::new();
    let certs = home.file().with_file_name("certs");
    make_certificate(&certs, None);
    ["diver", "eel", "shark"].into_iter().for_each(|name| make_certificate(&certs, Some(name)));
    revoke(&certs, "shark");
    let at = certs.display();
    home.configure(&format!(
        "[tls]\ncert = [\"{at}/server.pem\"]\nkey = [\"{at}/server.key\"]\n[listener.devices]\nkind = \"mqtts\"\n\
         address = \"127.0.0.1:0\"\nclient_certificate = \"required\"\nclient_ca = \"{at}/ca.pem\"\n\
         client_crl = \"{at}/clients.crl\"\n"
    ));
    let node = home.start();
    let address = address(&node, "mqtts");
    let connect = |name| connect_with(&certs, name, address);
    let (mut diver, mut eel) = (connect("diver").expect("accepted"), connect("eel").expect("accepted"));
    assert!(connect("shark").is_err());
    revoke(&certs, "diver");
    let start = Instant::now();
    let end = next_packet(&mut diver).expect("it is told");
    assert_eq!((end.kind(), end.reason()), (wire::DISCONNECT, NOT_AUTHORIZED));
    assert!(start.elapsed() < Duration::from_secs(11), "{:?}", start.elapsed());
    assert!(connect("diver").is_err());
    eel.write_all(&wire::PINGREQ).expect("open");
    assert_eq!(next_packet(&mut eel).expect("open").kind(), wire::PINGRESP);
}

/// What the fuzzer runs with an input.
type Target = fn(&[u8]);

/// The inputs from which the fuzzer begins, and what it has found, each with its target.
fn fuzzer_inputs() -> Vec<(Target, Vec<u8>)> {
    let targets: [(&str, Target); 3] =
        [("proxy", layers::proxy), ("websocket", layers::websocket), ("tls", layers::tls)];
    let mut found = Vec::new();
    for (name, run) in targets {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds").join(name);
        let mut files: Vec<_> = std::fs::read_dir(folder).expect("the seeds").flatten().collect();
        files.sort_by_key(std::fs::DirEntry::path);
        assert!(files.len() >= 8, "{name}");
        found.extend(files.iter().map(|file| (run, std::fs::read(file.path()).expect("a seed"))));
    }
    found
}

#[test]
fn any_cut_of_what_clients_send_gives_the_same_result() {
    for (run, input) in fuzzer_inputs() {
        // A failure names its input.
        eprintln!("{input:?}");
        run(&input);
    }
}

proptest! {
    #[test]
    fn any_cut_of_changed_inputs_gives_the_same_result(
        which in any::<Index>(), changes in prop::collection::vec((any::<Index>(), any::<u8>()), 1..6), grows in any::<bool>(),
    ) {
        let inputs = fuzzer_inputs();
        let (run, input) = which.get(&inputs);
        let mut input = input.clone();
        for (at, byte) in changes {
            match at.index(input.len()) {
                at if grows => input.insert(at, byte),
                at => input[at] = byte,
            }
        }
        run(&input);
    }
}
