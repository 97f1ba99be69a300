//! What an operator sees of a slow link: the findings about it, and the progress of a node that catches up through it.

use std::time::{Duration, Instant};

use holdfast_chaos::cluster::{Cluster, ClusterConfig, Node};
use holdfast_chaos_net::client::{Client, clean_connect};
use holdfast_chaos_net::proxy::Rule;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Level, Packet, Publish};
use serde_json::Value;

use crate::binary;

/// Longer than any step takes, also on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);
const MESSAGE_BYTES: usize = 50_000;

fn three_nodes() -> Cluster {
    let config = ClusterConfig { proxied: true, ..ClusterConfig::new(binary::holdfast(), 3) };
    let cluster = Cluster::local(&config, &mut Seed::new(1)).expect("three nodes can be prepared");
    cluster.start_all(TIMEOUT).expect("all nodes serve");
    cluster
}

/// Asks a node until `find` finds something in its response.
fn wait_for<T>(node: &Node, path: &str, mut find: impl FnMut(&Value) -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        let body = node.request(&format!("GET {path}"), TIMEOUT).map(|(_, body)| body).unwrap_or_default();
        if let Some(found) = find(&serde_json::from_str(&body).unwrap_or_default()) {
            return found;
        }
        assert!(began.elapsed() < TIMEOUT, "{path} still says {body}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// The first finding with this code.
fn finding(health: &Value, code: &str) -> Option<Value> {
    health["findings"].as_array()?.iter().find(|finding| finding["code"] == code).cloned()
}

fn wait_until_all_is_well(cluster: &Cluster) {
    for node in cluster.nodes() {
        wait_for(node, "/api/v1/health", |health| (health["level"] == "good").then_some(()));
    }
}

/// Publishes one message, and waits for its PUBACK.
fn publish(publisher: &mut Client, payload: &[u8]) {
    let message = Publish { topic: "kelp", payload, qos: 1, dup: false, retain: false, packet_id: 1 };
    let mut packet = Vec::new();
    wire::publish(&mut packet, Level::V4, &message);
    publisher.send(&packet).expect("the connection is open");
    let began = Instant::now();
    let mut is_acknowledged = false;
    while !is_acknowledged {
        assert!(began.elapsed() < TIMEOUT, "no PUBACK");
        let note = |packet: Packet<'_>| {
            is_acknowledged |= matches!(packet, Packet::Ack { .. });
            true
        };
        publisher.read(note).expect("the connection is open");
    }
}

#[test]
fn all_nodes_show_a_node_that_catches_up_and_the_link_that_it_saturates() {
    const MESSAGES: usize = 600;
    const LINK_BYTES_PER_SECOND: u64 = 500_000;
    let cluster = three_nodes();
    let [first, second, returning] = cluster.nodes() else { unreachable!("there are three") };
    let id = returning.id().expect("it serves");
    returning.stop(TIMEOUT).expect("it stops");
    let mut publisher =
        Client::open(first.mqtt(), &clean_connect("publisher"), TIMEOUT).expect("it serves").0;
    (0..MESSAGES).for_each(|_| publish(&mut publisher, &vec![7; MESSAGE_BYTES]));
    let proxy = cluster.proxy().expect("the cluster has a proxy");
    let thin =
        [0, 1].map(|from| proxy.add_rule(from, 2, Rule { rate: LINK_BYTES_PER_SECOND, ..Rule::default() }));
    returning.start().expect("it starts");

    let has_time = |ready: &Value| ready["catching_up"]["left_seconds"].is_u64().then(|| ready.clone());
    let ready = wait_for(returning, "/readyz", has_time);
    let missed = (MESSAGES * MESSAGE_BYTES) as u64;
    let bytes_max = ready["catching_up"]["bytes_max"].as_u64().expect("a number");
    assert!((missed * 8 / 10..missed * 11 / 10).contains(&bytes_max), "{ready}");
    assert!(
        ready["ready"] == true || ready["reasons"].to_string().contains("it is catching up ("),
        "{ready}"
    );
    for node in [first, second] {
        let found = wait_for(node, "/api/v1/health", |health| finding(health, "node_catching_up"));
        assert_eq!(found["subject"], id.to_string());
    }
    for node in cluster.nodes() {
        let found = wait_for(node, "/api/v1/health", |health| finding(health, "link_saturated"));
        assert!(found["detail"].to_string().contains(&format!("to node {id} is saturated at")), "{found}");
    }
    let rate =
        wait_for(first, "/api/v1/cluster", |view| view["link_problems"][0]["bytes_per_second"].as_u64());
    assert!((LINK_BYTES_PER_SECOND / 4..LINK_BYTES_PER_SECOND * 2).contains(&rate), "{rate} bytes a second");

    thin.into_iter().for_each(|rule| proxy.remove_rule(rule));
    wait_until_all_is_well(&cluster);
    wait_for(returning, "/readyz", |ready| {
        (ready["ready"] == true && ready["catching_up"].is_null()).then_some(())
    });
}

#[test]
fn a_third_node_names_a_lossy_link_until_it_has_healed() {
    let cluster = three_nodes();
    let [first, second, third] = cluster.nodes() else { unreachable!("there are three") };
    let proxy = cluster.proxy().expect("the cluster has a proxy");
    let lossy = proxy.add_rule(0, 1, Rule { loss: 80, ..Rule::default() });
    let mut publisher =
        Client::open(first.mqtt(), &clean_connect("publisher"), TIMEOUT).expect("it serves").0;
    let found = wait_for(third, "/api/v1/health", |health| {
        (0..5).for_each(|_| publish(&mut publisher, b"weed"));
        finding(health, "link_lossy")
    });
    let [from, to] = [first, second].map(|node| node.id().expect("it serves"));
    let expected = format!("The link from node {from} to node {to} loses ");
    assert!(found["detail"].to_string().contains(&expected), "{found}");
    let metrics = first.request("GET /metrics", TIMEOUT).expect("it answers").1;
    assert!(metrics.contains(&format!("\nholdfast_peer_lossy{{peer=\"{to}\"}} 1\n")), "{metrics}");

    proxy.remove_rule(lossy);
    wait_until_all_is_well(&cluster);
}
