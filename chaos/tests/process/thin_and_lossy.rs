//! Three real nodes on thin and lossy links.

use std::process::Command;
use std::time::Duration;

use holdfast_chaos::cluster::{Cluster, ClusterConfig};
use holdfast_chaos::seed::Seed;
use holdfast_chaos::storm::Storm;

use crate::binary;

/// Runs one round of a fault, and asserts that its progress was judged and found good.
fn assert_progress(nemesis: &str, secured: bool) {
    let config = ClusterConfig { proxied: true, secured, ..ClusterConfig::new(binary::holdfast(), 3) };
    let cluster = Cluster::local(&config, &mut Seed::new(1)).expect("there is room for three nodes");
    let mut storm = Storm::new(cluster, 1, &[nemesis.to_owned()]).expect("the fault is known");
    // A round that has begun runs to its end.
    storm.duration = Duration::from_secs(1);
    storm.rate = 5;
    // Generous, for busy machines.
    storm.recovery_timeout = Duration::from_secs(120);
    let outcome = storm.run(&mut std::io::stderr()).expect("this machine can run a storm");
    assert!(outcome.passed(), "{}", outcome.summary());
    assert!(outcome.json().expect("a report").contains("progress is judged"), "{}", outcome.summary());
}

#[test]
fn a_flood_on_a_thin_link_costs_no_election_and_no_client() {
    assert_progress("thin-link", false);
}

#[test]
fn a_lossy_link_costs_no_election_and_no_client() {
    assert_progress("lossy-link", true);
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
