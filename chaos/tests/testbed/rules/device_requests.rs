//! Requests to devices over the admin API. The asked node ignores its replicas, and the devices are on the others.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::{ApiRequest, Exchange};
use serde_json::{Value, json};

use super::site::set_rule;
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node, nodes_and_one_without_replicas};
use crate::helpers::packets::{Message, Properties, message};
use crate::helpers::recording::Series;
use crate::helpers::sessions::{MESSAGE_EXPIRY, subscriber};
use crate::helpers::users::{NOT_AUTHORIZED, allow, mentions, merged};

const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;

/// Three nodes whose anonymous clients may do everything.
fn site() -> [Node; 3] {
    let all = nodes_and_one_without_replicas("allow_anonymous = true");
    all[0].put("access/roles/anonymous", allow(&["#"]));
    all
}

fn request(topic: &str, fields: Value) -> ApiRequest {
    ApiRequest::new("POST", "request").json(&merged(json!({ "topic": topic }), fields))
}

fn device(node: &Node, client_id: &str, filter: &str) -> Client {
    subscriber(node.client(client_id), filter)
}

/// The answer to a request, at QoS 1.
fn answer(request: &Message, payload: impl AsRef<[u8]>) -> Message {
    let correlation = request.properties.text(CORRELATION_DATA).expect("Correlation Data");
    let topic = request.properties.text(RESPONSE_TOPIC).expect("a Response Topic");
    message(&topic, payload).with(Properties::default().with_text(CORRELATION_DATA, correlation))
}

/// Waits for the next request, and answers it.
#[track_caller]
fn answer_next(device: &mut Client, payload: &str) {
    let request = device.message();
    device.publish_all([answer(&request, payload)]);
}

#[track_caller]
fn payload_of(node: &Node, asked: &Exchange) -> Vec<u8> {
    let response = node.finish(asked);
    assert_eq!(response.status, 200, "{}", response.text());
    BASE64_STANDARD.decode(response.json()["payload"].as_str().expect("a payload")).expect("Base64")
}

/// Asks on each topic at once, lets the devices act, and compares the code and a part of the detail of each timeout.
#[track_caller]
fn expect_timeouts(node: &Node, cases: &[(&str, &str, &str)], act: impl FnOnce()) {
    let ask = |(topic, ..): &(&str, &str, &str)| node.begin(request(topic, json!({ "timeout_seconds": 2 })));
    let asked: Vec<Exchange> = cases.iter().map(ask).collect();
    act();
    for ((topic, code, text), asked) in cases.iter().zip(asked) {
        let response = node.finish(&asked);
        let problem = response.json();
        let has_cause = problem["code"] == *code && mentions(&problem["detail"], text);
        assert!(response.status == 504 && has_cause, "{topic}: {problem}");
    }
}

#[test]
fn each_request_gets_its_own_whole_answer_on_any_node() {
    let all = site();
    let mut device = device(&all[1], "pump", "pump");
    for qos in 0..=2 {
        let fields = |node: &Node| json!({ "payload": node.at.to_string(), "timeout_seconds": 9 });
        let asked = all.each_ref().map(|node| node.begin(request("pump", fields(node))));
        let requests = [(); 3].map(|()| device.message());
        device.publish("response/pump", "without Correlation Data");
        for request in requests.iter().rev() {
            assert!((1..=9).contains(&request.properties.number(MESSAGE_EXPIRY).unwrap()));
            device.publish_all([answer(request, request.payload.repeat(300_000)).qos(qos)]);
        }
        for (node, asked) in all.iter().zip(&asked) {
            assert!(payload_of(node, asked) == node.at.to_string().repeat(300_000).as_bytes());
        }
    }
}

#[test]
fn a_device_of_3_1_1_answers_on_a_named_topic_and_never_by_a_retained_message() {
    let [first, _, third] = site();
    let mut device = first.client("old").version(4).connect();
    device.subscribe("in", 1).publish_all([message("out", "stored").retained(), message("out", "earlier")]);
    let asked = third.begin(request("in", json!({ "payload": "ping", "response_topic": "out" })));
    assert_eq!(device.payloads(1), ["ping"]);
    device
        .publish_all([message("out", "state").retained()])
        .publish("out", b"\xff\0")
        .publish("out", "second");
    assert_eq!(payload_of(&third, &asked), b"\xff\0");
}

#[test]
fn a_device_below_a_mount_point_answers() {
    let [first, _, third] = site();
    let tenant = third.user_with_role("tenant", json!({ "mount_point": "t/${user}/" }));
    let mut device = first.client("mounted").user(&tenant).connect();
    device.subscribe("pump", 1);
    let asked = third.begin(request("t/tenant/pump", json!({ "mount_point": "t/tenant/" })));
    answer_next(&mut device, "on");
    assert_eq!(payload_of(&third, &asked), b"on");
    assert_eq!(asked.response().json()["topic"], "t/tenant/response/pump");
}

#[test]
fn a_timeout_says_why() {
    let series = Series::begin();
    let [first, second, third] = site();
    let reader =
        third.user_with_role("reader", json!({ "rules": [{ "allow": "subscribe", "topic": "why/mute" }] }));
    let [mut silent, mut retains] = ["silent", "retains"].map(|id| device(&first, id, &format!("why/{id}")));
    let mut stuck = first.client("stuck").manual().connect();
    stuck.subscribe("why/stuck", 1);
    let mut mute = first.client("mute").user(&reader).connect();
    mute.subscribe("why/mute", 1);
    let mut revoked = first.client("revoked").user(&third.user_with_role("revoked", json!({}))).connect();
    revoked.subscribe("why/revoked", 1);
    third.put("access/roles/revoked", json!({}));
    let _others = [device(&second, "logger", "why/#"), device(&second, "member", "$share/g/why/member")];
    let mut refused = second.client("refused").user(&reader).connect();
    assert_eq!(refused.suback_code("why/refused"), NOT_AUTHORIZED);
    second.client("away").durable().connect().subscribe("why/away", 1).disconnect();
    let cases = [
        ("nobody", "absent", "No client has a subscription"),
        ("why/away", "absent", "away is not connected"),
        ("why/refused", "forbidden", "refused was not allowed to subscribe"),
        ("why/revoked", "forbidden", "revoked may not read"),
        ("why/mute", "forbidden", "mute may not publish to response/why/mute"),
        ("why/stuck", "undelivered", "not acknowledged by stuck"),
        ("why/silent", "unanswered", "silent has received the message, and acknowledged it"),
        ("why/member", "unanswered", "$share/g/why/member"),
        ("why/retains", "unanswered", "1 message on response/why/retains had the retain flag"),
        ("why/other", "unanswered", "Its filter is why/#"),
    ];
    expect_timeouts(&third, &cases, || {
        mute.message();
        assert_eq!(mute.puback_code("response/why/mute", "x"), NOT_AUTHORIZED);
        let request = retains.message();
        retains.publish_all([answer(&request, "state").retained()]);
    });
    assert_eq!(series.value(r#"holdfast_device_requests_total{result="forbidden"}"#), Some(3.0));
    assert!(mentions(&third.get("clients/away/trace?topic=why/away")["sentence"], "has expired"));
    let mut returned = second.client("away").durable().connect();
    silent.publish("why/away", "later");
    assert_eq!(returned.payloads(1), ["later"]);
}

#[test]
fn an_observer_does_not_hide_that_the_device_is_absent() {
    let [first, second, third] = site();
    let mut observer = device(&first, "observer", "hall/+/command");
    observer.subscribe("#", 0);
    second.client("press").durable().connect().subscribe("hall/7/#", 1).disconnect();
    let cases = [
        ("unheard", "absent", "observer reads it through #"),
        ("hall/7/command", "absent", "press is not connected"),
    ];
    expect_timeouts(&third, &cases, || ());
}

#[test]
fn topic_rules_apply_to_requests_and_answers() {
    let [first, second, _] = site();
    for (name, topic) in [("asked", "ruled"), ("answered", "response/ruled")] {
        set_rule(&first, name, json!({ "filter": topic, "require": "payload.speed <= 100" }));
    }
    let mut device = device(&first, "ruled", "ruled");
    let speed = |speed: u32| json!({ "speed": speed }).to_string();
    let ask =
        |value| second.begin(request("ruled", json!({ "payload": speed(value), "timeout_seconds": 2 })));
    assert_eq!(second.finish(&ask(101)).json()["code"], "topic_rule");
    let asked = ask(7);
    let request = device.message();
    device.publish_all([answer(&request, speed(101)).qos(0)]);
    assert!(mentions(&second.finish(&asked).json()["detail"], "A topic rule refused the answer of ruled"));
    device.disconnect();
    assert_eq!(second.finish(&ask(7)).json()["code"], "absent");
}

#[test]
fn a_bad_request_names_its_cause() {
    let node = node("");
    let cases = [
        (json!({ "topic": "a/#" }), "wildcard"),
        (json!({ "response_topic": "+" }), "wildcard"),
        (json!({ "response_topic": "a" }), "differ"),
        (json!({ "response_topic": "$SYS/a" }), "reserved"),
        (json!({ "topic": "$delayed/1/a" }), "delayed"),
        (json!({ "retain": true }), "retain"),
        (json!({ "timeout_seconds": 0 }), "1 to 20"),
        (json!({ "timeout_seconds": 21 }), "1 to 20"),
        (json!({ "qos": 3 }), "qos"),
        (json!({ "mount_point": "t/" }), "begin with"),
        (json!({ "mount_point": "a" }), "end with"),
    ];
    for (fields, cause) in cases {
        let response = node.send(&request("a", fields));
        assert!(response.status == 400 && mentions(&response.json()["detail"], cause), "{}", response.text());
    }
}

#[test]
fn a_token_needs_both_topics_and_learns_only_timeout() {
    let node = node("");
    let may_ask = json!({ "allow": "publish", "topic": "ask/+" });
    node.put(
        "access/roles/erp",
        json!({ "rules": [may_ask, { "allow": "subscribe", "topic": "response/#" }] }),
    );
    node.require_logins();
    let erp = node.operator_token(json!({ "payloads": true, "topic_roles": ["erp"] }));
    let mut device = device(&node, "device", "ask/a");
    device.subscribe("other", 1);
    let refused = [
        request("other", json!({})).token(&erp),
        request("ask/a", json!({ "response_topic": "secret" })).token(&erp),
        request("ask/a", json!({})).token(&node.operator_token(json!({ "payloads": false }))),
        request("ask/a", json!({}))
            .token(&node.operator_token(json!({ "payloads": true, "role": "viewer" }))),
    ];
    assert_eq!(refused.map(|request| node.send(&request).status), [403; 4]);
    device.expect_nothing();
    let (status, problem) = node.post_with_token(&erp, "request", json!({ "topic": "ask/nobody" }));
    assert_eq!((status, &problem["code"], &problem["detail"]), (504, &json!("timeout"), &json!("timeout")));

    let ask = || node.begin(request("ask/a", json!({})).token(&erp));
    let asked = ask();
    answer_next(&mut device, "yes");
    assert_eq!(payload_of(&node, &asked), b"yes");
    let asked = ask();
    let request = device.message();
    node.put("access/roles/erp", json!({ "rules": [may_ask] }));
    device.publish_all([answer(&request, "no longer allowed")]);
    assert_eq!(node.finish(&asked).status, 403);
}
