//! Damaged files are reported with their names, and are never treated like an empty directory.

use std::path::{Path, PathBuf};

use crate::common::client::Received;
use crate::common::cluster::Cluster;
use crate::common::{self, Home, PATIENCE, files, wire};

const MESSAGES: usize = 200;

fn payload(number: usize) -> Vec<u8> {
    let mut bytes = format!("message {number:05} ").into_bytes();
    bytes.resize(2_000, b'x');
    bytes
}

/// A stopped node with retained messages, a durable session and its backlog. `starts` decides what is where: the
/// second start writes the first one's write-ahead log into a table.
fn filled(starts: usize) -> Home {
    let home = Home::new();
    let node = home.start();
    let (mut durable, _) = node.durable(5, "durable");
    durable.subscribe("kept/#", 1);
    drop(durable);
    let mut publisher = node.clean(5, "publisher");
    for number in 0..MESSAGES {
        publisher.store("kept/a", &payload(number));
    }
    for number in 0..20 {
        publisher.publish(&wire::Message::new(&format!("kept/{number}"), 1, b"r").id(9).retained());
        publisher.expect(wire::PUBACK);
    }
    node.stop();
    for _ in 1..starts {
        home.start().stop();
    }
    home
}

fn flip(path: &Path, part: f64) {
    let mut bytes = std::fs::read(path).expect("read");
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a place in a small file"
    )]
    let at = (bytes.len() as f64 * part) as usize;
    for byte in &mut bytes[at..at + 4] {
        *byte ^= 0x55;
    }
    std::fs::write(path, bytes).expect("written");
}

fn name(path: &Path) -> String {
    path.file_name().expect("a file").to_string_lossy().into_owned()
}

/// Checks that a start on this directory fails, and reports the damaged file.
fn assert_refused(home: &Home, what: &str) {
    let (code, text) = home.fails(&[]);
    assert_eq!(code, 1, "{text}");
    assert!(text.contains(what), "no {what} in: {text}");
    assert!(text.to_lowercase().contains("damage") || text.contains("No such file"), "{text}");
    assert!(!text.contains(" ready "), "{text}");
    assert!(!text.contains("panicked"), "{text}");
}

#[test]
fn a_damaged_write_ahead_log_is_named_and_nothing_is_dropped() {
    let home = filled(1);
    let path = files(&home.data().join("log"), ".log").remove(0);
    let good = std::fs::read(&path).expect("read");
    for part in [0.1, 0.5] {
        std::fs::write(&path, &good).expect("written");
        flip(&path, part);
        let half = format!("{} is damaged", home.data().join("log").display());
        assert_refused(&home, &half);
        assert_refused(&home, &name(&path));
    }
    std::fs::write(&path, &good).expect("written");
    let node = home.start();
    assert_eq!(backlog(&node), MESSAGES + 20, "what is repaired is whole");
}

/// How many messages of the durable session's backlog come, each of them right.
fn backlog(node: &common::Node) -> usize {
    let (mut durable, present) = node.durable(5, "durable");
    assert!(present);
    let mut count = 0;
    let mut numbers = 0;
    while count < MESSAGES + 20 {
        match durable.receive(PATIENCE) {
            Received::Packet(packet) if packet.kind() == wire::PUBLISH => {
                let message = packet.message(5);
                if message.topic == "kept/a" {
                    assert_eq!(message.payload, payload(numbers), "in order and as published");
                    numbers += 1;
                } else {
                    assert_eq!(message.payload, b"r");
                }
                durable.send_to_closed(&wire::ack(wire::PUBACK, message.id));
                count += 1;
            }
            Received::Packet(packet) if packet.first == wire::DISCONNECT => break,
            Received::Closed => break,
            other => panic!("{other:?}"),
        }
    }
    count
}

#[test]
fn a_damaged_table_of_the_state_is_named() {
    let home = filled(1);
    let path = files(&home.data().join("state"), ".sst").remove(0);
    flip(&path, 0.2);
    assert_refused(&home, &name(&path));
}

#[test]
fn a_damaged_manifest_is_named() {
    for half in ["log", "state"] {
        let home = filled(1);
        let path = manifest(&home.data().join(half));
        flip(&path, 0.3);
        assert_refused(&home, &format!("{} is damaged", home.data().join(half).display()));
    }
}

fn manifest(dir: &Path) -> PathBuf {
    let current = std::fs::read_to_string(dir.join("CURRENT")).expect("read");
    dir.join(current.trim())
}

#[test]
fn a_lost_file_is_named() {
    let home = filled(2);
    for half in ["log", "state"] {
        let path = files(&home.data().join(half), ".sst").remove(0);
        let aside = home.data().join("aside");
        std::fs::rename(&path, &aside).expect("moved");
        assert_refused(&home, &name(&path));
        std::fs::rename(&aside, &path).expect("moved back");
    }
    assert_eq!(backlog(&home.start()), MESSAGES + 20);
}

#[test]
fn a_lost_log_is_not_taken_for_an_empty_one() {
    let home = filled(2);
    let path = home.data().join("log");
    let aside = home.data().join("aside");
    std::fs::rename(&path, &aside).expect("moved");
    let (code, text) = home.fails(&[]);
    assert_ne!(code, 0, "{text}");
    assert!(text.contains("its log is missing") && !text.contains("panicked"), "{text}");
    assert!(!path.exists(), "nothing was begun in its place");
    std::fs::rename(&aside, &path).expect("moved back");
    assert_eq!(backlog(&home.start()), MESSAGES + 20);
}

#[test]
fn a_lost_state_is_derived_again_from_the_log() {
    let home = filled(2);
    std::fs::remove_dir_all(home.data().join("state")).expect("removed");
    let node = home.start();
    let mut reader = node.clean(5, "reader");
    reader.subscribe("kept/7", 1);
    let retained = reader.expect_message();
    assert!(retained.retain && retained.payload == b"r", "{retained:?}");
    assert_eq!(backlog(&node), MESSAGES + 20);
}

/// Numbers of the large messages that a durable session gets, up to the last one.
fn numbers(node: &common::Node) -> Vec<usize> {
    let (mut durable, _) = node.durable(5, "durable");
    let mut numbers = Vec::new();
    while numbers.last() != Some(&(MESSAGES - 1)) {
        let message = durable.expect_message();
        durable.send(&wire::ack(wire::PUBACK, message.id));
        if message.topic == "kept/a" {
            let text = String::from_utf8(message.payload[8..13].to_vec()).expect("a number");
            let number = text.parse().expect("a number");
            assert_eq!(message.payload, payload(number), "as it was published");
            numbers.push(number);
        }
    }
    numbers
}

#[test]
fn a_damaged_message_is_never_served_and_costs_no_other() {
    let home = filled(2);
    // Large messages are in blob files.
    let path = files(&home.data().join("log"), ".blob").remove(0);
    flip(&path, 0.5);
    let node = home.start();
    let came = numbers(&node);
    let missing: Vec<usize> = (0..MESSAGES).filter(|number| !came.contains(number)).collect();
    assert_eq!(missing.len(), 1, "{missing:?}");
    assert!(came.is_sorted(), "{came:?}");
    assert!(common::get(&node, "/metrics").contains("holdfast_log_lost_entries_total 1"));
    assert!(common::get(&node, "/api/v1/health").contains("messages_lost"));
    let said = node.trace.wait(|line| line.contains("no replica can read this entry"));
    assert!(said.is_some(), "{}", node.trace.text());
    node.stop();
    let text = home.start().trace.text();
    assert!(!text.contains("no replica can read"), "it is reported once: {text}");
}

/// Changes one byte of a message in the blob files of a stopped node.
fn damage_message(home: &Home, number: usize) {
    let start = &payload(number)[..14];
    for path in files(&home.data().join("log"), ".blob") {
        let mut bytes = std::fs::read(&path).expect("read");
        if let Some(at) = bytes.windows(start.len()).position(|window| window == start) {
            // The rest of the message is compressed to a few bytes.
            bytes[at + 3] ^= 0x55;
            return std::fs::write(path, bytes).expect("written");
        }
    }
    panic!("message {number} is in no blob file");
}

#[test]
fn three_nodes_lose_only_the_message_that_is_damaged_on_all() {
    let mut cluster = Cluster::three();
    cluster.node(0).durable(5, "durable").0.subscribe("kept/#", 1);
    let mut publisher = cluster.node(1).clean(5, "publisher");
    (0..MESSAGES).for_each(|number| publisher.store("kept/a", &payload(number)));
    // The second start writes the write-ahead log into blob files.
    (0..3).for_each(|node| cluster.stop(node));
    cluster.start_all();
    (0..3).for_each(|node| cluster.stop(node));
    // A start reads the end of each log, so it finds the damage of the later messages. A session finds the other.
    for (node, numbers) in
        [[20, 30, 40, 180, 190], [20, 30, 50, 180, 190], [20, 40, 50, 180, 195]].iter().enumerate()
    {
        numbers.iter().for_each(|number| damage_message(cluster.home(node), *number));
    }
    cluster.start_all();
    let came = numbers(cluster.node(0));
    let missing: Vec<usize> = (0..MESSAGES).filter(|number| !came.contains(number)).collect();
    assert_eq!(missing, [20, 180]);
    assert!(came.is_sorted(), "{came:?}");
    assert!(common::get(cluster.node(0), "/api/v1/health").contains("messages_lost"));
}

#[test]
fn a_damaged_table_with_the_end_of_a_log_is_named() {
    let home = filled(2);
    let path = files(&home.data().join("log"), ".sst").remove(0);
    flip(&path, 0.5);
    assert_refused(&home, &name(&path));
}
