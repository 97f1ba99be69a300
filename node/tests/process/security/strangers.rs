//! Unauthenticated attackers: idle sockets, client ids with colliding hashes, and web pages that call the admin API.
//! None of them affects the node or its clients.

use std::io::{Read, Write};
use std::net::TcpStream;

use nix::sys::signal::Signal;

use crate::common::cluster::Cluster;
use crate::common::wire::Message;
use crate::common::{self, Home, Node, ask, eventually};

/// Open files that a node may have in these tests.
const FILES_MAX: u32 = 256;
/// More sockets than that.
const SILENT: usize = 300;

/// Two client ids that are the same to the hash by which topics and client ids get their slots.
const TWINS: [&str; 2] = ["pump-station-0017", "Fyv7HPc5sDpVyuiS7"];

/// A node with few file descriptors, which opens a new file for each mebibyte that is written.
fn small_node() -> (Home, Node) {
    let home = Home::new();
    home.configure("[storage]\nmemtable_bytes = \"1MiB\"\n");
    home.limit_files(FILES_MAX);
    let node = home.start();
    (home, node)
}

fn store_five_mebibytes(node: &mut Node, client: &mut common::client::Client) {
    let payload = vec![7; 10 * 1024];
    client.store_all((0..512).map(|_| Message::new("plant/pump", 1, &payload)), 20);
    assert!(node.running(), "{}", node.trace.text());
}

#[test]
fn silent_mqtt_sockets_keep_neither_the_log_nor_a_new_client_from_its_files() {
    let (_home, mut node) = small_node();
    let mut known = node.clean(5, "known");
    let _silent: Vec<TcpStream> =
        (0..SILENT).map(|_| TcpStream::connect(node.mqtt).expect("it listens")).collect();
    store_five_mebibytes(&mut node, &mut known);
    node.clean(5, "new").store("plant/valve", b"open");
    assert!(ask(&node, "/healthz").starts_with("HTTP/1.1 200"));
}

#[test]
fn silent_http_sockets_keep_neither_the_log_nor_a_new_request_from_its_files() {
    let (_home, mut node) = small_node();
    let mut known = node.clean(5, "known");
    let _silent: Vec<TcpStream> =
        (0..SILENT).map(|_| TcpStream::connect(node.http).expect("it listens")).collect();
    store_five_mebibytes(&mut node, &mut known);
    node.clean(5, "new").store("plant/valve", b"open");
    assert!(ask(&node, "/healthz").starts_with("HTTP/1.1 200"));
}

#[test]
fn a_node_that_may_open_too_few_files_says_how_many_it_needs() {
    let home = Home::new();
    home.limit_files(100);
    let (code, text) = home.fails(&[]);
    assert_eq!(code, 2, "{text}");
    assert!(text.contains("this process may open 100 files, and a node needs at least"), "{text}");
}

#[test]
fn a_node_admits_as_many_clients_as_it_says_and_tells_the_next_why_not() {
    let (_home, node) = small_node();
    let line = node.trace.wait(|line| line.contains("clients can connect")).unwrap();
    let count: u32 =
        line.split("up to ").nth(1).and_then(|rest| rest.split(' ').next()?.parse().ok()).unwrap();
    let _clients: Vec<_> = (0..count).map(|number| node.clean(5, &number.to_string())).collect();
    assert_eq!(node.open(5).connect(common::wire::Connect::clean("late")), (false, 0x97));
    assert!(
        node.trace.wait(|line| line.contains("the node is full (mqtt.connections_max, ulimit -n)")).is_some()
    );
}

#[test]
fn a_takeover_of_one_client_id_shuts_out_no_client_id_that_was_made_to_look_like_it() {
    let mut cluster = Cluster::three_with(|cluster| {
        for number in 0..3 {
            // The boot of the frozen node stays open, so the takeover needs a fence.
            cluster.home(number).configure("session_groups = 2\nworkers = 1\n[cluster]\nlease = \"60s\"\n");
        }
    });
    cluster.wait_preferred_leaders();
    let [victim, stranger] = TWINS;
    let mut client = cluster.node(2).clean(5, victim);
    // Each connect raises the owner epoch of the one client id above that of the other.
    for _ in 0..3 {
        cluster.node(0).durable(5, stranger);
    }
    let (_old, _) = cluster.node(0).durable(5, stranger);
    cluster.node(0).signal(Signal::SIGSTOP);
    let (mut new, _) = cluster.node(1).durable(5, stranger);
    new.store("stranger", b"here");
    cluster.node(0).signal(Signal::SIGCONT);
    eventually("the thawed node serves", || ask(cluster.node(0), "/readyz").starts_with("HTTP/1.1 200"));
    client.store("plant/pump", b"runs");
    cluster.node(2).clean(5, "bystander").store("plant/pump", b"runs");
}

/// Sends one request with these headers; the whole answer.
fn request(node: &Node, line: &str, headers: &[&str]) -> String {
    let mut stream = TcpStream::connect(node.http).expect("it listens");
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    write!(stream, "{line} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n").expect("open");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("an answer");
    text
}

#[test]
fn a_web_page_from_elsewhere_reads_nothing_and_changes_nothing() {
    let home = Home::new();
    let node = home.start();
    let own = format!("Host: {}", node.http);
    let mut client = node.clean(5, "pump");
    let refused = |line: &str, headers: &[&str]| {
        let answer = request(&node, line, headers);
        assert!(answer.starts_with("HTTP/1.1 403"), "{line} {headers:?}: {answer}");
        assert!(answer.contains("application/problem+json"), "{answer}");
    };
    for origin in ["http://evil.example", "null", "http://127.0.0.1:1"] {
        refused("DELETE /api/v1/clients/pump", &[&own, &format!("Origin: {origin}")]);
        refused("POST /api/v1/cluster/nodes/1/drain", &[&own, &format!("Origin: {origin}")]);
    }
    // A name that an attacker's name server sends to 127.0.0.1 after its page was loaded.
    for host in ["evil.example", "127.0.0.1.evil.example:8083", "localhost.evil.example"] {
        refused("GET /api/v1/retained", &[&format!("Host: {host}")]);
        let origin = format!("Origin: http://{host}");
        refused("DELETE /api/v1/clients/pump", &[&format!("Host: {host}"), &origin]);
    }
    client.expect_silence();
    let origin = format!("Origin: http://{}", node.http);
    let answer = request(&node, "DELETE /api/v1/clients/pump", &[&own, &origin]);
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
    client.expect_closed(0x98);
}
