//! The parts of a whole node work together in the testbed.

use holdfast_chaos::sim::TargetAnswer;
use serde_json::{Value, json};

use crate::helpers::cluster::{node, nodes, seconds};
use crate::helpers::packets::message;

#[test]
fn a_session_and_its_backlog_are_seen_at_each_node_and_outlive_theirs() {
    let [first, second, third] = nodes("");
    first.client("diver").durable().connect().subscribe("kelp/#", 1).disconnect();
    second.publish_all([message("kelp/forest", "hello")]);
    first.kill();
    third.sleep(seconds(15));
    third.get_until("clients/diver", |client| client["client_id"] == "diver");
    assert_eq!(third.all_items("messages?filter=kelp/%23")[0]["topic"], "kelp/forest");
    assert_eq!(third.client("diver").durable().connect().payloads(1), ["hello"]);
    first.start();
    first.get_until("health", |health| health["findings"] == json!([]));
}

#[test]
fn a_user_logs_in_with_the_password_that_the_api_has_stored() {
    let node = node("");
    node.put("access/roles/all", json!({ "rules": [{ "allow": "both", "topic": "#" }] }));
    node.put("access/users/ann", json!({ "password": "a long secret", "roles": ["all"] }));
    assert_eq!(node.client("a").login("ann", "another one").try_connect().err(), Some(Some(0x87)));
    node.client("a").login("ann", "a long secret").connect().subscribe("t", 1).publish("t", "1").message();
}

#[test]
fn an_integration_waits_for_its_target_and_goes_on_after_a_restart() {
    let node = node("");
    let target = node.target("target");
    target.script(|_| TargetAnswer::status(503));
    let integration = node.integration("out").put_http(&target, json!({}));
    integration.wait_for_state("running");
    node.publish_all((0..3).map(|number| message("t/a", number.to_string())));
    integration.wait_for_state("retrying");
    node.sleep(seconds(600));
    node.stop();
    node.start();
    target.script(|_| TargetAnswer::status(200));
    let payloads: Vec<Value> = target.wait_for_messages(3).iter().map(|one| one["payload"].clone()).collect();
    assert_eq!(payloads, ["0", "1", "2"]);
}
