//! Small cases of the benchmarks complete, and print their figures.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use holdfast_chaos::bench::{BenchArgs, ScaleArgs};

use crate::binary;

/// Only completion is checked here. `./just bench at-size` prints the figures of an optimised build.
#[test]
#[ignore = "./just test-long runs it"]
fn the_benchmarks_of_integrations_complete() {
    let bench = BenchArgs {
        baseline: None,
        holdfast: Some(binary::holdfast()),
        mosquitto: None,
        rabbitmq: None,
        tansu: None,
        nodes: None,
        rounds: 1,
        duration: 0.05,
        quick: true,
        random_payload: false,
        only: Some("integration:".to_owned()),
        dir: None,
        json: None,
    };
    let report = bench.run().expect("the machine can be described");
    assert!(report.contains("none matches") && !report.contains("failed)"), "{report}");
}

#[test]
#[ignore = "./just test-long runs it"]
fn costs_of_a_cluster_are_measured_and_the_sessions_of_a_killed_node_return() {
    let args = ScaleArgs {
        holdfast: Some(binary::holdfast()),
        nodes: vec![3],
        duration: 2,
        rounds: 1,
        sessions: 10_000,
        messages: 100_000,
        quick: true,
        dir: None,
        only: None,
        workers: vec![2],
        loads: Vec::new(),
        dispatchers: None,
        plots: None,
        quota: 0.15,
        window: 1_000,
        baseline: None,
    };
    let table = args.run().expect("all loads complete");
    for row in
        ["bytes on the links", "bytes on disk", "after a restart", "all are back", "entries in partitions"]
    {
        assert!(
            table.lines().any(|line| line.contains(row) && line.ends_with("| 1.00 |")),
            "{row}:\n{table}"
        );
    }
}

const LOADS: [&str; 6] =
    ["pairs", "one shared subscription", "broadcast", "resumes", "fleet", "28,800 filters"];

/// Runs a command on the binary of the tests. Returns its process id too.
fn run(words: &str, directory: &Path) -> (u32, Output) {
    let child = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"))
        .args(words.split(' '))
        .arg("--holdfast")
        .arg(binary::holdfast())
        .current_dir(directory)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program can be started");
    (child.id(), child.wait_with_output().expect("the program ends"))
}

/// The cells of the row that begins so, in the table of a command that has succeeded.
fn row(output: &Output, beginning: &str) -> Vec<String> {
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", String::from_utf8_lossy(&output.stderr));
    let line = table.lines().find(|line| line.starts_with(beginning));
    let line = line.unwrap_or_else(|| panic!("{beginning}:\n{table}"));
    line.split('|').skip(1).map(|cell| cell.trim().replace(',', "")).collect()
}

#[test]
#[ignore = "./just test-long runs it"]
fn the_cpu_time_of_a_fleet_counts_each_message_once() {
    let (_, output) = run("bench --quick --duration 1 --only trickle", Path::new("."));
    let figure = |label: &str| -> f64 {
        let cells = row(&output, &format!("| fleet: trickle 500 durable at 500/s | {label} |"));
        cells[2].parse().expect("a number")
    };
    assert!(figure("latency p50, us") > 0.0);
    // The log has the figures before they are rounded for the table.
    let log = String::from_utf8_lossy(&output.stderr);
    let json = log.split_once("holdfast: ").expect("the round is logged").1;
    let round: serde_json::Value = serde_json::from_str(json).expect("it is JSON");
    let exact = |name: &str| round[name].as_f64().expect("a number");
    let micros = 1e6 * exact("broker_cores") / exact("published_per_second");
    assert!((figure("broker CPU per message, us") / micros - 1.0).abs() < 0.2, "{log}");
}

#[test]
#[ignore = "./just test-long runs it"]
fn the_capacity_by_cores_is_derived_and_plotted() {
    let plots = tempfile::tempdir().expect("a directory");
    let (_, output) = run("scale --only cores --quick --workers 2 --duration 1 --plots .", plots.path());
    for load in LOADS {
        row(&output, &format!("| {load} | 1 | 2 |"));
        let plot = std::fs::read_to_string(plots.path().join("capacity-cores.svg")).expect("the plot exists");
        assert!(plot.contains(load), "{load}");
    }
}

#[test]
#[ignore = "./just test-long runs it"]
fn the_capacity_by_nodes_is_measured_within_quotas_or_the_missing_permission_is_named() {
    let plots = tempfile::tempdir().expect("a directory");
    // With the default quota, a busy machine may deliver nothing in the two seconds of a quick run.
    let words = "scale --only nodes --quick --nodes 3 --quota 0.5 --window 500 --plots .";
    let (pid, output) = run(words, plots.path());
    if String::from_utf8_lossy(&output.stderr).contains("needs the permission to make cgroups") {
        assert!(!output.status.success());
        return;
    }
    for load in LOADS {
        let quota_used: f64 = row(&output, &format!("| {load} | 3 |"))[6].parse().expect("a number");
        assert!((1.0..125.0).contains(&quota_used), "{load} used {quota_used} % of the quota");
        let plot = std::fs::read_to_string(plots.path().join("capacity-nodes.svg")).expect("the plot exists");
        assert!(plot.contains(load), "{load}");
    }
    let left =
        Command::new("find").args(["/sys/fs/cgroup", "-name", &format!("holdfast-chaos-{pid}-*")]).output();
    assert_eq!(String::from_utf8_lossy(&left.expect("find can be started").stdout), "");
}

#[test]
#[ignore = "./just test-long runs it"]
fn the_real_fleet_is_measured_beside_the_plain_one() {
    let words = "habits --commit-interval 16ms --devices 300 --rate 300 --warmup 1 --duration 2 --rounds 1";
    let (_, output) = run(words, Path::new("."));
    let [plain, real] =
        ["plain", "real"].map(|habits| row(&output, &format!("| holdfast | 16ms | {habits} |")));
    // CPU time, syncs and Raft messages; then the figures that only quick clients and reconnects have.
    for cell in [&plain[5], &plain[7], &plain[9], &real[13], &real[14]] {
        assert!(cell.parse::<f64>().is_ok_and(|figure| figure > 0.0), "{plain:?} {real:?}");
    }
}

#[test]
#[ignore = "./just test-long runs it"]
fn the_benchmark_of_links_counts_what_a_returning_node_is_sent() {
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"))
        .args(["links", "--only", "return-idle", "--missed-mb", "2", "--holdfast"])
        .arg(binary::holdfast())
        .output()
        .expect("the program can be started");
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", String::from_utf8_lossy(&output.stderr));
    assert!(table.contains("serves after") && table.contains("has caught up after"), "{table}");
    let ratio = table.split_once(" new: ").and_then(|(_, rest)| rest.split(';').next()?.parse::<f64>().ok());
    assert!(ratio.is_some_and(|ratio| ratio >= 1.0), "random payloads need their size: {table}");
}
