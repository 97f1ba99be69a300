//! Permanent loss of a majority: report on the data of one directory, recovery as a single node, and
//! recovery of single groups in place.

use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::common::cluster::{Cluster, leaders, replicas};
use crate::common::wire::{self, Message};
use crate::common::{self, Home, Node, ask, eventually, get, metric, request};

const FAILED: i32 = 1;
const MISUSED: i32 = 2;
const ACCEPT: &str = "--i-accept-data-loss";

/// Runs `holdfast recover`. Returns its exit code and output.
fn recover(dir: &Path, flags: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    let done = command.args(["recover", "--data-dir"]).arg(dir).args(flags).output().expect("the program");
    let text = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    (done.status.code().expect("it was not killed"), text)
}

fn says(node: &Node, word: &str) {
    assert!(node.trace.wait(|line| line.contains(word)).is_some(), "no {word:?}: {}", node.trace.text());
}

/// Logs in with a retained will, in a session that ends with the connection.
fn connect_willing(node: &Node) -> common::client::Client {
    let mut body = wire::string("MQTT");
    body.extend([5, 0x2e, 0, 0, 0]);
    body.extend(wire::string("willing"));
    body.push(0);
    body.extend(wire::string("wills/willing"));
    body.extend(wire::string("gone"));
    let mut client = node.open(5);
    client.send(&wire::packet(0x10, &body));
    assert_eq!(client.expect(wire::CONNACK).body[1], 0);
    client
}

#[test]
fn one_directory_of_three_goes_on_alone_and_the_others_are_not_let_in_again() {
    const MESSAGES: usize = 60;
    let mut cluster = Cluster::three();
    let (mut diver, _) = cluster.node(0).durable(5, "diver");
    diver.subscribe("kelp/#", 1);
    drop(diver);
    // What a client of this node has got is in this node's directory.
    let mut watcher = cluster.node(0).clean(5, "watcher");
    watcher.subscribe("kelp/#", 1);
    let willing = connect_willing(cluster.node(2));
    let mut publisher = cluster.node(1).clean(5, "publisher");
    for message in 0..MESSAGES {
        publisher.store(&format!("kelp/{}", message % 7), format!("{message}").as_bytes());
    }
    for _ in 0..MESSAGES {
        let message = watcher.expect_message();
        watcher.send(&wire::ack(wire::PUBACK, message.id));
    }
    eventually("node 1 knows of the will", || {
        get(cluster.node(0), "/api/v1/clients").contains("\"client_id\":\"willing\"")
    });
    for number in 0..3 {
        cluster.kill(number);
    }
    drop(willing);

    let dir = cluster.home(0).data();
    let (code, before) = recover(&dir, &[]);
    assert_eq!(code, 0, "{before}");
    for word in ["node 1 of cluster", "meta", "session group 2", "partition 3", ACCEPT, "Nothing was changed"]
    {
        assert!(before.contains(word), "no {word:?}: {before}");
    }
    assert_eq!(recover(&dir, &[]), (0, before), "an account changes nothing");
    let (code, text) = recover(&dir, &[ACCEPT]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("Node 1 continues as a single node"), "{text}");

    // The seeds still name the two that are lost.
    cluster.start(0);
    let (mut diver, present) = cluster.node(0).durable(5, "diver");
    assert!(present);
    assert_eq!(diver.receive_numbers(MESSAGES), (0..MESSAGES).collect::<Vec<_>>());
    let mut watcher = cluster.node(0).clean(5, "watcher");
    watcher.subscribe("wills/#", 1);
    let will = watcher.expect_message();
    assert_eq!((will.topic.as_str(), will.payload.as_slice()), ("wills/willing", &b"gone"[..]));
    assert!(!get(cluster.node(0), "/api/v1/clients").contains("willing"), "its session has ended");

    // Both come back with what they had: they are a majority of what was.
    for number in 1..3 {
        cluster.spawn(number);
        says(cluster.node(number), "the nodes belong to different clusters");
    }
    says(cluster.node(0), "the nodes belong to different clusters");
    let mut publisher = cluster.node(0).clean(5, "publisher");
    publisher.store("kelp/0", b"alone");
    assert_eq!(diver.expect_message().payload, b"alone");
    assert_eq!(leaders(cluster.node(0)), [1; 4]);
    diver.expect_silence();
    let (code, text) = recover(&dir, &[]);
    assert_eq!(code, MISUSED, "{text}");
    assert!(text.contains("is in use; stop its node first"), "{text}");

    // And the next start goes on as any.
    cluster.kill(0);
    cluster.start(0);
    assert!(cluster.node(0).durable(5, "diver").1);
    cluster.stop(0);
    let (code, text) = recover(&dir, &[ACCEPT]);
    assert_eq!(code, MISUSED, "{text}");
    assert!(text.contains("already is the only member of its cluster"), "{text}");
}

#[test]
fn an_account_alone_changes_nothing_and_what_cannot_be_recovered_is_named() {
    let blank = Home::new();
    let (code, text) = recover(&blank.data(), &[ACCEPT]);
    assert_eq!(code, MISUSED, "{text}");
    assert!(text.contains("holds no data of a node") && !blank.data().exists(), "{text}");

    let one = Home::new();
    one.start().stop();
    let (code, text) = recover(&one.data(), &[]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("there is nothing to recover"), "{text}");
    let (code, text) = recover(&one.data(), &[ACCEPT]);
    assert_eq!(code, MISUSED, "{text}");
    std::fs::remove_file(one.data().join("log/CURRENT")).expect("it was there");
    let (code, text) = recover(&one.data(), &[]);
    assert_eq!(code, MISUSED, "{text}");
    assert!(text.contains("its log is missing"), "{text}");
    std::fs::write(one.data().join("IDENTITY"), b"not json").expect("written");
    let (code, text) = recover(&one.data(), &[ACCEPT]);
    assert_eq!(code, MISUSED, "{text}");
    assert!(text.contains("IDENTITY is damaged"), "{text}");

    let mut cluster = Cluster::three();
    let mut publisher = cluster.node(0).clean(5, "publisher");
    publisher.publish(&Message::new("kelp", 1, b"deep").id(1).retained());
    publisher.expect(wire::PUBACK);
    for number in 0..3 {
        cluster.stop(number);
    }
    for number in 0..3 {
        let (code, text) = recover(&cluster.home(number).data(), &[]);
        assert_eq!(code, 0, "{text}");
    }
    cluster.start_all();
    let mut reader = cluster.node(2).clean(5, "reader");
    reader.subscribe("kelp", 1);
    assert_eq!(reader.expect_message().payload, b"deep");
    for number in 0..3 {
        cluster.kill(number);
    }
    let dir = cluster.home(1).data();
    // The newest by its number: an older one may still be there, whose content is in tables already.
    let file = common::files(&dir.join("log"), ".log").into_iter().max().expect("the log was open");
    let mut bytes = std::fs::read(&file).expect("read");
    let middle = bytes.iter().rposition(|byte| *byte != 0).expect("it was written to") / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&file, bytes).expect("written");
    let (code, text) = recover(&dir, &[]);
    assert_eq!(code, FAILED, "{text}");
    assert!(text.contains("is damaged") && text.contains("holdfast remove"), "{text}");
    let (code, text) = recover(&dir, &[ACCEPT]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("The write-ahead log was cut"), "{text}");
}

/// Session groups of the test clusters. They come first in [`replicas`].
const SESSION_GROUPS: usize = 2;
/// Clients and topics of a round: enough for all groups.
const CLIENTS: usize = 4;
const TOPICS: usize = 16;

fn payloads(round: usize) -> impl Iterator<Item = (usize, usize, Vec<u8>)> {
    let all = (0..CLIENTS).flat_map(|client| (0..TOPICS).map(move |topic| (client, topic)));
    all.map(move |(client, topic)| (client, topic, format!("{round}-{client}-{topic}").into_bytes()))
}

/// Receives until all messages of these rounds have come. Those of other rounds may be among them.
fn receive_rounds(client: &mut common::client::Client, rounds: &[usize]) {
    let mut missing: BTreeSet<Vec<u8>> =
        rounds.iter().flat_map(|round| payloads(*round)).map(|one| one.2).collect();
    while !missing.is_empty() {
        let message = client.expect_message();
        client.send(&wire::ack(wire::PUBACK, message.id));
        missing.remove(&message.payload);
    }
}

/// Durable sessions publish at QoS 2, and others receive it all. Returns the number of subscribers whose session was present.
fn exchange(node: &Node, round: usize) -> usize {
    let divers = (0..CLIENTS).map(|number| {
        let (mut diver, present) = node.durable(5, &format!("diver-{number}"));
        if !present {
            diver.subscribe("kelp/#", 1);
        }
        (diver, present)
    });
    let mut divers: Vec<_> = divers.collect();
    let mut boats: Vec<_> = (0..CLIENTS).map(|number| node.durable(5, &format!("boat-{number}")).0).collect();
    for (client, topic, payload) in payloads(round) {
        boats[client].store_once(
            &format!("kelp/{topic}"),
            u16::try_from(round * 100 + topic).expect("small"),
            &payload,
        );
    }
    divers.iter_mut().for_each(|(diver, _)| receive_rounds(diver, &[round]));
    let present = divers.iter().filter(|(_, present)| *present).count();
    drop((divers, boats));
    // The end of a connection commits its cursor.
    eventually("all have left", || !get(node, "/api/v1/clients").contains("\"state\":\"connected\""));
    present
}

/// Five nodes, of which the three with a replica of one group are returned. The last of them has missed the second round.
/// All nodes are stopped.
fn cluster_with_outdated_replica(of_partition: bool) -> (Cluster, Vec<usize>) {
    let mut cluster = Cluster::start_new(5, |_| {});
    cluster.wait_placed();
    let placed = replicas(cluster.node(0));
    let (session_groups, partitions) = placed.split_at(SESSION_GROUPS);
    // A group of the other kind then has entries that this one has lost.
    let group = if of_partition {
        partitions.iter().find(|nodes| !session_groups.contains(nodes))
    } else {
        placed.first()
    };
    let holders: Vec<usize> =
        group.expect("a partition on other nodes").iter().map(|node| *node as usize - 1).collect();
    cluster.node(holders[2]).durable(5, "absent").0.subscribe("kelp/#", 1);
    assert_eq!(exchange(cluster.node(holders[2]), 1), 0);
    cluster.stop(holders[2]);
    cluster.wait_well();
    assert_eq!(exchange(cluster.node(holders[0]), 2), CLIENTS);
    cluster.running().into_iter().for_each(|number| cluster.kill(number));
    (cluster, holders)
}

/// The nodes that remain without some lost ones, and their lists.
struct Remaining {
    nodes: Vec<usize>,
    lists: String,
    lost: String,
}

impl Remaining {
    fn list(cluster: &Cluster, lost: &[usize]) -> Self {
        let nodes: Vec<usize> = (0..5).filter(|number| !lost.contains(number)).collect();
        let lists = nodes.iter().map(|number| {
            let dir = cluster.home(*number).data();
            let file = dir.with_file_name("list.json").display().to_string();
            let (code, text) = recover(&dir, &["--write-list", &file]);
            assert_eq!(code, 0, "{text}");
            file
        });
        let lists = lists.collect::<Vec<_>>().join(",");
        Self {
            nodes,
            lists,
            lost: lost.iter().map(|number| (number + 1).to_string()).collect::<Vec<_>>().join(","),
        }
    }

    fn run(&self, cluster: &Cluster, number: usize, flags: &[&str]) -> (i32, String) {
        recover(
            &cluster.home(number).data(),
            &[&["--lists", &self.lists, "--lost", &self.lost], flags].concat(),
        )
    }

    /// Recovers all directories, each twice, and starts their nodes. Returns the output of the last command.
    fn recover_and_start(&self, cluster: &mut Cluster) -> String {
        let mut last = String::new();
        for number in self.nodes.iter().chain(&self.nodes) {
            let (code, text) = self.run(cluster, *number, &[ACCEPT]);
            assert!(code == 0 && text.contains("is recovered, and belongs to cluster"), "{text}");
            last = text;
        }
        self.start(cluster);
        last
    }

    fn start(&self, cluster: &mut Cluster) {
        self.nodes.iter().for_each(|number| _ = cluster.spawn(*number));
        self.nodes.iter().for_each(|number| cluster.wait_ready(*number));
        cluster.wait_well();
    }
}

/// The divers have read messages that the recovery has lost. Their backlog counts all messages, also those that do not match.
fn expect_backlog_of_new_messages(node: &Node) {
    const NEW_MESSAGES: u16 = 40;
    let (mut boat, _) = node.durable(5, "ferry");
    (1..=NEW_MESSAGES).for_each(|number| boat.store_once(&format!("sand/{number}"), number, b"new"));
    let backlog =
        |diver| request(node, "GET", &format!("/api/v1/clients/diver-{diver}"), "").1["backlog"].as_u64();
    eventually("each backlog has all new messages", || {
        (0..CLIENTS).any(|diver| backlog(diver) == Some(NEW_MESSAGES.into()))
            && (0..CLIENTS).all(|diver| backlog(diver) >= Some(NEW_MESSAGES.into()))
    });
}

#[test]
fn only_groups_without_a_majority_are_recovered_and_no_session_skips_new_messages() {
    let (mut cluster, holders) = cluster_with_outdated_replica(true);
    let remaining = Remaining::list(&cluster, &holders[..2]);
    let (code, text) = remaining.run(&cluster, holders[2], &[]);
    assert!(code == 0 && text.contains("Nothing was changed") && !text.contains("meta"), "{text}");
    let recovered = remaining.recover_and_start(&mut cluster);
    let node = cluster.node(remaining.nodes[0]);
    expect_backlog_of_new_messages(node);
    assert_eq!(exchange(node, 3), CLIENTS);
    assert_eq!(metric(node, "holdfast_messages_dropped_total{reason=\"retention_gap\"}"), 0);
    let (_, view) = request(node, "GET", "/api/v1/cluster", "");
    let partitions = view["partitions"].as_array().expect("partitions").iter();
    let has_gap: Vec<bool> = partitions.map(|one| one["next_offset"].as_u64() > Some(1 << 32)).collect();
    let named: Vec<bool> = (0..4).map(|number| recovered.contains(&format!("partition {number}"))).collect();
    assert!(has_gap == named && named.contains(&false), "{view}\n{recovered}");

    // The lost nodes are a majority of what some groups were.
    for number in &holders[..2] {
        cluster.spawn(*number);
        says(cluster.node(*number), "the nodes belong to different clusters");
        cluster.kill(*number);
    }
    // The new replicas have the history on both sides of the gap.
    cluster.wait_placed();
    cluster.kill(holders[2]);
    cluster.wait_well();
    let other = cluster.running()[0];
    receive_rounds(&mut cluster.node(other).durable(5, "absent").0, &[1, 3]);
}

#[test]
fn qos_2_messages_of_a_recovered_session_group_are_not_taken_for_repeats() {
    let (mut cluster, holders) = cluster_with_outdated_replica(false);
    let remaining = Remaining::list(&cluster, &holders[..2]);
    assert!(remaining.recover_and_start(&mut cluster).contains("session group 1"));
    assert_eq!(exchange(cluster.node(remaining.nodes[0]), 3), CLIENTS);
}

#[test]
fn two_nodes_of_five_recover_the_meta_group_and_groups_without_any_replica() {
    for of_partition in [true, false] {
        let (mut cluster, holders) = cluster_with_outdated_replica(of_partition);
        let remaining = Remaining::list(&cluster, &holders);
        let text = remaining.recover_and_start(&mut cluster);
        assert!(text.contains("meta") && text.contains("ALL its data is lost"), "{text}");
        assert_eq!(exchange(cluster.node(remaining.nodes[0]), 3) == CLIENTS, of_partition);
        remaining.nodes.iter().for_each(|number| cluster.kill(*number));
        remaining.start(&mut cluster);
        let joined = cluster.join();
        cluster.wait_placed();
        eventually("all three vote in all groups", || {
            common::cluster::nodes(cluster.node(joined))
                .iter()
                .filter(|(_, _, counts)| counts[1] == 7)
                .count()
                == 3
        });
        cluster.kill(remaining.nodes[0]);
        cluster.wait_well();
        assert_eq!(exchange(cluster.node(joined), 4), CLIENTS);
    }
}

#[test]
fn lists_that_do_not_fit_change_nothing() {
    let mut cluster = Cluster::start_new(5, |_| {});
    cluster.wait_placed();
    (0..5).for_each(|number| cluster.kill(number));
    let refused = |cluster: &Cluster, remaining: &Remaining, number: usize, words: &str| {
        let (code, text) = remaining.run(cluster, number, &[ACCEPT]);
        assert!(code == MISUSED && text.contains(words), "{text}");
    };
    let list = |lost: &[usize]| Remaining::list(&cluster, lost);
    let (code, text) = list(&[4]).run(&cluster, 0, &[ACCEPT]);
    assert!(code == 0 && text.contains("Every group has a majority"), "{text}");
    refused(&cluster, &Remaining { lost: "5".into(), ..list(&[3, 4]) }, 0, "node 4 belongs to the cluster");
    refused(&cluster, &Remaining { lost: "3,4,5".into(), ..list(&[3, 4]) }, 0, "node 3 has a list");
    let identity = cluster.home(0).data().join("IDENTITY").display().to_string();
    refused(&cluster, &Remaining { lists: identity, ..list(&[3, 4]) }, 0, "cannot use the list");
    let remaining = list(&[2, 3, 4]);
    refused(&cluster, &remaining, 4, "none of the lists belongs to");
    cluster.start_all();
    (0..5).for_each(|number| cluster.kill(number));
    refused(&cluster, &remaining, 0, "has changed since its list was written");
}

#[test]
fn drained_nodes_recover_after_an_outdated_list_and_no_node_is_open_or_half_recovered_meanwhile() {
    let mut cluster = Cluster::start_new(5, |_| {});
    cluster.wait_placed();
    assert_eq!(exchange(cluster.node(0), 1), 0);
    // The drained nodes keep their replicas.
    assert!(request(cluster.node(0), "POST", "/api/v1/cluster/moves/pause", "").0 < 300);
    for number in [3, 4] {
        assert!(
            request(cluster.node(0), "POST", &format!("/api/v1/cluster/nodes/{}/drain", number + 1), "").0
                < 300
        );
    }
    for number in [3, 4] {
        eventually("it knows of both drains", || {
            common::cluster::nodes(cluster.node(number))[3..].iter().all(|(_, state, _)| state == "draining")
        });
    }
    (0..5).for_each(|number| cluster.kill(number));
    let first = Remaining::list(&cluster, &[0, 1, 2]);
    let (_, plan) = first.run(&cluster, 3, &[]);
    let meta =
        plan.lines().find(|line| line.trim_start().starts_with("meta")).expect("it has lost its majority");
    let keeper =
        meta.split_whitespace().nth(1).and_then(|node| node.parse::<usize>().ok()).expect("a node") - 1;
    let other = 7 - keeper;

    // The command ends after it has changed the groups, and before it says so.
    assert_eq!(first.run(&cluster, other, &[ACCEPT]).0, 0);
    std::fs::write(cluster.home(other).data().join("RECOVERING"), "").expect("written");
    cluster.spawn(other);
    assert!(cluster.ended(other).contains("is not complete; run `holdfast recover` again"));
    assert!(first.run(&cluster, other, &[]).1.contains(ACCEPT), "the report says what is left to do");
    assert_eq!(first.run(&cluster, other, &[ACCEPT]).0, 0);

    // Without the meta group it cannot know whether there are administrators.
    let http = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port");
    let args = [cluster.args(other), vec!["--http".to_owned(), http.to_string()]].concat();
    let mut node = cluster.home(other).spawn(&args.iter().map(String::as_str).collect::<Vec<_>>());
    node.http = http;
    eventually("its hub runs", || {
        TcpStream::connect(http).is_ok() && ask(&node, "/readyz").contains("no_lease")
    });
    for path in ["/api/v1/messages?client_id=boat-0", "/api/v1/messages/0/0/payload"] {
        assert!(ask(&node, path).starts_with("HTTP/1.1 503"), "{path}");
    }
    node.kill();

    // The keeper has not followed the first plan.
    Remaining::list(&cluster, &[0, 1, 2]).recover_and_start(&mut cluster);
    exchange(cluster.node(other), 2);
}
