//! A full disk: new messages are refused with 0x97, reading still works, and messages are accepted again when there is
//! space.

mod needs_mount;

use std::time::{Duration, Instant};

use wire::Message;

use crate::common::client::Client;
use crate::common::cluster::{Cluster, leaders};
use crate::common::{self, Home, Node, PATIENCE, eventually, get, metric, noise, request, wire};

const QUOTA_EXCEEDED: u8 = 0x97;
const SMALL: &str = "[storage]\nbytes_max = \"4MiB\"\nreserve_bytes = 0\n";

/// Publishes until it is refused; how many were taken.
fn fill(client: &mut Client, topic: &str) -> usize {
    let payload = noise(0, 16 * 1024);
    let mut taken = 0;
    let until = Instant::now() + PATIENCE;
    loop {
        assert!(Instant::now() < until, "{taken} were taken and none refused");
        match client.try_store(topic, &payload) {
            0 | 0x10 => taken += 1,
            QUOTA_EXCEEDED => return taken,
            reason => panic!("{reason:#x}"),
        }
    }
}

/// A node over its limit of bytes, with a backlog for `durable`; how many messages it has.
fn full() -> (Home, Node, usize) {
    let home = Home::new();
    home.configure(SMALL);
    let node = home.start();
    let (mut durable, _) = node.durable(5, "durable");
    durable.subscribe("kept/#", 1);
    drop(durable);
    let mut publisher = node.clean(5, "publisher");
    publisher.publish(&Message::new("retained", 1, b"from before").id(1).retained());
    publisher.expect(wire::PUBACK);
    let taken = fill(&mut publisher, "kept/a");
    assert!(taken > 100, "{taken}");
    (home, node, taken)
}

#[test]
fn new_messages_are_refused_with_a_reason_and_nothing_else_is() {
    let (_home, node, taken) = full();
    let mut five = node.clean(5, "five");
    assert_eq!(five.try_store("other", b"x"), QUOTA_EXCEEDED);
    five.publish(&Message::new("other", 2, b"x").id(2));
    let answer = five.expect(wire::PUBREC);
    assert_eq!((answer.id(), answer.reason()), (2, QUOTA_EXCEEDED));
    for version in [3, 4] {
        let mut old = node.clean(version, "old");
        old.publish(&Message::new("other", 1, b"x").id(1));
        assert_eq!(old.next(), None, "it cannot be told, so it is not acknowledged");
    }
    let limit = "has reached storage.bytes_max (4 MiB)";
    for event in ["stores no new messages", "MQTT 3 cannot be told so"] {
        assert!(node.trace.wait(|line| line.contains(event) && line.contains(limit)).is_some(), "{event}");
    }
    let health = get(&node, "/api/v1/health");
    assert!(health.contains(limit) && health.contains("MiB of messages"), "{health}");
    let (status, problem) =
        request(&node, "POST", "/api/v1/publish", r#"{"topic":"a","payload":"x","qos":1}"#);
    assert!(status == 507 && problem.to_string().contains(limit), "{problem}");

    five.subscribe("live", 0);
    node.clean(4, "speaker").publish(&Message::new("live", 0, b"still"));
    assert_eq!(five.expect_message().payload, b"still");
    five.subscribe("retained", 1);
    let retained = five.expect_message();
    assert_eq!((retained.payload.as_slice(), retained.retain), (&b"from before"[..], true));

    let (mut durable, present) = node.durable(5, "durable");
    assert!(present);
    for _ in 0..taken {
        let message = durable.expect_message();
        durable.send(&wire::ack(wire::PUBACK, message.id));
    }
    durable.expect_silence();
}

#[test]
fn retention_frees_a_full_disk_when_the_backlog_is_gone() {
    let home = Home::new();
    home.configure("[storage]\nmemtable_bytes = \"8MiB\"\n");
    let node = home.start();
    node.durable(5, "absent").0.subscribe("kept/#", 1);
    let payloads: Vec<_> = (0..64).map(|seed| noise(seed, 16 * 1024)).collect();
    let message =
        |number: usize| Message::new(["kept/a", "kept/b", "kept/c"][number % 3], 1, &payloads[number % 64]);
    node.clean(5, "publisher").store_all((0..3_000).map(message), 20);
    node.kill();
    home.configure("[storage]\nbytes_max = \"24MiB\"\nreserve_bytes = 0\n");
    let node = home.start();
    let mut publisher = node.clean(5, "publisher");
    fill(&mut publisher, "a");
    node.clean(5, "absent");
    eventually("the log starts later", || {
        let (_, cluster) = common::request(&node, "GET", "/api/v1/cluster", "");
        cluster["partitions"].as_array().unwrap().iter().any(|one| one["first_offset"].as_u64() > Some(0))
    });
    eventually("it takes messages again", || publisher.try_store("a", b"x") != QUOTA_EXCEEDED);
    node.stop();
}

#[test]
fn a_larger_limit_ends_it_and_what_was_acknowledged_is_there() {
    let (home, node, taken) = full();
    node.kill();
    home.configure("[storage]\nbytes_max = \"64MiB\"\nreserve_bytes = 0\n");
    let node = home.start();
    node.clean(5, "publisher").store("kept/b", b"after");
    let (mut durable, _) = node.durable(5, "durable");
    // A topic is in one partition; the two need not come in the order of their topics.
    let mut payloads = Vec::new();
    for _ in 0..=taken {
        let message = durable.expect_message();
        durable.send(&wire::ack(wire::PUBACK, message.id));
        payloads.push(message.payload);
    }
    assert!(payloads.contains(&b"after".to_vec()));
    durable.expect_silence();
}

#[test]
fn a_full_disk_does_not_refuse_the_repeat_of_a_qos_2_message_that_the_log_contains() {
    for ignores_replicas in ["0", "1"] {
        let home = Home::new();
        home.configure(SMALL);
        home.set_variable("HOLDFAST_IGNORE_LOCAL_REPLICAS", ignores_replicas);
        let node = home.start();
        node.durable(5, "durable").0.subscribe("kept/#", 1);
        let message = || Message::new("kept/once", 2, b"once").id(1);
        let mut sender = node.durable(5, "sender").0;
        sender.publish(&message());
        sender.expect(wire::PUBREC);
        drop(sender);
        fill(&mut node.clean(5, "publisher"), "kept/a");
        let mut sender = node.durable(5, "sender").0;
        sender.publish(&message().dup());
        sender.publish(&Message::new("kept/once", 2, b"new").id(2));
        let answers = [(); 2].map(|()| sender.expect(wire::PUBREC));
        assert_eq!(
            answers.map(|answer| (answer.id(), answer.reason() == QUOTA_EXCEEDED)),
            [(1, false), (2, true)]
        );
    }
}

/// Restarts a node with a disk that counts as full, or with one that has room.
fn restart(cluster: &mut Cluster, number: usize, is_full: bool) {
    cluster.stop(number);
    // So much is free nowhere.
    let reserve = if is_full { "900TiB" } else { "512MiB" };
    cluster
        .home(number)
        .configure(&format!("session_groups = 2\nworkers = 1\n[storage]\nreserve_bytes = \"{reserve}\"\n"));
    cluster.start(number);
}

/// The number of messages that a node's own replicas have.
fn stored(node: &Node) -> u64 {
    let metrics = get(node, "/metrics");
    let ends = metrics.lines().filter(|line| line.starts_with("holdfast_partition_next_offset"));
    ends.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

#[test]
fn one_full_disk_of_three_stops_nothing_and_two_refuse_messages() {
    const MESSAGES: usize = 40;
    let mut cluster = Cluster::three();
    cluster.node(1).durable(5, "diver").0.subscribe("kelp/#", 1);
    restart(&mut cluster, 0, true);
    let mut publisher = cluster.node(0).clean(5, "publisher");
    eventually("the full node leads nothing, and gets no messages", || {
        (0..20).for_each(|number| publisher.store(&format!("tide/{number}"), b"x"));
        let (_, view) = request(cluster.node(1), "GET", "/api/v1/cluster", "");
        let is_paused = |one: &serde_json::Value| one["replicas"][0]["behind"].as_u64() > Some(20);
        view["partitions"].as_array().expect("partitions").iter().all(is_paused)
    });
    assert!(!leaders(cluster.node(1)).contains(&1));
    (0..MESSAGES)
        .for_each(|number| publisher.store(&format!("kelp/{number}"), number.to_string().as_bytes()));
    assert_eq!(
        cluster.node(0).durable(5, "diver").0.receive_numbers(MESSAGES),
        (0..MESSAGES).collect::<Vec<_>>()
    );
    eventually("the others have more", || stored(cluster.node(0)) + 120 < stored(cluster.node(2)));

    restart(&mut cluster, 1, true);
    let mut publisher = cluster.node(2).clean(5, "other");
    eventually("messages are refused", || publisher.try_store("a", b"x") == QUOTA_EXCEEDED);
    eventually("the metrics show it", || metric(cluster.node(2), "holdfast_groups_without_room") > 0);
    // Leaders are looked at each second.
    let mut seen = (leaders(cluster.node(2)), Instant::now());
    eventually("nobody moves a leader", || {
        let now = leaders(cluster.node(2));
        if now != seen.0 {
            seen = (now, Instant::now());
        }
        seen.1.elapsed() > Duration::from_secs(3)
    });
    assert_eq!(publisher.try_store("a", b"x"), QUOTA_EXCEEDED);

    restart(&mut cluster, 0, false);
    eventually("messages are accepted", || publisher.try_store("a", b"x") != QUOTA_EXCEEDED);
    eventually("it has caught up", || stored(cluster.node(0)) == stored(cluster.node(2)));
}
