//! Rate limits of clients, of connects and of sessions, as clients see them, and their changes by the admin API.

use std::time::{Duration, Instant};

use wire::{Connect, Message, PUBACK};

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::{Home, Node, eventually, exchange, get, metric, wire};

const QUOTA_EXCEEDED: u8 = 0x97;
const CONNECTION_RATE_EXCEEDED: u8 = 0x9f;
const SERVER_UNAVAILABLE_3X: u8 = 3;

fn node(settings: &str) -> (Home, Node) {
    let home = Home::new();
    home.configure(settings);
    let node = home.start();
    (home, node)
}

fn limited(node: &Node, limit: &str) -> u64 {
    metric(node, &format!("holdfast_limited_total{{limit=\"{limit}\"}}"))
}

fn dropped(node: &Node) -> u64 {
    metric(node, "holdfast_messages_dropped_total{reason=\"limited\"}")
}

/// Numbered messages of one QoS.
fn messages(count: u16, qos: u8) -> impl Iterator<Item = Message> {
    (1..=count).map(move |number| {
        let message = Message::new("t", qos, &number.to_be_bytes());
        if qos > 0 { message.id(number) } else { message }
    })
}

fn payloads(count: u16) -> Vec<Vec<u8>> {
    (1..=count).map(|number| number.to_be_bytes().to_vec()).collect()
}

fn received(client: &mut Client, count: u16) -> Vec<Vec<u8>> {
    let receive = |_| {
        let message = client.expect_message();
        if message.qos == 1 {
            client.send(&wire::ack(PUBACK, message.id));
        }
        message.payload
    };
    (0..count).map(receive).collect()
}

/// Time that something takes, in seconds.
fn seconds(run: impl FnOnce()) -> f64 {
    let start = Instant::now();
    run();
    start.elapsed().as_secs_f64()
}

#[test]
fn a_publisher_over_its_limit_waits_and_loses_neither_messages_nor_its_connection() {
    let (_home, node) = node("limits.client.messages_in = [\"100/s\"]\n");
    for version in [4, 5] {
        let mut subscriber = node.clean(version, "subscriber");
        subscriber.subscribe("t", 0);
        let mut publisher = node.open(version);
        assert_eq!(publisher.connect(Connect { keep_alive: 2, ..Connect::clean("publisher") }).1, 0);
        // All at once: then the client is silent for longer than one and a half times its Keep Alive.
        let all: Vec<u8> = messages(600, 0).flat_map(|message| message.bytes(version)).collect();
        let taken = seconds(|| {
            publisher.send(&all);
            assert_eq!(received(&mut subscriber, 600), payloads(600));
        });
        assert!(taken > 4.5, "500 messages beyond the burst in {taken} s");
        publisher.expect_silence();
    }
    eventually("the waits are counted", || limited(&node, "messages_in") >= 2);
    assert_eq!(dropped(&node), 0);
}

#[test]
fn a_message_over_the_limit_is_refused_where_that_is_configured() {
    let (_home, node) = node("limits = { action = \"refuse\", client.messages_in = [\"5/h\"] }\n");
    let mut subscriber = node.clean(5, "subscriber");
    subscriber.subscribe("t", 0);
    let mut publisher = node.clean(5, "publisher");
    messages(7, 1).for_each(|message| publisher.publish(&message));
    let reasons: Vec<u8> = (0..7).map(|_| publisher.expect(PUBACK).reason()).collect();
    assert_eq!(reasons, [0, 0, 0, 0, 0, QUOTA_EXCEEDED, QUOTA_EXCEEDED]);
    publisher.publish(&Message::new("t", 2, b"x").id(9));
    assert_eq!(publisher.expect(wire::PUBREC).reason(), QUOTA_EXCEEDED);
    messages(3, 0).for_each(|message| publisher.publish(&message));
    publisher.expect_silence();
    assert_eq!(received(&mut subscriber, 5), payloads(5));
    subscriber.expect_silence();
    eventually("they are counted", || (dropped(&node), limited(&node, "messages_in")) == (3, 6));
    // Before 5.0 a client can be told only by the end of its connection.
    let mut old = node.clean(4, "old");
    messages(6, 0).for_each(|message| old.publish(&message));
    old.expect_silence();
    old.publish(&Message::new("t", 1, b"x").id(1));
    assert_eq!(old.next(), None);
}

#[test]
fn a_refused_message_may_set_a_topic_alias() {
    let (_home, node) = node("limits = { action = \"refuse\", client.messages_logged = [\"1/h\"] }\n");
    let mut client = node.clean(5, "client");
    client.subscribe("t", 0);
    client.store("other", b"");
    client.publish(&Message::new("t", 1, b"refused").id(1).properties(&[0x23, 0, 1]));
    assert_eq!(client.expect(PUBACK).reason(), QUOTA_EXCEEDED);
    client.publish(&Message::new("", 0, b"x").properties(&[0x23, 0, 1]));
    assert_eq!(client.expect_message().payload, b"x");
}

#[test]
fn each_limit_counts_its_own_packets() {
    let (_home, node) = node(
        "limits = { action = \"refuse\", client = { subscribes = [\"2/h\"], messages_logged = [\"1/h\"], bytes_in = [\"10KiB/h\"] } }\n",
    );
    for version in [4, 5] {
        let mut client = node.clean(version, "client");
        assert_eq!(
            [1, 2, 3].map(|_| client.try_subscribe("t", 0)),
            [0, 0, if version == 5 { QUOTA_EXCEEDED } else { 0x80 }]
        );
        messages(20, 0).for_each(|message| client.publish(&message));
        assert_eq!(received(&mut client, 20), payloads(20), "they are not logged");
    }
    let mut client = node.clean(5, "client");
    client.store("a", b"x");
    assert_eq!(client.try_store("a", b"x"), QUOTA_EXCEEDED);
    client.subscribe("t", 0);
    client.publish(&Message::new("t", 0, &[7; 20_000]));
    client.publish(&Message::new("t", 0, b"too much"));
    assert_eq!(client.expect_message().payload.len(), 20_000, "a packet is taken as a whole");
    client.expect_silence();
}

#[test]
fn subscribes_wait_too_and_acknowledgements_do_not() {
    let (_home, node) = node("limits.client = { subscribes = [\"1/s\"], messages_in = [\"1/h\"] }\n");
    let mut client = node.clean(5, "client");
    let taken = seconds(|| (0..3).for_each(|_| client.subscribe("t", 1)));
    assert!(taken > 1.9, "{taken} s");
    client.store("other", b"");
    let mut publisher = node.clean(5, "publisher");
    publisher.store("t", b"x");
    let message = client.expect_message();
    client.send(&wire::ack(PUBACK, message.id));
    client.expect_silence();
}

#[test]
fn over_the_limit_of_messages_to_a_client_qos_0_is_dropped_and_the_rest_comes_later() {
    let (_home, node) = node("limits.client.messages_out = [\"10/s\"]\n");
    for version in [4, 5] {
        let mut subscriber = node.clean(version, "subscriber");
        subscriber.subscribe("t", 1);
        let mut publisher = node.clean(version, "publisher");
        let taken = seconds(|| {
            publisher.store_all(messages(40, 1), 40);
            assert_eq!(received(&mut subscriber, 40), payloads(40));
        });
        assert!(taken > 2.5, "30 messages beyond the burst in {taken} s");
    }
    let before = dropped(&node);
    let mut subscriber = node.clean(5, "live");
    subscriber.subscribe("t", 0);
    let mut publisher = node.clean(5, "publisher");
    messages(100, 0).for_each(|message| publisher.publish(&message));
    publisher.expect_silence();
    assert_eq!(received(&mut subscriber, 10), payloads(10));
    eventually("the rest is counted", || dropped(&node) > before + 50);
}

#[test]
fn retained_messages_wait_for_the_limit() {
    let (_home, node) = node("limits.client.messages_out = [\"10/s\"]\n");
    let mut publisher = node.clean(5, "publisher");
    for number in 0..25_u8 {
        publisher.publish(&Message::new(&format!("r/{number}"), 1, &[number]).id(1).retained());
        publisher.expect(PUBACK);
    }
    let mut subscriber = node.clean(5, "subscriber");
    let taken = seconds(|| {
        // The limit counts from here on, however late this thread reads the SUBACK.
        subscriber.subscribe("r/#", 0);
        let mut all = received(&mut subscriber, 25);
        all.sort();
        assert_eq!(all, (0..25_u8).map(|number| vec![number]).collect::<Vec<_>>());
    });
    assert!(taken > 1.2, "15 messages beyond the burst in {taken} s");
}

#[test]
fn connects_are_limited_by_client_id_and_by_address() {
    let (_home, node) = node("limits.connects.client_id = [\"3/h\"]\n");
    for (version, refused) in [(4, SERVER_UNAVAILABLE_3X), (5, CONNECTION_RATE_EXCEEDED)] {
        let id = format!("client-{version}");
        let connect = || node.open(version).connect(Connect::clean(&id)).1;
        assert_eq!([connect(), connect(), connect(), connect()], [0, 0, 0, refused]);
        node.clean(version, &format!("other-{version}"));
    }
    // Ids that the broker assigns are never used again.
    (0..5).for_each(|_| drop(node.clean(5, "")));
    eventually("both are counted", || limited(&node, "connects_client_id") == 2);
    drop(node);
    let (_home, node) = self::node("limits.connects.address = [\"3/h\"]\n");
    let connect = |id: &str| node.open(5).connect(Connect::clean(id)).1;
    assert_eq!(["a", "b", "c", "d"].map(connect), [0, 0, 0, CONNECTION_RATE_EXCEEDED]);
}

#[test]
fn a_client_that_reconnects_without_end_is_held_up_by_default() {
    let (_home, node) = node("");
    let refused = |_| node.open(5).connect(Connect::clean("loop")).1 == CONNECTION_RATE_EXCEEDED;
    assert!((0..10_000).any(refused));
}

#[test]
fn connections_beyond_the_rate_of_a_node_wait_to_be_accepted() {
    let (_home, node) = node("limits.connects.node = [\"10/s\"]\n");
    let taken = seconds(|| {
        let mut clients: Vec<Client> = (0..30).map(|_| node.open(5)).collect();
        for (number, client) in clients.iter_mut().enumerate() {
            assert_eq!(client.connect(Connect::clean(&number.to_string())).1, 0);
        }
    });
    assert!(taken > 1.8, "20 connections beyond the burst in {taken} s");
    assert!(limited(&node, "connects_node") > 0);
}

#[test]
fn the_limits_of_a_listener_replace_those_of_all_clients() {
    let home = Home::new();
    home.configure(
        "limits = { action = \"refuse\", client.messages_in = [\"1/h\"], client.subscribes = [\"1/h\"] }\n\
         [listener.own]\nkind = \"mqtt\"\naddress = \"127.0.0.1:0\"\nmessages_in = [\"2/h\"]\n",
    );
    let mut node = home.spawn(&["--mqtt", "off"]);
    node.wait_ready();
    let mut client = node.clean(5, "client");
    assert_eq!([1, 2, 3].map(|_| client.try_store("t", b"x")), [0, 0, QUOTA_EXCEEDED]);
    assert_eq!([1, 2].map(|_| client.try_subscribe("t", 0)), [0, QUOTA_EXCEEDED]);
}

/// Answer of the admin API: status, version of the limits, and body.
struct Answer {
    status: u16,
    version: String,
    body: String,
}

fn send(node: &Node, method: &str, headers: &str, body: &str) -> Answer {
    let text = exchange(node, &format!("{method} /api/v1/access/limits"), headers, body);
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    let version = head.lines().find_map(|line| line.to_lowercase().strip_prefix("etag: ").map(str::to_owned));
    Answer { status, version: version.unwrap_or_default(), body: body.to_owned() }
}

#[test]
fn changed_limits_are_in_force_at_once_on_every_node() {
    let mut cluster = Cluster::three();
    cluster.wait_well();
    let mut clients: Vec<Client> =
        (0..3).map(|number| cluster.node(number).clean(5, &format!("c{number}"))).collect();
    clients.iter_mut().for_each(|client| (0..5).for_each(|_| client.store("t", b"x")));
    let set = |node: &Node, headers: &str, body: &str| send(node, "PATCH", headers, body);
    let first =
        send(cluster.node(0), "PUT", "", r#"{"action": "refuse", "client": {"messages_in": ["2/h"]}}"#);
    assert_eq!(first.status, 200, "{}", first.body);
    for client in &mut clients {
        assert_eq!([1, 2, 3].map(|_| client.try_store("t", b"x")).map(|reason| reason & 0x80), [0, 0, 0x80]);
    }
    let second = set(cluster.node(1), "", r#"{"client": {"messages_in": ["4/h"]}}"#);
    assert_eq!(second.status, 200, "{}", second.body);
    assert!(second.body.contains("\"refuse\"") && second.body.contains("4/h"), "{}", second.body);
    let stale = set(cluster.node(2), &format!("If-Match: {}\r\n", first.version), r#"{"action": "wait"}"#);
    assert_eq!(stale.status, 412, "{}", stale.body);
    for client in &mut clients {
        assert_eq!(client.try_store("t", b"x") & 0x80, 0);
    }
    assert_eq!(set(cluster.node(2), "", r#"{"client": {"messages_in": ["4"]}}"#).status, 400);
    assert_eq!(set(cluster.node(2), "", r#"{"clients": {}}"#).status, 400);
    // `null` returns to the settings, which have no such limit.
    let current = format!("If-Match: {}\r\n", second.version);
    assert_eq!(set(cluster.node(2), &current, r#"{"client": null}"#).status, 200);
    for client in &mut clients {
        (0..10).for_each(|_| client.store("t", b"x"));
    }
    // A node that starts again has them too.
    cluster.stop(1);
    cluster.start(1);
    let shown = send(cluster.node(1), "GET", "", "").body;
    assert!(shown.contains("\"refuse\"") && shown.contains("100/10s"), "{shown}");
}

#[test]
fn a_client_that_waits_continues_when_its_limit_is_lifted() {
    let (_home, node) = node("limits.client.messages_in = [\"1/h\"]\n");
    let mut client = node.clean(5, "client");
    client.store("t", b"x");
    client.publish(&Message::new("t", 1, b"x").id(1));
    eventually("it waits", || limited(&node, "messages_in") == 1);
    assert_eq!(send(&node, "PUT", "", r#"{"client": {"messages_in": []}}"#).status, 200);
    client.expect(PUBACK);
}

#[test]
fn a_packet_that_has_arrived_in_part_is_handled_after_a_change_of_the_limits() {
    let (_home, node) = node("limits = { action = \"refuse\", client.messages_in = [\"1/s\"] }\n");
    let mut client = node.clean(5, "client");
    let both: Vec<u8> = messages(2, 1).flat_map(|message| message.bytes(5)).collect();
    let (most, rest) = both.split_at(both.len() - 1);
    client.send(most);
    client.expect(PUBACK);
    assert_eq!(send(&node, "PATCH", "", r#"{"action": "wait"}"#).status, 200);
    client.send(rest);
    assert_eq!(client.expect(PUBACK).reason(), 0);
}

#[test]
fn a_full_cluster_refuses_new_clients_and_lets_known_ones_return() {
    let mut cluster = Cluster::three_with(|cluster| {
        (0..3).for_each(|number| {
            cluster.home(number).configure("session_groups = 2\nworkers = 1\nmqtt.sessions_max = 3\n");
        })
    });
    cluster.wait_well();
    let (absent, _) = cluster.node(0).durable(5, "absent");
    let (_present, _) = cluster.node(1).durable(5, "present");
    drop(absent);
    let passing = cluster.node(2).clean(5, "passing");
    let connect = |node: &Node, version: u8, id: &str| node.open(version).connect(Connect::clean(id)).1;
    for number in 0..3 {
        eventually("the sessions are known", || {
            get(cluster.node(number), "/api/v1/clients").matches("\"client_id\"").count() == 3
        });
        assert_eq!(connect(cluster.node(number), 5, "new"), QUOTA_EXCEEDED);
        assert_eq!(connect(cluster.node(number), 4, "new"), SERVER_UNAVAILABLE_3X);
    }
    assert!(cluster.node(2).durable(5, "absent").1, "its session is there");
    drop(passing);
    eventually("there is room again", || connect(cluster.node(0), 5, "new") == 0);
    assert_eq!(send(cluster.node(1), "PATCH", "", r#"{"sessions_max": 0}"#).status, 200);
    for number in 0..3 {
        cluster.node(number).durable(5, &format!("more-{number}"));
    }
}

#[test]
fn many_clients_at_once_get_no_more_sessions_than_there_may_be() {
    let (_home, node) = node("mqtt.sessions_max = 10\nworkers = 2\n");
    let mut clients: Vec<Client> = (0..50).map(|_| node.open(5)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&Connect::durable(&number.to_string()).bytes(5));
    }
    let reasons = clients.iter_mut().map(|client| client.expect(wire::CONNACK).body[1]);
    assert_eq!(reasons.filter(|reason| *reason == 0).count(), 10);
}

#[test]
fn limits_that_are_no_rates_are_refused_at_the_start() {
    let home = Home::new();
    home.configure("[limits]\nclient.messages_in = [\"many\"]\nconnects.node = \"5\"\n");
    let (code, text) = home.fails(&[]);
    assert_eq!(code, 2, "{text}");
    assert!(
        text.contains("limits.client.messages_in: `many` is not a valid rate")
            && text.contains("limits.connects.node"),
        "{text}"
    );
}

/// Messages of QoS 0 that all nodes have taken from clients.
fn taken_in(cluster: &mut Cluster) -> u64 {
    let series = "holdfast_messages_total{qos=\"0\",direction=\"in\"}";
    (0..3).map(|number| metric(cluster.node(number), series)).sum()
}

#[test]
fn the_total_of_a_cluster_is_kept_and_follows_the_load() {
    const TOTAL: f64 = 200.0;
    let mut cluster = Cluster::three_with(|cluster| {
        let settings = "session_groups = 2\nworkers = 1\nlimits.cluster.messages_in = [\"200/s\"]\n";
        (0..3).for_each(|number| cluster.home(number).configure(settings));
    });
    cluster.wait_well();
    let mut clients: Vec<Client> =
        (0..3).map(|number| cluster.node(number).clean(5, &format!("c{number}"))).collect();
    let flood = |count| messages(count, 0).flat_map(|message| message.bytes(5)).collect::<Vec<u8>>();
    let start = Instant::now();
    clients.iter_mut().for_each(|client| client.send(&flood(400)));
    eventually("all are taken", || taken_in(&mut cluster) == 1_200);
    let passed = start.elapsed().as_secs_f64();
    assert!(1_200.0 <= TOTAL * (passed + 0.1), "1200 messages in {passed} s");
    // Now all of them come to one node, whose quota grows. `quota_tests.rs` counts on virtual time how soon.
    let mut sent = 1_200;
    eventually("one node takes almost the total", || {
        let (start, before) = (Instant::now(), taken_in(&mut cluster));
        // More are waiting than the node may take in this round.
        let count = 1_000 - (sent - before);
        clients[2].send(&flood(u16::try_from(count).expect("at most 1,000")));
        sent += count;
        std::thread::sleep(Duration::from_secs(3));
        let rate = (taken_in(&mut cluster) - before) as f64 / start.elapsed().as_secs_f64();
        assert!(rate <= TOTAL * 1.02, "{rate} messages/s");
        rate >= TOTAL * 0.8
    });
}

#[test]
fn clients_share_the_total_in_turn() {
    let (_home, node) =
        node("workers = 1\nlimits.cluster = { messages_in = [\"100/s\"], messages_out = [\"100/s\"] }\n");
    let mut clients = ["a", "b"].map(|id| node.clean(5, id));
    for (client, topic) in clients.iter_mut().zip(["a", "b"]) {
        client.subscribe(topic, 1);
    }
    let taken = seconds(|| {
        for (client, topic) in clients.iter_mut().zip(["a", "b"]) {
            for number in 1..=100_u16 {
                client.publish(&Message::new(topic, 1, &number.to_be_bytes()).id(number));
            }
        }
        // Each gets its acknowledgements and messages, although the other has as much to send.
        for client in &mut clients {
            let mut messages = Vec::new();
            let mut acks = 0;
            while messages.len() < 100 || acks < 100 {
                let packet = client.expect_any();
                if packet.kind() == PUBACK {
                    acks += 1;
                    continue;
                }
                let message = packet.message(5);
                client.send(&wire::ack(PUBACK, message.id));
                messages.push(message.payload);
            }
            assert_eq!(messages, payloads(100));
        }
    });
    assert!(taken > 1.5, "200 messages in {taken} s");
    assert!(limited(&node, "cluster_messages_in") > 0);
}
