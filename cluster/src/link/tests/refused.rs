//! Connections that a link refuses: wrong certificates, ids or clusters, and invalid frames.

use std::future::Future;
use std::net::UdpSocket;

use super::super::cert;
use super::super::frame::seal;
use super::super::hello::{Hello, Purpose};
use super::*;

/// Runs `script` on a connection to `to` that no link made. Returns why the connection ended.
fn raw<S, F>(certificates: &Certificates, to: SocketAddr, script: S) -> quinn::ConnectionError
where
    S: FnOnce(quinn::Connection) -> F,
    F: Future<Output = ()>,
{
    let crypto = certificates.load().expect("good certificates").client;
    raw_with(quinn::ClientConfig::new(crypto), to, script)
}

fn raw_with<S, F>(config: quinn::ClientConfig, to: SocketAddr, script: S) -> quinn::ConnectionError
where
    S: FnOnce(quinn::Connection) -> F,
    F: Future<Output = ()>,
{
    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let settings = quinn::EndpointConfig::default();
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let endpoint =
            quinn::Endpoint::new(settings, None, socket, Arc::new(quinn::TokioRuntime)).expect("an endpoint");
        match endpoint.connect_with(config, to, "holdfast").expect("well formed").await {
            Ok(connection) => {
                script(connection.clone()).await;
                tokio::time::timeout(TEST_TIMEOUT, connection.closed()).await.expect("closed in time")
            }
            Err(error) => error,
        }
    })
}

fn code(error: &quinn::ConnectionError) -> Option<CloseCode> {
    match error {
        quinn::ConnectionError::ApplicationClosed(close) => CloseCode::new(close.error_code.into_inner()),
        _ => None,
    }
}

/// Sends `hello` and keeps the stream open.
async fn send_hello(connection: &quinn::Connection, hello: &Hello) -> Option<quinn::RecvStream> {
    let (mut send, recv) = connection.open_bi().await.ok()?;
    send.write_all(&seal(hello).expect("small")).await.ok()?;
    Some(recv)
}

/// Creates node 2 with peer 1, at whose address nobody answers.
fn node_under_test(certificates: Certificates) -> (Node, UdpSocket) {
    let node = Node::open(socket(), certificates, local_node("cluster", 2, 1));
    let unused_port = socket();
    let address = unused_port.local_addr().expect("bound");
    node.link.set_peers(vec![Peer { node: NodeId::new(1), address: address.to_string() }]);
    (node, unused_port)
}

fn hello() -> Hello {
    Hello::new(&local_node("cluster", 1, 1), Purpose::Main)
}

#[test]
fn invalid_frames_close_only_their_own_connection_with_the_right_code() {
    let (mut node, _unused_port) = node_under_test(loopback_key());
    let large = [&[0][..], &(FRAME_BYTES_MAX as u32 + 1).to_le_bytes()].concat();
    let cases: [(Vec<u8>, CloseCode); 8] = [
        (large, CloseCode::TooLarge),
        (vec![0, 10, 0, 0, 0, 1, 2, 3], CloseCode::Truncated),
        (vec![0, 10, 0], CloseCode::Truncated),
        (vec![0, 1, 0, 0, 0, 2], CloseCode::Version),
        (vec![0, 3, 0, 0, 0, 1, 0x78, 1], CloseCode::Kind),
        (vec![0, 4, 0, 0, 0, 1, 0x32, 9, 0], CloseCode::Malformed),
        (vec![9], CloseCode::Lane),
        (vec![6, 0, 0, 0, 0], CloseCode::Lane),
    ];
    for (bytes, wanted) in cases {
        let ended = raw(&loopback_key(), node.link.address(), |connection| async move {
            let mut recv = send_hello(&connection, &hello()).await.expect("hello is sent");
            recv.read_chunk(1024, true).await.expect("a hello comes back");
            let mut stream = connection.open_uni().await.expect("a stream");
            stream.write_all(&bytes).await.expect("written");
            stream.finish().expect("open");
        });
        assert_eq!(code(&ended), Some(wanted), "{ended}");
        node.up(1);
        node.down(1);
    }
    let mut good = Node::on_loopback(1);
    node.link.set_peers(vec![good.peer()]);
    good.link.set_peers(vec![node.peer()]);
    good.up(2);
    node.up(1);
}

#[test]
fn a_peer_of_an_older_protocol_is_closed_and_refused_once_the_oldest_version_has_risen() {
    let (mut node, _unused_port) = node_under_test(loopback_key());
    let older = &Hello { protocol_max: PROTOCOLS.0, ..hello() };
    let link = &node.link;
    let ended = raw(&loopback_key(), link.address(), |connection| async move {
        let mut recv = send_hello(&connection, older).await.expect("hello is sent");
        recv.read_chunk(1024, true).await.expect("a hello comes back");
        link.set_protocol_min(PROTOCOLS.1);
    });
    assert_eq!(code(&ended), Some(CloseCode::Protocol), "{ended}");
    node.up(1);
    node.down(1);
    let ended = raw(&loopback_key(), node.link.address(), |connection| async move {
        let _recv = send_hello(&connection, older).await;
        connection.closed().await;
    });
    assert_eq!(code(&ended), Some(CloseCode::Protocol), "{ended}");
    node.pump(Duration::ZERO);
    assert!(node.seen.is_empty(), "{:?}", node.seen);
}

#[test]
fn each_invalid_hello_closes_with_its_code() {
    let (mut node, _unused_port) = node_under_test(loopback_key());
    let cases = [
        (Hello { cluster_id: "other".to_owned(), ..hello() }, CloseCode::OtherCluster),
        (Hello { protocol_min: 7, protocol_max: 9, ..hello() }, CloseCode::Protocol),
        (Hello { node_id: 2, ..hello() }, CloseCode::SameId),
        (Hello { expected_node_id: Some(7), ..hello() }, CloseCode::OtherNode),
        (Hello { node_id: 8, ..hello() }, CloseCode::UnknownNode),
        (Hello { node_id: 0, cluster_id: String::new(), ..hello() }, CloseCode::Blank),
        (Hello { purpose: 77, ..hello() }, CloseCode::Kind),
        (Hello { purpose: Purpose::Bulk as i32, ..hello() }, CloseCode::NotConnected),
        (Hello { address: "x".repeat(5_000), ..hello() }, CloseCode::TooLarge),
    ];
    for (hello, wanted) in cases {
        let ended = raw(&loopback_key(), node.link.address(), |connection| async move {
            let _recv = send_hello(&connection, &hello).await;
            connection.closed().await;
        });
        assert_eq!(code(&ended), Some(wanted), "{ended}");
    }
    let higher = Node::on_loopback(3);
    node.link.set_peers(vec![higher.peer()]);
    let ended = raw(&loopback_key(), node.link.address(), |connection| async move {
        let _recv = send_hello(&connection, &Hello { node_id: 3, ..hello() }).await;
        connection.closed().await;
    });
    assert_eq!(code(&ended), Some(CloseCode::Direction), "{ended}");
    node.pump(Duration::ZERO);
    assert!(node.seen.is_empty(), "{:?}", node.seen);
}

#[test]
fn a_connection_without_hello_is_closed() {
    let (node, _unused_port) = node_under_test(loopback_key());
    let ended = raw(&loopback_key(), node.link.address(), |connection| async move {
        connection.closed().await;
    });
    assert_eq!(code(&ended), Some(CloseCode::Timeout), "{ended}");
}

#[test]
fn a_node_without_a_cluster_certificate_gets_no_answer() {
    let dir = tempfile::tempdir().expect("a folder");
    let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
    cert::write_files(&ours, 3).expect("made");
    cert::write_files(&theirs, 3).expect("made");
    let (mut node, _unused_port) = node_under_test(files(&ours, 2));
    let ask = Hello { purpose: Purpose::Ask as i32, ..hello() };
    // The stranger accepts this server, so only the node's own check can refuse them.
    let mixed = Certificates::Files(CertFiles {
        ca: ours.join("ca.pem"),
        cert: theirs.join("node-1.pem"),
        key: theirs.join("node-1.key"),
    });
    let question = ask.clone();
    let ended = raw(&mixed, node.link.address(), |connection| async move {
        if let Some(mut recv) = send_hello(&connection, &question).await {
            assert!(recv.read_chunk(1024, true).await.is_err(), "not a byte comes back");
        }
    });
    assert!(matches!(ended, quinn::ConnectionError::ConnectionClosed(_)), "refused by TLS: {ended}");
    node.pump(Duration::ZERO);
    assert!(node.seen.is_empty(), "{:?}", node.seen);
    // A client without a certificate.
    let ended = raw_with(without_certificate(&ours), node.link.address(), |connection| async move {
        if let Some(mut recv) = send_hello(&connection, &ask).await {
            assert!(recv.read_chunk(1024, true).await.is_err(), "not a byte comes back");
        }
    });
    assert!(matches!(ended, quinn::ConnectionError::ConnectionClosed(_)), "refused by TLS: {ended}");
    node.pump(Duration::ZERO);
    assert!(node.seen.is_empty(), "{:?}", node.seen);
    // A member can connect to the same node.
    let mut member = Node::open(socket(), files(&ours, 1), local_node("cluster", 1, 1));
    connect_all(&[&node, &member]);
    member.up(2);
    node.up(1);
}

fn without_certificate(dir: &Path) -> quinn::ClientConfig {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("ca.pem")).expect("there")).expect("good");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        super::super::verifiers::AuthorityVerifier { roots: Arc::new(roots), provider: provider.clone() };
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("known")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"holdfast-link".to_vec()];
    let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls).expect("TLS 1.3");
    quinn::ClientConfig::new(Arc::new(crypto))
}

#[test]
fn a_certificate_is_valid_only_for_the_nodes_it_names() {
    let dir = tempfile::tempdir().expect("a folder");
    cert::write_files(dir.path(), 3).expect("made");
    let (mut one, mut two) = (
        Node::open(socket(), files(dir.path(), 3), local_node("cluster", 1, 1)),
        Node::open(socket(), files(dir.path(), 2), local_node("cluster", 2, 1)),
    );
    connect_all(&[&one, &two]);
    two.wait_for_warning("closed: the certificate does not name this node");
    one.wait_for_warning("closed by the other end: the certificate does not name this node");
    let (mut one, mut two) = (
        Node::open(socket(), files(dir.path(), 1), local_node("cluster", 1, 1)),
        Node::open(socket(), files(dir.path(), 3), local_node("cluster", 2, 1)),
    );
    connect_all(&[&one, &two]);
    one.wait_for_warning("closed: the certificate does not name this node");
    two.pump(Duration::ZERO);
    assert!(!two.seen.iter().any(|item| matches!(item, Incoming::Frame { .. })));
}

#[test]
fn nodes_of_two_clusters_do_not_connect_and_both_log_it() {
    let mut one = Node::on_loopback(1);
    let mut two = Node::open(socket(), loopback_key(), local_node("another", 2, 1));
    connect_all(&[&one, &two]);
    two.wait_for_warning("closed: the nodes belong to different clusters");
    one.wait_for_warning("closed by the other end: the nodes belong to different clusters");
}

#[test]
fn a_second_node_with_the_same_id_is_refused() {
    let (mut one, mut two) = pair();
    let twin = LocalNode { node_uuid: "another".to_owned(), ..local_node("cluster", 1, 9) };
    let mut twin = Node::open(socket(), loopback_key(), twin);
    twin.link.set_peers(vec![two.peer()]);
    twin.wait_for_warning("closed by the other end: two nodes have the same node id");
    two.link.send(NodeId::new(1), Lane::Rpc, &app("still")).expect("up");
    assert_eq!(one.frame(), (2, Bytes::from_static(b"still")));
    two.pump(Duration::ZERO);
    assert!(two.seen.is_empty(), "{:?}", two.seen);
}

#[test]
fn a_dial_back_request_from_another_directory_closes_nothing() {
    let (mut one, mut two) = pair();
    let twin = LocalNode { node_uuid: "another".to_owned(), ..local_node("cluster", 2, 9) };
    let mut twin = Node::open(socket(), loopback_key(), twin);
    twin.link.set_peers(vec![one.peer()]);
    twin.wait_for_warning("closed by the other end: two nodes have the same node id");
    one.link.send(NodeId::new(2), Lane::Rpc, &app("still")).expect("up");
    assert_eq!(two.frame(), (1, Bytes::from_static(b"still")));
    one.pump(Duration::ZERO);
    assert!(one.seen.is_empty(), "{:?}", one.seen);
}

#[test]
fn an_earlier_start_does_not_replace_a_later_one() {
    let mut node = Node::on_loopback(2);
    let mut late = Node::open(socket(), loopback_key(), local_node("cluster", 1, 5));
    connect_all(&[&node, &late]);
    node.up(1);
    late.up(2);
    let ended = raw(&loopback_key(), node.link.address(), |connection| async move {
        let _recv = send_hello(&connection, &hello()).await;
        connection.closed().await;
    });
    assert_eq!(code(&ended), Some(CloseCode::Stale), "{ended}");
}
