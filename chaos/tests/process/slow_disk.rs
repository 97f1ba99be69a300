//! Slow disks: the node closes no client whose packets it has not read meanwhile, and in a cluster it leads nothing.

use std::time::{Duration, Instant};

use holdfast_chaos::cluster::{Cluster, ClusterConfig};
use holdfast_chaos_net::client::{Client, clean_connect};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level, Packet, Publish};

use crate::binary;

/// Longer than any step takes, also on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Additional time of each sync. The node reads nothing meanwhile, for longer than Keep Alive permits silence.
const SYNC_MICROS: u32 = 6_000_000;
const PINGREQ: [u8; 2] = [0xc0, 0];

/// A cluster that serves, with one worker on each node.
fn started_cluster(nodes: usize, mut seed: Seed) -> Cluster {
    let environment = vec![("HOLDFAST_WORKERS".to_owned(), "1".to_owned())];
    let config = ClusterConfig { environment, ..ClusterConfig::new(binary::holdfast(), nodes) };
    let cluster = Cluster::local(&config, &mut seed).expect("the nodes can be prepared");
    cluster.start_all(TIMEOUT).expect("the nodes serve");
    cluster
}

#[test]
fn keep_alive_does_not_expire_while_the_node_does_not_read() {
    let cluster = started_cluster(1, Seed::new(1));
    let node = &cluster.nodes()[0];
    let open = |connect| Client::open(node.mqtt(), &connect, TIMEOUT).expect("the node accepts clients").0;
    let mut pinging = open(Connect { keep_alive: 1, ..clean_connect("pinging") });
    let mut publisher = open(clean_connect("publisher"));
    node.faults()
        .expect("faults can be injected into a local process")
        .set_sync_micros(SYNC_MICROS)
        .expect("the file of the faults can be written");
    // More than a worker reads before a part of it is on disk.
    let payload = vec![7; 1_000_000];
    let messages = 18;
    for packet_id in 1..=messages {
        let mut packet = Vec::new();
        let message = Publish { topic: "a", payload: &payload, qos: 1, dup: false, retain: false, packet_id };
        wire::publish(&mut packet, Level::V4, &message);
        publisher.send(&packet).expect("the node reads on after a sync");
    }
    let (mut left, began) = (messages, Instant::now());
    while left > 0 {
        assert!(began.elapsed() < TIMEOUT, "{left} messages are not acknowledged");
        pinging.send(&PINGREQ).expect("the connection is open");
        pinging.read(|_| true).expect("Keep Alive has not expired");
        let count = |packet: Packet<'_>| {
            left -= u16::from(matches!(packet, Packet::Ack { .. }));
            true
        };
        publisher.read(count).expect("the connection is open");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(began.elapsed() > Duration::from_secs(4), "the disk was not slow");
}

#[test]
fn a_node_with_a_slow_disk_gives_its_leaders_away() {
    let cluster = started_cluster(5, Seed::new(2));
    let [good, .., slow] = cluster.nodes() else { unreachable!("there are five") };
    let id = slow.id().expect("it serves");
    slow.faults().expect("it is a local process").set_sync_micros(500_000).expect("the file can be written");
    let mut publisher = Client::open(good.mqtt(), &clean_connect("publisher"), TIMEOUT).expect("it serves").0;
    let began = Instant::now();
    for number in 0.. {
        assert!(began.elapsed() < 3 * TIMEOUT, "node {id} still leads");
        let (topic, mut packet) = (format!("kelp/{number}"), Vec::new());
        let message =
            Publish { topic: &topic, payload: b"", qos: 1, dup: false, retain: false, packet_id: 1 };
        wire::publish(&mut packet, Level::V4, &message);
        publisher.send(&packet).expect("the connection is open");
        let mut is_acknowledged = false;
        while !is_acknowledged {
            assert!(began.elapsed() < 3 * TIMEOUT, "no PUBACK");
            let note = |packet: Packet<'_>| {
                is_acknowledged |= matches!(packet, Packet::Ack { .. });
                true
            };
            publisher.read(note).expect("the connection is open");
        }
        let view = good.view().expect("it answers");
        let metrics = || slow.request("GET /metrics", TIMEOUT).expect("it answers").1;
        let leads_nothing = view.nodes.iter().any(|node| node.id == id && node.disk_slow && node.leads == 0);
        if leads_nothing && metrics().contains("\nholdfast_disk_slow 1\n") {
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_node_that_is_refused_before_it_has_stored_its_drain_names_the_drain() {
    let cluster = started_cluster(3, Seed::new(3));
    // The leader of the meta group applies a drain first, so the slow node is another one.
    let (_, view) = cluster.nodes()[0].request("GET /api/v1/cluster", TIMEOUT).expect("it answers");
    let view: serde_json::Value = serde_json::from_str(&view).expect("it is JSON");
    let good = &cluster.nodes()[0];
    let slow = &cluster.nodes()[if view["meta_group"]["leader"] == 3 { 1 } else { 2 }];
    let id = slow.id().expect("it serves");
    let mut publisher = Client::open(slow.mqtt(), &clean_connect("publisher"), TIMEOUT).expect("it serves").0;
    // A sync outlasts the interval between two renewals.
    slow.faults()
        .expect("it is a local process")
        .set_sync_micros(1_300_000)
        .expect("the file can be written");
    let (status, body) =
        good.request(&format!("POST /api/v1/cluster/nodes/{id}/drain"), TIMEOUT).expect("it answers");
    assert!((200..300).contains(&status), "{body}");

    // While the slow node still syncs its drain, the others refuse these messages and the renewal of its lease.
    let mut packets = Vec::new();
    for packet_id in 1..=20 {
        let topic = format!("kelp/{packet_id}");
        let message = Publish { topic: &topic, payload: b"", qos: 1, dup: false, retain: false, packet_id };
        wire::publish(&mut packets, Level::V4, &message);
    }
    // On a busy machine the node may have closed the connection already.
    drop(publisher.send(&packets));

    let began = Instant::now();
    while !slow.why_not_serving().contains("set to drain") {
        assert!(began.elapsed() < TIMEOUT, "{}", slow.why_not_serving());
        std::thread::sleep(Duration::from_millis(50));
    }
    let path = cluster.directory().expect("it is local").join(format!("node-{id}/node.log"));
    let log = std::fs::read_to_string(path).expect("the node has a log");
    assert!(log.contains("it was drained") && !log.contains("expired"), "{log}");
}
