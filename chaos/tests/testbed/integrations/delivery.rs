//! Delivery by an integration while its target fails: retries, dead letters and order.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_chaos::sim::TargetAnswer;
use serde_json::{Value, json};

use super::numbered::{arrived, assert_arrive, fail_for, numbers, publish, publish_to, publish_until};
use super::site::{crash_and_start, http, subscriber, told};
use super::values::{assert_mentions, column, number};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{node, seconds};
use crate::helpers::packets::{Properties, message};
use crate::helpers::target::response;

/// A pause of a publisher, in which an integration with short delays retries.
const PAUSE: Duration = Duration::from_millis(100);

#[test]
fn one_refused_message_of_a_batch_is_a_dead_letter_and_can_be_sent_again() {
    let node = node("");
    let target = node.target("target");
    let mut letters = subscriber(&node, "$dead_letter/out");
    fail_for(&target, 37..38, response(400, "no 37"));
    let out = http(&node, "out", &target, json!({ "batch": { "messages_max": 100, "wait": "1m" } }));
    publish(&node, 0..100);
    assert_arrive(&node, &target, (0..100).filter(|number| *number != 37));
    let batch = target.requests()[0].messages();
    assert_eq!((batch.len(), arrived(&target).len()), (100, 99));

    let refused = batch.iter().find(|one| one["payload"] == "37").unwrap();
    let letter = letters.message();
    assert_eq!(letter.text(), "37");
    let facts = ["topic", "id", "status", "attempts"].map(|name| told(&letter, name));
    assert_eq!(facts, ["t/5", text(&refused["id"]), "400", "1"]);
    assert!(told(&letter, "error").contains("400"));
    assert_eq!(
        out.wait_for_counts(json!({ "delivered": 99, "dead_letter": 1 }))["errors"][0]["body"],
        "no 37"
    );

    target.respond_with(200);
    http(&node, "out", &target, json!({})).command("pause");
    assert_eq!(out.post("dead_letters/retry", json!({ "to": "-1h" })), json!({ "retried": 0 }));
    assert_eq!(out.command("dead_letters/retry"), json!({ "retried": 1 }));
    crash_and_start(&node);
    out.command("resume");
    assert_eq!(target.wait_for_messages(100)[99], *refused);
}

#[test]
fn a_message_that_always_gets_500_is_a_dead_letter_after_20_attempts() {
    let node = node("");
    let target = node.target("target");
    let mut letters = subscriber(&node, "$dead_letter/out");
    fail_for(&target, 0..1, TargetAnswer::status(500));
    http(&node, "out", &target, json!({ "retry": { "delay_max": "2s" } }));
    let (letter, sent) = publish_until(&node, 4 * PAUSE, || letters.take_messages().pop());
    assert_arrive(&node, &target, 1..sent);
    let requests = target.requests();
    let attempts = Vec::from_iter((0..requests.len()).filter(|at| numbers(&requests[*at]) == [0]));
    assert_eq!((attempts.len(), told(&letter, "attempts").as_str()), (20, "20"));
    let meanwhile = requests[..attempts[19]].iter().flat_map(numbers).filter(|number| *number > 0);
    assert_eq!(BTreeSet::from_iter(meanwhile.map(|number| number % 8)), BTreeSet::from_iter(1..8));
}

#[test]
fn a_target_that_answers_401_costs_no_message() {
    let node = node("");
    let target = node.target("target");
    target.respond_with(401);
    let out = http(&node, "out", &target, json!({ "attempts_max": 2, "retry": {} }));
    publish(&node, 0..40);
    // The tenth probe comes after five minutes.
    node.sleep(seconds(270));
    let failures =
        |status: &Value| list(&status["errors"]).iter().map(|error| number(&error["count"])).sum::<u64>();
    let status = out.wait(|status| failures(status) >= 18 && status["oldest"].is_object());
    assert_eq!(status["state"], "misconfigured");
    assert_mentions(&status["reason"], "401");
    assert!(!status["next_attempt"].is_null());
    assert_eq!(status["lag"]["messages"], 40);
    assert!(status["lag"]["seconds"].as_f64() > Some(0.0) && number(&status["lag"]["bytes"]) > 0, "{status}");
    target.respond_with(200);
    assert_arrive(&node, &target, 0..40);
    assert_eq!(out.wait_for_counts(json!({ "delivered": 40, "dead_letter": 0 }))["state"], "running");
}

#[test]
fn a_slow_target_delays_neither_another_one_nor_a_subscriber() {
    let node = node("");
    let slow = node.target("slow");
    let fast = node.target("fast");
    slow.script(|_| TargetAnswer::Wait);
    http(&node, "slow", &slow, json!({ "window": 50, "timeout": "5m" }));
    http(&node, "fast", &fast, json!({}));
    let mut reader = subscriber(&node, "t/#");
    publish(&node, 0..200);
    assert_arrive(&node, &fast, 0..200);
    assert_eq!(BTreeSet::from_iter(reader.payloads(200)).len(), 200);
    assert!(!slow.requests().is_empty() && slow.accepted().is_empty());
    slow.respond_with(200);
    assert_arrive(&node, &slow, 0..200);
}

#[test]
fn only_the_first_message_of_each_ordering_key_is_under_way() {
    // The key of each of the six messages.
    let keys = [
        ("topic", [0, 1, 2, 0, 1, 2]),
        ("client", [0, 0, 0, 3, 3, 3]),
        ("partition", [0; 6]),
        ("none", [0, 1, 2, 3, 4, 5]),
    ];
    let node = node("partitions = 1");
    for (order_by, key) in keys {
        let target = node.target(order_by);
        target.script(|_| TargetAnswer::Wait);
        let out = http(&node, order_by, &target, json!({ "order_by": order_by, "timeout": "5m" }));
        let mut clients = ["a", "b"].map(|client_id| node.client(client_id).connect());
        for number in 0..6 {
            clients[number / 3].publish(&format!("t/{}", number % 3), number.to_string());
        }
        node.get_until(&format!("clients/$integration%2F{order_by}"), |client| client["inflight"] == 6);
        node.sleep(seconds(1));
        assert_eq!(BTreeSet::from_iter(target.requests().iter().flat_map(numbers)), key.into(), "{order_by}");
        target.respond_with(200);
        out.wait_for_counts(json!({ "delivered": 6 }));
        let mut by_key = arrived(&target);
        by_key.sort_by_key(|number| key[*number as usize]);
        assert!(by_key.is_sorted_by_key(|number| (key[*number as usize], *number)), "{order_by}: {by_key:?}");
    }
}

#[test]
fn a_dead_letter_can_hold_the_integration_until_it_is_skipped() {
    let node = node("");
    let target = node.target("target");
    fail_for(&target, 2..3, TargetAnswer::status(422));
    let out = http(&node, "out", &target, json!({ "dead_letter": "stop" }));
    publish_to(&node, 0..5, 1);
    let status = out.wait(|status| status["state"] == "misconfigured" && status["oldest"]["offset"] == 2);
    assert_eq!(arrived(&target), [0, 1]);
    let partition = &status["oldest"]["partition"];
    assert_eq!(
        node.call("POST", "integrations/out/skip", json!({ "partition": partition, "offset": 0 })).0,
        409
    );
    out.post("skip", status["oldest"].clone());
    assert_arrive(&node, &target, [0, 1, 3, 4]);
    out.wait_for_counts(json!({ "delivered": 4, "skipped": 1, "dead_letter": 0 }));
    assert_eq!(node.get("audit")["items"][0]["changes"][1]["name"], format!("out/skip/{partition}/2"));
}

#[test]
fn dead_letters_do_not_multiply_and_expired_messages_are_not_sent() {
    let node = node("");
    let target = node.target("target");
    target.respond_with(503);
    let out = http(&node, "out", &target, json!({ "topics": ["t/#", "$dead_letter/#"] }));
    let dropping = http(&node, "dropping", &target, json!({ "dead_letter": "drop" }));
    node.publish_all([message("t/a", "1").with(Properties::default().with_number(0x02, 4))]);
    out.wait_for_counts(json!({ "expired": 1 }));
    dropping.wait_for_counts(json!({ "expired": 1 }));
    target.respond_with(400);
    publish(&node, 2..3);
    out.wait_for_counts(json!({ "dead_letter": 2 }));
    dropping.wait_for_counts(json!({ "dead_letter": 1 }));
    assert_eq!(column(&node.all_items("messages?filter=$dead_letter/%23"), "topic"), ["$dead_letter/out"]);
}

#[test]
fn a_reply_does_not_come_back_to_its_integration() {
    let node = node("");
    let target = node.target("target");
    target.script(|_| response(200, "99"));
    http(&node, "out", &target, json!({ "reply": { "topic": "t/0", "qos": 1 } }));
    let mut reader = subscriber(&node, "t/0");
    for number in 0..3 {
        publish_to(&node, number..number + 1, 1);
        assert_eq!(reader.payloads(2), [&number.to_string(), "99"]);
    }
    assert_eq!(arrived(&target), [0, 1, 2]);
}

#[test]
fn bad_messages_whose_topics_fill_the_window_stop_nothing() {
    let node = node("");
    let target = node.target("target");
    fail_for(&target, 0..2, TargetAnswer::status(500));
    let out = http(&node, "out", &target, json!({ "window": 10 }));
    publish_to(&node, 0..300, 3);
    assert_arrive(&node, &target, 2..300);
    out.wait_for_counts(json!({ "dead_letter": 2 }));
}

#[test]
fn a_message_that_looks_like_an_outage_is_a_dead_letter_and_stops_nothing() {
    for (answer, order_by, attempts_max) in [
        (TargetAnswer::status(502), "topic", 20),
        (TargetAnswer::status(403), "none", 20),
        (TargetAnswer::Close, "partition", 20),
        (TargetAnswer::Wait, "topic", 2),
    ] {
        let node = node("");
        let target = node.target("target");
        let mut letters = subscriber(&node, "$dead_letter/out");
        fail_for(&target, 0..1, answer);
        let settings =
            json!({ "window": 10, "order_by": order_by, "timeout": "2s", "attempts_max": attempts_max });
        let out = http(&node, "out", &target, settings);
        let (letter, sent) = publish_until(&node, PAUSE, || letters.take_messages().pop());
        assert_eq!(letter.text(), "0");
        out.wait_for_counts(json!({ "delivered": sent - 1, "dead_letter": 1 }));
        if order_by != "none" {
            assert_arrive(&node, &target, 1..sent);
        }
    }
}

#[test]
fn a_url_that_is_down_costs_no_message_while_another_one_works() {
    for order_by in ["topic", "client"] {
        let node = node("");
        let target = node.target("target");
        target.script(|request| TargetAnswer::status(if request.path == "/0" { 502 } else { 200 }));
        let settings = json!({ "url": "http://target/${topic.2}", "attempts_max": 2, "order_by": order_by });
        let out = http(&node, "out", &target, settings);
        publish_to(&node, 0..20, 2);
        target.wait_for_requests(60);
        out.command("pause");
        out.wait_for_state("paused");
        target.respond_with(200);
        out.command("resume");
        assert_arrive(&node, &target, 0..20);
        out.wait_for_counts(json!({ "dead_letter": 0 }));
    }
}

#[test]
fn the_status_names_a_message_that_always_gets_503() {
    let node = node("");
    let target = node.target("target");
    fail_for(&target, 0..1, TargetAnswer::status(503));
    let out = http(&node, "out", &target, json!({}));
    let named_position = || {
        let status = out.status();
        let (start, _) = status["reason"].as_str()?.split_once(" can be skipped")?;
        let (partition, offset) = start.rsplit_once("partition ")?.1.split_once(", offset ")?;
        Some(json!({ "partition": partition.parse::<u64>().ok()?, "offset": offset.parse::<u64>().ok()? }))
    };
    let (position, sent) = publish_until(&node, PAUSE, named_position);
    out.post("skip", position);
    assert_arrive(&node, &target, 1..sent);
}
