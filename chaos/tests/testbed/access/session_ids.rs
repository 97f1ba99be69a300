//! Listeners with `session_id`.

use serde_json::json;

use super::site::Session::{New, Refused, Resumed};
use super::site::{BANNED, Files, PASSWORD, visit};
use crate::helpers::client::Connect;
use crate::helpers::cluster::{Node, nodes};
use crate::helpers::packets::{CONNACK, Properties, message};
use crate::helpers::users::{Login, NOT_AUTHORIZED, allow, login, mentions};

const ASSIGNED_CLIENT_IDENTIFIER: u8 = 0x12;
const CLIENT_IDENTIFIER_NOT_VALID: u8 = 0x85;
const SESSION_TAKEN_OVER: u8 = 0x8E;
const LISTENERS: [(&str, &str); 7] = [
    ("inside", "allow_anonymous = true, providers = []"),
    ("names", r#"providers = ["basic"], session_id = "${user}""#),
    ("other", r#"password_file = "~/others", session_id = "${user}:${client_id}""#),
    ("prefixed", r#"password_file = "~/others", session_id = "b.${user}:${client_id}""#),
    ("stored", r#"providers = ["basic"], session_id = "${user}:${client_id}""#),
    (
        "tenants",
        r#"password_file = "~/users", mount_point = "t/${user}/", allow_anonymous = true, session_id = "${user}:${client_id}""#,
    ),
    ("unverified", r#"allow_anonymous = true, providers = [], session_id = "${user}:${client_id}""#),
];

fn site<const COUNT: usize>() -> [Node; COUNT] {
    let files = Files::new();
    files.write_users("users", &["ann", "bob"]).write_users("others", &["ann"]);
    nodes(&files.listeners(&LISTENERS))
}

fn tenant(node: &Node, user: &str, client_id: &str) -> Connect {
    node.client(client_id).listener("tenants").login(user, PASSWORD)
}

/// Stores a user that may use one filter, and only with one client id.
fn bound_user(node: &Node, user: &str, filter: &str, client_id: &str) -> Login {
    node.put(&format!("access/roles/{user}"), allow(&[filter]));
    node.stored_user(user, json!({ "roles": [user], "client_ids": [client_id] }))
}

#[test]
fn tenants_with_the_same_client_id_have_sessions_of_their_own() {
    let [first, second, third] = site();
    for user in ["ann", "bob"] {
        tenant(&first, user, "pump-1").durable().connect().subscribe("order", 1).disconnect();
    }
    second
        .client("pump-1")
        .listener("inside")
        .connect()
        .publish("t/ann/order", "ann")
        .publish("t/bob/order", "bob");
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| tenant(&second, user, "pump-1").durable().connect());
    assert_eq!([ann.message().text(), bob.message().text()], ["ann", "bob"]);
    assert_eq!(visit(tenant(&third, "ann", "pump-1")), Resumed);
    assert_eq!(ann.wait_until_closed(), Some(SESSION_TAKEN_OVER));
    bob.expect_nothing();
    assert!(third.all_items("clients").iter().any(|client| client["client_id"] == "bob:pump-1"));
}

#[test]
fn no_other_user_gets_the_id_by_another_listener_or_provider() {
    let [first, second, _] = site();
    let stored = first.stored_user("ann", json!({}));
    let of_file = login("ann", PASSWORD);
    for (id, is_durable) in [("clean", false), ("durable", true)] {
        let owner = tenant(&first, "ann", id);
        let mut owner = if is_durable { owner.durable() } else { owner }.connect();
        let others =
            [("other", id, &of_file), ("stored", id, &stored), ("inside", &format!("ann:{id}"), &of_file)];
        for (listener, client_id, login) in others {
            assert_eq!(visit(second.client(client_id).listener(listener).user(login)), Refused, "{listener}");
        }
        second.refusal_with("a session of another user");
        assert_eq!(visit(second.client(id).listener("prefixed").user(&of_file)), New);
        owner.expect_nothing();
    }
}

#[test]
fn a_missing_or_unusable_name_is_refused() {
    let [node] = site();
    assert_eq!(node.client("a").listener("tenants").connack_code(), NOT_AUTHORIZED);
    assert_eq!(node.client("a").listener("unverified").login("ann", PASSWORD).connack_code(), NOT_AUTHORIZED);
    node.refusal_with("missing or was not verified (listener.*.session_id)");
    assert_eq!(tenant(&node, "ann", &"x".repeat(1_024)).connack_code(), CLIENT_IDENTIFIER_NOT_VALID);
    let password = node.stored_user("%24integration%2Fa", json!({})).password;
    let reserved = node.client("a").listener("names").login("$integration/a", &password);
    assert_eq!(reserved.connack_code(), CLIENT_IDENTIFIER_NOT_VALID);
}

#[test]
fn an_assigned_id_resumes_its_session() {
    let [first, second, _] = site();
    let nameless = tenant(&first, "bob", "").durable();
    let connack = nameless.begin().expect(CONNACK);
    let assigned = Properties::take(&mut &connack.body[2..], 5).text(ASSIGNED_CLIENT_IDENTIFIER).unwrap();
    assert_eq!(visit(tenant(&second, "bob", &assigned)), Resumed);
}

#[test]
fn rules_will_and_trace_agree_on_the_client_id() {
    let [first, second, _] = site();
    for (listener, user, session, level) in
        [("stored", "cod", "cod:valve", "valve"), ("names", "eel", "eel", "eel")]
    {
        let login = bound_user(&first, user, "own/${client_id}/#", "valve");
        let [own, will] = ["a", "will"].map(|rest| format!("own/{level}/{rest}"));
        let mut witness = first.client("").listener("inside").connect();
        witness.subscribe(&will, 1);
        let mut device = second
            .client("valve")
            .listener(listener)
            .user(&login)
            .durable()
            .will(message(&will, "gone"))
            .connect();
        // A credential names the client id that is sent, so this change keeps the connection.
        first.ok("PATCH", &format!("access/users/{user}"), json!({ "note": "changed" }));
        assert_eq!(device.allowed_topics(&[&own, "own/other/a"]), [&own]);
        device.subscribe(&will, 1);
        drop(device);
        assert_eq!(witness.payloads(1), ["gone"]);
        let trace = first.get(&format!("clients/{session}/trace?topic={will}"));
        assert!(mentions(&trace, &format!("{session} may read the topic")), "{trace}");
    }
}

#[test]
fn a_block_names_one_session_or_the_client_id_of_all_tenants() {
    let [first, second, _] = site();
    let cases = [("ann", "ann:noisy"), ("bob", "noisy")];
    let clients = cases.map(|(user, _)| tenant(&second, user, "noisy").connect());
    for (mut client, (user, blocked)) in clients.into_iter().zip(cases) {
        client.expect_nothing();
        first.put(&format!("access/blocks/client_id/{blocked}"), json!({}));
        assert!(client.wait_until_closed().is_some_and(|code| code >= 0x80));
        assert_eq!(tenant(&second, user, "noisy").connack_code(), BANNED);
    }
}

#[test]
fn a_delayed_message_is_checked_again_with_both_ids() {
    let [first, second, _] = site();
    let ray = bound_user(&first, "ray", "late/${client_id}", "timer");
    let mut witness = first.client("").listener("inside").connect();
    witness.subscribe("late/+", 1);
    for (listener, topic) in [("names", "$delayed/1/late/ray"), ("stored", "$delayed/2/late/timer")] {
        second.client("timer").listener(listener).user(&ray).connect().publish(topic, "x");
    }
    first.put("access/blocks/client_id/ray:timer", json!({}));
    assert_eq!(witness.message().topic, "late/ray");
    first.refusal_with("it is blocked, so its delayed message to late/timer");
    witness.expect_nothing();
}
