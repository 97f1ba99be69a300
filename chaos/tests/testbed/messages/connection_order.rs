//! Subscribers and integrations get one connection's messages in order, across topics and QoS.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::json;

use super::helpers::devices::{Devices, SETTINGS, numbers_by_device};
use super::helpers::nodes::{Nodes, is_on, on_each_cluster};
use super::helpers::observers::order_timeouts;
use super::helpers::receivers::{Receiver, numerals, take_many, topics};
use crate::helpers::answers::{list, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, seconds};
use crate::helpers::packets::{DISCONNECT, Message, Packet, Properties, message};
use crate::helpers::recording::Series;
use crate::helpers::sessions::RECEIVE_MAXIMUM;

/// Runs a test on each cluster, with a subscriber of `t/#`. No wait for an earlier message may time out.
fn with_subscriber(test: impl Fn(&Nodes, &mut Client, &Series)) {
    let series = Series::begin();
    on_each_cluster(SETTINGS, |nodes| {
        test(nodes, nodes[0].client("subscriber").connect().subscribe("t/#", 2), &series);
        assert_eq!(order_timeouts(&nodes[0], &series), 0);
    });
}

/// Sends a message to each topic, in one write. They take the QoS `levels` in turn.
fn send_to_each(client: &mut Client, topics: &[String], levels: &[u8], retain: bool) {
    for (topic, qos) in topics.iter().zip(levels.iter().cycle()) {
        client.begin_publish(&Message { retain, ..message(topic, "x").qos(*qos) });
    }
}

#[test]
fn births_come_before_the_data_of_the_same_write() {
    with_subscriber(|nodes, subscriber, _| {
        let mixes = [[0, 0, 0, 0, 0, 0], [1, 1, 1, 0, 0, 0], [0, 1, 2, 1, 0, 1]];
        for edge in 0..27 {
            let kinds =
                ["NBIRTH/#", "DBIRTH/#/pump", "DBIRTH/#/fan", "DDATA/#/pump", "NDATA/#", "DDATA/#/fan"];
            let sent = kinds.map(|kind| format!("t/{}", kind.replace('#', &edge.to_string())));
            let mut client = nodes.nth(edge).client("").connect();
            send_to_each(&mut client, &sent, &mixes[edge / 9], false);
            assert_eq!(topics(subscriber, sent.len()), sent);
        }
    });
}

#[test]
fn a_mark_follows_the_messages_behind_a_subscribe_of_the_same_write() {
    on_each_cluster(SETTINGS, |nodes| {
        for turn in 0..10 {
            let sent = ["0", "1", "2", "3", "4", "mark"].map(|last| format!("t/{turn}/{last}"));
            let mut client = nodes.nth(turn).client("").connect();
            client.begin_subscribe(&format!("t/{turn}/#"), 1, &Properties::default());
            send_to_each(&mut client, &sent, &[1, 1, 1, 1, 1, turn as u8 % 2], false);
            assert_eq!(topics(&mut client, sent.len()), sent);
        }
    });
}

#[test]
fn qos_0_follows_retained_qos_0_of_its_topic_for_a_new_and_slow_subscriber() {
    on_each_cluster(SETTINGS, |nodes| {
        for qos in [1, 2] {
            let mut publisher = nodes.last().client("").connect();
            publisher
                .publish_all(["a", "b"].map(|level| message(&format!("{qos}/{level}"), "kept").retained()));
            let mut client = nodes[0].client("").manual().number(RECEIVE_MAXIMUM, 1).connect();
            client.subscribe(&format!("{qos}/#"), qos);
            // The subscriber acknowledges nothing yet, so its retained messages and then the stored ones wait.
            for number in 0..9 {
                let plain = message(&format!("{qos}/t"), number.to_string()).qos(u8::from(number % 4 == 0));
                publisher.publish_all([Message { retain: number % 2 == 1, ..plain }]);
            }
            let payloads = Vec::from_iter(take_many(&mut client, 11).iter().map(Message::text));
            assert_eq!(payloads, [vec!["kept".to_owned(); 2], numerals(0..9)].concat());
        }
    });
}

#[test]
fn a_mix_of_retained_and_plain_qos_0_shares_its_syncs() {
    const COUNT: usize = 400;
    with_subscriber(|nodes, subscriber, series| {
        let syncs = || series.value("holdfast_fsync_seconds_count").unwrap() as usize / nodes.len();
        // A form is a QoS, or "r" for QoS 0 with RETAIN.
        for (forms, topic_count) in [("r0", 1), ("r0", 7), ("r010", 7), ("2r0", 7)] {
            let mut publisher = nodes.last().client(&format!("{forms}-{topic_count}")).durable().connect();
            let before = syncs();
            for (number, form) in (0..COUNT).zip(forms.chars().cycle()) {
                let plain = message(&format!("t/{}", number % topic_count), number.to_string());
                let qos = form.to_digit(3).unwrap_or(0) as u8;
                publisher.begin_publish(&Message { retain: form == 'r', ..plain.qos(qos) });
            }
            assert_eq!(subscriber.payloads(COUNT), numerals(0..COUNT), "{forms}");
            // With a commit for each change they would be a quarter of the messages, or more.
            assert!(syncs() - before < COUNT / 12, "{forms}: {} syncs", syncs() - before);
        }
    });
}

#[test]
fn the_state_follows_retained_config_when_disconnect_is_in_the_same_write() {
    with_subscriber(|nodes, subscriber, _| {
        for turn in 0..10 {
            let sent = ["config/0", "config/1", "config/2", "config/3", "state"]
                .map(|last| format!("t/{turn}/{last}"));
            let mut client = nodes.nth(turn).client("").connect();
            send_to_each(&mut client, &sent[..4], &[turn as u8 % 2], true);
            send_to_each(&mut client, &sent[4..], &[0], false);
            client.send(&Packet::new(DISCONNECT, Vec::new()).encode());
            assert_eq!(topics(subscriber, sent.len()), sent);
        }
    });
}

#[test]
fn the_will_follows_a_burst() {
    with_subscriber(|nodes, subscriber, _| {
        for turn in 0..48 {
            nodes.delay_only(1 + turn / 3 % 2, 0);
            // Behind a single message the will finds no earlier one that waits at the subscriber.
            let count = [24, 1][turn / 6 % 2];
            let levels = [&[0][..], &[1, 0, 2]][turn / 12 % 2];
            let will = message(&format!("t/will/{turn}"), "gone").qos(u8::from(turn >= 24));
            let mut device = Devices::default();
            device.add(&nodes.nth(turn).client(&format!("device-{turn}")).will(will), &format!("t/{turn}"));
            device.begin_burst(count, levels);
            drop(device);
            let burst = Vec::from_iter((0..count).map(|number| format!("0 {number}")));
            assert_eq!(subscriber.payloads(count + 1), [burst, vec!["gone".to_owned()]].concat());
        }
    });
}

#[test]
fn publishers_on_all_nodes_are_each_in_order() {
    with_subscriber(|nodes, subscriber, _| {
        let mut devices = Devices::on(nodes, "t", 3);
        for levels in [&[1][..], &[0], &[2], &[1, 0, 2, 0, 1]] {
            devices.burst(40, levels);
        }
        devices.assert_in_order(&subscriber.payloads(devices.sent()));
    });
}

#[test]
fn a_backlog_is_in_order_with_receive_maximum_1_and_reconnects_and_qos_2_comes_once() {
    on_each_cluster(SETTINGS, |nodes| {
        let slow_at = |turn| nodes.nth(turn).client("slow").durable().manual().number(RECEIVE_MAXIMUM, 1);
        slow_at(0).connect().subscribe("t/#", 2).disconnect();
        let mut devices = Devices::on(nodes, "t", 3);
        devices.burst(24, &[1, 2, 1]);
        let mut session = Receiver::default();
        for (turn, count) in [5, 19, 1, 25, 2, 13, 8, 22, 13].into_iter().enumerate() {
            let mut client = slow_at(turn).connect();
            if turn < 3 {
                devices.burst(4, &[1, 2, 1]);
            }
            session.receive_until(&nodes[0], &mut client, session.received.len() + count);
        }
        devices.assert_in_order(&Vec::from_iter(session.received.iter().map(Message::text)));
    });
}

#[test]
fn a_backlog_of_many_pages_is_in_order_while_its_session_subscribes_to_more() {
    on_each_cluster(SETTINGS, |nodes| {
        let slow = nodes.last().client("slow").durable().manual().number(RECEIVE_MAXIMUM, 1);
        slow.connect().subscribe("old/#", 1).disconnect();
        let mut old = Devices::on(nodes, "old", 3);
        old.padding = 16_000;
        (0..10).for_each(|_| old.burst(24, &[1]));
        // Then no worker has the backlog in memory, so the session reads the log.
        nodes.restart();
        let mut client = slow.connect();
        let mut new = Devices::default();
        let mut received = Vec::new();
        for root in ["a", "b", "c"] {
            received.extend(take_many(&mut client, 100));
            client.subscribe(&format!("{root}/#"), 1);
            new.add(&nodes[0].client(root), root);
            new.burst(16, &[1]);
        }
        received.extend(take_many(&mut client, old.sent() + new.sent() - received.len()));
        for (devices, is_old) in [(old, true), (new, false)] {
            let own = received.iter().filter(|message| message.topic.starts_with("old") == is_old);
            devices.assert_in_order(&Vec::from_iter(own.map(Message::text)));
        }
    });
}

#[test]
fn a_young_backlog_that_is_larger_than_the_memory_of_a_reader_keeps_its_order() {
    let series = Series::begin();
    let node = &Nodes::start::<1>(SETTINGS)[0];
    let away = node.client("away").durable();
    away.connect().subscribe("t/#", 1).disconnect();
    let mut devices = Devices::on(std::slice::from_ref(node), "t", 3);
    (0..50).for_each(|_| devices.burst(800, &[1]));
    devices.assert_in_order(&away.connect().payloads(devices.sent()));
    assert_eq!(order_timeouts(node, &series), 0);
}

#[test]
fn an_http_target_gets_each_client_in_order_across_partitions() {
    on_each_cluster(SETTINGS, |nodes| {
        let target = nodes[0].target("target");
        let integration = nodes[0].integration("out").put_http(&target, json!({ "order_by": "client" }));
        integration.wait_for_state("running");
        let mut devices = Devices::on(nodes, "t", 3);
        devices.burst(40, &[1, 1, 2]);
        target.wait_for_messages(devices.sent());
        integration.post("pause", json!({}));
        integration.wait_for_state("paused");
        devices.burst(40, &[1, 1, 2]);
        integration.post("resume", json!({}));
        let first_deliveries = || {
            let mut seen = HashSet::new();
            let payloads = target.messages().into_iter().map(|one| text(&one["payload"]).to_owned());
            Vec::from_iter(payloads.filter(|payload| seen.insert(payload.clone())))
        };
        devices.assert_in_order(&nodes[0].until(first_deliveries, |first| first.len() == devices.sent()));
    });
}

/// Kills a leader under bursts of QoS 1 and 2, which all arrive in order. QoS 0 may have gaps, but nothing is inverted.
fn kill_under_load(victim: &Node, others: &[Node]) {
    let [mut stored, mut routed] = ["stored", "routed"].map(|root| {
        let mut subscriber = others[0].client("").connect();
        subscriber.subscribe(&format!("{root}/#"), 2);
        (Devices::on(others, root, others.len()), subscriber)
    });
    for round in 0..12 {
        stored.0.begin_burst(16, &[1, 1, 2]);
        routed.0.begin_burst(8, &[0]);
        victim.sleep(Duration::from_millis(if round > 2 { 500 } else { 1 }));
        if round == 2 {
            victim.kill();
        }
    }
    stored.0.finish();
    stored.0.assert_in_order(&stored.1.payloads(stored.0.sent()));
    routed.0.begin_burst(8, &[0]);
    victim.sleep(seconds(5));
    let arrived = numbers_by_device(&Vec::from_iter(routed.1.drain().iter().map(Message::text)));
    assert_eq!(arrived.len(), others.len());
    for numbers in arrived.values() {
        assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
        assert!(numbers.ends_with(&Vec::from_iter(12 * 8..13 * 8)), "{numbers:?}");
    }
}

#[test]
fn the_death_of_a_leader_on_a_third_node_inverts_nothing() {
    for nodes in [Nodes::start::<3>(SETTINGS), Nodes::start::<3>(SETTINGS).without_replicas()] {
        kill_under_load(&nodes[1], &nodes.except(&[1]));
    }
}

#[test]
fn the_death_of_one_of_five_nodes_inverts_nothing() {
    let nodes = Nodes::start::<5>(SETTINGS);
    kill_under_load(&nodes[4], &nodes.except(&[4]));
}

#[test]
fn other_topics_go_on_after_three_seconds_if_a_partition_has_no_majority() {
    let series = Series::begin();
    let nodes = Nodes::start::<5>(SETTINGS);
    let partitions = nodes.partitions_of_topics("t", 64);
    let view = nodes[0].get("cluster");
    let topic_where = |is_good: &dyn Fn(&serde_json::Value) -> bool| {
        partitions.iter().find(|(_, at)| is_good(&list(&view["partitions"])[**at])).map(|(topic, _)| topic)
    };
    let pairs = (0..5).flat_map(|one| (0..one).map(move |other| [one, other]));
    let mut spare_sessions = pairs.filter(|pair| !is_on(&view["session_groups"][0], pair));
    let found = spare_sessions.find_map(|pair| {
        let stuck = topic_where(&|partition| is_on(partition, &pair))?;
        let healthy = topic_where(&|partition| {
            !is_on(partition, &pair) && !pair.contains(&nodes.numbered(&partition["leader"]).at)
        })?;
        Some((pair, stuck, healthy))
    });
    let (victims, stuck, healthy) = found.unwrap();
    let others = nodes.except(&victims);
    let mut subscriber = others[0].client("").connect();
    subscriber.subscribe("t/#", 1);
    let mut bystander = others[0].client("").connect();
    let mut publisher = others[1].client("").connect();

    victims.iter().for_each(|at| nodes[*at].kill());
    let began = others[0].now();
    publisher.begin_publish(&message(stuck, "earlier"));
    publisher.begin_publish(&message(healthy, "later"));
    assert_eq!(subscriber.payloads(1), ["later"]);
    let waited = others[0].now() - began;
    assert!((2_500..4_000).contains(&waited.as_millis()), "{waited:?}");
    assert!(order_timeouts(&others[0], &series) > 0);
    bystander.publish(healthy, "other");
    assert_eq!(subscriber.payloads(1), ["other"]);
    nodes[victims[0]].start();
    assert_eq!(subscriber.payloads(1), ["earlier"]);
}
