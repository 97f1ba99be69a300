//! MQTT 3.x cannot refuse a PUBLISH, so a refused message becomes a dead letter, or gets no acknowledgement.

use serde_json::{Value, json};

use crate::helpers::answers::{assert_says, column, finding, having, list};
use crate::helpers::cluster::{Node, node, nodes, seconds};
use crate::helpers::packets::{Message, PUBACK, PUBREC, message};
use crate::helpers::sessions::subscriber;
use crate::helpers::users::{allow, mentions};

const CLOSE: &str = "access.refused_3x = \"close\"\n";

/// The topics of the stored messages below this level, in alphabetical order.
fn stored(node: &Node, level: &str) -> Vec<String> {
    let items = node.all_items(&format!("messages?filter={level}/%23"));
    let mut topics: Vec<String> =
        items.iter().map(|item| item["topic"].as_str().expect("a topic").to_owned()).collect();
    topics.sort();
    topics
}

fn letters(node: &Node, sender: &str) -> Value {
    node.all_items(&format!("dead_letters/refused:{sender}")).into()
}

fn retry(node: &Node, sender: &str) -> Value {
    node.post(&format!("dead_letters/refused:{sender}/retry"), json!({}))
}

#[test]
fn a_forbidden_message_holds_up_no_other_and_is_published_by_a_retry_once_it_is_allowed() {
    let [first, second, third] = nodes("");
    for (version, qos) in [(3, 1), (3, 2), (4, 1), (4, 2)] {
        let name = format!("pump-{version}-{qos}");
        let login = first.user_with_role(&name, allow(&["+/open/#"]));
        let topics = ["open/before", "plant", "open/after"].map(|rest| format!("{name}/{rest}"));
        let mut device = second.client("pump").version(version).user(&login).connect();
        device.publish_all(topics.iter().map(|topic| message(topic, "x").qos(qos))).disconnect();
        let [before, refused, after] = topics;
        assert_eq!(column(&letters(&third, &name), "topic"), json!([refused]));
        assert_eq!(retry(&third, &name), json!({ "retried": 0, "refused": 1 }));
        assert_eq!(stored(&third, &name), [&*after, &before]);
        assert_says(
            &first.finding_when("refused_dead_letters", |one| mentions(one, &name))["advice"],
            "dead-letter list",
        );

        first.put(&format!("access/roles/{name}"), allow(&["#"]));
        assert_eq!(retry(&third, &name), json!({ "retried": 1, "refused": 0 }));
        assert_eq!(retry(&first, &name)["retried"], 0);
        let expected = [after, before, refused];
        third.until(|| stored(&third, &name), |topics| *topics == expected);
        first.finding_when("refused_dead_letters", Value::is_null);
    }
}

#[test]
fn an_invalid_message_is_a_dead_letter_too_but_an_oversized_payload_is_not_kept() {
    let node = node("mqtt.payload_bytes_max = 10");
    let mut device = node.client("pump").version(4).connect();
    device
        .publish("$SYS/a", "x")
        .publish("$delayed/soon/a", "x")
        .publish("large", [7; 11])
        .publish("alive", "x");
    let listed = letters(&node, "pump");
    assert_eq!(column(&listed, "topic"), json!(["$SYS/a", "$delayed/soon/a", "large"]));
    let large = &listed[2];
    assert_eq!(node.get(&format!("messages/{}/{}", large["partition"], large["offset"]))["payload"], "");
    assert_eq!(retry(&node, "pump"), json!({ "retried": 0, "refused": 3 }));
    assert_eq!(node.post("dead_letters/refused:pump/discard", json!({}))["discarded"], 3);
}

#[test]
fn a_packet_or_topic_beyond_the_limits_holds_up_no_other_message() {
    let node = node("");
    let mut reader = subscriber(node.client(""), "#");
    let mut device = node.client("pump").version(4).connect();
    let (deep, long) = ("a/".repeat(200), "a".repeat(5_000));
    for qos in [1, 2] {
        let refused = [message(&deep, "x"), message(&long, "x"), message("large", vec![0x30; 9_000_000])];
        device.publish_all(refused.into_iter().chain([message("alive", "behind")]).map(|one| one.qos(qos)));
        assert_eq!(reader.payloads(1), ["behind"]);
    }
    assert_eq!(column(&letters(&node, "pump"), "topic"), json!([deep, long, "large", deep, long, "large"]));
    assert_eq!(retry(&node, "pump"), json!({ "retried": 0, "refused": 6 }));
    device.begin_publish(&message(&deep, "x").qos(0));
    assert_eq!(device.receive(), None);
}

#[test]
fn a_fleet_that_is_refused_at_once_loses_no_letter() {
    let node = node("");
    let mut fleet =
        Vec::from_iter((0..300).map(|number| node.client(&number.to_string()).version(4).connect()));
    fleet.iter_mut().for_each(|device| _ = device.begin_publish(&message("$SYS/a", "x")));
    fleet.iter_mut().for_each(|device| _ = device.expect(PUBACK));
    node.sleep(seconds(10));
    let others = letters(&node, "others");
    assert_eq!(list(&having(&others, "owed", true)).len(), 300 - 64);
}

#[test]
fn a_flood_of_refused_messages_takes_only_the_oldest_letters_of_its_own_sender() {
    let node = node("partitions = 2\nsession_groups = 1\nstorage.bytes_max = \"20MiB\"");
    node.testbed().set_disk_size(0, 8 << 30);
    let [mut modest, mut flooder] = ["modest", "flooder"].map(|name| node.client(name).version(4).connect());
    modest.publish("$SYS/modest", "x");
    flooder.publish_all((0..2_000).map(|number| message(&format!("$SYS/{number}"), "x")));
    let detail = |node: &Node| {
        having(&node.get("health")["findings"], "subject", "refused:flooder")[0]["detail"].clone()
    };
    node.until(|| detail(&node), |detail| mentions(detail, "Its oldest were given up"));
    let owed = |sender| column(&having(&letters(&node, sender), "owed", true), "topic");
    let kept = node.until(|| owed("flooder"), |kept| kept.as_array().is_some_and(|kept| kept.len() < 1_024));
    assert!(!kept.as_array().unwrap().contains(&json!("$SYS/0")) && mentions(&kept, "$SYS/1999"), "{kept}");
    assert_eq!(owed("modest"), json!(["$SYS/modest"]));
    flooder.publish("$SYS/more", "x").expect_nothing();
    assert!(finding(&node, "disk_full").is_null());
}

#[test]
fn a_delayed_message_that_is_forbidden_when_it_is_due_is_a_dead_letter() {
    let [first, second, third] = nodes("");
    let mut reader = subscriber(third.client("").user(&first.user_with_role("reader", json!({}))), "valve");
    let timer = first.user_with_role("timer", json!({}));
    second.client("").user(&timer).connect().publish("$delayed/5/valve", "open").disconnect();
    first.put("access/roles/timer", allow(&["other"]));
    first.finding_when("refused_dead_letters", Value::is_object);
    reader.expect_nothing();
    first.put("access/roles/timer", allow(&["#"]));
    assert_eq!(retry(&third, "timer"), json!({ "retried": 1, "refused": 0 }));
    assert_eq!(reader.payloads(1), ["open"]);
    reader.expect_nothing();
}

#[test]
fn with_close_a_reading_outlasts_a_typo_in_its_role() {
    let [first, second, third] = nodes(CLOSE);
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
fn with_close_no_other_refusal_is_acknowledged() {
    let node = node(&format!("{CLOSE}mqtt.payload_bytes_max = 10"));
    let pump = node.client("pump").version(4).user(&node.user_with_role("pump", allow(&["open/#"])));
    for refused in [message("$SYS/a", "x"), message("$delayed/soon/a", "x"), message("open/large", [0; 11])] {
        let mut device = pump.connect();
        device.publish_all([message("$SYS/broker/connection/pump/state", "1").retained()]);
        device.begin_publish(&refused);
        assert_eq!(device.receive(), None, "{}", refused.topic);
    }
}

#[test]
fn neither_a_refusal_at_qos_0_nor_the_state_of_a_bridge_is_a_dead_letter() {
    let node = node("mqtt.payload_bytes_max = 10");
    let mut device =
        node.client("pump").version(4).user(&node.user_with_role("pump", allow(&["open/#"]))).connect();
    let refused = [
        message("forbidden", "x"),
        message("$SYS/a", "x"),
        message("$delayed/soon/a", "x"),
        message("open/large", [0; 11]),
    ];
    device.publish_all(refused.map(|one| one.qos(0))).publish("open/alive", "x");
    device.publish_all([message("$SYS/broker/connection/pump/state", "1").retained()]);
    assert_eq!(node.call("GET", "dead_letters/refused:pump", Value::Null).0, 404);
}

#[test]
fn a_finding_names_the_clients_that_loop_with_their_topics() {
    let node = node(CLOSE);
    let login = node.user_with_role("pumps", allow(&["open/#"]));
    for client_id in ["pump-1", "pump-2"].repeat(2) {
        let mut device = node.client(client_id).version(4).user(&login).connect();
        device.begin_publish(&message(&format!("plant/{client_id}"), "x"));
        assert_eq!(device.receive(), None);
    }
    let named = "pump-1 on plant/pump-1 and pump-2 on plant/pump-2";
    let finding = node.finding_when("publish_refused", |finding| mentions(&finding["detail"], named));
    assert!(mentions(&finding["advice"], "access.refused_3x"));
}

#[test]
fn a_role_can_have_its_forbidden_messages_acknowledged_and_dropped() {
    let node = node("");
    let role = json!({ "rules": [{ "allow": "both", "topic": "+/open" }], "refused_3x": "acknowledge" });
    let mut device = node.client("pump").version(4).user(&node.user_with_role("pump", role)).connect();
    device.publish("pump/plant", "x").publish("pump/open", "x");
    assert_eq!(stored(&node, "pump"), ["pump/open"]);
    assert_eq!(node.call("GET", "dead_letters/refused:pump", Value::Null).0, 404);
}
