//! Integrations of the kind `republish`.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::site::{crash_and_start, fill_disk, mistake, republish, runner_and_other, subscriber};
use super::values::{assert_mentions, column, mentions};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{Node, node, nodes};
use crate::helpers::integration::{Integration, merged};
use crate::helpers::packets::message;

/// The User Property that names each rule which a message has passed.
const PASSED: &str = "holdfast-republished-by";

/// Saves a rule that republishes the messages of `source` as they are.
#[track_caller]
fn copy(node: &Node, name: &str, source: &str, topic: &str) -> Integration {
    republish(node, name, source, json!({ "topic": topic }), json!({}))
}

#[track_caller]
fn send(node: &Node, topic: &str, payload: impl ToString) {
    node.publish_all([message(topic, payload.to_string())]);
}

#[track_caller]
fn logged(node: &Node, filter: &str) -> Vec<Value> {
    let filter = filter.replace('#', "%23").replace('+', "%2B");
    node.all_items(&format!("messages?limit=1000&filter={filter}"))
}

/// The payloads in the log, by topic.
#[track_caller]
fn outputs(node: &Node, filter: &str) -> Value {
    let mut found = serde_json::Map::new();
    for item in logged(node, filter) {
        let payload = BASE64_STANDARD.decode(text(&item["payload"])).expect("Base64");
        let of_topic = found.entry(text(&item["topic"])).or_insert(json!([]));
        of_topic.as_array_mut().expect("a list").push(String::from_utf8_lossy(&payload).into());
    }
    found.into()
}

/// The messages in the log with their properties.
#[track_caller]
fn details(node: &Node, filter: &str) -> Vec<Value> {
    let detail = |item: &Value| node.get(&format!("messages/{}/{}", item["partition"], item["offset"]));
    logged(node, filter).iter().map(detail).collect()
}

fn user_properties<'a>(message: &'a Value, name: &str) -> Vec<&'a str> {
    let named = list(&message["properties"]["user_properties"]).iter().filter(|one| one["name"] == name);
    named.map(|one| text(&one["value"])).collect()
}

/// What a trace says that a rule does with the last message of a topic.
#[track_caller]
fn trace(node: &Node, name: &str, topic: &str) -> Value {
    let path = format!("clients/%24integration%2F{name}/trace?topic={topic}");
    let last_step = || list(&node.get(&path)["steps"]).last().cloned().unwrap_or_default();
    node.until(last_step, |step| step["step"] == "republished")["detail"].clone()
}

#[test]
fn a_new_rule_applies_to_the_past_and_only_a_seek_repeats_it() {
    let node = node("");
    let save = |when: &str| {
        let publish =
            json!({ "topic": "house/${topic.2}/celsius", "value": "payload.temperature", "retain": true });
        republish(&node, "celsius", "sensors/+", publish, json!({ "when": when, "start": "-7d" }))
    };
    send(&node, "sensors/attic", json!({ "temperature": 21.5 }));
    let rule = save("has(payload.temperature)");
    send(&node, "sensors/door", json!({ "open": true }));
    rule.wait_for_counts(json!({ "delivered": 1, "skipped": 1 }));
    assert_eq!(column(&logged(&node, "house/#"), "retain"), [true]);
    let previews = &rule.command("preview")["requests"];
    assert_eq!(column(list(previews), "destination"), ["house/attic/celsius (QoS 1, retained)"]);
    assert_eq!(previews[0]["body"], "21.5");
    assert_mentions(&trace(&node, "celsius", "sensors/attic"), "republishes it as 1 message");
    assert_mentions(&trace(&node, "celsius", "sensors/door"), "does not meet `when`");

    save("payload.temperature > 0");
    send(&node, "sensors/attic", json!({ "temperature": 22 }));
    rule.wait_for_counts(json!({ "delivered": 2 }));
    assert_eq!(outputs(&node, "house/#"), json!({ "house/attic/celsius": ["21.5", "22"] }));
    rule.post("seek", json!({ "to": "earliest" }));
    rule.wait_for_counts(json!({ "delivered": 4 }));
    assert_eq!(outputs(&node, "house/#"), json!({ "house/attic/celsius": ["21.5", "22", "21.5", "22"] }));
    node.get_until("topics", |topics| mentions(topics, "\"house\""));
}

#[test]
fn a_deletion_is_copied_but_gives_no_computed_value() {
    let node = node("");
    let copy = republish(&node, "copy", "lamp", json!({ "topic": "lamps/copy", "retain": true }), json!({}));
    let publish = json!({ "topic": "lamps/wrap", "retain": true, "value": "{'raw': payload}" });
    let wrap = republish(&node, "wrap", "lamp", publish, json!({}));
    node.publish_all(["21", ""].map(|payload| message("lamp", payload).retained()));
    copy.wait_for_counts(json!({ "delivered": 2 }));
    wrap.wait_for_counts(json!({ "delivered": 1, "skipped": 1 }));
    assert_eq!(
        outputs(&node, "lamps/+"),
        json!({ "lamps/copy": ["21", ""], "lamps/wrap": [r#"{"raw":21}"#] })
    );
}

#[test]
fn a_list_gives_all_its_outputs_or_one_dead_letter() {
    let node = node("");
    let publish = json!({ "topic": "items/${item.id}", "value": "{'site': payload.site, 'at': index, 'half': 1.0 / item.n}" });
    let rule = republish(&node, "lists", "lists", publish, json!({ "each": "${payload.all}" }));
    let good = json!({ "id": "a", "n": 2 });
    let with_level = |level: &str| json!([good, { "id": level, "n": 1 }]);
    let mut bad =
        ["a/b", "+", "#", "\0"].map(|level| (with_level(level), "cannot be a topic level")).to_vec();
    bad.extend([
        (with_level("\n"), "control character"),
        (with_level(&"x".repeat(5_000)), "too long"),
        (json!([good, { "id": "b", "n": 0 }]), "infinity"),
        (json!([good, { "id": "b" }]), "lacks a field"),
        (json!([good, { "n": 1 }]), "no value for ${item.id}"),
        (json!(vec![&good; 1_001]), "more than 1000 elements"),
        (json!(7), "no list"),
    ]);
    for elements in
        bad.iter().map(|(elements, _)| elements).chain(&[json!([]), json!([good, { "id": 7, "n": 1 }])])
    {
        send(&node, "lists", json!({ "site": "north", "all": elements }));
    }
    node.publish_all([message("lists", "").retained()]);
    rule.wait_for_counts(json!({ "delivered": 1, "skipped": 2, "dead_letter": bad.len() }));
    let expected = json!({ "items/a": [r#"{"at":0,"half":0.5,"site":"north"}"#], "items/7": [r#"{"at":1,"half":1,"site":"north"}"#] });
    assert_eq!(outputs(&node, "items/#"), expected);
    let letters = details(&node, "$dead_letter/lists");
    assert_eq!(letters.len(), bad.len());
    for (letter, (_, cause)) in letters.iter().zip(bad) {
        assert!(user_properties(letter, "error")[0].contains(cause), "{cause}: {}", letter["properties"]);
    }
}

#[test]
fn the_role_limits_outputs_and_a_retry_publishes_what_it_had_refused() {
    let node = node("");
    let allow = |topic: &str| {
        let rules =
            json!([{ "allow": "subscribe", "topic": "route" }, { "allow": "publish", "topic": topic }]);
        node.put("access/roles/router", json!({ "rules": rules }));
    };
    allow("open/routed");
    let rule = republish(
        &node,
        "route",
        "route",
        json!({ "topic": "${payload}/routed" }),
        json!({ "role": "router" }),
    );
    node.publish_all(["closed", "$SYS", "open"].map(|level| message("route", level)));
    rule.wait_for_counts(json!({ "delivered": 1, "dead_letter": 2 }));
    assert_eq!(outputs(&node, "+/routed"), json!({ "open/routed": ["open"] }));
    allow("+/routed");
    rule.command("dead_letters/retry");
    let status = rule.wait_for_counts(json!({ "delivered": 2, "dead_letter": 3 }));
    assert_mentions(&status["errors"], "belongs to the broker");
    assert_eq!(outputs(&node, "+/routed"), json!({ "open/routed": ["open"], "closed/routed": ["closed"] }));
}

#[test]
fn a_rule_that_stops_at_an_oversized_output_goes_on_after_a_skip() {
    let node = node("mqtt.payload_bytes_max = \"8KiB\"");
    let publish = json!({ "topic": "double", "value": "payload + payload" });
    let rule = republish(&node, "double", "single", publish, json!({ "dead_letter": "stop" }));
    node.publish_all(["a", &"b".repeat(5_000), "c"].map(|payload| message("single", payload)));
    assert_mentions(&rule.wait_for_state("misconfigured")["reason"], "mqtt.payload_bytes_max");
    let oversized = &logged(&node, "single")[1];
    let position = json!({ "partition": oversized["partition"], "offset": oversized["offset"] });
    rule.wait(|status| status["oldest"] == position);
    assert_eq!(outputs(&node, "double"), json!({ "double": ["aa"] }));
    rule.post("skip", position);
    rule.wait_for_counts(json!({ "delivered": 2 }));
    assert_eq!(outputs(&node, "double"), json!({ "double": ["aa", "cc"] }));
}

#[test]
fn topic_rules_check_and_complete_outputs() {
    let node = node("");
    let rule =
        republish(&node, "speeds", "wishes", json!({ "topic": "speed" }), json!({ "each": "${payload}" }));
    let limit =
        json!({ "filter": "speed", "require": "payload <= 100", "expiry": "1h", "add": ["client_id"] });
    node.put("access/topic_rules/limit", limit);
    send(&node, "wishes", "[50]");
    send(&node, "wishes", "[60, 101]");
    rule.wait_for_counts(json!({ "delivered": 1, "dead_letter": 1 }));
    let [output] = &details(&node, "speed")[..] else { panic!("not one output") };
    assert!(output["expires"].is_string(), "{output}");
    assert_eq!(user_properties(output, "holdfast-client-id"), ["$integration/speeds"]);
    assert_mentions(&trace(&node, "speeds", "wishes"), "topic rule limit refuses");
    node.get_until("access/refusals?contains=speeds", |refusals| refusals["items"] != json!([]));
}

#[test]
fn outputs_wait_while_the_disk_is_full() {
    let node = node("");
    let rule = copy(&node, "copy", "a", "b");
    rule.command("pause");
    send(&node, "a", "1");
    fill_disk(&node);
    rule.command("resume");
    assert_mentions(&rule.wait_for_state("retrying")["reason"], "disk is full");
    node.testbed().set_disk_full(node.at, false);
    rule.wait_for_counts(json!({ "delivered": 1 }));
    assert_eq!(outputs(&node, "b"), json!({ "b": ["1"] }));
}

/// Three nodes that ask the leader for all that they read.
fn nodes_without_replicas() -> [Node; 3] {
    let nodes = nodes("");
    for node in &nodes {
        let mut testbed = node.testbed();
        testbed.kill(node.at);
        testbed.ignore_local_replicas(node.at);
        testbed.restart(node.at);
    }
    nodes.iter().for_each(Node::wait_until_ready);
    nodes
}

fn assert_a_ring_ends(node: &Node) {
    let there = copy(node, "there", "ring/a", "ring/b");
    republish(node, "back", "ring/b", json!({ "topic": "ring/a", "value": "client_id" }), json!({}));
    let claims = json!([{ "name": PASSED, "value": "there" }, { "name": "unit", "value": "C" }]);
    let first = json!({
        "topic": "ring/a", "payload": "first", "user_properties": claims, "content_type": "text/plain", "expiry_seconds": 600,
    });
    node.post("publish", first);
    assert_mentions(
        &there.wait_for_counts(json!({ "delivered": 1, "skipped": 1 }))["errors"][0]["error"],
        "ring",
    );
    assert_eq!(
        outputs(node, "ring/+"),
        json!({ "ring/a": ["first", "$integration/there"], "ring/b": ["first"] })
    );
    assert_eq!(details(node, "ring/b")[0]["properties"]["content_type"], "text/plain");
    let last = &details(node, "ring/a")[1];
    assert_eq!(user_properties(last, PASSED), ["there", "back"]);
    assert_eq!(user_properties(last, "unit"), ["C"]);
    assert!(last["properties"]["content_type"].is_null() && last["expires"].is_string(), "{last}");
}

#[test]
fn a_ring_ends_and_a_publisher_cannot_claim_to_have_passed_a_rule() {
    assert_a_ring_ends(&node(""));
    assert_a_ring_ends(&nodes_without_replicas()[2]);
}

#[test]
fn a_chain_ends_after_eight_rules() {
    let node = node("");
    let link =
        |at: usize| copy(&node, &format!("rule-{at}"), &format!("chain/{at}"), &format!("chain/{}", at + 1));
    let rules: [_; 9] = std::array::from_fn(link);
    send(&node, "chain/0", "x");
    rules[8].wait_for_counts(json!({ "dead_letter": 1 }));
    assert_eq!(
        outputs(&node, "chain/+"),
        Value::from_iter((0..9).map(|at| (format!("chain/{at}"), json!(["x"]))))
    );
}

#[test]
fn a_mistake_is_refused_with_its_cause() {
    let node = node("");
    for (cause, settings) in [
        ("feed itself", json!({ "publish": { "topic": "in/${payload.to}" } })),
        ("limit it with a `role`", json!({ "publish": { "topic": "${payload.to}" } })),
        ("without wildcards", json!({ "publish": { "topic": "out/#" } })),
        ("belongs to the broker", json!({ "publish": { "topic": "$events/x" } })),
        ("belongs to the broker", json!({ "publish": { "topic": "$delayed/5/in/x" } })),
        ("secret", json!({ "publish": { "topic": "out/${secret:key}" } })),
        ("no variable `item`", json!({ "publish": { "topic": "out", "value": "item" } })),
        ("this is CEL", json!({ "publish": { "topic": "out", "value": "${payload.c}" } })),
        ("publish.qos", json!({ "publish": { "topic": "out", "qos": 3 } })),
        ("use `start`", json!({ "publish": { "topic": "out" }, "retained": true })),
        ("no such field", json!({ "publish": { "topic": "out" }, "order_by": "client" })),
        ("missing field `publish`", json!({})),
    ] {
        let reason = mistake(&node, merged(json!({ "kind": "republish", "topics": ["in/+"] }), settings));
        assert!(reason.contains(cause), "{cause}: {reason}");
    }
}

#[test]
fn each_output_is_in_the_log_once_and_in_order_after_a_kill_and_a_freeze() {
    const PART: usize = 120;
    let nodes = nodes_without_replicas();
    let settings = json!({ "each": "${payload}", "window": 16 });
    republish(&nodes[0], "out", "t/+", json!({ "topic": "u/${topic.2}/${index}" }), settings);
    for (first, is_killed) in [(0, true), (PART, false)] {
        let (epoch, runner, other) = runner_and_other(&nodes, "out");
        let rule = other.integration("out");
        let mut watcher = subscriber(other, "u/#");
        rule.command("pause");
        other.publish_all(
            (first..first + PART).map(|n| message(&format!("t/{}", n % 4), format!("[{n},{n}]"))),
        );
        let resume = other.begin(ApiRequest::new("POST", "integrations/out/resume").json(&json!({})));
        // The first outputs are stored, and the cursor lags behind them.
        watcher.message();
        drop((resume, watcher));
        if is_killed {
            crash_and_start(runner);
        } else {
            runner.testbed().set_frozen(runner.at, true);
            rule.wait(|status| status["epoch"].as_u64() > Some(epoch) && status["node"] != runner.at + 1);
            runner.testbed().set_frozen(runner.at, false);
            runner.wait_until_ready();
        }
        rule.wait(|status| status["state"] == "running" && status["lag"]["messages"] == 0);
    }
    let of_topic = |topic: usize| Value::from_iter((topic..2 * PART).step_by(4).map(|n| n.to_string()));
    let expected = (0..8).map(|at| (format!("u/{}/{}", at / 2, at % 2), of_topic(at / 2)));
    assert_eq!(outputs(&nodes[0], "u/#"), Value::from_iter(expected));
}
