//! A request that changes nothing names the nodes that have not confirmed what it repeats.

use holdfast_chaos::sim::{ApiRequest, ApiResponse};
use serde_json::{Value, json};

use super::site::import;
use crate::helpers::cluster::{Node, nodes};
use crate::helpers::users::allow;

/// Four saves and four removals, then an import and the question of `apply` for the nodes that are behind.
fn requests() -> Vec<ApiRequest> {
    let saves = [
        ApiRequest::new("PATCH", "access/users/ann").json(&json!({ "disabled": true })),
        ApiRequest::new("PUT", "access/roles/kept").json(&allow(&[])),
        ApiRequest::new("PUT", "access/blocks/user/bob").json(&json!({})),
        ApiRequest::new("POST", "integrations/kept/pause").json(&json!({})),
    ];
    let removals = ["access/roles/gone", "access/users/gone", "access/blocks/user/gone", "integrations/gone"];
    let others = [
        import([json!({ "user": "imported", "no_password": true })]),
        ApiRequest::new("POST", "apply").json(&json!({ "resources": [] })),
    ];
    saves.into_iter().chain(removals.map(|path| ApiRequest::new("DELETE", path))).chain(others).collect()
}

/// The status of each request, and the nodes that it names as pending.
fn send_all(node: &Node) -> (Vec<u16>, Vec<Value>) {
    let pending = |response: &ApiResponse| response.json()["pending"].as_array().cloned().unwrap_or_default();
    let responses = requests().into_iter().map(|request| node.send(&request));
    responses.map(|response| (response.status, Value::from(pending(&response)))).unzip()
}

#[test]
fn a_repeat_names_the_node_that_is_still_pending() {
    let [node, _, frozen] = nodes(r#"cluster.lease = "5m""#);
    let republish = json!({ "kind": "republish", "topics": ["a"], "publish": { "topic": "b" } });
    for name in ["kept", "gone"] {
        node.put(&format!("access/roles/{name}"), allow(&["#"]));
        node.put(&format!("integrations/{name}"), republish.clone());
    }
    for path in ["users/ann", "users/gone", "users/imported", "blocks/user/gone"] {
        node.put(&format!("access/{path}"), json!({}));
    }
    node.testbed().set_frozen(frozen.at, true);
    let is_led_by_another = |group: &Value| group["leader"].as_u64().is_some_and(|leader| leader != 3);
    node.get_until("cluster", |view| {
        view["session_groups"].as_array().unwrap().iter().all(is_led_by_another)
    });
    for round in ["changes", "repeats"] {
        let (statuses, pending) = send_all(&node);
        assert_eq!(statuses[..8], [202; 8], "{round}");
        assert_eq!(pending, vec![json!([3]); 10], "{round}");
    }
    node.testbed().set_frozen(frozen.at, false);
    let confirmed = (vec![204, 204, 204, 204, 404, 404, 404, 404, 200, 200], vec![json!([]); 10]);
    node.until(|| send_all(&node), |found| *found == confirmed);
}
