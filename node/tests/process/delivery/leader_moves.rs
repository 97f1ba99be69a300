//! QoS 0 messages while leaders move as planned.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::wire::Message;
use crate::common::{Node, StopOnDrop, eventually, holdfast, request};

/// Enough to lie in every partition.
const TOPICS: usize = 32;
/// With a burst of [`TOPICS`] messages in each, a transfer always meets some.
const BURST_INTERVAL: Duration = Duration::from_millis(5);
/// Enough to lie in session groups of every leader.
const SHARES: usize = 8;
const END: &[u8] = b"end";

/// Publishes the numbers from 0 on, to one topic after the other. Returns their count.
fn publish_numbers(publisher: &mut Client, stop: &AtomicBool) -> usize {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        for topic in 0..TOPICS {
            publisher.publish(&Message::new(&format!("plant/{topic}"), 0, count.to_string().as_bytes()));
            count += 1;
        }
        std::thread::sleep(BURST_INTERVAL);
    }
    (0..TOPICS).for_each(|topic| publisher.publish(&Message::new(&format!("plant/{topic}"), 0, END)));
    count
}

/// The numbers that come until so many topics have ended.
fn receive_numbers(mut subscriber: Client, mut topics: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while topics > 0 {
        let payload = subscriber.expect_message().payload;
        if payload == END {
            topics -= 1;
        } else {
            numbers.push(String::from_utf8_lossy(&payload).parse().expect("a number"));
        }
    }
    numbers
}

fn assert_same(received: &[usize], published: &[usize], who: &str) {
    let difference = received.iter().zip(published).find(|(one, other)| one != other);
    assert_eq!((received.len(), difference), (published.len(), None), "{who}");
}

/// The numbers for the shared subscriptions, in ascending order.
struct SharedNumbers {
    published: Vec<usize>,
    assigned: Vec<usize>,
}

/// Publishes while the leaders of node 3 move, and checks that subscribers on the other nodes get everything in order.
fn publish_during(move_leaders: impl FnOnce(&mut Cluster)) -> SharedNumbers {
    let mut cluster = Cluster::new(3, &["--partitions", "6"]);
    for number in 0..3 {
        cluster.home(number).configure("session_groups = 3\nworkers = 2\n");
        cluster.spawn(number);
    }
    (0..3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_preferred_leaders();
    eventually("the feature level has pauses", || {
        request(cluster.node(2), "GET", "/api/v1/cluster", "").1["feature_level"].as_u64() >= Some(13)
    });
    let subscribers = [0, 1].map(|number| {
        let mut client = cluster.node(number).clean(5, &format!("listens-{number}"));
        client.subscribe("plant/+", 0);
        client
    });
    let mut member = cluster.node(1).clean(5, "member");
    (0..SHARES).for_each(|topic| member.subscribe(&format!("$share/crew/plant/{topic}"), 0));
    let mut publisher = cluster.node(0).clean(5, "speaks");
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop_on_drop = StopOnDrop(&stop);
        let subscribers = subscribers.map(|client| scope.spawn(move || receive_numbers(client, TOPICS)));
        let member = scope.spawn(move || receive_numbers(member, SHARES));
        let publisher = scope.spawn(|| publish_numbers(&mut publisher, &stop));
        move_leaders(&mut cluster);
        drop(stop_on_drop);
        let mut published: Vec<usize> = (0..publisher.join().expect("the publisher")).collect();
        for subscriber in subscribers {
            assert_same(&subscriber.join().expect("a subscriber"), &published, "a subscriber");
        }
        // Shared subscriptions have no order among each other.
        let mut assigned = member.join().expect("the member");
        assigned.sort_unstable();
        published.retain(|number| number % TOPICS < SHARES);
        SharedNumbers { published, assigned }
    })
}

fn run(command: &[&str], node: &Node) {
    let (code, text) = holdfast(&[command, &["--http", &node.http.to_string()]].concat());
    assert_eq!(code, 0, "{text}");
}

#[test]
fn clients_of_other_nodes_lose_no_qos_0_while_a_node_hands_over_and_gets_its_leaders_back() {
    let shared = publish_during(|cluster| {
        for _ in 0..3 {
            run(&["hand-over", "--force"], cluster.node(2));
            cluster.stop(2);
            cluster.start(2);
            cluster.wait_preferred_leaders();
        }
    });
    assert_same(&shared.assigned, &shared.published, "the member");
}

#[test]
fn subscribers_of_other_nodes_lose_no_qos_0_while_a_node_is_drained_and_returns() {
    let shared = publish_during(|cluster| {
        run(&["drain", "3"], cluster.node(0));
        run(&["drain", "3", "--undo"], cluster.node(0));
        cluster.wait_preferred_leaders();
    });
    // The dispatchers of the node end before their groups move, so the member may miss messages.
    assert!(shared.assigned.is_sorted_by(|one, next| one < next), "the member gets nothing twice");
}
