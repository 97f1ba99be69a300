//! Links that a link key authenticates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use super::super::{cert, key};
use super::*;

/// Two keys, and a file of keys for each node.
struct Keys {
    dir: tempfile::TempDir,
    old: String,
    new: String,
}

impl Keys {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o700)).expect("ours");
        let [old, new] = ["old", "new"].map(|name| key::write_file(&dir.path().join(name)).expect("written"));
        Self { dir, old, new }
    }

    fn write(&self, node: u64, names: &[&str]) -> PathBuf {
        let text: String =
            names.iter().map(|name| fs::read_to_string(self.dir.path().join(name)).expect("there")).collect();
        let path = self.dir.path().join(format!("{node}.key"));
        fs::write(&path, text).expect("written");
        path
    }

    fn open(&self, node: u64, names: &[&str]) -> Node {
        Node::open(socket(), Certificates::Key(self.write(node, names)), local_node("cluster", node, 1))
    }
}

impl Node {
    fn wait_for_trust(&mut self, wanted: impl Fn(&TrustReport) -> bool) -> TrustReport {
        let end = Instant::now() + TEST_TIMEOUT;
        loop {
            let report = self.link.trust();
            if wanted(&report) {
                return report;
            }
            assert!(Instant::now() < end, "{report:?}");
            self.pump(Duration::from_millis(10));
        }
    }

    fn refusal(&mut self) -> String {
        self.wait_for_trust(|report| !report.refusals.is_empty()).refusals.remove(0).1
    }
}

#[test]
fn a_node_without_the_key_is_not_connected_and_both_say_why() {
    let keys = Keys::new();
    cert::write_files(keys.dir.path(), 2).expect("made");
    for (certificates, cause) in [
        (Certificates::Key(keys.write(2, &["new"])), format!("does not sign with the link key {}", keys.new)),
        // It trusts the right key, but signs with another one.
        (Certificates::Key(keys.write(3, &["new", "old"])), format!("it lacks the link key {}", keys.new)),
        (loopback_key(), "start all nodes as the same user".to_owned()),
        (files(keys.dir.path(), 2), "its certificate is not signed by a CA in".to_owned()),
    ] {
        let mut member = keys.open(1, &["old"]);
        let mut stranger = Node::open(socket(), certificates, local_node("cluster", 2, 1));
        connect_all(&[&member, &stranger]);
        let refusal = member.refusal();
        assert!(refusal.ends_with(&format!("does not sign with the link key {}", keys.old)), "{refusal}");
        let refusal = stranger.refusal();
        assert!(refusal.contains(&cause), "{refusal}");
        let token = stranger.link.ask(member.peer().address, app("let me join"));
        assert_eq!(stranger.answer(token), None);
        member.pump(Duration::ZERO);
        assert!(member.seen.is_empty(), "{:?}", member.seen);
    }
}

#[test]
fn a_key_is_replaced_in_three_steps_and_its_links_are_closed() {
    let keys = Keys::new();
    let [mut one, mut two, mut left] = [1, 2, 3].map(|node| keys.open(node, &["old"]));
    connect_all(&[&one, &two, &left]);
    two.up(1);
    left.up(1);
    left.link.send(NodeId::new(1), Lane::Bulk, &app("opens a connection")).expect("up");
    one.frame();
    for (names, ids) in [(["old", "new"], [&keys.old, &keys.new]), (["new", "old"], [&keys.new, &keys.old])] {
        for (number, node) in [(1, &mut one), (2, &mut two)] {
            keys.write(number, &names);
            node.wait_for_trust(|report| report.key_ids.iter().eq(ids));
        }
    }
    left.link.send(NodeId::new(1), Lane::Bulk, &app("still trusted")).expect("up");
    assert_eq!(one.frame(), (3, Bytes::from_static(b"still trusted")));
    two.pump(Duration::ZERO);
    assert!(!two.seen.iter().any(|item| matches!(item, Incoming::Down { .. })), "{:?}", two.seen);

    keys.write(1, &["new"]);
    two.down(1);
    two.up(1);
    left.down(1);
    assert_eq!(one.wait_for_trust(|report| !report.refusals.is_empty()).refusals[0].0, NodeId::new(3));
    // Only the main connection to node 2 remains: the bulk connection of node 3 is closed too.
    one.wait_for_connections(1);
    two.link.send(NodeId::new(1), Lane::Rpc, &app("new key")).expect("up");
    assert_eq!(one.frame(), (2, Bytes::from_static(b"new key")));
}

#[test]
fn a_cut_file_leaves_the_old_keys_in_use_and_is_reported() {
    let keys = Keys::new();
    let mut one = keys.open(1, &["old"]);
    let path = keys.dir.path().join("1.key");
    fs::write(&path, &fs::read(keys.dir.path().join("new")).expect("there")[..50]).expect("written");
    let report =
        one.wait_for_trust(|report| report.fault.as_ref().is_some_and(|fault| fault.contains("is cut")));
    assert_eq!(report.key_ids, std::slice::from_ref(&keys.old));
    let mut two = keys.open(2, &["old"]);
    connect_all(&[&one, &two]);
    two.up(1);
    keys.write(1, &["old"]);
    one.wait_for_trust(|report| report.fault.is_none());
}

#[test]
fn a_node_reports_a_ca_that_has_not_signed_its_certificate() {
    let dir = tempfile::tempdir().expect("a folder");
    let own = dir.path().join("own");
    cert::write_files(&own, 1).expect("made");
    files(&own, 1).check().expect("the right CA");
    cert::write_files(&dir.path().join("other cluster"), 1).expect("made");
    cert::write_server_files(&dir.path().join("clients"), &["localhost".to_owned()]).expect("made");
    for wrong in ["other cluster", "clients"] {
        fs::copy(dir.path().join(wrong).join("ca.pem"), own.join("ca.pem")).expect("copied");
        assert!(matches!(files(&own, 1).check(), Err(TlsError::OtherAuthority { .. })), "{wrong}");
        let node = Node::open(socket(), files(&own, 1), local_node("cluster", 1, 1));
        assert!(
            node.link
                .trust()
                .fault
                .is_some_and(|fault| fault.contains("node-1.pem is not signed by a CA in"))
        );
    }
}
