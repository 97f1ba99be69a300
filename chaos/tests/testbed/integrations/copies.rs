//! Copies of QoS 0 messages and names of publishers: integrations get them, and nobody else notices them.

use serde_json::{Value, json};

use super::site::{crash_and_start, http, offsets, subscriber};
use super::values::column;
use crate::helpers::cluster::node;
use crate::helpers::packets::{Properties, message};

#[test]
fn qos_0_waits_in_the_log_for_a_target_that_is_down_unless_it_is_skipped() {
    const COPIES: usize = 2_000;
    let node = node("");
    let targets = ["all", "skip"].map(|host| node.target(host));
    let [all, skip] = &targets;
    targets.iter().for_each(|target| target.respond_with(503));
    http(
        &node,
        "all",
        all,
        json!({ "batch": { "messages_max": 500 }, "fields": ["payload", "qos", "client_id"] }),
    );
    http(&node, "skip", skip, json!({ "qos0": "skip" }));
    let mut pump = node.client("pump").version(4).connect();
    pump.publish_all((0..COPIES).map(|number| message("t", number.to_string()).qos(0))).publish("t", "end");
    crash_and_start(&node);
    targets.iter().for_each(|target| target.respond_with(200));
    let sent = (0..COPIES).map(|number| (number.to_string(), 0)).chain([("end".to_owned(), 1)]);
    let expected = sent.map(|(payload, qos)| json!({ "payload": payload, "qos": qos, "client_id": "pump" }));
    assert_eq!(all.wait_for_messages(COPIES + 1), Vec::from_iter(expected));
    assert_eq!(skip.wait_for_messages(1)[0]["payload"], "end");
}

#[test]
fn only_integrations_see_a_copy() {
    let node = node("");
    let target = node.target("target");
    http(&node, "out", &target, json!({}));
    let mut live = ["t/#", "$share/live/t/#"].map(|filter| subscriber(&node, filter));
    let away = [("plain", "t/#"), ("member", "$share/away/t/#")].map(|(client_id, filter)| {
        let session = node.client(client_id).durable();
        session.connect().subscribe(filter, 1).disconnect();
        session
    });
    let mut sender = node.client("sender").connect();
    for (payload, qos) in [("first", 1), ("zero", 0), ("last", 1)] {
        sender.publish_all([message("t/a", payload).qos(qos)]);
        assert_eq!(live.each_mut().map(|client| client.message().text()), [payload; 2]);
    }
    assert_eq!(column(&target.wait_for_messages(3), "payload"), ["first", "zero", "last"]);
    assert_eq!(sender.try_subscribe("t/#", 1, &Properties::default().with_user("holdfast-from", "-1h")), 1);
    for mut client in [sender, away[0].connect(), away[1].connect()] {
        assert_eq!(client.payloads(2), ["first", "last"]);
    }
    let history = node.all_items("messages?filter=t/a&from=-1h");
    assert_eq!(column(&history, "offset"), [0, 2]);
    let status =
        |offset| node.call("GET", &format!("messages/{}/{offset}", history[0]["partition"]), Value::Null).0;
    assert_eq!([0, 1, 2].map(status), [200, 404, 200]);
}

#[test]
fn nothing_is_written_for_topics_that_no_integration_reads() {
    let node = node("");
    let target = node.target("target");
    let reading = http(&node, "reading", &target, json!({}));
    http(&node, "skipping", &target, json!({ "topics": ["skipped/#"], "qos0": "skip" }));
    let logged_after = |topic| {
        node.publish_all([message(topic, "").qos(0), message(topic, "")]);
        offsets(&node, "next_offset").iter().sum::<u64>()
    };
    assert_eq!(["other", "tt/a", "skipped/a", "t/a"].map(logged_after), [1, 2, 3, 5]);
    reading.remove();
    assert_eq!(logged_after("t/a"), 6);
}

#[test]
fn every_kind_of_message_names_its_publisher() {
    let node = node("");
    let target = node.target("target");
    http(&node, "out", &target, json!({ "events": ["disconnected"] }));
    let mut pump = node.client("pump").version(4).resuming().will(message("t/a", "will")).connect();
    pump.publish_all([message("t/a", "retained").qos(0).retained(), message("t/a", "behind").qos(0)]);
    pump.publish_all([message("t/a", "once").qos(2)]);
    drop(pump);
    let mut found = target.wait_for_messages(5);
    assert_eq!(column(&found, "client_id"), ["pump"; 5]);
    found.retain(|one| one["topic"] == "t/a");
    assert_eq!(column(&found, "payload"), ["retained", "behind", "once", "will"]);
}

#[test]
fn a_seek_to_a_time_reaches_copies_of_qos_0() {
    let node = node("");
    let target = node.target("target");
    let out = http(&node, "out", &target, json!({ "template": { "id": "${id}", "time": "${time}" } }));
    node.publish_all([message("t", "x").qos(0)]);
    let first = target.wait_for_messages(1).remove(0);
    out.post("seek", json!({ "to": first["time"] }));
    assert_eq!(target.wait_for_messages(2), [first.clone(), first]);
}
