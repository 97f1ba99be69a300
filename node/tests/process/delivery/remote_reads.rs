//! Backlog, retained messages and history on nodes that ignore their replicas.

use crate::common::cluster::{Cluster, leaders};
use crate::common::request;
use crate::common::wire::{self, Message};

fn three_without_replicas() -> Cluster {
    let mut cluster = Cluster::three_with(|cluster| {
        (0..3).for_each(|number| cluster.home(number).set_variable("HOLDFAST_IGNORE_LOCAL_REPLICAS", "1"));
    });
    cluster.wait_preferred_leaders();
    cluster
}

#[test]
fn a_backlog_is_read_on_from_another_replica_when_the_leader_dies() {
    let mut cluster = three_without_replicas();
    let partition = holdfast_node_base::routing::Routing::new(4, 2).partition("kelp");
    let leader = leaders(cluster.node(0))[partition.index()];
    let own = |cluster: &mut Cluster, at| {
        request(cluster.node(at), "GET", "/api/v1/cluster", "").1["node_id"].clone()
    };
    let leader = (0..3).find(|at| own(&mut cluster, *at) == leader).expect("one of them leads");
    let (mut diver, _) = cluster.node(leader).durable(5, "diver");
    diver.subscribe("kelp", 1);
    drop(diver);
    let payload = |number: usize| format!("{number:4000}").into_bytes();
    let messages = (0..3_000).map(|number| Message::new("kelp", 1, &payload(number)));
    cluster.node(leader).clean(5, "publisher").store_all(messages, 50);

    let (mut diver, _) = cluster.node((leader + 1) % 3).durable(5, "diver");
    for number in 0..3_000 {
        let message = diver.expect_message();
        assert!(message.payload == payload(number), "message {number}");
        diver.send(&wire::ack(wire::PUBACK, message.id));
        if number == 10 {
            cluster.kill(leader);
        }
    }
}

#[test]
fn retained_messages_and_history_come_from_other_nodes_page_by_page() {
    let mut cluster = three_without_replicas();
    let message = |at: usize| Message::new(&format!("kelp/{at}"), 1, at.to_string().as_bytes()).retained();
    cluster.node(0).clean(5, "publisher").store_all((0..600).map(message), 50);
    let (mut retained, mut replayed) = (cluster.node(1).clean(5, "one"), cluster.node(2).clean(5, "other"));
    retained.subscribe("kelp/+", 1);
    assert_eq!(replayed.try_subscribe_from("kelp/+", 1, "first"), 1);
    for client in [&mut retained, &mut replayed] {
        let mut numbers = client.receive_numbers(600);
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..600));
    }
    let (status, page) = request(cluster.node(1), "GET", "/api/v1/messages?contains=599", "");
    assert_eq!((status, page.to_string().matches("kelp/").count()), (200, 1), "{page}");
}
