//! MQTT 3.x cannot refuse a PUBLISH, so a client gets no acknowledgement for a message that is stored nowhere.

use serde_json::json;

use crate::helpers::cluster::{Node, node, nodes};
use crate::helpers::packets::{Message, PUBACK, PUBREC, message};
use crate::helpers::users::{allow, mentions};

/// The topics of the stored messages below this level, in alphabetical order.
fn stored(node: &Node, level: &str) -> Vec<String> {
    let items = node.all_items(&format!("messages?filter={level}/%23"));
    let mut topics: Vec<String> =
        items.iter().map(|item| item["topic"].as_str().expect("a topic").to_owned()).collect();
    topics.sort();
    topics
}

#[test]
fn a_reading_outlasts_a_typo_in_its_role() {
    let [first, second, third] = nodes("");
    for (version, qos, acknowledgement) in [(3, 1, PUBACK), (3, 2, PUBREC), (4, 1, PUBACK), (4, 2, PUBREC)] {
        let name = format!("pump-{version}-{qos}");
        let login = first.user_with_role(&name, allow(&["+/open/#"]));
        let connect = |node: &Node| node.client(&name).version(version).user(&login).resuming().connect();
        let topics = ["open/before", "plant", "open/after"].map(|rest| format!("{name}/{rest}"));
        let mut device = connect(&second);
        for topic in &topics {
            device.begin_publish(&message(topic, "x").qos(qos));
        }
        assert_eq!(device.expect(acknowledgement).packet_id(), 1);
        assert_eq!(device.receive(), None);
        assert_eq!(second.refusal_with(&format!("may not publish to {}", topics[1]))["client_id"], name);

        first.put(&format!("access/roles/{name}"), allow(&["#"]));
        let mut device = connect(&third);
        for (packet_id, topic) in (2..).zip(&topics[1..]) {
            let repeat = Message { dup: true, packet_id, ..message(topic, "x").qos(qos) };
            assert_eq!(device.send(&repeat.encode(version)).expect(acknowledgement).packet_id(), packet_id);
        }
        let [before, refused, after] = topics;
        let expected = [after, before, refused];
        third.until(|| stored(&third, &name), |topics| *topics == expected);
    }
}

#[test]
fn no_other_refusal_is_acknowledged_and_none_disconnects_at_qos_0() {
    let node = node("mqtt.payload_bytes_max = 10");
    let pump = node.client("pump").version(4).user(&node.user_with_role("pump", allow(&["open/#"])));
    for refused in [message("$SYS/a", "x"), message("$delayed/soon/a", "x"), message("open/large", [0; 11])] {
        let mut device = pump.connect();
        device
            .publish_all([message("forbidden", "x").qos(0), refused.clone().qos(0)])
            .publish("open/alive", "x");
        device.publish_all([message("$SYS/broker/connection/pump/state", "1").retained()]);
        device.begin_publish(&refused);
        assert_eq!(device.receive(), None, "{}", refused.topic);
    }
}

#[test]
fn a_finding_names_the_clients_that_loop_with_their_topics() {
    let node = node("");
    let login = node.user_with_role("pumps", allow(&["open/#"]));
    for client_id in ["pump-1", "pump-2"].repeat(2) {
        let mut device = node.client(client_id).version(4).user(&login).connect();
        device.begin_publish(&message(&format!("plant/{client_id}"), "x"));
        assert_eq!(device.receive(), None);
    }
    let named = "pump-1 on plant/pump-1 and pump-2 on plant/pump-2";
    let finding = node.finding_when("publish_refused", |finding| mentions(&finding["detail"], named));
    assert!(mentions(&finding["advice"], r#"access.refused_3x = "acknowledge""#));
}

#[test]
fn a_role_can_have_its_forbidden_messages_acknowledged_and_dropped() {
    let node = node("");
    let role = json!({ "rules": [{ "allow": "both", "topic": "+/open" }], "refused_3x": "acknowledge" });
    let mut device = node.client("pump").version(4).user(&node.user_with_role("pump", role)).connect();
    device.publish("pump/plant", "x").publish("pump/open", "x");
    assert_eq!(stored(&node, "pump"), ["pump/open"]);
}
