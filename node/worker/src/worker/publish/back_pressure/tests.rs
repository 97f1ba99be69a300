//! Workers between clients that flood, and a model of the cluster: one link that commits in order, at a fixed rate.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use holdfast_node_base::metrics::Counters;
use holdfast_node_channel::shared_state::{LeaderView, SharedState};
use holdfast_node_channel::{Event, FeedEvent, FeedRequest, Request};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::status::StatusRecorder;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::session::op::Kind;
use holdfast_node_state::session::{Outcome, Sessions};

use super::*;
use crate::worker::UnreadInput;
use crate::worker::{Conn, Worker};

const BOUND: usize = 16 << 20;
/// Bytes in a ms.
const THIN: usize = 1_250;
const FAST: usize = 100_000;
/// First bytes of a PUBLISH.
const QOS_0: u8 = 0x30;
const RETAINED_QOS_0: u8 = 0x31;
const QOS_1: u8 = 0x32;
const QOS_2: u8 = 0x34;
const PINGREQ: [u8; 2] = [0xc0, 0];
const PINGRESP: [u8; 2] = [0xd0, 0];

fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = vec![first];
    let mut length: usize = parts.iter().map(|part| part.len()).sum();
    while length > 127 {
        bytes.push(length as u8 | 128);
        length >>= 7;
    }
    bytes.push(length as u8);
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

#[derive(Clone, Copy)]
struct Message {
    first: u8,
    partition: u16,
    payload_bytes: usize,
}

fn qos1(partition: u16, payload_bytes: usize) -> Message {
    Message { first: QOS_1, partition, payload_bytes }
}

impl Message {
    /// As MQTT 3.1.1.
    fn encode(self, packet_id: u16) -> Vec<u8> {
        let route = WorkerContext::sample().route;
        let mut topics = ('a'..='z').map(String::from);
        let topic = topics.find(|topic| route.partition(topic).get() == self.partition).expect("a topic");
        let packet_id = packet_id.to_be_bytes();
        let packet_id = if self.first & 6 == 0 { &[][..] } else { &packet_id };
        packet(self.first, &[&[0, 1], topic.as_bytes(), packet_id, &vec![0; self.payload_bytes]])
    }
}

struct Client {
    worker: usize,
    key: ConnectionKey,
    /// It sends this message whenever its socket is read.
    flood: Option<Message>,
    socket: Vec<u8>,
    /// Number of messages that it has sent.
    sent: usize,
    received: Vec<u8>,
}

struct Batch {
    worker: usize,
    partition: Partition,
    count: u32,
    /// Time of its commit, ms.
    due: u64,
}

struct Node {
    workers: Vec<Worker>,
    shared: Arc<SharedState>,
    sessions: Sessions,
    clients: Vec<Client>,
    now: u64,
    bytes_per_ms: usize,
    latency_ms: u64,
    /// Time until which the link is busy, in bytes.
    link_busy_until: usize,
    link: VecDeque<Batch>,
    /// A partition that commits nothing, and its batches.
    stuck: Option<Partition>,
    stuck_batches: Vec<Batch>,
    stuck_bytes: usize,
    /// Whether the session group commits no intents.
    loses_intents: bool,
    detached: Vec<String>,
}

impl Node {
    fn new(workers: u32, bytes_per_ms: usize, latency_ms: u64) -> Self {
        Self::with_bound(workers, bytes_per_ms, latency_ms, BOUND, false)
    }

    fn with_bound(workers: u32, bytes_per_ms: usize, latency_ms: u64, bound: usize, is_single: bool) -> Self {
        let sample = WorkerContext::sample();
        let shared = Arc::new(SharedState::new(sample.route, workers as usize, is_single));
        sample.route.all_partitions().for_each(|partition| shared.set_lead(partition, LeaderView::local(1)));
        let mut settings =
            Settings { outstanding_bytes_max: bound, connections_max: 1_000, ..Settings::default() };
        settings.limits.packet_bytes_max = 8 << 20;
        let settings = Arc::new(settings);
        let new_worker = |worker| {
            let context = WorkerContext { worker, workers, shared: Arc::clone(&shared), ..sample.clone() };
            Worker::new(context, Arc::clone(&settings), WorkerCounters::new(Counters::new()))
        };
        Self {
            workers: (0..workers).map(new_worker).collect(),
            shared,
            sessions: Sessions::new(1),
            clients: Vec::new(),
            now: 0,
            bytes_per_ms,
            latency_ms,
            link_busy_until: 0,
            link: VecDeque::new(),
            stuck: None,
            stuck_batches: Vec::new(),
            stuck_bytes: 0,
            loses_intents: false,
            detached: Vec::new(),
        }
    }

    /// Connects a client with a durable session and a Keep Alive in seconds. Returns its number.
    fn connect(&mut self, keep_alive: u8) -> usize {
        let number = self.clients.len();
        let worker = number % self.workers.len();
        let key = self.workers[worker].accept(([127, 0, 0, 1], 9).into());
        let client_id = format!("{number:04}");
        let socket = packet(0x10, &[b"\0\x04MQTT\x04\0\0", &[keep_alive, 0, 4], client_id.as_bytes()]);
        self.clients.push(Client { worker, key, flood: None, socket, sent: 0, received: Vec::new() });
        self.run(2);
        assert_eq!(std::mem::take(&mut self.clients[number].received), [0x20, 2, 0, 0]);
        number
    }

    /// Connects clients that begin to flood at the same time.
    fn flood(&mut self, clients: usize, message: Message) -> Range<usize> {
        let first = self.clients.len();
        for _ in 0..clients {
            self.connect(0);
        }
        self.clients[first..].iter_mut().for_each(|client| client.flood = Some(message));
        first..first + clients
    }

    fn conn(&mut self, client: usize) -> &mut Conn {
        let Client { worker, key, .. } = self.clients[client];
        self.workers[worker].conn(key).expect("it is connected")
    }

    fn is_paused(&mut self, client: usize) -> bool {
        self.conn(client).listed.has(List::Paused)
    }

    fn lose_leader(&mut self, partition: u16) {
        self.stuck = Some(Partition::new(partition));
        self.shared.set_lead(Partition::new(partition), LeaderView::unknown(2));
    }

    fn elect_leader(&mut self) {
        self.shared.set_lead(self.stuck.take().expect("it had none"), LeaderView::local(2));
        self.stuck_batches.drain(..).rev().for_each(|batch| self.link.push_front(batch));
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1;
            for (number, worker) in (0..).zip(&mut self.workers) {
                worker.now = Now { monotonic: self.now, group: 50_000 + self.now };
                if self.now % 50 == number {
                    worker.tick(|_| false, &UnreadInput::NONE);
                }
            }
            while let Some(batch) = self.link.pop_front_if(|batch| batch.due <= self.now) {
                let Batch { worker, partition, count, .. } = batch;
                self.workers[worker].event(Event::Settled { partition, count, refused: None });
            }
            for client in &mut self.clients {
                client.exchange(&mut self.workers[client.worker]);
            }
            for worker in 0..self.workers.len() {
                let mut out = Outgoing::new(self.workers.len());
                self.workers[worker].end_turn(&mut out);
                out.requests.into_iter().for_each(|request| self.handle(worker, request));
            }
        }
    }

    fn handle(&mut self, worker: usize, request: Request) {
        match request {
            Request::Publish(batch) => {
                let bytes = batch.records.bytes();
                let batch =
                    Batch { worker, partition: batch.partition, count: batch.records.count(), due: 0 };
                if self.stuck == Some(batch.partition) {
                    self.stuck_bytes += bytes;
                    return self.stuck_batches.push(batch);
                }
                self.link_busy_until =
                    self.link_busy_until.max(self.now as usize * self.bytes_per_ms) + bytes;
                let due = (self.link_busy_until / self.bytes_per_ms) as u64 + self.latency_ms;
                self.link.push_back(Batch { due, ..batch });
            }
            Request::SessionOp { op, .. } if self.loses_intents && matches!(*op, Kind::Intents(_)) => {}
            Request::SessionOp { from, op, .. } => {
                let event = match (self.sessions.apply(0, &op, &mut Changes::default()), &*op) {
                    (Outcome::Attached, Kind::Attach(op)) => Event::Attached(
                        from.connection,
                        self.sessions.attached(&op.client_id).expect("it is"),
                    ),
                    (outcome, _) => Event::OpCommitted {
                        connection: from.connection,
                        tag: from.tag,
                        outcome: Ok(outcome),
                    },
                };
                self.workers[worker].event(event);
            }
            Request::Barrier(from, _) => {
                let starts = Arc::from([0; 4]);
                self.workers[worker].event(Event::BarrierPassed {
                    connection: from.connection,
                    tag: from.tag,
                    starts,
                });
            }
            Request::UnansweredSessionOp { op, .. } => {
                if let Kind::Detach(detach) = *op {
                    self.detached.push(detach.client_id);
                }
            }
            _ => {}
        }
    }

    /// Sends a message of a client. Returns the time until its PUBACK, ms.
    fn round_trip(&mut self, client: usize, message: Message) -> u64 {
        let began = self.now;
        self.clients[client].socket = message.encode(1);
        while self.clients[client].received.is_empty() {
            assert!(self.now < began + 20_000, "no PUBACK");
            self.run(1);
        }
        assert_eq!(std::mem::take(&mut self.clients[client].received), [0x40, 2, 0, 1]);
        self.now - began
    }

    /// The longest round trip of a client that sends small messages to partition 0 for this time, ms.
    fn slowest_round_trip(&mut self, client: usize, ms: u64) -> u64 {
        let end = self.now + ms;
        let mut slowest = 0;
        while self.now < end {
            self.run(37);
            slowest = slowest.max(self.round_trip(client, qos1(0, 100)));
        }
        slowest
    }

    /// The part of this time in which the link carries bytes, percent.
    fn utilization(&mut self, ms: u64) -> u64 {
        let mut busy = 0;
        for _ in 0..ms {
            self.run(1);
            let now = self.now as usize * self.bytes_per_ms;
            busy += self.link_busy_until.saturating_sub(now).min(self.bytes_per_ms);
        }
        (100 * busy / self.bytes_per_ms) as u64 / ms
    }
}

impl Client {
    /// Does what the driver does with a socket. A read ends with a whole packet.
    fn exchange(&mut self, worker: &mut Worker) {
        for _ in 0..4 {
            let Some(conn) = worker.conn(self.key) else { return };
            self.received.append(&mut conn.output);
            if conn.reads_paused() {
                return;
            }
            while let Some(message) = self.flood.filter(|_| self.socket.len() < 60_000) {
                self.sent += 1;
                self.socket.append(&mut message.encode((self.sent % 65_535) as u16 + 1));
            }
            let bytes =
                std::mem::take(if conn.input.is_empty() { &mut self.socket } else { &mut conn.input });
            if bytes.is_empty() {
                return;
            }
            let used = worker.input(self.key, &bytes);
            worker.conn(self.key).expect("only the test removes it").input = bytes[used..].to_vec();
        }
    }
}

#[test]
fn a_flood_on_a_thin_link_delays_another_client_by_less_than_a_second() {
    for (workers, clients, bytes) in [(1, 1, 20_000), (1, 50, 20_000), (8, 50, 20_000), (8, 50, 200)] {
        for first in [QOS_1, QOS_2, RETAINED_QOS_0] {
            let case = format!("{workers} workers, {clients} clients, {bytes} bytes, {first:#x}");
            let mut node = Node::new(workers, THIN, 10);
            let quiet = node.connect(0);
            node.flood(clients, Message { first, ..qos1(0, bytes) });
            let slowest = node.slowest_round_trip(quiet, 5_000);
            assert!(slowest < 1_000, "{case}: {slowest} ms");
            assert!(node.utilization(2_000) >= 95, "{case}");
        }
    }
}

#[test]
fn each_of_a_thousand_floods_of_small_messages_is_acknowledged_every_few_seconds() {
    // The link carries about 2,000 of them a second.
    let mut node = Node::new(2, 200, 10);
    let floods = node.flood(1_000, qos1(0, 80));
    node.run(3_000);
    for _ in 0..2 {
        node.clients.iter_mut().for_each(|client| client.received.clear());
        node.run(3_000);
        assert_eq!(floods.clone().filter(|client| node.clients[*client].received.is_empty()).count(), 0);
    }
}

#[test]
fn light_devices_that_fill_a_slow_partition_starve_none_that_was_paused() {
    let mut node = Node::new(1, FAST, 6_000);
    let devices: Vec<usize> = (0..200).map(|_| node.connect(0)).collect();
    for second in 1..=24 {
        for device in &devices {
            node.clients[*device].socket.extend(qos1(0, 500).encode(second));
            if second == 16 {
                node.clients[*device].received.clear();
            }
        }
        node.run(1_000);
    }
    let starved = devices.iter().filter(|device| node.clients[**device].received.is_empty());
    assert_eq!(starved.count(), 0);
}

#[test]
fn light_devices_that_fill_a_slow_partition_starve_no_large_message() {
    let mut node = Node::new(1, FAST, 6_000);
    let devices: Vec<usize> = (0..150).map(|_| node.connect(0)).collect();
    let camera = node.connect(0);
    for second in 1..=30 {
        if second == 10 {
            node.clients[camera].socket = qos1(0, 50_000).encode(1);
        }
        for device in &devices {
            node.clients[*device].socket.extend(qos1(0, 500).encode(second));
            node.run(7);
        }
    }
    assert_eq!(node.clients[camera].received, [0x40, 2, 0, 1]);
}

#[test]
fn a_flood_over_all_partitions_has_one_budget() {
    let mut node = Node::new(4, THIN, 10);
    let quiet = node.connect(0);
    for (client, partition) in node.flood(16, qos1(0, 20_000)).zip((0..16).map(|number| number / 4)) {
        node.clients[client].flood = Some(qos1(partition, 20_000));
    }
    let slowest = node.slowest_round_trip(quiet, 10_000);
    assert!(slowest < 1_000, "{slowest} ms");
}

#[test]
fn a_small_message_waits_for_one_large_message_of_the_node_and_all_large_ones_get_their_turn() {
    let mut node = Node::new(4, THIN, 10);
    let quiet = node.connect(0);
    let flooders = node.flood(6, qos1(0, 4_000_000));
    let slowest = node.slowest_round_trip(quiet, 40_000);
    assert!(slowest < 4_000_000 / THIN as u64 + 100, "{slowest} ms");
    assert!(node.utilization(5_000) >= 95);
    assert!(flooders.into_iter().all(|client| !node.clients[client].received.is_empty()));
}

#[test]
fn each_flooding_client_gets_half_of_an_equal_share_whatever_the_size_of_its_messages() {
    let mut node = Node::new(1, THIN, 10);
    let sizes = [1_000, 20_000, 200_000];
    for bytes in sizes {
        node.flood(1, qos1(0, bytes));
    }
    node.run(20_000);
    for (client, bytes) in node.clients.iter().zip(sizes) {
        let acknowledged = client.received.len() / 4 * bytes;
        // The room that one commit frees is given away at once, and a client can fill only what has been read of its socket.
        assert!(
            acknowledged > 20_000 * THIN / sizes.len() / 2,
            "{acknowledged} bytes in messages of {bytes}"
        );
    }
}

#[test]
fn a_fast_link_is_full_after_a_few_round_trips() {
    for (workers, clients, bytes, latency_ms) in
        [(2, 50, 1_000, 5), (1, 1, 16_384, 5), (1, 1, 16_384, 120), (2, 4, 1_000_000, 120)]
    {
        let mut node = Node::new(workers, FAST, latency_ms);
        node.flood(clients, qos1(0, bytes));
        node.run(12 * latency_ms + 100);
        let percent = node.utilization(500);
        assert!(percent >= 95, "{clients} clients, {bytes} bytes, {latency_ms} ms: {percent} %");
    }
}

#[test]
fn a_partition_without_a_leader_slows_no_publisher_of_another() {
    let mut node = Node::new(1, FAST, 5);
    let stuck = node.flood(1, qos1(1, 16_384)).start;
    let device = node.connect(0);
    node.run(1_000);
    node.lose_leader(1);
    node.run(200);
    assert!(node.is_paused(stuck) && node.stuck_bytes <= BOUND + 2 * BASE_BYTES, "{}", node.stuck_bytes);
    node.flood(1, qos1(0, 16_384));
    node.run(200);
    assert!(node.utilization(500) >= 95);
    node.elect_leader();
    assert!(node.round_trip(device, qos1(1, 100)) < 500);
}

#[test]
fn a_partition_whose_leader_commits_nothing_gives_the_budget_of_the_node_back() {
    let mut node = Node::new(2, FAST, 5);
    let other = node.connect(0);
    node.stuck = Some(Partition::new(1));
    node.flood(1, qos1(1, 16_384));
    node.run(100);
    assert!(node.round_trip(other, qos1(0, 100)) < 20);
    assert!(node.round_trip(other, qos1(0, 100_000)) < 10_200);
    node.run(5_000);
    assert!(node.round_trip(other, qos1(0, 100_000)) < 20);
}

#[test]
fn qos_2_of_a_session_group_without_a_leader_holds_up_no_partition() {
    let mut node = Node::new(1, FAST, 5);
    let other = node.connect(0);
    node.loses_intents = true;
    let client = node.flood(1, Message { first: QOS_2, ..qos1(0, 20_000) }).start;
    node.run(100);
    assert!(node.is_paused(client));
    // As when its group is stale.
    node.workers[0].remove(node.clients[client].key);
    assert!(node.round_trip(other, qos1(0, 100_000)) < 100);
}

#[test]
fn a_device_is_read_while_its_partition_has_no_leader() {
    let mut node = Node::new(1, THIN, 10);
    node.lose_leader(0);
    let flooder = node.flood(1, qos1(0, 20_000)).start;
    let device = node.connect(0);
    for packet_id in 1..100 {
        node.clients[device].socket = [qos1(0, 100).encode(packet_id), PINGREQ.to_vec()].concat();
        node.run(2);
        assert_eq!(std::mem::take(&mut node.clients[device].received), PINGRESP);
    }
    assert!(node.is_paused(flooder) && node.stuck_bytes < 2 * BASE_BYTES);
}

#[test]
fn qos_0_behind_a_stuck_retained_message_stops_only_its_own_client() {
    let mut node = Node::new(1, FAST, 5);
    node.lose_leader(1);
    let other = node.connect(0);
    let client = node.connect(0);
    node.clients[client].socket = Message { first: RETAINED_QOS_0, ..qos1(1, 10) }.encode(0);
    node.clients[client].flood = Some(Message { first: QOS_0, ..qos1(0, 1_000) });
    node.run(200);
    assert!(node.is_paused(client) && node.clients[client].sent < 500);
    assert!(node.round_trip(other, qos1(0, 100_000)) < 20);
    node.elect_leader();
    node.run(10);
    assert!(node.clients[client].sent > 1_000);
}

#[test]
fn at_the_hard_bound_only_publishes_wait() {
    let mut node = Node::new(1, THIN, 10);
    let publisher = node.connect(0);
    node.shared.add_qos0_bytes(0, BOUND + 1);
    node.clients[publisher].socket = Message { first: QOS_0, ..qos1(0, 10) }.encode(0);
    let other = node.connect(0);
    node.clients[other].socket = [&PINGREQ[..], &packet(0x82, &[&[0, 1, 0, 1, b'x', 1]])].concat();
    node.run(10);
    assert_eq!(node.clients[other].received, [0xd0, 0, 0x90, 3, 0, 1, 1]);
    assert!(node.workers[0].must_pause_publishers() && node.is_paused(publisher));
    node.shared.remove_qos0_bytes(0, BOUND + 1);
    node.run(1);
    assert!(!node.is_paused(publisher) && node.conn(publisher).input.is_empty());
}

#[test]
fn reads_get_short_when_paused_connections_hold_much_input() {
    let mut node = Node::new(1, THIN, 10);
    let key = node.connect(0);
    let key = node.clients[key].key;
    assert_eq!(node.workers[0].read_bytes_max(key), usize::MAX);
    let flooders = node.flood(400, qos1(0, 1_000));
    node.run(2);
    assert_eq!(node.workers[0].read_bytes_max(key), 2_048);
    flooders.for_each(|client| node.workers[0].remove(node.clients[client].key));
    assert_eq!(node.workers[0].read_bytes_max(key), usize::MAX);
}

#[test]
fn a_paused_client_outlives_its_keep_alive_gets_its_messages_and_goes_on_in_order() {
    let mut node = Node::new(1, THIN, 10);
    let other = node.connect(0);
    let client = node.connect(1);
    node.clients[client].socket = packet(0x82, &[&[0, 1, 0, 1, b'#', 0]]);
    node.run(10);
    node.clients[client].received.clear();
    node.lose_leader(1);
    let publishes = (1..=100).flat_map(|packet_id| qos1(1, 20_000).encode(packet_id));
    node.clients[client].socket = publishes.chain(PINGREQ).collect();
    node.run(10_000);
    let news = Message { first: QOS_0, ..qos1(0, 10) }.encode(0);
    node.clients[other].socket.clone_from(&news);
    node.run(10);
    assert!(node.is_paused(client));
    assert_eq!(std::mem::take(&mut node.clients[client].received), news);

    node.elect_leader();
    node.run(2_000);
    let mut received = std::mem::take(&mut node.clients[client].received);
    let at = received.iter().position(|byte| *byte == PINGRESP[0]).expect("a PINGRESP");
    received.drain(at..at + 2);
    assert_eq!(received, Vec::from_iter((1..=100).flat_map(|packet_id| [0x40, 2, 0, packet_id])));
}

#[test]
fn a_paused_client_that_is_taken_over_ends_behind_what_was_read_and_frees_its_place() {
    let mut node = Node::new(1, THIN, 10);
    let flooders = node.flood(2, qos1(0, 20_000));
    node.run(1_000);
    assert!(node.is_paused(flooders.start));
    let connection = node.clients[flooders.start].key;
    node.workers[0].event(Event::CloseConnection { connection, taken_over: true });
    assert_eq!(node.workers[0].publisher.back_pressure.places.len(), 1);
    node.run(1);
    assert!(node.detached.is_empty(), "its will follows its unsettled messages");
    assert!(node.utilization(1_000) >= 95);
    assert_eq!(node.detached, ["0000"]);
}

#[test]
fn a_bridge_is_slowed_like_a_client_and_hears_of_each_handled_byte() {
    let mut node = Node::new(1, THIN, 10);
    let quiet = node.connect(0);
    let document = serde_json::json!({ "kind": "mqtt", "server": "mqtt://127.0.0.1:9", "client_id": "site", "out": [{ "filter": "up" }] });
    let assignment = Assignment {
        name: "site".to_owned(),
        settings: Arc::new(IntegrationSettings::parse(document.as_object().unwrap()).unwrap()),
        role: None,
        status: Arc::new(StatusRecorder::new("site")),
        cluster: String::new(),
        node: 1,
        boot: 1,
        publisher: 1,
        lease_end: Arc::default(),
        created_at: Vec::new(),
        partitions: 4,
        former_partitions: Vec::new(),
        version: 1,
        unchanged_since: 1,
        was_reconfigured: false,
    };
    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    node.workers[0].event(Event::Feed(FeedRequest::Open(Arc::new(assignment), sender)));
    node.run(5);
    let Ok(FeedEvent::Opened(feed)) = events.try_recv() else { panic!("the feed is not open") };
    // In MQTT 5.0 the first zero of the payload is the length of the properties.
    let packets = Vec::from_iter((1..=200).flat_map(|packet_id| qos1(0, 20_000).encode(packet_id)));
    let sent_bytes = packets.len();
    node.workers[0].event(Event::Feed(FeedRequest::Packets(feed.connection, packets)));
    assert!(node.slowest_round_trip(quiet, 4_000) < 1_000);
    let handled = std::iter::from_fn(|| events.try_recv().ok()).map(|event| match event {
        FeedEvent::Handled(bytes) => bytes,
        _ => 0,
    });
    assert_eq!(handled.sum::<usize>(), sent_bytes);
}

#[test]
fn workers_take_turns_with_messages_above_their_bound() {
    let mut node = Node::with_bound(8, FAST, 10, 100_000, true);
    node.flood(8, qos1(0, 400_000));
    for _ in 0..400 {
        node.run(1);
        assert!(node.link.len() <= 2, "{} messages are under way", node.link.len());
    }
    let sent: Vec<usize> = node.clients.iter().map(|client| client.sent).collect();
    assert!(sent.iter().all(|count| *count >= 4), "{sent:?}");
}
