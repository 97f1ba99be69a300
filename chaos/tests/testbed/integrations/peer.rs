//! The broker at the other end of a bridge. The test writes each of its packets.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use holdfast_chaos::sim::{TargetConnection, Testbed};
use serde_json::{Value, json};

use crate::helpers::cluster::{Actor, Cluster, Node};
use crate::helpers::integration::{Integration, merged};
use crate::helpers::packets::{
    CONNACK, Message, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Packet, Properties, SUBACK, SUBSCRIBE,
    UNSUBACK, UNSUBSCRIBE,
};

/// The settings of a bridge to the host `hub`, with mappings that have no prefixes. It sends no ping during a test.
pub(super) fn bridge_settings(outgoing: &[&str], incoming: &[&str], changes: Value) -> Value {
    let mappings =
        |filters: &[&str]| Value::from_iter(filters.iter().map(|filter| json!({ "filter": filter })));
    let settings = json!({
        "kind": "mqtt", "server": "mqtt://hub", "client_id": "site7", "out": mappings(outgoing), "in": mappings(incoming),
        "keep_alive": "10m", "retry": { "delay": "20ms", "delay_max": "200ms" },
    });
    merged(settings, changes)
}

/// Saves them under the name `bridge`.
#[track_caller]
pub(super) fn bridge(node: &Node, outgoing: &[&str], incoming: &[&str], changes: Value) -> Integration {
    node.integration("bridge").put(bridge_settings(outgoing, incoming, changes))
}

/// The retained values of a node, by topic.
#[track_caller]
pub(super) fn retained(node: &Node, filter: &str) -> BTreeMap<String, String> {
    let found = node.client("").connect().subscribe(filter, 0).drain();
    found.iter().filter(|one| one.retain).map(|one| (one.topic.clone(), one.text())).collect()
}

/// The connections to a host that the test has not taken yet.
struct Backlog {
    host: String,
    connections: Vec<TargetConnection>,
}

impl Actor for Backlog {
    fn turn(&mut self, testbed: &mut Testbed) {
        self.connections.extend(std::iter::from_fn(|| testbed.targets.accept(&self.host)));
        self.connections.iter_mut().for_each(TargetConnection::transfer);
    }
}

impl Actor for TargetConnection {
    fn turn(&mut self, _: &mut Testbed) {
        self.transfer();
    }
}

pub(super) struct Listener {
    cluster: Cluster,
    backlog: Rc<RefCell<Backlog>>,
}

impl Listener {
    pub(super) fn new(cluster: &Cluster, host: &str) -> Self {
        cluster.testbed().targets.listen(host);
        let backlog = cluster.add(Backlog { host: host.to_owned(), connections: Vec::new() });
        Self { cluster: cluster.clone(), backlog }
    }

    /// Whether a connection waits that has sent something.
    pub(super) fn has_caller(&self) -> bool {
        self.backlog.borrow().connections.iter().any(|connection| !connection.input.is_empty())
    }

    /// Waits for the next CONNECT, and does not answer it.
    #[track_caller]
    pub(super) fn caller(&self) -> Peer {
        let connection = self.cluster.wait_for("a CONNECT", || {
            let waiting = &mut self.backlog.borrow_mut().connections;
            Some(waiting.remove(waiting.iter().position(|connection| !connection.input.is_empty())?))
        });
        let connection = self.cluster.add(connection);
        let mut peer = Peer { cluster: self.cluster.clone(), connection, connect: Vec::new() };
        peer.connect = peer.expect(1).body;
        peer
    }

    /// Accepts the next connection with a new session.
    #[track_caller]
    pub(super) fn accept(&self) -> Peer {
        self.caller().connack(false, 0, &Properties::default())
    }

    /// Accepts the next connection with Session Present.
    #[track_caller]
    pub(super) fn resume(&self) -> Peer {
        self.caller().connack(true, 0, &Properties::default())
    }
}

/// One connection of a bridge. Dropping it closes the connection.
pub(super) struct Peer {
    cluster: Cluster,
    connection: Rc<RefCell<TargetConnection>>,
    /// The body of its CONNECT.
    connect: Vec<u8>,
}

impl Peer {
    fn version(&self) -> u8 {
        self.connect[6] & 0x7F
    }

    pub(super) fn has_bridge_bit(&self) -> bool {
        self.connect[6] >= 0x80
    }

    pub(super) fn connect_flags(&self) -> u8 {
        self.connect[7]
    }

    /// Whether the CONNECT has these bytes.
    pub(super) fn has_sent(&self, part: &[u8]) -> bool {
        self.connect.windows(part.len()).any(|window| window == part)
    }

    pub(super) fn connack(self, is_present: bool, reason: u8, properties: &Properties) -> Self {
        let body = [vec![u8::from(is_present), reason], properties.encode(self.version())].concat();
        self.send_packet(&Packet::new(CONNACK, body));
        self
    }

    pub(super) fn send_packet(&self, packet: &Packet) -> &Self {
        self.send_bytes(packet.encode())
    }

    /// Sends a PUBLISH, and does not wait.
    pub(super) fn send(&self, packet_id: u16, message: Message) -> &Self {
        self.send_bytes(Message { packet_id, ..message }.encode(self.version()))
    }

    fn send_bytes(&self, mut bytes: Vec<u8>) -> &Self {
        let connection = &mut *self.connection.borrow_mut();
        connection.output.append(&mut bytes);
        connection.transfer();
        self
    }

    /// Sends a message to the end of its exchange. Nothing else may be on its way to this connection.
    #[track_caller]
    pub(super) fn publish(&self, message: Message) -> &Self {
        let qos = message.qos;
        self.send(1, message);
        match qos {
            0 => self,
            1 => self.expect_ack(PUBACK, 1),
            _ => self.expect_ack(PUBREC, 1).acknowledge(PUBREL, 1, 0).expect_ack(PUBCOMP, 1),
        }
    }

    pub(super) fn acknowledge(&self, kind: u8, packet_id: u16, reason: u8) -> &Self {
        self.send_packet(&Packet::acknowledgement(kind, packet_id, reason))
    }

    /// The next packet, if it has arrived.
    pub(super) fn take(&self) -> Option<Packet> {
        let input = &mut self.connection.borrow_mut().input;
        let mut rest = &input[..];
        let packet = Packet::take(&mut rest)?;
        let used = input.len() - rest.len();
        input.drain(..used);
        Some(packet)
    }

    /// Waits for the next packet. `None`: the bridge has closed the connection.
    #[track_caller]
    pub(super) fn receive(&self) -> Option<Packet> {
        self.cluster.wait_for("a packet of the bridge", || {
            let next = self.take();
            (next.is_some() || self.connection.borrow().has_ended).then_some(next)
        })
    }

    /// The next packet, which has to be of this kind.
    #[track_caller]
    pub(super) fn expect(&self, kind: u8) -> Packet {
        let packet = self.receive().expect("the connection is open");
        assert_eq!(packet.kind, kind, "{packet:?}");
        packet
    }

    /// The next packet has to be this acknowledgement, without an error.
    #[track_caller]
    pub(super) fn expect_ack(&self, kind: u8, packet_id: u16) -> &Self {
        assert_eq!(self.expect(kind), Packet::acknowledgement(kind, packet_id, 0));
        self
    }

    /// The next packet, which has to be a PUBLISH.
    #[track_caller]
    pub(super) fn message(&self) -> Message {
        Message::decode(&self.expect(PUBLISH), self.version())
    }

    /// The same for QoS 1, with a PUBACK of this reason.
    #[track_caller]
    pub(super) fn answer_message(&self, reason: u8) -> Message {
        let message = self.message();
        self.acknowledge(PUBACK, message.packet_id, reason);
        message
    }

    /// Answers a SUBSCRIBE with a reason code. Returns its filter, and the options behind it.
    #[track_caller]
    pub(super) fn answer_subscribe(&self, code: u8) -> Vec<u8> {
        self.answer_request(SUBSCRIBE, SUBACK, &[code])
    }

    /// Answers an UNSUBSCRIBE of MQTT 3.1.1, and returns its filter.
    #[track_caller]
    pub(super) fn answer_unsubscribe(&self) -> Vec<u8> {
        self.answer_request(UNSUBSCRIBE, UNSUBACK, &[])
    }

    #[track_caller]
    fn answer_request(&self, kind: u8, answer: u8, codes: &[u8]) -> Vec<u8> {
        let request = self.expect(kind).body;
        let no_properties = Properties::default().encode(self.version());
        self.send_packet(&Packet::new(answer, [&request[..2], &no_properties, codes].concat()));
        request[4 + no_properties.len()..].to_vec()
    }
}
