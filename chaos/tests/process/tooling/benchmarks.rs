//! Small cases of the benchmarks complete, and print their figures.

use std::process::Command;

use holdfast_chaos::bench::{BenchArgs, ScaleArgs};

use crate::binary;

/// Only completion is checked here. `./just bench at-size` prints the figures of an optimised build.
#[test]
fn the_benchmarks_of_integrations_complete() {
    let bench = BenchArgs {
        baseline: None,
        holdfast: Some(binary::holdfast()),
        mosquitto: None,
        tansu: None,
        nodes: None,
        rounds: 1,
        duration: 0.05,
        quick: true,
        only: Some("integration:".to_owned()),
        dir: None,
        json: None,
    };
    let report = bench.run().expect("the machine can be described");
    assert!(report.contains("none matches") && !report.contains("failed)"), "{report}");
}

#[test]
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

#[test]
fn the_capacity_of_each_load_is_derived_and_plotted() {
    let plots = tempfile::tempdir().expect("a directory");
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"))
        .args(["scale", "--only", "capacity", "--quick", "--nodes", "3", "--workers", "2", "--duration", "1"])
        .arg("--holdfast")
        .arg(binary::holdfast())
        .arg("--plots")
        .arg(plots.path())
        .output()
        .expect("the program can be started");
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", String::from_utf8_lossy(&output.stderr));
    let plot = std::fs::read_to_string(plots.path().join("capacity-nodes.svg")).expect("the plot exists");
    for load in ["pairs", "one shared subscription", "broadcast", "resumes"] {
        assert!(table.contains(&format!("| {load} | 3 | 2 |")) && plot.contains(load), "{load}:\n{table}");
    }
}

#[test]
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
