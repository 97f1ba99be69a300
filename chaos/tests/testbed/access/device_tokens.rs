//! Tokens as they were made for EMQX, TBMQ and the usual issuers.

use serde_json::{Value, json};

use super::site::{Files, KEY, signed_with};
use crate::helpers::client::Connect;
use crate::helpers::cluster::{Node, node};
use crate::helpers::packets::message;
use crate::helpers::users::{Login, NOT_AUTHORIZED, allow, mentions, merged};

/// A node whose provider takes roles and `acl` from tokens. Its key is saved as Windows does it.
fn site() -> Node {
    let files = Files::new();
    files.write("jwt", &format!("\u{feff}{KEY}\r\n"));
    let node = node(&files.settings("partitions = 1\naccess.secrets_dir = \"~\""));
    node.put("access/roles/all", allow(&["#"]));
    node.put("access/roles/device", allow(&["own"]));
    set_provider(&node, "all", json!({ "roles_claim": true, "rules_claims": ["acl"] }));
    node
}

#[track_caller]
fn set_provider(node: &Node, role: &str, jwt: Value) {
    node.put(
        "access/providers/one",
        json!({ "roles": [role], "jwt": merged(json!({ "secret_file": "jwt" }), jwt) }),
    );
}

/// A token of ann, unless the claims say otherwise.
fn token(claims: Value) -> Login {
    signed_with(KEY, merged(json!({ "sub": "ann" }), claims))
}

fn pump(node: &Node, claims: Value) -> Connect {
    node.client("pump").user(&token(claims))
}

/// Those of these topics to which a token lets its client publish. `None`: the client is not authorized to connect.
#[track_caller]
fn topics_of<'a>(node: &Node, claims: Value, topics: &[&'a str]) -> Option<Vec<&'a str>> {
    let connected = node.client("").user(&token(claims)).try_connect();
    connected
        .inspect_err(|code| assert_eq!(*code, Some(NOT_AUTHORIZED)))
        .ok()
        .map(|mut client| client.allowed_topics(topics))
}

#[track_caller]
fn is_admitted(node: &Node, claims: Value) -> bool {
    topics_of(node, claims, &[]).is_some()
}

/// A rule of EMQX.
fn rule(permission: &str, action: &str, topic: &str) -> Value {
    json!({ "permission": permission, "action": action, "topic": topic })
}

#[test]
fn the_first_rule_of_emqx_that_matches_decides() {
    let node = site();
    let claims = json!({ "acl": [
        rule("allow", "publish", "t/${clientid}"),
        rule("deny", "all", "t/#"),
        rule("allow", "publish", "t/late"),
        rule("deny", "publish", "u/${username}"),
        merged(rule("deny", "publish", "u/state"), json!({ "retain": true })),
        rule("deny", "subscribe", "eq u/#"),
        rule("deny", "subscribe", "u/hidden"),
        rule("allow", "all", "u/#"),
        merged(rule("allow", "subscribe", "eq e/#"), json!({ "qos": [1] })),
        merged(rule("allow", "publish", "q"), json!({ "qos": 0 })),
    ] });
    let mut client = pump(&node, claims.clone()).will(message("t/pump", "gone")).connect();
    let topics = ["t/pump", "t/late", "t/${clientid}", "u/ann", "u/state", "q", "none"];
    assert_eq!(client.allowed_topics(&topics), ["t/pump", "u/state"]);
    let state = message("u/state", "x").retained();
    assert_eq!(client.try_publish(state.clone()), NOT_AUTHORIZED);
    let mut asked =
        vec![("u/#", 0), ("u/+", 0), ("$queue/u/+", 0), ("e/#", 1), ("e/#", 0), ("e/a", 1), ("#", 0)];
    asked.retain(|(filter, qos)| client.may_subscribe(filter, *qos));
    assert_eq!(asked, [("u/+", 0), ("e/#", 1)]);
    client.subscribe("u/+", 0).subscribe("e/#", 1);
    let mut other = node.client("other").user(&token(json!({}))).connect();
    other.subscribe("t/#", 0).publish("u/hidden", "").publish("u/a", "").publish("e/a", "");
    assert_eq!([client.message().topic, client.message().topic], ["u/a", "e/a"]);
    drop(client);
    assert_eq!(other.payloads(1), ["gone"]);
    assert_eq!(pump(&node, claims).will(state).connack_code(), NOT_AUTHORIZED);
}

#[test]
fn the_lists_of_emqx_have_placeholders_and_exact_topics() {
    let node = site();
    for (more, may_subscribe) in [(json!({}), false), (json!({ "sub": ["eq s/#"] }), true)] {
        let acl = merged(json!({ "pub": ["t/${clientid}"], "all": ["u/%u"] }), more);
        let mut client = pump(&node, json!({ "acl": acl })).connect();
        assert_eq!(client.allowed_topics(&["t/pump", "t/${clientid}", "u/ann", "u/%u"]), ["t/pump", "u/ann"]);
        assert_eq!(["s/#", "s/a"].map(|filter| client.may_subscribe(filter, 0)), [may_subscribe, false]);
    }
}

#[test]
fn what_is_not_understood_refuses_the_client() {
    let node = site();
    let cases = [
        (json!([rule("deny", "all", "${zone}/#")]), "${zone}"),
        (json!({ "pub": ["${peerhost}"] }), "${peerhost}"),
        (json!([merged(rule("allow", "all", "#"), json!({ "ipaddr": "192.0.2.1" }))]), "ipaddr"),
        (json!({ "all": ["#"], "deny": ["a"] }), "is not pub, sub"),
        (json!([rule("deny", "connect", "#")]), "is not publish"),
        (json!([{ "deny": "both", "topic": "eq a" }]), "`eq`"),
    ];
    for (acl, cause) in cases {
        assert_eq!(pump(&node, json!({ "acl": acl })).connack_code(), NOT_AUTHORIZED, "{acl}");
        node.refusal_with(cause);
    }
}

#[test]
fn the_claims_of_an_issuer_can_be_expressed() {
    let node = site();
    let good = json!({
        "sub": null, "username": "bob", "aud": "b", "scope": "openid mqtt", "roles": ["App.Read"],
        "realm_access": { "roles": ["own", "offline_access"] },
    });
    assert!(!is_admitted(&node, merged(good.clone(), json!({ "aud": null }))));
    node.refusal_with("jwt.user_claim");
    let require = json!([
        { "claim": "aud", "any_of": ["a", "b"] },
        { "claim": "scope", "all_of": ["mqtt"] },
        { "claim": "realm_access.roles", "all_of": ["own"] },
    ]);
    node.put("access/roles/own", allow(&["${user}"]));
    let both = ["bob", "a"];
    let cases = [
        (json!(true), &[][..]),
        (json!(false), &both),
        (Value::Null, &both),
        (json!("realm_access.roles"), &["bob"]),
    ];
    for (claim, topics) in cases {
        set_provider(
            &node,
            "all",
            json!({ "require": require, "user_claim": "username", "roles_claim": claim }),
        );
        assert_eq!(topics_of(&node, good.clone(), &both).unwrap(), topics, "{claim}");
    }
    for bad in
        [json!({ "aud": ["c", "x b"] }), json!({ "scope": "openid mqtts" }), json!({ "realm_access": {} })]
    {
        assert!(!is_admitted(&node, merged(good.clone(), bad.clone())), "{bad}");
    }
}

#[test]
fn a_token_leaves_neither_its_rules_nor_the_mount_point_of_its_provider() {
    let node = site();
    let claims = json!({ "acl": [rule("allow", "all", "a")], "roles": ["all"] });
    assert_eq!(topics_of(&node, claims, &["a", "b"]).unwrap(), ["a"]);
    node.put("access/roles/all", json!({ "mount_point": "t/${user}/" }));
    assert_eq!(topics_of(&node, json!({ "acl": { "all": ["t/ann/a", "b"] } }), &["a", "b"]).unwrap(), ["a"]);
}

#[test]
fn expired_and_foreign_tokens_with_a_good_signature_lock_nobody_out() {
    let node = site();
    node.put("access/providers/first", json!({ "basic": {} }));
    assert!(!(0..14).any(|number| is_admitted(&node, json!({ "exp": 1_000_000 + number }))));
    assert!(!(0..7).any(|number| is_admitted(&node, json!({ "aud": format!("wiki-{number}") }))));
    assert!(is_admitted(&node, json!({})));
}

#[test]
fn an_unverified_email_address_neither_names_nor_admits_a_client() {
    let node = site();
    let admits = |flag| is_admitted(&node, json!({ "email": "a@b.example", "email_verified": flag }));
    let admitted = || [json!(true), Value::Null, json!(false), json!("false")].map(admits);
    assert_eq!(admitted(), [true; 4]);
    for settings in [
        json!({ "user_claim": "email" }),
        json!({ "claims": { "email": "a@b.example" } }),
        json!({ "roles_claim": "email" }),
        json!({ "require": [{ "claim": "email", "any_of": ["a@b.example"] }] }),
    ] {
        set_provider(&node, "all", settings.clone());
        assert_eq!(admitted(), [true, false, false, false], "{settings}");
    }
    node.refusal_with("has not verified");
    let accept = |flags| {
        set_provider(
            &node,
            "all",
            json!({ "user_claim": "email", "require": [{ "claim": "email_verified", "any_of": flags }] }),
        );
    };
    accept(json!([true, null]));
    assert_eq!(admitted(), [true, true, false, false]);
    accept(json!([true, false]));
    assert!(admits(json!(false)));
}

#[test]
fn a_token_gives_only_what_the_provider_names() {
    let node = site();
    let topics = |claims| topics_of(&node, claims, &["own", "listed", "other"]);
    set_provider(&node, "device", json!({}));
    let by_audience = [json!("wiki"), json!(["wiki"]), Value::Null]
        .map(|aud| topics(json!({ "aud": aud, "roles": ["all"] })));
    assert_eq!(by_audience, [None, None, Some(vec!["own"])]);
    node.refusal_with("the provider names none");

    let named = json!({ "claims": { "aud": "mqtt" }, "user_claim": "name" });
    set_provider(&node, "device", named.clone());
    let good = |claims| topics(merged(json!({ "aud": ["wiki", "mqtt"], "name": "ann" }), claims));
    assert_eq!(good(json!({ "roles": ["all"] })).unwrap(), ["own"]);
    for rules in [json!({ "acl": { "pub": ["#"] } }), json!({ "pub": ["#"] }), json!({ "sub": ["#"] })] {
        assert_eq!(good(rules), None);
    }
    node.refusal_with("does not name their claim");

    set_provider(&node, "device", merged(named, json!({ "roles_claim": "roles", "rules_claims": ["pub"] })));
    assert_eq!(good(json!({ "roles": ["all"] })).unwrap(), ["own", "listed", "other"]);
    assert_eq!(good(json!({ "pub": ["listed"] })).unwrap(), ["listed"]);
    assert_eq!(good(json!({ "pub": ["listed"], "acl": [] })), None);
}

#[test]
fn a_list_in_sub_has_the_filters_of_a_token_with_a_good_signature() {
    let node = site();
    set_provider(&node, "all", json!({ "user_claim": "name", "rules_claims": ["sub"] }));
    let mut client = pump(&node, json!({ "name": "ann", "sub": ["a/#"] })).connect();
    assert_eq!(["a/b", "b"].map(|filter| client.may_subscribe(filter, 0)), [true, false]);
    let foreign = signed_with(&"reef".repeat(8), json!({ "name": "ann", "sub": ["#"] }));
    assert_eq!(node.client("pump").user(&foreign).connack_code(), NOT_AUTHORIZED);
}

#[test]
fn a_provider_with_an_audience_is_shown_as_written_and_saved_again_without_harm() {
    let node = site();
    let path = "access/providers/one";
    let written = json!({ "roles": ["all"], "jwt": { "secret_file": "jwt", "claims": { "aud": "mqtt" } } });
    let harm = node.post("harm", json!({ "request": { "method": "PUT", "path": path, "body": written } }));
    assert_eq!(harm["effects"].as_array().unwrap().len(), 1);
    assert!(mentions(&harm["effects"], "no permissions from `roles` and `acl`"), "{harm}");
    node.put(path, written.clone());
    let mut client = pump(&node, json!({ "aud": "mqtt" })).connect();
    let shown = node.get(path);
    assert_eq!(shown["jwt"], written["jwt"]);
    node.put(path, written.clone());
    assert_eq!(node.get(path), shown);
    client.publish("a", "x");
}

#[test]
fn a_string_is_a_role_only_if_its_claim_is_named() {
    let node = site();
    assert!(!is_admitted(&node, json!({ "roles": "device" })));
    node.refusal_with("to take a string as one role");
    set_provider(&node, "all", json!({ "roles_claim": "roles" }));
    assert_eq!(topics_of(&node, json!({ "roles": "device" }), &["own", "other"]).unwrap(), ["own"]);
}
