//! Backups of a running cluster, and new clusters that start with them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::wire::{self, Connect, Message};
use crate::common::{Home, Node, holdfast, request};

const MISUSED: i32 = 2;
const MESSAGES: usize = 60;

fn backup(node: &Node, out: &Path) -> (i32, String) {
    holdfast(&["backup", "--http", &node.http.to_string(), "--out", &out.display().to_string()])
}

/// Receives messages until the first `count` numbers have come.
fn receive_numbers(client: &mut Client, count: usize) {
    let mut missing: std::collections::BTreeSet<usize> = (0..count).collect();
    while !missing.is_empty() {
        let message = client.expect_message();
        client.send(&wire::ack(wire::PUBACK, message.id));
        missing.remove(&String::from_utf8(message.payload).expect("text").parse().expect("a number"));
    }
}

#[test]
fn a_new_cluster_starts_with_a_backup_that_was_made_under_load() {
    let mut cluster = Cluster::three_with(|cluster| {
        for number in 0..3 {
            cluster.home(number).configure("session_groups = 2\nworkers = 1\nallow_anonymous = true\n");
        }
    });
    cluster.node(0).durable(5, "diver").0.subscribe("kelp/#", 1);
    let mut publisher = cluster.node(1).clean(5, "publisher");
    publisher.publish(&Message::new("reef", 1, b"sharp").id(1).retained());
    publisher.expect(wire::PUBACK);
    for message in 0..MESSAGES {
        publisher.store(&format!("kelp/{}", message % 7), message.to_string().as_bytes());
    }
    let everything = r##"{"rules":[{"allow":"both","topic":"#"}]}"##;
    assert_eq!(request(cluster.node(2), "PUT", "/api/v1/access/roles/anonymous", everything).0, 204);
    let (status, answer) = request(cluster.node(2), "PUT", "/api/v1/access/users/ann", "{}");
    assert_eq!(status, 200, "{answer}");
    let password = answer["password"].as_str().expect("it is generated").to_owned();

    // A session that moves on while the copy is made: its cursor must not be beyond the copied messages.
    let stop = Arc::new(AtomicBool::new(false));
    let (mut swimmer, _) = cluster.node(2).durable(5, "swimmer");
    swimmer.subscribe("tide", 1);
    let stopped = Arc::clone(&stop);
    let load = std::thread::spawn(move || {
        while !stopped.load(Ordering::Relaxed) {
            publisher.store("tide", b"0");
            let message = swimmer.expect_message();
            swimmer.send(&wire::ack(wire::PUBACK, message.id));
        }
    });
    let copy = Home::new();
    let (code, text) = backup(cluster.node(2), &copy.data());
    stop.store(true, Ordering::Relaxed);
    load.join().expect("no panic");
    assert!(code == 0 && text.contains("of node 3 of cluster"), "{text}");
    let (code, text) = backup(cluster.node(2), &copy.data());
    assert!(code != 0 && text.contains("is not empty"), "{text}");

    // The living cluster does not let it in, and it does not serve beside it.
    cluster.kill(2);
    copy.configure("session_groups = 2\nworkers = 1\nallow_anonymous = true\n");
    let args = cluster.args(2);
    let (code, text) = copy.fails(&args.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(code, MISUSED, "{text}");
    assert!(text.contains("which cannot join another cluster"), "{text}");

    let node = copy.start();
    let (mut diver, present) = node.durable(5, "diver");
    assert!(present);
    receive_numbers(&mut diver, MESSAGES);
    let mut reader = node.clean(5, "reader");
    reader.subscribe("reef", 1);
    assert_eq!(reader.expect_message().payload, b"sharp");
    let login = Some(("ann", &*password));
    assert_eq!(node.open(5).connect(Connect { login, ..Connect::clean("ann") }).1, 0);
    let (mut swimmer, present) = node.durable(5, "swimmer");
    assert!(present);
    reader.store("tide", b"1");
    while swimmer.expect_message().payload != b"1" {}
    node.stop();
    copy.start().stop();
}

#[test]
fn a_single_node_is_copied_too_and_a_copy_that_ends_early_cannot_be_started() {
    let (home, copy) = (Home::new(), Home::new());
    let node = home.start();
    node.durable(5, "diver").0.subscribe("kelp/#", 1);
    node.clean(5, "publisher").store("kelp", b"0");
    let (code, text) = backup(&node, &copy.data());
    assert_eq!(code, 0, "{text}");
    let restored = copy.start();
    let (mut diver, present) = restored.durable(5, "diver");
    assert!(present);
    receive_numbers(&mut diver, 1);
    restored.stop();
    // What is left of a command that was killed.
    std::fs::remove_file(copy.data().join("IDENTITY")).expect("it is there");
    let (code, text) = copy.fails(&[]);
    assert!(code == MISUSED && text.contains("has data but no IDENTITY file"), "{text}");
    let (code, text) = backup(&node, Path::new("/proc/nowhere"));
    assert_ne!(code, 0, "{text}");
}
