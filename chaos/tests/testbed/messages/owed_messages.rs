//! A session or a replay holds only what it can need. What keeps history is named, and so is each loss.

use serde_json::{Value, json};

use super::helpers::nodes::{Nodes, number, on_one_node_and_three, trace, wait_for_finding};
use super::helpers::observers::{dropped, has_line};
use super::helpers::receivers::{numerals, sorted};
use crate::helpers::answers::{assert_says, finding, list, text};
use crate::helpers::client::Connect;
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{PUBACK, Properties, message};
use crate::helpers::recording::{Log, Series};
use crate::helpers::sessions::{MESSAGE_EXPIRY, RECEIVE_MAXIMUM};

const MIB: usize = 1 << 20;
const PICTURE_BYTES: usize = 100_000;
const NO_LOCAL: u8 = 0x04;

fn publish_pictures(node: &Node, topics: impl Iterator<Item = String>) {
    let mut camera = node.client("").connect();
    for topic in topics {
        camera.publish(&topic, vec![0; PICTURE_BYTES]);
    }
}

/// This field of each partition.
fn offsets(node: &Node, field: &str) -> Vec<usize> {
    list(&node.get("cluster")["partitions"]).iter().map(|partition| number(&partition[field])).collect()
}

/// Publishes pictures to all partitions, and waits until retention has cut every log behind its earlier messages.
fn bury(node: &Node) {
    publish_pictures(node, (0..20).map(|number| format!("camera/{number}")));
    let ends = offsets(node, "next_offset");
    publish_pictures(node, (20..80).map(|number| format!("camera/{number}")));
    node.until(
        || offsets(node, "first_offset"),
        |firsts| firsts.iter().zip(&ends).all(|(first, end)| first >= end),
    );
}

/// The payloads of all messages of a session, without their padding.
fn backlog(session: &Connect) -> Vec<String> {
    session.connect().drain().iter().map(|message| message.text().trim_end().to_owned()).collect()
}

#[test]
fn filters_no_local_expiry_and_the_setting_for_qos_0_decide_what_is_kept() {
    let series = Series::begin();
    let nodes = Nodes::start::<1>("partitions = 2\nsession_groups = 2\nretention.bytes = \"1MiB\"");
    let node = &nodes[0];
    let session = |client_id| node.client(client_id).durable();
    for (client_id, filter, options) in [
        ("siren", "alarm/#", 2),
        ("once", "alarm/#", 1),
        ("viewer", "camera/#", 0),
        ("worker", "$share/crew/alarm/#", 1),
        ("late", "offer", 1),
    ] {
        session(client_id).connect().subscribe(filter, options).disconnect();
    }
    let expiring = |after| Properties::default().with_number(MESSAGE_EXPIRY, after);
    let mut stuck = session("stuck").manual().connect();
    stuck.subscribe("ticket", 1).publish_all([message("ticket", "in flight").with(expiring(5))]).message();
    stuck.disconnect();
    let mut echo = session("echo").connect();
    echo.subscribe("chat", NO_LOCAL | 1)
        .publish_all(vec![message("chat", vec![0; PICTURE_BYTES]); 5])
        .disconnect();
    let alarms = numerals(0..20);
    node.publish_all(alarms.iter().map(|alarm| message(&format!("alarm/{alarm}"), alarm).qos(2)));
    node.publish_all(vec![message("offer", vec![0; PICTURE_BYTES]).with(expiring(1)); 5]);

    bury(node);
    node.get_until("retention", |usage| {
        (1..PICTURE_BYTES).contains(&number(&usage["owed_bytes"]))
            && number(&usage["history_bytes"]) < 3 * MIB
    });
    assert_says(&trace(node, "siren", "alarm/7"), "waits for siren");
    assert_says(&trace(node, "viewer", "camera/0"), "removed by retention");
    assert!(node.all_items("messages?filter=alarm/%23").is_empty());
    node.post("shared_subscriptions/%24share%2Fcrew%2Falarm%2F%23/reset", json!({ "to": "first" }));
    assert_eq!(sorted(backlog(&session("worker"))), sorted(alarms.clone()));
    node.get_until("shared_subscriptions", |page| {
        page["items"][0]["behind"] == 0 && page["items"][0]["unacknowledged"] == 0
    });

    nodes.restart();
    assert_eq!(backlog(&session("siren")), alarms);
    assert_eq!(backlog(&node.client("once").resuming()), alarms);
    assert_eq!(backlog(&session("stuck")), ["in flight"]);
    assert_eq!(dropped(node, &series, "retention_gap"), 0);
    node.get_until("retention", |usage| usage["history_bytes"] != 0 && usage["owed_bytes"] == 0);
}

#[test]
fn a_backlog_that_is_resumed_with_an_expiry_of_0_is_kept_until_its_connection_ends() {
    let node = node("partitions = 2\nsession_groups = 2\nretention.bytes = \"1MiB\"");
    node.client("reader").durable().connect().subscribe("orders", 1).disconnect();
    let orders = numerals(0..300);
    node.publish_all(orders.iter().map(|order| message("orders", order.clone() + &" ".repeat(10_000))));
    let mut reader = node.client("reader").resuming().manual().number(RECEIVE_MAXIMUM, 1).connect();
    publish_pictures(&node, (0..80).map(|number| format!("camera/{number}")));
    node.sleep(seconds(60));
    assert!(offsets(&node, "first_offset").iter().all(|first| *first > 0), "retention has run");
    for order in &orders[..250] {
        let message = reader.message();
        assert_eq!(message.text().trim_end(), order);
        reader.acknowledge(PUBACK, message.packet_id, 0);
    }
    reader.disconnect();
    node.get_until("retention", |usage| usage["owed_bytes"] == 0);
}

#[test]
fn the_history_of_a_small_site_ends_soon_after_its_age() {
    on_one_node_and_three("retention.age = \"1m\"", |nodes| {
        let node = &nodes[0];
        let stored = |topic: &str| node.all_items(&format!("messages?filter={topic}")).len();
        let mut sensor = node.client("").connect();
        for _ in 0..30 {
            sensor.publish("steady", "7");
            node.sleep(seconds(5));
        }
        assert!((11..=19).contains(&stored("steady")), "{}", stored("steady"));
        // A later message in the same log does not keep the earlier ones.
        node.sleep(seconds(45));
        sensor.publish("steady", "8");
        node.sleep(seconds(50));
        assert_eq!(stored("steady"), 1);
    });
}

#[test]
fn a_loss_is_announced_before_it_happens_and_counted_once() {
    let series = Series::begin();
    let log = Log::begin();
    let node = node("partitions = 2\nsession_groups = 2\nretention.hard_bytes = \"8MiB\"");
    let billing = node.client("billing").durable();
    billing.connect().subscribe("orders", 1).disconnect();
    let orders = numerals(0..150);
    let publish = |orders: &[String]| {
        node.publish_all(
            orders.iter().map(|order| message("orders", order.clone() + &" ".repeat(PICTURE_BYTES))),
        );
    };
    publish(&orders[..50]);
    let early = node.get("clients/billing/trace?topic=orders")["time"].clone();
    let warning = wait_for_finding(&node, "backlog_near_limit");
    assert_eq!(warning["subject"], "billing");
    assert_says(&warning["detail"], "retention.hard_bytes");
    node.until(|| series.value("holdfast_retention_hard_limit_ratio"), |ratio| *ratio > Some(0.5));
    let holder = &node.get("retention")["holders"][0];
    assert_eq!((text(&holder["name"]), number(&holder["bytes"]) / MIB), ("billing", 4));
    assert_eq!(dropped(&node, &series, "retention_gap"), 0);

    publish(&orders[50..]);
    node.until(|| dropped(&node, &series, "retention_gap"), |lost| *lost > 60);
    node.get_until("retention", |usage| {
        (7 * MIB..=8 * MIB).contains(&(number(&usage["owed_bytes"]) + number(&usage["history_bytes"])))
    });
    let lost = dropped(&node, &series, "retention_gap");
    let sentence = format!(
        "{lost} undelivered messages for billing were removed by retention: a partition reached retention.hard_bytes."
    );
    node.until(|| wait_for_finding(&node, "messages_removed"), |finding| finding["detail"] == sentence);
    let events = node.all_items("cluster/events");
    let removals = events.iter().filter(|event| event["kind"] == "messages_removed");
    let removals = removals.map(|event| [text(&event["client_id"]), text(&event["detail"])]);
    assert_eq!(Vec::from_iter(removals), [["billing", &sentence]]);
    assert!(has_line(&log, &["removed by retention", "billing"]));
    for query in ["orders".to_owned(), format!("orders&at={}", text(&early))] {
        assert_says(&trace(&node, "billing", &query), "removed by retention");
    }

    assert_eq!(backlog(&billing), orders[lost..]);
    node.until(|| finding(&node, "backlog_near_limit"), Value::is_null);
    assert_eq!(dropped(&node, &series, "retention_gap"), lost);
}

#[test]
fn an_unfinished_replay_keeps_the_log_only_from_its_position_and_is_named() {
    let node = node("partitions = 1\nsession_groups = 1\nretention.bytes = \"1MiB\"");
    let publish = |topic: &str, count| publish_pictures(&node, std::iter::repeat_n(topic.to_owned(), count));
    let first_offset = || offsets(&node, "first_offset")[0];
    publish("camera", 30);
    // The replay begins at a time, which has to lie behind these pictures.
    node.sleep(seconds(3));
    publish("camera", 5);
    let mut viewer = node.client("viewer").durable().manual().number(RECEIVE_MAXIMUM, 1).connect();
    assert_eq!(
        viewer.try_subscribe("camera", 1, &Properties::default().with_user("holdfast-from", "-2s")),
        1
    );
    viewer.message();
    publish("other", 120);

    node.until(first_offset, |offset| *offset > 20);
    node.sleep(seconds(240));
    let kept = wait_for_finding(&node, "history_kept");
    assert_eq!(kept["subject"], "viewer");
    assert_says(&kept["detail"], "the replay of viewer");
    assert_eq!(node.get("retention")["keepers"][0]["description"], "the replay of viewer");
    assert!(first_offset() <= 30);

    node.delete("clients/viewer?forget=true");
    node.until(first_offset, |offset| *offset > 130);
    node.until(|| finding(&node, "history_kept"), Value::is_null);
}
