//! The lists of clients, subscriptions and retained messages, page by page.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use crate::helpers::answers::{column, list, rows, text};
use crate::helpers::cluster::{Node, node};
use crate::helpers::packets::message;

/// All items, two at a time.
#[track_caller]
fn in_pairs(node: &Node, path: &str) -> Value {
    let first_page = format!("{path}?limit=2");
    assert_eq!(list(&node.get(&first_page)).len(), 2);
    node.all_items(&first_page).into()
}

#[test]
fn pages_hold_every_client_once() {
    let node = node("");
    let ids = ["c0", "c1", "c2", "c3", "c4"];
    let _clients = ids.map(|id| node.client(id).connect());
    assert_eq!(column(&in_pairs(&node, "clients"), "client_id"), json!(ids));
    assert_eq!(node.get("clients/c3")["client_id"], "c3");
}

#[test]
fn an_unknown_client_is_a_problem_document() {
    let response = node("").send(&ApiRequest::new("GET", "clients/nobody"));
    assert_eq!(response.status, 404);
    assert_eq!(response.headers["content-type"], "application/problem+json");
    assert_eq!(response.json()["status"], 404);
    assert_ne!(text(&response.json()["title"]), "");
}

#[test]
fn subscriptions_come_once_each_in_the_order_of_clients_whether_their_sessions_last_or_not() {
    let node = node("");
    let ids = ["c0", "c1", "c2", "c3"];
    let mut clients = Vec::new();
    for (number, id) in ids.into_iter().enumerate() {
        let mut client = if number % 2 == 0 { node.client(id).durable() } else { node.client(id) }.connect();
        for filter in ["t/c", "t/+/a", "$share/g/t/z", "t/b"] {
            client.subscribe(filter, 1);
        }
        clients.push(client);
    }
    let in_order = [(Some("g"), "t/z"), (None, "t/+/a"), (None, "t/b"), (None, "t/c")];
    let of_client = |id: &str| in_order.map(|(share, filter)| json!([id, share, filter, 1]));
    let listed = |path: &str| rows(&in_pairs(&node, path), "client_id share filter qos");
    assert_eq!(listed("subscriptions"), json!(ids.map(of_client).concat()));
    for id in ids {
        assert_eq!(listed(&format!("clients/{id}/subscriptions")), json!(of_client(id)));
    }
}

#[test]
fn retained_messages_come_once_each_in_the_order_of_topics_with_their_payload() {
    let node = node("");
    let topics: Vec<String> = (0..20).map(|number| format!("t/{number:02}")).collect();
    node.publish_all(topics.iter().rev().map(|topic| message(topic, [0, 0xFF]).retained()));
    let expected: Value = topics.iter().map(|topic| json!([topic, "AP8="])).collect();
    assert_eq!(rows(&in_pairs(&node, "retained"), "topic payload"), expected);
}
