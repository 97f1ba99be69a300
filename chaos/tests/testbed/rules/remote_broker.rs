//! The other side of a bridge. It grants all that the bridge asks for, and sends the messages of the test.

use std::cell::RefCell;
use std::rc::Rc;

use holdfast_chaos::sim::{TargetConnection, Testbed};
use serde_json::{Value, json};

use crate::helpers::cluster::{Actor, Node};
use crate::helpers::integration::Integration;
use crate::helpers::packets::{
    CONNACK, Message, PINGREQ, PINGRESP, PUBREC, PUBREL, Packet, SUBACK, SUBSCRIBE,
};
use crate::helpers::users::merged;

const HOST: &str = "remote";
const CONNECT: u8 = 1;

#[derive(Default)]
struct Peer {
    connection: Option<TargetConnection>,
    has_subscriber: bool,
}

impl Actor for Peer {
    fn turn(&mut self, testbed: &mut Testbed) {
        if let Some(connection) = testbed.targets.accept(HOST) {
            self.connection = Some(connection);
        }
        let Some(connection) = &mut self.connection else { return };
        connection.transfer();
        let mut rest = &connection.input[..];
        while let Some(packet) = Packet::take(&mut rest) {
            self.has_subscriber |= packet.kind == SUBSCRIBE;
            let answer = match packet.kind {
                CONNECT => Packet::new(CONNACK, vec![0, 0, 0]),
                SUBSCRIBE => {
                    let qos = packet.body.last().expect("options") & 3;
                    Packet::new(SUBACK, [&packet.body[..2], &[0, qos]].concat())
                }
                PUBREC => Packet::acknowledgement(PUBREL, packet.packet_id(), 0),
                PINGREQ => Packet::new(PINGRESP, Vec::new()),
                _ => continue,
            };
            connection.output.extend(answer.encode());
        }
        connection.input = rest.to_vec();
    }
}

/// A broker of MQTT 5.0, and the integration `bridge` that is connected to it.
pub(super) struct RemoteBroker {
    pub(super) bridge: Integration,
    peer: Rc<RefCell<Peer>>,
}

/// The settings of a bridge to it, with further ones.
pub(super) fn bridge_settings(more: Value) -> Value {
    merged(json!({ "kind": "mqtt", "server": format!("mqtt://{HOST}:1883"), "client_id": "site" }), more)
}

impl RemoteBroker {
    /// Saves the bridge, and waits until it has subscribed.
    pub(super) fn start(node: &Node, settings: Value) -> Self {
        node.testbed().targets.listen(HOST);
        let peer = node.add(Peer::default());
        let bridge = node.integration("bridge").put(bridge_settings(settings));
        node.wait_for("a SUBSCRIBE", || peer.borrow().has_subscriber.then_some(()));
        bridge.wait_for_state("running");
        Self { bridge, peer }
    }

    /// Sends messages with the Packet Identifiers from 1 on, and does not wait.
    pub(super) fn send(&self, messages: impl IntoIterator<Item = Message>) {
        let mut peer = self.peer.borrow_mut();
        let output = &mut peer.connection.as_mut().expect("the bridge is connected").output;
        for (packet_id, message) in (1..).zip(messages) {
            output.extend(Message { packet_id, ..message }.encode(5));
        }
    }
}
