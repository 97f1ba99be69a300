//! Routing rules: their way from the settings to all nodes, and delivery to filters that read one partition.

use crate::common::cluster::Cluster;
use crate::common::wire::{self, Message};
use crate::common::{Home, Node, holdfast, request};

const MISUSED: i32 = 2;
const SETTINGS: &str = "session_groups = 2\nworkers = 1\nrouting_rules = [\"device/+\"]\n";
const MESSAGES: usize = 24;

/// Publishes numbers to different topics of one device, by MQTT and by the API.
fn publish_numbers(node: &Node) {
    let mut publisher = node.clean(5, "publisher");
    for number in 0..MESSAGES {
        let (topic, payload) = (format!("device/17/{number}"), number.to_string());
        match number % 3 {
            0 => publisher.store(&topic, payload.as_bytes()),
            1 => publisher.store_once(&topic, 1, payload.as_bytes()),
            _ => {
                let body = serde_json::json!({"topic": topic, "payload": payload, "qos": 1});
                let (status, answer) = request(node, "POST", "/api/v1/publish", &body.to_string());
                assert!(status < 300, "{answer}");
            }
        }
    }
    publisher.publish(&Message::new("device/18/door", 1, b"open").id(1).retained());
    publisher.expect(wire::PUBACK);
}

fn expect_rules_and_messages(node: &Node) {
    let view = request(node, "GET", "/api/v1/cluster", "").1;
    assert_eq!(view["routing_rules"], serde_json::json!(["device/+"]));
    assert_eq!(view["slot_table_version"], 1);
    let all: Vec<usize> = (0..MESSAGES).collect();
    assert_eq!(node.durable(5, "device").0.receive_numbers(MESSAGES), all);
    let mut reader = node.clean(5, "reader");
    reader.subscribe("device/18/+", 1);
    assert_eq!(reader.expect_message().payload, b"open");
}

#[test]
fn a_node_that_joins_and_a_backup_route_by_the_rules_of_the_founding() {
    let mut cluster =
        Cluster::three_with(|cluster| (0..3).for_each(|number| cluster.home(number).configure(SETTINGS)));
    let joined = cluster.join();
    cluster.wait_placed();
    cluster.node(0).durable(5, "device").0.subscribe("device/17/#", 1);
    publish_numbers(cluster.node(joined));
    let copy = Home::new();
    let (http, to) = (cluster.node(joined).http.to_string(), copy.data().display().to_string());
    // Each group is on three of the four nodes, so two nodes have all groups.
    let other = cluster.node(0).http.to_string();
    let (code, text) = holdfast(&["backup", "--http", &http, "--other-http", &other, "--out", &to]);
    assert_eq!(code, 0, "{text}");
    assert!(holdfast(&["status", "--http", &http]).1.contains(r#"routing_rules = ["device/+"]"#));
    expect_rules_and_messages(cluster.node(1));

    copy.configure(&SETTINGS.replace("device", "other"));
    let node = copy.start();
    assert!(node.trace.wait(|line| line.contains("routing_rules has no effect")).is_some());
    expect_rules_and_messages(&node);
}

#[test]
fn founders_with_different_rules_end() {
    let mut cluster = Cluster::new(2, &[]);
    cluster.home(0).configure(SETTINGS);
    cluster.home(1).configure("session_groups = 2\n");
    cluster.spawn(0);
    cluster.spawn(1);
    let text = cluster.ended(1);
    assert!(text.contains(r#"routing_rules ([] here, ["device/+"] there)"#), "{text}");
}

#[test]
fn unusable_rules_and_an_edited_identity_are_refused() {
    let home = Home::new();
    home.configure("routing_rules = [\"device/#\"]\n");
    let (code, text) = home.fails(&[]);
    assert!(
        code == MISUSED && text.contains("routing_rules: `device/#` is not a valid routing rule"),
        "{text}"
    );
    home.configure(SETTINGS);
    home.start().stop();
    let file = home.data().join("IDENTITY");
    let edited = std::fs::read_to_string(&file).expect("a file").replace("device/+", "device");
    std::fs::write(&file, edited).expect("written");
    let (_, text) = home.fails(&[]);
    assert!(text.contains("the file IDENTITY of this node says otherwise"), "{text}");
}
