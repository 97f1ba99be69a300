//! Topic rules. In a cluster they are set on the first node, and apply to the publishers of the second.

use holdfast_node_base::clock::parse_rfc_3339;
use serde_json::{Value, json};

use super::remote_broker::{RemoteBroker, bridge_settings};
use super::site::{REFUSED, echo, forged, refused_by, set_rule, topics, user_properties};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node, nodes};
use crate::helpers::packets::{Message, PUBREC, Properties, message};
use crate::helpers::recording::Series;
use crate::helpers::sessions::{MESSAGE_EXPIRY, subscriber};
use crate::helpers::users::{mentions, merged};

/// Saves the rule `main`, which is for `t/#` unless it has a filter.
#[track_caller]
fn set_main_rule(node: &Node, fields: Value) {
    set_rule(node, "main", merged(json!({ "filter": "t/#" }), fields));
}

fn reader(node: &Node) -> Client {
    subscriber(node.client("reader"), "t/#")
}

/// The problem with which the API refuses a payload.
#[track_caller]
fn problem_of(node: &Node, payload: &str) -> Value {
    let (status, problem) = node.call("POST", "publish", json!({ "topic": "t", "payload": payload }));
    assert_eq!(status, 400, "{problem}");
    problem
}

#[test]
fn the_shortest_expiry_applies_where_the_publisher_sets_none() {
    let [first, second, third] = nodes("");
    set_main_rule(&first, json!({ "expiry": "1h" }));
    set_rule(&first, "short", json!({ "filter": "t/short/#", "expiry": "1s" }));
    third.client("absent").durable().connect().subscribe("t/#", 1).disconnect();
    let retained = [message("t/short", "stale").retained(), message("t/long", "long").retained()];
    second.client("old").version(4).connect().publish_all(retained);
    second.publish_all([
        message("t/short/own", "own").with(Properties::default().with_number(MESSAGE_EXPIRY, 7_200))
    ]);
    third.until(|| topics(&third, "retained?filter=t/%23"), |topics| topics == &["t/long"]);
    let hours = |one: &Message| one.properties.number(MESSAGE_EXPIRY).unwrap().div_ceil(3_600);
    let arrived = third.client("absent").durable().connect().drain();
    let mut arrived: Vec<String> =
        arrived.iter().map(|one| format!("{} for {} h", one.text(), hours(one))).collect();
    arrived.sort();
    assert_eq!(arrived, ["long for 1 h", "own for 2 h"]);
}

#[test]
fn the_sender_cannot_be_forged_while_any_rule_adds_it() {
    let [first, second, third] = nodes("");
    let mut reader = reader(&third);
    set_main_rule(&first, json!({ "filter": "t/named", "add": ["time", "user", "client_id", "client_id"] }));
    let mut client = second.client("pump").login("unverified", "x").connect();
    let mut pass = |message: Message| {
        client.publish_all([message]);
        user_properties(&reader.message())
    };
    let claims = forged(&[
        "holdfast-user",
        "kept",
        "Holdfast_Client_Id",
        "holdfast-time",
        "holdfast.user",
        "holdfast-user ",
    ]);
    for qos in [2, 1, 0] {
        let mut found = pass(message("t/named", "x").qos(qos).with(claims.clone()));
        let time = parse_rfc_3339(found.pop().unwrap().strip_prefix("holdfast-time=").unwrap()).unwrap();
        assert_eq!(found, ["kept=boss", "holdfast-client-id=pump"]);
        assert!(time.abs_diff(second.testbed().wall(second.at)) < 1_000);
    }
    assert_eq!(pass(message("t/other", "").with(claims)), ["kept=boss"]);
    set_main_rule(&first, json!({ "expiry": "1h" }));
    assert_eq!(pass(message("t/other", "").with(forged(&["holdfast-user"]))), ["holdfast-user=boss"]);
}

#[test]
fn a_message_that_fails_any_condition_is_refused_and_reported() {
    let series = Series::begin();
    let [first, second, third] = nodes("");
    let mut reader = reader(&third);
    let mut writer = second.client("writer").connect();
    set_rule(&first, "any", json!({ "filter": "t/#", "require": r"topic.matches(r'^\w{1,16}$')" }));
    set_main_rule(&first, json!({ "require": "payload.speed <= 100" }));
    assert_eq!(writer.puback_code("t", r#"{"speed": 101}"#), REFUSED);
    // The list has only the last sample of a client's refusals.
    assert_eq!(second.refusal_with("main refuses the message: `require` is false")["client_id"], "writer");
    let secret = r#"{"speed": "secret"}"#;
    let too_large = format!(r#"{{"speed": 1}}{}"#, " ".repeat(65_536));
    let payloads: [&[u8]; 6] = [secret.as_bytes(), b"{}", b"", b"\xff", &[b'['; 9_000], too_large.as_bytes()];
    assert_eq!(payloads.map(|payload| writer.puback_code("t", payload)), [REFUSED; 6]);
    assert_eq!(writer.try_publish(message("t", "{}").qos(2)), REFUSED);
    writer.publish_all([message("t", "{}").qos(0)]);
    second.client("old").version(4).connect().publish("t", "{}").publish_all([message("t", "{}").qos(2)]);
    let problem = problem_of(&second, secret);
    assert!(problem["code"] == "topic_rule" && !mentions(&problem, "secret"), "{problem}");
    writer.publish_all([message("t", r#"{"speed": 100}"#).qos(2)]);
    assert_eq!(reader.payloads(1), [r#"{"speed": 100}"#]);
    assert_eq!(series.value(r#"holdfast_topic_rule_refused_total{rule="main"}"#), Some(12.0));
    let scope = &first.get("clients/reader/trace?topic=t")["scope"];
    assert!(mentions(scope, "any") && mentions(scope, "A rule refused a message"), "{scope}");
}

#[test]
fn a_payload_that_subscribers_could_read_differently_is_refused() {
    let node = node("");
    let mut writer = node.client("writer").connect();
    let ambiguous = r#"{"speed": 500, "speed": 50}"#;
    set_main_rule(&node, json!({ "require": "payload.speed <= 100" }));
    assert_eq!(writer.puback_code("t", ambiguous), REFUSED);
    assert!(mentions(&problem_of(&node, ambiguous), "duplicate key"));
    assert!(mentions(&problem_of(&node, "fast"), "not JSON"));
    set_main_rule(&node, json!({ "require": "size(payload_text) < 100" }));
    assert_eq!(writer.puback_code("t", ambiguous), 0);
}

#[test]
fn loops_have_a_budget() {
    let node = node("");
    let mut writer = node.client("writer").connect();
    let numbers = Value::from_iter(0..5_000).to_string();
    set_main_rule(&node, json!({ "require": "payload.all(n, type(n) == double && n >= 0)" }));
    assert_eq!(writer.puback_code("t", &numbers), 0);
    set_main_rule(&node, json!({ "require": "payload.all(n, n in payload) || true" }));
    assert_eq!(["[1, 2]", &numbers].map(|payload| writer.puback_code("t", payload)), [0, REFUSED]);
}

#[test]
fn a_burst_of_costly_messages_lets_other_clients_of_the_worker_pass() {
    let node = node("workers = 1");
    set_main_rule(&node, json!({ "require": "size(payload.map(n, payload)) > 0" }));
    let [mut burst, mut other] = ["burst", "other"].map(|id| node.client(id).connect());
    other.subscribe("mark", 0);
    let costly = message("t", Value::from_iter([1; 400]).to_string()).qos(0);
    let mut marks: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    burst.publish_all(marks.iter().flat_map(|mark| [message("mark", mark).qos(0), costly.clone()]));
    assert_eq!(other.message().text(), marks.remove(0));
    let mut received = other.publish_all([message("mark", "between").qos(0)]).payloads(marks.len() + 1);
    assert_eq!(received.last(), marks.last());
    received.retain(|payload| payload != "between");
    assert_eq!(received, marks);
}

#[test]
fn a_deletion_passes_unless_the_rule_forbids_it() {
    let node = node("");
    let mut writer = node.client("writer").connect();
    let mut retain = |payload| writer.try_publish(message("t", payload).retained());
    set_main_rule(&node, json!({ "require": "false" }));
    assert_eq!(retain(""), 0);
    set_main_rule(&node, json!({ "deny_delete": true }));
    assert_eq!(["x", ""].map(retain), [0, REFUSED]);
}

#[test]
fn a_new_rule_does_not_refuse_the_repeat_of_a_stored_message() {
    let [first, second, _] = nodes("");
    let mut writer = second.client("writer").connect();
    let mut send = |payload| {
        let repeat = Message { dup: true, packet_id: 1, ..message("t", payload).qos(2) };
        writer.send(&repeat.encode(5)).expect(PUBREC).body.split_off(2)
    };
    assert!(send("first").is_empty());
    set_main_rule(&first, json!({ "require": "false" }));
    assert!(send("first").is_empty());
    assert_eq!(send("other"), refused_by("main"));
}

#[test]
fn wills_follow_the_rules_of_the_time_when_they_are_due() {
    let [first, second, third] = nodes("");
    let mut reader = reader(&third);
    let device = |client_id: &str, payload: Value| {
        let will = message("t", payload.to_string()).with(forged(&["holdfast-user"]));
        second.client(client_id).will(will).connect()
    };
    // Each uses a whole budget, so the outbox has to pause and continue.
    let costly = [0, 1, 2, 3, 4, 5].map(|at| device(&format!("costly-{at}"), Value::from_iter([1; 4_000])));
    let good = device("good", json!([1]));
    set_main_rule(
        &first,
        json!({ "require": "payload.all(n, n in payload)", "add": ["client_id"], "expiry": "1h" }),
    );
    drop(costly);
    first.until(|| first.all_items("access/refusals?contains=costly-").len(), |count| *count == 6);
    drop(good);
    let will = reader.message();
    assert_eq!(user_properties(&will), ["holdfast-client-id=good"]);
    assert!(will.properties.number(MESSAGE_EXPIRY).is_some());
}

#[test]
fn a_bridge_makes_a_dead_letter_of_a_refused_message_and_continues() {
    let [first, _, third] = nodes("");
    let mut reader = reader(&third);
    set_main_rule(&first, json!({ "require": "payload == 'good'", "add": ["user", "client_id"] }));
    let remote = RemoteBroker::start(&first, json!({ "in": [{ "filter": "t" }] }));
    let sent = [(1, "bad"), (2, "bad"), (2, "good")];
    remote.send(sent.map(|(qos, payload)| message("t", payload).qos(qos).with(forged(&["holdfast-user"]))));
    let arrived = reader.message();
    assert_eq!(arrived.text(), "good");
    assert_eq!(arrived.properties.user("holdfast-user"), None);
    assert_eq!(arrived.properties.user("holdfast-client-id").unwrap(), "$integration/bridge");
    remote.bridge.wait(|status| status["messages"]["dead_letter"] == 2);
    assert_eq!(topics(&first, "access/topic_rules/main/dead_letters"), ["t"; 2]);
}

#[test]
fn a_rule_with_an_expiry_names_the_integrations_and_views_that_read_its_topics() {
    let node = node("");
    node.integration("bridge").put(bridge_settings(json!({ "out": [{ "filter": "up/#" }] })));
    node.put("kafka/views/uplink", json!({ "topics": ["up/+"] }));
    let readers = |filter| {
        let planned = json!({ "path": "topic_rules/main", "body": { "filter": filter, "expiry": "1m" } });
        let answer = node.post("access/warnings", planned);
        let names = |warning: &Value| warning.as_str().unwrap().rsplit(": ").next().unwrap().to_owned();
        Vec::from_iter(answer["warnings"].as_array().unwrap().iter().map(names))
    };
    assert_eq!(readers("+/a"), ["bridge", "uplink"]);
    assert!(readers("down/#").is_empty());
}

#[test]
fn the_reply_of_an_http_integration_follows_the_rules() {
    let [first, second, third] = nodes("");
    let mut reader = reader(&third);
    set_main_rule(
        &first,
        json!({ "require": "payload == 'good'", "add": ["user", "client_id"], "expiry": "1h" }),
    );
    let target = first.target("echo");
    target.script(echo);
    let settings = json!({ "topics": ["ask"], "format": "raw", "reply": { "topic": "t", "qos": 1 } });
    let integration = first.integration("echo").put_http(&target, settings);
    integration.wait_for_state("running");
    second.publish_all([message("ask", "bad"), message("ask", "good")]);
    let reply = reader.message();
    assert_eq!(reply.text(), "good");
    assert_eq!(user_properties(&reply), ["holdfast-client-id=$integration/echo"]);
    assert!(reply.properties.number(MESSAGE_EXPIRY).is_some());
    integration.wait(|status| mentions(status, "dropped a reply: the topic rule main"));
}

#[test]
fn a_mistake_is_named() {
    let node = node("");
    let cases = [
        (json!({}), "also needs"),
        (json!({ "filter": "a/#/b" }), "topic filter"),
        (json!({ "filter": "" }), "topic filter"),
        (json!({ "filter": "$share/g/a" }), "belongs to the broker"),
        (json!({ "filter": "plant/${user}/#", "require": "false" }), "placeholders"),
        (json!({ "filter": "plant/%c", "require": "false" }), "placeholders"),
        (json!({ "filter": "plant/pump-%u/#", "require": "false" }), "placeholders"),
        (json!({ "filter": "$delayed/#", "require": "false" }), "target of a delayed message"),
        (json!({ "expiry": "0s" }), "expiry"),
        (json!({ "expiry": "1500ms" }), "whole seconds"),
        (json!({ "expiry": 600 }), "expiry: invalid type: integer `600`, expected a string"),
        (json!({ "expire": "1s" }), "unknown field"),
        (json!({ "add": ["name"] }), "client_id"),
        (json!({ "require": "paylod > 1" }), "no variable"),
        (json!({ "require": "payload_text.matches('a([ab]{20}){20}c')" }), "size()"),
        (json!({ "require": "[topic + topic].all(a, a != '')" }), "a loop must"),
        (json!({ "require": "levels.map(a, a + a).all(a, a != '')" }), "a loop must"),
    ];
    for (fields, cause) in cases {
        let (status, problem) =
            node.call("PUT", "access/topic_rules/wrong", merged(json!({ "filter": "a" }), fields));
        assert!(status == 400 && mentions(&problem["detail"], cause), "{cause}: {problem}");
    }
}

#[test]
fn after_a_restart_users_are_named_and_mqtt_3_is_closed_if_the_setting_says_so() {
    let node = node(r#"access.refused_3x = "close""#);
    let bea = node.user_with_role("bea", json!({}));
    set_main_rule(&node, json!({ "add": ["user"], "require": "payload != 'bad'" }));
    node.kill();
    node.start();
    let mut reader = node.client("reader").user(&bea).connect();
    reader.subscribe("#", 0);
    let mut old = node.client("old").version(4).user(&bea).will(message("t/will", "gone")).connect();
    old.publish("t", "good").begin_publish(&message("t", "bad"));
    assert_eq!(old.receive(), None);
    for payload in ["good", "gone"] {
        let arrived = reader.message();
        assert_eq!(arrived.text(), payload);
        assert_eq!(user_properties(&arrived), ["holdfast-user=bea"]);
    }
    node.require_logins();
    node.post(
        "publish",
        json!({ "topic": "t", "user_properties": [{ "name": "holdfast-user", "value": "bea" }] }),
    );
    assert_eq!(user_properties(&reader.message()), ["holdfast-user=$api/key:operator"]);
}
