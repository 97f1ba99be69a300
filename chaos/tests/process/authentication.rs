//! Authentication on three nodes: many clients at once, many credentials, and a node that is cut off.
//!
//! `RETURNING_CLIENTS` and `IMPORTED_CREDENTIALS` set the numbers; `just test-long` sets large ones, and
//! `just bench at-size` prints their times.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos::bench;
use holdfast_chaos::cluster::{Cluster, ClusterConfig, Node};
use holdfast_chaos_load::process;
use holdfast_chaos_net::client::{Client, clean_connect};
use holdfast_chaos_net::endpoint::{ClientAccess, Endpoint};
use holdfast_chaos_net::proxy::Rule;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level, Packet, Publish};
use holdfast_node_base::routing::Routing;
use holdfast_node_cli::client::ApiClient;
use holdfast_node_cli::commands::access;
use holdfast_node_cli::commands::access::UserChange;
use holdfast_node_cli::commands::access_import::{plan_mosquitto, store};
use holdfast_node_cli::passwd;
use holdfast_node_cli::passwd::Change;

use crate::binary;

/// Longer than any step takes, also on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Pause of a client that was refused.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Threads that connect clients.
const THREADS: usize = 16;
const PASSWORD: &str = "kelp and weed";

fn number(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect("the variable holds a number"))
}

/// Three nodes that also let in clients without a user name, such as the probes of this crate.
fn start(proxied: bool, settings: &[(&str, &Path)]) -> Cluster {
    let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), value.display().to_string()));
    let anonymous = ("HOLDFAST_ALLOW_ANONYMOUS".to_owned(), "true".to_owned());
    let environment = settings.chain([anonymous]).collect();
    let config = ClusterConfig { proxied, environment, ..ClusterConfig::new(binary::holdfast(), 3) };
    let cluster = Cluster::local(&config, &mut Seed::new(1)).expect("three nodes can be prepared");
    cluster.start_all(TIMEOUT).expect("all nodes serve");
    cluster
}

fn api(node: &Node) -> ApiClient {
    ApiClient::new(node.api().expect("a local node has one")).expect("its key can be read")
}

/// CONNECT of a client that may stay silent. The large cases take longer than the usual Keep Alive.
fn silent_connect(client_id: &str) -> Connect<'_> {
    Connect { keep_alive: 0, ..clean_connect(client_id) }
}

/// Connects a user whose client id is its name, and tries again until the node accepts it.
fn enter(node: &Node, user: &str, connect: &Connect<'_>) -> Client {
    let access = Arc::new(ClientAccess::of_user(user, PASSWORD));
    let endpoint = Endpoint::new(node.mqtt().address, &access);
    let until = Instant::now() + TIMEOUT;
    loop {
        match Client::open(&endpoint, connect, Duration::from_secs(30)) {
            Ok((client, connack)) if connack.code == 0 => return client,
            other => assert!(Instant::now() < until, "{user}: {:?}", other.map(|(_, connack)| connack)),
        }
        // Attempts without a pause take the processor from the threads that hash, which have a low priority.
        thread::sleep(RETRY_INTERVAL);
    }
}

/// A password file with `count` users, who all have the same slowly hashed password.
fn write_users(folder: &Path, count: usize) -> PathBuf {
    let path = folder.join("users");
    passwd::change(&path, "user", Change::Set(PASSWORD.into())).expect("a new file");
    let entry = std::fs::read_to_string(&path).expect("it was written");
    let (_, hash) = entry.trim().split_once(':').expect("NAME:HASH");
    let mut text = String::new();
    for user in 0..count {
        writeln!(text, "user-{user}:{hash}").expect("a string takes it");
    }
    std::fs::write(&path, text).expect("written");
    path
}

/// Connects each of these users to one of the nodes. Returns the time that it took, and the clients.
fn enter_all(nodes: &[&Node], users: &[usize]) -> (Duration, Vec<Client>) {
    let start = Instant::now();
    let clients = thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|first| {
                scope.spawn(move || {
                    let own = users.iter().enumerate().skip(first).step_by(THREADS);
                    own.map(|(at, user)| {
                        let name = format!("user-{user}");
                        enter(nodes[at % nodes.len()], &name, &silent_connect(&name))
                    })
                    .collect::<Vec<_>>()
                })
            })
            .collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("all are accepted")).collect()
    });
    (start.elapsed(), clients)
}

fn cpu_seconds(nodes: &[&Node]) -> f64 {
    let pids: Vec<u32> = nodes.iter().filter_map(|node| node.pid()).collect();
    process::usage(&pids).expect("they run").cpu_seconds
}

/// The value of a series without labels.
fn metric(node: &Node, name: &str) -> f64 {
    let (_, text) = node.request("GET /metrics", TIMEOUT).expect("the node answers");
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0.0)
}

#[test]
fn clients_of_a_dead_node_come_back_without_another_slow_hash() {
    process::raise_open_files();
    let count = number("RETURNING_CLIENTS", 300);
    let folder = tempfile::tempdir().expect("a folder");
    let users = write_users(folder.path(), count);
    let cluster = start(false, &[("HOLDFAST_ACCESS_PASSWORD_FILE", &users)]);
    let nodes: Vec<&Node> = cluster.nodes().iter().collect();
    let everybody: Vec<usize> = (0..count).collect();
    let before = cpu_seconds(&nodes);
    let (_, clients) = enter_all(&nodes, &everybody);
    let hashing = (cpu_seconds(&nodes) - before) / count as f64;
    let until = Instant::now() + TIMEOUT;
    while nodes.iter().any(|node| metric(node, "holdfast_verified_secrets") < count as f64) {
        assert!(Instant::now() < until, "the nodes do not tell each other which secrets they have verified");
        thread::sleep(Duration::from_millis(100));
    }
    nodes[0].kill().expect("it runs");
    let lost: Vec<usize> = everybody.iter().copied().step_by(nodes.len()).collect();
    let before = cpu_seconds(&nodes[1..]);
    let stop = AtomicBool::new(false);
    let ((time, returned), others) = thread::scope(|scope| {
        let others = scope.spawn(|| measure_deliveries(nodes[1], &stop));
        let returned = enter_all(&nodes[1..], &lost);
        stop.store(true, Ordering::Relaxed);
        (returned, others.join().expect("they are served"))
    });
    let returning = (cpu_seconds(&nodes[1..]) - before) / lost.len() as f64;
    eprintln!(
        "{} clients came back after {time:?}, p99 of {} deliveries to others {:?}; processor time of each: {:.1} ms at first, \
         then {:.1} ms",
        lost.len(),
        others.len(),
        others[others.len() * 99 / 100],
        hashing * 1e3,
        returning * 1e3
    );
    assert!(returning < hashing / 2.0, "{returning} s of processor time, and {hashing} s at first");
    drop((clients, returned));
}

/// Publishes one message after the other to itself until `stop`. Returns how long each took, in order.
fn measure_deliveries(node: &Node, stop: &AtomicBool) -> Vec<Duration> {
    let mut client = enter(node, "user-0", &clean_connect("measured"));
    let mut packet = Vec::new();
    wire::subscribe(&mut packet, Level::V4, 1, &[("measured", 0)]);
    client.send(&packet).expect("it is served");
    let message =
        Publish { topic: "measured", payload: b"x", qos: 0, dup: false, retain: false, packet_id: 0 };
    let mut times = Vec::new();
    while !stop.load(Ordering::Relaxed) || times.is_empty() {
        packet.clear();
        wire::publish(&mut packet, Level::V4, &message);
        let (start, mut is_here) = (Instant::now(), false);
        client.send(&packet).expect("it is served");
        let mut sent_at = start;
        while !is_here {
            // A leader that moves drops QoS 0.
            if sent_at.elapsed() > Duration::from_secs(1) {
                client.send(&packet).expect("it is served");
                sent_at = Instant::now();
            }
            let read = client.read(|packet| {
                is_here |= matches!(packet, Packet::Publish { .. });
                true
            });
            read.expect("it is served");
        }
        times.push(start.elapsed());
        thread::sleep(Duration::from_millis(5));
    }
    times.sort_unstable();
    times
}

/// Connects one client after the other until `stop`. Returns how long each took, in order.
fn measure_connects(node: &Node, stop: &AtomicBool) -> Vec<Duration> {
    let mut times = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        // Client ids of their own, because the connects of one are limited.
        let id = format!("measured {}", times.len());
        let start = Instant::now();
        let (_client, connack) =
            Client::open(node.mqtt(), &clean_connect(&id), TIMEOUT).expect("the node answers");
        assert_eq!(connack.code, 0);
        times.push(start.elapsed());
        thread::sleep(Duration::from_millis(5));
    }
    times.sort_unstable();
    times
}

#[test]
fn credentials_are_imported_while_clients_are_served() {
    let count = number("IMPORTED_CREDENTIALS", 20_000);
    let folder = tempfile::tempdir().expect("a folder");
    let users = write_users(folder.path(), count);
    let cluster = start(false, &[]);
    let nodes: Vec<&Node> = cluster.nodes().iter().collect();
    let memory = |node: &Node| {
        let api = node.api().expect("a local node has one");
        bench::memory(api, node.pid().expect("it runs")).expect("it serves")
    };
    let before: Vec<f64> = nodes.iter().map(|node| memory(node)).collect();
    let connected = nodes.iter().zip(["one", "two", "three"]);
    let connected: Vec<Client> = connected
        .map(|(node, id)| Client::open(node.mqtt(), &silent_connect(id), TIMEOUT).expect("it serves").0)
        .collect();
    let stop = AtomicBool::new(false);
    let (times, took) = thread::scope(|scope| {
        let connects = scope.spawn(|| measure_connects(nodes[1], &stop));
        let start = Instant::now();
        let answer = store(&api(nodes[0]), plan_mosquitto(&users, None), false);
        stop.store(true, Ordering::Relaxed);
        let answer = answer.expect("it is imported");
        assert!(answer.starts_with(&format!("{count} credentials")), "{answer}");
        (connects.join().expect("all are accepted"), start.elapsed())
    });
    let p99 = times[times.len() * 99 / 100];
    let growth = nodes.iter().zip(before).map(|(node, before)| memory(node) - before).fold(0.0, f64::max);
    eprintln!(
        "{count} credentials after {took:?}; p99 of {} connects meanwhile {p99:?}; {growth} bytes of memory more",
        times.len()
    );
    // A node that loses its lease closes its clients.
    for mut client in connected {
        client.send(&[0xc0, 0]).expect("the connection is open");
        let mut answered = false;
        while !answered {
            let answer = client.read(|_| {
                answered = true;
                true
            });
            answer.expect("the connection is open");
        }
    }
    if count >= 1_000_000 {
        assert!(growth < 300e6, "{growth} bytes");
    }
    let name = format!("user-{}", count - 1);
    enter(nodes[2], &name, &clean_connect(&name));
}

#[test]
fn a_node_that_is_cut_off_does_not_use_a_withdrawn_right() {
    let cluster = start(true, &[]);
    let nodes = cluster.nodes();
    let folder = tempfile::tempdir().expect("a folder");
    let role = folder.path().join("role.json");
    std::fs::write(&role, r##"{"rules":[{"allow":"both","topic":"#"}]}"##).expect("written");
    access::set_role(&api(&nodes[0]), "all", &role).expect("it is saved");
    let user = UserChange {
        roles: Some(vec!["all".to_owned()]),
        password: Some(PASSWORD.to_owned()),
        ..UserChange::default()
    };
    access::change_user(&api(&nodes[0]), "ann", true, user).expect("it is stored");
    let mut ann = enter(&nodes[2], "ann", &clean_connect("ann"));
    let proxy = cluster.proxy().expect("the cluster has a proxy");
    let links = [(0, 2), (2, 0), (1, 2), (2, 1)];
    let cut = links.map(|(from, to)| proxy.add_rule(from, to, Rule::CUT));
    let answer = access::remove_access(&api(&nodes[0]), "users/ann").expect("a majority has removed it");
    let (mut packet, removed) = (Vec::new(), Instant::now());
    let message = Publish { topic: "t", payload: b"x", qos: 1, dup: false, retain: false, packet_id: 1 };
    wire::publish(&mut packet, Level::V4, &message);
    let mut acknowledged = 0;
    let count = |packet: Packet<'_>, acknowledged: &mut u32| {
        *acknowledged += u32::from(matches!(packet, Packet::Ack { .. }));
        true
    };
    while ann.send(&packet).is_ok() && ann.read(|packet| count(packet, &mut acknowledged)).is_ok() {
        assert!(removed.elapsed() < TIMEOUT, "it is served on: {answer}");
    }
    assert_eq!(acknowledged, 0, "{answer}");
    cut.into_iter().for_each(|rule| proxy.remove_rule(rule));
    let access = Arc::new(ClientAccess::of_user("ann", PASSWORD));
    let endpoint = Endpoint::new(nodes[2].mqtt().address, &access);
    let until = Instant::now() + TIMEOUT;
    loop {
        match Client::open(&endpoint, &clean_connect("ann"), Duration::from_secs(10)) {
            // 5: not authorized.
            Ok((_, connack)) if connack.code == 5 => return,
            Ok((_, connack)) => assert_ne!(connack.code, 0, "the user is removed"),
            Err(_) => {}
        }
        assert!(Instant::now() < until, "the node does not serve again");
    }
}

/// Node numbers of the leaders of the meta group and of the session groups, as soon as different nodes lead session groups.
fn spread_leaders(node: &Node) -> (u64, Vec<u64>) {
    let until = Instant::now() + TIMEOUT;
    loop {
        let (_, text) = node.request("GET /api/v1/cluster", TIMEOUT).expect("the node answers");
        let view: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let groups = view["session_groups"].as_array().expect("a list").iter();
        let leaders: Option<Vec<u64>> = groups.map(|group| group["leader"].as_u64()).collect();
        let leaders = leaders.filter(|all| (1..=3).all(|node| all.contains(&node)));
        if let Some(found) = view["meta_group"]["leader"].as_u64().zip(leaders) {
            return found;
        }
        assert!(Instant::now() < until, "the leaders are not spread: {text}");
        thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_node_that_is_cut_off_from_the_leader_of_a_credential_ends_its_clients() {
    let cluster = start(true, &[]);
    let nodes = cluster.nodes();
    // The node of the client leads the meta group and the client's session group, so it keeps its lease and the session.
    let (own, leaders) = spread_leaders(&nodes[0]);
    let route = Routing::new(1, u16::try_from(leaders.len()).expect("few"));
    let [(own, client_id), (other, user)] = [own, own % 3 + 1].map(|node| {
        let is_led = |name: &String| leaders[route.session_group(name).get() as usize - 1] == node;
        let name = (0..1_000).map(|number| format!("name-{number}")).find(is_led);
        cluster.index_of(node).zip(name).expect("the node leads a group")
    });
    let change = UserChange { password: Some(PASSWORD.to_owned()), ..UserChange::default() };
    access::change_user(&api(&nodes[other]), &user, true, change).expect("it is stored");
    let mut client = enter(&nodes[own], &user, &clean_connect(&client_id));
    let proxy = cluster.proxy().expect("the cluster has a proxy");
    let _cut = [(own, other), (other, own)].map(|(from, to)| proxy.add_rule(from, to, Rule::CUT));
    let cut_at = Instant::now();
    let answer = access::remove_access(&api(&nodes[3 - own - other]), &format!("users/{user}"))
        .expect("it is removed");
    let mut pongs = 0;
    let mut count = |_: Packet<'_>| {
        pongs += 1;
        true
    };
    while client.send(&[0xc0, 0]).is_ok() && client.read(&mut count).is_ok() {
        assert!(cut_at.elapsed() < Duration::from_secs(12), "it is served for two leases: {answer}");
    }
    assert!(pongs == 0 || answer.contains("not confirmed"), "{answer}");
    let endpoint =
        Endpoint::new(nodes[own].mqtt().address, &Arc::new(ClientAccess::of_user(&user, PASSWORD)));
    let again = Client::open(&endpoint, &clean_connect(&client_id), TIMEOUT);
    assert!(!again.is_ok_and(|(_, connack)| connack.code == 0), "the cache is stale");
}
