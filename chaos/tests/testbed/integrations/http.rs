//! The requests of an HTTP integration: formats, templates, URLs and replies.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::TargetAnswer;
use serde_json::{Value, json};

use super::site::{Folder, http, mistake, subscriber, told};
use super::values::number;
use crate::helpers::answers::text;
use crate::helpers::cluster::node;
use crate::helpers::integration::merged;
use crate::helpers::packets::{Properties, message};

const PAYLOADS: [&[u8]; 8] = [
    b"say \"hi\" \\",
    b"one\r\ntwo",
    b"a\0b",
    b"\xff\xc3(",
    b"",
    "\u{2028}\u{1f30a}".as_bytes(),
    b"${secret:key}",
    b"1,\"qos\":7",
];

const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;

#[test]
fn each_format_gives_back_the_bytes_of_any_payload() {
    let node = node("");
    let batch = json!({ "messages_max": 5 });
    // The settings, and the place of the payload in Base64.
    let formats = [
        ("json", json!({}), "/payload_base64"),
        ("batch", json!({ "batch": batch }), "/payload_base64"),
        ("parsed", json!({ "payload": "json" }), "/payload_base64"),
        ("tbmq", json!({ "format": "tbmq" }), "/payload"),
        ("template", json!({ "template": { "data": ["${payload_base64}"] }, "batch": batch }), "/data/0"),
    ];
    let raw = node.target("raw");
    http(&node, "raw", &raw, json!({ "format": "raw" }));
    let targets = formats.map(|(name, settings, place)| {
        let target = node.target(name);
        http(&node, name, &target, settings.clone());
        (target, settings, place)
    });
    node.publish_all(PAYLOADS.map(|payload| message("t/\"\\", payload)));
    for (target, settings, place) in targets {
        let payload_of = |item: &Value| match item.pointer(place) {
            Some(encoded) => BASE64_STANDARD.decode(text(encoded)).unwrap(),
            None => text(&item["payload"]).into(),
        };
        assert_eq!(
            Vec::from_iter(target.wait_for_messages(8).iter().map(payload_of)),
            PAYLOADS,
            "{settings}"
        );
        let is_batch = settings["batch"].is_object();
        assert!(
            target.requests().iter().all(|request| request.body.starts_with(b"[") == is_batch),
            "{settings}"
        );
    }
    assert_eq!(Vec::from_iter(raw.wait_for_accepted(8).into_iter().map(|request| request.body)), PAYLOADS);
}

#[test]
fn each_format_describes_the_message() {
    const TOPIC: &str = "t/\u{e9} %";
    let node = node("");
    let targets = ["json", "raw", "tbmq"].map(|format| {
        let target = node.target(format);
        http(&node, format, &target, json!({ "format": format }));
        target
    });
    let properties = Properties::default()
        .with_text(CONTENT_TYPE, "text/plain")
        .with_text(RESPONSE_TOPIC, "back")
        .with_text(CORRELATION_DATA, b"\xff")
        .with_user("a", "1")
        .with_user("a", "2&");
    node.client("pump").connect().publish_all([message(TOPIC, "21").qos(2).retained().with(properties)]);
    let [plain, raw, tbmq] = targets.map(|target| target.wait_for_accepted(1).remove(0));
    let timestamp: u64 = raw.header("mqtt-timestamp").unwrap().parse().unwrap();
    let described = json!({
        "id": plain.header("idempotency-key").unwrap(), "topic": TOPIC, "payload": "21", "client_id": "pump", "user": null,
        "qos": 2, "retain": true, "timestamp": timestamp, "content_type": "text/plain", "response_topic": "back",
        "correlation_data": "/w==", "user_properties": [["a", "1"], ["a", "2&"]], "integration": "json",
    });
    assert_eq!(plain.messages(), [described]);
    assert!(plain.header("holdfast-epoch").unwrap().parse::<u64>().is_ok());
    let headers =
        ["content-type", "mqtt-topic", "mqtt-user-properties"].map(|name| raw.header(name).unwrap());
    assert_eq!(headers, ["text/plain", "t/%C3%A9%20%25", "a=1&a=2%26"]);
    let found = tbmq.messages().remove(0);
    let expected = json!({ "payload": "MjE=", "topicName": TOPIC, "clientId": "pump", "eventType": "PUBLISH_MSG", "props": { "a": "2&" } });
    assert_eq!(merged(found.clone(), expected), found);
}

#[test]
fn a_template_keeps_types_and_a_missing_value_makes_a_dead_letter() {
    const LARGE: &str = "1000000000000000000000000000001";
    let node = node("");
    let target = node.target("target");
    let who = json!(["${user:-nobody}", "${topic.2}", 7, {}]);
    let template =
        json!({ "n": "${payload.a.1}", "text": "is ${payload.s}!", "all": "${payload}", "who": who });
    http(&node, "out", &target, json!({ "method": "PUT", "payload": "json", "template": template }));
    let mut letters = subscriber(&node, "$dead_letter/out");
    let payload = r#"{"a": [0, LARGE], "s": "\"\n\u0000${topic}"}"#.replace("LARGE", LARGE);
    node.publish_all([message("t/pump", r#"{"s": 1}"#), message("t/pump", &payload)]);
    assert!(told(&letters.message(), "error").contains("${payload.a.1}"));
    let [request] = &target.wait_for_accepted(1)[..] else { panic!("several requests") };
    assert_eq!(request.method, "PUT");
    let all: Value = serde_json::from_str(&payload).unwrap();
    let expected = json!({ "n": all["a"][1], "text": "is \"\n\0${topic}!", "all": all, "who": ["nobody", "pump", 7, {}] });
    assert_eq!(request.messages(), [expected]);
    assert_eq!(String::from_utf8_lossy(&request.body).matches(LARGE).count(), 2, "no digit is rounded");
}

#[test]
fn a_value_changes_neither_the_shape_of_the_url_nor_the_headers() {
    let node = node("");
    let target = node.target("target");
    let url = "http://target/in/${client_id}/${topic.2}?q=${client_id}";
    http(&node, "out", &target, json!({ "url": url, "headers": { "X-Text": "${payload}" } }));
    let mut letters = subscriber(&node, "$dead_letter/out");
    let mut client = node.client("../admin?x=1#").connect();
    for (topic, payload, reason) in
        [("t/a", "x\r\nX-Admin: 1", "control character"), ("t/..", "x", "`..`"), ("t/", "x", "empty")]
    {
        client.publish(topic, payload);
        assert!(told(&letters.message(), "error").contains(reason), "{reason}");
    }
    client.publish("t/a", "good");
    target.wait_for_accepted(1);
    let [request] = &target.requests()[..] else { panic!("several requests") };
    assert_eq!(request.path, "/in/..%2Fadmin%3Fx%3D1%23/a?q=..%2Fadmin%3Fx%3D1%23");
    assert_eq!(request.header("x-text"), Some("good"));
}

#[test]
fn a_batch_for_several_urls_arrives_once_and_in_order() {
    let node = node("");
    let target = node.target("target");
    let mut statuses = [200, 503].into_iter();
    target.script(move |_| TargetAnswer::status(statuses.next().unwrap_or(200)));
    let batch = json!({ "messages_max": 4, "wait": "10s" });
    let out = http(
        &node,
        "out",
        &target,
        json!({ "url": "http://target/${payload}", "fields": ["payload"], "batch": batch }),
    );
    node.publish_all(["a", "a", "b", "a"].map(|payload| message("t", payload)));
    out.wait_for_counts(json!({ "delivered": 4 }));
    let accepted = Value::from_iter(target.accepted().iter().map(|one| json!([one.path, one.messages()])));
    let [a, b] = ["a", "b"].map(|payload| json!({ "payload": payload }));
    assert_eq!(accepted, json!([["/a", [a, a]], ["/b", [b]], ["/a", [a]]]));
}

#[test]
fn status_404_is_the_fault_of_a_message_only_if_it_chose_the_url() {
    let secrets = Folder::with(&[("key", "kelp")]);
    let node = node(&secrets.setting("access.secrets_dir"));
    let target = node.target("target");
    target.respond_with(404);
    http(&node, "chosen", &target, json!({ "url": "http://target/${topic}" }));
    let fixed = http(&node, "fixed", &target, json!({ "url": "http://target/${secret:key}" }));
    let mut letters = subscriber(&node, "$dead_letter/chosen");
    node.publish_all([message("t", "x")]);
    assert_eq!(told(&letters.message(), "status"), "404");
    assert_eq!(number(&fixed.wait_for_error("misconfigured", "404")["messages"]["dead_letter"]), 0);
}

#[test]
fn the_answer_is_published_to_the_response_topic() {
    let node = node("");
    let target = node.target("target");
    target.script(|request| TargetAnswer::Respond {
        status: 200,
        headers: vec![("Content-Type", "text/plain".to_owned())],
        body: request.body.to_ascii_uppercase(),
    });
    let rules = ["t/#", "back/#"].map(|topic| json!({ "allow": "both", "topic": topic }));
    node.put("access/roles/responder", json!({ "rules": rules }));
    let settings = json!({ "role": "responder", "format": "raw", "reply": { "topic": "${response_topic}" } });
    let out = http(&node, "out", &target, settings);
    let to = |topic| Properties::default().with_text(RESPONSE_TOPIC, topic);
    let mut client = subscriber(&node, "back/pump");
    client.subscribe("door", 1).publish_all([
        message("t", "opens a door").with(to("door")),
        message("t", "asks for none"),
        message("t", "forges an event").with(to("$events/client/x")),
        message("t", "x".repeat(300_000)).with(to("back/pump")),
        message("t", "ping").with(to("back/pump").with_text(CORRELATION_DATA, "7")),
    ]);
    let reply = client.message();
    assert_eq!((reply.text().as_str(), reply.qos), ("PING", 1));
    assert_eq!(
        [CORRELATION_DATA, CONTENT_TYPE].map(|id| reply.properties.text(id).unwrap()),
        ["7", "text/plain"]
    );
    out.wait_for_counts(json!({ "delivered": 3, "dead_letter": 2 }));
}

#[test]
fn a_bad_setting_of_http_is_refused_by_its_name() {
    let secrets = Folder::with(&[]);
    let node = node(&secrets.setting("access.secrets_dir"));
    for (field, settings) in [
        ("url", json!({ "url": "ftp://target" })),
        ("url", json!({ "url": "http://ann:kelp@target" })),
        ("url", json!({ "url": "http://${topic}/" })),
        ("url", json!({ "url": "http://target:99999" })),
        ("url", json!({ "url": "http://target/${nothing}" })),
        ("method", json!({ "method": "CONNECT" })),
        ("headers", json!({ "headers": { "Content-Length": "1" } })),
        ("headers", json!({ "headers": { "Authorization": "kelp" } })),
        ("template", json!({ "template": { "a": "${secret:key}" } })),
        ("fields", json!({ "fields": ["colour"] })),
        ("tls", json!({ "tls": {} })),
        ("messages_max", json!({ "format": "raw", "batch": { "messages_max": 2 } })),
        ("reply.topic", json!({ "reply": { "topic": "a/#" } })),
        ("secrets_dir", json!({ "auth": { "kind": "bearer", "token_file": "../kelp" } })),
        ("timeout", json!({ "timeout": "0s" })),
        ("ulr", json!({ "ulr": 1 })),
        ("role", json!({ "reply": { "topic": "${response_topic}" } })),
    ] {
        let reason = mistake(
            &node,
            merged(json!({ "kind": "http", "topics": ["a"], "url": "http://target" }), settings),
        );
        assert!(reason.contains(field) && !reason.contains("kelp"), "{field}: {reason}");
    }
}
