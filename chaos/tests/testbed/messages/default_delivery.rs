//! What subscribers get with default settings, where MQTT leaves a choice. On one node and on three.

use serde_json::json;

use super::helpers::nodes::{number, on_one_node_and_three, trace};
use super::helpers::receivers::{messages, sorted};
use crate::helpers::answers::assert_says;
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, seconds};
use crate::helpers::packets::{Message, Properties, message};
use crate::helpers::sessions::{MESSAGE_EXPIRY, wait_until_away};

const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
const NOT_KEPT: &str = "was not kept while the client was offline";

fn leave(node: &Node, client: &mut Client, client_id: &str) {
    client.disconnect();
    wait_until_away(node, client_id);
}

fn waiting(node: &Node, client_id: &str) -> usize {
    number(&node.get(&format!("clients/{client_id}/rates"))["waiting"])
}

#[test]
fn a_client_that_announces_topic_aliases_gets_whole_topics() {
    on_one_node_and_three("", |nodes| {
        let topic = "long".repeat(20);
        let mut device = nodes[0].client("").number(TOPIC_ALIAS_MAXIMUM, 5).connect();
        device.subscribe(&topic, 1);
        for qos in [1, 1, 0] {
            nodes.last().publish_all([message(&topic, "x").qos(qos)]);
            let received = device.message();
            assert_eq!((&received.topic, received.properties), (&topic, Properties::default()));
        }
    });
}

#[test]
fn a_message_with_an_expiry_of_0_is_kept() {
    on_one_node_and_three("", |nodes| {
        let never = |topic| {
            message(topic, "on").retained().with(Properties::default().with_number(MESSAGE_EXPIRY, 0))
        };
        let expect_all = |reader: &mut Client| {
            let received = messages(reader, 3);
            assert!(received.iter().all(|one| one.properties.0.is_empty()), "{received:?}");
            assert_eq!(sorted(received.into_iter().map(|one| one.topic)), ["t/api", "t/command", "t/will"]);
        };
        nodes[0].client("absent").durable().connect().subscribe("t/+", 1).disconnect();
        let mut witness = nodes[0].client("").connect();
        witness.subscribe("t/+", 1);
        nodes.last().publish_all([never("t/command")]);
        drop(nodes.last().client("").will(never("t/will")).connect());
        nodes.last().post(
            "publish",
            json!({ "topic": "t/api", "payload": "on", "retain": true, "expiry_seconds": 0 }),
        );
        expect_all(&mut witness);
        nodes[0].sleep(seconds(2));
        expect_all(&mut nodes.last().client("absent").durable().connect());
        expect_all(nodes[0].client("").connect().subscribe("t/+", 1));
    });
}

#[test]
fn a_relay_that_subscribes_at_qos_0_does_not_act_out_what_it_has_missed() {
    on_one_node_and_three("", |nodes| {
        let relay_at = |node: &Node| node.client("relay").version(4).resuming().connect();
        leave(&nodes[0], relay_at(&nodes[0]).subscribe("switch", 0), "relay");
        nodes.last().publish_all(["on", "off", "on", "off"].map(|state| message("switch", state).retained()));
        assert_eq!(nodes[0].get("clients/relay")["backlog"], 0);
        assert_eq!(waiting(&nodes[0], "relay"), 0);
        assert_says(&trace(&nodes[0], "relay", "switch"), NOT_KEPT);

        let mut relay = relay_at(nodes.last());
        assert_eq!(relay.subscribe("switch", 0).message(), message("switch", "off").qos(0).retained());
        assert_says(&trace(&nodes[0], "relay", "switch"), "gets the topic with QoS 0");
        nodes.last().publish_all([message("switch", "live")]);
        assert_eq!(relay.payloads(1), ["live"]);
    });
}

#[test]
fn an_absent_subscriber_gets_neither_a_will_nor_a_birth_of_qos_0() {
    on_one_node_and_three("", |nodes| {
        for (name, retain) in [("plain", false), ("retained", true)] {
            let status = |value| Message { retain, ..message(name, value).qos(0) };
            leave(&nodes[0], nodes[0].client(name).durable().connect().subscribe(name, 2), name);
            let mut witness = nodes.last().client("").connect();
            witness.subscribe(name, 2);
            drop(nodes.last().client("").will(status("offline")).connect());
            assert_eq!(witness.payloads(1), ["offline"]);
            assert_says(&trace(&nodes[0], name, name), NOT_KEPT);
            let mut assistant = nodes.last().client("").connect();
            assistant.publish_all([status("online")]);
            assert_eq!(witness.payloads(1), ["online"]);
            assistant.publish(name, "owed");
            nodes[0].get_until(&format!("clients/{name}"), |client| {
                number(&client["backlog"]) >= 2 + usize::from(retain)
            });
            assert_eq!(nodes[0].until(|| waiting(&nodes[0], name), |waiting| *waiting > 0), 1);
            assert_says(&trace(&nodes[0], name, name), "waits for");
            assert_eq!(nodes.last().client(name).durable().connect().payloads(1), ["owed"]);
        }
    });
}
