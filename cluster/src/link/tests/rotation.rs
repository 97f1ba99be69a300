//! Changed certificate files are loaded without a restart.

use std::fs;

use super::super::cert;
use super::*;

#[test]
fn a_new_authority_is_adopted_without_closing_connections() {
    let dir = tempfile::tempdir().expect("a folder");
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    cert::write_files(&old, 2).expect("made");
    cert::write_files(&new, 3).expect("made");
    let mut one = Node::open(socket(), files(&old, 1), local_node("cluster", 1, 1));
    let mut two = Node::open(socket(), files(&old, 2), local_node("cluster", 2, 1));
    connect_all(&[&one, &two]);
    one.up(2);
    two.up(1);
    // Node 3 trusts only the new authority, and the others do not trust it yet.
    let mut three = Node::open(socket(), files(&new, 3), local_node("cluster", 3, 1));
    connect_all(&[&one, &two, &three]);
    three.wait_for_any_warning();
    let both = [fs::read(old.join("ca.pem")).expect("there"), fs::read(new.join("ca.pem")).expect("there")];
    fs::write(old.join("ca.pem"), both.concat()).expect("written");
    for node in [1, 2] {
        for end in ["pem", "key"] {
            let name = format!("node-{node}.{end}");
            fs::copy(new.join(&name), old.join(&name)).expect("copied");
        }
    }
    one.up(3);
    two.up(3);
    one.link.send(NodeId::new(2), Lane::Rpc, &app("still")).expect("up");
    assert_eq!(two.frame(), (1, Bytes::from_static(b"still")));
    one.pump(Duration::ZERO);
    assert!(!one.seen.iter().any(|item| matches!(item, Incoming::Down { .. })), "{:?}", one.seen);
}

#[test]
fn invalid_new_certificates_leave_the_old_ones_in_use() {
    let dir = tempfile::tempdir().expect("a folder");
    cert::write_files(dir.path(), 3).expect("made");
    let mut one = Node::open(socket(), files(dir.path(), 1), local_node("cluster", 1, 1));
    let file_versions = one.link.shared.trust.certificates.file_versions();
    fs::write(dir.path().join("node-1.key"), "not a key").expect("written");
    assert_ne!(one.link.shared.trust.certificates.file_versions(), file_versions);
    assert!(one.link.shared.trust.certificates.load().is_err());
    let mut two = Node::open(socket(), files(dir.path(), 2), local_node("cluster", 2, 1));
    connect_all(&[&one, &two]);
    two.up(1);
    one.up(2);
}

#[test]
fn certificates_that_could_not_be_loaded_are_tried_again_although_their_files_are_unchanged() {
    let dir = tempfile::tempdir().expect("a folder");
    let (folder, away) = (dir.path().join("link"), dir.path().join("away"));
    cert::write_files(&folder, 1).expect("made");
    let node = Node::open(socket(), files(&folder, 1), local_node("cluster", 1, 1));
    for (from, to, has_fault) in [(&folder, &away, true), (&away, &folder, false)] {
        fs::rename(from, to).expect("moved");
        let end = std::time::Instant::now() + Duration::from_secs(60);
        while node.link.shared.trust.report().fault.is_some() != has_fault {
            assert!(std::time::Instant::now() < end, "has_fault is not {has_fault}");
            std::thread::park_timeout(Duration::from_millis(10));
        }
    }
}
