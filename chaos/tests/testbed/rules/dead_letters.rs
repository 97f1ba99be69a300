//! A message that a topic rule refuses becomes a dead letter if its publisher cannot be told.

use serde_json::{Value, json};

use super::site::{REFUSED, set_rule, topics, user_properties};
use crate::helpers::cluster::{Node, node, nodes};
use crate::helpers::packets::{Message, PUBCOMP, PUBREC, PUBREL, message};
use crate::helpers::users::mentions;

const TYPO: &str = "payload.cc < 100";
const MEANT: &str = "payload.c < 100";
const LETTERS: &str = "access/topic_rules/main/dead_letters";

fn require(node: &Node, condition: &str) {
    set_rule(node, "main", json!({ "filter": "t/#", "require": condition }));
}

fn reading(topic: &str, value: u32) -> Message {
    message(topic, json!({ "c": value }).to_string())
}

fn retry(node: &Node) -> Value {
    node.post(&format!("{LETTERS}/retry"), json!({}))
}

#[test]
fn readings_outlast_a_typo_and_a_retry_publishes_those_that_the_rule_then_accepts() {
    let [first, second, third] = nodes("");
    let mut reader = third.client("reader").connect();
    reader.subscribe("t/#", 0);
    require(&first, TYPO);
    let mut device = second.client("pump").version(4).connect();
    for one in [reading("t/a", 1), reading("t/a", 2).qos(2), reading("t/b", 500), reading("t/a", 3).qos(0)] {
        device.publish_all([one]);
    }
    assert_eq!(second.client("new").connect().try_publish(reading("t/a", 4)), REFUSED);
    assert_eq!(topics(&first, LETTERS), ["t/a", "t/a", "t/b"]);
    assert!(mentions(&first.all_items(LETTERS)[0]["error"], "topic rule main refuses"));
    assert_eq!(retry(&third), json!({ "retried": 0, "refused": 3 }));

    let condition = format!("{MEANT} && client_id == 'pump'");
    set_rule(&first, "main", json!({ "filter": "t/#", "require": condition, "add": ["client_id"] }));
    assert_eq!(retry(&third), json!({ "retried": 2, "refused": 1 }));
    for sent in [reading("t/a", 1), reading("t/a", 2)] {
        let arrived = reader.message();
        assert_eq!(user_properties(&arrived), ["holdfast-client-id=pump"]);
        assert_eq!((arrived.topic, arrived.payload), (sent.topic, sent.payload));
    }
    first.delete("access/topic_rules/main");
    assert_eq!(retry(&third), json!({ "retried": 1, "skipped": 2, "refused": 0 }));
    assert_eq!(reader.payloads(1), [r#"{"c":500}"#]);
    reader.expect_nothing();
}

#[test]
fn a_qos_2_message_that_is_repeated_on_another_node_is_one_dead_letter() {
    let [first, second, third] = nodes("");
    require(&first, TYPO);
    let [_, mut device] = [(&first, false), (&second, true)].map(|(node, dup)| {
        let mut device = node.client("pump").version(4).resuming().connect();
        device.send(&Message { dup, packet_id: 7, ..reading("t/a", 1).qos(2) }.encode(4)).expect(PUBREC);
        device
    });
    device.acknowledge(PUBREL, 7, 0).expect(PUBCOMP);
    assert_eq!(topics(&third, LETTERS), ["t/a"]);
}

#[test]
fn a_retry_replaces_no_newer_retained_message_and_keeps_a_delay() {
    let [first, second, third] = nodes("");
    require(&first, TYPO);
    let mut device = second.client("pump").version(4).connect();
    for (topic, value) in [("t/stale", 1), ("t/last", 2), ("t/last", 3)] {
        device.publish_all([reading(topic, value).retained()]);
    }
    device.publish_all([reading("$delayed/900/t/later", 4)]);
    require(&first, MEANT);
    device.publish_all([reading("t/stale", 5).retained()]);
    assert_eq!(retry(&third), json!({ "retried": 4, "refused": 0 }));
    let retained = first.client("reader").connect().subscribe("t/#", 0).drain();
    let mut retained: Vec<String> =
        retained.iter().map(|one| format!("{} {}", one.topic, one.text())).collect();
    retained.sort();
    assert_eq!(retained, [r#"t/last {"c":3}"#, r#"t/stale {"c":5}"#]);
    assert_eq!(topics(&first, "delayed"), ["t/later"]);
}

#[test]
fn a_rule_can_drop_instead_and_an_unknown_name_is_an_error() {
    let node = node("");
    set_rule(&node, "main", json!({ "filter": "t/#", "require": TYPO, "dead_letter": "drop" }));
    let mut device = node.client("pump").version(4).connect();
    device.publish_all([reading("t/a", 1)]).publish_all([reading("t/a", 1).qos(2)]);
    assert!(topics(&node, LETTERS).is_empty());
    assert_eq!(node.call("POST", "access/topic_rules/unknown/dead_letters/retry", json!({})).0, 404);
}

#[test]
fn retained_values_that_are_retried_one_by_one_keep_their_places_in_time() {
    for order in [[0, 1], [1, 0]] {
        let [first, second, third] = nodes("");
        require(&first, TYPO);
        second
            .client("pump")
            .version(4)
            .connect()
            .publish_all([1, 20].map(|value| reading("t/a", value).retained()));
        require(&first, MEANT);
        let letters = first.all_items(LETTERS);
        for (node, at) in [&second, &third].into_iter().zip(order) {
            let position = &letters[at]["position"];
            assert_eq!(
                node.post(&format!("{LETTERS}/retry"), json!({ "from": position, "to": position }))["retried"],
                1
            );
        }
        assert_eq!(
            first.client("reader").connect().subscribe("t/#", 0).payloads(1),
            [r#"{"c":20}"#],
            "{order:?}"
        );
    }
}
