//! A change that gives up messages or widens permissions as a side effect needs a yes, and then does what it has announced.

use serde_json::{Value, json};

use super::changes::{
    AdmittingService, HARMLESS, add_users, allowing, apply, delete, device, post, put, removed_user,
    resource, user,
};
use crate::helpers::answers::{becomes, column, settled, sorted};
use crate::helpers::cluster::node;
use crate::helpers::packets::message;
use crate::helpers::sessions::{leave_session, repeated, subscriber};

const OTHER_CLIENTS: &str = "gives the provider tokens other roles or other clients";

/// The provider `tokens` with further settings for JWT.
fn tokens(mut jwt: Value) -> Value {
    jwt["secret_file"] = "key".into();
    resource("providers", "tokens", json!({ "jwt": jwt }))
}

#[test]
fn a_removed_user_takes_its_sessions_with_it_on_every_node() {
    let [first, second, third] = settled("");
    add_users(&first, &["erp", "ann", "bob", "idle", "kept"]);
    for (node, name) in [(&first, "ann"), (&second, "bob"), (&third, "kept")] {
        leave_session(device(node, name), "to/#");
    }
    leave_session(device(&first, "idle"), "quiet");
    leave_session(second.client("bob-2").login("bob", "any"), "$share/crew/to/#");
    let sessions = || sorted(&column(&first.get("clients?state=disconnected"), "client_id"));
    becomes(&first, sessions, json!(["ann", "bob", "bob-2", "idle", "kept"]));
    device(&first, "erp").connect().publish_all(repeated("to/all", 3));

    let effects = delete("access/users/idle").make_unasked(&second);
    assert_eq!(effects, ["removes the user idle", "gives up 1 session"]);
    let removal = delete("access/users/ann");
    let effects = removal.needs_yes(&third);
    assert_eq!(effects[1..], ["gives up 1 session", "gives up 3 waiting messages of that session"]);
    assert_eq!(sessions(), json!(["ann", "bob", "bob-2", "kept"]));
    removal.make(&third);
    assert_eq!(sessions(), json!(["bob", "bob-2", "kept"]));

    let pruning = apply([removed_user("bob")]);
    assert_eq!(
        pruning.needs_yes(&second)[1..],
        [
            "gives up 2 sessions",
            "gives up 3 waiting messages of those sessions",
            "gives up 3 waiting messages of $share/crew/to/#"
        ]
    );
    pruning.make(&second);
    assert_eq!(sessions(), json!(["kept"]));
    first.get_until("shared_subscriptions", |shares| shares["items"] == json!([]));
    assert_eq!(device(&first, "kept").durable().connect().message().topic, "to/all");
}

#[test]
fn removing_the_user_of_the_last_clean_member_of_a_share_needs_a_yes() {
    let node = node("");
    add_users(&node, &["erp", "ann", "bob"]);
    let mut member = subscriber(device(&node, "ann").manual(), "$share/crew/jobs");
    device(&node, "erp").connect().publish_all(repeated("jobs", 4));
    member.payloads(4);
    node.get_until("shared_subscriptions", |shares| shares["items"][0]["unacknowledged"] == 4);
    assert_eq!(delete("access/users/bob").make_unasked(&node), ["removes the user bob"]);
    let effects = delete("access/users/ann").needs_yes(&node);
    assert_eq!(effects.last().unwrap(), "gives up 4 waiting messages of $share/crew/jobs");
}

#[test]
fn a_removal_that_lets_others_in_needs_a_yes() {
    let node = node("");
    node.put("access/providers/tokens", tokens(json!({}))["document"].clone());
    let effects = delete("access/providers/tokens").needs_yes(&node);
    assert!(effects.contains(&"opens the cluster to clients that do not authenticate".into()), "{effects:?}");
    node.put("access/users/stolen", json!({ "disabled": true }));
    let effects = delete("access/users/stolen").needs_yes(&node);
    assert_eq!(effects.last().unwrap(), "lets a provider or a password file admit the user stolen again");
    assert_eq!(apply([tokens(json!({ "roles_claim": true }))]).needs_yes(&node), [OTHER_CLIENTS]);
}

#[test]
fn apply_needs_a_yes_to_accept_tokens_without_a_required_claim() {
    let node = node("");
    let issuer = json!({ "iss": "plant" });
    let group = json!([{ "claim": "groups", "any_of": ["devices"] }]);
    apply([tokens(json!({}))]).make_unasked(&node);
    assert_eq!(apply([tokens(json!({ "claims": issuer, "require": group }))]).make_unasked(&node), HARMLESS);
    for kept in [json!({ "claims": issuer }), json!({ "require": group })] {
        assert_eq!(apply([tokens(kept)]).needs_yes(&node), [OTHER_CLIENTS]);
    }
}

#[test]
fn a_narrower_role_needs_a_yes_only_if_a_durable_subscription_uses_what_it_takes() {
    let node = node("");
    add_users(&node, &["ann", "bob"]);
    let mut bob = device(&node, "bob").durable().connect();
    bob.subscribe("plant/#", 1);
    let effects = put("access/roles/all", allowing("plnat/#")).needs_yes(&node);
    assert_eq!(effects.last().unwrap(), "restricts the subscriptions of 1 durable session");
    bob.disconnect();
    device(&node, "ann").connect().publish("plant/1", "");
    let effects = put("access/roles/all", allowing("office/#")).needs_yes(&node);
    assert_eq!(effects.last().unwrap(), "may drop 1 waiting message of the restricted subscriptions");
    put("access/roles/all", allowing("plant/#")).make_unasked(&node);
}

#[test]
fn wider_permissions_are_harm_for_apply_and_the_purpose_of_a_single_command() {
    let node = node("");
    let role = |name, document| resource("roles", name, document);
    let own = allowing("plant/${user}/#");
    let bound_ann = |roles| {
        let mut ann = user("ann", roles);
        ann["document"]["client_ids"] = json!(["a"]);
        ann
    };
    let guard = role("guard", json!({ "rules": [{ "deny": "both", "topic": "secret/#" }] }));
    let stored = [role("own", own.clone()), guard, role("all", allowing("#")), bound_ann(&["own"][..])];
    assert_eq!(apply(stored).make_unasked(&node), HARMLESS);
    let gives = |whom: &str, filter: &str| {
        format!("gives {whom} the permission to publish to {filter} and the permission to receive {filter}")
    };
    for (wider, effect) in [
        (role("own", allowing("#")), gives("those with the role own", "#")),
        (role("guard", json!({})), gives("those with the role guard", "secret/#")),
        (
            role("own", json!({ "rules": own["rules"], "replay": true })),
            "gives those with the role own the permission to replay".to_owned(),
        ),
        (role("anonymous", own.clone()), gives("those with the role anonymous", "plant/${user}/#")),
        (bound_ann(&["own", "all"]), gives("the user ann", "#")),
        (
            user("ann", &["own"]),
            "admits further client ids, or clients without a password, as the user ann".to_owned(),
        ),
    ] {
        let effects = apply([wider]).needs_yes(&node);
        assert!(effects.contains(&effect), "{effects:?}");
    }
    let request = json!({ "method": "PATCH", "path": "access/users/ann", "body": { "roles": ["all"] } });
    assert_eq!(node.post("harm", json!({ "request": request }))["effects"], json!([]));
    assert_eq!(put("access/roles/own", allowing("#")).make_unasked(&node), HARMLESS);
}

#[test]
fn a_require_that_refuses_recent_messages_is_harm_and_its_end_is_none() {
    let node = node("");
    let rule = |name, document| apply([resource("topic_rules", name, document)]);
    node.publish_all((0..5).map(|number| message("plant/1", json!({ "celsius": number }).to_string())));
    let typo = json!({ "filter": "plant/#", "require": "payload.celcius < 100" });
    let refuses = ["gives the topic rule checked a `require` that refuses 5 of 5 recent messages on plant/#"];
    assert_eq!(rule("checked", typo.clone()).needs_yes(&node), refuses);
    assert_eq!(put("access/topic_rules/checked", typo).make_unasked(&node), refuses);

    let without = rule("checked", json!({ "filter": "plant/#", "deny_delete": true }));
    assert_eq!(without.make_unasked(&node), HARMLESS);
    let right = json!({ "filter": "plant/#", "deny_delete": true, "require": "payload.celsius < 100" });
    assert_eq!(rule("checked", right).make_unasked(&node), HARMLESS);
    assert_eq!(without.effects(&node), ["ends `require` of the topic rule checked on plant/#"]);

    // Nothing is stored on this topic, so only the refusals tell.
    node.put("access/topic_rules/new", json!({ "filter": "new/#", "require": "false" }));
    assert!(node.client("device").connect().try_publish(message("new/1", "")) >= 0x80);
    assert_eq!(rule("new", json!({ "filter": "new/#", "deny_delete": true })).effects(&node), HARMLESS);
}

#[test]
fn an_unknown_request_is_not_harmless() {
    let node = node("");
    let ask = |method, path| node.post("harm", json!({ "request": { "method": method, "path": path } }));
    let unknown =
        [("POST", "nothing"), ("delete", "clients/a"), ("DELETE", "/api/v1/clients/a"), ("PUT", "cluster")];
    for (method, path) in unknown {
        let harm = ask(method, path);
        assert!(harm["unknown"] != json!([]) && harm["needs_confirmation"] == true, "{method} {path}");
    }
    for (method, path) in [("GET", "clients"), ("POST", "integrations/a/pause")] {
        let harm = ask(method, path);
        assert!(harm["effects"] == json!([]) && harm["unknown"] == json!([]), "{harm}");
    }
}

#[test]
fn a_reshape_states_what_it_ends() {
    let node = node("");
    let reshape = post("cluster/reshape", json!({ "partitions": 32 }));
    assert!(reshape.effects(&node)[0].contains("disconnects all clients"));
    let mut member = subscriber(node.client("member").manual(), "$share/crew/jobs");
    node.publish_all(repeated("jobs", 4));
    member.payloads(4);
    becomes(&node, || reshape.harm(&node).messages, 4);
    assert_eq!(reshape.needs_yes(&node)[1..], ["gives up 4 waiting messages of $share/crew/jobs"]);
}

#[test]
fn a_removed_provider_ends_the_sessions_of_its_clients_and_a_disabled_one_does_not() {
    let node = node("");
    let _service = node.add(AdmittingService);
    add_users(&node, &["ann"]);
    let mut provider = json!({ "position": 100, "roles": ["all"], "http": { "url": "http://127.0.0.1:9" } });
    node.put("access/providers/service", provider.clone());
    for name in ["ann", "guest"] {
        leave_session(device(&node, name), "to/#");
    }
    node.client("sender").login("ann", "any").connect().publish("to/all", "").disconnect();
    let sessions = || sorted(&column(&node.get("clients?state=disconnected"), "client_id"));

    provider["enabled"] = false.into();
    put("access/providers/service", provider).make_unasked(&node);
    assert_eq!(sessions(), json!(["ann", "guest"]));
    let removal = delete("access/providers/service");
    assert_eq!(
        removal.needs_yes(&node),
        ["gives up 1 session", "gives up 1 waiting message of that session"]
    );
    removal.make(&node);
    assert_eq!(sessions(), json!(["ann"]));
}
