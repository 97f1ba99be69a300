//! Nodes at new addresses, and copies of nodes that still run.

use super::*;

fn second_start(node: u64) -> Node {
    Node::open(socket(), loopback_key(), local_node("cluster", node, 2))
}

#[test]
fn a_new_address_displaces_a_connection_only_when_that_no_longer_answers() {
    for (moves, stays) in [(1, 2), (2, 1)] {
        let (original, mut staying) = (Node::on_loopback(moves), Node::on_loopback(stays));
        connect_all(&[&original, &staying]);
        staying.up(moves);
        let mut copy = second_start(moves);
        copy.link.set_peers(vec![staying.peer()]);
        copy.wait_for_warning("closed by the other end: the node already runs at another address");
        staying.pump(Duration::ZERO);
        assert!(staying.seen.is_empty(), "{:?}", staying.seen);
        original.link.kill();
        assert_eq!(staying.up(moves), 2);
        copy.up(stays);
    }
}

#[test]
fn three_nodes_that_have_all_moved_find_each_other_through_one_seed() {
    let abandoned = socket();
    let address = abandoned.local_addr().expect("bound").to_string();
    let mut nodes = [1, 2, 3].map(second_start);
    for node in &nodes {
        node.link
            .set_peers((1..=3).map(|id| Peer { node: NodeId::new(id), address: address.clone() }).collect());
        node.link.search_at(vec![nodes[1].peer().address]);
    }
    for node in nodes.iter_mut() {
        for _ in 0..2 {
            node.wait("up", |item| matches!(item, Incoming::Up { .. }));
        }
        assert!(node.link.figures().iter().all(|peer| peer.up));
    }
}

#[test]
fn a_node_finds_itself_among_addresses_and_is_not_misled_by_its_copy() {
    let (node, copy) = (Node::on_loopback(1), second_start(1));
    assert_eq!(node.link.find_self(vec![copy.peer().address]), None);
    assert_eq!(
        node.link.find_self(vec![copy.peer().address, node.peer().address]),
        Some(node.peer().address)
    );
}
