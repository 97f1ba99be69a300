//! A cluster of one that becomes a cluster of three.

use crate::common::cluster::{Cluster, nodes};
use crate::common::wire::{self, Connect, Message};
use crate::common::{Node, eventually, holdfast, request};

/// Number of groups in these clusters: one meta group, two session groups, four partitions.
const GROUPS: u64 = 7;
const MESSAGES: usize = 50;

/// Stores a durable session with a backlog, a retained message, and a user. Returns the password of the user.
fn fill(node: &Node) -> String {
    node.durable(5, "diver").0.subscribe("kelp/#", 1);
    let mut publisher = node.clean(5, "publisher");
    for message in 0..MESSAGES {
        publisher.store(&format!("kelp/{}", message % 7), message.to_string().as_bytes());
    }
    publisher.publish(&Message::new("reef", 1, b"sharp").id(1).retained());
    publisher.expect(wire::PUBACK);
    let everything = r##"{"rules":[{"allow":"both","topic":"#"}]}"##;
    assert_eq!(request(node, "PUT", "/api/v1/access/roles/anonymous", everything).0, 204);
    let (status, answer) = request(node, "PUT", "/api/v1/access/users/ann", "{}");
    assert_eq!(status, 200, "{answer}");
    answer["password"].as_str().expect("it is generated").to_owned()
}

/// Checks that a node has the retained message and the user.
fn assert_knows(node: &Node, password: &str) {
    let mut reader = node.clean(5, "reader");
    reader.subscribe("reef", 1);
    assert_eq!(reader.expect_message().payload, b"sharp");
    let login = Some(("ann", password));
    assert_eq!(node.open(5).connect(Connect { login, ..Connect::clean("ann") }).1, 0);
}

/// Three nodes, of which the first was a filled single node, and the password of the user.
fn grown() -> (Cluster, String) {
    let mut cluster = Cluster::new(3, &["--partitions", "4"]);
    for number in 0..3 {
        cluster.home(number).configure("session_groups = 2\nworkers = 1\nallow_anonymous = true\n");
    }
    let single = cluster.home(0).start_with(&["--partitions", "4"]);
    let password = fill(&single);
    single.stop();

    // It serves again before the others are there.
    cluster.start(0);
    assert_knows(cluster.node(0), &password);
    cluster.start(1);
    cluster.start(2);
    eventually("each node votes in all groups", || {
        let seen = nodes(cluster.node(1));
        seen.len() == 3 && seen.iter().all(|(_, _, [_, votes, replicas])| [*votes, *replicas] == [GROUPS; 2])
    });
    (cluster, password)
}

#[test]
fn a_single_node_becomes_the_first_of_three_and_nothing_is_lost() {
    let (mut cluster, password) = grown();
    for number in 0..3 {
        assert_knows(cluster.node(number), &password);
    }

    // The first node is no longer needed.
    cluster.kill(0);
    cluster.wait_well();
    assert_knows(cluster.node(1), &password);
    let (mut diver, present) = cluster.node(2).durable(5, "diver");
    assert!(present);
    assert_eq!(diver.receive_numbers(MESSAGES), (0..MESSAGES).collect::<Vec<_>>());
    // It comes back as a node of three.
    cluster.start(0);
    cluster.wait_well();
}

#[test]
fn a_node_that_has_just_grown_recovers_from_the_loss_of_the_others() {
    let (mut cluster, password) = grown();
    // The new members are in the log, and not yet in the flushed state.
    (0..3).for_each(|number| cluster.kill(number));
    let dir = cluster.home(0).data();
    let recover = ["recover", "--i-accept-data-loss", "--data-dir", dir.to_str().expect("a plain path")];
    let (code, text) = holdfast(&recover);
    assert_eq!(code, 0, "{text}");
    cluster.start(0);
    assert_knows(cluster.node(0), &password);
}
