//! A connected device is never shown as offline, whenever the will of its old connection comes.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::helpers::nodes::{Nodes, on_one_node_and_three, reshape};
use super::helpers::receivers::{messages, snapshot, sorted};
use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{Message, PINGREQ, PINGRESP, PUBACK, Packet, Properties, message};
use crate::helpers::sessions::SESSION_EXPIRY;

const PUMP: &str = "status/pump";
const WILL_DELAY: u8 = 0x18;
/// Stamps count milliseconds. After this time a value is the later one.
const MOMENT: Duration = Duration::from_millis(50);

fn status(name: &str, value: &str) -> Message {
    message(&format!("status/{name}"), value).retained()
}

/// A device without a client id, whose will is "offline".
fn pump(node: &Node) -> Connect {
    node.client("").will(status("pump", "offline"))
}

fn say(client: &mut Client, value: &str) {
    client.publish_all([status("pump", value)]);
}

fn ping(client: &mut Client) -> &mut Client {
    client.send(&Packet::new(PINGREQ, Vec::new()).encode())
}

fn watch(node: &Node, filter: &str) -> Client {
    let mut watcher = node.client("").connect();
    watcher.subscribe(filter, 0);
    watcher
}

/// What a new subscriber gets, by the names of the devices.
fn retained(node: &Node) -> BTreeMap<String, String> {
    let found = snapshot(&mut node.client("").connect(), "status/#", 0, 0);
    found.iter().map(|one| (one.topic.replace("status/", ""), one.text())).collect()
}

fn offline(node: &Node) -> Vec<String> {
    retained(node).into_iter().filter(|(_, value)| value == "offline").map(|(name, _)| name).collect()
}

/// The Will Delay Interval of some devices, in seconds. `None`: they have no will.
type WillDelay = Option<u32>;

/// Connects devices to these nodes in turn. Each retains "online". Its will and that message have QoS 0, 1 or 2.
fn come_online(nodes: &[Node], names: &[impl AsRef<str>], delay: WillDelay) -> Vec<Client> {
    let connect = |(number, (name, node)): (u8, (&str, &Node))| {
        let mut connect = node.client("");
        if let Some(delay) = delay {
            let will = status(name, "offline").qos(number / 3 % 3);
            connect = connect.will(will.with(Properties::default().with_number(WILL_DELAY, delay)));
            connect = connect.number(SESSION_EXPIRY, delay.min(1) * 3_600);
        }
        let mut client = connect.connect();
        client.publish_all([status(name, "online").qos(number % 3)]);
        client
    };
    let clients = (0..).zip(names.iter().map(AsRef::as_ref).zip(nodes.iter().cycle())).map(connect).collect();
    nodes[0].sleep(MOMENT);
    clients
}

fn fleet() -> Vec<String> {
    (0..18).map(|number| format!("device-{number}")).collect()
}

/// The fleet connects again, and only half of it has a will this time.
fn fleet_returns(nodes: &[Node]) -> [Vec<Client>; 2] {
    [come_online(nodes, &fleet()[..9], Some(0)), come_online(nodes, &fleet()[9..], None)]
}

/// The node that knows when the leases were renewed, and the others.
fn meta_leader_and_others() -> (Node, Vec<Node>) {
    let nodes = Nodes::start::<3>("");
    let leader = nodes.numbered(&nodes[0].get("cluster")["meta_group"]["leader"]);
    (leader.clone(), nodes.except(&[leader.at]))
}

#[test]
fn the_will_of_a_takeover_comes_before_whatever_the_new_connection_publishes() {
    const DEVICES: usize = 24;
    on_one_node_and_three("", |nodes| {
        let mut watchers = Vec::from_iter(nodes.iter().map(|node| watch(node, "#")));
        let mut all_clients = Vec::new();
        for turn in 0..7 {
            nodes.delay_only(turn, turn + 1 + turn % 2);
            let connect = |number: usize| {
                let will = message(&format!("{number}/status"), "offline").qos(number as u8 % 2);
                nodes.nth(number + turn).client(&format!("device-{number}")).will(will).begin()
            };
            let mut waiting = Vec::from_iter((0..DEVICES).map(connect).enumerate());
            nodes[0].wait_for("all CONNACKs", || {
                for (number, mut client) in
                    waiting.extract_if(.., |(_, client)| client.try_receive().is_some())
                {
                    let level = ["status", "status", "other"][number / 2 % 3];
                    client.begin_publish(
                        &message(&format!("{number}/{level}"), "online").qos(number as u8 / 12),
                    );
                    all_clients.push(client);
                }
                waiting.is_empty().then_some(())
            });
            let expected = if turn == 0 { &["online"][..] } else { &["offline", "online"] };
            for watcher in &mut watchers {
                let received = messages(watcher, DEVICES * expected.len());
                for number in 0..DEVICES {
                    let own = received.iter().filter(|one| one.topic.starts_with(&format!("{number}/")));
                    assert_eq!(Vec::from_iter(own.map(Message::text)), expected, "device {number}");
                }
            }
        }
    });
}

#[test]
fn a_device_that_returns_while_its_old_connection_lingers_stays_online() {
    // Without a Keep Alive the old connection ends by a reset.
    for keep_alive in [3, 0] {
        on_one_node_and_three("", |nodes| {
            let mut watcher = watch(nodes.last(), PUMP);
            let mut old = pump(&nodes[0]).keep_alive(keep_alive).connect();
            say(&mut old, "online");
            nodes[0].sleep(MOMENT);
            let mut new = pump(nodes.last()).connect();
            say(&mut new, "online again");
            if keep_alive == 0 {
                drop(old);
            }
            assert_eq!(watcher.payloads(4), ["online", "online again", "offline", "online again"]);
            assert_eq!(retained(&nodes[0])["pump"], "online again");
            drop(new);
            assert_eq!(watcher.payloads(1), ["offline"]);
            assert_eq!(offline(&nodes[0]), ["pump"]);
        });
    }
}

#[test]
fn the_will_of_a_client_that_was_heard_after_the_message_of_another_is_the_last_word() {
    on_one_node_and_three("", |nodes| {
        let mut device = pump(&nodes[0]).connect();
        let mut other = pump(&nodes[0]).connect();
        nodes[0].sleep(MOMENT);
        say(&mut other, "online");
        let mut watcher = watch(nodes.last(), PUMP);
        nodes[0].sleep(MOMENT);
        ping(&mut device).expect(PINGRESP);
        drop(device);
        assert_eq!(watcher.payloads(2), ["online", "offline"]);
        watcher.expect_nothing();
        assert_eq!(offline(&nodes[0]), ["pump"]);
    });
}

#[test]
fn devices_that_share_a_topic_lose_no_will() {
    on_one_node_and_three("", |nodes| {
        let mut watcher = watch(nodes.last(), PUMP);
        let wills = ["0 offline", "1 offline", "2 offline"];
        let devices = wills.map(|will| nodes[0].client("").will(status("pump", will)).connect());
        nodes[0].sleep(MOMENT);
        nodes.last().publish_all([status("pump", "3 online")]);
        drop(devices);
        assert_eq!(sorted(watcher.payloads(4).iter().skip(1)), wills);
        watcher.expect_nothing();
    });
}

#[test]
fn a_will_replaces_what_a_client_without_that_will_has_retained() {
    on_one_node_and_three("", |nodes| {
        let mut watcher = watch(nodes.last(), PUMP);
        let device = pump(&nodes[0]).connect();
        nodes[0].sleep(MOMENT);
        nodes.last().publish_all([status("pump", "online")]);
        drop(device);
        assert_eq!(watcher.payloads(2), ["online", "offline"]);
        watcher.expect_nothing();
        assert_eq!(offline(&nodes[0]), ["pump"]);
    });
}

#[test]
fn no_local_keeps_the_repeat_from_the_publisher_of_the_value() {
    const NO_LOCAL: u8 = 4;
    on_one_node_and_three("", |nodes| {
        let mut watcher = watch(nodes.last(), PUMP);
        let old = pump(&nodes[0]).connect();
        nodes[0].sleep(MOMENT);
        let mut new = pump(nodes.last()).connect();
        say(new.subscribe(PUMP, 1 | NO_LOCAL), "online");
        drop(old);
        assert_eq!(watcher.payloads(3), ["online", "offline", "online"]);
        assert_eq!(new.payloads(1), ["offline"]);
        new.expect_nothing();
    });
}

#[test]
fn the_topic_that_a_status_is_republished_to_does_not_stay_offline() {
    on_one_node_and_three("", |nodes| {
        let output = json!({ "topic": "house/status", "retain": true });
        let settings = json!({ "kind": "republish", "topics": [PUMP], "publish": output });
        nodes[0].integration("house").put(settings).wait_for_state("running");
        let mut watcher = watch(nodes.last(), "house/status");
        let old = pump(&nodes[0]).connect();
        nodes[0].sleep(MOMENT);
        let mut new = pump(&nodes[0]).connect();
        say(&mut new, "online");
        drop(old);
        assert_eq!(watcher.payloads(3), ["online", "offline", "online"]);
    });
}

#[test]
fn input_that_has_waited_in_the_node_does_not_make_a_will_the_last_word() {
    let node = node(r#"limits.client.messages_in = ["4/s"]"#);
    let mut watcher = watch(&node, PUMP);
    let mut old = pump(&node).connect();
    for _ in 0..12 {
        old.begin_publish(&message("level", "7"));
    }
    old.expect(PUBACK);
    node.sleep(MOMENT);
    let mut new = pump(&node).connect();
    say(&mut new, "online");
    for _ in 1..12 {
        old.expect(PUBACK);
    }
    drop(old);
    assert_eq!(watcher.payloads(3), ["online", "offline", "online"]);
    assert_eq!(retained(&node)["pump"], "online");
}

#[test]
fn after_the_death_of_a_node_only_the_devices_that_have_not_returned_are_offline() {
    let (victim, others) = meta_leader_and_others();
    let on_victim = std::slice::from_ref(&victim);
    let _fleet = come_online(on_victim, &fleet(), Some(0));
    let mut special = come_online(on_victim, &["written", "gone", "lingering", "cleared"], Some(0));
    let _elsewhere =
        [come_online(&others, &["lingering"], Some(0)), come_online(&others, &["written"], None)];
    let mut watcher = watch(&others[0], "status/+");
    // The victim renews its lease meanwhile, so this value is older than the last sign of its life.
    watcher.drain();
    victim.sleep(seconds(3));
    ping(&mut special[0]).expect(PINGRESP);

    victim.kill();
    let _returned = fleet_returns(&others);
    others[1].publish_all([status("cleared", "")]);
    victim.sleep(seconds(20));
    let received = watcher.drain();
    let history = |name: &str| {
        Vec::from_iter(received.iter().filter(|one| one.topic == format!("status/{name}")).map(Message::text))
    };
    for name in fleet() {
        assert_eq!(history(&name), ["online", "offline", "online"], "{name}");
    }
    assert_eq!(history("lingering"), ["offline", "online"]);
    assert_eq!([history("gone"), history("written")], [["offline"]; 2]);
    assert_eq!(history("cleared").iter().filter(|value| *value == "offline").count(), 1);
    assert_eq!(
        Vec::from_iter(offline(&others[0]).iter().filter(|name| *name != "cleared")),
        ["gone", "written"]
    );
}

#[test]
fn the_devices_that_have_left_a_frozen_node_stay_online() {
    let (victim, others) = meta_leader_and_others();
    let clients =
        come_online(std::slice::from_ref(&victim), &[fleet(), vec!["gone".to_owned()]].concat(), Some(0));
    let mut watcher = watch(&others[0], "status/+");
    victim.testbed().set_frozen(victim.at, true);
    let thaw_at = victim.now() + seconds(3);
    // A device notices the outage by a PINGREQ without answer. The node reads that after it has thawed.
    for mut client in clients {
        ping(&mut client);
    }
    let _returned = come_online(&others, &fleet(), Some(0));
    victim.sleep(thaw_at.saturating_sub(victim.now()));
    victim.testbed().set_frozen(victim.at, false);
    victim.sleep(seconds(20));
    assert_eq!(watcher.drain().iter().filter(|one| one.payload == b"offline").count(), fleet().len() + 1);
    assert_eq!(offline(&others[0]), ["gone"]);
}

#[test]
fn the_devices_that_have_left_a_node_that_is_cut_off_stay_online() {
    let (victim, others) = meta_leader_and_others();
    let _old =
        come_online(std::slice::from_ref(&victim), &[fleet(), vec!["gone".to_owned()]].concat(), Some(0));
    others.iter().for_each(|other| other.testbed().cut(other.at, victim.at));
    let _new = come_online(&others, &fleet(), Some(0));
    victim.sleep(seconds(20));
    assert_eq!(offline(&others[0]), ["gone"]);
    victim.testbed().heal();
    victim.wait_until_ready();
    victim.sleep(seconds(5));
    assert_eq!(offline(&victim), ["gone"]);
}

#[test]
fn a_will_that_waits_through_a_reshape_is_late_behind_a_value_that_has_moved() {
    let nodes = Nodes::start::<1>("partitions = 2\nsession_groups = 2");
    let _old = come_online(&nodes, &["before", "after", "gone"], Some(40));
    nodes.restart();
    nodes[0].publish_all([status("before", "online")]);
    reshape(&nodes[0], json!({ "partitions": 4, "session_groups": 4 }));
    let _new = come_online(&nodes, &["after"], Some(0));
    assert!(offline(&nodes[0]).is_empty(), "the wills still wait");
    nodes[0].sleep(seconds(45));
    assert_eq!(offline(&nodes[0]), ["gone"]);
}

#[test]
fn a_single_node_knows_the_late_wills_of_its_earlier_boot_also_after_another_restart() {
    let nodes = Nodes::start::<1>("");
    let _first = come_online(&nodes, &["back", "twice", "gone"], Some(10));
    nodes.restart();
    let _second = come_online(&nodes, &["twice"], Some(10));
    nodes[0].publish_all([status("back", "online")]);
    nodes.restart();
    nodes[0].sleep(seconds(20));
    // The new connection of one device has died too, so its second will is the last word.
    assert_eq!(offline(&nodes[0]), ["gone", "twice"]);
}
