//! Changes of access that are valid and probably mistakes.

use serde_json::{Value, json};

use super::site::{Files, KEY, import, warnings};
use crate::helpers::cluster::{Node, node, nodes_with};
use crate::helpers::users::{allow, mentions};

/// Saves a document, and returns the warnings about that, a line for each.
#[track_caller]
fn save(node: &Node, path: &str, body: Value) -> String {
    let found = warnings(node, path, body.clone());
    node.put(&format!("access/{path}"), body);
    found.join("\n")
}

#[test]
fn a_filter_that_looks_like_a_slip_is_saved_with_a_warning() {
    let node = node("");
    let slips = [
        ("plant//#", "empty level"),
        ("plant/", "empty level"),
        ("/#", "empty level"),
        ("plant/*", "wildcards"),
        ("plant.>", "wildcards"),
        ("plant ", "white space"),
    ];
    for (filter, cause) in slips {
        let text = save(&node, "roles/device", allow(&[filter]));
        assert!(text.starts_with(&format!("the filter {filter:?}")) && text.contains(cause), "{text}");
        assert_eq!(node.get("access/roles/device")["rules"][0]["topic"], filter);
    }
    assert_eq!(save(&node, "roles/device", allow(&["plant/${user}/#", "/plant/+"])), "");
    let pattern = json!({ "allow": ["publish"], "topic": "b/.*", "compare": "pattern" });
    let text = save(
        &node,
        "roles/device",
        json!({ "first_match": [{ "deny": ["publish"], "topic": "a/*" }, pattern] }),
    );
    assert!(text.lines().count() == 1 && text.contains("a/*"), "{text}");
}

#[test]
fn a_change_names_the_restrictions_that_it_overwrites() {
    let node = node("");
    let rules = json!([{ "allow": "both", "topic": "#" }, { "deny": "both", "topic": "valves/%u" }]);
    let role = json!({ "rules": rules, "mount_point": "t/", "quotas": { "sessions": 1 } });
    node.put("access/roles/device", role.clone());
    assert_eq!(save(&node, "roles/device", role), "");
    let lost = r#"its mount point, its quotas and its deny rule for "valves/${user}""#;
    assert!(save(&node, "roles/device", allow(&["#"])).contains(lost));
    assert_eq!(save(&node, "blocks/user/eve", json!({})), "");
    assert!(
        save(&node, "blocks/user/eve", json!({ "until": "2090-01-01T00:00:00Z" })).contains("lasted longer")
    );
    assert_eq!(save(&node, "blocks/user/eve", json!({ "until": "2091-01-01T00:00:00Z" })), "");
    node.put("access/providers/scram", json!({ "scram": {}, "enabled": false }));
    assert!(save(&node, "providers/scram", json!({ "scram": {} })).contains("was disabled"));
    let rule = json!({ "common_name": ".*", "roles": ["devise"] });
    assert!(save(&node, "certificates/all", rule).contains(r#"no role "devise""#));
}

#[test]
fn the_removal_of_a_role_names_who_has_it() {
    let node = node("");
    for role in ["device", "unused"] {
        node.put(&format!("access/roles/{role}"), allow(&["#"]));
    }
    // The only user with the role is not on the first page.
    let others = (0..300).map(|number| json!({ "user": format!("a{number}"), "no_password": true }));
    assert_eq!(node.send(&import(others)).json()["written"], 300);
    node.put("access/users/zoe", json!({ "roles": ["device"] }));
    node.put("access/providers/tokens", json!({ "roles": ["device"], "jwt": { "secret_file": "key" } }));
    node.put("access/certificates/pumps", json!({ "common_name": ".*", "roles": ["device"] }));
    node.put("kafka/views/plant", json!({ "topics": ["#"], "readers": ["role:device"] }));
    node.require_logins();
    node.operator_token(json!({ "topic_roles": ["device"] }));
    let operator = node.operator_token(json!({ "name": "shift" }));
    let told_to_operator =
        node.post_with_token(&operator, "access/warnings", json!({ "path": "roles/device" }));
    assert_eq!(told_to_operator, (200, json!({ "warnings": [] })));
    assert!(warnings(&node, "roles/unused", Value::Null).is_empty());
    let holders = "by provider tokens, certificate rule pumps, token erp, view plant and user zoe.";
    assert!(warnings(&node, "roles/device", Value::Null).concat().contains(holders));
    node.delete("access/roles/device");
    assert_eq!(node.all_items("access/roles").len(), 1);
}

#[test]
fn a_secret_that_another_node_lacks_is_a_warning_and_a_finding_until_it_is_there() {
    let [complete, empty] = [Files::new(), Files::new()];
    complete.write("key", KEY);
    let settings = "partitions = 2\nsession_groups = 1\naccess.secrets_dir = \"~\"";
    let [with, without] = [&complete, &empty].map(|files| files.settings(settings));
    let all = nodes_with([&with, &with, &without].map(String::as_str));
    let [asked, _, lacking] = &all;
    asked.put("access/roles/device", json!({}));
    let provider = json!({ "jwt": { "secret_file": "key" } });
    let fault = r#"tokens cannot be used on node 3: there is no file "key""#;
    assert!(save(asked, "providers/tokens", provider.clone()).contains(fault));
    for node in &all {
        node.finding_when("provider_unusable", |finding| mentions(&finding["detail"], fault));
    }
    empty.write("key", KEY);
    lacking.testbed().reload_access(lacking.at);
    asked.finding_when("provider_unusable", Value::is_null);
    assert_eq!(save(asked, "providers/tokens", provider), "");
}
