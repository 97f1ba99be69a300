//! Every way into the log against the checks of a new message, on one node.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::remote_broker::RemoteBroker;
use super::site::{echo, set_rule, topics, wait_for_counts};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{Message, message};
use crate::helpers::recording::Series;
use crate::helpers::users::{Login, mentions};

/// The last levels of the topics. All but the first fail one check, at QoS 1 and with RETAIN.
const CASES: [&str; 7] = ["good", "secret", "unretained", "qos0", "ruled", "a/b/c/d", "large"];
const REFUSED_CASES: u64 = CASES.len() as u64 - 1;

fn strict_role() -> Value {
    json!({ "rules": [], "first_match": [
        { "deny": ["publish"], "topic": "+/in/secret" },
        { "deny": ["publish"], "topic": "+/in/unretained", "retain": true },
        { "deny": ["publish"], "topic": "+/in/qos0", "qos": [1, 2] },
        { "allow": ["publish", "read"], "topic": "#" },
    ] })
}

/// A node with the limits, the role and the rule of the cases, and the user `strict`.
fn site() -> (Node, Login) {
    let node = node("partitions = 2\nmqtt = { payload_bytes_max = 64, topic_levels_max = 5 }");
    let strict = node.user_with_role("strict", strict_role());
    set_rule(&node, "ruled", json!({ "filter": "+/in/ruled", "require": "payload > 1" }));
    (node, strict)
}

fn payload(case: &str) -> String {
    match case {
        "ruled" => "1".to_owned(),
        "large" => "2".repeat(65),
        _ => "2".to_owned(),
    }
}

fn messages(prefix: &str) -> [Message; CASES.len()] {
    CASES.map(|case| message(&format!("{prefix}/in/{case}"), payload(case)).retained())
}

/// The cases below this level that the log has after a while, in alphabetical order.
fn stored(node: &Node, entrance: &str) -> Vec<String> {
    node.sleep(seconds(3));
    let prefix = format!("{entrance}/in/");
    let topics = topics(node, &format!("messages?filter={entrance}/%23"));
    let mut cases: Vec<String> = topics.iter().map(|topic| topic.replace(&prefix, "")).collect();
    cases.sort();
    cases
}

/// Publishes the cases below `in/`, where no check applies.
fn publish_sources(node: &Node) {
    for case in CASES {
        node.post("publish", json!({ "topic": format!("in/{case}"), "payload": payload(case) }));
    }
}

#[test]
fn a_client_is_checked_with_and_without_a_delay() {
    let (node, strict) = site();
    for (prefix, entrance) in [("client", "client"), ("$delayed/1/delayed", "delayed")] {
        for message in messages(prefix) {
            let mut client = node.client("").user(&strict).connect();
            client.begin_publish(&message);
            client.receive();
        }
        assert_eq!(stored(&node, entrance), ["good"]);
    }
}

#[test]
fn a_will_is_checked() {
    let (node, strict) = site();
    for will in messages("will") {
        drop(node.client("").user(&strict).will(will).try_connect());
    }
    assert_eq!(stored(&node, "will"), ["good"]);
}

#[test]
fn a_will_whose_retain_flag_is_denied_when_it_is_due_is_not_published() {
    let (node, _) = site();
    let late = node.user_with_role("late", json!({}));
    let [good, _, unretained, ..] = messages("late");
    let mut client = node.client("late").user(&late).will(unretained).connect();
    node.put("access/roles/late", strict_role());
    client.disconnect_with_will();
    node.client("late").user(&late).will(good).connect().disconnect_with_will();
    assert_eq!(stored(&node, "late"), ["good"]);
}

#[test]
fn a_republished_message_is_checked() {
    let (node, _) = site();
    let publish = json!({ "topic": "republish/${topic}", "retain": true });
    let settings = json!({ "kind": "republish", "topics": ["in/#"], "role": "strict", "publish": publish });
    let integration = node.integration("republish").put(settings);
    publish_sources(&node);
    wait_for_counts(&integration, &[("delivered", 1), ("dead_letter", REFUSED_CASES)]);
    assert_eq!(stored(&node, "republish"), ["good"]);
}

#[test]
fn a_reply_is_refused_counted_and_shown() {
    let series = Series::begin();
    let (node, _) = site();
    let target = node.target("echo");
    target.script(echo);
    let reply = json!({ "topic": "reply/${topic}", "qos": 1 });
    let settings = json!({ "topics": ["in/#"], "role": "strict", "format": "raw", "reply": reply });
    let integration = node.integration("reply").put_http(&target, settings);
    publish_sources(&node);
    let status = wait_for_counts(&integration, &[("delivered", CASES.len() as u64)]);
    assert_eq!(stored(&node, "reply"), ["good", "large", "unretained"]);
    let denials =
        status["errors"].as_array().unwrap().iter().filter(|error| mentions(&error["error"], "QoS"));
    assert_eq!(Vec::from_iter(denials.map(|error| &error["count"])), [2]);
    assert_eq!(series.value(r#"holdfast_messages_dropped_total{reason="not_authorized"}"#), Some(2.0));
    assert_eq!(node.refusal_with("reply/in/")["client_id"], "$integration/reply");
}

#[test]
fn the_message_of_a_bridge_is_checked() {
    let (node, _) = site();
    let remote = RemoteBroker::start(&node, json!({ "role": "strict", "in": [{ "filter": "bridge/#" }] }));
    remote.send(messages("bridge"));
    let status = remote.bridge.wait(|status| status["messages"]["dead_letter"] == REFUSED_CASES);
    for cause in ["RETAIN", "payload_bytes_max", "topic rule ruled"] {
        assert!(mentions(&status["errors"], cause), "{cause}: {status}");
    }
    assert_eq!(stored(&node, "bridge"), ["good"]);
}

#[test]
fn the_routes_that_test_a_message_agree() {
    let (node, _) = site();
    let access = |topic: &str, qos: Option<u8>, retain: bool| {
        let question =
            json!({ "user": "strict", "action": "publish", "topic": topic, "qos": qos, "retain": retain });
        node.post("access/test", question)
    };
    let is_allowed = |case: &&str| access(&format!("test/in/{case}"), Some(1), true)["allowed"] == true;
    assert_eq!(Vec::from_iter(CASES.into_iter().filter(is_allowed)), ["good", "ruled", "large"]);
    assert_eq!(access("test/in/qos0", None, false)["allowed"], true);
    assert!(access("test/in/unretained", None, true).to_string().contains(r#""retain":true"#));
    for (topic, cause) in [
        ("test/in/a/b/c/d", "topic_levels_max"),
        ("$SYS/a", "belongs to the broker"),
        ("$delayed/soon/a", "whole number"),
    ] {
        let decision = access(topic, None, false);
        assert!(decision["allowed"] == false && mentions(&decision["refusal"], cause), "{decision}");
    }
    let is_accepted = |case: &&str| {
        let message = json!({ "topic": format!("test/in/{case}"), "payload": payload(case) });
        node.post("access/topic_rule_test", json!({ "message": message, "user": "strict" }))["accepted"]
            == true
    };
    assert_eq!(
        Vec::from_iter(CASES.into_iter().filter(is_accepted)),
        ["good", "secret", "unretained", "qos0"]
    );
}

#[test]
fn the_api_and_its_requests_are_checked() {
    let (node, _) = site();
    node.require_logins();
    let token = node.operator_token(json!({ "payloads": true, "topic_roles": ["strict"] }));
    let retain = |topic: &str, payload: &str| {
        node.post_with_token(&token, "publish", json!({ "topic": topic, "payload": payload, "retain": true }))
            .0
    };
    let statuses = CASES.map(|case| retain(&format!("api/in/{case}"), &payload(case)));
    assert_eq!(statuses, [204, 403, 403, 403, 400, 400, 204]);
    assert_eq!(retain("api/in/unretained", ""), 403, "a deletion");
    assert_eq!(retain("$delayed/1/api/in/unretained", "2"), 403);
    let ask = |case| {
        node.post_with_token(&token, "request", json!({ "topic": format!("api/in/{case}"), "payload": "1" }))
            .0
    };
    assert_eq!(["secret", "qos0", "ruled"].map(ask), [403, 403, 400]);
    let letters = node.send(&ApiRequest::new("GET", "shared_dead_letters/crew").token(&token));
    assert!(mentions(&letters.json()["detail"], "$dead_letter_shared/crew/#"));
    assert_eq!(stored(&node, "api"), ["good", "large"]);
}
