//! What service managers, health checks and shells need of the program.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;

use nix::sys::signal::Signal;

use crate::common::cluster::{Cluster, nodes};
use crate::common::{self, Home, PATIENCE, ask, holdfast};

const FAILED: i32 = 1;

/// The next message to a service manager.
fn receive(socket: &UnixDatagram) -> String {
    let mut bytes = [0; 64];
    let size = socket.recv(&mut bytes).expect("a message");
    String::from_utf8_lossy(&bytes[..size]).into_owned()
}

/// Nothing in the source calls mimalloc, so only the linker decides that.
#[test]
fn the_program_allocates_with_mimalloc() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    let output = command.arg("--version").env("MIMALLOC_VERBOSE", "1").output().expect("it runs");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("mimalloc: reserved"), "its first allocation reserves an arena: {log}");
}

#[test]
fn a_service_manager_learns_when_the_node_serves_and_when_it_stops() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("notify").display().to_string();
    let name = format!("holdfast-test-{}", std::process::id());
    let abstract_address = SocketAddr::from_abstract_name(&name).expect("a short name");
    let sockets = [
        (UnixDatagram::bind(&path).expect("a socket"), path),
        (UnixDatagram::bind_addr(&abstract_address).expect("a socket"), format!("@{name}")),
    ];
    for (socket, address) in sockets {
        socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let home = Home::new();
        home.set_variable("NOTIFY_SOCKET", address);
        let mut node = home.spawn(&[]);
        assert_eq!(receive(&socket), "READY=1");
        node.wait_ready();
        assert!(ask(&node, "/readyz").starts_with("HTTP/1.1 200"), "it serves when it says so");
        node.signal(Signal::SIGTERM);
        assert_eq!(receive(&socket), "STOPPING=1");
        assert_eq!(node.exit().code(), Some(0));
    }
    // A service manager that is gone does not keep the node from serving.
    let home = Home::new();
    home.set_variable("NOTIFY_SOCKET", dir.path().join("gone").display().to_string());
    let node = home.start();
    assert!(node.trace.wait(|line| line.contains("cannot report to the service manager")).is_some());
    node.stop();
}

#[test]
fn a_node_hands_its_leaders_over_and_serves_its_clients_until_it_is_stopped() {
    let mut cluster = Cluster::three();
    cluster.wait_preferred_leaders();
    let http = cluster.node(1).http.to_string();
    assert_eq!(holdfast(&["ready", "--http", &http]), (0, "ready\n".to_owned()));
    let mut client = cluster.node(1).clean(5, "client");
    let (code, text) = holdfast(&["hand-over", "--http", &http]);
    assert!(code == 0 && text.contains("node 2 may be stopped"), "{text}");
    let leads =
        |node: &common::Node| nodes(node).into_iter().map(|(.., counts)| counts[0]).collect::<Vec<_>>();
    assert_eq!(leads(cluster.node(1))[1], 0);
    client.store("kelp", b"deep");
    let (code, text) = holdfast(&["ready", "--http", &http]);
    assert!(code == FAILED && text.contains("not ready: the node is stopping"), "{text}");
    client.store("kelp", b"deeper");
    assert_eq!(leads(cluster.node(0))[1], 0, "nobody hands leaders over to it");
    cluster.stop(1);
    let (code, text) = holdfast(&["ready", "--http", &http]);
    assert!(code == FAILED && text.contains("no response from"), "{text}");
    cluster.start(1);
    cluster.wait_preferred_leaders();
}

#[test]
fn a_shell_completes_commands_and_each_command_has_a_manual_page() {
    let dir = tempfile::tempdir().expect("a folder");
    let script = r#"
        . <("$0" completions bash)
        COMP_WORDS=(holdfast dra) COMP_CWORD=1
        _holdfast holdfast dra holdfast
        echo "${COMPREPLY[@]}"
    "#;
    let shell = Command::new("bash").args(["-c", script, env!("CARGO_BIN_EXE_holdfast")]).output();
    let output = shell.expect("bash");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "drain\n", "{output:?}");
    for shell in ["zsh", "fish"] {
        let (code, text) = holdfast(&["completions", shell]);
        assert!(code == 0 && text.contains("hand-over"), "{text}");
    }
    let out = dir.path().join("man").display().to_string();
    assert_eq!(holdfast(&["man", "--out", &out]), (0, String::new()));
    for (page, word) in
        [("holdfast", "hand\\-over"), ("holdfast-start", "data\\-dir"), ("holdfast-cert-new", "nodes")]
    {
        let text = std::fs::read_to_string(dir.path().join(format!("man/{page}.1"))).expect("the page");
        assert!(text.contains(word), "{page}: {text}");
    }
}

#[test]
fn certificates_are_made_once_and_roles_need_no_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let out = dir.path().display().to_string();
    for args in [&["cert", "new", "--nodes", "2"][..], &["cert", "server"]] {
        let args = [args, &["--out", &out]].concat();
        assert_eq!(holdfast(&args).0, 0);
        let again = [&args[..], &["--if-missing"]].concat();
        assert_eq!(holdfast(&again), (0, String::new()));
        assert_ne!(holdfast(&args).0, 0, "it overwrites nothing");
    }
    let home = Home::new();
    let node = home.start();
    let http = node.http.to_string();
    let (code, text) = holdfast(&["role", "set", "diver", "--allow", "kelp/#", "--http", &http]);
    assert_eq!(code, 0, "{text}");
    assert_eq!(holdfast(&["user", "add", "ann", "--role", "diver", "--http", &http]).0, 0);
    for (topic, verdict) in [("kelp/deep", "allowed"), ("reef", "refused")] {
        let args = ["access", "test", "--user", "ann", "--publish", topic, "--http", &http];
        let (_, text) = holdfast(&args);
        assert!(text.starts_with(verdict), "{topic}: {text}");
    }
    let file = dir.path().join("token");
    let path = file.display().to_string();
    let token = ["token", "new", "prometheus", "--role", "metrics", "--out", &path, "--http", &http];
    assert_eq!(holdfast(&token), (0, String::new()));
    let written = std::fs::read_to_string(&file).expect("the token");
    assert!(written.starts_with("hf_"), "{written}");
    assert_eq!(holdfast(&token), (0, String::new()));
    assert_eq!(std::fs::read_to_string(&file).expect("the token"), written);
}
