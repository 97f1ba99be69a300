//! Probes and findings while nodes are down, paused or cut off.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::helpers::answers::{
    assert_says, becomes, column, finding, groups, having, list, settled, sorted, wait_for_preferred_leaders,
};
use crate::helpers::cluster::{Node, nodes, seconds};
use crate::helpers::packets::{CONNACK, PUBACK, message};
use crate::helpers::sessions::{leave_session, subscriber};

/// The indexes of the nodes that vote in a group.
fn voters(group: &Value) -> BTreeSet<usize> {
    let voting = list(&group["replicas"]).iter().filter(|replica| replica["state"] != "learner");
    voting.filter_map(|replica| Some(replica["node"].as_u64()? as usize - 1)).collect()
}

fn is_placed(cluster: &Value) -> bool {
    groups(cluster).all(|group| voters(group).len() == 3 && list(&group["replicas"]).len() == 3)
        && voters(&cluster["meta_group"]).len() == 5
        && cluster["moves"]["running"] == 0
        && cluster["moves"]["waiting"] == 0
}

/// Whether a device can connect and publish. Its session group or its partition may have no leader.
fn is_served(node: &Node, number: u32) -> bool {
    let mut device = node.client(&format!("device-{number}")).begin();
    device.begin_publish(&message(&format!("t/{number}"), ""));
    node.sleep(seconds(1));
    [CONNACK, PUBACK]
        .iter()
        .all(|kind| device.try_receive().is_some_and(|got| got.kind == *kind && got.reason() < 0x80))
}

#[test]
fn three_of_five_nodes_stay_ready_and_two_do_not() {
    let nodes = nodes::<5>("partitions = 5\nsession_groups = 5\nworkers = 1");
    let cluster = nodes[0].get_until("cluster", is_placed);
    wait_for_preferred_leaders(&nodes);
    let stops_some = |pair: &BTreeSet<usize>| {
        let stopped =
            |kind: &str| list(&cluster[kind]).iter().filter(|group| voters(group).is_superset(pair)).count();
        (1..5).contains(&stopped("partitions")) && (1..5).contains(&stopped("session_groups"))
    };
    let mut pairs = (0..5).flat_map(|one| (0..one).map(move |other| BTreeSet::from([one, other])));
    let killed = pairs.find(stops_some).unwrap();
    killed.iter().for_each(|at| nodes[*at].kill());
    let left = Vec::from_iter(nodes.iter().filter(|node| !killed.contains(&node.at)));
    left[0].get_until("cluster", |cluster| list(&having(&cluster["nodes"], "state", "dead")).len() == 2);
    let readiness = |node: &Node| node.call("GET", "/readyz", Value::Null);
    for node in &left {
        assert_eq!(readiness(node), (200, json!({ "ready": true, "reasons": [] })));
    }
    assert!(finding(left[0], "no_leader").is_object());
    assert!((0..50).any(|number| is_served(left[1], number)));

    left[2].kill();
    becomes(left[0], || readiness(left[0]).0, 503);
    left[1].kill();
    becomes(
        left[0],
        || sorted(&column(&readiness(left[0]).1["reasons"], "code")),
        json!(["no_leader", "no_leader", "no_lease"]),
    );
}

fn pause_all(nodes: &[Node; 3]) {
    nodes.iter().for_each(|node| node.testbed().set_frozen(node.at, true));
    nodes[0].sleep(seconds(8));
    nodes.iter().for_each(|node| node.testbed().set_frozen(node.at, false));
}

#[test]
fn a_pause_of_all_nodes_within_the_lease_closes_no_client() {
    let nodes = settled("cluster.lease = \"15s\"");
    let mut watcher = subscriber(nodes[0].client("watcher"), "#");
    let devices = nodes
        .each_ref()
        .map(|node| node.client(&format!("device-{}", node.at)).will(message("gone", "")).connect());
    pause_all(&nodes);
    // The leases from before the pause end meanwhile.
    nodes[0].sleep(seconds(20));
    for mut device in devices {
        device.publish("after", "").disconnect();
        assert_eq!(watcher.message().topic, "after");
    }
}

#[test]
fn a_pause_of_all_nodes_that_outlasts_the_lease_closes_clients_and_loses_nothing() {
    let nodes = settled("");
    leave_session(nodes[0].client("watcher"), "#");
    let mut device = nodes[1].client("device").will(message("gone", "gone")).connect();
    device.publish("before", "before");
    pause_all(&nodes);
    assert_eq!(device.wait_until_closed(), Some(0x9C));
    nodes[2].wait_until_ready();
    let payloads = nodes[2].client("watcher").durable().connect().payloads(2);
    assert_eq!(sorted(&payloads.into()), json!(["before", "gone"]));
}

#[test]
fn no_node_may_fail_while_the_network_separates_two_members() {
    let nodes = settled::<3>("");
    nodes[0].get_until("health", |health| health["detail"] == "Any one node may fail.");
    // The two others keep their leases.
    let leader = &nodes[nodes[0].get("cluster")["meta_group"]["leader"].as_u64().unwrap() as usize - 1];
    let others = Vec::from_iter((0..3).filter(|at| *at != leader.at));
    leader.testbed().cut(others[0], others[1]);
    let link_down = leader.until(|| finding(leader, "link_down"), Value::is_object);
    assert_says(
        &link_down["detail"],
        &format!("{} and {} do not reach each other", others[0] + 1, others[1] + 1),
    );
    assert_eq!(leader.get("health")["detail"], "No other node may fail now.");
    leader.testbed().heal();
    leader.get_until("health", |health| health["detail"] == "Any one node may fail.");
}
