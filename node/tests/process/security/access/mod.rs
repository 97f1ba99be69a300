//! Users and rules: who may connect, publish and receive, as clients see it.

mod needs_mosquitto;

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use wire::{Connect, Message};

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::{self, Home, Node, eventually, get, wire};

/// The password `kelp`, as mosquitto_passwd 2.0 writes it with `-H sha512` and without.
const SHA512: &str = "$6$FhtcpxNjGPYAg2fk$aHZw9B4g2nPeQGy4A4VaDn2dndbyjNCDCynIM/wQD83rOm1Jgh+S8tnBJeCCyIn9PMgMTlXFT1V10psZXCYOtQ==";
const PBKDF2: &str = "$7$101$12pH8pHcevNCQNoD$ElgcIDaC/I3xa+WhG6ep/Ut09H5bWcjW++mWFdiiDLLPqknUbpnRn3KWTp8EXpssUa/viDSrAEx1qkdViHo2fg==";
const PASSWORD: &str = "kelp";

const NOT_AUTHORIZED: u8 = 0x87;

/// Ann has a part of the topics, and Bob has all of them.
const RULES: &str = "user ann\ntopic a/#\ntopic deny a/secret\nuser bob\ntopic #\ntopic read $SYS/#\n";

fn file(home: &Home, name: &str) -> PathBuf {
    home.file().with_file_name(name)
}

/// Writes the files of users and rules, and settings that name them.
fn configure(home: &Home, rules: &str, settings: &str) {
    write_users(home, &["ann", "bob"]);
    std::fs::write(file(home, "acl"), rules).expect("written");
    let [users, rules] = ["passwd", "acl"].map(|name| file(home, name).display().to_string());
    home.configure(&format!(
        "session_groups = 2\nworkers = 1\naccess.password_file = \"{users}\"\naccess.acl_file = \"{rules}\"\n\
         access.replay_users = [\"ann\"]\n{settings}"
    ));
}

fn write_users(home: &Home, users: &[&str]) {
    let hashes = [SHA512, PBKDF2].into_iter().cycle();
    let lines: String = users.iter().zip(hashes).map(|(user, hash)| format!("{user}:{hash}\n")).collect();
    std::fs::write(file(home, "passwd"), lines).expect("written");
}

fn node(rules: &str, settings: &str) -> (Home, Node) {
    let home = Home::new();
    configure(&home, rules, settings);
    let node = home.start();
    (home, node)
}

fn cluster() -> Cluster {
    Cluster::three_with(|cluster| (0..3).for_each(|number| configure(cluster.home(number), RULES, "")))
}

/// Changes the files of all nodes, and waits until each says that they are in force.
fn change_files(cluster: &mut Cluster, change: impl Fn(&Home)) {
    for number in 0..3 {
        change(cluster.home(number));
        let node = cluster.node(number);
        let changes = |node: &Node| node.trace.text().matches("reloaded the changed").count();
        let before = changes(node);
        node.signal(Signal::SIGHUP);
        eventually("the files are in force", || changes(node) > before);
    }
}

fn login<'a>(user: &'a str, connect: Connect<'a>) -> Connect<'a> {
    Connect { login: Some((user, PASSWORD)), ..connect }
}

/// A client of 5.0 that is let in, and whether its session was there.
fn enter(node: &Node, user: &str, connect: Connect<'_>) -> (Client, bool) {
    let mut client = node.open(5);
    let (present, reason) = client.connect(login(user, connect));
    assert_eq!(reason, 0, "{user} is refused: {}", node.trace.text());
    (client, present)
}

/// The Reason Code of a CONNACK after which the connection is closed.
fn refused(node: &Node, version: u8, connect: Connect<'_>) -> u8 {
    let mut client = node.open(version);
    let (_, reason) = client.connect(connect);
    assert_eq!(client.next(), None, "it is closed");
    reason
}

/// Messages and wills that clients were not allowed to publish, as this node has counted them.
fn not_authorized(node: &Node) -> u64 {
    let page = get(node, "/metrics");
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix("holdfast_messages_dropped_total{reason=\"not_authorized\"} "));
    line.and_then(|count| count.trim().parse().ok()).unwrap_or(0)
}

/// Receives and acknowledges until a message to each of these topics has come. Their order is that of no single publisher.
fn receive(client: &mut Client, awaited: &[&str]) -> Vec<Message> {
    let mut messages: Vec<Message> = Vec::new();
    while !awaited.iter().all(|topic| messages.iter().any(|message| message.topic == *topic)) {
        let message = client.expect_message();
        if message.qos == 1 {
            client.send(&wire::ack(wire::PUBACK, message.id));
        }
        messages.push(message);
    }
    messages
}

fn topics(messages: &[Message]) -> Vec<&str> {
    messages.iter().map(|message| message.topic.as_str()).collect()
}

#[test]
fn clients_are_let_in_by_user_name_and_password() {
    for settings in ["", "allow_anonymous = true\n"] {
        let (_home, node) = node("topic read a\n", settings);
        for (version, no) in [(3, 5), (4, 5), (5, NOT_AUTHORIZED)] {
            for (login, expected) in [
                (Some(("ann", PASSWORD)), 0),
                (Some(("bob", PASSWORD)), 0),
                (Some(("ann", "Kelp")), no),
                (Some(("bob", "")), no),
                (Some(("eve", PASSWORD)), no),
                (Some(("", PASSWORD)), no),
                (None, if settings.is_empty() { no } else { 0 }),
            ] {
                let connect = Connect { login, ..Connect::clean("client") };
                if expected == 0 {
                    assert_eq!(node.open(version).connect(connect).1, 0, "{version} {login:?}");
                } else {
                    assert_eq!(refused(&node, version, connect), expected, "{version} {login:?}");
                }
            }
        }
    }
}

#[test]
fn an_unknown_user_and_a_wrong_password_take_the_same_time() {
    let (_home, node) = node("", "");
    // Ten wrong secrets are free. A slow machine may take several intervals. It counts from the start of a turn, so less than a
    // whole one may pass here.
    let mut number = 0;
    let mut guess = |user| {
        number += 1;
        let (sent, password) = (Instant::now(), format!("guess {number}"));
        let code = refused(&node, 5, Connect { login: Some((user, &password)), ..Connect::clean("client") });
        let interval = if code == NOT_AUTHORIZED { 250 } else { 1_000 };
        assert!(sent.elapsed() > Duration::from_millis(interval / 2), "{user}: {:?}", sent.elapsed());
        code
    };
    let (users, unavailable) = (["eve", "bob", "ann"], 0x88);
    users.repeat(3).into_iter().for_each(|user| assert_eq!(guess(user), NOT_AUTHORIZED));
    for user in users {
        assert_eq!((0..10).map(|_| guess(user)).find(|code| *code != NOT_AUTHORIZED), Some(unavailable));
    }
}

#[test]
fn a_message_to_a_forbidden_topic_reaches_nobody_and_is_counted() {
    let (_home, node) = node(RULES, "access.refused_3x = \"acknowledge\"\n");
    let (mut watcher, _) = enter(&node, "bob", Connect::clean("watcher"));
    watcher.subscribe("#", 1);
    for version in [4, 5] {
        let mut ann = node.open(version);
        assert_eq!(ann.connect(login("ann", Connect::clean("ann"))).1, 0);
        for topic in ["b", "a/secret"] {
            ann.publish(&Message::new(topic, 0, b"x"));
            ann.publish(&Message::new(topic, 0, b"x").retained());
            // Before 5.0 a client cannot be told.
            let refusal = if version == 5 { NOT_AUTHORIZED } else { 0 };
            assert_eq!(ann.try_store(topic, b"x"), refusal);
            ann.publish(&Message::new(topic, 2, b"x").id(7));
            assert_eq!(ann.expect(wire::PUBREC).reason(), refusal);
            if version == 4 {
                ann.send(&wire::ack(wire::PUBREL, 7));
                ann.expect(wire::PUBCOMP);
            }
        }
        ann.store("a/end", b"end");
        assert_eq!(topics(&watcher.drain_to(b"end")), [""; 0]);
    }
    eventually("they are counted", || not_authorized(&node) == 16);
}

#[test]
fn clients_before_5_0_may_be_disconnected_instead() {
    let (_home, node) = node(RULES, "access.refused_3x = \"close\"\n");
    for qos in [0, 1, 2] {
        let mut ann = node.open(4);
        assert_eq!(ann.connect(login("ann", Connect::clean("ann"))).1, 0);
        ann.publish(&Message::new("b", qos, b"x").id(u16::from(qos)));
        ann.expect_closed(0);
    }
}

#[test]
fn an_alias_for_a_forbidden_topic_is_refused() {
    let (_home, node) = node(RULES, "");
    let (mut ann, _) = enter(&node, "ann", Connect::clean("ann"));
    let alias = [0x23, 0, 1];
    for (topic, refused) in [("a/x", false), ("", false), ("b/x", true), ("", true), ("a/x", false)] {
        ann.publish(&Message::new(topic, 1, b"x").id(1).properties(&alias));
        assert_eq!(ann.expect(wire::PUBACK).reason() == NOT_AUTHORIZED, refused, "{topic}");
    }
}

#[test]
fn a_subscriber_gets_only_what_it_may_read_on_any_node_and_from_any_source() {
    let mut cluster = cluster();
    let (mut bob, _) = enter(cluster.node(1), "bob", Connect::clean("bob"));
    for topic in ["a/old", "a/secret", "b/old"] {
        bob.publish(&Message::new(topic, 1, b"x").id(1).retained());
        bob.expect(wire::PUBACK);
    }
    let (mut ann, _) = enter(cluster.node(0), "ann", Connect::durable("ann"));
    ann.subscribe("#", 1);
    let mut publish = |topics: &[&str]| {
        for topic in topics {
            bob.publish(&Message::new(topic, 0, b"x"));
            bob.store(topic, b"x");
        }
    };
    let may_come = |messages: &[Message], topics: &[&str]| {
        assert!(messages.iter().all(|message| topics.contains(&&*message.topic)), "{messages:?}");
    };
    may_come(&receive(&mut ann, &["a/old"]), &["a/old"]);
    publish(&["a/secret", "b/live", "a/live", "a/end"]);
    may_come(&receive(&mut ann, &["a/live", "a/end"]), &["a/live", "a/end"]);
    drop(ann);
    publish(&["a/secret", "b/away", "a/away", "a/last"]);
    let (mut ann, present) = enter(cluster.node(2), "ann", Connect::durable("ann"));
    assert!(present);
    may_come(&receive(&mut ann, &["a/away", "a/last"]), &["a/live", "a/end", "a/away", "a/last"]);
    let (mut ann, _) = enter(cluster.node(1), "ann", Connect::clean("other"));
    for filter in ["$share/g/a/#", "$share/g/#", "$share/g/a/secret", "a/secret", "b/#", "$SYS/#"] {
        assert_eq!(ann.try_subscribe(filter, 1), NOT_AUTHORIZED, "{filter}");
    }
    // Of earlier messages it gets those that it may read now.
    assert_eq!(ann.try_subscribe_from("#", 0x21, "first"), 1);
    let replayed = receive(&mut ann, &["a/live", "a/end", "a/away", "a/last"]);
    may_come(&replayed, &["a/old", "a/live", "a/end", "a/away", "a/last"]);
    ann.send(&wire::unsubscribe(5, 2, "#"));
    ann.expect(wire::UNSUBACK);
    ann.subscribe("$share/g/a/shared", 1);
    publish(&["a/shared"]);
    receive(&mut ann, &["a/shared"]);
}

#[test]
fn a_subscription_that_goes_too_far_may_be_refused() {
    let (_home, node) = node(RULES, "access.partial = \"refuse\"\n");
    for (version, no) in [(4, 0x80), (5, NOT_AUTHORIZED)] {
        let mut ann = node.open(version);
        assert_eq!(ann.connect(login("ann", Connect::clean("ann"))).1, 0);
        assert_eq!(ann.try_subscribe("#", 1), no);
        // A rule allows all of it, and another one takes a part away.
        ann.subscribe("a/#", 1);
        let (mut bob, _) = enter(&node, "bob", Connect::clean("bob"));
        for topic in ["a/secret", "b", "a/open"] {
            bob.store(topic, b"x");
        }
        bob.store("a/end", b"end");
        assert_eq!(topics(&ann.drain_to(b"end")), ["a/open"]);
    }
}

#[test]
fn a_will_needs_the_right_to_its_topic_when_it_is_stated_and_when_it_is_published() {
    let mut cluster = cluster();
    let (mut watcher, _) = enter(cluster.node(1), "bob", Connect::clean("watcher"));
    watcher.subscribe("#", 1);
    for topic in ["b/will", "a/secret"] {
        drop(enter(cluster.node(0), "ann", Connect { will: Some((topic, "gone")), ..Connect::clean("ann") }));
    }
    let willing = |id| Connect { will: Some(("a/will", "gone")), ..Connect::clean(id) };
    let (ann, _) = enter(cluster.node(0), "ann", willing("ann"));
    drop(ann);
    assert_eq!(watcher.expect_message().topic, "a/will");
    let (mut ann, _) = enter(cluster.node(0), "ann", willing("ann"));
    change_files(&mut cluster, |home| {
        std::fs::write(file(home, "acl"), "user ann\ntopic read a/#\nuser bob\ntopic #\n").expect("written");
    });
    ann.expect_silence();
    drop(ann);
    eventually("the wills are counted", || {
        (0..3).map(|number| not_authorized(cluster.node(number))).sum::<u64>() == 3
    });
    enter(cluster.node(2), "bob", Connect::clean("bob")).0.store("a/end", b"end");
    assert_eq!(topics(&watcher.drain_to(b"end")), [""; 0]);
}

#[test]
fn a_session_belongs_to_its_user_on_every_node() {
    let mut cluster = cluster();
    let (mut ann, _) = enter(cluster.node(0), "ann", Connect::durable("pump"));
    ann.subscribe("a/#", 1);
    for clean in [true, false] {
        let other = Connect { clean, ..login("bob", Connect::durable("pump")) };
        assert_eq!(refused(cluster.node(1), 5, other), NOT_AUTHORIZED);
    }
    let (mut bob, _) = enter(cluster.node(2), "bob", Connect::clean("bob"));
    bob.store("a/1", b"1");
    receive(&mut ann, &["a/1"]);
    drop(ann);
    bob.store("a/2", b"2");
    assert_eq!(refused(cluster.node(1), 5, login("bob", Connect::durable("pump"))), NOT_AUTHORIZED);
    bob.store("a/3", b"3");
    let (mut ann, present) = enter(cluster.node(2), "ann", Connect::durable("pump"));
    assert!(present);
    receive(&mut ann, &["a/2", "a/3"]);
    // A user that is gone is disconnected, and its session is nobody's.
    change_files(&mut cluster, |home| write_users(home, &["bob"]));
    ann.expect_closed(NOT_AUTHORIZED);
    let (_bob, present) = enter(cluster.node(1), "bob", Connect::durable("pump"));
    assert!(!present);
}

#[test]
fn a_placeholder_stands_for_one_level_and_no_client_can_make_it_more() {
    let (_home, node) = node("pattern dev/%c/#\npattern read users/%u\nuser bob\ntopic #\n", "");
    for id in ["x/#", "#", "+", "a/b"] {
        assert_eq!(
            enter(&node, "ann", Connect::clean(id)).0.try_subscribe("dev/#", 1),
            NOT_AUTHORIZED,
            "{id}"
        );
    }
    let (mut pump, _) = enter(&node, "ann", Connect::clean("pump"));
    pump.subscribe("#", 1);
    let (mut bob, _) = enter(&node, "bob", Connect::clean("bob"));
    for topic in ["dev/other/t", "users/bob", "dev/%c/t", "dev/pump/t", "users/ann"] {
        bob.store(topic, b"x");
    }
    bob.store("dev/pump/end", b"end");
    assert_eq!(topics(&pump.drain_to(b"end")), ["dev/pump/t", "users/ann"]);
    assert_eq!(pump.try_store("dev/other/t", b"x"), NOT_AUTHORIZED);
    assert_eq!(pump.try_store("users/ann", b"x"), NOT_AUTHORIZED);
}

#[test]
fn changed_files_count_at_once_and_bad_ones_not_at_all() {
    let (home, node) = node(RULES, "");
    let (mut ann, _) = enter(&node, "ann", Connect::clean("ann"));
    let (mut bob, _) = enter(&node, "bob", Connect::clean("bob"));
    ann.subscribe("#", 0);
    ann.subscribe("$share/g/a/x", 0);
    let hang_up = |text: &str| {
        let count = || node.trace.text().matches(text).count();
        let before = count();
        node.signal(Signal::SIGHUP);
        eventually(text, || count() > before);
    };
    std::fs::write(file(&home, "acl"), "user ann\ntopics b\n").expect("written");
    hang_up("acl:2: does not begin with");
    bob.store("a/x", b"1");
    assert_eq!(ann.expect_message().payload, b"1");
    assert_eq!(ann.expect_message().payload, b"1", "as a member");
    std::fs::write(file(&home, "acl"), "user ann\ntopic b/#\nuser bob\ntopic #\n").expect("written");
    hang_up("reloaded the changed");
    assert_eq!(ann.try_store("a/x", b"x"), NOT_AUTHORIZED);
    bob.store("a/x", b"x");
    bob.store("b/x", b"2");
    assert_eq!(ann.expect_message().payload, b"2", "it is no longer a member, and reads something else");
    // Another password: who used the old one has to go.
    std::fs::write(file(&home, "passwd"), format!("ann:{PBKDF2}\nbob:{PBKDF2}\n")).expect("written");
    hang_up("reloaded the changed");
    ann.expect_closed(NOT_AUTHORIZED);
    bob.expect_silence();
}

#[test]
fn a_node_is_open_to_other_machines_only_with_users() {
    let home = Home::new();
    let (code, text) = home.fails(&["--mqtt", "0.0.0.0:0"]);
    assert!(code == 2 && text.contains("access.password_file"), "{text}");
    configure(&home, RULES, "");
    let node = home.start_with(&["--mqtt", "0.0.0.0:0", "--http", "0.0.0.0:0"]);
    assert!(get(&node, "/healthz").ends_with("ok\n"));
    for path in ["/api/v1/clients", "/api/v1/retained", "/metrics"] {
        assert!(common::ask(&node, path).starts_with("HTTP/1.1 200"), "{path} on this machine");
    }
    assert!(node.trace.wait(|line| line.contains("holdfast admin add NAME")).is_some());
    node.stop();
    std::fs::write(file(&home, "passwd"), "ann:sesame\n").expect("written");
    let (code, text) = home.fails(&[]);
    assert!(code == 2 && text.contains("passwd:1: `ann`") && !text.contains("sesame"), "{text}");
}

/// Runs `holdfast passwd`; what it printed.
fn passwd(home: &Home, args: &[&str], input: &str) -> String {
    use std::io::Write;
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.arg("passwd").arg(file(home, "passwd")).args(args);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program");
    child.stdin.take().expect("piped").write_all(input.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success());
    String::from_utf8(output.stdout).expect("text").trim_end().to_owned()
}

#[test]
fn passwords_are_made_by_a_command_and_never_logged() {
    let home = Home::new();
    home.log("trace");
    configure(&home, RULES, "");
    let generated = passwd(&home, &["ann"], "");
    assert_eq!(passwd(&home, &["bob", "--password-stdin"], "open sesame\n"), "");
    assert_eq!(passwd(&home, &["carl"], "").len(), generated.len());
    assert_eq!(passwd(&home, &["carl", "--remove"], ""), "");
    let node = home.start();
    for (user, password, expected) in [
        ("ann", generated.as_str(), 0),
        ("bob", "open sesame", 0),
        ("ann", "open sesame", NOT_AUTHORIZED),
        ("carl", &generated, NOT_AUTHORIZED),
    ] {
        let connect = Connect { login: Some((user, password)), ..Connect::clean(user) };
        assert_eq!(node.open(5).connect(connect).1, expected, "{user}");
    }
    let hashes = std::fs::read_to_string(file(&home, "passwd")).expect("readable");
    let trace = Arc::clone(&node.trace);
    node.stop();
    let text = trace.text();
    assert!(text.contains("TRACE") && text.contains("refused: wrong user name or password"));
    let digests = hashes.lines().filter_map(|line| line.rsplit('$').next());
    for secret in [&*generated, "open sesame"].into_iter().chain(digests) {
        assert!(!text.contains(secret), "{secret} is in the log");
    }
}
