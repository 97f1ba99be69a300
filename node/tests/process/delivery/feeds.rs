//! Subscribers on nodes that serve without their replicas, and get their messages from the leaders.

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::wire::{self, Message};

/// Enough to lie in partitions of every leader.
const TOPICS: usize = 12;

fn without_replicas() -> Cluster {
    start_cluster(true)
}

fn start_cluster(ignores_replicas: bool) -> Cluster {
    let mut cluster = Cluster::new(3, &["--partitions", "6"]);
    for home in (0..3).map(|number| cluster.home(number)) {
        if ignores_replicas {
            home.set_variable("HOLDFAST_IGNORE_LOCAL_REPLICAS", "1");
        }
        home.configure("session_groups = 2\nworkers = 2\n[cluster]\nlease = \"60s\"\n");
    }
    cluster.start_all();
    cluster.wait_preferred_leaders();
    cluster
}

/// Receives and acknowledges messages. Returns their payloads for each topic, in order.
fn receive(client: &mut Client, count: usize) -> Vec<Vec<u8>> {
    let mut payloads = vec![Vec::new(); TOPICS];
    for _ in 0..count {
        let message = client.expect_message();
        if message.qos > 0 {
            client.send(&wire::ack(wire::PUBACK, message.id));
        }
        let number: usize =
            message.topic.rsplit('/').next().and_then(|last| last.parse().ok()).expect("a number");
        payloads[number].extend(message.payload);
    }
    payloads
}

#[test]
fn no_message_is_missed_without_a_local_replica() {
    let mut cluster = without_replicas();
    let (mut subscriber, _) = cluster.node(0).durable(5, "subscriber");
    for (dying, other) in [(1, 2), (2, 1)] {
        let topic = |number| format!("reef/{dying}/{number}");
        let mut publisher = cluster.node(other).clean(5, &format!("publisher {other}"));
        (0..TOPICS).for_each(|number| subscriber.subscribe(&topic(number), 1));
        for round in 0..6 {
            if round == 3 {
                cluster.kill(dying);
            }
            for number in 0..TOPICS {
                publisher.store(&format!("unwanted/{number}"), b"x");
                publisher.store(&topic(number), &[round]);
            }
        }
        assert_eq!(receive(&mut subscriber, 6 * TOPICS), [[0, 1, 2, 3, 4, 5]; TOPICS]);
        cluster.start(dying);
        cluster.wait_preferred_leaders();
    }
    subscriber.expect_silence();
}

#[test]
fn a_resumed_session_gets_the_records_that_the_feed_of_its_node_has_left_out() {
    let mut cluster = without_replicas();
    let (mut absent, _) = cluster.node(1).durable(5, "absent");
    absent.subscribe("reef/+", 1);
    drop(absent);
    // One for each worker, so that all tails of the node advance.
    let mut others = ["one", "two"].map(|id| cluster.node(0).clean(5, id));
    others.iter_mut().for_each(|other| other.subscribe("kelp/+", 1));
    let mut publisher = cluster.node(2).clean(5, "publisher");
    for number in 0..TOPICS {
        publisher.store(&format!("reef/{number}"), &[1]);
        publisher.store(&format!("kelp/{number}"), &[2]);
    }
    assert_eq!(receive(&mut others[0], TOPICS), [[2]; TOPICS]);
    let (mut resumed, _) = cluster.node(0).durable(5, "absent");
    assert_eq!(receive(&mut resumed, TOPICS), [[1]; TOPICS]);
}

#[test]
fn qos_0_does_not_overtake_the_retained_message_before_it_on_any_node() {
    for ignores_replicas in [false, true] {
        expect_retained_first(start_cluster(ignores_replicas));
    }
}

fn expect_retained_first(mut cluster: Cluster) {
    let mut subscribers = [0, 1, 2].map(|node| cluster.node(node).clean(5, &format!("subscriber {node}")));
    subscribers.iter_mut().for_each(|subscriber| subscriber.subscribe("reef/+", 0));
    let mut publisher = cluster.node(0).clean(5, "publisher");
    for topic in (0..TOPICS).map(|number| format!("reef/{number}")) {
        publisher.publish(&Message::new(&topic, 0, &[1]).retained());
        publisher.publish(&Message::new(&topic, 0, &[2]));
    }
    for subscriber in &mut subscribers {
        assert_eq!(receive(subscriber, 2 * TOPICS), [[1, 2]; TOPICS]);
    }
}
