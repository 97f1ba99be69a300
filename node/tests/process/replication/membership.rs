//! Nodes that join and leave a cluster while clients publish.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use nix::sys::signal::Signal;

use crate::common::client::{Client, Received};
use crate::common::cluster::{Cluster, nodes};
use crate::common::wire::{self, Connect, Message};
use crate::common::{Node, PATIENCE, eventually, holdfast};

/// Number of groups in these clusters: one meta group, two session groups, four partitions.
const GROUPS: u64 = 7;

/// Runs `holdfast drain` or `holdfast remove` for `node` through another node.
fn run_command(through: &Node, command: &str, node: u64, more: &[&str]) -> (i32, String) {
    let (http, number) = (through.http.to_string(), node.to_string());
    let mut args = vec![command, number.as_str(), "--http", http.as_str()];
    args.extend(more);
    holdfast(&args)
}

/// Publishes numbers at QoS 1 to all running nodes in turn, until it is stopped.
struct Load {
    stop: Arc<AtomicBool>,
    stored: Arc<AtomicU32>,
    addresses: Arc<Mutex<Vec<std::net::SocketAddr>>>,
    thread: std::thread::JoinHandle<()>,
}

impl Load {
    fn begin(cluster: &mut Cluster) -> Self {
        let addresses = Arc::new(Mutex::new(Vec::new()));
        let (stop, stored) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
        let (stopped, count, running) = (Arc::clone(&stop), Arc::clone(&stored), Arc::clone(&addresses));
        let thread = std::thread::spawn(move || {
            let mut number = 0;
            while !stopped.load(Ordering::Relaxed) {
                let addresses = running.lock().expect("no panic").clone();
                for address in addresses {
                    if store(address, &format!("kelp/{}", number % 9), &number.to_string()) {
                        number += 1;
                        count.store(number, Ordering::Relaxed);
                    }
                }
            }
        });
        let load = Self { stop, stored, addresses, thread };
        load.follow(cluster);
        load
    }

    /// Publishes to the running nodes from now on.
    fn follow(&self, cluster: &mut Cluster) {
        let running = cluster.running();
        *self.addresses.lock().expect("no panic") =
            running.into_iter().map(|number| cluster.node(number).mqtt).collect();
    }

    fn wait_for_more(&self) {
        let from = self.stored.load(Ordering::Relaxed);
        eventually("something is stored", || self.stored.load(Ordering::Relaxed) >= from + 5);
    }

    fn end(self) -> u32 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no panic");
        self.stored.load(Ordering::Relaxed)
    }
}

/// Publishes a message. `false`: it was not acknowledged, and must be sent again.
fn store(address: std::net::SocketAddr, topic: &str, payload: &str) -> bool {
    let Some(mut client) = Client::try_open(address, 5) else { return false };
    client.send_to_closed(&Connect::clean("load").bytes(5));
    let accepted = |answer: Received, kind: u8| match answer {
        Received::Packet(packet) => packet.kind() == kind && (kind != wire::CONNACK || packet.body[1] == 0),
        _ => false,
    };
    if !accepted(client.receive(PATIENCE), wire::CONNACK) {
        return false;
    }
    client.send_to_closed(&Message::new(topic, 1, payload.as_bytes()).id(1).bytes(5));
    match client.receive(PATIENCE) {
        Received::Packet(packet) => packet.kind() == wire::PUBACK && packet.reason() < 0x80,
        _ => false,
    }
}

/// Checks that the durable client receives all numbers below `count`.
fn assert_all_arrive(node: &Node, count: u32) {
    let (mut diver, present) = node.durable(5, "diver");
    assert!(present, "the session went with its cluster");
    let mut seen = vec![false; count as usize];
    while seen.iter().any(|seen| !seen) {
        let message = diver.expect_message();
        diver.send(&wire::ack(wire::PUBACK, message.id));
        let number: usize = String::from_utf8(message.payload).expect("text").parse().expect("a number");
        if let Some(seen) = seen.get_mut(number) {
            *seen = true;
        }
    }
}

#[test]
fn a_node_joins_while_another_stands_still() {
    for frozen in [0, 1] {
        let mut cluster = Cluster::three();
        let address = cluster.node(2).mqtt;
        for number in 0..40 {
            eventually("it is stored", || store(address, &format!("kelp/{number}"), "deep"));
        }
        cluster.node(frozen).signal(Signal::SIGSTOP);
        // The new node serves after it has copied the meta group from the nodes that answer.
        let joined = cluster.join();
        cluster.node(frozen).signal(Signal::SIGCONT);
        cluster.wait_well();
        cluster.wait_placed();
        // The meta group, three of twelve replicas of partitions, and one of six of session groups.
        // The nodes report their numbers late.
        eventually("the new node has its share", || {
            nodes(cluster.node(joined)).iter().any(|(id, _, [.., replicas])| *id == 4 && *replicas >= 5)
        });
    }
}

#[test]
fn nodes_join_take_their_part_and_others_are_drained_and_removed_under_load() {
    // Leaders are spread for each kind of group. So each of five nodes must lead one of five partitions.
    let mut cluster = Cluster::new(3, &["--partitions", "5"]);
    (0..3).for_each(|number| cluster.home(number).configure("session_groups = 2\nworkers = 1\n"));
    cluster.start_all();
    cluster.node(0).durable(5, "diver").0.subscribe("kelp/#", 1);
    let load = Load::begin(&mut cluster);
    load.wait_for_more();
    let (fourth, fifth) = (cluster.join(), cluster.join());
    load.follow(&mut cluster);
    eventually("five nodes share the work", || {
        let seen = nodes(cluster.node(0));
        let votes: u64 = seen.iter().map(|(_, _, [_, votes, _])| votes).sum();
        seen.len() == 5
            && seen.iter().all(|(_, state, [_, votes, replicas])| {
                state == "alive" && *votes > 1 && replicas == votes
            })
            && seen.iter().filter(|(number, _, [leads, ..])| *number > 3 && *leads > 0).count() == 2
            // Three votes of each partition and session group, and five of the meta group.
            && votes == 3 * (5 + 2) + 5
    });
    load.wait_for_more();
    let (code, text) = run_command(cluster.node(1), "remove", 1, &[]);
    assert!(code == 1 && text.contains("is alive: drain it first"), "{text}");
    let (code, text) = run_command(cluster.node(1), "drain", 1, &[]);
    assert!(code == 0 && text.contains("node 1 is drained"), "{text}");
    let drained = nodes(cluster.node(1)).into_iter().find(|(number, ..)| *number == 1).expect("it is there");
    assert_eq!((drained.1.as_str(), &drained.2[..2]), ("draining", &[0, 0][..]));
    assert!(!store(cluster.node(0).mqtt, "kelp/0", "4000000000"), "a drained node serves nobody");
    let (code, text) = run_command(cluster.node(1), "remove", 1, &[]);
    assert!(code == 0 && text.contains("node 1 is removed"), "{text}");
    let output = cluster.ended(0);
    assert!(output.contains("node 1 was removed from its cluster"), "{output}");
    load.follow(&mut cluster);
    load.wait_for_more();
    assert_eq!(nodes(cluster.node(fourth)).len(), 4);
    let count = load.end();
    assert_all_arrive(cluster.node(fifth), count);
    // Its directory can no longer be used.
    cluster.spawn(0);
    let output = cluster.ended(0);
    assert!(output.contains("was removed from its cluster"), "{output}");
}

#[test]
fn a_dead_node_is_replaced_by_a_new_one_with_an_empty_disk() {
    let mut cluster = Cluster::three();
    cluster.node(0).durable(5, "diver").0.subscribe("kelp/#", 1);
    let load = Load::begin(&mut cluster);
    load.wait_for_more();
    cluster.kill(2);
    load.follow(&mut cluster);
    load.wait_for_more();
    // With the same command line and an empty disk it is a new node, and the old one is still a member.
    cluster.wipe(2);
    load.follow(&mut cluster);
    let seen = nodes(cluster.node(0));
    assert_eq!(seen.iter().map(|(number, ..)| *number).collect::<Vec<_>>(), [1, 2, 3, 4]);
    eventually("the old one is known to be dead", || nodes(cluster.node(0))[2].1 == "dead");
    let (code, text) = run_command(cluster.node(0), "remove", 3, &[]);
    assert!(code == 0 && text.contains("node 3 is removed"), "{text}");
    assert_eq!(nodes(cluster.node(0))[2].2[1], GROUPS, "the command waits for the votes of the new node");
    eventually("the new node has all the votes of the old one", || {
        let seen = nodes(cluster.node(1));
        seen.len() == 3 && seen.iter().all(|(_, _, counts)| counts[1..] == [GROUPS, GROUPS])
    });
    load.follow(&mut cluster);
    // So another node may fail.
    cluster.kill(1);
    load.follow(&mut cluster);
    load.wait_for_more();
    let count = load.end();
    cluster.wait_well();
    assert_all_arrive(cluster.node(2), count);
}

#[test]
fn a_drained_node_of_three_keeps_its_votes_and_takes_its_part_again() {
    let mut cluster = Cluster::three();
    let (code, text) = run_command(cluster.node(0), "drain", 9, &[]);
    assert!(code == 1 && text.contains("there is no node 9"), "{text}");
    let (code, text) = run_command(cluster.node(0), "drain", 2, &[]);
    assert!(code == 0 && text.contains("its 7 votes stay"), "{text}");
    let (code, text) = run_command(cluster.node(0), "remove", 2, &[]);
    assert!(code == 1 && text.contains("still votes in 7 groups"), "{text}");
    assert!(!store(cluster.node(1).mqtt, "kelp/0", "1"));
    // The drained node still has its votes, so one of the others may fail.
    cluster.kill(0);
    eventually("the rest goes on", || store(cluster.node(2).mqtt, "kelp/0", "2"));
    let (code, text) = run_command(cluster.node(2), "drain", 2, &["--undo"]);
    assert!(code == 0 && text.contains("is a full member again"), "{text}");
    eventually("it serves again", || store(cluster.node(1).mqtt, "kelp/0", "3"));
}

#[test]
fn a_drained_node_undoes_its_own_drain_after_the_last_serving_node_has_died() {
    let mut cluster = Cluster::three();
    for node in [2, 3] {
        let (code, text) = run_command(cluster.node(0), "drain", node, &[]);
        assert_eq!(code, 0, "{text}");
    }
    cluster.kill(0);
    eventually("the drain is undone", || {
        run_command(cluster.node(1), "drain", 2, &["--undo"]).1.contains("is a full member again")
    });
    eventually("it serves again", || store(cluster.node(1).mqtt, "kelp/0", "1"));
    assert!(!store(cluster.node(2).mqtt, "kelp/0", "2"), "the other node stays drained");
}

/// At the end no founding node is left, and the seeds are addresses of nodes that joined later.
#[test]
fn founders_are_replaced_one_by_one_until_none_is_left() {
    let mut cluster = Cluster::three();
    for (place, old) in (0..3).zip(1..) {
        let other = (place + 1) % 3;
        cluster.kill(place);
        cluster.wipe(place);
        eventually("the old one is known to be dead", || {
            let seen = nodes(cluster.node(other));
            seen.iter().any(|(number, state, _)| *number == old && state == "dead")
        });
        let (code, text) = run_command(cluster.node(other), "remove", old, &[]);
        assert!(code == 0, "{text}");
        eventually("the new node has all the votes of the old one", || {
            let seen = nodes(cluster.node(other));
            seen.len() == 3 && seen.iter().all(|(_, _, counts)| counts[1..] == [GROUPS, GROUPS])
        });
    }
    eventually("it serves", || store(cluster.node(0).mqtt, "kelp/0", "1"));
}
