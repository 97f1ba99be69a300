//! More nodes than replicas: each node has its share of the groups, and replicas move when nodes come, die or fill up.

use std::collections::BTreeSet;

use crate::common::cluster::{Cluster, nodes, replicas};
use crate::common::wire::{self, Message};
use crate::common::{Home, Node, eventually, holdfast, metric, request};

const MESSAGES: usize = 90;
const SETTINGS: &str = "session_groups = 2\nworkers = 1\n";

/// Starts nodes, each with further settings, and waits until each has its share.
fn placed(count: usize, settings: impl Fn(usize) -> String) -> Cluster {
    let mut cluster = Cluster::start_new(count, |cluster| {
        (0..count)
            .for_each(|number| cluster.home(number).configure(&(SETTINGS.to_owned() + &settings(number))));
    });
    cluster.wait_placed();
    cluster
}

/// Stores a durable session with a backlog in all partitions, and a retained message.
fn fill(node: &Node) {
    node.durable(5, "diver").0.subscribe("kelp/#", 1);
    let mut publisher = node.clean(5, "publisher");
    (0..MESSAGES)
        .for_each(|number| publisher.store(&format!("kelp/{number}"), number.to_string().as_bytes()));
    publisher.publish(&Message::new("reef", 1, b"sharp").id(1).retained());
    publisher.expect(wire::PUBACK);
}

/// Checks that a node serves all that [`fill`] has stored.
fn assert_filled(node: &Node) {
    let (mut diver, present) = node.durable(5, "diver");
    assert!(present);
    assert_eq!(diver.receive_numbers(MESSAGES), (0..MESSAGES).collect::<Vec<_>>());
    let mut reader = node.clean(5, "reader");
    reader.subscribe("reef", 1);
    assert_eq!(reader.expect_message().payload, b"sharp");
}

/// Runs a command against a node. Returns its exit code and output.
fn run(node: &Node, words: &[&str]) -> (i32, String) {
    holdfast(&[words, &["--http", &node.http.to_string()]].concat())
}

#[track_caller]
fn succeeds(node: &Node, words: &[&str]) {
    let (code, text) = run(node, words);
    assert_eq!(code, 0, "{text}");
}

fn wait_for_status(node: &Node, words: &str) {
    eventually(words, || run(node, &["status"]).1.contains(words));
}

/// Waits until a maintenance of node 3 of this length has ended. That shows that a shorter `replace_after` has passed.
fn wait_by_cluster_clock(node: &Node, time: &str) {
    succeeds(node, &["maintenance", "3", "--for", time]);
    eventually("the maintenance ends", || !run(node, &["status"]).1.contains("Node 3 is under maintenance"));
}

/// Number of the replicas that a node has open, the meta group included.
fn open_replicas(node: &Node) -> usize {
    metric(node, "holdfast_replicas") as usize
}

fn groups_on(node: &Node, number: u64) -> usize {
    replicas(node).iter().filter(|nodes| nodes.contains(&number)).count()
}

#[test]
fn each_node_keeps_only_its_share_also_after_a_restart_of_all() {
    let mut cluster = placed(6, |number| format!("[cluster]\nzone = \"rack-{}\"\n", number / 2));
    fill(cluster.node(0));
    for round in 0..2 {
        // 18 replicas of partitions and session groups on six nodes.
        eventually("each has four groups", || (0..6).all(|number| open_replicas(cluster.node(number)) == 4));
        for nodes in replicas(cluster.node(5)) {
            assert_eq!(
                nodes.iter().map(|node| (node - 1) / 2).collect::<BTreeSet<_>>().len(),
                3,
                "{nodes:?}"
            );
        }
        if round == 0 {
            (0..6).for_each(|number| cluster.kill(number));
            cluster.start_all();
            cluster.wait_placed();
        }
    }
    wait_for_status(cluster.node(0), "The cluster has 4 partitions for 6 nodes.");
    // A whole zone may fail.
    cluster.kill(0);
    cluster.kill(1);
    cluster.wait_well();
    assert_filled(cluster.node(4));
}

#[test]
fn a_new_node_takes_its_share_when_moves_are_resumed_and_no_client_is_disconnected() {
    let mut cluster = placed(3, |_| String::new());
    fill(cluster.node(0));
    succeeds(cluster.node(0), &["moves", "pause"]);
    let joined = cluster.join();
    wait_for_status(cluster.node(1), "Moves are paused, with 4 groups to move.");
    assert_eq!(groups_on(cluster.node(0), 4), 0);
    let waiting = |node: &Node| metric(node, "holdfast_moves{state=\"waiting\"}");
    eventually("the metrics show the moves", || {
        waiting(cluster.node(1)) == 4
            && metric(cluster.node(1), "holdfast_moves_bytes") > 0
            && metric(cluster.node(1), "holdfast_moves_paused") == 1
    });
    let mut pairs: Vec<_> = (0..4)
        .map(|number| {
            let mut subscriber = cluster.node(number).durable(5, &format!("in-{number}")).0;
            subscriber.subscribe(&format!("tide/{number}/#"), 1);
            (cluster.node((number + 1) % 4).clean(5, &format!("out-{number}")), subscriber)
        })
        .collect();
    succeeds(cluster.node(joined), &["moves", "resume"]);
    let mut round = 0;
    eventually("the old replicas are deleted", || {
        round += 1;
        for (number, (publisher, subscriber)) in pairs.iter_mut().enumerate() {
            publisher.store(&format!("tide/{number}/{round}"), round.to_string().as_bytes());
            assert_eq!(subscriber.receive_numbers(1), [round]);
        }
        let open: Vec<usize> = (0..4).map(|number| open_replicas(cluster.node(number))).collect();
        open[3] == 5 && open.iter().sum::<usize>() == 4 + 18
    });
    eventually("no move waits", || waiting(cluster.node(1)) == 0);
    assert_eq!(metric(cluster.node(1), "holdfast_moves_paused"), 0);
    cluster.kill(0);
    cluster.wait_well();
    assert_filled(cluster.node(joined));
}

#[test]
fn status_and_metrics_estimate_the_time_of_moves_at_the_move_rate() {
    let mut cluster = placed(4, |_| "[cluster]\nmove_rate = \"64KiB\"\n".to_owned());
    let mut publisher = cluster.node(0).clean(5, "publisher");
    // About 8 MiB in each partition, so a copy takes two minutes.
    (0..256).for_each(|number| publisher.store(&format!("kelp/{number}"), &vec![7; 128 << 10]));
    cluster.join();
    eventually("the status names minutes", || {
        let status = run(cluster.node(0), &["status"]).1;
        status.lines().any(|line| line.contains("The cluster moves") && line.contains(" min."))
    });
    eventually("the metrics show them", || metric(cluster.node(0), "holdfast_moves_left_seconds") > 60);
}

#[test]
fn a_dead_node_is_replaced_after_its_maintenance_and_gets_new_replicas_when_it_returns() {
    let mut cluster = placed(4, |_| "[cluster]\nlease = \"3s\"\nreplace_after = \"1s\"\n".to_owned());
    fill(cluster.node(0));
    let (code, text) = run(cluster.node(0), &["replace", "2"]);
    assert!(code == 1 && text.contains("node 2 is not dead"), "{text}");
    succeeds(cluster.node(0), &["maintenance", "2", "--for", "2h"]);
    let held = groups_on(cluster.node(0), 2);
    cluster.kill(1);
    wait_for_status(cluster.node(0), "Node 2 is down.");
    wait_for_status(cluster.node(0), "Node 2 is under maintenance until");
    wait_by_cluster_clock(cluster.node(0), "4s");
    assert!(!run(cluster.node(0), &["status"]).1.contains("Other nodes take the replicas of node 2."));
    assert_eq!(groups_on(cluster.node(0), 2), held);
    succeeds(cluster.node(0), &["maintenance", "2", "--end"]);
    wait_for_status(cluster.node(0), "Other nodes take the replicas of node 2.");
    eventually("it neither votes nor has a share", || nodes(cluster.node(0))[1].2 == [0, 0, 1]);
    // So another node may fail.
    cluster.kill(2);
    cluster.wait_well();
    assert_filled(cluster.node(3));
    cluster.start(2);
    cluster.start(1);
    cluster.wait_placed();
    eventually("it has only its new replicas", || {
        open_replicas(cluster.node(1)) == 1 + groups_on(cluster.node(0), 2)
    });
}

#[test]
fn nothing_is_replaced_while_many_nodes_are_down_until_an_operator_says_so() {
    let zone =
        |number| format!("[cluster]\nlease = \"3s\"\nreplace_after = \"5s\"\nzone = \"{}\"\n", number / 2);
    let mut cluster = placed(6, zone);
    cluster.kill(4);
    cluster.kill(5);
    wait_for_status(cluster.node(0), "Too many nodes are down: none is replaced automatically.");
    eventually("the metrics show it", || metric(cluster.node(0), "holdfast_replacement_blocked") == 1);
    wait_by_cluster_clock(cluster.node(0), "8s");
    assert_eq!([5, 6].map(|node| groups_on(cluster.node(0), node)), [3, 3]);
    succeeds(cluster.node(0), &["replace", "5"]);
    succeeds(cluster.node(0), &["replace", "6"]);
    eventually("the others have all replicas", || {
        [5, 6].map(|node| groups_on(cluster.node(0), node)) == [0, 0]
    });
    cluster.wait_placed();
}

#[test]
fn a_node_that_a_group_needs_for_its_majority_is_not_removed() {
    let mut cluster = placed(5, |_| String::new());
    let group = Vec::from_iter(replicas(cluster.node(0)).remove(0));
    let [first, second, other] = [0, 1, 2].map(|at| group[at] as usize - 1);
    cluster.kill(first);
    cluster.kill(second);
    let remove = ["remove", &group[0].to_string()];
    eventually("the removal is refused", || {
        let (code, text) = run(cluster.node(other), &remove);
        assert_ne!(code, 0, "{text}");
        text.contains(&format!("would have no majority without node {}", group[0]))
    });
    cluster.start(second);
    eventually("it is removed", || run(cluster.node(other), &remove).0 == 0);
}

#[test]
fn a_full_node_gives_its_replicas_away_and_still_serves() {
    let mut cluster = placed(4, |_| String::new());
    cluster.stop(0);
    // So much is free nowhere.
    cluster.home(0).configure(&format!("{SETTINGS}[storage]\nreserve_bytes = \"900TiB\"\n"));
    cluster.start(0);
    fill(cluster.node(0));
    wait_for_status(cluster.node(1), "The disk of node 1 is full: only other nodes store new messages.");
    eventually("it has only the meta group", || open_replicas(cluster.node(0)) == 1);
    assert_filled(cluster.node(0));
}

#[test]
fn a_node_above_its_limit_gives_its_replicas_away_and_takes_none_from_a_drained_one() {
    let mut cluster = placed(4, |_| String::new());
    fill(cluster.node(0));
    cluster.stop(0);
    // The files of an empty store are larger than this limit.
    cluster.home(0).configure(&format!("{SETTINGS}[storage]\nbytes_max = \"8MiB\"\nlow = 1\n"));
    cluster.start(0);
    wait_for_status(cluster.node(1), "Node 1 is running out of disk space (storage.low).");
    eventually("it has only the meta group", || open_replicas(cluster.node(0)) == 1);
    eventually("node 4 is draining", || {
        request(cluster.node(1), "POST", "/api/v1/cluster/nodes/4/drain", "").0 < 300
    });
    wait_for_status(cluster.node(1), "No node can take a new replica of 6 groups.");
    eventually("the metrics show it", || {
        metric(cluster.node(1), "holdfast_moves{state=\"unplaceable\"}") == 6
    });
    assert_eq!(groups_on(cluster.node(1), 1), 0);
    cluster.stop(0);
    cluster.home(0).configure(SETTINGS);
    cluster.start(0);
    eventually("it has every group", || open_replicas(cluster.node(0)) == 7);
    assert_filled(cluster.node(0));
}

#[test]
fn a_backup_and_a_recovery_take_each_group_from_a_node_that_has_it() {
    let mut cluster = placed(5, |_| String::new());
    fill(cluster.node(0));
    let (backup, merged) = (Home::new(), Home::new());
    let path = |home: &Home| home.data().display().to_string();
    let relayed = Home::new();
    succeeds(cluster.node(0), &["backup", "--out", &path(&relayed)]);
    relayed.configure(SETTINGS);
    assert_filled(&relayed.start());
    let others = [1, 2].map(|number| cluster.node(number).http.to_string()).join(",");
    succeeds(cluster.node(0), &["backup", "--out", &path(&backup), "--other-http", &others]);
    backup.configure(SETTINGS);
    assert_filled(&backup.start());

    // Any three of five nodes have a replica of each group.
    (0..5).for_each(|number| cluster.kill(number));
    let (own, others) = (path(cluster.home(4)), [2, 3].map(|number| path(cluster.home(number))).join(","));
    let (code, text) = holdfast(&["recover", "--data-dir", &own, "--i-accept-data-loss"]);
    assert!(code == 2 && text.contains("--other-dir; nothing was changed"), "{text}");
    let report = ["recover", "--data-dir", &own, "--other-dir", &others];
    let (code, text) = holdfast(&report);
    assert!(code == 0 && text.contains("Nothing was changed"), "{text}");
    let (code, text) = holdfast(&[&report[..], &["--out", &path(&merged), "--i-accept-data-loss"]].concat());
    assert!(code == 0 && text.contains("continues as a single node"), "{text}");
    merged.configure(SETTINGS);
    assert_filled(&merged.start());
}
