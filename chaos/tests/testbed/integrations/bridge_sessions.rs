//! The session of a bridge at its target: subscriptions and QoS 2 over several connections.

use serde_json::json;

use super::peer::{Listener, bridge};
use super::site::{Folder, crash_and_start, runner_and_other};
use crate::helpers::cluster::{node, nodes_with, seconds};
use crate::helpers::packets::{DISCONNECT, Message, PUBCOMP, PUBREC, PUBREL, Packet, message};

fn repeated(message: &Message) -> Message {
    Message { dup: true, ..message.clone() }
}

#[test]
fn it_subscribes_only_when_the_target_may_lack_a_subscription() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    bridge(&node, &[], &["a", "b"], json!({ "mqtt_version": 4 }));
    let peer = hub.accept();
    assert_eq!([2, 0x80, 2].map(|code| peer.answer_subscribe(code)), [b"a\x02", b"b\x02", b"b\x02"]);
    peer.publish(message("a", ""));
    drop(peer);
    let peer = hub.resume();
    peer.publish(message("a", ""));
    bridge(&node, &[], &["b", "c"], json!({ "mqtt_version": 4 }));
    peer.expect(DISCONNECT);
    let peer = hub.resume();
    assert_eq!(peer.answer_unsubscribe(), b"a");
    assert_eq!(peer.answer_subscribe(2), b"c\x02");
    peer.publish(message("b", ""));
    drop(peer);
    // A CONNACK is lost: it may have said that the session is new.
    drop(hub.caller());
    for connect in [Listener::resume, Listener::accept] {
        let peer = connect(&hub);
        assert_eq!([2, 2].map(|code| peer.answer_subscribe(code)), [b"b\x02", b"c\x02"]);
        peer.publish(message("b", ""));
    }
}

#[test]
fn qos_2_goes_on_after_a_crash_and_begins_anew_in_a_new_session() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let reader = node.client("reader").durable();
    reader.connect().subscribe("down", 1).disconnect();
    let bridge = bridge(&node, &["up"], &["down"], json!({}));
    let peer = hub.accept();
    peer.answer_subscribe(2);
    node.publish_all(["a", "b"].map(|payload| message("up", payload).qos(2)));
    let [a, b] = [peer.message(), peer.message()];
    let same = message("down", "same").qos(2);
    peer.acknowledge(PUBREC, a.packet_id, 0).expect_ack(PUBREL, a.packet_id);
    peer.send(1, same.clone()).expect_ack(PUBREC, 1);

    crash_and_start(&node);
    let peer = hub.resume();
    peer.expect_ack(PUBREL, a.packet_id).acknowledge(PUBCOMP, a.packet_id, 0);
    assert_eq!(peer.message(), repeated(&b));
    peer.send(1, repeated(&same)).expect_ack(PUBREC, 1);
    drop(peer);

    let peer = hub.accept();
    peer.answer_subscribe(2);
    assert_eq!(peer.message(), b);
    peer.publish(same).publish(message("down", "end"));
    assert_eq!(reader.connect().payloads(3), ["same", "same", "end"]);
    // The target keeps the identifier of a message until its PUBREL, also if the operator passes over that message.
    bridge.post("seek", json!({ "to": "now" }));
    hub.resume().expect_ack(PUBREL, b.packet_id);
}

#[test]
fn a_pubrec_of_an_unknown_identifier_gets_a_pubrel_and_that_of_a_resumed_message_no_early_one() {
    for (version, reason) in [(4, 0), (5, 0x92)] {
        let node = node("");
        let hub = Listener::new(&node, "hub");
        let bridge = bridge(&node, &["t"], &[], json!({ "mqtt_version": version }));
        let peer = hub.accept();
        assert_eq!(
            peer.acknowledge(PUBREC, 999, 0).expect(PUBREL),
            Packet::acknowledgement(PUBREL, 999, reason)
        );
        peer.acknowledge(PUBCOMP, 999, 0);
        node.publish_all([message("t", "once").qos(2)]);
        let first = peer.message();
        drop(peer);
        // As mosquitto does, the target repeats its PUBREC at once. A PUBLISH after the PUBREL would be a second message.
        let peer = hub.resume();
        assert_eq!(peer.acknowledge(PUBREC, first.packet_id, 0).message(), repeated(&first));
        peer.acknowledge(PUBREC, first.packet_id, 0).expect_ack(PUBREL, first.packet_id);
        peer.acknowledge(PUBCOMP, first.packet_id, 0);
        bridge.wait_for_counts(json!({ "delivered": 1 }));
    }
}

#[test]
fn a_runner_that_is_cut_off_never_connects_again_and_nothing_arrives_twice() {
    // The password shows which node connects.
    const PASSWORDS: [&str; 3] = ["of the first", "of the second", "of the third"];
    let secrets = PASSWORDS.map(|password| Folder::with(&[("hub", password)]));
    let settings = secrets
        .each_ref()
        .map(|folder| folder.setting("access.secrets_dir") + "partitions = 2\nsession_groups = 2");
    let nodes = nodes_with(settings.each_ref().map(String::as_str));
    let hub = Listener::new(&nodes[0], "hub");
    nodes[0].client("reader").durable().connect().subscribe("down", 2).disconnect();
    let login = json!({ "auth": { "kind": "basic", "user": "site7", "password_file": "hub" } });
    bridge(&nodes[0], &["up"], &["down"], login);
    let peer = hub.accept();
    peer.answer_subscribe(2);
    let (_, runner, other) = runner_and_other(&nodes, "bridge");
    let password = PASSWORDS[runner.at].as_bytes();
    assert!(peer.has_sent(password));
    other.publish_all(["a", "b"].map(|payload| message("up", payload).qos(2)));
    let [a, b] = [peer.message(), peer.message()];
    let incoming = message("down", "once").qos(2);
    peer.acknowledge(PUBREC, a.packet_id, 0).expect_ack(PUBREL, a.packet_id);
    peer.send(1, incoming.clone()).expect_ack(PUBREC, 1);

    nodes.iter().filter(|node| node.at != runner.at).for_each(|node| node.testbed().cut(node.at, runner.at));
    drop(peer);
    let peer = hub.resume();
    assert!(!peer.has_sent(password));
    peer.expect_ack(PUBREL, a.packet_id).acknowledge(PUBCOMP, a.packet_id, 0);
    assert_eq!(peer.message(), repeated(&b));
    peer.acknowledge(PUBREC, b.packet_id, 0).expect_ack(PUBREL, b.packet_id).acknowledge(
        PUBCOMP,
        b.packet_id,
        0,
    );
    peer.publish(repeated(&incoming)).publish(message("down", "end"));
    other.wait_for("the end of a lease", || (!other.testbed().is_serving(runner.at)).then_some(()));
    other.sleep(seconds(10));
    assert!(!hub.has_caller() && peer.take().is_none());
    assert_eq!(other.client("reader").durable().connect().payloads(2), ["once", "end"]);
}
