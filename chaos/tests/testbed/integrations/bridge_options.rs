//! What a bridge offers to its target and does without, its state, its fallback servers, and `resend_retained`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::peer::{Listener, bridge, bridge_settings, retained};
use super::site::mistake;
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{Message, PINGRESP, PUBACK, PUBLISH, Packet, Properties, message, string};

#[test]
fn a_refused_bridge_bit_is_left_out_and_an_echo_goes_no_further() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    bridge(&node, &["t"], &["t"], json!({ "mqtt_version": 4, "try_private": true }));
    assert!(hub.caller().connack(false, 1, &Properties::default()).has_bridge_bit());
    let peer = hub.accept();
    assert!(!peer.has_bridge_bit());
    peer.answer_subscribe(2);
    for payload in ["first", "second"] {
        node.publish_all([message("t", payload)]);
        assert_eq!(peer.answer_message(0).text(), payload);
        peer.publish(message("t", payload));
    }
    drop(peer);
    assert!(!hub.caller().has_bridge_bit());
}

#[test]
fn a_target_that_closes_at_the_bridge_bit_is_served_without_it() {
    for (settings, needs_bit) in
        [(json!({ "mqtt_version": 4 }), false), (json!({ "mqtt_version": 4, "try_private": true }), true)]
    {
        let node = node("");
        let hub = Listener::new(&node, "hub");
        bridge(&node, &[], &["t"], settings);
        assert!(hub.caller().has_bridge_bit());
        let peer = hub.accept();
        assert!(!peer.has_bridge_bit());
        peer.answer_subscribe(2);
        drop(peer);
        assert_eq!(hub.caller().has_bridge_bit(), needs_bit);
    }
}

#[test]
fn one_slow_connack_does_not_cost_the_bridge_bit() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    bridge(&node, &[], &["t"], json!({ "mqtt_version": 4 }));
    let _unanswered = hub.caller();
    assert!(hub.caller().has_bridge_bit());
}

#[test]
fn the_will_is_lowered_to_what_the_target_supports() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    bridge(&node, &["t"], &[], json!({ "notifications": "both", "notification_topic": "link" }));
    let refuse = |reason| hub.caller().connack(false, reason, &Properties::default()).connect_flags();
    assert_eq!([0x9A, 0x9B].map(refuse), [0x2C, 0x0C]);
    let peer =
        hub.caller().connack(false, 0, &Properties::default().with_number(0x24, 0).with_number(0x25, 0));
    assert_eq!(peer.connect_flags(), 0x04);
    assert_eq!(peer.message(), message("link", "1").qos(0));
}

#[test]
fn a_paused_bridge_is_disconnected_at_both_ends() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let bridge = bridge(&node, &["t"], &[], json!({ "notifications": "both", "notification_topic": "link" }));
    let peer = hub.accept();
    let will = [string("link"), string("0")].concat();
    assert!(peer.has_sent(&will) && peer.connect_flags() == 0x2C, "the will is retained");
    assert_eq!(Message { packet_id: 0, ..peer.answer_message(0) }, message("link", "1").retained());
    node.until(|| retained(&node, "link"), |found| found.values().eq(["1"]));
    bridge.command("pause");
    assert_eq!(peer.receive(), None, "a DISCONNECT would discard the will");
    node.until(|| retained(&node, "link"), |found| found.values().eq(["0"]));
}

#[test]
fn the_role_of_a_bridge_must_allow_its_state() {
    let node = node("");
    node.put("access/roles/site", json!({ "rules": [{ "allow": "both", "topic": "a" }] }));
    let settings = json!({ "role": "site", "notifications": "local", "notification_topic": "b" });
    assert!(mistake(&node, bridge_settings(&["a"], &[], settings)).contains("may not publish to b"));
}

#[test]
fn a_bridge_returns_from_a_fallback_server_unless_it_has_round_robin() {
    let node = node("");
    let spare = Listener::new(&node, "spare");
    let settings = json!({ "fallback_servers": ["mqtt://spare"], "client_id": "stays", "round_robin": true });
    let stays = node.integration("stays").put(bridge_settings(&["t"], &[], settings));
    let staying = spare.accept();
    let epoch = stays.wait_for_state("running")["epoch"].clone();
    bridge(&node, &["t"], &[], json!({ "fallback_servers": ["mqtt://spare"] }));
    let _left = spare.accept();
    let hub = Listener::new(&node, "hub");
    let returned = hub.accept();
    assert!(returned.has_sent(b"site7"));
    node.publish_all([message("t", "x")]);
    assert_eq!([&returned, &staying].map(|peer| peer.answer_message(0).text()), ["x"; 2]);
    node.sleep(seconds(20));
    assert!(!hub.has_caller());
    assert_eq!(stays.status()["epoch"], epoch);
}

#[test]
fn a_mistake_names_its_setting() {
    let node = node("");
    for (field, change) in [
        ("try_private", json!({ "try_private": true })),
        ("alpn", json!({ "alpn": "a" })),
        ("tls_version_min", json!({ "tls_version_min": "1.1", "server": "mqtts://hub" })),
        ("packet_bytes_max", json!({ "packet_bytes_max": 0 })),
        ("fallback_servers", json!({ "fallback_servers": ["mqtts://spare"] })),
        ("notification_topic", json!({ "notification_topic": "a" })),
        ("notification_topic", json!({ "notification_topic": "a/#", "notifications": "both" })),
        ("notification_topic", json!({ "notification_topic": "$events/a", "notifications": "local" })),
        ("out", json!({ "out": [{ "filter": "a", "remote_prefix": "b" }] })),
    ] {
        let reason = mistake(&node, bridge_settings(&["a"], &[], change));
        assert!(reason.contains(&format!("`{field}`")), "{field}: {reason}");
    }
}

/// The settings of a bridge that exchanges the retained values of `t/#`.
fn exchange_of_values(qos_max: u8) -> Value {
    let both = json!([{ "filter": "t/#", "qos_max": qos_max }]);
    json!({ "out": both, "in": both, "window": 4, "resend_retained": true, "qos0": "connected" })
}

/// Serves the next connection as a broker with these retained values. Returns them when the bridge has been quiet for a while.
#[track_caller]
fn serve_values(
    node: &Node,
    hub: &Listener,
    mut values: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let peer = hub.resume();
    peer.answer_subscribe(0);
    for (topic, value) in &values {
        peer.publish(message(topic, value).qos(0).retained());
    }
    let mut heard_at = node.now();
    while node.now() < heard_at + seconds(5) {
        let Some(packet) = peer.take() else {
            node.sleep(seconds(1) / 50);
            continue;
        };
        heard_at = node.now();
        if packet.kind != PUBLISH {
            peer.send_packet(&Packet::new(PINGRESP, Vec::new()));
            continue;
        }
        let sent = Message::decode(&packet, 5);
        values.extend(sent.retain.then(|| (sent.topic.clone(), sent.text())));
        if sent.qos > 0 {
            peer.acknowledge(PUBACK, sent.packet_id, 0);
        }
    }
    values
}

#[test]
fn more_retained_values_than_the_window_follow_a_long_backlog() {
    let node = node("");
    bridge(&node, &[], &[], exchange_of_values(1));
    let expected = BTreeMap::from_iter((0..30).map(|number| (format!("t/{number}"), "new".to_owned())));
    for topic in expected.keys() {
        node.publish_all([message(topic, "old").retained()]);
        node.publish_all([message(topic, "new").qos(0).retained()]);
    }
    assert_eq!(retained(&node, "t/#"), expected);
    assert_eq!(serve_values(&node, &Listener::new(&node, "hub"), BTreeMap::new()), expected);
}

#[test]
fn a_retained_value_that_a_dead_link_has_swallowed_wins_at_the_reconnect() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let value = |payload: &str| BTreeMap::from([("t".to_owned(), payload.to_owned())]);
    let bridge = bridge(&node, &[], &[], exchange_of_values(0));
    let dead = hub.accept();
    dead.answer_subscribe(0);
    dead.publish(message("t", "old").qos(0).retained());
    node.until(|| retained(&node, "t"), |found| *found == value("old"));
    node.publish_all([message("t", "new").retained()]);
    bridge.wait_for_counts(json!({ "delivered": 2 }));
    drop(dead);
    assert_eq!(serve_values(&node, &hub, value("old")), value("new"));
    assert_eq!(retained(&node, "t"), value("new"));
}
