//! Replay of the log over MQTT: a subscription with the User Property `holdfast-from` gets earlier messages first.

use std::collections::BTreeMap;

use crate::common::client::{Client, Received};
use crate::common::cluster::Cluster;
use crate::common::wire::{self, Connect, Message, PUBACK};
use crate::common::{Home, PATIENCE, eventually};

/// Maximum QoS 1, and no retained messages.
const OPTIONS: u8 = 0x21;

/// Receives and acknowledges `count` messages.
fn take(client: &mut Client, count: usize) -> Vec<Message> {
    let receive = |_| {
        let message = client.expect_message();
        client.send(&wire::ack(PUBACK, message.id));
        message
    };
    (0..count).map(receive).collect()
}

fn payloads(messages: &[Message]) -> Vec<String> {
    messages.iter().map(|message| String::from_utf8_lossy(&message.payload).into_owned()).collect()
}

/// The numbers from a range, as payloads.
fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Asserts that the payloads of each topic are numbers that rise, apart from repetitions.
fn assert_order(messages: &[Message]) {
    let mut last = BTreeMap::new();
    for message in messages.iter().filter(|message| !message.dup) {
        let number: usize = String::from_utf8_lossy(&message.payload).parse().expect("a number");
        let before = last.insert(message.topic.clone(), number);
        assert!(before.is_none_or(|before| before < number), "{} {before:?} {number}", message.topic);
    }
}

#[test]
fn earlier_messages_come_first_and_in_order_and_newer_ones_behind_them() {
    let mut cluster = Cluster::three();
    let mut publisher = cluster.node(0).clean(5, "publisher");
    for number in 0..40 {
        publisher.store(&format!("kelp/{}", number % 4), number.to_string().as_bytes());
    }
    let mut reader = cluster.node(1).clean(5, "reader");
    assert_eq!(reader.try_subscribe_from("kelp/+", OPTIONS, "first"), 1);
    for number in 40..60 {
        publisher.store(&format!("kelp/{}", number % 4), number.to_string().as_bytes());
    }
    let came = take(&mut reader, 60);
    let sorted = |messages: &[Message]| {
        let mut numbers: Vec<usize> =
            payloads(messages).iter().filter_map(|text| text.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    };
    assert_eq!(sorted(&came[..40]), (0..40).collect::<Vec<_>>(), "newer ones come later");
    let time =
        |message: &Message| message.position().and_then(|text| text.split('.').next()?.parse::<u64>().ok());
    assert!(came[..40].is_sorted_by_key(time), "in the order of their times");
    assert_order(&came);
    assert!(came[..40].iter().all(|message| message.position().is_some() && !message.retain));
    reader.expect_silence();

    // Another client goes on from there, on another node.
    let position = came[24].position().expect("a position");
    let mut other = cluster.node(2).clean(5, "other");
    assert_eq!(other.try_subscribe_from("kelp/#", OPTIONS, &position), 1);
    assert_eq!(sorted(&take(&mut other, 35)), sorted(&came[25..]));
    other.expect_silence();
    let mut hour = cluster.node(2).clean(5, "hour");
    assert_eq!(hour.try_subscribe_from("kelp/1", 0x20, "-1h"), 0);
    let came: Vec<String> =
        (0..15).map(|_| hour.expect_message()).map(|one| payloads(&[one]).remove(0)).collect();
    assert_eq!(came, (0..15).map(|number| (number * 4 + 1).to_string()).collect::<Vec<_>>());
    hour.expect_silence();
}

#[test]
fn a_lasting_session_goes_on_with_its_replay_when_its_node_dies() {
    const MESSAGES: usize = 2_000;
    let mut cluster = Cluster::three();
    let mut publisher = cluster.node(1).clean(5, "publisher");
    let message =
        |number: usize| Message::new(&format!("kelp/{}", number % 3), 1, number.to_string().as_bytes());
    publisher.store_all((0..MESSAGES).map(message), 200);
    let mut diver = cluster.node(0).open(5);
    // Receive Maximum 20.
    let properties = [0x11, 0, 0, 0x0e, 0x10, 0x21, 0, 20];
    let connect = Connect { properties: &properties, ..Connect::durable("diver") };
    assert_eq!(diver.connect(connect).1, 0);
    assert_eq!(diver.try_subscribe_from("kelp/#", OPTIONS, "first"), 1);
    let mut came = take(&mut diver, 500);
    publisher.store("kelp/0", MESSAGES.to_string().as_bytes());
    cluster.kill(0);
    cluster.wait_well();
    let mut again = None;
    eventually("the session moves", || {
        let mut client = Client::open(cluster.node(2).mqtt, 5);
        client.send_to_closed(&connect.bytes(5));
        let answer = client.receive(PATIENCE);
        let present = matches!(&answer, Received::Packet(packet) if packet.body[..2] == [1, 0]);
        again = present.then_some(client);
        present
    });
    let mut diver = again.expect("it is let in");
    let is_last = |message: &Message| message.payload == MESSAGES.to_string().as_bytes();
    while !came.last().is_some_and(is_last) {
        came.extend(take(&mut diver, 1));
    }
    assert_order(&came[500..]);
    let mut seen = vec![false; MESSAGES + 1];
    for text in payloads(&came) {
        seen[text.parse::<usize>().expect("a number")] = true;
    }
    let missing: Vec<usize> = (0..=MESSAGES).filter(|number| !seen[*number]).collect();
    assert!(missing.is_empty(), "{missing:?} of {} messages", came.len());
}

#[test]
fn a_lasting_session_replays_again_only_from_another_value() {
    let home = Home::new();
    let node = home.start();
    let mut publisher = node.clean(5, "publisher");
    (0..3).for_each(|number| publisher.store("t", number.to_string().as_bytes()));
    for (from, count) in [("first", 3), ("first", 0), ("-1h", 3), ("-1h", 0), ("first", 3)] {
        let (mut diver, _) = node.durable(5, "diver");
        assert_eq!(diver.try_subscribe_from("t", OPTIONS, from), 1);
        assert_eq!(payloads(&take(&mut diver, count)), numbers(0..count), "{from}");
        // A SUBSCRIBE without the property changes nothing.
        assert_eq!(diver.try_subscribe("t", OPTIONS), 1);
        diver.expect_silence();
    }
    let mut clean = node.clean(5, "clean");
    for filter in ["t", "t", "+", "t/#"] {
        assert_eq!(clean.try_subscribe_from(filter, OPTIONS, "first"), 1);
        assert_eq!(payloads(&take(&mut clean, 3)), numbers(0..3), "{filter}");
    }
}

#[test]
fn a_wrong_start_and_a_shared_subscription_are_refused_and_expired_messages_left_out() {
    let home = Home::new();
    let node = home.start();
    let mut client = node.clean(5, "client");
    // Each subscription keeps the value, so a long one would cost memory on every node.
    let long = "0".repeat(60) + "1.0.0";
    for wrong in ["", "yesterday", "1.2", "-1w", &long] {
        assert_eq!(client.try_subscribe_from("t", OPTIONS, wrong), 0x83, "{wrong}");
    }
    let filters: Vec<String> = (0..20).map(|number| format!("many/{number}")).collect();
    let filters: Vec<&str> = filters.iter().map(String::as_str).collect();
    let reasons = client.subscribe_all_from(&filters, OPTIONS, "first");
    assert_eq!(reasons, [vec![1; 16], vec![0x97; 4]].concat(), "replays are limited");
    assert_eq!(client.try_subscribe_from("$share/g/t", 1, "first"), 0x9e);
    client.publish(&Message::new("t", 1, b"short").id(1).properties(&[2, 0, 0, 0, 1]));
    client.expect(PUBACK);
    client.store("t", b"long");
    eventually("the first message expires", || {
        let mut reader = node.clean(5, "reader");
        assert_eq!(reader.try_subscribe_from("t", OPTIONS, "first"), 1);
        payloads(&take(&mut reader, 1)) == ["long"]
    });
    // Messages of its own, unless it says that it does not want them.
    assert_eq!(client.try_subscribe_from("t", OPTIONS | 4, "first"), 1);
    client.expect_silence();
}
