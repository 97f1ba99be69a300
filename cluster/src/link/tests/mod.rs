//! Links over loopback: delivery, reconnects and limits.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Condvar, LazyLock, Mutex};
use std::time::Instant;

use bytes::Bytes;
use holdfast_log::GroupId;

use super::*;

mod keys;
mod moved;
mod pressure;
mod refused;
mod rotation;

/// Time limit of each wait. Long enough for a loaded machine; passing tests do not reach it.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

struct Node {
    link: Link,
    wakeup: Arc<(Mutex<bool>, Condvar)>,
    seen: Vec<Incoming>,
}

fn socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").expect("a port")
}

fn local_node(cluster: &str, node: u64, start_number: u64) -> LocalNode {
    LocalNode {
        identity: Some((cluster.to_owned(), NodeId::new(node))),
        node_uuid: format!("uuid of {node}"),
        start_number,
        address: String::new(),
        protocol_min: PROTOCOLS.0,
    }
}

/// The generated key that all nodes of this process share. Its file has no name, so none is left behind.
fn loopback_key() -> Certificates {
    static FILE: LazyLock<File> = LazyLock::new(|| {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("link.key");
        key::create_if_missing(&path).expect("created");
        File::open(path).expect("there")
    });
    Certificates::LoopbackKey(format!("/proc/self/fd/{}", FILE.as_raw_fd()).into())
}

fn files(dir: &Path, node: u16) -> Certificates {
    Certificates::Files(CertFiles {
        ca: dir.join("ca.pem"),
        cert: dir.join(format!("node-{node}.pem")),
        key: dir.join(format!("node-{node}.key")),
    })
}

impl Node {
    fn open(socket: UdpSocket, certificates: Certificates, local_node: LocalNode) -> Self {
        let wakeup = Arc::new((Mutex::new(false), Condvar::new()));
        let signal = wakeup.clone();
        let wake: Wake = Arc::new(move || {
            *signal.0.lock().expect("no panic") = true;
            signal.1.notify_all();
        });
        let certificates_check = Duration::from_millis(20);
        let config = LinkConfig {
            socket,
            certificates,
            certificates_check,
            seed: local_node.start_number,
            local_node,
        };
        Self { link: Link::open(config, wake).expect("opened"), wakeup, seen: Vec::new() }
    }

    fn on_loopback(node: u64) -> Self {
        Self::open(socket(), loopback_key(), local_node("cluster", node, 1))
    }

    fn peer(&self) -> Peer {
        let node = self.link.shared.local_node().identity.expect("not blank").1;
        Peer { node, address: self.link.address().to_string() }
    }

    /// Waits for an item that matches `wanted`, and drops the items before it.
    fn wait(&mut self, what: &str, wanted: impl Fn(&Incoming) -> bool) -> Incoming {
        let end = Instant::now() + TEST_TIMEOUT;
        loop {
            if let Some(at) = self.seen.iter().position(&wanted) {
                return self.seen.drain(..=at).next_back().expect("it is the last of these");
            }
            assert!(Instant::now() < end, "{what} did not come");
            self.pump(Duration::from_millis(100));
        }
    }

    fn pump(&mut self, patience: Duration) {
        {
            let woken = self.wakeup.0.lock().expect("no panic");
            let (mut woken, _) =
                self.wakeup.1.wait_timeout_while(woken, patience, |woken| !*woken).expect("no panic");
            *woken = false;
        }
        self.link.take(&mut self.seen);
    }

    /// Waits until the node is connected and returns its start number.
    fn up(&mut self, wanted: u64) -> u64 {
        let came = |item: &Incoming| matches!(item, Incoming::Up { node, .. } if node.get() == wanted);
        match self.wait("up", came) {
            Incoming::Up { start_number, .. } => start_number,
            other => panic!("not {other:?}"),
        }
    }

    fn down(&mut self, wanted: u64) {
        self.wait("down", |item| matches!(item, Incoming::Down { node } if node.get() == wanted));
    }

    /// Waits for the next frame of any peer.
    fn frame(&mut self) -> (u64, Bytes) {
        match self.wait("a frame", |item| matches!(item, Incoming::Frame { .. })) {
            Incoming::Frame { from, frame: Frame::App(bytes) } => (from.get(), bytes),
            other => panic!("not {other:?}"),
        }
    }

    fn answer(&mut self, wanted: u64) -> Option<Bytes> {
        let came = |item: &Incoming| matches!(item, Incoming::Answer { token, .. } if *token == wanted);
        match self.wait("an answer", came) {
            Incoming::Answer { answer: Ok(Frame::App(bytes)), .. } => Some(bytes),
            Incoming::Answer { answer: Err(_), .. } => None,
            other => panic!("not {other:?}"),
        }
    }

    fn asked(&mut self, wanted: &str) -> Reply {
        match self.wait("a question", |item| matches!(item, Incoming::Ask { .. })) {
            Incoming::Ask { frame: Frame::App(bytes), reply, .. } if bytes == wanted => reply,
            other => panic!("not {other:?}"),
        }
    }

    /// Waits until the endpoint has `wanted` connections.
    ///
    /// A request to dial back is a connection too. It may arrive after the main one is up, and ends by itself.
    fn wait_for_connections(&mut self, wanted: usize) {
        let end = Instant::now() + TEST_TIMEOUT;
        loop {
            let open = self.link.shared.endpoint.open_connections();
            if open == wanted {
                return;
            }
            assert!(Instant::now() < end, "{open} connections instead of {wanted}");
            self.pump(Duration::from_millis(5));
        }
    }

    /// Waits until the link has logged any warning.
    fn wait_for_any_warning(&mut self) {
        self.wait_for_warning("");
    }

    /// Waits until the link has logged the warning `what`.
    fn wait_for_warning(&mut self, what: &str) {
        let end = Instant::now() + TEST_TIMEOUT;
        while !self.link.shared.has_warned(what) {
            assert!(Instant::now() < end, "no warning: {what}");
            self.pump(Duration::from_millis(5));
        }
        let ups = self.seen.iter().filter(|item| matches!(item, Incoming::Up { .. })).count();
        assert_eq!(ups, 0, "connected nevertheless");
    }
}

fn connect_all(nodes: &[&Node]) {
    for node in nodes {
        node.link.set_peers(nodes.iter().map(|other| other.peer()).collect());
    }
}

fn pair() -> (Node, Node) {
    let (mut one, mut two) = (Node::on_loopback(1), Node::on_loopback(2));
    connect_all(&[&one, &two]);
    one.up(2);
    two.up(1);
    (one, two)
}

fn app(bytes: impl Into<Bytes>) -> Frame {
    Frame::App(bytes.into())
}

const LANES: [Lane; QUEUES] = [
    Lane::Control,
    Lane::Append(GroupId::new(4)),
    Lane::Append(GroupId::new(7)),
    Lane::Rpc,
    Lane::Feed,
    Lane::Qos0,
    Lane::Bulk,
    Lane::Meta,
    Lane::Session,
    Lane::Publish,
];

#[test]
fn three_nodes_exchange_frames_in_order_on_every_lane() {
    let mut nodes: Vec<_> = (1..=3).map(Node::on_loopback).collect();
    connect_all(&nodes.iter().collect::<Vec<_>>());
    for node in &mut nodes {
        // The two others may connect in any order.
        let end = Instant::now() + TEST_TIMEOUT;
        while node.link.figures().iter().filter(|peer| peer.up).count() < 2 {
            assert!(Instant::now() < end, "not all are up: {:?}", node.link.figures());
            node.pump(Duration::from_millis(20));
        }
    }
    for from in 1..=3_u64 {
        for to in (1..=3_u64).filter(|to| *to != from) {
            for number in 0..50_u8 {
                for lane in LANES {
                    let bytes = vec![lane.queue_index() as u8, number];
                    nodes[from as usize - 1].link.send(NodeId::new(to), lane, &app(bytes)).expect("room");
                }
            }
        }
    }
    for node in &mut nodes {
        let mut next = [[0_u8; QUEUES]; 4];
        let want = 2 * QUEUES * 50;
        for _ in 0..want {
            let (from, bytes) = node.frame();
            let expected = &mut next[from as usize][usize::from(bytes[0])];
            assert_eq!(bytes[1], *expected, "queue {} of n{from}", bytes[0]);
            *expected += 1;
        }
        let figures = node.link.figures();
        assert_eq!(figures.len(), 2);
        assert!(
            figures.iter().all(|peer| peer.up
                && peer.rtt.is_some()
                && peer.window_bytes > 0
                && peer.sent_packets > 0
                && peer.sent_bytes > 0),
            "{figures:?}"
        );
    }
}

#[test]
fn a_killed_node_reconnects_with_its_next_start_number_whichever_side_dials() {
    for dies in [1_u64, 2] {
        let stays = 3 - dies;
        let (mut dying, mut staying) = (Node::on_loopback(dies), Node::on_loopback(stays));
        connect_all(&[&dying, &staying]);
        assert_eq!(staying.up(dies), 1);
        dying.up(stays);
        let address = dying.link.address();
        let before = staying.link.figures().remove(0);
        dying.link.kill();
        let end = Instant::now() + TEST_TIMEOUT;
        let socket = loop {
            match UdpSocket::bind(address) {
                Ok(socket) => break socket,
                Err(error) => assert!(Instant::now() < end, "the port stays taken: {error}"),
            }
        };
        // The staying node can notice the restart only by the new start number: connections never time out here.
        let mut back = Node::open(socket, loopback_key(), local_node("cluster", dies, 2));
        back.link.set_peers(vec![staying.peer()]);
        staying.down(dies);
        assert_eq!(staying.up(dies), 2);
        back.up(stays);
        staying.link.send(NodeId::new(dies), Lane::Rpc, &app("again")).expect("up");
        assert_eq!(back.frame(), (stays, Bytes::from_static(b"again")));
        let after = staying.link.figures().remove(0);
        assert!(after.sent_packets > before.sent_packets, "{before:?} then {after:?}");
    }
}

#[test]
fn a_stopped_node_is_reported_down_at_once() {
    let (mut one, two) = pair();
    drop(two);
    // Connections never time out here.
    one.down(2);
    assert_eq!(one.link.send(NodeId::new(2), Lane::Rpc, &app("x")), Err(SendError::NotConnected));
    assert_eq!(one.link.send(NodeId::new(9), Lane::Rpc, &app("x")), Err(SendError::NotConnected));
}

#[test]
fn a_removed_peer_is_disconnected_and_cannot_reconnect() {
    let (mut one, mut two) = pair();
    one.link.set_peers(Vec::new());
    one.down(2);
    two.down(1);
    two.wait_for_warning("closed by the other end: the node is not a member");
}

#[test]
fn a_blank_node_can_ask_a_member_and_itself() {
    let blank = LocalNode { identity: None, ..local_node("", 0, 1) };
    let mut blank = Node::open(socket(), loopback_key(), blank);
    let mut member = Node::on_loopback(1);
    let token = blank.link.ask(member.link.address().to_string(), app("who?"));
    member.asked("who?").send(app("me"));
    assert_eq!(blank.answer(token), Some(Bytes::from_static(b"me")));
    let token = blank.link.ask(blank.link.address().to_string(), app("hello, me"));
    blank.asked("hello, me").send(app("hello"));
    assert_eq!(blank.answer(token), Some(Bytes::from_static(b"hello")));
    let nobody = socket();
    let token = blank.link.ask(nobody.local_addr().expect("bound").to_string(), app("?"));
    assert_eq!(blank.answer(token), None);
    let token = blank.link.ask(member.link.address().to_string(), app("no?"));
    drop(member.asked("no?"));
    assert_eq!(blank.answer(token), None);
}

#[test]
fn a_blank_node_that_gets_its_identity_connects() {
    let blank = LocalNode { identity: None, ..local_node("", 0, 7) };
    let mut blank = Node::open(socket(), loopback_key(), blank);
    let mut member = Node::on_loopback(2);
    let address = blank.link.address();
    member.link.set_peers(vec![Peer { node: NodeId::new(1), address: address.to_string() }]);
    blank.link.set_peers(vec![member.peer()]);
    blank.link.identify("cluster".to_owned(), NodeId::new(1));
    assert_eq!(member.up(1), 7);
    blank.up(2);
}

#[test]
fn the_generated_key_is_limited_to_loopback() {
    let node = Node::on_loopback(1);
    let address = "192.0.2.1:7883".to_owned();
    node.link.set_peers(vec![Peer { node: NodeId::new(2), address }]);
    assert_eq!(node.link.figures(), [], "not even a peer");
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a port");
    let config = LinkConfig {
        socket,
        certificates: loopback_key(),
        certificates_check: CERTIFICATES_CHECK,
        local_node: local_node("cluster", 1, 1),
        seed: 1,
    };
    let refused = Link::open(config, Arc::new(|| {})).err();
    assert!(matches!(refused, Some(LinkError::Tls(TlsError::NotLoopback(_)))), "{refused:?}");
}

#[test]
fn a_frame_over_the_limit_is_not_sent() {
    let (one, _two) = pair();
    let large = app(vec![0; FRAME_BYTES_MAX]);
    assert_eq!(one.link.send(NodeId::new(2), Lane::Bulk, &large), Err(SendError::TooLarge));
}

#[test]
fn the_bulk_connection_opens_on_demand_and_again_after_a_loss() {
    let (mut one, mut two) = pair();
    one.wait_for_connections(1);
    one.link.send(NodeId::new(2), Lane::Bulk, &app("first")).expect("up");
    assert_eq!(two.frame(), (1, Bytes::from_static(b"first")));
    one.wait_for_connections(2);
    one.link.set_peers(Vec::new());
    two.down(1);
    connect_all(&[&one, &two]);
    two.up(1);
    let end = Instant::now() + TEST_TIMEOUT;
    while one.link.send(NodeId::new(2), Lane::Bulk, &app("second")).is_err() {
        assert!(Instant::now() < end, "it stays away");
        two.pump(Duration::from_millis(5));
    }
    assert_eq!(two.frame(), (1, Bytes::from_static(b"second")));
}

#[test]
fn a_connection_outlives_a_new_port_of_the_node_that_dials() {
    let (mut one, mut two) = pair();
    one.link.runtime.block_on(async { one.link.shared.endpoint.rebind(socket()) }).expect("another port");
    one.link.send(NodeId::new(2), Lane::Rpc, &app("moved")).expect("up");
    assert_eq!(two.frame(), (1, Bytes::from_static(b"moved")));
    two.link.send(NodeId::new(1), Lane::Rpc, &app("found")).expect("up");
    assert_eq!(one.frame(), (2, Bytes::from_static(b"found")));
}
