//! Idle groups of real nodes: they send no Raft messages, and a dead leader is still replaced.

use crate::common::cluster::{Cluster, leaders};
use crate::common::{self, Node, eventually, metric};

/// Node heartbeats and responses that a node sends in about a second.
const NODE_HEARTBEATS: u64 = 40;

fn sent(node: &Node, kind: &str) -> u64 {
    metric(node, &format!("holdfast_raft_messages_total{{kind=\"{kind}\",direction=\"out\"}}"))
}

/// Raft heartbeats that a node sends in the time of [`NODE_HEARTBEATS`].
fn raft_heartbeats(node: &Node) -> u64 {
    let (node_heartbeats, before) = (sent(node, "node_heartbeat"), sent(node, "heartbeat"));
    eventually("it sends node heartbeats", || {
        sent(node, "node_heartbeat") >= node_heartbeats + NODE_HEARTBEATS
    });
    sent(node, "heartbeat") - before
}

#[test]
fn idle_groups_hibernate_and_a_leader_that_dies_meanwhile_is_replaced() {
    let mut cluster = Cluster::new(3, &["--partitions", "64"]);
    cluster.start_all();
    cluster.wait_well();
    cluster.wait_preferred_leaders();
    let (mut diver, _) = cluster.node(1).durable(5, "diver");
    diver.subscribe("kelp/#", 1);
    // Without hibernation its 21 partitions send 420 a second. Reads of leases and floors still need some.
    eventually("its groups hibernate", || raft_heartbeats(cluster.node(0)) < NODE_HEARTBEATS);

    cluster.kill(0);
    eventually("other nodes lead", || leaders(cluster.node(2)).iter().all(|leader| [2, 3].contains(leader)));
    let mut publisher = cluster.node(2).clean(5, "publisher");
    for number in 0..64 {
        let topic = format!("kelp/{number}");
        publisher.store(&topic, b"wet");
        let message = diver.expect_message();
        diver.send(&common::wire::ack(common::wire::PUBACK, message.id));
        assert_eq!(message.topic, topic);
    }
}
