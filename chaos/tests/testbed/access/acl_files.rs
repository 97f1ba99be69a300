//! ACL files and old passwords as devices in the field have them.

use serde_json::json;

use super::site::{BANNED, Files, PASSWORD, SERVER_UNAVAILABLE};
use crate::helpers::cluster::{Node, node};
use crate::helpers::packets::message;
use crate::helpers::users::NOT_AUTHORIZED;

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
