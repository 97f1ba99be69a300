//! Wildcard subscriptions on a simulated cluster whose nodes lack some partitions: what they cost, and that they miss nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Packet, Publish};

use super::cluster::{Cluster, ClusterPlan};
use crate::sim::node_config::FixedTiming;
use crate::sim::socket::Socket;

const NODES: usize = 6;
const PARTITIONS: u16 = 12;
const PUBLISHER: u64 = 0;
/// More filters than a session asks for ahead of their turn.
const DEVICES: usize = 100;

/// A message that a subscriber has got.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Received {
    topic: String,
    payload: Vec<u8>,
    retain: bool,
}

/// All clients are connected to the first node.
struct Clients {
    cluster: Cluster,
    /// CONNACKs, SUBACKs and PUBACKs.
    answers: usize,
    received: Vec<Received>,
    /// By client: the start of a packet. A socket holds no large one.
    inputs: BTreeMap<u64, Vec<u8>>,
    /// Whether the subscribers leave their sockets unread.
    is_stalled: bool,
}

impl Clients {
    fn new() -> Self {
        let timing = Some(FixedTiming { commit_interval: Duration::ZERO, sync: Duration::from_millis(1) });
        let plan =
            ClusterPlan { nodes: NODES, partitions: PARTITIONS, session_groups: 1, is_fleet: false, timing };
        let cluster = Cluster::found(&plan).unwrap();
        let mut clients =
            Self { cluster, answers: 0, received: Vec::new(), inputs: BTreeMap::new(), is_stalled: false };
        clients.connect(0);
        clients
    }

    fn micros(&self) -> u64 {
        self.cluster.time.micros()
    }

    fn output(&mut self, client: u64) -> &mut Vec<u8> {
        &mut self.cluster.sockets.get_mut(&client).unwrap().to_worker
    }

    fn connect(&mut self, receive_maximum: u16) -> u64 {
        let client = self.cluster.sockets.len();
        let client_id = &format!("client-{client}");
        self.cluster.sockets.insert(client as u64, Socket::new(client, client_id, (0, 0)));
        let connect =
            Connect { level: Level::V5, client_id, clean: true, keep_alive: 0, expiry: 0, receive_maximum };
        wire::connect(self.output(client as u64), &connect);
        self.await_answers(1);
        client as u64
    }

    /// Gives each device three retained messages, and returns with the last PUBACK.
    fn retain(&mut self, payload: &[u8]) {
        for (packet_id, Received { topic, .. }) in (1..).zip(&messages(DEVICES, payload, true)) {
            let publish = Publish { topic, payload, qos: 1, dup: false, retain: true, packet_id };
            wire::publish(self.output(PUBLISHER), Level::V5, &publish);
        }
        self.await_answers(3 * DEVICES);
    }

    /// Every other filter begins with a wildcard.
    fn subscribe(&mut self, client: u64, devices: usize) {
        let filter = |device: usize| format!("{}/{device}/#", ["device", "+"][device % 2]);
        let filters: Vec<String> = (0..devices).map(filter).collect();
        let filters: Vec<(&str, u8)> = filters.iter().map(|filter| (&**filter, 1)).collect();
        wire::subscribe(self.output(client), Level::V5, 1, &filters);
        self.await_answers(1);
    }

    fn await_answers(&mut self, count: usize) {
        let wanted = self.answers + count;
        self.run_until(|clients| clients.answers >= wanted);
    }

    /// The next messages, sorted.
    fn take(&mut self, count: usize) -> Vec<Received> {
        self.run_until(|clients| clients.received.len() >= count);
        let mut taken: Vec<_> = self.received.drain(..count).collect();
        taken.sort();
        taken
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.micros() + 30_000_000;
        while !is_done(self) {
            assert!(self.micros() < deadline, "{} messages have come", self.received.len());
            self.step(1_000);
        }
    }

    /// Subscribes a client that takes one message and no more. So the last filters are searched long after their barrier.
    fn subscribe_and_stall(&mut self) {
        let client = self.connect(1);
        self.subscribe(client, DEVICES);
        self.is_stalled = true;
        (0..100).for_each(|_| self.step(1_000));
    }

    /// Cuts off the leader of a partition that the first node lacks.
    fn isolate_a_leader(&mut self, micros: u64) {
        let first = &self.cluster.nodes[0];
        let remote = first.route.all_partitions().find(|one| !first.shared.is_local(one.group())).unwrap();
        let (_, leader) = self.cluster.network.leaders()[&remote.group().get()];
        for other in (0..NODES).filter(|other| *other != leader) {
            self.cluster.network.cut(leader, other, self.micros() + micros);
            self.cluster.network.cut(other, leader, self.micros() + micros);
        }
    }

    fn step(&mut self, micros: u64) {
        self.cluster.advance(micros);
        (0..self.cluster.sockets.len() as u64).for_each(|client| self.cluster.read(client));
        self.cluster.run_turns(|_| {}).unwrap();
        for (client, socket) in
            self.cluster.sockets.iter_mut().filter(|(client, _)| **client == PUBLISHER || !self.is_stalled)
        {
            let input = self.inputs.entry(*client).or_default();
            input.append(&mut socket.to_client);
            while let Some((packet, bytes)) = wire::take(input, Level::V5).unwrap() {
                match packet {
                    Packet::Publish { packet_id, topic, payload, retain, .. } => {
                        let topic = String::from_utf8(topic.to_vec()).unwrap();
                        self.received.push(Received { topic, payload: payload.to_vec(), retain });
                        wire::ack(&mut socket.to_worker, Ack::Puback, packet_id);
                    }
                    Packet::Suback { codes: [1, ..], .. }
                    | Packet::Connack { code: 0, .. }
                    | Packet::Ack { code: ..0x80, .. } => self.answers += 1,
                    other => panic!("{} got {other:?}", socket.client_id),
                }
                input.drain(..bytes);
            }
        }
    }
}

/// The three messages of each of the first devices, sorted.
fn messages(devices: usize, payload: &[u8], retain: bool) -> Vec<Received> {
    let message = |number: usize| {
        let topic = format!("device/{}/{}", number / 3, number % 3);
        Received { topic, payload: payload.to_vec(), retain }
    };
    let mut all: Vec<_> = (0..3 * devices).map(message).collect();
    all.sort();
    all
}

#[test]
fn the_queries_and_frames_of_a_subscribe_do_not_grow_with_its_filters() {
    let mut clients = Clients::new();
    clients.retain(b"kept");
    let [one, many] = [1, 60].map(|devices| {
        let client = clients.connect(0);
        (0..50).for_each(|_| clients.step(20_000));
        let counts = |clients: &Clients| {
            [
                clients.cluster.nodes[0].hub.entries_and_queries().1,
                clients.cluster.network.frame_counts().sent,
            ]
        };
        let before = counts(&clients);
        let end = clients.micros() + 100_000;
        clients.subscribe(client, devices);
        assert_eq!(clients.take(3 * devices), messages(devices, b"kept", true));
        clients.run_until(|clients| clients.micros() >= end);
        let after = counts(&clients);
        [after[0] - before[0], after[1] - before[1]]
    });
    // The time may include a renewal of the lease, and a heartbeat between each two nodes.
    let heartbeats = (NODES * NODES) as u64;
    assert!(many[0] <= one[0] + 2 && many[1] <= one[1] + heartbeats + 10, "{many:?} against {one:?}");
}

#[test]
fn a_subscribe_gets_what_was_just_acknowledged_and_then_what_has_replaced_it() {
    // A prefetched page holds all messages of a device, one of them, or none.
    for acknowledged in [&b"acknowledged"[..], &[7; 3_000], &[7; 5_000]] {
        let mut clients = Clients::new();
        clients.retain(b"older");
        let client = clients.connect(0);
        clients.retain(acknowledged);
        clients.subscribe(client, 1);
        assert_eq!(clients.take(3), messages(1, acknowledged, true));
        wire::disconnect(clients.output(client));
        clients.subscribe_and_stall();
        clients.retain(b"later");
        clients.is_stalled = false;
        assert_eq!(clients.take(3 * DEVICES), messages(DEVICES, acknowledged, true));
        assert_eq!(clients.take(3 * DEVICES), messages(DEVICES, b"later", false));
    }
}

#[test]
fn no_retained_message_is_missing_after_lost_frames_or_a_lost_leader() {
    // The first is too short for an election, and the second outlasts the test.
    for micros in [400_000, 60_000_000] {
        let mut clients = Clients::new();
        clients.retain(b"kept");
        clients.subscribe_and_stall();
        clients.isolate_a_leader(micros);
        clients.is_stalled = false;
        let began = clients.micros();
        assert_eq!(clients.take(3 * DEVICES), messages(DEVICES, b"kept", true));
        assert!(clients.micros() - began < 5_000_000, "live messages would have passed them");
    }
}

#[test]
fn a_subscribe_gets_what_the_successor_of_a_deposed_leader_has_stored() {
    let mut clients = Clients::new();
    clients.retain(b"older");
    let client = clients.connect(0);
    clients.isolate_a_leader(60_000_000);
    clients.retain(b"newer");
    clients.cluster.network.heal();
    clients.subscribe(client, DEVICES);
    assert_eq!(clients.take(3 * DEVICES), messages(DEVICES, b"newer", true));
}
