//! A dead letter is owed until it is retried, discarded or taken, and only its source stops when they use up their room.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::numbered::{arrived, large};
use super::site::{SHORT_HISTORY, crash_and_start, findings, http, offsets, subscriber, wait_for_finding};
use super::values::{assert_mentions, mentions, number};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{Node, node, nodes};
use crate::helpers::packets::{Message, PUBACK, message};
use crate::helpers::recording::Log;

/// Each source has room for 4 MiB of dead letters, which are 64 large ones.
const SMALL_ROOM: &str = "storage.bytes_max = \"40MiB\"";
const OF_OUT: &str = "integrations/out/dead_letters";
/// No message has a value for this URL.
const BROKEN_URL: &str = "http://target/${payload.missing}";

/// Whether each listed letter is owed, after its topic.
#[track_caller]
fn letters(node: &Node, path: &str) -> Value {
    node.all_items(path).iter().map(|letter| json!([letter["topic"], letter["owed"]])).collect()
}

/// Publishes the message of the letter with this number, and waits for the letter. An integration would wait instead, if
/// the messages of several publishers failed in the same way.
#[track_caller]
fn fail(node: &Node, number: usize) {
    node.client("sensor").connect().publish(&format!("t/{number}"), number.to_string()).disconnect();
    node.until(|| letters(node, OF_OUT), |found| list(found).len() > number);
}

/// Publishes until retention has deleted all that is history now.
#[track_caller]
fn outlast_history(node: &Node) {
    let ends = offsets(node, "next_offset");
    node.publish_all((0..40 * ends.len() as u64).map(|number| large(&format!("camera/{number}"), number)));
    node.until(
        || offsets(node, "first_offset"),
        |firsts| firsts.iter().zip(&ends).all(|(first, end)| first >= end),
    );
}

#[test]
fn dead_letters_outlast_the_history_and_restarts_until_they_are_retried_or_discarded() {
    let nodes: [_; 3] = nodes(&format!("partitions = 2\nsession_groups = 2\n{SHORT_HISTORY}"));
    let [node, second, third] = &nodes;
    let target = node.target("target");
    target.respond_with(400);
    let out = http(node, "out", &target, json!({}));
    node.put("shared_policies/crew", json!({}));
    let mut member = node.client("member").durable().manual().connect();
    let job = member.subscribe("$share/crew/jobs", 1).publish("jobs", "job").message();
    member.acknowledge(PUBACK, job.packet_id, 0x80);
    (0..3).for_each(|number| fail(node, number));
    outlast_history(node);
    nodes.iter().for_each(crash_and_start);
    outlast_history(node);
    for node in &nodes {
        assert_eq!(letters(node, OF_OUT), json!([["t/0", true], ["t/1", true], ["t/2", true]]));
        assert_eq!(letters(node, "shared_dead_letters/crew"), json!([["jobs", true]]));
        wait_for_finding(node, "dead_letters", "out has 3 dead letters");
        wait_for_finding(node, "shared_dead_letters", "crew has 1 dead letter");
    }

    let page = node.get(&format!("{OF_OUT}?limit=1"));
    assert_eq!(
        node.get(&format!("{OF_OUT}?limit=1&cursor={}", text(&page["next_cursor"])))["items"][0]["topic"],
        "t/1"
    );
    let first = json!({ "to": page["items"][0]["position"] });
    assert_eq!(second.integration("out").post("dead_letters/discard", first), json!({ "discarded": 1 }));
    target.respond_with(200);
    assert_eq!(out.command("dead_letters/retry"), json!({ "retried": 2 }));
    target.wait_for_messages(2);
    assert_eq!(BTreeSet::from_iter(arrived(&target)), [1, 2].into());
    assert_eq!(out.command("dead_letters/retry"), json!({ "retried": 0 }));
    assert_eq!(node.post("shared_dead_letters/crew/discard", json!({})), json!({ "discarded": 1 }));
    for code in ["dead_letters", "shared_dead_letters"] {
        third.until(|| findings(third, code), Vec::is_empty);
    }
    outlast_history(node);
    node.get_until("retention", |retention| retention["owed_bytes"] == 0);
}

#[test]
fn a_letter_is_taken_only_by_a_durable_subscriber_or_an_integration_that_delivers_it() {
    let node = node("");
    let target = node.target("target");
    let refusing = node.target("refusing");
    refusing.respond_with(400);
    let out = http(&node, "out", &target, json!({ "url": BROKEN_URL }));
    let mut watcher = subscriber(&node, "$dead_letter/out");
    let skipping =
        http(&node, "skipping", &target, json!({ "topics": ["$dead_letter/out"], "when": "qos == 0" }));
    let failing = http(&node, "failing", &refusing, json!({ "topics": ["$dead_letter/out"] }));
    fail(&node, 0);
    watcher.message();
    skipping.wait_for_counts(json!({ "skipped": 1 }));
    failing.wait_for_counts(json!({ "dead_letter": 1 }));

    let session = node.client("archive").durable();
    let mut archive = session.clone().manual().connect();
    archive.subscribe("$dead_letter/out", 1);
    fail(&node, 1);
    archive.message();
    archive.expect_nothing();
    drop(archive);
    assert_eq!(letters(&node, OF_OUT), json!([["t/0", true], ["t/1", true]]));
    let mut archive = session.connect();
    archive.message();
    node.until(|| letters(&node, OF_OUT), |found| *found == json!([["t/0", true], ["t/1", false]]));
    archive.disconnect();

    http(&node, "copying", &target, json!({ "topics": ["$dead_letter/out"] }));
    fail(&node, 2);
    node.until(
        || letters(&node, OF_OUT),
        |found| *found == json!([["t/0", true], ["t/1", false], ["t/2", false]]),
    );
    out.remove();
    node.until(|| findings(&node, "dead_letters"), Vec::is_empty);
    assert_eq!(out.command("dead_letters/discard"), json!({ "discarded": 3 }));
    assert_eq!(node.call("GET", OF_OUT, Value::Null).0, 404);
}

#[test]
fn letters_are_listed_and_retried_after_a_reshape() {
    let nodes: [_; 3] = nodes("");
    let node = &nodes[0];
    let target = node.target("target");
    target.respond_with(400);
    let out = http(node, "out", &target, json!({}));
    fail(node, 0);
    // A reshape repeats a message whose end is not committed yet, which would become a second letter.
    out.wait_for_counts(json!({ "dead_letter": 1 }));
    node.until(
        || node.call("POST", "cluster/reshape", json!({ "partitions": 6 })),
        |(status, _)| *status < 300,
    );
    for node in &nodes {
        node.get_until("cluster", |cluster| {
            list(&cluster["partitions"]).len() > 4 && cluster["reshape"].is_null()
        });
        node.wait_until_ready();
    }
    fail(node, 1);
    for node in &nodes {
        node.until(|| letters(node, OF_OUT), |found| *found == json!([["t/0", true], ["t/1", true]]));
    }
    target.respond_with(200);
    assert_eq!(out.command("dead_letters/retry"), json!({ "retried": 2 }));
    target.wait_for_messages(2);
    assert_eq!(BTreeSet::from_iter(arrived(&target)), [0, 1].into());
}

#[test]
fn beyond_their_room_only_the_source_of_the_letters_stops() {
    let node = node(SMALL_ROOM);
    let target = node.target("target");
    let out = http(&node, "out", &target, json!({ "url": BROKEN_URL, "window": 2 }));
    let other = http(&node, "other", &target, json!({ "url": BROKEN_URL, "topics": ["other"] }));
    let mut sensor = node.client("sensor").connect();
    // Letters are counted periodically, so the rest comes only when that has happened.
    sensor.publish_all((0..70).map(|number| large("t/a", number)));
    wait_for_finding(&node, "dead_letters", "It has stopped");
    sensor.publish_all((70..80).map(|number| large("t/a", number)));
    assert_mentions(&out.wait_for_state("retrying")["reason"], "used up their room");
    sensor.publish("other", "");
    other.wait_for_counts(json!({ "dead_letter": 1 }));
    assert!((63..80).contains(&number(&out.status()["messages"]["dead_letter"])));

    http(&node, "out", &target, json!({ "fields": ["id"] }));
    let delivered = || {
        out.command("dead_letters/retry");
        BTreeSet::from_iter(target.accepted().iter().map(|request| request.messages()[0]["id"].to_string()))
            .len()
    };
    node.until(delivered, |count| *count == 80);
}

#[test]
fn an_old_letter_of_a_rule_replaces_no_newer_retained_message() {
    let node = node(&format!("partitions = 2\n{SHORT_HISTORY}"));
    node.put("access/topic_rules/valves", json!({ "filter": "valve", "require": "false" }));
    let mut device = node.client("pump").version(4).resuming().connect();
    device.publish_all([message("valve", "old").retained()]);
    node.delete("access/topic_rules/valves");
    outlast_history(&node);
    device.publish_all([message("valve", "new").retained()]);
    assert_eq!(node.post("access/topic_rules/valves/dead_letters/retry", json!({}))["retried"], 1);
    assert_eq!(subscriber(&node, "valve").message().text(), "new");
}

#[test]
fn beyond_their_room_a_rule_acknowledges_no_refused_message_until_its_letters_are_discarded() {
    const LETTERS: &str = "access/topic_rules/pictures/dead_letters";
    for qos in [1, 2] {
        let log = Log::begin();
        let node = node(SMALL_ROOM);
        node.put("access/topic_rules/pictures", json!({ "filter": "camera", "require": "false" }));
        let pump = node.client("pump").version(4).resuming();
        let mut device = pump.connect();
        device.publish_all((0..64).map(|number| large("camera", number).qos(qos)));
        assert_eq!(wait_for_finding(&node, "dead_letters", "It has stopped")["subject"], "rule:pictures");
        let waiting = |dup| Message { dup, packet_id: 999, ..message("camera", "waits").qos(qos) }.encode(4);
        for dup in [false, true] {
            assert_eq!(device.publish("other", "").send(&waiting(dup)).receive(), None);
            device = pump.connect();
        }
        let is_refusal = |row: &Value| row["client_id"] == "pump" && mentions(row, "used up their room");
        node.get_until("access/refusals", |refusals| list(&refusals["items"]).iter().any(is_refusal));
        assert!(
            log.text()
                .lines()
                .any(|line| line.contains("used up their room") && line.contains("peer=127.0.0."))
        );

        assert_eq!(node.post(&format!("{LETTERS}/discard"), json!({})), json!({ "discarded": 64 }));
        node.until(|| findings(&node, "dead_letters"), Vec::is_empty);
        assert_eq!(device.send(&waiting(true)).receive().map(|answer| answer.packet_id()), Some(999));
        assert_eq!(letters(&node, LETTERS), json!([["camera", true]]));
    }
}
