//! Payloads as devices write them, and the errors of conditions, on one node.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::site::{REFUSED, refused_by, set_rule, topics, wait_for_counts};
use crate::helpers::cluster::{Node, node};
use crate::helpers::integration::Integration;
use crate::helpers::packets::{PUBACK, PUBREC, message};
use crate::helpers::recording::Series;
use crate::helpers::sessions::MAXIMUM_PACKET_SIZE;
use crate::helpers::users::{mentions, merged};

const LETTERS: &str = "integrations/out/dead_letters";
const REQUEST_PROBLEM_INFORMATION: u8 = 0x17;

fn republish_settings(more: Value) -> Value {
    merged(json!({ "kind": "republish", "topics": ["t"], "publish": { "topic": "out" } }), more)
}

/// Saves the integration `out`, from `t` to `out`.
fn republish(node: &Node, more: Value) -> Integration {
    node.integration("out").put(republish_settings(more))
}

fn publish<const COUNT: usize>(node: &Node, payloads: [&str; COUNT]) {
    node.publish_all(payloads.map(|payload| message("t", payload)));
}

#[test]
fn a_value_is_computed_from_a_payload_as_it_is() {
    let node = node("");
    let mut reader = node.client("reader").connect();
    reader.subscribe("out", 0);
    let numbers = r#"{"id":1795292668348461057,"v":14.649999618530273}"#;
    let cases = [
        ("payload.data", &*format!(r#"{{"data":{numbers}}}"#), numbers),
        ("payload.c * 9 / 5 + 32", r#"{"c":21}"#, "69.8"),
        ("round(abs(payload.c), 1)", "\u{feff}{\"c\":-21.46}\0", "21.5"),
        ("payload.split(';')[1].trim()", "a; b ", "b"),
    ];
    for (at, (value, payload, output)) in cases.into_iter().enumerate() {
        let topic = format!("t/{at}");
        let settings = json!({ "topics": [topic], "publish": { "topic": "out", "value": value } });
        node.integration(&format!("out-{at}")).put(republish_settings(settings));
        node.publish_all([message(&topic, payload)]);
        assert_eq!(reader.payloads(1), [output]);
    }
}

#[test]
fn a_rule_compares_large_integers_exactly_and_says_where_json_is_broken() {
    let node = node("");
    set_rule(&node, "owner", json!({ "filter": "t", "require": "payload.owner == 1795292668348461057" }));
    let mut client = node.client("").connect();
    let owned = r#"{"owner":1795292668348461057}"#;
    let payloads = [owned, &format!("\u{feff}{owned}\0"), r#"{"owner":1795292668348461100}"#];
    assert_eq!(payloads.map(|payload| client.puback_code("t", payload)), [0, 0, REFUSED]);
    let (_, problem) =
        node.call("POST", "publish", json!({ "topic": "t", "payload": r#"{"t":21.5,"h":nan}"# }));
    assert!(mentions(&problem, "the payload is not JSON") && mentions(&problem, "column 16"), "{problem}");
}

#[test]
fn a_template_reads_json_behind_a_byte_order_mark() {
    let node = node("");
    let target = node.target("target");
    let settings = json!({ "when": "payload.c > 30", "template": r#"{"t":"${payload.c}"}"# });
    let integration = node.integration("out").put_http(&target, settings);
    publish(&node, ["\u{feff}{\"c\":31}", "{\"c\":32}\0", "\u{feff}{\"c\":3}"]);
    wait_for_counts(&integration, &[("delivered", 2), ("skipped", 1)]);
    assert_eq!(target.messages(), [json!({ "t": 31 }), json!({ "t": 32 })]);
}

#[test]
fn an_expression_beyond_its_limits_makes_a_dead_letter_and_a_large_message_does_not() {
    let node = node(r#"mqtt.packet_bytes_max = "4MiB""#);
    let when = format!("payload.c > 30 || size([payload_text]{}[0]) > 0", ".map(a, a + a)".repeat(8));
    let integration =
        republish(&node, json!({ "when": when, "publish": { "topic": "out", "value": "payload.c" } }));
    let items = vec![r#"{"a":1}"#; 100_000].join(",");
    node.publish_all([31, 29].map(|c| message("t", format!(r#"{{"items":[{items}],"c":{c}}}"#))));
    wait_for_counts(&integration, &[("delivered", 1), ("dead_letter", 1)]);
    assert!(mentions(&node.all_items(LETTERS)[0]["error"], "`when` fails"));
}

#[test]
fn errors_of_a_condition_are_counted_and_found() {
    let series = Series::begin();
    let node = node("");
    let integration = republish(&node, json!({ "when": "payload.t > 10", "when_error": "skip" }));
    publish(&node, [r#"{"t":"21.5"}"#; 50]);
    publish(&node, [r#"{"other":1}"#]);
    assert_eq!(wait_for_counts(&integration, &[("skipped", 51)])["when_errors"], 50);
    assert_eq!(series.value(r#"holdfast_integration_when_errors_total{integration="out"}"#), Some(50.0));
    node.finding_when("integration_when_errors", |finding| finding["subject"] == "out");
    republish(&node, json!({ "when": "double(payload.t) > 10" }));
    node.finding_when("integration_when_errors", Value::is_null);
}

/// An integration of a kind whose condition fails on the second of three messages.
fn fail_once(node: &Node, settings: Value, dead_letter: &str) -> Integration {
    let settings = merged(settings, json!({ "when": "payload.t > 10", "dead_letter": dead_letter }));
    let integration = node.integration(dead_letter).put(settings);
    publish(node, [r#"{"t":11}"#, r#"{"t":"12"}"#, r#"{"t":13}"#]);
    integration
}

#[test]
fn such_errors_make_dead_letters_by_default() {
    for is_http in [false, true] {
        let node = node("partitions = 2");
        let target = node.target("target");
        let http = json!({ "kind": "http", "url": target.url(), "topics": ["t"] });
        let settings = if is_http { http } else { republish_settings(json!({})) };
        wait_for_counts(
            &fail_once(&node, settings.clone(), "publish"),
            &[("delivered", 2), ("dead_letter", 1)],
        );
        assert_eq!(topics(&node, "integrations/publish/dead_letters"), ["t"]);

        let stopped = fail_once(&node, settings, "stop");
        let status = stopped.wait(|status| {
            let is_held = mentions(&status["reason"], &format!("offset {}:", status["oldest"]["offset"]));
            status["state"] == "misconfigured" && status["messages"]["delivered"] == 1 && is_held
        });
        assert!(mentions(&status["reason"], "`when` fails"), "{status}");
        stopped.post("skip", status["oldest"].clone());
        wait_for_counts(&stopped, &[("delivered", 2)]);
    }
}

#[test]
fn a_dead_letter_of_an_integration_is_retried_once_unless_asked() {
    let node = node("");
    let integration = republish(&node, json!({ "when": "payload.t > 10", "when_error": "dead_letter" }));
    publish(&node, [r#"{"t":"12"}"#]);
    wait_for_counts(&integration, &[("dead_letter", 1)]);
    republish(&node, json!({ "when": "double(payload.t) > 10" }));
    let at_once =
        [(); 3].map(|()| node.begin(ApiRequest::new("POST", &format!("{LETTERS}/retry")).json(&json!({}))));
    let mut counts = at_once.each_ref().map(|asked| node.finish(asked).json()["retried"].as_u64().unwrap());
    counts.sort_unstable();
    assert_eq!(counts, [0, 0, 1]);
    let retry = |body| integration.post("dead_letters/retry", body);
    assert_eq!(retry(json!({})), json!({ "retried": 0, "skipped": 1 }));
    let [letter] = &node.all_items(LETTERS)[..] else { panic!("there is one dead letter") };
    assert!(letter["retried"].is_string(), "{letter}");
    assert_eq!(retry(json!({ "again": true })), json!({ "retried": 1 }));
    assert_eq!(
        retry(json!({ "from": letter["position"], "to": letter["position"] })),
        json!({ "retried": 1 })
    );
    wait_for_counts(&integration, &[("delivered", 3)]);
    assert_eq!(node.call("GET", "integrations/nobody/dead_letters", Value::Null).0, 404);
}

#[test]
fn a_likely_mistake_is_saved_with_a_warning() {
    let node = node("");
    let rules = [
        (json!({ "filter": "plant/*/command", "expiry": "1h" }), "the wildcards of MQTT"),
        (json!({ "filter": "plant//#", "expiry": "1h" }), "empty level"),
        (json!({ "filter": "plant/a ", "expiry": "1h" }), "white space"),
        (json!({ "filter": "ids", "require": r"payload_text.matches(r'^\d+$')" }), "[0-9]"),
    ];
    for (rule, warning) in rules {
        let answer = node.post("access/warnings", json!({ "path": "topic_rules/a", "body": rule }));
        assert!(mentions(&answer, warning), "{rule}: {answer}");
        set_rule(&node, "a", rule);
    }
    let settings = republish_settings(json!({ "when": r"user.matches(r'^[\w-]{1,32}$')" }));
    assert!(mentions(&node.post("integrations/out/warnings", json!({ "settings": settings })), "0-9"));
    node.integration("out").put(settings);
}

#[test]
fn a_refusal_names_its_rule_unless_the_client_declines_or_has_no_room() {
    let node = node("");
    let rules = ["the-first-rule-of-the-line-in-hall-1", "the-second-rule-of-the-line-in-hall-2"];
    for (at, rule) in rules.into_iter().enumerate() {
        set_rule(&node, rule, json!({ "filter": format!("t/{at}"), "require": "payload == 'hidden'" }));
    }
    let plain = node.client("a");
    let declines = node.client("b").number(REQUEST_PROBLEM_INFORMATION, 0);
    let small = node.client("c").number(MAXIMUM_PACKET_SIZE, 48);
    for (connect, is_named) in [(plain, true), (declines, false), (small, false)] {
        let mut client = connect.connect();
        for sent in [message("t", "x"), message("t/0", "x"), message("t/1", "x").qos(2)] {
            client.begin_publish(&sent);
        }
        assert_eq!(client.expect(PUBACK).body, [0, 1]);
        for (kind, rule) in [PUBACK, PUBREC].into_iter().zip(rules) {
            assert_eq!(
                client.expect(kind).body[2..],
                if is_named { refused_by(rule) } else { vec![REFUSED] }
            );
        }
    }
}
