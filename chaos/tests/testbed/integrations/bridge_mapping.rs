//! Which messages cross a bridge, and under which topics.

use serde_json::json;

use super::peer::{Listener, bridge, bridge_settings};
use super::site::{mistake, subscriber};
use super::values::mentions;
use crate::helpers::cluster::node;
use crate::helpers::packets::{PUBACK, Properties, message};
use crate::helpers::users::allow;

#[test]
fn a_mistake_is_refused_when_it_is_saved() {
    let node = node("");
    for change in [
        json!({ "server": "mqtt://ann:sesame@hub" }),
        json!({ "server": "http://hub" }),
        json!({ "tls": {} }),
        json!({ "mqtt_version": 2 }),
        json!({ "client_id": "" }),
        json!({ "out": [] }),
        json!({ "out": [{ "filter": "a/#/b" }] }),
        json!({ "out": [{ "filter": "$kafka/#" }] }),
        json!({ "out": [{ "filter": "a", "qos_max": 3 }] }),
        json!({ "out": [{ "filter": "a/#", "remove_prefix": "b/" }] }),
        json!({ "out": [{ "filter": "a", "remote_prefix": "+/" }] }),
        json!({ "out": [{ "filter": "a", "local_prefix": "b/" }] }),
        json!({ "in": [{ "filter": "#", "local_prefix": "$events/" }] }),
        json!({ "topics": ["a"] }),
        json!({ "batch": {} }),
        json!({ "events": ["connected"] }),
        json!({ "keep_alive": "0s" }),
        json!({ "auth": "sesame" }),
    ] {
        assert!(!mistake(&node, bridge_settings(&["a"], &[], change)).contains("sesame"));
    }
}

#[test]
fn a_message_does_not_return_over_a_second_bridge() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    bridge(&node, &["t/#"], &[], json!({}));
    let outward = hub.accept();
    let second =
        node.integration("second").put(bridge_settings(&[], &["t/#"], json!({ "client_id": "second" })));
    let inward = hub.accept();
    inward.answer_subscribe(2);
    let mut here = subscriber(&node, "t/#");
    here.publish("t/a", "once");
    let long_path =
        (0..8).fold(Properties::default(), |path, hop| path.with_user("holdfast-path", &hop.to_string()));
    inward.publish(outward.answer_message(0)).publish(message("t/a", "far").with(long_path));
    inward.publish(message("t/a", "end"));
    assert_eq!(here.payloads(2), ["once", "end"]);
    second.wait_for_counts(json!({ "skipped": 2, "delivered": 1 }));
}

#[test]
fn events_cross_the_bridge_under_a_prefix() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let outgoing =
        json!({ "filter": "$events/client/+", "remove_prefix": "$events/", "remote_prefix": "site7/" });
    bridge(&node, &[], &[], json!({ "out": [outgoing], "events": ["disconnected"] }));
    let peer = hub.accept();
    node.client("pump").connect().disconnect();
    let event = peer.message();
    assert_eq!(event.topic, "site7/client/pump");
    assert!(event.text().contains(r#""event":"disconnected""#), "{}", event.text());
}

#[test]
fn unusable_messages_of_the_target_are_acknowledged_in_order_and_those_that_it_has_asked_for_are_dead_letters()
 {
    for version in [4, 5] {
        let node = node("");
        let hub = Listener::new(&node, "hub");
        let mut here = subscriber(&node, "t");
        here.subscribe("$events/#", 1);
        let settings =
            json!({ "in": [{ "filter": "in/#", "remove_prefix": "in/" }], "mqtt_version": version });
        let bridge = bridge(&node, &[], &[], settings);
        let peer = hub.accept();
        peer.answer_subscribe(2);
        let too_deep = format!("in{}", "/a".repeat(200));
        let mut messages = vec![message("in/t", "first")];
        messages
            .extend(["in/$events/client/x", "t", "in", "in/+", &too_deep].map(|topic| message(topic, "")));
        messages.extend([message("in/t", vec![b'x'; 9_000_000]), message("in/t", "last")]);
        for (packet_id, message) in (1..).zip(messages) {
            peer.send(packet_id, message);
        }
        for packet_id in 1..=8 {
            peer.expect_ack(PUBACK, packet_id);
        }
        peer.publish(message("other", "").qos(2));
        assert_eq!(here.payloads(2), ["first", "last"]);
        bridge.wait_for_counts(json!({ "skipped": 2, "dead_letter": 5, "delivered": 2 }));
        assert_eq!(node.all_items("dead_letters/refused:bridge").len(), 5);
    }
}

#[test]
fn a_control_character_from_the_target_is_dropped_and_stops_nothing() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let mut reader = subscriber(&node, "t/#");
    let bridge = bridge(&node, &[], &["t/#"], json!({}));
    let peer = hub.caller().connack(false, 0, &Properties::default().with_user("holdfast-cluster", "\n"));
    peer.answer_subscribe(2);
    let content_type = Properties::default().with_text(0x03, "\n");
    for qos in 0..3 {
        peer.publish(message("t/a\r\n", "bad").qos(qos))
            .publish(message("t", "bad").qos(qos).with(content_type.clone()));
    }
    peer.publish(message("t", "good"));
    assert_eq!(reader.message().text(), "good");
    bridge.wait(|status| mentions(status, "mqtt.allow_control_characters"));
}

#[test]
fn a_forbidden_message_of_the_target_is_published_by_a_retry_once_the_role_allows_it() {
    let node = node("allow_anonymous = true");
    let hub = Listener::new(&node, "hub");
    node.put("access/roles/anonymous", allow(&["#"]));
    node.put("access/roles/inward", allow(&["t/open"]));
    let mut reader = subscriber(&node, "t/#");
    bridge(&node, &[], &["t/#"], json!({ "role": "inward" }));
    let peer = hub.accept();
    peer.answer_subscribe(2);
    peer.publish(message("t/closed", "kept").qos(2)).publish(message("t/open", "first"));
    assert_eq!(reader.payloads(1), ["first"]);
    let retry = || node.post("dead_letters/refused:bridge/retry", json!({}));
    assert_eq!(retry(), json!({ "retried": 0, "refused": 1 }));
    node.put("access/roles/inward", allow(&["t/#"]));
    assert_eq!(retry(), json!({ "retried": 1, "refused": 0 }));
    let retried = reader.message();
    assert_eq!((&*retried.topic, &*retried.text()), ("t/closed", "kept"));
}
