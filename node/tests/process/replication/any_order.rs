//! Nodes that join in another order than that of their numbers, and nodes that have run alone before.

use std::os::unix::fs::MetadataExt;

use tempfile::TempDir;

use super::founding::{certificates, with_certificate};
use crate::common::cluster::{Cluster, nodes};
use crate::common::wire::{self, Message};
use crate::common::{Home, Node, eventually, holdfast, request};

/// Number of groups in these clusters: one meta group, two session groups, two partitions.
const GROUPS: u64 = 5;
const MISUSED: i32 = 2;

fn retain(node: &Node, payload: &[u8]) {
    let mut publisher = node.clean(5, "publisher");
    publisher.publish(&Message::new("reef", 1, payload).id(1).retained());
    publisher.expect(wire::PUBACK);
}

fn assert_retained(node: &Node, payload: &[u8]) {
    let mut reader = node.clean(5, "reader");
    reader.subscribe("reef", 1);
    assert_eq!(reader.expect_message().payload, payload);
}

/// Lets a node run without seeds and certificates, as the Debian package does.
fn run_alone(home: &Home, payload: &[u8]) {
    home.configure("session_groups = 2\nworkers = 1\npartitions = 2\n");
    let single = home.start();
    retain(&single, payload);
    single.stop();
}

/// Runs a command for the data directory of a node.
fn offline(home: &Home, args: &[&str]) -> (i32, String) {
    holdfast(&[args, &["--data-dir", home.data().to_str().expect("a plain path")]].concat())
}

fn refusal(cluster: &Cluster, number: usize) -> String {
    let args = cluster.args(number);
    let (code, text) = cluster.home(number).fails(&args.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(code, MISUSED, "{text}");
    text
}

/// Three stopped nodes with certificates, of which the first has run alone. The folder has the certificates of four.
fn with_first_node(prepare: impl Fn(&Cluster)) -> (Cluster, TempDir) {
    let (cluster, dir) = (Cluster::new(3, &[]), tempfile::tempdir().expect("a folder"));
    certificates(dir.path(), "4");
    prepare(&cluster);
    run_alone(cluster.home(0), b"first");
    (0..3).for_each(|number| with_certificate(cluster.home(number), dir.path(), number as u64 + 1));
    (cluster, dir)
}

fn wait_for_votes(cluster: &mut Cluster, expected: &[u64]) {
    for number in cluster.running() {
        eventually("each node votes in all groups", || {
            let seen = nodes(cluster.node(number));
            seen.iter()
                .map(|(id, _, [_, votes, _])| (*id, *votes))
                .eq(expected.iter().map(|id| (*id, GROUPS)))
        });
    }
}

fn missing_seeds(node: &Node) -> Option<String> {
    let (_, health) = request(node, "GET", "/api/v1/health", "");
    let finding = health["findings"].as_array()?.iter().find(|finding| finding["code"] == "seeds_missing")?;
    Some(finding["detail"].as_str()?.to_owned())
}

#[test]
fn node_2_joins_after_node_3_and_the_cluster_survives_the_loss_of_node_1() {
    let (mut cluster, dir) = with_first_node(|cluster| run_alone(cluster.home(1), b"second"));
    cluster.start(0);
    cluster.start(2);
    let text = refusal(&cluster, 1);
    assert!(text.contains("a cluster of its own") && text.contains("holdfast set-aside"), "{text}");
    let expected =
        format!("The seed {} has not joined: the cluster has 2 nodes for 3 replicas.", cluster.links[1]);
    eventually("the seed is named", || missing_seeds(cluster.node(0)).as_ref() == Some(&expected));

    assert_eq!(offline(cluster.home(1), &["set-aside"]).0, 0);
    cluster.start(1);
    wait_for_votes(&mut cluster, &[1, 2, 3]);
    assert_eq!(missing_seeds(cluster.node(0)), None);
    cluster.kill(0);
    cluster.wait_well();
    assert_retained(cluster.node(1), b"first");
    retain(cluster.node(2), b"without the first");

    // The replica of node 2 has the id 4, so that of node 4 gets another one too.
    let fourth = cluster.add();
    with_certificate(cluster.home(fourth), dir.path(), 4);
    cluster.start(fourth);
    let http = cluster.node(2).http.to_string();
    let (code, text) = offline(cluster.home(2), &["remove", "1", "--force", "--http", &http]);
    assert_eq!(code, 0, "{text}");
    wait_for_votes(&mut cluster, &[2, 3, 4]);
    cluster.kill(2);
    cluster.wait_well();
    assert_retained(cluster.node(fourth), b"without the first");
}

#[test]
fn the_replica_of_a_lower_number_that_has_joined_is_recovered_in_place() {
    let (mut cluster, dir) = with_first_node(|_| {});
    cluster.start(0);
    cluster.start(2);
    cluster.start(1);
    wait_for_votes(&mut cluster, &[1, 2, 3]);

    // Without --lost every group continues from one replica.
    (0..3).for_each(|number| cluster.kill(number));
    let lists = [0, 1, 2].map(|number| {
        let file = dir.path().join(format!("list-{number}")).display().to_string();
        assert_eq!(offline(cluster.home(number), &["recover", "--write-list", &file]).0, 0);
        file
    });
    for number in 0..3 {
        let recover = ["recover", "--lists", &lists.join(","), "--i-accept-data-loss"];
        let (code, text) = offline(cluster.home(number), &recover);
        assert_eq!(code, 0, "{text}");
    }
    cluster.start_all();
    wait_for_votes(&mut cluster, &[1, 2, 3]);
    cluster.kill(0);
    cluster.wait_well();
    assert_retained(cluster.node(1), b"first");
}

#[test]
fn a_node_that_has_run_alone_joins_after_its_data_is_set_aside_and_that_data_comes_back() {
    let mut cluster = Cluster::new(2, &[]);
    run_alone(cluster.home(0), b"first");
    run_alone(cluster.home(1), b"second");
    cluster.start(0);
    let (code, text) = offline(cluster.home(0), &["set-aside"]);
    assert!(code == MISUSED && text.contains("stop its node first"), "{text}");
    let text = refusal(&cluster, 1);
    assert!(text.contains("cannot join another cluster") && text.contains("holdfast set-aside"), "{text}");

    let data = cluster.home(1).data();
    let folder = data.join("set-aside-1");
    let (code, text) = offline(cluster.home(1), &["set-aside"]);
    assert!(code == 0 && text.contains(folder.to_str().expect("a plain path")), "{text}");
    assert!(!text.contains("holdfast remove"), "{text}");
    assert_eq!(folder.metadata().expect("it exists").uid(), data.metadata().expect("it exists").uid());
    cluster.start(1);
    assert_retained(cluster.node(1), b"first");

    cluster.stop(1);
    let (code, text) = offline(cluster.home(1), &["set-aside"]);
    assert!(code == 0 && text.contains("holdfast remove 2"), "{text}");
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        std::fs::rename(entry.path(), data.join(entry.file_name())).expect("moved");
    }
    assert_retained(&cluster.home(1).start(), b"second");
}
