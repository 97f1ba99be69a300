//! The end of the write-ahead log as an operator meets it: an unfinished write is dropped, and a lost one needs `recover`.

use crate::common::{self, Home, Node, files, wire};

/// A node with twenty acknowledged messages for an absent session.
fn with_backlog(home: &Home) -> Node {
    let node = home.start();
    node.durable(5, "durable").0.subscribe("kept", 1);
    let mut publisher = node.clean(5, "publisher");
    (0..20).for_each(|number| publisher.store("kept", format!("message {number:02}").as_bytes()));
    node
}

/// Checks that the session gets the first `count` messages, and then a new one.
fn expect_backlog(node: &Node, count: usize) {
    node.clean(5, "publisher").store("kept", b"new");
    let (mut durable, present) = node.durable(5, "durable");
    assert!(present);
    for expected in (0..count).map(|number| format!("message {number:02}")).chain(["new".to_owned()]) {
        let message = durable.expect_message();
        assert_eq!(String::from_utf8_lossy(&message.payload), expected);
        durable.send(&wire::ack(wire::PUBACK, message.id));
    }
}

/// Changes the write-ahead log. `change` also gets the position of `text`.
fn change_wal(home: &Home, text: &[u8], change: impl FnOnce(&mut Vec<u8>, usize)) {
    let path = files(&home.data().join("log"), ".log").remove(0);
    let mut bytes = std::fs::read(&path).expect("read");
    let at = bytes.windows(text.len()).position(|window| window == text).expect("it is in the log");
    change(&mut bytes, at);
    std::fs::write(path, bytes).expect("written");
}

fn recover(home: &Home, flags: &[&str]) -> (i32, String) {
    common::holdfast(&[&["recover", "--data-dir", &home.data().display().to_string()], flags].concat())
}

#[test]
fn a_shortened_log_is_refused_until_the_operator_accepts_the_loss() {
    // After a stop the state is ahead of the shortened log, and after a kill it is not.
    for stops in [false, true] {
        let home = Home::new();
        let node = with_backlog(&home);
        if stops {
            node.stop();
        } else {
            node.kill();
        }
        change_wal(&home, b"message 10", Vec::truncate);
        let (code, text) = recover(&home, &[]);
        assert!(code == 1 && text.contains("is lost") && text.contains("--i-accept-data-loss"), "{text}");
        let (code, text) = home.fails(&[]);
        assert!(code == 1 && text.contains(".log is invalid") && text.contains("holdfast recover"), "{text}");
        let (code, text) = recover(&home, &["--i-accept-data-loss"]);
        assert!(code == 0 && text.contains("was cut"), "{text}");
        home.start().stop();
        let node = home.start();
        // Only a state that was ahead knows of the ten lost messages.
        assert_eq!(
            common::request(&node, "GET", "/api/v1/clients/durable", "").1["backlog"],
            if stops { 20 } else { 10 }
        );
        expect_backlog(&node, 10);
    }
}

#[test]
fn a_node_starts_by_itself_after_a_power_cut_within_a_write() {
    let home = Home::new();
    let (node, path) = (with_backlog(&home), home.data().join("log/SYNCED"));
    let mut publisher = node.clean(5, "publisher");
    let synced = std::fs::read(&path).expect("read");
    publisher.store("kept", &[b'x'; 14_000]);
    node.kill();
    std::fs::write(path, synced).expect("written");
    change_wal(&home, &[b'x'; 64], |bytes, at| {
        bytes.truncate(at + 14_000);
        bytes[at.next_multiple_of(4_096)..][..4_096].fill(0);
    });
    let node = home.start();
    assert!(node.trace.text().contains("dropped an unfinished write"));
    assert!(common::get(&node, "/metrics").contains("holdfast_log_torn_writes_total 1"));
    expect_backlog(&node, 20);
}
