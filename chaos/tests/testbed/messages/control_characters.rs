//! No new message has a string for which libmosquitto closes its connection. What is stored keeps working.

use serde_json::json;

use super::helpers::nodes::restart_with;
use super::helpers::observers::refusal;
use crate::helpers::answers::{assert_says, text};
use crate::helpers::cluster::node;
use crate::helpers::packets::{Packet, Properties, UNSUBSCRIBE, message, string};
use crate::helpers::recording::Log;
use crate::helpers::users::{NOT_AUTHORIZED, mentions};

const SETTING: &str = "mqtt.allow_control_characters";
const DISALLOWED: &str = "\x01\t\n\r\x1f\x7f\u{80}\u{9f}\u{fdd0}\u{fdef}\u{fffe}\u{ffff}\u{1fffe}\u{10ffff}";
const NEIGHBOURS: &str = " ~\u{a0}\u{2028}\u{fdcf}\u{fdf0}\u{feff}\u{fffd}\u{10000}\u{10fffd}";
const MALFORMED: u8 = 0x81;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const TOPIC_ALIAS: u8 = 0x23;

/// Each property of a message that holds a string.
fn properties_with(text: &str) -> [Properties; 4] {
    let none = Properties::default;
    [
        none().with_text(CONTENT_TYPE, text),
        none().with_text(RESPONSE_TOPIC, text),
        none().with_user(text, "a"),
        none().with_user("a", text),
    ]
}

#[test]
fn a_topic_filter_or_will_with_a_disallowed_character_closes() {
    let node = node("");
    let mut reader = node.client("").connect();
    reader.subscribe("t/#", 0);
    for (version, reason) in [(3, None), (4, None), (5, Some(MALFORMED))] {
        for (number, character) in (0..).zip(DISALLOWED.chars()) {
            let topic = format!("t/a{character}");
            let connect = node.client(&format!("{version}-{number}")).version(version);
            let publish = message(&topic, "x").qos(number % 3);
            let mut publisher = connect.connect();
            publisher.begin_publish(&publish);
            assert_eq!(publisher.wait_until_closed(), reason, "{topic:?}");
            assert_eq!(
                connect.connect().begin_subscribe(&topic, 0, &Properties::default()).wait_until_closed(),
                reason
            );
            let unsubscribe = [vec![0, 1], Properties::default().encode(version), string(&topic)].concat();
            assert_eq!(
                connect.connect().send(&Packet::new(UNSUBSCRIBE, unsubscribe).encode()).wait_until_closed(),
                reason
            );
            assert_eq!(connect.will(publish).try_connect().err(), Some(reason));
        }
        node.client("good").version(version).connect().publish(&format!("t/{NEIGHBOURS}"), DISALLOWED);
        assert_eq!(reader.message().topic, format!("t/{NEIGHBOURS}"));
    }
}

#[test]
fn a_property_with_a_line_feed_closes_and_the_operator_is_told() {
    let log = Log::begin();
    let node = node("");
    let mut reader = node.client("").connect();
    reader.subscribe("t", 0);
    for properties in properties_with("a\n") {
        let bad = message("t", "x").qos(0).with(properties);
        assert_eq!(node.client("pump").connect().send(&bad.encode(5)).wait_until_closed(), Some(MALFORMED));
        assert_eq!(node.client("valve").will(bad).try_connect().err(), Some(Some(MALFORMED)));
    }
    node.publish_all([message("t", "binary").with(Properties::default().with_text(CORRELATION_DATA, "\n"))]);
    assert_eq!(reader.payloads(1), ["binary"]);
    assert_eq!(refusal(&node, &log, "of a message contains a control")["client_id"], "pump");
    assert!(mentions(&refusal(&node, &log, "of its will"), SETTING));
}

#[test]
fn the_alias_of_a_deletion_carries_no_message() {
    let alias = Properties::default().with_number(TOPIC_ALIAS, 1);
    let mut client = node("").client("").connect();
    client.publish_all([message("t\n", "").retained().with(alias.clone())]);
    client.begin_publish(&message("", "x").qos(0).with(alias));
    assert_eq!(client.wait_until_closed(), Some(MALFORMED));
}

#[test]
fn the_api_refuses_them() {
    let node = node("");
    let _client = node.client("pump").connect();
    for (path, body) in [
        ("publish", json!({ "topic": "a\n", "payload": "x" })),
        ("publish", json!({ "topic": "a", "payload": "x", "content_type": "\x7f" })),
        ("publish", json!({ "topic": "a", "payload": "x", "response_topic": "\u{ffff}" })),
        (
            "publish",
            json!({ "topic": "a", "payload": "x", "user_properties": [{ "name": "a", "value": "\n" }] }),
        ),
        ("clients/pump/subscriptions", json!({ "filter": "a\n", "qos": 1 })),
    ] {
        let (status, problem) = node.call("POST", path, body.clone());
        assert_eq!(status, 400, "{body}");
        assert_says(&problem["detail"], SETTING);
    }
}

#[test]
fn a_user_name_brings_none_into_a_mount_point() {
    let log = Log::begin();
    let node = node("");
    node.put(
        "access/roles/tenant",
        json!({ "rules": [{ "allow": "both", "topic": "#" }], "mount_point": "t/${user}/" }),
    );
    let user = node.put("access/users/a%0A", json!({ "roles": ["tenant"] }));
    assert_eq!(
        node.client("a").login("a\n", text(&user["password"])).try_connect().err(),
        Some(Some(NOT_AUTHORIZED))
    );
    refusal(&node, &log, SETTING);
}

#[test]
fn stored_messages_and_subscriptions_outlast_the_setting() {
    let node = node(&format!("{SETTING} = true"));
    let old = node.client("old").durable();
    old.connect().subscribe("a\n/#", 1).disconnect();
    node.publish_all([message("a\n/1", "client").with(Properties::default().with_text(CONTENT_TYPE, "\t"))]);
    node.post("publish", json!({ "topic": "a\n/1", "payload": "api" }));
    restart_with(&node, "");
    let mut old = old.connect();
    assert_eq!(old.payloads(2), ["client", "api"]);
    assert_eq!(old.subscribe("a\n/#", 1).unsubscribe("a\n/#"), 0);
}
