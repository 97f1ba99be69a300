//! Packets of a client take effect in the order in which they were sent, whether or not the client waits for answers,
//! and a subscription starts when it is requested. With one node and with three.

use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::common::client::{Client, Received};
use crate::common::cluster::Cluster;
use crate::common::wire::{self, Connect, Message};
use crate::common::{Home, PATIENCE};

/// What goes wrong by chance is tried so often.
const ROUNDS: usize = 10;
const DISCONNECT: [u8; 2] = [wire::DISCONNECT, 0];

/// Clients of this round are on this node.
fn node(nodes: &[SocketAddr], round: usize) -> SocketAddr {
    nodes[round % nodes.len()]
}

fn connected(address: SocketAddr, connect: Connect<'_>) -> Client {
    let mut client = Client::open(address, 5);
    assert_eq!(client.connect(connect).1, 0, "{} is refused", connect.id);
    client
}

fn store(address: SocketAddr, topic: &str, payload: &[u8]) {
    connected(address, Connect::clean("storer")).store(topic, payload);
}

/// The next message that is no acknowledgement.
fn message(client: &mut Client) -> Message {
    loop {
        let packet = client.expect_any();
        if packet.kind() == wire::PUBLISH {
            return packet.message(5);
        }
    }
}

/// Nothing that was published before this comes to the client: it subscribes anew, and gets what comes next.
fn expect_no_subscription(client: &mut Client, other: SocketAddr, topic: &str) {
    store(other, topic, b"missed");
    client.subscribe(topic, 0);
    store(other, topic, b"next");
    assert_eq!(message(client).payload, b"next");
}

fn an_unsubscribe_finds_the_subscription_before_it(nodes: &[SocketAddr]) {
    for round in 0..ROUNDS {
        let topic = format!("gone/{round}");
        let id = format!("gone {round}");
        let connect = if round % 2 == 0 { Connect::clean(&id) } else { Connect::durable(&id) };
        let mut client = connected(node(nodes, round), connect);
        client.send(&[wire::subscribe(5, 1, &topic, 1), wire::unsubscribe(5, 2, &topic)].concat());
        let (granted, gone) = (client.expect(wire::SUBACK), client.expect(wire::UNSUBACK));
        assert_eq!((granted.id(), granted.body.last()), (1, Some(&1)), "{round}");
        assert_eq!((gone.id(), gone.body.last()), (2, Some(&0)), "{round}");
        expect_no_subscription(&mut client, node(nodes, round + 1), &topic);
    }
}

/// A shared subscription has more to do before SUBACK, so that the answers may change places.
fn an_unsubscribe_finds_the_shared_subscription_before_it(nodes: &[SocketAddr]) {
    for round in 0..ROUNDS {
        let topic = format!("crew/{round}");
        let filter = format!("$share/crew/{topic}");
        let mut client = connected(node(nodes, round), Connect::clean(&format!("crew {round}")));
        client.send(&[wire::subscribe(5, 1, &filter, 1), wire::unsubscribe(5, 2, &filter)].concat());
        let mut answers =
            [client.expect_any(), client.expect_any()].map(|answer| (answer.kind(), answer.body));
        answers.sort();
        let expected = [(wire::SUBACK, vec![0, 1, 0, 1]), (wire::UNSUBACK, vec![0, 2, 0, 0])];
        assert_eq!(answers, expected, "{round}");
        expect_no_subscription(&mut client, node(nodes, round + 1), &topic);
    }
}

fn a_publish_reaches_the_subscription_before_it(nodes: &[SocketAddr]) {
    for round in 0..3 * ROUNDS {
        let qos = u8::try_from(round % 3).expect("small");
        let topic = format!("echo/{round}");
        let id = format!("echo {round}");
        let connect = if round % 2 == 0 { Connect::clean(&id) } else { Connect::durable(&id) };
        let mut client = connected(node(nodes, round), connect);
        let publish = Message::new(&topic, qos, b"hello").id(u16::from(qos > 0) * 7);
        client.send(&[wire::subscribe(5, 1, &topic, qos), publish.bytes(5)].concat());
        let echo = message(&mut client);
        assert_eq!((echo.payload.as_slice(), echo.qos), (&b"hello"[..], qos), "{round}");
    }
}

fn an_answer_reaches_who_asks_as_soon_as_it_subscribes(nodes: &[SocketAddr]) {
    let mut answers = connected(node(nodes, 1), Connect::clean("answers"));
    answers.subscribe("ask/+", 0);
    for round in 0..ROUNDS {
        let mut asks = connected(node(nodes, round), Connect::clean("asks"));
        let (ask, answer) = (format!("ask/{round}"), format!("answer/{round}"));
        asks.send(&[wire::subscribe(5, 1, &answer, 0), Message::new(&ask, 0, b"?").bytes(5)].concat());
        assert_eq!(answers.expect_message().topic, ask);
        answers.publish(&Message::new(&answer, 0, b"!"));
        assert_eq!(message(&mut asks).topic, answer);
    }
}

fn an_unsubscribe_finds_what_is_stored(nodes: &[SocketAddr]) {
    for round in 0..2 * ROUNDS {
        let topic = format!("stored/{round}");
        let id = format!("stored {round}");
        let mut client = connected(node(nodes, round), Connect::durable(&id));
        client.subscribe(&topic, 1);
        client.send(&DISCONNECT);
        assert_eq!(client.next(), None);
        let (connect, gone) = (Connect::durable(&id), wire::unsubscribe(5, 2, &topic));
        let mut client = Client::open(node(nodes, round + 1), 5);
        if round % 2 == 0 {
            client.send(&[connect.bytes(5), gone].concat());
            assert_eq!(client.expect(wire::CONNACK).body[..2], [1, 0]);
        } else {
            assert_eq!(client.connect(connect), (true, 0));
            client.send(&gone);
        }
        assert_eq!(client.expect(wire::UNSUBACK).body.last(), Some(&0), "{round}");
        client.send(&DISCONNECT);
        assert_eq!(client.next(), None);
        let mut client = connected(node(nodes, round + 2), Connect::durable(&id));
        expect_no_subscription(&mut client, node(nodes, round), &topic);
    }
}

fn a_disconnect_leaves_the_subscription_before_it(nodes: &[SocketAddr]) {
    for round in 0..ROUNDS {
        let topic = format!("left/{round}");
        let id = format!("left {round}");
        let mut client = Client::open(node(nodes, round), 5);
        let subscribe = wire::subscribe(5, 1, &topic, 1);
        client.send(&[Connect::durable(&id).bytes(5), subscribe, DISCONNECT.to_vec()].concat());
        while client.next().is_some() {}
        store(node(nodes, round + 1), &topic, b"waits");
        let mut client = connected(node(nodes, round + 1), Connect::durable(&id));
        assert_eq!(client.expect_message().payload, b"waits", "{round}");
    }
}

/// The next connection of the client must not overtake a DISCONNECT that waits for a SUBSCRIBE.
fn a_disconnect_behind_a_subscribe_is_heard_before_the_next_connect(nodes: &[SocketAddr]) {
    for round in 0..3 * ROUNDS {
        let id = format!("haste {round}");
        let mut first = connected(node(nodes, round), Connect::durable(&id));
        let mut second = Client::open(node(nodes, round), 5);
        // Normal disconnection, Session Expiry Interval 0.
        let disconnect = vec![wire::DISCONNECT, 7, 0, 5, 0x11, 0, 0, 0, 0];
        first.send(&[wire::subscribe(5, 1, "haste", 1), disconnect].concat());
        assert_eq!(second.connect(Connect::durable(&id)), (false, 0), "{round}: the session has ended");
    }
}

/// More than a connection may have unanswered.
fn many_subscribes_in_one_go_are_answered_before_the_publish_behind_them(nodes: &[SocketAddr]) {
    let mut client = connected(nodes[0], Connect::durable("many"));
    let mut bytes: Vec<u8> =
        (1..=100).flat_map(|id| wire::subscribe(5, id, &format!("many/{id}"), 1)).collect();
    bytes.extend(Message::new("many/100", 0, b"hello").bytes(5));
    client.send(&bytes);
    let mut answered = Vec::new();
    let mut came = 0;
    while answered.len() < 100 || came == 0 {
        let packet = client.expect_any();
        match packet.kind() {
            wire::SUBACK => answered.push(packet.id()),
            _ => came += usize::from(packet.message(5).payload == b"hello"),
        }
    }
    answered.sort_unstable();
    assert_eq!((answered, came), ((1..=100).collect(), 1));
}

fn what_a_client_sends_takes_effect_in_order(nodes: &[SocketAddr]) {
    an_unsubscribe_finds_the_subscription_before_it(nodes);
    an_unsubscribe_finds_the_shared_subscription_before_it(nodes);
    a_publish_reaches_the_subscription_before_it(nodes);
    an_answer_reaches_who_asks_as_soon_as_it_subscribes(nodes);
    an_unsubscribe_finds_what_is_stored(nodes);
    a_disconnect_leaves_the_subscription_before_it(nodes);
    a_disconnect_behind_a_subscribe_is_heard_before_the_next_connect(nodes);
    many_subscribes_in_one_go_are_answered_before_the_publish_behind_them(nodes);
}

#[test]
fn what_a_client_sends_takes_effect_in_order_on_one_node() {
    let home = Home::new();
    let node = home.start();
    what_a_client_sends_takes_effect_in_order(&[node.mqtt]);
}

#[test]
fn what_a_client_sends_takes_effect_in_order_on_three_nodes() {
    let mut cluster = Cluster::three();
    cluster.wait_preferred_leaders();
    let nodes: Vec<SocketAddr> = (0..3).map(|number| cluster.node(number).mqtt).collect();
    what_a_client_sends_takes_effect_in_order(&nodes);
}

/// Three nodes that wait long for one that stands still.
fn patient() -> Cluster {
    let mut cluster = Cluster::three_with(|cluster| {
        let settings = "session_groups = 2\nworkers = 1\n[cluster]\nlease = \"60s\"\n";
        (0..3).for_each(|number| cluster.home(number).configure(settings));
    });
    cluster.wait_preferred_leaders();
    cluster
}

/// Clients of one node that publish to a topic below `kelp/` each, in whatever partition.
fn publishers(address: SocketAddr) -> Vec<(Client, String)> {
    let one = |number| {
        (connected(address, Connect::clean(&format!("publisher {number}"))), format!("kelp/{number}"))
    };
    (0..16).map(one).collect()
}

/// One of them whose messages are stored although another node stands still.
fn undisturbed(mut publishers: Vec<(Client, String)>) -> (Client, String) {
    for (publisher, topic) in &mut publishers {
        publisher.publish(&Message::new(topic, 1, b"first").id(1));
    }
    loop {
        for at in 0..publishers.len() {
            if let Received::Packet(_) = publishers[at].0.receive(Duration::from_millis(1)) {
                return publishers.swap_remove(at);
            }
        }
    }
}

/// Takes what has come: the numbers in this topic's messages, and whether SUBACK was among it.
fn numbers(client: &mut Client, topic: &str, into: &mut Vec<u32>) -> bool {
    let mut answered = false;
    while let Received::Packet(packet) = client.receive(Duration::from_millis(1)) {
        if packet.kind() == wire::SUBACK {
            answered = true;
            continue;
        }
        let message = packet.message(5);
        client.send(&wire::ack(wire::PUBACK, message.id));
        if message.topic == topic {
            into.push(u32::from_be_bytes(message.payload.try_into().expect("a number")));
        }
    }
    answered
}

#[test]
fn what_is_committed_after_a_subscribe_has_come_is_delivered_however_late_it_is_answered() {
    let mut cluster = patient();
    let mut subscriber = cluster.node(0).clean(5, "subscriber");
    let publishers = publishers(cluster.node(1).mqtt);
    // A SUBSCRIBE is not answered before this node is back, or leads nothing any more.
    cluster.node(2).signal(Signal::SIGSTOP);
    let (mut publisher, topic) = undisturbed(publishers);
    subscriber.send(&[wire::subscribe(5, 1, "kelp/#", 1), wire::PINGREQ.to_vec()].concat());
    subscriber.expect(wire::PINGRESP);
    let (mut sent, mut answered, mut came) = (0_u32, false, Vec::new());
    while !answered {
        publisher.store(&topic, &sent.to_be_bytes());
        sent += 1;
        answered = numbers(&mut subscriber, &topic, &mut came);
    }
    publisher.store(&topic, &sent.to_be_bytes());
    while came.last() != Some(&sent) {
        numbers(&mut subscriber, &topic, &mut came);
    }
    cluster.node(2).signal(Signal::SIGCONT);
    // The leader has committed some before the question of the other node reached it. If the subscription started when it
    // was answered, all would be missing that were sent until then.
    assert!(came[0] <= sent / 2, "{} of {sent} are missing", came[0]);
    assert_eq!(came, (came[0]..=sent).collect::<Vec<u32>>());
}

#[test]
fn what_was_acknowledged_before_a_subscribe_is_not_new_on_a_node_that_lags() {
    let mut cluster = patient();
    let mut subscriber = cluster.node(0).clean(5, "subscriber");
    let publishers = publishers(cluster.node(1).mqtt);
    cluster.node(0).signal(Signal::SIGSTOP);
    let (mut publisher, topic) = undisturbed(publishers);
    for number in 0..100_u32 {
        publisher.store(&topic, &number.to_be_bytes());
    }
    publisher.publish(&Message::new(&topic, 1, b"kept").id(1).retained());
    publisher.expect(wire::PUBACK);
    subscriber.send(&wire::subscribe(5, 1, &topic, 1));
    cluster.node(0).signal(Signal::SIGCONT);
    subscriber.expect(wire::SUBACK);
    let kept = subscriber.expect_message();
    assert_eq!((kept.payload.as_slice(), kept.retain), (&b"kept"[..], true));
    subscriber.send(&wire::ack(wire::PUBACK, kept.id));
    publisher.store(&topic, b"new");
    let new = subscriber.expect_message();
    assert_eq!((new.payload.as_slice(), new.retain), (&b"new"[..], false));
}

/// The values of a topic up to the retained message of `end`, which is asked for last.
fn values(client: &mut Client, topic: &str, qos: u8) -> Vec<Vec<u8>> {
    client.send(&wire::subscribe(5, 2, "end", qos));
    let mut values = Vec::new();
    loop {
        let message = message(client);
        if message.qos > 0 {
            client.send(&wire::ack(wire::PUBACK, message.id));
        }
        if message.topic == "end" {
            return values;
        }
        assert_eq!(message.topic, topic);
        values.push(message.payload);
    }
}

fn the_newest_value_comes_last(nodes: &[SocketAddr]) {
    let mut publisher = connected(node(nodes, 1), Connect::clean("publisher"));
    publisher.publish(&Message::new("end", 1, b"end").id(1).retained());
    publisher.expect(wire::PUBACK);
    for round in 0..20 * ROUNDS {
        let qos = u8::try_from(round % 2).expect("small");
        let topic = format!("value/{round}");
        publisher.publish(&Message::new(&topic, 1, b"old").id(1).retained());
        publisher.expect(wire::PUBACK);
        // A client id of its own, because the connects of one are limited.
        let id = format!("subscriber {round}");
        let mut subscriber = connected(node(nodes, round), Connect::clean(&id));
        subscriber.send(&wire::subscribe(5, 1, &topic, qos));
        publisher.publish(&Message::new(&topic, 1, b"new").id(1).retained());
        publisher.expect(wire::PUBACK);
        let mut values = values(&mut subscriber, &topic, qos);
        if !values.contains(&b"new".to_vec()) {
            // It comes as a message of its own.
            values.push(message(&mut subscriber).payload);
        }
        assert_eq!(values.last().map(Vec::as_slice), Some(&b"new"[..]), "{round}: {values:?}");
        assert_eq!(values.iter().filter(|value| *value == b"new").count(), 1, "{round}: {values:?}");
    }
}

#[test]
fn mqtt_4_6_0_5_an_older_retained_value_does_not_come_behind_a_newer_one() {
    let home = Home::new();
    let node = home.start();
    the_newest_value_comes_last(&[node.mqtt]);
    let mut cluster = Cluster::three();
    cluster.wait_preferred_leaders();
    let nodes: Vec<SocketAddr> = (0..3).map(|number| cluster.node(number).mqtt).collect();
    the_newest_value_comes_last(&nodes);
}

#[test]
fn a_retained_value_that_waits_for_a_slow_client_gives_way_to_a_newer_one() {
    let home = Home::new();
    home.configure("partitions = 1\n");
    let node = home.start();
    let mut publisher = node.clean(5, "publisher");
    let mut retain = |topic: &str, value: &[u8]| {
        publisher.publish(&Message::new(topic, 1, value).id(1).retained());
        publisher.expect(wire::PUBACK);
    };
    retain("slow/a", b"old");
    retain("slow/b", b"old");
    let mut slow = node.open(5);
    let one_at_a_time = [0x21, 0, 1];
    assert_eq!(slow.connect(Connect { properties: &one_at_a_time, ..Connect::clean("slow") }).1, 0);
    slow.subscribe("slow/#", 1);
    let first = slow.expect_message();
    retain("slow/b", b"new");
    retain("slow/a", b"new");
    let mut values = vec![(first.topic, first.payload)];
    slow.send(&wire::ack(wire::PUBACK, first.id));
    while let Received::Packet(packet) =
        slow.receive(if values.len() < 3 { PATIENCE } else { Duration::from_millis(200) })
    {
        let message = packet.message(5);
        slow.send(&wire::ack(wire::PUBACK, message.id));
        values.push((message.topic, message.payload));
    }
    for topic in ["slow/a", "slow/b"] {
        let last = values.iter().rfind(|(of, _)| of == topic).map(|(_, value)| value.as_slice());
        assert_eq!(last, Some(&b"new"[..]), "{values:?}");
    }
}
