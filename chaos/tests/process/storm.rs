//! Storms over a real node with all faults, and with a fault in the node's code.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use holdfast_chaos::cluster::{Cluster, ClusterConfig, Hooks};
use holdfast_chaos::storm::{Outcome, Storm};
use holdfast_chaos_net::seed::Seed;

use crate::binary;

/// A seed of the scenario `crossings` that turns on all its parts.
const SEED_OF_ALL_PARTS: u64 = 60;

fn config(nodes: usize) -> ClusterConfig {
    let environment = Vec::new();
    ClusterConfig {
        binary: binary::holdfast(),
        nodes,
        spares: 0,
        directory: None,
        environment,
        proxied: true,
        secured: false,
    }
}

fn storm(cluster: Cluster, seed: u64, names: &[&str], seconds: u64) -> Storm {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut storm = Storm::new(cluster, seed, &names).expect("the faults are known");
    storm.duration = Duration::from_secs(seconds);
    // Generous, for busy machines.
    storm.recovery_timeout = Duration::from_secs(60);
    storm
}

fn run(storm: Storm) -> Outcome {
    storm.run(&mut std::io::stderr()).expect("this machine can run a storm")
}

#[track_caller]
fn assert_passed(outcome: &Outcome) {
    assert!(outcome.passed(), "{}", outcome.summary());
}

#[test]
fn one_node_in_a_storm_keeps_every_promise() {
    let cluster = Cluster::local(&config(1), &mut Seed::new(1)).expect("there is room for a node");
    let outcome = run(storm(cluster, number("STORM_SEED", 1), &[], number("STORM_SECONDS", 20)));
    assert_passed(&outcome);
    for line in ["excused: ", "health: ", "thresholds: crossed on", "backlog_is_delivered: "] {
        assert!(outcome.summary().contains(line), "{}", outcome.summary());
    }
    let page = outcome.page().expect("a report");
    assert!(page.contains("disk-full") && outcome.json().expect("a report").contains("\"passed\": true"));
}

/// Links need several nodes. A fault that was requested by name and cannot be injected must not pass silently.
#[test]
fn a_requested_fault_that_cannot_be_injected_is_a_failure() {
    let cluster = Cluster::local(&config(1), &mut Seed::new(2)).expect("there is room for a node");
    let outcome = run(storm(cluster, 2, &["stampede", "partition"], 1));
    assert!(
        !outcome.passed() && outcome.summary().contains("a single node has no links"),
        "{}",
        outcome.summary()
    );
    remove(outcome);
}

/// Shows that a storm can fail. The fault exists in debug builds only.
#[test]
#[ignore = "./just test-long runs it"]
fn a_storm_reveals_a_node_that_acknowledges_before_the_sync() {
    let mut config = config(1);
    config.environment = vec![("HOLDFAST_FAULT".to_owned(), "ack-before-sync".to_owned())];
    let cluster = Cluster::local(&config, &mut Seed::new(3)).expect("there is room for a node");
    // With slow syncs a kill finds messages that wait for the next write.
    let faults = cluster.nodes()[0].faults().expect("it is a local process");
    faults.set_sync_micros(100_000).expect("the file can be written");
    let mut storm = storm(cluster, 3, &["kill"], 25);
    storm.checks_features = false;
    let outcome = run(storm);
    assert!(outcome.violations("acked_is_delivered") > 0, "{}", outcome.summary());
    remove(outcome);
}

/// The storm controls a running node by its addresses and commands alone.
#[test]
fn a_running_node_keeps_every_promise_in_a_storm_through_hooks() {
    let own = Cluster::local(&config(1), &mut Seed::new(4)).expect("there is room for a node");
    own.start_all(Duration::from_secs(60)).expect("the node serves");
    let node = &own.nodes()[0];
    let pid = node.pid().expect("it runs");
    let hooks = Hooks {
        pause: Some(format!("test {{node}} = 1 && kill -STOP {pid}")),
        resume: Some(format!("kill -CONT {pid}")),
        ..Hooks::default()
    };
    let api = node.api().expect("it has one").clone();
    let cluster = Cluster::external(&[node.mqtt().clone()], &[api], &hooks);
    let outcome = run(storm(cluster.expect("it answers"), 4, &["pause", "stampede"], 8));
    assert_passed(&outcome);
}

fn remove(outcome: Outcome) {
    let evidence = outcome.evidence.expect("what went wrong leaves evidence");
    std::fs::remove_dir_all(evidence).expect("it can be removed");
}

fn number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text.parse().expect("the variable holds a number"),
        Err(_) => default,
    }
}

/// The command for a storm of the scenario `crossings` over one node. Only the command offers this scenario.
fn crossings(directory: &Path, seed: u64, seconds: u64) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    command
        .args(["storm", "--scenario", "crossings", "--nodes", "1", "--nemesis", "kill,rolling-restart"])
        .args(["--rate", "5", "--patience", "60s"])
        .args(["--seed", &seed.to_string()])
        .args(["--duration", &seconds.to_string()])
        .arg("--holdfast")
        .arg(binary::holdfast())
        // A storm that fails keeps the data of its nodes.
        .env("TMPDIR", directory)
        .current_dir(directory);
    command
}

#[test]
fn the_books_of_features_that_cross_balance_also_after_a_restore() {
    let directory = tempfile::tempdir().expect("a directory");
    let seed = number("STORM_SEED", SEED_OF_ALL_PARTS);
    let output =
        crossings(directory.path(), seed, number("STORM_SECONDS", 10)).output().expect("the command runs");
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{progress}{}", String::from_utf8_lossy(&output.stdout));
    for line in [
        "judged, of 12 kinds of change",
        "after the restore: thresholds: crossed on",
        "after the restore: backlog_is_delivered: ",
    ] {
        assert!(progress.contains(line), "{progress}");
    }
}

/// Shows that the trials can fail. The fault exists in debug builds only.
#[test]
#[ignore = "./just test-long runs it"]
fn trials_reveal_a_harm_and_a_trace_that_leave_out_messages_in_flight() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = crossings(directory.path(), SEED_OF_ALL_PARTS, 1);
    let output = command.env("HOLDFAST_FAULT", "status-omits-flights").output().expect("the command runs");
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{progress}");
    for violation in ["the change has announced", "were traced as delivered when they had not arrived"] {
        assert!(progress.contains(violation), "{progress}");
    }
}
