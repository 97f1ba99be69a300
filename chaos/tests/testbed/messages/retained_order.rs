//! Retained messages come whole and first, on one, three and five nodes.

use std::collections::BTreeSet;

use super::helpers::nodes::{Nodes, on_one_node_and_three};
use super::helpers::observers::dropped;
use super::helpers::receivers::{WITHOUT_RETAINED, snapshot, sorted, take, take_many};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node};
use crate::helpers::packets::{Message, Packet, SUBSCRIBE, message, string};
use crate::helpers::recording::Series;
use crate::helpers::sessions::RECEIVE_MAXIMUM;

const GROUPS: &str = "partitions = 8\nsession_groups = 2";
const SMALL_OUTPUT: &str = r#"mqtt.outgoing_bytes_max = "64KiB""#;

/// The first node is that of the subscribers, and the last one that of the publishers.
fn on_up_to_five_nodes(test: impl Fn(&Node, &Node)) {
    let run = |nodes: &Nodes| test(&nodes[0], nodes.last());
    on_one_node_and_three(GROUPS, run);
    run(&Nodes::start::<5>(GROUPS));
}

fn retain(node: &Node, topics: impl IntoIterator<Item = impl AsRef<str>>, payload: impl AsRef<[u8]>) {
    node.publish_all(topics.into_iter().map(|topic| message(topic.as_ref(), &payload).retained()));
}

/// Its retained messages stand still until the test takes them.
fn slow_client(node: &Node, receive_maximum: u32) -> Client {
    node.client("").manual().number(RECEIVE_MAXIMUM, receive_maximum).connect()
}

fn retain_flags(client: &mut Client, count: usize) -> Vec<bool> {
    take_many(client, count).iter().map(|message| message.retain).collect()
}

#[test]
fn hundreds_of_filters_get_their_messages_in_the_order_of_the_filters() {
    on_up_to_five_nodes(|near, far| {
        // Nothing, one small message, one large message, and more than a prefetched page has.
        let small = (0..300).step_by(3);
        let large = (1..300).step_by(30);
        retain(far, small.clone().map(|number| format!("{number}/a")), "small");
        retain(far, large.clone().map(|number| format!("{number}/a")), [0; 9_000]);
        retain(far, (0..100).map(|number| format!("200/{number}")), "many");
        let filter =
            |number: usize| [string(format!("{number}/{}", ["#", "a"][number % 2])), vec![0]].concat();
        let body = [0, 99, 0].into_iter().chain((0..300).flat_map(filter)).collect();
        let mut client = near.client("").connect();
        let found = snapshot(client.send(&Packet::new(SUBSCRIBE, body).encode()), "nothing", 0, 0);
        let expected = sorted(small.chain(large).chain([200; 100]));
        let first_level = |one: &Message| one.topic.split('/').next().unwrap().parse::<usize>().unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(first_level)), expected);
        assert_eq!(BTreeSet::from_iter(found.iter().map(|one| &one.topic)).len(), expected.len());
    });
}

#[test]
fn a_rate_limit_slows_a_replay_and_keeps_it_first() {
    let node = node(r#"limits.client.messages_out = "20/s""#);
    retain(&node, (0..60).map(|number| format!("a/{number}")), "kept");
    let began = node.now();
    assert_eq!(snapshot(&mut node.client("limited").connect(), "a/#", 0, 1).len(), 60);
    assert!((node.now() - began).as_secs() >= 1);
}

#[test]
fn stored_messages_that_waited_for_a_replay_are_not_dropped_at_qos_0() {
    let node = node(SMALL_OUTPUT);
    retain(&node, ["a/1", "a/2", "a/3"], "kept");
    let mut client = slow_client(&node, 1);
    client.subscribe("live", 0).subscribe("a/#", 1);
    retain(&node, ["live"; 200], [0; 10_000]);
    assert_eq!(retain_flags(&mut client, 203), [vec![true; 3], vec![false; 200]].concat());
}

#[test]
fn qos_0_waits_for_a_slow_replay_up_to_the_limit_of_the_output() {
    let series = Series::begin();
    let node = node(SMALL_OUTPUT);
    retain(&node, ["a/1", "a/2", "a/3"], "kept");
    let mut client = slow_client(&node, 1);
    client.subscribe("a/#", 1).publish_all(vec![message("a/live", [0; 10_000]).qos(0); 10]);
    assert_eq!(dropped(&node, &series, "outgoing_full"), 3);
    assert_eq!(retain_flags(&mut client, 10), [vec![true; 3], vec![false; 7]].concat());
}

#[test]
fn a_subscribe_sees_what_its_client_has_just_retained_or_deleted() {
    on_up_to_five_nodes(|near, _| {
        for (topic, qos) in [("a", 0), ("b", 1), ("c", 0), ("d", 1)] {
            for payload in ["1", "2", ""].repeat(2) {
                let mut client = near.client("").connect();
                client.begin_publish(&message(topic, payload).qos(qos).retained());
                let found = Vec::from_iter(
                    snapshot(&mut client, topic, 0, 0).iter().map(|one| (one.retain, one.text())),
                );
                assert_eq!(found, Vec::from_iter((!payload.is_empty()).then(|| (true, payload.to_owned()))));
            }
        }
    });
}

#[test]
fn topics_that_are_overwritten_during_a_subscribe_come_once_as_retained_and_then_live() {
    on_up_to_five_nodes(|near, far| {
        for (count, size) in [(1_500, 1), (200, 5_000)] {
            let topics = sorted((0..count).map(|number| format!("{size}/{number}")));
            retain(far, &topics, "0".repeat(size));
            let mut client = slow_client(near, 10);
            client.subscribe(&format!("{size}/#"), 1);
            for value in ["1", "2"] {
                retain(far, topics.iter().step_by(10), value.repeat(size));
            }
            let first = take_many(&mut client, count);
            assert!(first.iter().all(|one| one.retain && one.payload == vec![b'0'; size]));
            assert_eq!(sorted(first.into_iter().map(|one| one.topic)), topics);
            let mut live = take_many(&mut client, count / 5);
            live.sort_by(|one, other| one.topic.cmp(&other.topic));
            let values = Vec::from_iter(live.iter().map(|one| (one.retain, one.payload[0])));
            assert_eq!(values, [(false, b'1'), (false, b'2')].repeat(count / 10));
        }
    });
}

#[test]
fn a_backlog_comes_before_the_retained_value_that_is_newer() {
    on_up_to_five_nodes(|near, far| {
        for (topic, is_on_disk) in [("memory", false), ("disk", true)] {
            let session = near.client(topic).durable();
            session.connect().subscribe(topic, WITHOUT_RETAINED | 1).disconnect();
            far.publish_all((0..50).map(|number| message(topic, number.to_string()).retained()));
            if is_on_disk {
                near.kill();
                near.start();
            }
            let found =
                snapshot(&mut session.number(RECEIVE_MAXIMUM, 1).connect(), topic, 1, is_on_disk.into());
            let expected = (0..50).map(|number| (number, false)).chain([(49, true)]);
            let found = found.iter().map(|one| (one.text().parse::<usize>().unwrap(), one.retain));
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{topic}");
        }
    });
}

#[test]
fn live_messages_go_on_while_a_partition_does_not_answer() {
    let nodes = Nodes::start::<3>("partitions = 6\nsession_groups = 1\nreplicas = 1");
    let node = nodes.numbered(&nodes[0].get("cluster")["session_groups"][0]["leader"]);
    let silent = nodes.nth(node.at + 1);
    let mut missing = BTreeSet::from_iter((0..300).map(|number| format!("a/{number}")));
    retain(node, &missing, [0; 20_000]);
    let mut client = slow_client(node, 1);
    client.subscribe("a/#", 1);
    node.testbed().set_frozen(silent.at, true);
    client.publish_all((0..60).map(|number| message(&format!("a/live/{number}"), "").qos(0)));
    for kept in std::iter::repeat_with(|| take(&mut client)).take_while(|one| one.retain) {
        assert!(missing.remove(&kept.topic));
    }
    assert!(!missing.is_empty());
    node.testbed().set_frozen(silent.at, false);
    while !missing.is_empty() {
        let next = take(&mut client);
        assert!(!next.retain || missing.remove(&next.topic));
    }
}
