//! Lines for InfluxDB and `_bulk`, defaults with a type, and the condition `when`.

use holdfast_chaos::sim::TargetRequest;
use holdfast_node_base::logged_message::parse_time;
use serde_json::{Value, json};

use super::numbered::publish_to;
use super::site::{Folder, http, subscriber, test_error, told};
use super::values::{assert_mentions, mentions, number};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::node;
use crate::helpers::integration::merged;
use crate::helpers::packets::message;
use crate::helpers::target::response;

#[test]
fn each_write_api_gets_its_request() {
    let secrets = Folder::with(&[("token", "t0k")]);
    let node = node(&secrets.setting("access.secrets_dir"));
    let point = json!({
        "kind": "influx", "auth": { "kind": "bearer", "token_file": "token" }, "measurement": "m",
        "tags": { "none": "${topic.9:-}" }, "time": "${payload.at:=1700000000}",
        "fields": { "f": "${payload}", "n": "${payload.x:=null}", "s": "\"${payload}\"", "t": "${retain}", "u": "${payload}u" },
    });
    for (name, settings, path, login) in [
        (
            "one",
            json!({ "database": "a&b", "retention_policy": "week" }),
            "/write?db=a%26b&rp=week",
            "Token t0k",
        ),
        (
            "two",
            json!({ "bucket": "b", "org": "o" }),
            "/api/v2/write?precision=ns&bucket=b&org=o",
            "Token t0k",
        ),
        (
            "three",
            json!({ "api": 3, "database": "d" }),
            "/api/v3/write_lp?precision=nanosecond&db=d",
            "Bearer t0k",
        ),
    ] {
        let target = node.target(name);
        let out = http(&node, name, &target, merged(point.clone(), settings));
        node.publish_all([message("t", "7")]);
        out.wait_for_counts(json!({ "delivered": 1 }));
        let [request] = &target.requests()[..] else { panic!("several requests") };
        assert_eq!((request.path.as_str(), request.header("authorization")), (path, Some(login)));
        assert_eq!(
            String::from_utf8_lossy(&request.body),
            "m f=7,s=\"7\",t=false,u=7u 1700000000000000000\n"
        );
    }
}

#[test]
fn a_server_that_refuses_all_publishers_is_waited_for() {
    let node = node("");
    let target = node.target("target");
    target.script(|_| response(400, "Please provide either orgID or org"));
    let settings =
        json!({ "kind": "influx", "bucket": "b", "measurement": "m", "fields": { "v": "${payload}" } });
    let out = http(&node, "out", &target, settings);
    assert_mentions(&test_error(&out, "database"), "orgID");
    node.publish_all([message("t/first", "0")]);
    out.wait_for_counts(json!({ "dead_letter": 1 }));
    for device in 0..3 {
        node.publish_all(vec![message(&format!("t/{device}"), "1"); 50]);
    }
    assert_mentions(&out.wait_for_state("misconfigured")["reason"], "several publishers");
    node.get_until("health", |health| mentions(health, "several publishers"));
    target.respond_with(204);
    assert_eq!(out.wait_for_counts(json!({ "delivered": 150, "dead_letter": 1 }))["state"], "running");
}

/// The numbers of a request to `_bulk`. An action precedes each of them.
fn readings(request: &TargetRequest) -> Vec<u64> {
    let lines = serde_json::Deserializer::from_slice(&request.body).into_iter::<Value>();
    lines.skip(1).step_by(2).map(|line| number(&line.expect("a line of JSON")["reading"])).collect()
}

#[test]
fn failed_items_of_a_bulk_request_are_retried_or_dead_letters() {
    let node = node("");
    let target = node.target("target");
    let mut statuses_of_3 = [429, 503].into_iter();
    target.script(move |request| {
        let items = readings(request).into_iter().map(|reading| {
            let status = match reading {
                3 => statuses_of_3.next().unwrap_or(201),
                5 => 400,
                7 => 409,
                _ => 201,
            };
            json!({ "create": { "status": status, "error": { "type": "bad", "reason": "no", "value": "HALF" } } })
        });
        let body = json!({ "errors": true, "items": Vec::from_iter(items) }).to_string();
        // Half of a surrogate pair in the error of one item must not hide the results of the others.
        let is_batch = readings(request).len() > 1;
        response(200, if is_batch { body.replacen("HALF", r"\ud800", 1) } else { body })
    });
    let settings = json!({
        "url": "http://target/plant/_bulk", "format": "ndjson", "payload": "json",
        "action": { "create": { "_id": "${id}" } }, "template": { "@timestamp": "${time}", "reading": "${payload}" },
    });
    let out = http(&node, "out", &target, settings);
    let mut letters = subscriber(&node, "$dead_letter/out");
    out.command("pause");
    publish_to(&node, 0..10, 1);
    out.command("resume");
    out.wait_for_counts(json!({ "delivered": 9, "dead_letter": 1 }));
    let mut seen =
        Vec::from_iter(target.requests().iter().flat_map(readings).filter(|reading| *reading != 5));
    seen.sort_unstable();
    assert_eq!(seen, [0, 1, 2, 3, 3, 3, 4, 6, 7, 8, 9]);
    assert!(told(&letters.message(), "error").ends_with("bad: no"));
    assert_eq!(target.requests()[0].header("content-type"), Some("application/x-ndjson"));
}

#[test]
fn defaults_have_their_type_and_a_condition_selects_messages() {
    let node = node("");
    let target = node.target("target");
    let template = [
        "${payload.n:=0}",
        "${payload.n:=null}",
        "${payload.n:-0}",
        "${payload.c}",
        "${time}",
        "${timestamp}",
    ];
    let when = "payload.c > 30 && client_id.startsWith('pump')";
    let out = http(&node, "out", &target, json!({ "when": when, "template": template }));
    node.client("valve").connect().publish("t", r#"{"c": 40}"#);
    let payloads: [&[u8]; 5] = [br#"{"c": 30}"#, b"{}", br#"{"c": "hot"}"#, b"\xff", br#"{"c": 30.5}"#];
    node.client("pump-7").connect().publish_all(payloads.map(|payload| message("t", payload)));
    let status = out.wait_for_counts(json!({ "delivered": 1, "skipped": 3, "dead_letter": 2 }));
    assert_mentions(&status["errors"], "`when` fails");
    let values = target.requests()[0].messages();
    assert_eq!(values[..4], *list(&json!([0, null, "0", 30.5])));
    assert_eq!(parse_time(text(&values[4]), 0), Some(number(&values[5])));
    assert_eq!(out.command("preview")["messages"], 1);
}
