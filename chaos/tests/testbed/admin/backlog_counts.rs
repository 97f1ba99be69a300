//! Status, lists, trace, harm and events agree on what waits for a receiver.

use holdfast_chaos::sim::TargetAnswer;
use serde_json::{Value, json};

use super::changes::{HARMLESS, add_users, allowing, apply, delete, device, post, put, removed, user};
use crate::helpers::answers::{assert_says, becomes, encoded, events, fields, list, rows, settled, text};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::integration::Integration;
use crate::helpers::packets::{Properties, message};
use crate::helpers::sessions::{
    MAXIMUM_PACKET_SIZE, MESSAGE_EXPIRY, RECEIVE_MAXIMUM, leave_session, repeated, subscriber,
    wait_until_away,
};
use crate::helpers::target::Target;

const SHARE: &str = "$share/crew/jobs";

#[test]
fn a_share_counts_the_messages_that_came_back_from_a_stuck_member() {
    // Fewer and more than a member holds.
    for (count, held) in [(50, 50), (100, 64)] {
        let node = node("");
        let listed = || rows(&node.get("shared_subscriptions"), "waiting waiting_is_more unacknowledged");
        let path = format!("shared_subscriptions/{}/reset", encoded(SHARE));
        let reset = |to: &str| post(&path, json!({ "to": to })).make_unasked(&node);
        let member = subscriber(node.client("stuck").durable().manual(), SHARE);
        node.publish_all(repeated("jobs", count).chain(repeated("other", 30)));
        becomes(&node, listed, json!([[count - held, false, held]]));
        drop(member);
        becomes(&node, listed, json!([[count, false, 0]]));
        assert_eq!(delete("clients/stuck?forget=true").harm(&node).messages, count as u64);
        assert_eq!(reset("first"), HARMLESS);
        becomes(&node, listed, json!([[count, false, 0]]));
        assert_eq!(reset("now"), [format!("gives up {count} waiting messages of {SHARE}")]);
        becomes(&node, listed, json!([[0, false, 0]]));
    }
}

#[test]
fn only_the_messages_that_will_arrive_count_as_waiting() {
    const NO_LOCAL: u8 = 4;
    let node = node("");
    let expiring = message("jobs", "").with(Properties::default().with_number(MESSAGE_EXPIRY, 5));
    leave_session(node.client("member"), SHARE);
    let reader = node.client("reader").durable();
    let mut stuck = reader.clone().manual().number(RECEIVE_MAXIMUM, 1).connect();
    stuck.subscribe("jobs", 1 | NO_LOCAL);
    node.publish_all(repeated("jobs", 3).chain(std::iter::repeat_n(expiring, 20)));
    stuck.publish_all(repeated("jobs", 7)).disconnect();
    node.sleep(seconds(6));
    // One of the three is in flight.
    assert_eq!(node.get("clients/reader/rates")["waiting"], 2);
    assert_eq!(delete("clients/reader?forget=true").harm(&node).messages, 3);
    assert_eq!(delete("clients/member?forget=true").harm(&node).messages, 10);
    assert_eq!(reader.connect().drain().len(), 3);
    assert_eq!(node.client("member").durable().connect().drain().len(), 10);
}

/// The integration `out`, whose target is down, with 65 messages on t/a beside other traffic. Returns its settings too.
fn retrying(node: &Node, topics: &[&str]) -> (Target, Integration, Value) {
    let target = node.target("target");
    target.script(|_| TargetAnswer::status(503));
    let settings = json!({ "kind": "http", "url": target.url(), "topics": topics, "order_by": "none" });
    let out = node.integration("out").put(settings.clone());
    out.wait_for_state("running");
    let numbered = (0..65).map(|number| message("t/a", json!({ "number": number }).to_string()));
    node.publish_all(numbered.chain(repeated("other", 1_200)));
    out.wait(|status| status["state"] == "retrying" && status["lag"]["messages"] == 65);
    (target, out, settings)
}

/// Waits until nothing waits for an integration, which has then delivered and skipped so many messages.
#[track_caller]
fn wait_for_counts(integration: &Integration, counts: [u32; 2]) {
    integration.wait(|status| {
        status["lag"]["messages"] == 0 && fields(&status["messages"], "delivered skipped") == json!(counts)
    });
}

#[test]
fn a_new_condition_counts_what_it_skips_of_the_messages_that_are_retried() {
    let node = node("");
    let (target, out, mut settings) = retrying(&node, &["t/a"]);
    settings["when"] = "payload.number >= 0".into();
    assert_eq!(put(&out.path, settings.clone()).make_unasked(&node), HARMLESS);
    settings["when"] = "payload.number >= 40".into();
    let narrow = put(&out.path, settings);
    assert_eq!(narrow.needs_yes(&node), ["gives up 40 waiting messages of the integration out"]);
    assert_eq!(events(&node, "backlog_given_up"), json!([]));
    narrow.make(&node);
    let event = &events(&node, "backlog_given_up")[0];
    assert_says(&event["detail"], "gave up a backlog of 40 messages, because its `when` changed");
    target.script(|_| TargetAnswer::status(200));
    wait_for_counts(&out, [25, 40]);
}

#[test]
fn a_removed_filter_for_which_nothing_waits_gives_nothing_up() {
    let node = node("");
    let (target, out, mut settings) = retrying(&node, &["t/a", "t/b"]);
    settings["topics"] = json!(["t/a"]);
    assert_eq!(
        put(&out.path, settings).make_unasked(&node),
        ["ends for the integration out the delivery of t/b"]
    );
    target.script(|_| TargetAnswer::status(200));
    wait_for_counts(&out, [65, 0]);
    assert_eq!(events(&node, "backlog_given_up"), json!([]));
}

fn paused(node: &Node) -> Integration {
    let out = node.integration("out").put(json!({ "kind": "http", "url": "http://down", "topics": ["t/#"] }));
    out.post("pause", json!({}));
    out.wait_for_state("paused");
    out
}

#[test]
fn the_lag_of_an_integration_has_only_its_messages_and_those_of_qos_0_too() {
    let node = node("");
    let out = paused(&node);
    node.publish_all(repeated("other", 1_230));
    let none = json!({ "messages": 0, "messages_are_more": false, "bytes": 0, "seconds": 0 });
    assert_eq!(node.get("integrations/out/status")["lag"], none);
    node.publish_all(repeated("t/a", 28));
    node.publish_all(repeated("t/b", 2).map(|one| one.qos(0)));
    out.wait(|status| status["lag"]["messages"] == 30);
    assert_eq!(node.get("integrations")["items"][0]["status"]["lag"]["messages"], 30);
    let effects = delete(&out.path).needs_yes(&node);
    assert_eq!(effects.last().unwrap(), "gives up 30 waiting messages of the integration out");
}

#[test]
fn a_backlog_that_cleaning_has_kept_is_counted() {
    let node = node("partitions = 1\nretention.bytes = \"1MiB\"");
    leave_session(node.client("away"), "orders");
    node.publish_all(repeated("orders", 3).chain((0..400).map(|_| message("other", [0; 16_000]))));
    node.get_until("cluster", |cluster| cluster["partitions"][0]["first_offset"].as_u64() > Some(3));
    let effects = delete("clients/away?forget=true").make_unasked(&node);
    assert_eq!(effects.last().unwrap(), "gives up 3 waiting messages of that session");
}

#[test]
fn a_backlog_that_needs_several_reads_is_counted_on_every_node() {
    let nodes = settled::<3>("");
    paused(&nodes[0]);
    let large = (0..750).map(|number| message(&format!("t/{number}"), [0; 16_000]));
    nodes[1].publish_all(large.chain(repeated("other", 100)));
    for node in &nodes {
        let effects = apply([removed("integrations", "out")]).effects(node);
        assert_eq!(effects.last().unwrap(), "gives up 750 waiting messages of the integration out");
    }
}

/// The last step of the trace of a client.
fn last_step(node: &Node, client_id: &str, topic: &str) -> Value {
    let trace = node.get_until(&format!("clients/{client_id}/trace?topic={topic}"), |_| true);
    list(&trace["steps"]).last().expect("a step").clone()
}

#[test]
fn a_message_that_was_too_large_or_has_expired_is_not_called_acknowledged() {
    let node = node("");
    let told = |topic: &str| {
        let stored = &node.get(&format!("messages?filter={topic}"))["items"][0];
        let details = node.get(&format!("messages/{}/{}", stored["partition"], stored["offset"]));
        json!([last_step(&node, "small", topic)["passed"], rows(&details["receivers"], "state")[0][0]])
    };
    let small = node.client("small").durable().number(MAXIMUM_PACKET_SIZE, 128);
    subscriber(small.clone(), "t/#").disconnect();
    let old = message("t/old", "").with(Properties::default().with_number(MESSAGE_EXPIRY, 1));
    node.publish_all([message("t/large", [0; 200]), message("t/good", ""), old]);
    node.sleep(seconds(2));
    assert_eq!(told("t/old"), json!([false, "expired"]));

    let client = small.connect();
    becomes(&node, || told("t/good"), json!([true, "acknowledged"]));
    drop(client);
    wait_until_away(&node, "small");
    node.get_until("clients/small", |client| client["backlog"] == 0);
    assert_eq!(["t/large", "t/old"].map(told), [json!([false, "dropped"]), json!([false, "expired"])]);
    node.kill();
    node.start();
    assert_eq!(["t/large", "t/old"].map(told), [json!([null, "unknown"]), json!([null, "unknown"])]);
}

#[test]
fn a_message_that_was_forbidden_for_a_while_is_not_called_acknowledged() {
    let node = node("");
    add_users(&node, &["bob"]);
    node.put("access/roles/reader", allowing("#"));
    apply([user("ann", &["reader"])]).make(&node);
    let mut ann = subscriber(device(&node, "ann").durable(), "t/#");
    let rules = json!([{ "allow": "both", "topic": "#" }, { "deny": "subscribe", "topic": "t/secret" }]);
    node.put("access/roles/reader", json!({ "rules": rules }));
    device(&node, "bob").connect().publish("t/secret", "").publish("t/open", "");
    assert_eq!(ann.message().topic, "t/open");
    becomes(&node, || last_step(&node, "ann", "t/open")["passed"].clone(), true);

    node.put("access/roles/reader", allowing("#"));
    let is_passed = |step: &Value| text(&step["detail"]).contains("has passed") || step["passed"] == true;
    let step = node.until(|| last_step(&node, "ann", "t/secret"), is_passed);
    assert_eq!(step["passed"], Value::Null);
    assert_says(&step["detail"], "may not have been allowed");
}
