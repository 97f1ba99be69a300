//! Roles, credentials and blocks that are changed while clients are connected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_node_access::{PasswordHash, generate_password};
use serde_json::Value;
use wire::{Connect, Message};

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::{Home, Node, StopOnDrop, eventually, request, request_with, wire};

const BANNED: u8 = 0x8a;
const NOT_AUTHORIZED: u8 = 0x87;
const ADMINISTRATIVE_ACTION: u8 = 0x98;
const CONNECTION_RATE_EXCEEDED: u8 = 0x9f;
/// The client id or user name cannot be part of a topic.
const UNUSABLE_NAME: u8 = 0x85;

/// Sends a request that must succeed. Returns its answer.
#[track_caller]
fn done(node: &Node, method: &str, path: &str, body: &str) -> Value {
    let (status, answer) = request(node, method, &format!("/api/v1/access/{path}"), body);
    assert!(matches!(status, 200 | 204), "{method} {path}: {status} {answer}");
    answer
}

/// Sends a request that must be refused with this status, and this code.
#[track_caller]
fn refused(node: &Node, method: &str, path: &str, body: &str, expected: (u16, Option<&str>)) {
    let (status, answer) = request(node, method, &format!("/api/v1/access/{path}"), body);
    assert_eq!((status, answer["code"].as_str()), expected, "{method} {path}: {answer}");
}

fn role(rules: &[(&str, &str, &str)]) -> String {
    let rules =
        rules.iter().map(|(effect, action, topic)| serde_json::json!({*effect: action, "topic": topic}));
    serde_json::json!({ "rules": rules.collect::<Vec<_>>() }).to_string()
}

/// Stores a user with these roles, and returns its generated password.
fn add_user(node: &Node, name: &str, roles: &[&str]) -> String {
    let body = serde_json::json!({ "roles": roles }).to_string();
    let answer = done(node, "PUT", &format!("users/{name}"), &body);
    answer["password"].as_str().expect("it is shown once").to_owned()
}

fn try_enter(node: &Node, version: u8, login: Option<(&str, &str)>, connect: Connect<'_>) -> (Client, u8) {
    let mut client = node.open(version);
    let (_, reason) = client.connect(Connect { login, ..connect });
    (client, reason)
}

#[track_caller]
fn enter(node: &Node, login: (&str, &str), connect: Connect<'_>) -> Client {
    let (client, reason) = try_enter(node, 5, Some(login), connect);
    assert_eq!(reason, 0, "{login:?}: {}", node.trace.text());
    client
}

#[test]
fn the_first_credential_ends_anonymous_access() {
    let home = Home::new();
    let node = home.start();
    let mut anonymous = node.clean(5, "anonymous");
    done(&node, "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    anonymous.store("a", b"x");
    let password = add_user(&node, "ann", &["all"]);
    anonymous.expect_closed(NOT_AUTHORIZED);
    for (version, no) in [(4, 5), (5, NOT_AUTHORIZED)] {
        for (login, expected) in [
            (Some(("ann", password.as_str())), 0),
            (Some(("ann", "wrong")), no),
            (Some(("bob", password.as_str())), no),
            (None, no),
        ] {
            assert_eq!(try_enter(&node, version, login, Connect::clean("c")).1, expected, "{login:?}");
        }
    }
    // It holds after a restart, and the password is not stored.
    node.stop();
    let node = home.start();
    assert_eq!(try_enter(&node, 5, None, Connect::clean("c")).1, NOT_AUTHORIZED);
    enter(&node, ("ann", &password), Connect::clean("c")).store("a", b"x");
    let shown = done(&node, "GET", "users/ann", "");
    assert_eq!((&shown["secret"]["kind"], &shown["roles"]), (&"sha512".into(), &serde_json::json!(["all"])));
    assert!(!shown.to_string().contains('$'), "{shown}");
}

#[test]
fn a_changed_role_is_in_force_on_every_node_when_the_change_is_answered() {
    let mut cluster = Cluster::three();
    let path = "roles/device";
    let (open, closed) = (role(&[("allow", "both", "t/#")]), role(&[("allow", "subscribe", "t/#")]));
    done(cluster.node(0), "PUT", path, &open);
    let password = add_user(cluster.node(1), "ann", &["device"]);
    let mut clients: Vec<Client> = (0..3)
        .map(|number| {
            let id = format!("c{number}");
            enter(cluster.node(number), ("ann", &password), Connect::clean(&id))
        })
        .collect();
    for round in 0..20 {
        let may_publish = round % 2 == 1;
        done(cluster.node(round % 3), "PUT", path, if may_publish { &open } else { &closed });
        for client in &mut clients {
            let expected = if may_publish { 0 } else { NOT_AUTHORIZED };
            let found = client.try_store("t/x", b"x");
            // 0x10: nobody has subscribed.
            assert_eq!(if found == 0x10 { 0 } else { found }, expected, "round {round}");
        }
    }
}

/// Publishers on three nodes flood a subscriber while a role is replaced. What they compose after the answer must not arrive.
fn replace_under_load(cluster: &mut Cluster, clients: [(&str, &str); 2], (name, closed): (&str, &str)) {
    let [publisher, reader] = clients;
    let mut subscriber = enter(cluster.node(2), reader, Connect::clean("subscriber"));
    subscriber.subscribe("t/#", 0);
    // At QoS 0 the end could be dropped along with the flood.
    subscriber.subscribe("end", 1);
    let mut last = enter(cluster.node(1), publisher, Connect::clean("last"));
    let publishers: Vec<Client> = (0..3)
        .map(|number| enter(cluster.node(number), publisher, Connect::clean(&format!("c{number}"))))
        .collect();
    let is_answered = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let unanswered = StopOnDrop(is_answered);
        let floods: Vec<_> = publishers
            .into_iter()
            .map(|mut client| {
                scope.spawn(move || {
                    let mut batches_left = 50;
                    while batches_left > 0 {
                        let is_late = is_answered.load(Ordering::SeqCst);
                        let payload: &[u8] = if is_late { b"late" } else { b"soon" };
                        client.send(&Message::new("t/x", 0, payload).bytes(5).repeat(200));
                        batches_left -= i32::from(is_late);
                    }
                    // Its answer comes when all before it are handled.
                    client.try_store("t/x", b"late");
                })
            })
            .collect();
        (0..20_000).for_each(|_| assert_eq!(subscriber.expect_message().payload, b"soon"));
        let (status, answer) =
            request(cluster.node(0), "PUT", &format!("/api/v1/access/roles/{name}"), closed);
        drop(unanswered);
        assert!(matches!(status, 200 | 204), "{status} {answer}");
        scope.spawn(move || {
            floods.into_iter().for_each(|flood| flood.join().expect("it ends"));
            last.store("end", b"end");
        });
        loop {
            let message = subscriber.expect_message();
            assert_ne!(message.payload, b"late");
            if message.topic == "end" {
                break;
            }
        }
    });
}

#[test]
fn no_message_passes_by_old_rules_once_a_change_is_answered() {
    let mut cluster = Cluster::three();
    let device = |rule| role(&[rule, ("allow", "publish", "end")]);
    let reader = |rule| role(&[rule, ("allow", "subscribe", "end")]);
    done(cluster.node(0), "PUT", "roles/device", &device(("allow", "publish", "t/#")));
    done(cluster.node(0), "PUT", "roles/reader", &reader(("allow", "subscribe", "t/#")));
    let (ann, bob) =
        (add_user(cluster.node(0), "ann", &["device"]), add_user(cluster.node(0), "bob", &["reader"]));
    let clients = [("ann", ann.as_str()), ("bob", bob.as_str())];
    replace_under_load(&mut cluster, clients, ("reader", &reader(("deny", "subscribe", "t/#"))));
    done(cluster.node(0), "PUT", "roles/reader", &reader(("allow", "subscribe", "t/#")));
    replace_under_load(&mut cluster, clients, ("device", &device(("deny", "publish", "t/#"))));
}

#[test]
fn what_a_client_receives_follows_its_roles() {
    let home = Home::new();
    let node = home.start();
    done(&node, "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    done(&node, "PUT", "roles/a", &role(&[("allow", "both", "a/#"), ("deny", "both", "a/secret")]));
    let bob = add_user(&node, "bob", &["all"]);
    let mut bob = enter(&node, ("bob", &bob), Connect::clean("bob"));
    let ann = add_user(&node, "ann", &["a"]);
    let mut ann = enter(&node, ("ann", &ann), Connect::clean("ann"));
    assert_eq!(ann.try_subscribe("#", 1), NOT_AUTHORIZED);
    assert_eq!(ann.try_subscribe("$share/g/a/#", 1), NOT_AUTHORIZED);
    ann.subscribe("a/#", 1);
    bob.store("a/secret", b"no");
    bob.store("a/1", b"1");
    assert_eq!(ann.expect_message().payload, b"1");
    // The roles of the credential change, and the client stays.
    done(&node, "PATCH", "users/ann", r#"{"roles":["all"]}"#);
    bob.store("a/secret", b"2");
    assert_eq!(ann.expect_message().payload, b"2");
    // A role that is removed gives no rights.
    done(&node, "DELETE", "roles/all", "");
    assert_eq!(ann.try_store("a/1", b"x"), NOT_AUTHORIZED);
}

#[test]
fn a_withdrawn_credential_ends_its_connections_and_their_wills_are_published() {
    let mut cluster = Cluster::three();
    done(cluster.node(0), "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    let bob = add_user(cluster.node(0), "bob", &["all"]);
    let mut watcher = enter(cluster.node(2), ("bob", &bob), Connect::clean("watcher"));
    watcher.subscribe("will/#", 1);
    let other = add_user(cluster.node(0), "other", &["all"]);
    let mut other = enter(cluster.node(0), ("other", &other), Connect::clean("other"));
    for (number, method, body) in [
        (0, "PATCH", r#"{"disabled":true}"#),
        (1, "PATCH", r#"{"generate_password":true}"#),
        (2, "PATCH", r#"{"client_ids":["x"]}"#),
        (0, "DELETE", ""),
    ] {
        let body_of_put = r#"{"roles":["all"],"generate_password":true}"#;
        let password = done(cluster.node(1), "PUT", "users/ann", body_of_put);
        let password = password["password"].as_str().expect("it is generated").to_owned();
        let connect = Connect { will: Some(("will/ann", "gone")), ..Connect::clean("ann") };
        let mut ann = enter(cluster.node(number), ("ann", &password), connect);
        done(cluster.node(1), method, "users/ann", body);
        ann.expect_closed(NOT_AUTHORIZED);
        assert_eq!(watcher.expect_message().topic, "will/ann", "{body}");
        let again = try_enter(cluster.node(number), 5, Some(("ann", &password)), Connect::clean("ann"));
        assert_eq!(again.1, NOT_AUTHORIZED, "{body}");
    }
    other.expect_silence();
}

#[test]
fn clients_stay_when_the_leaders_of_their_credentials_die_and_follow_the_new_ones() {
    let mut cluster = Cluster::three();
    cluster.wait_preferred_leaders();
    done(cluster.node(0), "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    let view = request(cluster.node(0), "GET", "/api/v1/cluster", "").1;
    let leads = |number: &usize| {
        request(cluster.node(*number), "GET", "/api/v1/cluster", "").1["node_id"]
            == view["session_groups"][0]["leader"]
    };
    let leader = (0..3).find(leads).expect("the group has a leader");
    let node = cluster.node((leader + 1) % 3);
    let clients = ["ann", "bob", "cyd", "dan", "eve", "fay"].map(|name| {
        let password = add_user(node, name, &["all"]);
        (name, enter(node, (name, &password), Connect::clean(name)), password)
    });
    cluster.kill(leader);
    for (name, mut client, password) in clients {
        client.store("t", b"it is served");
        let path = format!("/api/v1/access/users/{name}");
        let (status, answer) = request(cluster.node((leader + 2) % 3), "DELETE", &path, "");
        assert!(matches!(status, 202 | 204), "{status} {answer}");
        let again =
            try_enter(cluster.node((leader + 1) % 3), 5, Some((name, &password)), Connect::clean(name));
        assert_eq!(again.1, NOT_AUTHORIZED);
        client.expect_closed(NOT_AUTHORIZED);
    }
}

#[test]
fn a_will_has_the_present_roles_of_a_credential_in_any_group() {
    let home = Home::new();
    let node = home.start();
    done(&node, "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    done(&node, "PUT", "roles/some", &role(&[("allow", "both", "will/allowed")]));
    let [ann, bob] = ["ann", "bob"].map(|name| add_user(&node, name, &["all"]));
    let mut watcher = enter(&node, ("bob", &bob), Connect::clean("watcher"));
    watcher.subscribe("will/#", 1);
    let connect = |number: usize| {
        let will = Some((["will/denied", "will/allowed"][number % 2], "gone"));
        enter(&node, ("ann", &ann), Connect { will, ..Connect::clean(&number.to_string()) })
    };
    let _clients: Vec<Client> = (0..32).map(connect).collect();
    done(&node, "PATCH", "users/ann", r#"{"roles":["some"],"disabled":true}"#);
    for _ in 0..16 {
        assert_eq!(watcher.expect_message().topic, "will/allowed");
    }
    watcher.expect_silence();
}

#[test]
fn a_client_with_an_empty_user_name_ends_with_the_credential_of_its_client_id() {
    let home = Home::new();
    let node = home.start();
    let stored = done(&node, "PUT", "client_ids/pump", "{}");
    let mut client =
        enter(&node, ("", stored["password"].as_str().expect("generated")), Connect::clean("pump"));
    done(&node, "DELETE", "client_ids/pump", "");
    client.expect_closed(NOT_AUTHORIZED);
}

#[test]
fn a_name_that_is_given_again_gets_no_session_of_before() {
    let mut cluster = Cluster::three();
    done(cluster.node(0), "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    let [ann, bob] = ["ann", "bob"].map(|name| add_user(cluster.node(0), name, &["all"]));
    let mut client = enter(cluster.node(0), ("ann", &ann), Connect::durable("pump"));
    client.subscribe("a/#", 1);
    let other = try_enter(cluster.node(1), 5, Some(("bob", &bob)), Connect::durable("pump"));
    assert_eq!(other.1, NOT_AUTHORIZED);
    client.store("b", b"x");
    done(cluster.node(2), "DELETE", "users/ann", "");
    client.expect_closed(NOT_AUTHORIZED);
    enter(cluster.node(1), ("bob", &bob), Connect::clean("bob")).store("a/1", b"secret");
    let ann = add_user(cluster.node(0), "ann", &["all"]);
    let mut client = cluster.node(1).open(5);
    let login = Some(("ann", ann.as_str()));
    assert_eq!(client.connect(Connect { login, ..Connect::durable("pump") }), (false, 0));
    client.expect_silence();
}

#[test]
fn blocked_clients_are_disconnected_and_stay_out() {
    let home = Home::new();
    let node = home.start();
    let mut witness = node.clean(5, "witness");
    witness.subscribe("will/#", 1);
    for (path, id) in [("blocks/client_id/pump%2F7", "pump/7"), ("blocks/pattern/bot-%5B0-9%5D%2B", "bot-12")]
    {
        let mut client = node.open(5);
        let connect = Connect { will: Some(("will/x", "gone")), ..Connect::clean(id) };
        assert_eq!(client.connect(connect).1, 0);
        done(&node, "PUT", path, r#"{"reason":"stolen","discard_will":true}"#);
        client.expect_closed(ADMINISTRATIVE_ACTION);
        assert_eq!(try_enter(&node, 5, None, Connect::clean(id)).1, BANNED);
        assert_eq!(try_enter(&node, 4, None, Connect::clean(id)).1, 5);
        witness.expect_silence();
        done(&node, "PUT", path, r#"{"until":"2001-01-01T00:00:00Z"}"#);
        assert_eq!(try_enter(&node, 5, None, Connect::clean(id)).1, 0, "the block is over");
        let get = || request(&node, "GET", &format!("/api/v1/access/{path}"), "").0;
        eventually("a block that is over is deleted", || get() == 404);
    }
    done(&node, "PUT", "blocks/address/127.0.0.0%2F8", "{}");
    witness.expect_closed(ADMINISTRATIVE_ACTION);
    assert_eq!(node.open(5).next(), None, "no CONNECT is read");
    refused(&node, "PUT", "blocks/address/10.0.0", "{}", (400, None));
    refused(&node, "PUT", "blocks/planet/mars", "{}", (404, None));
}

#[test]
fn changes_are_protected_against_each_other_and_checked() {
    let home = Home::new();
    let node = home.start();
    let text = role(&[("allow", "both", "a/#")]);
    done(&node, "PUT", "roles/a", &text);
    let version = done(&node, "GET", "roles/a", "")["version"].as_u64().expect("a number");
    let path = "/api/v1/access/roles/a";
    let stale = format!("\"{}\"", version + 1);
    for header in [("If-Match", stale.as_str()), ("If-None-Match", "*")] {
        let (status, answer) = request_with(&node, "PUT", path, header, &text);
        assert_eq!((status, &answer["code"]), (412, &"version_mismatch".into()), "{answer}");
    }
    let current = format!("\"{version}\"");
    assert_eq!(request_with(&node, "PUT", path, ("If-Match", &current), &text).0, 204);
    refused(&node, "PUT", "users/ann", r#"{"roles":["missing"]}"#, (409, Some("unknown_role")));
    refused(&node, "PUT", "users/ann", r#"{"rolls":[]}"#, (400, None));
    refused(&node, "PUT", "roles/b", r#"{"rules":[{"allow":"both"}]}"#, (400, None));
    refused(&node, "PUT", "roles/b", r#"{"rules":[{"topic":"a"}]}"#, (400, None));
    refused(&node, "PUT", "roles/b", r##"{"rules":[{"allow":"both","topic":"a/#/b"}]}"##, (400, None));
    refused(&node, "PUT", "roles/b", r#"{"patterns":{"publish":["("]}}"#, (400, None));
    refused(&node, "PATCH", "users/ann", "{}", (404, None));
    let question = |topic: &str| {
        let body = format!(r#"{{"client_id":"c","roles":["a"],"action":"publish","topic":"{topic}"}}"#);
        done(&node, "POST", "test", &body)
    };
    assert_eq!(question("a/1")["rule"]["topic"], "a/#");
    assert_eq!(question("b"), serde_json::json!({"allowed": false, "role": null, "rule": null}));
}

#[test]
fn credentials_are_imported_line_by_line_and_listed_in_pages() {
    let mut cluster = Cluster::three();
    done(cluster.node(0), "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    // The password `kelp`.
    let hash = "$6$FhtcpxNjGPYAg2fk$aHZw9B4g2nPeQGy4A4VaDn2dndbyjNCDCynIM/wQD83rOm1Jgh+S8tnBJeCCyIn9PMgMTlXFT1V10psZXCYOtQ==";
    let line =
        |number: usize| format!(r#"{{"user":"u{number:04}","password_hash":"{hash}","roles":["all"]}}"#);
    let mut lines: Vec<String> = (0..2_000).map(line).collect();
    lines.insert(7, "{}".to_owned());
    let answer = done(cluster.node(1), "POST", "import", &lines.join("\n"));
    assert_eq!((&answer["written"], &answer["failed"]), (&2_000.into(), &1.into()), "{answer}");
    assert_eq!(answer["errors"][0]["line"], 8);
    eventually("every node has them", || {
        (0..3).all(|number| {
            let login = Some(("u1999", "kelp"));
            try_enter(cluster.node(number), 5, login, Connect::clean("c")).1 == 0
        })
    });
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = done(cluster.node(2), "GET", &format!("users?limit=700&prefix=u{cursor}"), "");
        let items = page["items"].as_array().expect("a list").iter();
        found.extend(items.map(|item| item["user"].as_str().expect("a name").to_owned()));
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(found, (0..2_000).map(|number| format!("u{number:04}")).collect::<Vec<_>>());
}

/// A generated password and the hash that is stored for it.
fn generated() -> (String, String) {
    let password = generate_password().expect("random numbers");
    let hash = PasswordHash::of_generated(&password).expect("random numbers");
    (password, hash.to_text())
}

#[test]
fn an_import_replaces_passwords_that_were_used_before() {
    let home = Home::new();
    let node = home.start();
    done(&node, "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    let import = |hash: &str| {
        let line = serde_json::json!({ "user": "pump", "password_hash": hash, "roles": ["all"] });
        assert_eq!(done(&node, "POST", "import", &line.to_string())["written"], 1);
    };
    let ((old, old_hash), (new, new_hash)) = (generated(), generated());
    import(&old_hash);
    let mut client = enter(&node, ("pump", &old), Connect::clean("c"));
    import(&old_hash);
    client.store("t", b"the same file changes nothing");
    import(&new_hash);
    client.expect_closed(NOT_AUTHORIZED);
    assert_eq!(try_enter(&node, 5, Some(("pump", &old)), Connect::clean("c")).1, NOT_AUTHORIZED);
    enter(&node, ("pump", &new), Connect::clean("c"));
}

#[test]
fn the_credential_of_a_client_id_proves_no_user_name() {
    let home = Home::new();
    let node = home.start();
    done(&node, "PUT", "roles/own", &role(&[("allow", "both", "plant/${user}/#")]));
    done(&node, "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    for (id, role, expected) in [("pump", "own", UNUSABLE_NAME), ("valve", "all", 0)] {
        let body = serde_json::json!({ "roles": [role] }).to_string();
        let answer = done(&node, "PUT", &format!("client_ids/{id}"), &body);
        let password = answer["password"].as_str().expect("it is shown once");
        assert_eq!(try_enter(&node, 5, Some(("boiler", password)), Connect::clean(id)).1, expected, "{id}");
    }
}

#[test]
fn users_do_not_use_up_the_limits_of_others() {
    let home = Home::new();
    home.configure(
        "limits.connects.client_id = [\"3/m\"]\n[listener.small]\nkind = \"mqtt\"\naddress = \"127.0.0.1:0\"\n\
         connections_max = 1\n",
    );
    let mut node = home.spawn(&["--mqtt", "off"]);
    node.wait_ready();
    done(&node, "PUT", "roles/all", &role(&[("allow", "both", "#")]));
    let (ann, eve) = (add_user(&node, "ann", &["all"]), add_user(&node, "eve", &["all"]));
    let mut pump = enter(&node, ("ann", &ann), Connect::durable("pump"));
    // The listener has room again when the node has closed the connection.
    pump.send(&[wire::DISCONNECT, 0]);
    assert_eq!(pump.next(), None);
    for reason in [NOT_AUTHORIZED, NOT_AUTHORIZED, NOT_AUTHORIZED, CONNECTION_RATE_EXCEEDED] {
        assert_eq!(try_enter(&node, 5, Some(("eve", &eve)), Connect::clean("pump")).1, reason);
    }
    // Clients that are refused after a while take no place meanwhile.
    let mut strangers: Vec<Client> = (0..3).map(|_| node.open(5)).collect();
    for stranger in &mut strangers {
        stranger.send(&Connect { login: Some(("ann", "wrong")), ..Connect::clean("stranger") }.bytes(5));
    }
    enter(&node, ("ann", &ann), Connect::durable("pump"));
}

#[test]
fn the_role_of_anonymous_clients_is_emptied_and_not_deleted() {
    let home = Home::new();
    home.configure("allow_anonymous = true\n");
    let node = home.start();
    let mut client = node.clean(5, "c");
    client.store("t", b"x");
    done(&node, "PUT", "roles/anonymous", r#"{"rules":[]}"#);
    assert_eq!(client.try_store("t", b"x"), NOT_AUTHORIZED);
    refused(&node, "DELETE", "roles/anonymous", "", (409, Some("anonymous_role")));
    assert_eq!(client.try_store("t", b"x"), NOT_AUTHORIZED);
    let many =
        serde_json::json!({ "client_id": "c", "roles": vec!["a"; 33], "action": "publish", "topic": "t" });
    refused(&node, "POST", "test", &many.to_string(), (400, None));
}

#[test]
fn costly_patterns_hold_up_nobody_and_large_ones_are_refused() {
    let home = Home::new();
    let node = home.start();
    done(&node, "PUT", "roles/a", r#"{"patterns":{"publish":["(a+)+$"]}}"#);
    let large = serde_json::json!({ "patterns": { "publish": ["a".repeat(1 << 20)] } });
    refused(&node, "PUT", "roles/large", &large.to_string(), (400, None));
    let ann = add_user(&node, "ann", &["a"]);
    let mut client = enter(&node, ("ann", &ann), Connect::clean("ann"));
    // Other engines need more steps than there are atoms for each of these topics.
    let topic = |number: usize| format!("{}{number}", "a".repeat(300));
    let all: Vec<u8> = (0..10_000).flat_map(|at| Message::new(&topic(at), 0, b"x").bytes(5)).collect();
    let start = Instant::now();
    client.send(&all);
    assert_eq!(client.try_store(&topic(0), b"x"), NOT_AUTHORIZED);
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
    client.store(&"a".repeat(300), b"x");
}
