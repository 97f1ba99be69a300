//! A QoS 0 message that cannot be retained is delivered, and the older value of its topic is deleted.
//! A full index refuses only new topics.

use serde_json::json;

use super::helpers::nodes::{Nodes, restart_with};
use super::helpers::observers::{counted, refusal};
use super::helpers::receivers::{AS_PUBLISHED, WITHOUT_RETAINED, messages, snapshot, sorted, topics};
use crate::helpers::answers::{list, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node, nodes_with};
use crate::helpers::packets::{DISCONNECT, Message, PUBACK, Packet, message};
use crate::helpers::recording::{Log, Series};
use crate::helpers::users::QUOTA_EXCEEDED;

const GROUPS: &str = "partitions = 2\nsession_groups = 1\n";
const NO_INDEX: &str = "storage.retained_index_bytes = 1";

fn retained(node: &Node) -> Vec<String> {
    node.all_items("retained").iter().map(|one| text(&one["topic"]).to_owned()).collect()
}

fn is_refused(client: &mut Client, topic: &str) -> bool {
    client.try_publish(message(topic, "x").retained()) == QUOTA_EXCEEDED
}

/// Retains old values, and then fills the disks of some nodes.
fn fill(nodes: &[Node], full_nodes: usize) {
    nodes[0].publish_all(
        ["t/kept", "t/lamp", "t/script", "t/deleted"].map(|topic| message(topic, "old").retained()),
    );
    (0..full_nodes).for_each(|at| nodes[0].testbed().set_disk_full(at, true));
    for node in nodes {
        let mut client = node.client("").connect();
        node.until(|| is_refused(&mut client, "t/kept"), |is_refused| *is_refused);
    }
}

fn check_delivery(nodes: &[Node]) {
    let mut readers = Vec::from_iter(nodes.iter().map(|node| node.client("").connect()));
    for reader in &mut readers {
        reader.subscribe("t/#", WITHOUT_RETAINED | AS_PUBLISHED | 1);
    }
    for node in nodes {
        let lamp = |number: usize| Message {
            retain: number % 3 != 2,
            ..message("t/lamp", number.to_string()).qos(0)
        };
        let mut publisher = node.client("").connect();
        publisher.publish_all((0..30).map(lamp));
        for reader in &mut readers {
            assert_eq!(messages(reader, 30), Vec::from_iter((0..30).map(lamp)));
        }
        for (topic, payload) in [("t/script", "new"), ("t/new", "new"), ("t/deleted", "")] {
            // A script sends all its packets in one write.
            let sent = message(topic, payload).qos(0).retained();
            let mut script = node.client("").version(4).begin();
            script.send(&sent.encode(4)).send(&Packet::new(DISCONNECT, Vec::new()).encode());
            for reader in &mut readers {
                assert_eq!(reader.message(), sent);
            }
        }
        assert_eq!(retained(node), ["t/kept"]);
    }
}

#[test]
fn a_full_node_delivers_it_and_writes_one_deletion_for_a_topic() {
    let series = Series::begin();
    let nodes = Nodes::start::<1>(GROUPS);
    let ends = || {
        Vec::from_iter(
            list(&nodes[0].get("cluster")["partitions"]).iter().map(|one| one["next_offset"].clone()),
        )
    };
    fill(&nodes, 1);
    check_delivery(&nodes);
    let before = ends();
    check_delivery(&nodes);
    assert_eq!(ends(), before);
    assert_eq!(counted(&nodes[0], &series, r#"holdfast_limited_total{limit="retained_disk"}"#), 46);
    nodes[0].testbed().set_disk_full(0, false);
    restart_with(&nodes[0], "");
    assert_eq!(retained(&nodes[0]), ["t/kept"]);
}

#[test]
fn a_full_cluster_delivers_it_on_every_node() {
    for full_nodes in [2, 3] {
        let nodes = Nodes::start::<3>(GROUPS);
        fill(&nodes, full_nodes);
        check_delivery(&nodes);
    }
}

#[test]
fn messages_for_partitions_with_room_do_not_overtake_it() {
    let nodes = Nodes::start::<3>("partitions = 6\nsession_groups = 1\nreplicas = 1");
    let node = nodes.numbered(&nodes[0].get("cluster")["session_groups"][0]["leader"]);
    node.testbed().set_disk_full(nodes.nth(node.at + 1).at, true);
    let sent = Vec::from_iter((0..30).map(|number| format!("t/{number}")));
    let mut publisher = node.client("").connect();
    let count_refused =
        || sent.iter().filter(|topic| publisher.try_publish(message(topic, "x")) == QUOTA_EXCEEDED).count();
    node.until(count_refused, |refused| (1..sent.len()).contains(refused));
    let mut reader = node.client("").connect();
    reader.subscribe("t/#", 0);
    publisher.publish_all(sent.iter().map(|topic| message(topic, "x").qos(0).retained()));
    assert_eq!(topics(&mut reader, sent.len()), sent);
}

#[test]
fn none_is_lost_and_no_old_value_stays_when_the_disk_fills_under_load() {
    let node = node(GROUPS);
    let [mut publisher, mut reader] = [(); 2].map(|()| node.client("").connect());
    reader.subscribe("t", 0);
    let burst = Vec::from_iter((0..20).map(|number| message("t", [number; 1_000]).qos(0)));
    let mut pass_burst = || {
        publisher.publish_all(burst.iter().cloned().map(Message::retained));
        assert_eq!(messages(&mut reader, burst.len()), burst);
    };
    pass_burst();
    assert_eq!(retained(&node), ["t"]);
    // The node looks at its disk once a second, and then some messages are on their way.
    node.testbed().set_disk_full(0, true);
    let began = node.now();
    while (node.now() - began).as_millis() < 1_200 {
        pass_burst();
    }
    assert!(retained(&node).is_empty());
}

#[test]
fn a_node_with_a_full_index_delivers_it() {
    let node = node(NO_INDEX);
    let mut client = node.client("").connect();
    assert!((0..1_000).any(|number| is_refused(&mut client, &format!("t/{number}"))));
    client.subscribe("new", 0).publish_all([message("new", "live").qos(0).retained()]);
    assert_eq!(client.payloads(1), ["live"]);
    assert!(!retained(&node).contains(&"new".to_owned()));
}

#[test]
fn a_will_on_a_new_topic_is_published_but_not_retained_while_the_index_is_full() {
    let node = node(NO_INDEX);
    let mut watcher = node.client("watcher").connect();
    watcher.publish_all([message("w/old", "online").retained()]).subscribe("w/+", WITHOUT_RETAINED);
    for topic in ["w/old", "w/new"] {
        drop(node.client("mortal").will(message(topic, "gone").retained()).connect());
        assert_eq!(watcher.message().topic, topic);
    }
    assert_eq!(snapshot(&mut watcher, "w/+", 0, 0), [message("w/old", "gone").qos(0).retained()]);
}

#[test]
fn a_full_index_on_one_node_refuses_new_topics_on_all_and_nothing_else() {
    let log = Log::begin();
    let [small, other, _] =
        nodes_with([&format!("{GROUPS}storage.retained_index_bytes = \"2KiB\""), GROUPS, GROUPS]);
    let mut client = other.client("many").connect();
    client.publish_all((0..17).map(|number| message(&format!("t/{number}"), "x").retained()));
    let mut further = (17..).map(|number| format!("t/{number}"));
    other.until(|| is_refused(&mut client, &further.next().unwrap()), |is_refused| *is_refused);
    refusal(&other, &log, "storage.retained_index_bytes");

    let cases = [("new", true, QUOTA_EXCEEDED), ("t/0", true, 0), ("new", false, 0)].repeat(20);
    for (topic, retain, _) in &cases {
        client.begin_publish(&Message { retain: *retain, ..message(topic, "y") });
    }
    for (topic, _, reason) in cases {
        assert_eq!(client.expect(PUBACK).reason(), reason, "{topic}");
    }
    for (topic, status) in [("new", 507), ("t/1", 204)] {
        assert_eq!(
            other.call("POST", "publish", json!({ "topic": topic, "payload": "y", "retain": true })).0,
            status
        );
    }
    small.kill();
    small.start();
    let found = snapshot(&mut small.client("reader").connect(), "#", 0, 0);
    assert_eq!(sorted(found.iter().filter(|one| one.payload == b"y").map(|one| &one.topic)), ["t/0", "t/1"]);
    client.publish_all(found.iter().map(|one| message(&one.topic, "").retained()));
    other.until(|| is_refused(&mut client, "new"), |is_refused| !is_refused);
}
