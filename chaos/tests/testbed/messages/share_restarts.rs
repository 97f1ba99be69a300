//! What a shared subscription has promised outlasts the end of its nodes: dead letters, and an operator's reset.

use serde_json::json;

use super::helpers::nodes::Nodes;
use super::helpers::receivers::{numerals, sorted};
use crate::helpers::answers::text;
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, seconds};
use crate::helpers::packets::{Message, message};

const SHARE: &str = "$share/crew/jobs/#";
const JOBS: usize = 10;

fn with_dispatchers<const COUNT: usize>(dispatchers: usize) -> Nodes {
    let nodes = Nodes::start::<COUNT>("");
    nodes[0].put("shared_policies/crew", json!({ "strategy": "round_robin", "dispatchers": dispatchers }));
    nodes
}

fn jobs(payload: &str) -> impl Iterator<Item = Message> {
    (0..JOBS).map(move |number| message(&format!("jobs/{number}"), payload))
}

/// A member with a clean session that has got each job at QoS 2, and completes none.
fn hold_jobs(node: &Node) -> Client {
    let mut member = node.client("member").manual().connect();
    member.subscribe(SHARE, 2);
    node.publish_all(jobs("held").map(|job| job.qos(2)));
    member.payloads(JOBS);
    member
}

/// The jobs of all dead letters, when the subscription is gone.
fn jobs_of_letters(node: &Node) -> Vec<String> {
    node.get_until("shared_subscriptions", |page| page["items"] == json!([]));
    node.sleep(seconds(10));
    let letters = node.all_items("shared_dead_letters/crew");
    sorted(letters.iter().map(|letter| text(&letter["topic"]).replace("jobs/", "")))
}

fn reset(node: &Node, to: &str) {
    node.post("shared_subscriptions/%24share%2Fcrew%2Fjobs%2F%23/reset", json!({ "to": to }));
}

#[test]
fn the_jobs_of_the_only_member_are_dead_letters_after_a_restart() {
    for end in [Node::stop, Node::kill] {
        for dispatchers in [1, 2] {
            let node = &with_dispatchers::<1>(dispatchers)[0];
            let _member = hold_jobs(node);
            end(node);
            node.start();
            assert_eq!(jobs_of_letters(node), numerals(0..JOBS), "{dispatchers} dispatchers");
        }
    }
}

#[test]
fn the_jobs_of_the_only_member_are_dead_letters_after_the_kill_of_three_nodes() {
    let nodes = with_dispatchers::<3>(2);
    let _member = hold_jobs(&nodes[1]);
    nodes.restart();
    let mut jobs = jobs_of_letters(&nodes[2]);
    // A leader that moves may store a letter a second time.
    jobs.dedup();
    assert_eq!(jobs, numerals(0..JOBS));
}

#[test]
fn a_reset_that_has_returned_outlasts_a_kill() {
    for dispatchers in [1, 4] {
        let nodes = with_dispatchers::<1>(dispatchers);
        let node = &nodes[0];
        let member = node.client("member").durable().manual();
        member.connect().subscribe(SHARE, 1).disconnect();
        node.publish_all(jobs("old"));
        // The first reset also has to start the dispatchers.
        nodes.restart();
        reset(node, "now");
        nodes.restart();
        assert_eq!(node.get("shared_subscriptions")["items"][0]["behind"], 0);
        node.publish_all(jobs("new"));
        assert_eq!(member.connect().payloads(JOBS), ["new"; JOBS]);
        reset(node, "first");
        nodes.restart();
        assert_eq!(sorted(member.connect().payloads(2 * JOBS)), [["new"; JOBS], ["old"; JOBS]].concat());
    }
}

#[test]
fn a_reset_through_another_node_outlasts_the_kill_of_its_dispatcher() {
    let nodes = Nodes::start::<3>("");
    nodes[0].client("member").durable().connect().subscribe(SHARE, 1).disconnect();
    nodes[0].publish_all(jobs("old"));
    let listed = nodes[0].get_until("shared_subscriptions", |page| page["items"][0]["behind"] == JOBS);
    let dispatcher = nodes.numbered(&listed["items"][0]["node"]);
    let asked = nodes.nth(dispatcher.at + 1);
    reset(asked, "now");
    dispatcher.kill();
    assert_eq!(asked.get_until("shared_subscriptions", |_| true)["items"][0]["behind"], 0);
}
