//! A file system that really fills up. `./just test-rest` skips this module if it may not mount one.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{QUOTA_EXCEEDED, fill};
use crate::common::client::Received;
use crate::common::wire::{self, Message};
use crate::common::{Home, PATIENCE, eventually, noise, request};

/// A file system in memory; unmounted when it is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: &Path, mebibytes: u32) -> Self {
        std::fs::create_dir_all(path).expect("a folder");
        let output = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"])
            .arg(path)
            .output()
            .expect("mount is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Self(path.to_owned())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn a_new_node_on_a_small_disk_stores_messages_until_its_reserve_and_starts_again() {
    let home = Home::new();
    let _disk = SmallDisk::mount(&home.data(), 48);
    let node = home.start();
    node.durable(5, "absent").0.subscribe("kept", 1);
    let taken = fill(&mut node.clean(5, "publisher"), "kept");
    assert!(taken > 500, "{taken}");
    assert!(node.trace.wait(|line| line.contains("up to storage.reserve_bytes")).is_some());
    node.kill();
    let node = home.start();
    node.durable(5, "absent").0.expect_message();
}

#[test]
fn a_full_file_system_is_refused_before_it_is_full_and_recovers_without_a_restart() {
    let home = Home::new();
    let disk = SmallDisk::mount(&home.data(), 768);
    // What the store needs to write its memory out, and to begin the next write-ahead log, must fit the reserve.
    home.configure("[storage]\nreserve_bytes = \"160MiB\"\n[retention]\nnode_bytes = \"1GiB\"\n");
    let mut node = home.start();
    let ballast = disk.0.join("ballast");
    std::fs::write(&ballast, vec![1; 564 * 1024 * 1024]).expect("there is room");
    let mut publisher = node.clean(5, "publisher");
    fill(&mut publisher, "a");
    assert!(node.running());
    std::fs::remove_file(&ballast).expect("removed");
    eventually("it takes messages again", || publisher.try_store("a", b"after") != QUOTA_EXCEEDED);
    node.stop();
}

#[test]
fn a_disk_that_takes_nothing_ends_the_node_with_1_and_loses_nothing_acknowledged() {
    let home = Home::new();
    let disk = SmallDisk::mount(&home.data(), 768);
    home.configure("[storage]\nreserve_bytes = 0\n");
    let mut node = home.start();
    let (mut durable, _) = node.durable(5, "durable");
    durable.subscribe("kept", 1);
    drop(durable);
    let ballast = disk.0.join("ballast");
    std::fs::write(&ballast, vec![1; 724 * 1024 * 1024]).expect("there is room");
    let mut publisher = node.clean(5, "publisher");
    let mut acknowledged = 0_u32;
    let mut payload = noise(0, 64 * 1024);
    loop {
        payload[..4].copy_from_slice(&acknowledged.to_be_bytes());
        publisher.send_to_closed(&Message::new("kept", 1, &payload).id(1).bytes(5));
        match publisher.receive(PATIENCE) {
            Received::Packet(packet) if packet.kind() == wire::PUBACK => acknowledged += 1,
            Received::Packet(packet) => assert_eq!(packet.first, wire::DISCONNECT),
            Received::Closed => break,
            Received::Silence => panic!("neither an answer nor an end: {}", node.trace.text()),
        }
    }
    assert_eq!(node.exit().code(), Some(1), "{}", node.trace.text());
    assert!(node.trace.text().to_lowercase().contains("no space left"), "{}", node.trace.text());
    std::fs::remove_file(&ballast).expect("removed");
    let node = home.start();
    let (mut durable, present) = node.durable(5, "durable");
    assert!(present);
    for number in 0..acknowledged {
        let message = durable.expect_message();
        assert_eq!(message.payload[..4], number.to_be_bytes());
        durable.send(&wire::ack(wire::PUBACK, message.id));
    }
}

#[test]
fn a_full_disk_is_freed_by_forgetting_the_smaller_of_two_backlogs() {
    let home = Home::new();
    let _disk = SmallDisk::mount(&home.data(), 300);
    let mut node = home.start();
    for name in ["a", "b"] {
        node.durable(5, name).0.subscribe(&format!("{name}/#"), 1);
    }
    let mut publisher = node.clean(5, "publisher");
    let mut payload = noise(0, 2_000_000);
    let mut kept = Vec::new();
    for number in 0_u32.. {
        let name = if number % 10 < 3 { "a" } else { "b" };
        payload[..4].copy_from_slice(&number.to_be_bytes());
        if publisher.try_store(&format!("{name}/{}", number % 7), &payload) == QUOTA_EXCEEDED {
            break;
        }
        kept.extend((name == "b").then_some(number));
    }
    assert_eq!(request(&node, "DELETE", "/api/v1/clients/a?forget=true", "").0 / 100, 2);
    eventually("it takes messages again", || publisher.try_store("other", b"x") != QUOTA_EXCEEDED);
    assert!(node.running());
    let (mut reader, _) = node.durable(5, "b");
    for _ in 0..kept.len() {
        let message = reader.expect_message();
        kept.retain(|number| number.to_be_bytes() != message.payload[..4]);
        reader.send(&wire::ack(wire::PUBACK, message.id));
    }
    assert!(kept.is_empty(), "{kept:?} are missing");
}

#[test]
fn a_node_starts_on_a_disk_that_something_else_has_filled_and_commands_free_it() {
    let home = Home::new();
    let disk = SmallDisk::mount(&home.data(), 300);
    let node = home.start();
    node.durable(5, "absent").0.subscribe("kept", 1);
    let mut publisher = node.clean(5, "publisher");
    for number in 0..100 {
        assert_eq!(publisher.try_store("kept", &noise(number, 1_000_000)), 0);
    }
    eventually("it has its ballast", || disk.0.join("BALLAST").exists());
    node.kill();
    let mut foreign = std::fs::File::create(disk.0.join("foreign")).expect("there is room");
    std::io::copy(&mut std::io::repeat(1), &mut foreign).expect_err("the disk is full");
    let node = home.start();
    let mut publisher = node.clean(5, "publisher");
    fill(&mut publisher, "kept");
    assert_eq!(request(&node, "DELETE", "/api/v1/clients/absent?forget=true", "").0 / 100, 2);
    eventually("it takes messages again", || publisher.try_store("kept", b"x") != QUOTA_EXCEEDED);
}
