//! A bridge whose target has limits, refuses messages, or falls silent.

use serde_json::json;

use super::numbered::publish_to;
use super::peer::{Listener, bridge};
use super::site::{fill_disk, subscriber, told};
use super::values::mentions;
use crate::helpers::cluster::{node, seconds};
use crate::helpers::packets::{DISCONNECT, PINGREQ, PINGRESP, PUBACK, PUBREC, Packet, Properties, message};

#[test]
fn the_limits_of_the_connack_are_respected() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let mut letters = subscriber(&node, "$dead_letter/bridge");
    bridge(&node, &["t"], &["in"], json!({}));
    // Receive Maximum, Maximum QoS, Retain Available and Maximum Packet Size.
    let limits = Properties::default()
        .with_number(0x21, 2)
        .with_number(0x24, 1)
        .with_number(0x25, 0)
        .with_number(0x27, 200);
    let peer = hub.caller().connack(false, 0, &limits);
    assert_eq!(peer.answer_subscribe(0), b"in\x1e");
    node.publish_all(
        [&"x".repeat(200), "0", "1", "2"].map(|payload| message("t", payload).qos(2).retained()),
    );
    assert_eq!(told(&letters.message(), "status"), 0x95.to_string());
    let sent = [peer.message(), peer.message()];
    assert_eq!(
        sent.each_ref().map(|one| (one.payload[0], one.qos, one.retain)),
        [(b'0', 1, false), (b'1', 1, false)]
    );
    node.sleep(seconds(1));
    assert_eq!(peer.take(), None);
    assert_eq!(peer.acknowledge(PUBACK, sent[0].packet_id, 0).message().text(), "2");
}

#[test]
fn a_quota_is_waited_for_and_a_refused_message_is_a_dead_letter() {
    for (qos, acknowledgement) in [(1, PUBACK), (2, PUBREC)] {
        let node = node("");
        let hub = Listener::new(&node, "hub");
        let mut letters = subscriber(&node, "$dead_letter/bridge");
        let bridge = bridge(&node, &["t"], &[], json!({ "attempts_max": 2 }));
        let peer = hub.accept();
        let answers: [&[u8]; 4] = [&[0x97, 0x97, 0x97, 0x80, 0x87], &[0x90], &[0x95], &[0x99]];
        for reasons in answers {
            let last = reasons[reasons.len() - 1].to_string();
            node.publish_all([message("t", &last).qos(qos)]);
            for reason in reasons {
                let sent = peer.message();
                assert!(sent.text() == last && !sent.dup, "{sent:?}");
                peer.acknowledge(acknowledgement, sent.packet_id, *reason);
            }
            let letter = letters.message();
            assert_eq!([letter.text(), told(&letter, "status"), told(&letter, "topic")], [&last, &last, "t"]);
        }
        assert_eq!(bridge.command("dead_letters/retry")["retried"], 4);
        assert_eq!([(); 4].map(|()| peer.message().topic), ["t"; 4]);
    }
}

#[test]
fn messages_that_are_refused_for_no_clear_reason_stop_nothing() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let mut letters = subscriber(&node, "$dead_letter/bridge");
    bridge(&node, &["t"], &[], json!({ "attempts_max": 3, "inflight_max": 1 }));
    let peer = hub.accept();
    node.publish_all(["bad", "bad", "bad", "0", "1"].map(|payload| message("t", payload)));
    let answers = (0..20).map(|_| {
        let sent = peer.message();
        peer.acknowledge(PUBACK, sent.packet_id, if sent.text() == "bad" { 0x80 } else { 0 });
        sent.text()
    });
    assert_eq!(Vec::from_iter(answers.filter(|payload| payload != "bad").take(2)), ["0", "1"]);
    assert_eq!(letters.payloads(3), ["bad"; 3]);
}

#[test]
fn a_target_that_refuses_everything_for_a_while_costs_three_dead_letters_and_no_order() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    bridge(&node, &["t/#"], &[], json!({ "attempts_max": 2, "inflight_max": 1 }));
    let peer = hub.accept();
    publish_to(&node, 0..8, 1);
    for _ in 0..15 {
        peer.answer_message(0x80);
    }
    for number in 3..8 {
        assert_eq!(peer.answer_message(0).text(), number.to_string());
    }
}

#[test]
fn a_message_that_makes_the_target_close_the_connection_stops_nothing() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let mut letters = subscriber(&node, "$dead_letter/bridge");
    bridge(&node, &["t"], &[], json!({ "mqtt_version": 4, "attempts_max": 3 }));
    node.publish_all(["bad", "after"].map(|payload| message("t", payload)));
    // The target closes each connection at its first message.
    let mut first_messages = (0..10).map(|_| hub.resume().message().text());
    assert!(first_messages.any(|payload| payload == "after"));
    assert_eq!(letters.message().text(), "bad");
}

#[test]
fn a_target_that_answers_only_pings_is_left() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let bridge = bridge(&node, &["t"], &[], json!({ "keep_alive": "1s", "timeout": "3s" }));
    let peer = hub.accept();
    node.publish_all([message("t", "x")]);
    let mut kinds = (0..10).map(|_| peer.receive().unwrap().kind).inspect(|kind| {
        if *kind == PINGREQ {
            peer.send_packet(&Packet::new(PINGRESP, Vec::new()));
        }
    });
    assert!(kinds.any(|kind| kind == DISCONNECT));
    bridge.wait(|status| mentions(&status["errors"], "unanswered"));
}

#[test]
fn a_silent_target_is_pinged_and_then_left() {
    let node = node("");
    let hub = Listener::new(&node, "hub");
    let bridge = bridge(&node, &["t"], &[], json!({ "timeout": "3s" }));
    let server_keep_alive = Properties::default().with_number(0x13, 1);
    let peer = hub.caller().connack(false, 0, &server_keep_alive);
    peer.expect(PINGREQ);
    bridge.wait(|status| mentions(&status["errors"], "does not respond"));
    hub.caller();
}

#[test]
fn a_backlog_leaves_a_full_disk_although_the_messages_of_the_target_are_refused() {
    let node = node("");
    let bridge = bridge(&node, &["t/#"], &["down"], json!({ "inflight_max": 1 }));
    bridge.command("pause");
    publish_to(&node, 0..20, 1);
    fill_disk(&node);
    let hub = Listener::new(&node, "hub");
    bridge.command("resume");
    let peer = hub.accept();
    peer.answer_subscribe(2);
    peer.send(1, message("down", "refused"));
    bridge.wait(|status| mentions(status, "cannot accept"));
    for number in 0..20 {
        assert_eq!(peer.answer_message(0).text(), number.to_string());
    }
    // There is no PUBACK, so the target sends its message again over the next connection.
    peer.expect(DISCONNECT);
    hub.resume();
}
