//! The $SYS topics: figures of the broker, as users of mosquitto know them.

use std::collections::{BTreeMap, BTreeSet};

use crate::helpers::answers::settled;
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{Message, message};
use crate::helpers::sessions::{SESSION_EXPIRY, leave_session, subscriber};

const ROOT: &str = "$SYS/broker/";
const UPTIME: &str = "$SYS/broker/uptime";
/// Bits of the options of a subscription.
const RETAIN_AS_PUBLISHED: u8 = 0x08;
const RETAINED_IF_NEW: u8 = 0x10;
const NO_RETAINED: u8 = 0x20;

fn reader(node: &Node, filter: &str) -> Client {
    let mut client = node.client("").connect();
    client.subscribe(filter, 0);
    client
}

/// The number in a value such as "12 seconds".
fn uptime(value: &str) -> u64 {
    value.strip_suffix(" seconds").and_then(|number| number.parse().ok()).expect("a time")
}

fn uptimes(messages: &[Message]) -> Vec<u64> {
    messages.iter().map(|message| uptime(&message.text())).collect()
}

/// Lets two intervals pass, in which the nodes tell each other their values. Returns the last ones by their names.
fn next_values(node: &Node, reader: &mut Client) -> BTreeMap<String, String> {
    node.sleep(seconds(21));
    reader.take_messages().iter().map(|one| (one.topic.replace(ROOT, ""), one.text())).collect()
}

#[track_caller]
fn assert_values(values: &BTreeMap<String, String>, expected: &[(&str, u32)]) {
    for (name, value) in expected {
        assert_eq!(values.get(*name), Some(&value.to_string()), "{name}");
    }
}

#[test]
fn all_values_come_with_a_wildcard() {
    let messages = reader(&node("mqtt.sys_interval = \"1h\""), "$SYS/#").drain();
    assert!(messages.iter().all(|message| message.retain && message.topic.starts_with(ROOT)));
    let topics: BTreeSet<&str> = messages.iter().map(|message| message.topic.as_str()).collect();
    // 45 of the cluster and 37 of its one node.
    assert_eq!([messages.len(), topics.len()], [82; 2]);
    assert!(topics.contains("$SYS/broker/nodes/1/uptime"));
}

#[test]
fn new_values_come_in_each_interval_without_retain() {
    let node = node("");
    for version in [3, 4, 5] {
        let mut client = node.client("reader").version(version).connect();
        client.subscribe(UPTIME, 2);
        let messages: [Message; 4] = std::array::from_fn(|_| client.message());
        assert_eq!(
            messages.each_ref().map(|one| (one.qos, one.retain)),
            [(0, true), (0, false), (0, false), (0, false)]
        );
        let times = uptimes(&messages);
        assert!(times.is_sorted() && times[3] - times[1] == 20, "{times:?}");
    }
}

#[test]
fn what_clients_do_is_counted() {
    let node = node("");
    let mut reader = reader(&node, "$SYS/broker/#");
    let mut publisher = node.client("publisher").connect();
    publisher.subscribe("none", 0);
    publisher.publish_all(
        (0..7).map(|number| Message { retain: number < 3, ..message(&format!("t/{number}"), "x") }),
    );
    let values = next_values(&node, &mut reader);
    assert_values(&values, &[("publish/messages/received", 7), ("retained messages/count", 3)]);
    assert_values(&values, &[("subscriptions/count", 2), ("clients/connected", 2)]);

    leave_session(node.client("away"), "t/#");
    let values = next_values(&node, &mut reader);
    assert_values(&values, &[("clients/disconnected", 1), ("subscriptions/count", 3)]);
    assert!(["2", "3"].contains(&values["clients/maximum"].as_str()));
    publisher.disconnect();
    assert_values(&next_values(&node, &mut reader), &[("clients/connected", 1), ("subscriptions/count", 2)]);
}

#[test]
fn an_expired_session_is_counted() {
    let node = node("");
    let mut reader = reader(&node, "$SYS/broker/clients/+");
    node.client("brief").resuming().number(SESSION_EXPIRY, 1).connect().disconnect();
    assert_values(&next_values(&node, &mut reader), &[("clients/expired", 1), ("clients/total", 1)]);
}

#[test]
fn mqtt_4_7_2_1_a_filter_that_begins_with_a_wildcard_gets_no_sys_topic() {
    let node = node("");
    let others = ["#", "+/broker/uptime"].map(|filter| reader(&node, filter));
    // Values go only to a worker that has a reader.
    for mut reader in [reader(&node, UPTIME), reader(&node, UPTIME)] {
        reader.payloads(3);
    }
    for mut other in others {
        other.expect_nothing();
    }
}

#[test]
fn retain_handling_and_retain_as_published_hold_for_sys_topics() {
    let mut client = node("").client("reader").connect();
    for (options, retain) in
        [(NO_RETAINED, false), (RETAINED_IF_NEW, false), (NO_RETAINED | RETAIN_AS_PUBLISHED, true)]
    {
        client.subscribe(UPTIME, options);
        assert_eq!([client.message().retain, client.message().retain], [retain; 2], "{options:#x}");
    }
}

#[test]
fn a_durable_session_gets_the_values_of_now_and_no_backlog() {
    let node = node("");
    let mut away = subscriber(node.client("away").durable(), UPTIME);
    away.message();
    away.disconnect();
    let mut watcher = reader(&node, UPTIME);
    watcher.publish("t", "1").publish("t", "2");
    let last = uptime(&watcher.payloads(5)[4]);
    assert_eq!(node.get("clients/away")["backlog"], 0);
    let mut again = node.client("away").durable().connect();
    assert!(again.session_present);
    let messages = [again.message(), again.message()];
    let times = uptimes(&messages);
    assert!(times[0] >= last && times[1] > times[0] && !messages[0].retain, "{messages:?}");
}

#[test]
fn each_value_goes_to_one_member_of_a_shared_subscription() {
    let node = node("");
    let mut members = [(); 2].map(|()| reader(&node, "$share/readers/$SYS/broker/uptime"));
    node.sleep(seconds(60));
    let [one, other] = members.each_mut().map(|member| uptimes(&member.take_messages()));
    assert!(one.len() >= 2 && other.len() >= 2, "{one:?} {other:?}");
    assert!(one.iter().all(|time| !other.contains(time)), "a value went to both: {one:?} {other:?}");
}

#[test]
fn clients_cannot_publish_to_sys_topics() {
    let topic = "$SYS/broker/version";
    let mut client = reader(&node("mqtt.sys_interval = \"1h\""), topic);
    let version = client.payloads(1);
    for retain in [false, true] {
        let forged = Message { retain, ..message(topic, "mine") };
        assert_eq!(client.try_publish(forged.clone()), 0x87);
        client.publish_all([forged.qos(0)]).expect_nothing();
        assert_eq!(client.subscribe(topic, 0).payloads(1), version);
    }
}

#[test]
fn nothing_is_served_with_an_interval_of_zero() {
    let node = node("mqtt.sys_interval = \"0s\"");
    let mut client = reader(&node, "$SYS/#");
    node.sleep(seconds(30));
    client.expect_nothing();
}

#[test]
fn every_node_of_three_serves_the_values_of_the_cluster() {
    let nodes = settled::<3>("");
    let mut readers = nodes.each_ref().map(|node| reader(node, "$SYS/#"));
    for reader in &mut readers {
        reader.publish("t", "x");
    }
    for reader in &mut readers {
        let values = next_values(&nodes[0], reader);
        assert_values(
            &values,
            &[("clients/connected", 3), ("publish/messages/received", 3), ("subscriptions/count", 3)],
        );
        for number in 1..=3 {
            let names = ["clients/connected", "publish/messages/received"]
                .map(|name| format!("nodes/{number}/{name}"));
            assert_values(&values, &[(&names[0], 1), (&names[1], 1)]);
        }
    }
}

#[test]
fn the_totals_outlive_a_node_and_its_clients_do_not() {
    let [first, _, third] = settled("");
    let mut watcher = reader(&first, "$SYS/broker/#");
    let mut other = third.client("other").connect();
    other.publish_all(vec![message("t", "x"); 5]);
    assert_values(
        &next_values(&first, &mut watcher),
        &[("publish/messages/received", 5), ("clients/connected", 2)],
    );
    third.kill();
    first.sleep(seconds(20));
    assert_values(
        &next_values(&first, &mut watcher),
        &[("publish/messages/received", 5), ("clients/connected", 1)],
    );

    third.start();
    let values = next_values(&third, reader(&third, "$SYS/broker/#").publish("t", "x"));
    assert_values(&values, &[("publish/messages/received", 6), ("nodes/3/publish/messages/received", 1)]);
    // The cluster is up for longer than the node.
    assert!(uptime(&values["uptime"]) > uptime(&values["nodes/3/uptime"]));
}

#[test]
fn members_of_a_shared_subscription_on_three_nodes_get_values() {
    let members = settled::<3>("").map(|node| reader(&node, "$share/readers/$SYS/broker/uptime"));
    let times = members.map(|mut member| (uptimes(&[member.message(), member.message()]), member));
    assert!(times.iter().all(|(times, _)| times[0] < times[1]));
}
