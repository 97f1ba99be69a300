//! Listeners with users, rules and mount points of their own.

use serde_json::json;

use super::site::Session::{New, Refused, Resumed};
use super::site::{Files, PASSWORD, SERVER_UNAVAILABLE, Session, visit};
use crate::helpers::client::Connect;
use crate::helpers::cluster::{Node, node, nodes, nodes_with, seconds};
use crate::helpers::packets::{Properties, message};
use crate::helpers::sessions::{leave_session, subscriber};
use crate::helpers::users::{NOT_AUTHORIZED, allow, merged};

const TOPIC_ALIAS: u8 = 0x23;
const LISTENERS: [(&str, &str); 6] = [
    ("inside", "allow_anonymous = true, providers = []"),
    ("other", r#"password_file = "~/others""#),
    ("outside", r#"password_file = "~/users", acl_file = "~/acl""#),
    ("same", r#"password_file = "~/users""#),
    ("stored", r#"providers = ["basic"], mount_point = "t/${user}/""#),
    (
        "tenants",
        r#"password_file = "~/users", mount_point = "t/${user}/", allow_anonymous = true, replay_users = ["ann"]"#,
    ),
];

fn site<const COUNT: usize>() -> (Files, [Node; COUNT]) {
    let files = Files::new();
    files.write_users("users", &["ann", "bob", "ann/x"]).write_users("others", &["ann"]);
    files.write("acl", "pattern own/%u/#");
    let all = nodes(&files.listeners(&LISTENERS));
    (files, all)
}

/// A client at a listener, with the password of the files. Without a user it is anonymous.
fn at(node: &Node, listener: &str, client_id: &str, user: Option<&str>) -> Connect {
    user.into_iter()
        .fold(node.client(client_id).listener(listener), |client, user| client.login(user, PASSWORD))
}

#[test]
fn each_listener_admits_its_own_clients() {
    let (_files, [first, second, _]) = site();
    let eel = first.user_with_role("eel", json!({}));
    let cases = [
        ("inside", [true, true, true]),
        ("outside", [false, true, false]),
        ("other", [false, false, false]),
        ("stored", [false, false, true]),
    ];
    for (listener, admits) in cases {
        let [anonymous, bob] = [None, Some("bob")].map(|user| at(&second, listener, "", user));
        let codes = [anonymous.clone(), bob, anonymous.user(&eel)].map(|client| client.connack_code());
        assert_eq!(codes, admits.map(|admits| if admits { 0 } else { NOT_AUTHORIZED }), "{listener}");
    }
}

#[test]
fn the_acl_file_of_a_listener_counts_for_its_clients_and_their_wills() {
    let (files, all) = site::<3>();
    let mut witness = at(&all[0], "inside", "", None).connect();
    witness.subscribe("own/+/will", 1);
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| {
        at(&all[1], "outside", "", Some(user)).will(message(&format!("own/{user}/will"), "")).connect()
    });
    assert_eq!(ann.allowed_topics(&["own/ann", "a"]), ["own/ann"]);
    at(&all[1], "same", "", Some("ann")).connect().publish("a", "x");
    files.write("acl", "user bob\ntopic own/#");
    for node in &all {
        node.testbed().reload_access(node.at);
    }
    all[0].sleep(seconds(1));
    assert_eq!(ann.puback_code("own/ann", "x"), NOT_AUTHORIZED);
    ann.disconnect_with_will();
    bob.disconnect_with_will();
    assert_eq!(witness.message().topic, "own/bob/will");
    witness.expect_nothing();
}

#[test]
fn only_the_same_user_source_and_mount_point_resume_a_session() {
    let (_files, [first, second, third]) = site();
    let (ann, bob) = (Some("ann"), Some("bob"));
    assert_eq!(visit(at(&first, "outside", "pump", ann)), New);
    for (listener, user) in
        [("inside", None), ("inside", ann), ("other", ann), ("tenants", ann), ("outside", bob)]
    {
        assert_eq!(visit(at(&second, listener, "pump", user)), Refused, "{listener}: {user:?}");
    }
    second.refusal_with("a session of another user");
    assert_eq!(visit(at(&third, "same", "pump", ann)), Resumed);
    let tries = [("inside", None), ("outside", ann), ("inside", None)];
    assert_eq!(
        tries.map(|(listener, user)| visit(at(&first, listener, "open", user))),
        [New, Refused, Resumed]
    );
}

#[test]
fn a_mount_point_covers_all_that_a_client_sends_and_gets() {
    let (_files, [first, second, third]) = site();
    let tenant = |user| at(&second, "tenants", "", Some(user));
    let inside = |node| at(node, "inside", "", None);
    let mut neighbour = subscriber(tenant("bob"), "#");
    let mut readers = [
        (subscriber(tenant("ann"), "$share/g/a/+"), "a/b"),
        (subscriber(tenant("ann"), "#"), "a/b"),
        (subscriber(inside(&first), "t/ann/a/#"), "t/ann/a/b"),
        (subscriber(inside(&third), "$share/g/t/ann/a/+"), "t/ann/a/b"),
    ];
    inside(&third)
        .connect()
        .publish_all(["t/ann", "t/ann/", "t/ann/$SYS/a", "a/b"].map(|topic| message(topic, "")));
    let alias = Properties::default().with_number(TOPIC_ALIAS, 1);
    let sent = [message("a/b", "kept").retained().with(alias.clone()), message("", "by alias").with(alias)];
    tenant("ann").will(message("a/b", "gone")).connect().publish_all(sent);
    for (reader, topic) in &mut readers {
        let arrived =
            Vec::from_iter(reader.drain().iter().map(|one| format!("{} {}", one.topic, one.text())));
        assert_eq!(arrived, ["kept", "by alias", "gone"].map(|payload| format!("{topic} {payload}")));
    }
    assert_eq!(subscriber(tenant("ann"), "a/#").message().topic, "a/b");
    let mut replay = tenant("ann").connect();
    assert_eq!(replay.try_subscribe("#", 0x20, &Properties::default().with_user("holdfast-from", "-1h")), 0);
    assert_eq!(replay.message().topic, "a/b");
    assert_eq!(readers[0].0.unsubscribe("$share/g/a/+"), 0);
    for filter in ["$SYS/#", "$events/#", "$share/g/$SYS/#", "$queue/$events/#"] {
        assert!(!neighbour.may_subscribe(filter, 0), "{filter}");
    }
    assert_eq!(neighbour.expect_nothing().puback_code("$SYS/a", "x"), NOT_AUTHORIZED);
}

#[test]
fn a_client_without_a_usable_mount_point_is_refused() {
    let (_files, [node]) = site();
    assert_eq!(
        [None, Some("ann/x")].map(|user| at(&node, "tenants", "", user).connack_code()),
        [NOT_AUTHORIZED; 2]
    );
    node.refusal_with("its user name is missing");
    let code_with = |user, mount_point| {
        let login = node.user_with_role(user, json!({ "mount_point": mount_point }));
        node.client("").listener("stored").user(&login).connack_code()
    };
    assert_eq!(code_with("cod", "elsewhere/"), NOT_AUTHORIZED);
    node.refusal_with("different values for `mount_point`");
    assert_eq!(code_with("ray", "t/ray/"), 0);
    for bad in ["a", "$SYS/", "a/+/", "${client_id}/"] {
        assert_eq!(node.call("PUT", "access/roles/bad", json!({ "mount_point": bad })).0, 400, "{bad}");
    }
}

#[test]
fn rules_see_the_mounted_topic_and_a_new_mount_point_begins_a_new_session() {
    let node = node("");
    let role = merged(allow(&["old/cod/a"]), json!({ "mount_point": "old/${username}/" }));
    let cod = node.client("cod").user(&node.user_with_role("cod", role)).durable();
    let mut client = cod.connect();
    assert_eq!(client.allowed_topics(&["a", "old/cod/a"]), ["a"]);
    assert_eq!(client.subscribe("a", 0).publish("a", "x").message().topic, "a");
    node.put("access/roles/cod", merged(allow(&["#"]), json!({ "mount_point": "new/" })));
    assert_eq!(client.wait_until_closed(), Some(NOT_AUTHORIZED));
    assert_eq!([(); 2].map(|()| Session::of(&cod.try_connect())), [New, Resumed]);
}

#[test]
fn a_provider_that_does_not_exist_is_named() {
    let node = node(&Files::new().listeners(&[("out", r#"providers = ["typo"]"#)]));
    assert_eq!(at(&node, "out", "", Some("ann")).connack_code(), NOT_AUTHORIZED);
    node.refusal_with("no provider `typo` is enabled");
}

#[test]
fn a_session_is_deleted_for_another_user_only_when_no_node_has_its_owner() {
    let files = Files::new();
    files.write_users("home", &["ann", "bob"]).write_users("others", &["bob"]);
    let settings = |file| {
        files.settings(&format!("partitions = 2\nsession_groups = 6\naccess.password_file = \"~/{file}\""))
    };
    let [home, second, third] =
        nodes_with([&settings("home"), &settings("others"), &settings("others")].map(String::as_str));
    // Some of their session groups are led by a node without ann.
    let pumps = |node: &Node, user| -> [Connect; 8] {
        std::array::from_fn(|at| node.client(&format!("pump-{at}")).login(user, PASSWORD))
    };
    assert_eq!(pumps(&home, "ann").map(visit), [New; 8]);
    assert_eq!(pumps(&second, "bob").map(visit), [Refused; 8]);
    home.stop();
    let [thief, ..] = pumps(&second, "bob");
    assert_eq!(second.until(|| thief.connack_code(), |code| *code != SERVER_UNAVAILABLE), NOT_AUTHORIZED);
    home.start();
    assert_eq!(pumps(&home, "ann").map(visit), [Resumed; 8]);
    files.write_users("home", &["bob"]);
    home.testbed().reload_access(home.at);
    for pump in pumps(&third, "bob") {
        assert_eq!(third.until(|| visit(pump.clone()), |session| *session != Refused), New);
    }
}

#[test]
fn a_session_outlasts_the_renaming_of_its_listener_and_no_other_change_deletes_it() {
    let (files, all) = site::<3>();
    let rename = |name: &str, fields: &str| {
        let settings = format!(
            "partitions = 4\nsession_groups = 2\n{}",
            files.listeners(&[LISTENERS[0], (name, fields)])
        );
        for node in &all {
            node.stop();
            node.testbed().set_settings(node.at, &settings);
            node.start();
        }
    };
    leave_session(at(&all[0], "other", "pump", Some("ann")), "valve");
    at(&all[0], "inside", "", None).connect().publish("valve", "open");
    for fields in [r#"password_file = "~/users""#, r#"password_file = "~/others", mount_point = "m/""#] {
        rename("new", fields);
        assert_eq!(visit(at(&all[1], "new", "pump", Some("ann"))), Refused, "{fields}");
    }
    rename("new", r#"password_file = "~/others""#);
    assert_eq!(at(&all[2], "new", "pump", Some("ann")).durable().connect().payloads(1), ["open"]);
}
