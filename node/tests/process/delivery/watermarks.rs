//! Sessions that keep up have their positions in the delivery watermark of their node.

use std::thread::sleep;
use std::time::Duration;

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::{self, Home, Node};

/// Time after which an acknowledged message must not come again: a second, and as much again for a busy machine.
const REPEATED_MAX: Duration = Duration::from_secs(2);
/// Client ids in several session groups.
const READERS: [&str; 6] = ["ann", "bob", "cid", "dan", "eve", "fay"];

/// Connects sessions that have acknowledged some messages without a window of their own.
fn caught_up_readers(node: &Node) -> [Client; 6] {
    let mut readers = READERS.map(|id| node.durable(5, id).0);
    for (reader, filter) in readers.iter_mut().zip(["t/#", "t/a"].into_iter().cycle()) {
        reader.subscribe(filter, 1);
    }
    let mut publisher = node.clean(5, "publisher");
    for _ in 0..5 {
        // A session begins to follow the watermark after a pause.
        sleep(Duration::from_millis(130));
        publisher.store("t/a", b"old");
        readers.iter_mut().for_each(|reader| drop(reader.drain_to(b"old")));
    }
    sleep(REPEATED_MAX);
    readers
}

/// Publishes a message that no reader acknowledges, and lets the watermark pass it.
fn leave_unfinished(node: &Node) -> Client {
    let (mut slow, _) = node.durable(5, "slow");
    slow.subscribe("u", 1);
    sleep(Duration::from_millis(300));
    node.clean(5, "publisher").store("u", b"unfinished");
    slow
}

fn assert_only_unfinished_messages_come_again(node: &Node) {
    node.clean(5, "later").store("t/a", b"new");
    for id in READERS {
        assert_eq!(node.durable(5, id).0.expect_message().payload, b"new", "{id}");
    }
    assert_eq!(node.durable(5, "slow").0.expect_message().payload, b"unfinished");
}

#[test]
fn a_crash_of_all_nodes_repeats_no_message_below_the_watermark() {
    let mut cluster = Cluster::three();
    let _connected = (leave_unfinished(cluster.node(1)), caught_up_readers(cluster.node(1)));
    (0..3).for_each(|number| cluster.kill(number));
    cluster.start_all();
    assert_only_unfinished_messages_come_again(cluster.node(2));
}

#[test]
fn a_takeover_from_a_dead_node_repeats_no_message_below_the_watermark() {
    let mut cluster = Cluster::three();
    let _connected = (leave_unfinished(cluster.node(1)), caught_up_readers(cluster.node(1)));
    cluster.kill(1);
    assert_only_unfinished_messages_come_again(cluster.node(2));
}

#[test]
fn a_single_node_with_offset_vectors_repeats_no_message_below_the_watermark() {
    let home = Home::new();
    home.configure("partitions = 64\n");
    let node = home.start();
    let _connected = (leave_unfinished(&node), caught_up_readers(&node));
    node.kill();
    assert_only_unfinished_messages_come_again(&home.start());
}

#[test]
fn connected_sessions_cost_no_write_at_rest() {
    let home = Home::new();
    let node = home.start();
    let _connected = caught_up_readers(&node);
    let syncs = || {
        let page = common::get(&node, "/metrics");
        let line = page.lines().find(|line| line.starts_with("holdfast_fsync_seconds_count"));
        line.expect("the number of syncs").to_owned()
    };
    common::eventually("nothing is written for longer than a cycle of copies", || {
        let before = syncs();
        sleep(Duration::from_secs(5));
        syncs() == before
    });
}
