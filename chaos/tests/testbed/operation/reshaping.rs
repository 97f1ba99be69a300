//! A reshape: what is stored stays, and the operator is told what happens.

use serde_json::{Value, json};

use crate::helpers::answers::{
    assert_says, becomes, column, finding, list, settled, sorted, text, wait_for_preferred_leaders,
};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{Message, PUBACK, PUBCOMP, PUBREC, PUBREL, message};
use crate::helpers::sessions::{leave_session, subscriber};

const SMALL: &str = "partitions = 2\nsession_groups = 2\nworkers = 1\nmqtt.delayed_publish = true\n";
const DEVICES: usize = 12;

fn dry_run(node: &Node, mut shape: Value) -> Value {
    shape["dry_run"] = true.into();
    node.post("cluster/reshape", shape)
}

/// Open and sealed partitions, and session groups. `None` until a reshape has ended.
fn shape(node: &Node) -> Option<[usize; 3]> {
    let (_, cluster) = node.call("GET", "cluster", Value::Null);
    let sealed = cluster["sealed_partitions"].as_u64()? as usize;
    let shape = [list(&cluster["partitions"]).len() - sealed, sealed, list(&cluster["session_groups"]).len()];
    cluster["reshape"].is_null().then_some(shape)
}

/// Reshapes, and waits until the node serves again.
#[track_caller]
fn reshape(node: &Node, wanted: Value) {
    let before = shape(node);
    assert_eq!(node.post("cluster/reshape", wanted)["begun"], true);
    node.until(|| shape(node), |now| now.is_some() && *now != before);
    node.wait_until_ready();
}

#[test]
fn a_trace_and_the_rates_tell_the_truth_about_an_absent_session_across_reshapes() {
    let node = node(SMALL);
    let trace = |client_id: &str, topic: &str| {
        node.get(&format!("clients/{client_id}/trace?topic={topic}"))["sentence"].clone()
    };
    let rates = || node.get("clients/away/rates");
    let mut away = subscriber(node.client("away").durable().manual(), "t/#");
    node.publish_all([message("t/read", "")]);
    let read = away.message();
    away.acknowledge(PUBACK, read.packet_id, 0);
    node.publish_all([message("t/sent", "sent")]);
    away.message();
    away.disconnect();

    for waiting in 0..3 {
        reshape(&node, json!({ "partitions": 3 + waiting }));
        assert_eq!(rates()["waiting"], waiting);
        for earlier in 0..waiting {
            assert_says(&trace("away", &format!("t/{earlier}")), "The message waits for away");
        }
        assert_says(&trace("away", "t/sent"), "was sent, and not acknowledged");
        assert_says(&trace("away", "t/read"), "does not wait for it");
        node.publish_all([message(&format!("t/{waiting}"), waiting.to_string())]);
    }
    assert_says(&rates()["sentence"], "3 messages wait for it");
    leave_session(node.client("late"), "t/#");
    assert_says(&trace("late", "t/0"), "after the message was sent");
    let mut away = node.client("away").durable().connect();
    assert_eq!(away.payloads(4), ["sent", "0", "1", "2"]);
    away.disconnect();
    node.until(
        || trace("away", "t/0"),
        |sentence| text(sentence).contains("received the message, and acknowledged it"),
    );
    assert_eq!(rates()["waiting"], 0);
}

#[test]
fn a_qos_2_message_without_pubrel_is_delivered_once_and_a_will_is_published() {
    let node = node(SMALL);
    leave_session(node.client("reader"), "once/#");
    let first = Message { packet_id: 7, ..message("once/a", "one").qos(2) };
    let mut sender = node.client("sender").durable().will(message("once/will", "gone")).connect();
    sender.send(&first.encode(5)).expect(PUBREC);
    reshape(&node, json!({ "partitions": 5, "session_groups": 6 }));
    assert_eq!(sender.wait_until_closed(), Some(0x9C));

    let mut sender = node.client("sender").durable().connect();
    for message in [Message { dup: true, ..first.clone() }, Message { payload: "two".into(), ..first }] {
        sender.send(&message.encode(5)).expect(PUBREC);
        sender.acknowledge(PUBREL, 7, 0).expect(PUBCOMP);
    }
    assert_eq!(node.client("reader").durable().connect().payloads(3), ["one", "gone", "two"]);
}

#[test]
fn a_dead_letter_of_a_sealed_partition_is_retried_once_and_new_partitions_count_as_complete() {
    let node = node(SMALL);
    let retry = || node.post("shared_dead_letters/crew/retry", json!({}));
    node.put("shared_policies/crew", json!({}));
    let mut member = subscriber(node.client("member").durable().manual(), "$share/crew/jobs/#");
    node.publish_all([message("jobs/a", "bad"), message("$delayed/3600/later", "soon")]);
    let bad = member.message();
    member.acknowledge(PUBACK, bad.packet_id, 0x99);
    node.get_until("shared_dead_letters/crew", |letters| list(letters).len() == 1);
    let delayed = column(&node.get("delayed"), "id");

    reshape(&node, json!({ "partitions": 3 }));
    assert_eq!(retry(), json!({ "retried": 1 }));
    assert_eq!(node.client("member").durable().connect().payloads(1), ["bad"]);
    reshape(&node, json!({ "partitions": 4 }));
    assert_eq!(retry(), json!({ "retried": 0, "skipped": 1 }));
    assert!(node.get("shared_dead_letters/crew")["items"][0]["retried"].is_string());
    assert_eq!(node.get("shared_dead_letters/crew?skip_retried=true")["items"], json!([]));
    let (status, problem) = node.call("POST", "delayed/cancel", json!({ "ids": delayed }));
    assert_eq!(status, 400);
    assert_says(&problem["detail"], "before a reshape");
    assert_eq!(node.get("messages?from=first")["complete_since"], Value::Null);
    assert_says(&node.get("clients/member/trace?topic=jobs/never")["sentence"], "No message is stored");
}

/// Publishes five numbers for each device, and a retained message.
fn publish_round(node: &Node, round: usize) {
    let of_step = |number: usize| {
        (0..DEVICES).map(move |device| message(&format!("device/{device}/set"), number.to_string()))
    };
    node.publish_all((5 * round..5 * round + 5).flat_map(of_step));
    node.publish_all([message(&format!("state/{round}"), round.to_string()).retained()]);
}

fn expect_two_rounds(node: &Node) {
    let numbers = Vec::from_iter((0..10).map(|number| number.to_string()));
    let jobs = node.client("backend").durable().connect().drain();
    for device in 0..DEVICES {
        let received = node.client(&format!("d{device}")).durable().connect().drain();
        assert_eq!(Vec::from_iter(received.iter().map(Message::text)), numbers);
        let own_jobs = jobs.iter().filter(|job| job.topic == received[0].topic);
        assert_eq!(Vec::from_iter(own_jobs.map(Message::text)), numbers);
    }
    assert_eq!(sorted(&subscriber(node.client(""), "state/#").payloads(2).into()), json!(["0", "1"]));
    assert_eq!(node.all_items("messages?filter=device/3/%23&from=-1h").len(), 10);
}

#[test]
fn four_nodes_follow_the_advice_of_a_finding_but_not_while_one_is_down() {
    let nodes = settled::<4>("partitions = 4\nsession_groups = 2\nworkers = 1");
    let [first, second, third, fourth] = &nodes;
    let wanted = json!({ "nodes_expected": 4 });
    for device in 0..DEVICES {
        leave_session(second.client(&format!("d{device}")), &format!("device/{device}/#"));
    }
    leave_session(second.client("backend"), "$share/crew/device/+/set");
    publish_round(third, 0);
    assert_says(&finding(first, "few_partitions")["advice"], "`holdfast reshape --nodes-expected 4`");
    let obstacles = || dry_run(first, wanted.clone())["obstacles"].clone();
    fourth.kill();
    first.sleep(seconds(15));
    assert_eq!(obstacles(), json!(["Node 4 is down: start it, or remove it."]));
    assert_eq!(first.call("POST", "cluster/reshape", wanted.clone()).0, 409);

    fourth.start();
    wait_for_preferred_leaders(&nodes);
    becomes(first, obstacles, json!([]));
    let cluster_id = first.get("cluster")["cluster_id"].clone();
    reshape(first, wanted);
    for node in &nodes {
        becomes(node, || shape(node), Some([8, 4, 4]));
        node.wait_until_ready();
        assert_eq!(node.get("cluster")["cluster_id"], cluster_id);
    }
    publish_round(fourth, 1);
    // A reshape restarts all nodes, so the leaders move afterwards.
    wait_for_preferred_leaders(&nodes);
    expect_two_rounds(third);
    first.get_until("health", |health| health["sentence"] == "All is well.");
}

#[test]
fn reshape_warns_about_rules_that_do_not_fit_the_topics() {
    let node = node("");
    node.publish_all((0..12).map(|number| message(&format!("plant/north/pump-{number}/state"), "")));
    node.publish_all((0..2).map(|number| message(&format!("live/{number}"), "").qos(0)));
    let warnings = |shape| dry_run(&node, shape)["warnings"].clone();
    for (rule, words) in [
        ("plant/*", "matches no topic that was found. It takes `*` as text"),
        ("plnat/+", "matches no topic"),
        ("plant", "puts all topics below it into one partition"),
        ("plant/+", "their key is `plant/north`"),
    ] {
        let found = warnings(json!({ "routing_rules": [rule] }));
        assert_eq!(list(&found).len(), 2, "{found}");
        assert_says(&found[0], words);
        assert_says(&found[1], "partitions never falls again");
    }
    becomes(&node, || list(&warnings(json!({ "routing_rules": ["plant/+/+", "live/+"] }))).len(), 1);
    assert_eq!(
        warnings(json!({ "session_groups": 16 })),
        json!(["The number of session groups never falls again."])
    );
}

/// Stores 2 MB in small entries, which fit by themselves.
fn fill(node: &Node, name: &str) {
    let mut client = node.client("").connect();
    for number in 0..100 {
        client.publish(&format!("{name}/{number}"), [0; 20_000]);
    }
}

#[test]
fn node_bytes_deletes_the_oldest_messages_first_across_reshapes() {
    let node = node(&format!("{SMALL}retention.node_bytes = \"3MiB\""));
    for (name, partitions) in [("old", 3), ("middle", 4)] {
        fill(&node, name);
        reshape(&node, json!({ "partitions": partitions }));
    }
    fill(&node, "new");
    node.sleep(seconds(60));
    let cluster = node.get("cluster");
    let stored = |one: &Value| one["next_offset"].as_u64().unwrap() - one["first_offset"].as_u64().unwrap();
    let counts =
        [0..2, 2..5, 5..9].map(|range| list(&cluster["partitions"])[range].iter().map(stored).sum::<u64>());
    assert!(matches!(counts, [0, 1..100, 100]), "{counts:?}");
}

#[test]
fn an_owed_message_before_the_start_of_the_log_is_found_while_a_reshape_lasts() {
    let node = node(&format!("{SMALL}retention.bytes = \"1MiB\""));
    leave_session(node.client("away"), "t");
    node.publish_all([message("t", "owed")]);
    let owed = node.get("messages?filter=t&from=first")["items"][0].clone();
    node.publish_all((0..120).map(|number| message(&format!("camera/{number}"), [0; 1 << 16])));
    node.get_until("cluster", |cluster| {
        list(&cluster["partitions"]).iter().all(|one| one["first_offset"] != 0)
    });

    // It leaves time to ask after the restart.
    node.testbed().set_sync_time(0, seconds(1));
    node.post("cluster/reshape", json!({ "partitions": 3 }));
    node.get_until("cluster", |cluster| cluster["sealed_partitions"] == 2);
    assert_eq!(node.get(&format!("messages/{}/{}", owed["partition"], owed["offset"]))["topic"], "t");
    assert_eq!(shape(&node), None, "the reshape has ended already");
}
