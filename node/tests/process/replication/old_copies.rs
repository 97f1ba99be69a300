//! Nodes that are started from an old copy of their data directory.

use std::path::PathBuf;

use nix::sys::signal::Signal;

use crate::common::cluster::{Cluster, link_addresses};
use crate::common::{Home, Node, holdfast};

const MISUSED: i32 = 2;
const MESSAGES: usize = 200;
const ACCEPT: &str = "--i-accept-data-loss";

/// Three nodes with an absent durable session.
fn cluster_with_session() -> Cluster {
    let mut cluster = Cluster::three();
    cluster.node(0).durable(5, "diver").0.subscribe("kelp/#", 1);
    cluster
}

fn publish(node: &Node) {
    let mut publisher = node.clean(5, "publisher");
    for number in 0..MESSAGES {
        publisher.store(&format!("kelp/{}", number % 7), number.to_string().as_bytes());
    }
}

fn expect_all_messages(node: &Node) {
    let (mut diver, present) = node.durable(5, "diver");
    assert!(present);
    assert_eq!(diver.receive_numbers(MESSAGES), (0..MESSAGES).collect::<Vec<_>>());
}

fn copy_of(home: &Home) -> Home {
    let copy = Home::new();
    let copied = std::process::Command::new("cp").arg("-a").args([home.data(), copy.data()]).status();
    assert!(copied.expect("cp runs").success());
    copy
}

/// A copy of the directory of a node that goes on without a start.
fn snapshot(cluster: &mut Cluster, number: usize) -> Home {
    cluster.node(number).signal(Signal::SIGSTOP);
    let copy = copy_of(cluster.home(number));
    cluster.node(number).signal(Signal::SIGCONT);
    copy
}

fn swap_data(one: &Home, other: &Home) {
    let aside = one.data().with_extension("aside");
    for (from, to) in [(one.data(), aside.clone()), (other.data(), one.data()), (aside, other.data())] {
        std::fs::rename(from, to).expect("renamed");
    }
}

fn expect_refusal(cluster: &mut Cluster, number: usize, cause: &str) {
    let code = cluster.spawn(number).exit().code();
    let text = cluster.ended(number);
    assert_eq!(code, Some(MISUSED), "{text}");
    assert!(text.contains(cause) && text.contains("holdfast recover") && !text.contains(" ready "), "{text}");
}

fn recover(dir: PathBuf, flags: &[&str]) {
    let (code, text) = holdfast(&[&["recover", "--data-dir", &dir.display().to_string()], flags].concat());
    assert_eq!(code, 0, "{text}");
}

#[test]
fn an_old_copy_forms_no_majority_with_a_node_that_has_seen_a_later_state() {
    let mut cluster = cluster_with_session();
    cluster.stop(1);
    let copy = copy_of(cluster.home(1));
    cluster.start(1);
    cluster.stop(2);
    publish(cluster.node(0));
    cluster.kill(0);
    cluster.kill(1);
    swap_data(cluster.home(1), &copy);
    cluster.spawn(2);
    expect_refusal(&mut cluster, 1, "it is an old copy: node 3 has seen a later state");
    cluster.start(0);
    cluster.wait_ready(2);
    expect_all_messages(cluster.node(2));
}

#[test]
fn a_snapshot_of_a_running_node_stays_refused_and_the_current_directory_is_admitted() {
    let mut cluster = cluster_with_session();
    let copy = snapshot(&mut cluster, 1);
    publish(cluster.node(1));
    cluster.stop(1);
    swap_data(cluster.home(1), &copy);
    expect_refusal(&mut cluster, 1, "it is an old copy");
    cluster.kill(0);
    cluster.kill(2);
    expect_refusal(&mut cluster, 1, "it is an old copy");
    swap_data(cluster.home(1), &copy);
    std::fs::remove_file(cluster.home(1).data().join("LIFE")).expect("it was there");
    cluster.start_all();
    expect_all_messages(cluster.node(1));
}

#[test]
fn a_node_that_returns_to_a_cluster_of_an_old_copy_names_the_cause_and_keeps_its_data() {
    for is_old_copy_running in [true, false] {
        let mut cluster = cluster_with_session();
        cluster.stop(2);
        let copy = snapshot(&mut cluster, 1);
        publish(cluster.node(0));
        cluster.kill(0);
        cluster.kill(1);
        swap_data(cluster.home(1), &copy);
        // Neither of the two can know.
        cluster.spawn(1);
        cluster.start(2);
        cluster.wait_ready(1);
        if !is_old_copy_running {
            // Only the terms of the entries tell now, and the pause for the snapshot may have cost node 1 an election too.
            (1..3).for_each(|number| cluster.kill(number));
            cluster.spawn(1);
            cluster.start(2);
            cluster.kill(1);
        }
        expect_refusal(&mut cluster, 0, "conflict");
        if is_old_copy_running {
            cluster.node(1).clean(5, "publisher").store("sand", b"the cluster goes on");
        }
        recover(cluster.home(0).data(), &[ACCEPT]);
        expect_all_messages(&cluster.home(0).start());
    }
}

#[test]
fn nodes_that_were_all_restored_from_snapshots_continue_after_a_recovery() {
    let mut cluster = cluster_with_session();
    let early = [0, 1].map(|number| snapshot(&mut cluster, number));
    publish(cluster.node(2));
    (0..3).for_each(|number| cluster.stop(number));
    cluster.spawn(2);
    for (number, copy) in early.iter().enumerate() {
        swap_data(cluster.home(number), copy);
        expect_refusal(&mut cluster, number, "it is an old copy");
    }
    cluster.kill(2);
    let lists = [0, 1, 2].map(|number| {
        let list = cluster.home(number).data().with_extension("json").display().to_string();
        recover(cluster.home(number).data(), &["--write-list", &list]);
        list
    });
    (0..3).for_each(|number| recover(cluster.home(number).data(), &["--lists", &lists.join(","), ACCEPT]));
    cluster.start_all();
    assert!(!cluster.home(0).data().join("REFUSED").exists());
    expect_all_messages(cluster.node(0));
}

#[test]
fn a_copy_from_before_the_growth_is_not_advised_to_run_alone() {
    let mut cluster = Cluster::new(3, &[]);
    cluster.home(0).start().stop();
    let copy = copy_of(cluster.home(0));
    (0..3).for_each(|number| cluster.start(number));
    cluster.kill(0);
    swap_data(cluster.home(0), &copy);
    let code = cluster.spawn(0).exit().code();
    let text = cluster.ended(0);
    assert_eq!(code, Some(MISUSED), "{text}");
    assert!(text.contains("is an old copy") && !text.contains("start the node without --seeds"), "{text}");
}

#[test]
fn a_copy_on_other_ports_leaves_the_running_node_alone() {
    let mut cluster = cluster_with_session();
    publish(cluster.node(0));
    let copy = snapshot(&mut cluster, 0);
    let mut client = cluster.node(0).clean(5, "stays");
    let (code, text) = copy.fails(&[]);
    assert!(code == MISUSED && text.contains("holdfast recover") && text.contains("--seeds"), "{text}");
    for number in 1..3 {
        assert!(!cluster.node(number).trace.text().contains("already runs"), "the copy has dialed");
    }
    let (code, text) = copy.fails(&["--seeds", &cluster.links.join(","), "--cluster", &link_addresses(1)[0]]);
    assert!(code == MISUSED && text.contains("node 1 already runs at another address"), "{text}");
    recover(copy.data(), &[ACCEPT]);
    expect_all_messages(&copy.start());
    client.store("sand", b"still connected");
}
