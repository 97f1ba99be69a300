//! Saving what is stored already.

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::changes::{AdmittingService, allowing, apply, resource};
use crate::helpers::answers::{column, having, settled};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node};

/// What an apply does with each resource.
#[track_caller]
fn actions(node: &Node, resources: &Value) -> Value {
    column(&node.post("apply", json!({ "resources": resources }))["results"], "action")
}

#[test]
fn an_unchanged_provider_keeps_its_clients_on_all_nodes_and_a_changed_one_does_not() {
    let nodes = settled::<3>("");
    let _service = nodes[0].add(AdmittingService);
    let mut provider = json!({ "roles": ["all"], "http": { "url": "http://127.0.0.1:9" } });
    nodes[0].put("access/roles/all", allowing("#"));
    nodes[0].put("access/providers/service", provider.clone());
    let mut clients = nodes.each_ref().map(|node| node.client("").login("ann", "kelp").connect());

    nodes[1].put("access/providers/service", provider.clone());
    let exported = having(&having(&nodes[0].get("export"), "kind", "providers"), "name", "service");
    assert_eq!(actions(&nodes[2], &exported), json!(["none"]));
    for client in &mut clients {
        client.expect_nothing();
    }
    provider["position"] = 3.into();
    apply([resource("providers", "service", provider)]).make(&nodes[2]);
    assert_eq!(clients.each_mut().map(Client::wait_until_closed), [Some(0x87); 3]);
}

#[test]
fn a_secret_is_sealed_anew_after_the_key_has_changed() {
    let key = NamedTempFile::new().unwrap();
    std::fs::write(&key, Vec::from_iter(0..32)).unwrap();
    let node = node(&format!("access.key_file = {:?}", key.path()));
    let auth = json!({ "kind": "bearer", "token": "s3cr3t" });
    let orders = json!({ "kind": "http", "topics": ["t"], "url": "http://down", "auth": auth });
    let resources = json!([resource("integrations", "orders", orders)]);
    assert_eq!(actions(&node, &resources), json!(["create"]));
    assert_eq!(actions(&node, &resources), json!(["none"]));
    node.kill();
    std::fs::write(&key, Vec::from_iter(32..64)).unwrap();
    node.start();
    assert_eq!(actions(&node, &resources), json!(["update"]));
}
