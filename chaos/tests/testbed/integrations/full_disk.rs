//! Readers that must write before they release the log, when their own backlog has filled the disk.

use serde_json::{Value, json};

use super::numbered::{LARGE_BYTES, large};
use super::site::{http, republish, takes_messages, wait_for_finding};
use super::values::{assert_mentions, mentions, number};
use crate::helpers::cluster::{Node, node, nodes, seconds};
use crate::helpers::integration::Integration;
use crate::helpers::packets::{Message, PUBACK, message};
use crate::helpers::target::response;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 12 * MIB;
const SHAPE: &str = "workers = 1\npartitions = 4\nsession_groups = 2\n";
/// So many large messages exceed the limit.
const COUNT: u64 = LIMIT / LARGE_BYTES as u64 + 1;
/// Any full disk takes 16 MiB of dead letters and replies. The rest of the backlog must still fill it.
const LARGE_COUNT: u64 = COUNT + 16 * MIB / LARGE_BYTES as u64;

fn backlog(count: u64) -> impl Iterator<Item = Message> {
    (0..count).map(|number| large(&format!("t/{}", number % 16), number))
}

/// Stores a backlog, and then sets the limit. With an earlier limit, garbage would decide how much is accepted.
#[track_caller]
fn fill(nodes: &[Node], backlog: impl Iterator<Item = Message>) {
    nodes[0].publish_all(backlog);
    nodes.iter().for_each(Node::kill);
    for node in nodes {
        let mut testbed = node.testbed();
        testbed.set_disk_size(node.at, 1 << 40);
        testbed.set_settings(node.at, &format!("{SHAPE}storage.bytes_max = {LIMIT}"));
        testbed.restart(node.at);
    }
    nodes.iter().for_each(Node::wait_until_ready);
    nodes[0].until(|| takes_messages(&nodes[0]), |takes| !takes);
}

/// Waits for many rounds of retention.
#[track_caller]
fn slowly_until(node: &Node, mut is_done: impl FnMut() -> bool) {
    let end = node.now() + seconds(600);
    while !is_done() {
        assert!(node.now() < end, "{}", node.get("health")["findings"]);
        node.sleep(seconds(2));
    }
}

#[track_caller]
fn assert_advice_names_integration(node: &Node, cause: &str, way_out: &str) {
    let advice = &wait_for_finding(node, "disk_full", cause)["advice"];
    ["Integration out holds back", cause, way_out].iter().for_each(|part| assert_mentions(advice, part));
    assert!(!mentions(advice, "absent sessions"), "{advice}");
}

/// The paused integration `out` gets a backlog of `count` messages that fills the disk. It finishes each as `result`.
#[track_caller]
fn assert_works_off(nodes: &[Node], result: &str, count: u64, backlog: impl Iterator<Item = Message>) {
    let node = &nodes[0];
    let out = node.integration("out");
    out.command("pause");
    fill(nodes, backlog);
    assert_advice_names_integration(node, "is paused", "resume");
    out.command("resume");
    slowly_until(node, || {
        let status = out.status();
        // Dead letters are owed, so they would only take the place of their messages.
        out.command("dead_letters/discard");
        status["messages"][result].as_u64() >= Some(count) && status["lag"]["bytes"] == 0
    });
    slowly_until(node, || takes_messages(node));
    assert_eq!(out.status()["messages"]["lost"], 0);
}

fn copy(node: &Node) -> Integration {
    republish(node, "out", "t/#", json!({ "topic": "copy/${topic.2}" }), json!({}))
}

#[test]
fn a_rule_frees_the_disk_that_its_backlog_fills() {
    let nodes = [node(SHAPE)];
    copy(&nodes[0]);
    assert_works_off(&nodes, "delivered", COUNT, backlog(COUNT));
}

#[test]
fn a_rule_frees_the_disks_of_three_nodes() {
    let nodes: [_; 3] = nodes(SHAPE);
    copy(&nodes[0]);
    assert_works_off(&nodes, "delivered", COUNT, backlog(COUNT));
}

/// The window is full of them, so each commit of that window is large.
#[test]
fn a_rule_frees_a_disk_that_is_full_of_small_messages() {
    const SMALL_COUNT: u64 = 22_000;
    let nodes = [node(SHAPE)];
    copy(&nodes[0]);
    let backlog = (0..SMALL_COUNT).map(|number| message(&format!("t/{}", number % 16), [0; 600]));
    assert_works_off(&nodes, "delivered", SMALL_COUNT, backlog);
}

#[test]
fn an_integration_with_replies_frees_the_disk() {
    let nodes = [node(SHAPE)];
    let target = nodes[0].target("target");
    target.script(|_| response(200, vec![0; LARGE_BYTES]));
    http(&nodes[0], "out", &target, json!({ "fields": ["id"], "reply": { "topic": "reply", "qos": 1 } }));
    assert_works_off(&nodes, "delivered", LARGE_COUNT, backlog(LARGE_COUNT));
}

#[test]
fn an_integration_whose_dead_letters_are_discarded_frees_the_disk() {
    let nodes = [node(SHAPE)];
    http(&nodes[0], "out", &nodes[0].target("target"), json!({ "url": "http://target/${topic.9}" }));
    assert_works_off(&nodes, "dead_letter", LARGE_COUNT, backlog(LARGE_COUNT));
}

#[test]
fn a_share_whose_dead_letters_are_discarded_frees_the_disk() {
    let nodes = [node(SHAPE)];
    let node = &nodes[0];
    node.put("shared_policies/jobs", json!({ "attempts_max": 1 }));
    let session = node.client("member").durable().manual();
    session.connect().subscribe("$share/jobs/t/#", 1).disconnect();
    fill(&nodes, backlog(LARGE_COUNT));
    let mut member = session.connect();
    let mut refused = 0;
    slowly_until(node, || {
        for job in member.take_messages() {
            member.acknowledge(PUBACK, job.packet_id, 0x80);
            refused += 1;
        }
        node.post("shared_dead_letters/jobs/discard", json!({}));
        refused == LARGE_COUNT && takes_messages(node)
    });
}

#[test]
fn the_health_names_a_rule_whose_outputs_are_larger_than_their_sources() {
    let nodes = [node(SHAPE)];
    let node = &nodes[0];
    let own_row = || -> Value { node.get("cluster")["nodes"][0].clone() };
    let publish = json!({ "topic": "copy/${topic.2}/${index}", "value": "payload" });
    let out = republish(node, "out", "t/#", publish, json!({ "each": "${payload.copies}" }));
    out.command("pause");
    let payload = json!({ "copies": [1, 2, 3, 4], "text": "x".repeat(LARGE_BYTES) }).to_string();
    fill(&nodes, (0..COUNT).map(|number| message(&format!("t/{}", number % 16), &payload)));
    // So small a store has 8 MiB of headroom. One entry may pass its end.
    let ceiling = number(&own_row()["stored_bytes"]) + 8 * MIB + 2 * MIB;
    out.command("resume");
    assert_advice_names_integration(node, "larger than their sources", "seek past it");
    // Several rounds of retention.
    for _ in 0..25 {
        let bytes = number(&own_row()["storage"]["message_bytes"]);
        assert!(bytes < ceiling, "{bytes}");
        node.sleep(seconds(5));
    }
    assert!((1..COUNT).contains(&number(&out.status()["messages"]["delivered"])));
    out.post("seek", json!({ "to": "now" }));
    slowly_until(node, || takes_messages(node));
}
