//! What an operator does with clients over three nodes, and what the nodes say about themselves.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::changes::allowing;
use crate::helpers::answers::{assert_says, becomes, column, encoded, having, list, rows, settled, sorted};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node, nodes_with};
use crate::helpers::packets::message;
use crate::helpers::sessions::{leave_session, wait_until_away};

const SUBSCRIPTION_IDENTIFIER: u8 = 0x0B;

/// Three nodes whose clients may have three subscriptions, and may not use `secret/#`.
fn restricted() -> [Node; 3] {
    let nodes = settled("allow_anonymous = true\nmqtt.subscriptions_max = 3");
    let rules = json!([{ "allow": "both", "topic": "#" }, { "deny": "both", "topic": "secret/#" }]);
    nodes[0].put("access/roles/anonymous", json!({ "rules": rules }));
    nodes
}

/// Gives the client `diver` a subscription. Returns the code of a conflict, or else the status.
fn subscribe_with(node: &Node, subscription: Value) -> Value {
    let (status, answer) = node.call("POST", "clients/diver/subscriptions", subscription);
    if status == 409 { answer["code"].clone() } else { status.into() }
}

fn subscribe(node: &Node, filter: &str) -> Value {
    subscribe_with(node, json!({ "filter": filter, "qos": 1 }))
}

fn unsubscribe(node: &Node, filter: &str) -> u16 {
    node.call("DELETE", &format!("clients/diver/subscriptions?filter={}", encoded(filter)), Value::Null).0
}

/// Kind and name of the last audited actions, the oldest first.
fn audited(node: &Node, count: usize) -> Value {
    let records = node.get("audit");
    let changes: Vec<Value> =
        list(&records).iter().rev().flat_map(|one| list(&one["changes"])).cloned().collect();
    rows(&changes[changes.len() - count..].into(), "kind name")
}

#[test]
fn a_connected_client_gets_and_loses_a_subscription() {
    let [first, second, third] = settled("");
    let mut publisher = third.client("publisher").connect();
    publisher.publish_all([message("t/a", "retained").retained(), message("t/a", "too early")]);
    let diver = first.client("diver");
    for (asked, connect) in
        [(&first, diver.clone()), (&second, diver.clone().version(4)), (&second, diver.durable())]
    {
        let mut client = connect.connect();
        assert_eq!(subscribe(asked, "t/+"), 204);
        assert_eq!(client.payloads(1), ["retained"]);
        for qos in [0, 1] {
            publisher.publish_all([message("t/a", qos.to_string()).qos(qos)]);
            assert_eq!(client.payloads(1), [qos.to_string()]);
        }
        assert_eq!([unsubscribe(asked, "t/+"), unsubscribe(asked, "t/+")], [204, 404]);
        publisher.publish("t/a", "too late");
        // It has got no SUBACK or UNSUBACK either.
        client.expect_nothing().disconnect();
        assert_eq!(audited(asked, 2), json!([["subscribe", "t/+"], ["unsubscribe", "t/+"]]));
    }
}

#[test]
fn an_absent_client_gets_the_messages_from_the_change_on() {
    let [first, second, third] = restricted();
    let share = "$share/divers/shared";
    leave_session(first.client("diver"), "old");
    wait_until_away(&second, "diver");
    third.publish_all([message("new", "retained").retained(), message("new", "too early")]);
    assert_eq!(subscribe_with(&second, json!({ "filter": "new", "qos": 1, "subscription_id": 7 })), 204);
    assert_eq!(unsubscribe(&second, "old"), 204);
    assert_eq!([share, "secret/a"].map(|filter| subscribe(&second, filter)), [204, 204]);
    for topic in ["secret/a", "old", "new", "shared"] {
        third.post("publish", json!({ "topic": topic, "payload": topic }));
    }
    assert_eq!(audited(&third, 1), json!([["publish", "shared"]]));

    let messages = third.client("diver").durable().connect().drain();
    let received =
        messages.iter().map(|one| json!([one.text(), one.properties.number(SUBSCRIPTION_IDENTIFIER)]));
    assert_eq!(sorted(&received.collect()), json!([["new", 7], ["retained", 7], ["shared", null]]));
    wait_until_away(&first, "diver");
    assert_eq!(unsubscribe(&first, share), 204);
    first.get_until("shared_subscriptions", |shares| shares["items"] == json!([]));
}

#[test]
fn a_change_follows_a_client_that_moves_between_nodes() {
    let nodes = settled::<3>("limits.connects.client_id = [\"1000/s\"]");
    let mut _connection = nodes[0].client("diver").durable().connect();
    for turn in 1..10 {
        let topic = format!("t/{turn}");
        let request = ApiRequest::new("POST", "clients/diver/subscriptions");
        let added = nodes[turn / 3 % 3].begin(request.json(&json!({ "filter": topic, "qos": 1 })));
        let mut client = nodes[turn % 3].client("diver").durable().connect();
        assert_eq!(nodes[0].finish(&added).status, 204);
        nodes[2].publish_all([message(&topic, "")]);
        assert_eq!(client.drain().pop().map(|last| last.topic), Some(topic.clone()));
        assert_eq!(unsubscribe(&nodes[0], &topic), 204);
        _connection = client;
    }
}

#[test]
fn a_subscription_keeps_the_rules_and_limits_of_the_client() {
    let [first, second, _] = restricted();
    assert_eq!(subscribe(&second, "kelp"), 404);
    let mut client = first.client("diver").durable().connect();
    assert_eq!(subscribe(&second, "secret/plans"), "not_authorized");
    for invalid in [
        json!({ "filter": "a/#/b", "qos": 1 }),
        json!({ "filter": "", "qos": 1 }),
        json!({ "filter": "a", "qos": 3 }),
        json!({ "filter": "a", "qos": 1, "retain_handling": 3 }),
        json!({ "filter": "a", "qos": 1, "subscription_id": 0 }),
        json!({ "filter": "$share/g/a", "qos": 1, "no_local": true }),
        json!({ "filter": "a", "qos": 1, "x": 1 }),
    ] {
        assert_eq!(subscribe_with(&second, invalid.clone()), 400, "{invalid}");
    }
    let results =
        |filters: &[&str]| filters.iter().map(|filter| subscribe(&second, filter)).collect::<Value>();
    assert_eq!(results(&["a", "b", "c", "d", "a"]), json!([204, 204, 204, "quota_exceeded", 204]));
    client.disconnect();
    wait_until_away(&second, "diver");
    assert_eq!(results(&["d", "a"]), json!(["quota_exceeded", 204]));
}

#[test]
fn a_deleted_client_is_disconnected_and_forgotten_if_asked() {
    let node = node("");
    let diver = node.client("diver").durable();
    let mut client = diver.connect();
    for (path, is_kept) in [("clients/diver", true), ("clients/diver?forget=true", false)] {
        node.delete(path);
        client.wait_until_closed();
        client = diver.connect();
        assert_eq!(client.session_present, is_kept);
    }
}

#[test]
fn several_clients_are_disconnected_at_once() {
    let nodes = settled::<3>("");
    let ids = ["a", "b", "c"];
    for (forget, action) in [(false, "disconnect"), (true, "forget")] {
        let clients: [Client; 3] = std::array::from_fn(|at| nodes[at].client(ids[at]).durable().connect());
        nodes[0].get_until("clients?state=connected", |page| list(page).len() == 3);
        let answer =
            nodes[0].post("disconnect", json!({ "client_ids": ["a", "b", "c", "nobody"], "forget": forget }));
        assert_eq!(answer, json!({ "done": ids, "unknown": ["nobody"], "failed": [] }));
        for mut client in clients {
            client.wait_until_closed();
        }
        assert_eq!(ids.map(|id| nodes[1].client(id).durable().connect().session_present), [!forget; 3]);
        assert_eq!(audited(&nodes[0], 3), json!(ids.map(|id| [action, id])));
    }
    let too_many: Vec<String> = (0..1_001).map(|number| number.to_string()).collect();
    assert_eq!(nodes[0].call("POST", "disconnect", json!({ "client_ids": too_many })).0, 400);
}

#[test]
fn any_node_shows_the_settings_of_all_with_their_sources() {
    let usual = "partitions = 2\nsession_groups = 1\n";
    let other = format!("{usual}mqtt.receive_maximum = 7\nmqtt.packet_bytes_max = \"8192KiB\"");
    let [_, second, _] = nodes_with([usual, usual, &other]);
    second.ok(
        "PATCH",
        "access/limits",
        json!({ "client": { "subscribes": ["1000/s"] }, "sessions_max": 5_000 }),
    );
    let settings = second.get_until("settings", |settings| settings["missing_nodes"] == json!([]));
    let values = |key: &str| having(&settings, "key", key)[0]["values"].clone();

    let maximum = values("mqtt.receive_maximum");
    let expected = json!([["1000", "default"], ["1000", "default"], ["7", "file"]]);
    assert_eq!(sorted(&rows(&maximum, "value source")), expected);
    assert_says(&having(&maximum, "source", "file")[0]["origin"], "/holdfast.toml:5");
    for (key, value) in [("limits.client.subscribes", "1000/s"), ("mqtt.sessions_max", "5000")] {
        assert_eq!(
            rows(&values(key), "value source origin"),
            json!(vec![json!([value, "cluster", null]); 3])
        );
    }
    let differing = having(&having(&settings, "differs", true), "per_node", false);
    assert_eq!(column(&differing, "key"), json!(["mqtt.receive_maximum"]));
}

#[test]
fn the_other_nodes_answer_for_one_that_is_lost() {
    let [first, _, last] = settled("allow_anonymous = true");
    first.put("access/roles/anonymous", allowing("kelp"));
    first.put("access/users/ann", json!({}));
    assert!(last.client("stranger").login("ann", "wrong").try_connect().is_err());
    assert_eq!(rows(&first.get("access/refusals"), "client_id node"), json!([["stranger", 3]]));
    let _diver = last.client("diver").durable().connect();
    last.kill();
    for path in ["settings", "listeners", "access/refusals"] {
        first.get_until(path, |answer| answer["missing_nodes"] == json!([3]));
    }
    becomes(&first, || subscribe(&first, "kelp"), 204);
    first.publish_all([message("kelp", "deep")]);
    assert_eq!(first.client("diver").durable().connect().payloads(1), ["deep"]);
}
