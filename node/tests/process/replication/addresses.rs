//! Members that return at other addresses.

use crate::common::cluster::Cluster;
use crate::common::{eventually, request};

fn expect_addresses(cluster: &mut Cluster) {
    let links = cluster.links.clone();
    eventually("the cluster has stored the new addresses", || {
        let (_, view) = request(cluster.node(0), "GET", "/api/v1/cluster", "");
        view["nodes"].as_array().expect("nodes").iter().map(|node| &node["address"]).eq(&links)
    });
}

#[test]
fn one_node_and_then_all_return_at_new_addresses() {
    let mut cluster = Cluster::three();
    cluster.node(0).durable(5, "diver").0.subscribe("kelp", 1);
    cluster.kill(2);
    cluster.change_addresses(&[2]);
    cluster.start(2);
    cluster.node(2).clean(5, "publisher").store("kelp", b"0");
    expect_addresses(&mut cluster);

    (0..3).for_each(|number| cluster.kill(number));
    cluster.change_addresses(&[0, 1, 2]);
    cluster.start_all();
    cluster.node(1).clean(5, "publisher").store("kelp", b"1");
    expect_addresses(&mut cluster);

    // At its stored address a node needs no seeds.
    cluster.stop(0);
    let node = cluster.home(0).start_with(&["--cluster", &cluster.links[0]]);
    assert_eq!(node.durable(5, "diver").0.receive_numbers(2), [0, 1]);
}

#[test]
fn nodes_that_have_exchanged_their_addresses_find_each_other() {
    let mut cluster = Cluster::three();
    (0..3).for_each(|number| cluster.kill(number));
    cluster.links.rotate_left(1);
    cluster.start_all();
    expect_addresses(&mut cluster);
}
