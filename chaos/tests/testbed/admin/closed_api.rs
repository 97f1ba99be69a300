//! Once MQTT has access control, the admin API needs a credential too.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::{ApiRequest, ApiResponse};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::helpers::answers::{assert_says, becomes, column, settled};
use crate::helpers::cluster::{Node, node};
use crate::helpers::packets::message;

fn get_as_stranger(node: &Node, path: &str) -> ApiResponse {
    node.send(&ApiRequest::new("GET", path).without_token())
}

#[track_caller]
fn assert_closed(node: &Node) {
    let reads = ["retained", "messages", "clients", "health", "cluster", "login", "settings", "/mqtt"];
    let changes = [
        ApiRequest::new("PUT", "admins/eve")
            .json(&json!({ "role": "admin", "password": "kelp and seaweed" })),
        ApiRequest::new("PUT", "access/users/eve").json(&json!({ "roles": [] })),
        ApiRequest::new("POST", "tokens").json(&json!({ "name": "eve", "role": "admin" })),
    ];
    for request in reads.map(|path| ApiRequest::new("GET", path)).into_iter().chain(changes) {
        let response = node.send(&request.clone().without_token());
        assert_eq!(response.status, 401, "{request}");
        assert_eq!(response.json()["code"], "no_administrator", "{request}");
        assert_says(&response.json()["detail"], "holdfast admin add NAME");
    }
    assert_eq!(node.send(&ApiRequest::new("GET", "retained").token("hf_guessed")).status, 401);
    assert_eq!(["/healthz", "/readyz", "/"].map(|path| get_as_stranger(node, path).status), [200; 3]);
}

#[test]
fn access_control_in_the_settings_closes_the_api() {
    let empty = NamedTempFile::new().unwrap();
    let file = empty.path();
    for settings in [
        "allow_anonymous = false".to_owned(),
        format!("access.acl_file = {file:?}"),
        format!("allow_anonymous = true\naccess.password_file = {file:?}"),
        format!(
            "listener.plant = {{ kind = \"mqtt\", address = \"127.0.0.1:0\", password_file = {file:?} }}"
        ),
    ] {
        let node = node(&settings);
        assert_closed(&node);
        assert_eq!(node.get("cluster")["nodes"][0]["state"], "alive");
    }
}

#[test]
fn the_first_user_closes_every_node() {
    let [first, second, absent] = settled("");
    first.publish_all([message("kelp", "marked")]);
    assert_eq!(get_as_stranger(&absent, "messages").status, 200);
    absent.stop();
    becomes(&first, || first.call("PUT", "access/users/pump", json!({ "roles": [] })).0, 200);
    absent.start();
    for node in [first, second, absent] {
        assert_closed(&node);
        node.get_until("messages?filter=kelp", |page| {
            column(page, "payload") == json!([BASE64_STANDARD.encode("marked")])
        });
    }
}
