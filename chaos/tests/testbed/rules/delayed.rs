//! `$delayed/SECONDS/TOPIC`. In a cluster, the third node ignores its replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;
use holdfast_node_base::clock::parse_rfc_3339;
use serde_json::{Value, json};

use super::remote_broker::RemoteBroker;
use super::site::{REFUSED, TOPIC_ALIAS, forged, set_rule, topics, user_properties};
use crate::helpers::cluster::{Node, node, nodes, nodes_and_one_without_replicas, seconds};
use crate::helpers::packets::{Properties, message};
use crate::helpers::recording::{Log, Series};
use crate::helpers::sessions::{MESSAGE_EXPIRY, subscriber};
use crate::helpers::users::{NOT_AUTHORIZED, QUOTA_EXCEEDED, allow, mentions};

const CONTENT_TYPE: u8 = 0x03;
/// Dates in the log are whole milliseconds, and follow the wall clock only so closely.
const CLOCK_ERROR_MS: u64 = 5;

/// Cancels the messages that match a filter, and returns their number.
fn cancel(node: &Node, filter: &str) -> usize {
    let listed = node.all_items(&format!("delayed?filter={filter}"));
    let ids: Vec<&Value> = listed.iter().map(|item| &item["id"]).collect();
    node.post("delayed/cancel", json!({ "ids": ids }))["cancelled"].as_array().expect("a list").len()
}

fn restart_with(node: &Node, settings: &str) {
    node.stop();
    node.testbed().set_settings(node.at, settings);
    node.start();
}

#[test]
fn the_api_deletes_a_retained_message_from_before_the_setting_and_not_that_of_its_target() {
    let node = node("mqtt.delayed_publish = false");
    let retain =
        |topic, payload| node.post("publish", json!({ "topic": topic, "payload": payload, "retain": true }));
    let old = ["$delayed/900/lamp", "$delayed/soon"];
    for topic in old {
        retain(topic, "off");
    }
    assert_eq!(topics(&node, "retained?filter=%24delayed/%23").len(), old.len());
    restart_with(&node, "");
    for topic in old {
        retain(topic, "");
    }
    assert!(topics(&node, "retained?filter=%24delayed/%23").is_empty());
    assert!(topics(&node, "delayed").is_empty());
    retain(old[0], "");
    assert_eq!(topics(&node, "delayed"), ["lamp"]);
}

#[test]
fn a_message_arrives_after_its_delay_as_it_was_sent() {
    let [_, second, third] = nodes_and_one_without_replicas("");
    let mut reader = subscriber(third.client("reader"), "t/#");
    let mut writer = third.client("writer").durable().connect();
    let alias = Properties::default().with_number(TOPIC_ALIAS, 1);
    let more = alias.clone().with_number(MESSAGE_EXPIRY, 2).with_text(CONTENT_TYPE, "kelp");
    let began = third.now();
    writer.publish_all([message("$delayed/2/t/a", "0").qos(0).with(alias)]);
    writer.publish_all([message("", "1").with(more)]);
    writer.publish_all([message("$delayed/2/t/a", "2").qos(2).retained()]);
    second.post("publish", json!({ "topic": "$delayed/2/t/a", "payload": "api" }));
    let mut found = vec![reader.message()];
    assert!(third.now() - began >= seconds(2));
    found.extend(reader.drain());
    let summary: Vec<String> = found.iter().map(|one| format!("{} at {}", one.text(), one.qos)).collect();
    assert_eq!(summary, ["0 at 0", "1 at 1", "2 at 1", "api at 1"]);
    assert_eq!(found[1].properties.text(CONTENT_TYPE).unwrap(), "kelp");
    assert!(found[1].properties.number(MESSAGE_EXPIRY).is_some());
    let retained = writer.subscribe("t/a", 0).message();
    assert_eq!((&*retained.topic, &*retained.text(), retained.retain), ("t/a", "2", true));
}

#[test]
fn a_wrong_delay_or_target_is_refused_with_its_cause() {
    let node = node("");
    let cases = [
        ("soon/a", "whole number"),
        ("-1/a", "whole number"),
        ("4294968/a", "4294967"),
        ("5", "is missing"),
        ("5/", "is missing"),
        ("5/$SYS/a", "is reserved"),
        ("5/$delayed/5/a", "again"),
    ];
    for (rest, cause) in cases {
        let topic = format!("$delayed/{rest}");
        assert_eq!(node.client(rest).connect().puback_code(&topic, "x"), NOT_AUTHORIZED, "{topic}");
        node.refusal_with(cause);
        let (status, problem) = node.call("POST", "publish", json!({ "topic": topic }));
        assert!(status == 400 && mentions(&problem["detail"], cause), "{topic}: {problem}");
    }
}

#[test]
fn a_will_cannot_be_delayed() {
    let log = Log::begin();
    let node = node("");
    assert_eq!(node.client("a").will(message("$delayed/5/a", "")).connack_code(), 0x90);
    let cause = "its will topic begins with $delayed/";
    node.refusal_with(cause);
    assert!(log.text().lines().any(|line| line.contains(cause) && line.contains("peer=127.0.0.1")));
}

#[test]
fn mount_point_and_topic_rules_apply_to_the_target() {
    let [first, second, third] = nodes_and_one_without_replicas("");
    let tenant = first.user_with_role("tenant", json!({ "mount_point": "t/" }));
    let mut tenant = third.client("motor").user(&tenant).connect();
    let mut reader = second.client("reader").user(&first.user_with_role("ann", json!({}))).connect();
    reader.subscribe("t/#", 0);
    tenant.publish_all([message("$delayed/2/motor", r#"{"speed": 1}"#).with(forged(&["holdfast-user"]))]);
    set_rule(
        &first,
        "speed",
        json!({ "filter": "t/motor", "add": ["user"], "require": "payload.speed <= 100" }),
    );
    let too_fast = r#"{"speed": 101}"#;
    assert_eq!(tenant.puback_code("$delayed/0/motor", too_fast), REFUSED);
    let trial = json!({ "message": { "topic": "$delayed/0/t/motor", "payload": too_fast } });
    assert!(mentions(&first.post("access/topic_rule_test", trial)["refusal"], "topic rule speed"));
    let arrived = reader.message();
    assert_eq!(arrived.topic, "t/motor");
    assert_eq!(user_properties(&arrived), ["holdfast-user=tenant"]);
}

#[test]
fn the_permission_for_the_target_is_checked_at_both_times() {
    let log = Log::begin();
    let [first, second, third] = nodes_and_one_without_replicas("");
    let mut reader = second.client("reader").user(&first.user_with_role("ann", json!({}))).connect();
    reader.subscribe("lamp", 0);
    for user in ["demoted", "removed", "blocked", "kept"] {
        let mut client = third.client(user).user(&first.user_with_role(user, allow(&["lamp"]))).connect();
        assert_eq!(client.puback_code("$delayed/0/other", "x"), NOT_AUTHORIZED);
        client.publish("$delayed/5/lamp", user);
    }
    first.put("access/roles/demoted", allow(&[]));
    first.delete("access/users/removed");
    first.put("access/blocks/user/blocked", json!({}));
    assert_eq!(reader.payloads(1), ["kept"]);
    assert!(topics(&first, "delayed").is_empty());
    assert!(log.text().contains("its delayed message to lamp was dropped"));
}

#[test]
fn a_user_has_so_many_delayed_messages_and_cannot_retain_more_by_them() {
    let [first, second, third] = nodes_and_one_without_replicas("");
    let quotas = json!({ "delayed_messages": 3, "delayed_bytes": 1000, "retained_messages": 1 });
    let ann = first.user_with_role("ann", json!({ "quotas": quotas }));
    let [mut one, mut other] = [&first, &third].map(|node| node.client("").user(&ann).connect());
    let retained = |level| message(&format!("$delayed/600/t/{level}"), "x").retained();
    assert_eq!(one.puback_code("$delayed/600/t", [0; 1000]), QUOTA_EXCEEDED);
    assert_eq!(one.try_publish(retained("a")), 0);
    assert_eq!(other.try_publish(retained("b")), QUOTA_EXCEEDED);
    let codes = [0, 1, 2].map(|number| other.puback_code(&format!("$delayed/600/t/{number}"), "x"));
    assert_eq!(codes, [0, 0, QUOTA_EXCEEDED]);
    assert_eq!(other.puback_code("t", "x"), 0);
    assert_eq!(cancel(&second, "t/a"), 1);
    third.until(|| other.try_publish(retained("b")), |code| *code == 0);
}

#[test]
fn an_operator_lists_traces_and_cancels_messages() {
    let [first, second, third] = nodes_and_one_without_replicas("");
    let mut writer = first.client("writer").user(&first.user_with_role("ann", json!({}))).connect();
    for number in 0..12 {
        writer.publish(&format!("$delayed/{}/t/{number}", 9_000 - 100 * number), "off");
    }
    let listed = third.all_items("delayed?filter=t/%23&limit=5");
    let by_due_time: Vec<String> = (0..12).rev().map(|number| format!("t/{number}")).collect();
    assert_eq!(topics(&third, "delayed?filter=t/%23&limit=5"), by_due_time);
    assert!(listed.iter().all(|item| item["user"] == "ann"));
    let due = format!("due at {}", listed[0]["due"].as_str().unwrap());
    assert!(mentions(&second.get("clients/writer/trace?topic=t/11")["sentence"], &due));

    let cancel_one = |id: &Value| third.call("POST", "delayed/cancel", json!({ "ids": [id] }));
    assert_eq!(cancel_one(&listed[0]["id"]), (200, json!({ "cancelled": [listed[0]["id"]] })));
    assert_eq!(cancel_one(&json!("1.0.1")), (200, json!({ "cancelled": [] })));
    for wrong in ["1.9.1", "x"] {
        assert!(mentions(&cancel_one(&json!(wrong)).1["detail"], "not the id"));
    }
    assert_eq!(cancel(&first, "t/%23"), 11);
    assert!(topics(&second, "delayed").is_empty());
}

#[test]
fn the_role_of_a_bridge_applies_to_the_target() {
    let node = node("");
    let mut reader = node.client("reader").user(&node.user_with_role("ann", json!({}))).connect();
    reader.subscribe("#", 0);
    node.put("access/roles/site", json!({ "rules": [{ "allow": "publish", "topic": "lamp" }] }));
    let incoming = json!([{ "filter": "far/#", "remove_prefix": "far/", "local_prefix": "$delayed/" }]);
    let remote = RemoteBroker::start(&node, json!({ "role": "site", "in": incoming }));
    remote.send(["0/door", "soon/lamp", "0/lamp"].map(|rest| message(&format!("far/{rest}"), rest)));
    let arrived = reader.message();
    assert_eq!((&*arrived.topic, &*arrived.text()), ("lamp", "0/lamp"));
    remote.bridge.wait(|status| status["messages"]["dead_letter"] == 2);
}

#[test]
fn delayed_messages_of_qos_0_pause_their_publisher_on_slow_disks() {
    let series = Series::begin();
    let all: [Node; 3] = nodes("");
    let mut writer = all[0].client("writer").connect();
    writer.publish("$delayed/0/a", "x");
    for node in &all {
        node.testbed().set_sync_time(node.at, Duration::from_millis(200));
    }
    // This exceeds the budget of a partition, but is far below the bound at which all publishers wait.
    writer.publish_all(vec![message("$delayed/900/b", vec![0; 100_000]).qos(0); 10]);
    all[0].until(|| topics(&all[0], "delayed?filter=b").len(), |count| *count == 10);
    assert!(series.value(r#"holdfast_limited_total{limit="back_pressure"}"#) > Some(0.0));
}

#[test]
fn a_full_node_refuses_delayed_messages_and_publishes_due_ones_only_with_half_of_its_reserve() {
    let series = Series::begin();
    let node = node("partitions = 1");
    node.client("reader").durable().connect().subscribe("#", 1).disconnect();
    node.publish_all(
        ["10/cancelled", "10/due", "9000/later"].map(|rest| message(&format!("$delayed/{rest}"), "x")),
    );

    // The simulated disk has 1 TiB free.
    restart_with(&node, "partitions = 1\nstorage.reserve_bytes = \"3TiB\"");
    node.until(|| series.value("holdfast_delayed_overdue_seconds"), |overdue| *overdue >= Some(10.0));
    assert_eq!(series.value("holdfast_delayed_messages"), Some(3.0));
    assert_eq!(cancel(&node, "cancelled"), 1);
    assert_eq!(topics(&node, "delayed"), ["due", "later"]);

    restart_with(&node, "partitions = 1\nstorage.reserve_bytes = \"1500GiB\"");
    let mut reader = node.client("reader").durable().connect();
    assert_eq!(reader.message().topic, "due");
    assert_eq!(reader.puback_code("$delayed/0/refused", "x"), QUOTA_EXCEEDED);
    assert_eq!(node.call("POST", "publish", json!({ "topic": "$delayed/0/refused" })).0, 507);
}

/// Freezes a leader until it is replaced. When it wakes, it may propose the messages that its successor has published.
fn freeze_a_leader(all: &[Node; 3]) {
    let leader = |view: &Value| view["partitions"][0]["leader"].as_u64();
    let frozen = leader(&all[0].get_until("cluster", |view| leader(view).is_some())).expect("a leader");
    let at = frozen as usize - 1;
    all[0].testbed().set_frozen(at, true);
    for other in all.iter().filter(|node| node.at != at) {
        other.get_until("cluster", |view| leader(view).is_some_and(|leader| leader != frozen));
    }
    all[0].testbed().set_frozen(at, false);
    all[0].sleep(seconds(1));
}

#[test]
fn each_message_is_published_once_and_never_early_while_nodes_are_paused_and_killed() {
    let all = nodes_and_one_without_replicas("");
    let [first, _, third] = &all;
    let mut seed = Seed::new(70);
    first.client("reader").durable().connect().subscribe("t/#", 1).disconnect();
    let mut writer = third.client("writer").connect();
    let mut earliest = BTreeMap::new();
    // The writing takes a second, so some messages are due at every moment of the faults.
    for burst in 0..20 {
        let now = third.testbed().wall(third.at);
        writer.publish_all((0..20).map(|number| {
            let topic = format!("t/{burst}/{number}");
            let delay = seed.below(20);
            earliest.insert(topic.clone(), now + delay * 1_000);
            message(&format!("$delayed/{delay}/{topic}"), "x")
        }));
        third.sleep(Duration::from_millis(50));
    }
    freeze_a_leader(&all);
    for node in &all {
        node.kill();
        node.start();
    }
    first.get_until("delayed", |page| page["items"] == json!([]));

    // The time in the log counts, because a subscriber that has lost its node would hide an early message.
    let history = first.all_items("messages?filter=t/%23&from=first&limit=1000");
    assert_eq!(history.len(), earliest.len());
    for stored in history {
        let time = parse_rfc_3339(stored["time"].as_str().unwrap()).unwrap();
        assert!(time + CLOCK_ERROR_MS >= earliest[stored["topic"].as_str().unwrap()], "{stored}");
    }
    let arrived = third.client("reader").durable().connect().drain();
    let mut arrived: Vec<String> = arrived.into_iter().map(|one| one.topic).collect();
    arrived.sort();
    assert_eq!(arrived, Vec::from_iter(earliest.into_keys()));
}
