//! ACL files and old passwords as devices in the field have them.

use serde_json::json;

use super::site::{BANNED, Files, PASSWORD, SERVER_UNAVAILABLE};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::message;
use crate::helpers::sessions::leave_session;
use crate::helpers::users::{NOT_AUTHORIZED, mentions};

const ACL: &str = "
user ann
topic #
user bob
topic own/#
topic $aws/#
pattern dev/%c/#
pattern open/#
pattern deny open/%c/secret
";

fn site() -> Node {
    let files = Files::new();
    files.write_users("users", &["ann", "bob", "cat", "dan"]).write("acl", ACL);
    node(&files.settings(r#"access = { password_file = "~/users", acl_file = "~/acl" }"#))
}

#[test]
fn a_client_id_beyond_its_level_gets_nothing_by_patterns_and_loses_no_deny() {
    let node = site();
    for (client_id, level) in [("shed/light", "shed/light"), ("+", "any"), ("a#", "any/where")] {
        let mut client = node.client(client_id).login("bob", PASSWORD).connect();
        let topics = ["own/a", &format!("dev/{level}/a"), &format!("open/{level}/secret")];
        assert_eq!(client.allowed_topics(&topics), ["own/a"], "{client_id}");
        assert!(client_id.contains('#') || client.puback_code("open/a", "x") == 0, "{client_id}");
    }
}

#[test]
fn a_rule_must_name_the_first_level_of_a_cloud() {
    let node = site();
    let publish = |user| node.client("").login(user, PASSWORD).connect().puback_code("$aws/a", "x");
    assert_eq!(["ann", "bob"].map(publish), [NOT_AUTHORIZED, 0]);
}

#[test]
fn a_forbidden_will_is_admitted_and_not_published() {
    let node = site();
    let mut witness = node.client("").login("ann", PASSWORD).connect();
    witness.subscribe("+/will", 0);
    for topic in ["other/will", "own/will"] {
        node.client("with-will")
            .login("bob", PASSWORD)
            .will(message(topic, ""))
            .connect()
            .disconnect_with_will();
    }
    assert_eq!(witness.message().topic, "own/will");
    witness.expect_nothing();
}

#[test]
fn only_distinct_wrong_passwords_count_and_only_for_their_address() {
    let node = site();
    let from = |host: u8, user: &str, password: &str| {
        node.client(user).address([127, 0, 0, host]).login(user, password)
    };
    for _ in 0..14 {
        assert_eq!(from(2, "ann", "old").connack_code(), NOT_AUTHORIZED);
    }
    assert_eq!(from(2, "cat", PASSWORD).connack_code(), 0);
    for (version, refused, unavailable) in [(5, NOT_AUTHORIZED, SERVER_UNAVAILABLE), (4, 5, 3)] {
        let guess =
            |number| from(2, "nobody", &format!("guess {version} {number}")).version(version).connack_code();
        assert_eq!((0..30).map(guess).find(|code| *code != refused), Some(unavailable));
    }
    assert_eq!(from(3, "dan", PASSWORD).connack_code(), 0);
}

#[test]
fn the_refusal_of_a_blocked_user_names_that_user() {
    let node = node("");
    let ann = node.user_with_role("ann", json!({}));
    node.put("access/blocks/user/ann", json!({}));
    assert_eq!(node.client("pump").user(&ann).connack_code(), BANNED);
    assert_eq!(node.refusal_with("it is blocked")["user"], "ann");
}

/// A node at which bob has a durable subscription, and the file of whose rules can be edited.
fn site_with_backlog(settings: &str) -> (Node, impl Fn(&str)) {
    let files = Files::new();
    files.write_users("users", &["ann", "bob"]).write("acl", ACL);
    let node =
        node(&files.settings(&format!(
            "access = {{ password_file = \"~/users\", acl_file = \"~/acl\" }}\n{settings}"
        )));
    leave_session(node.client("pump").login("bob", PASSWORD), "own/#");
    node.client("").login("ann", PASSWORD).connect().publish("own/a", "before");
    let edited = node.clone();
    (node, move |rules: &str| {
        files.write("acl", rules);
        edited.testbed().reload_access(0);
        edited.sleep(seconds(1));
    })
}

#[test]
fn a_backlog_outlasts_a_typo_in_the_file() {
    for reconnects in [false, true] {
        let (node, edit) = site_with_backlog("");
        edit(&ACL.replace("own/#", "onw/#"));
        let pump = node.client("pump").login("bob", PASSWORD).durable();
        let mut device = pump.connect();
        node.client("").login("ann", PASSWORD).connect().publish("own/b", "meanwhile");
        node.sleep(seconds(20));
        device.expect_nothing();
        if reconnects {
            device.disconnect();
        }
        edit(ACL);
        let mut device = if reconnects { pump.connect() } else { device };
        assert_eq!(device.payloads(2), ["before", "meanwhile"]);
        device.expect_nothing();
    }
}

#[test]
fn beyond_the_history_an_edit_gives_the_backlog_up_and_an_event_says_so() {
    let (node, edit) = site_with_backlog("retention.age = \"1m\"");
    edit(&ACL.replace("own/#", "onw/#"));
    let mut device = node.client("pump").login("bob", PASSWORD).durable().connect();
    node.sleep(seconds(120));
    node.get_until("clients/pump/events", |events| mentions(events, "own/a"));
    edit(ACL);
    device.expect_nothing();
}
