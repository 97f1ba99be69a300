//! Three real nodes on thin and lossy links: one round of what `./just bench links` measures.
//!
//! `chaos/tests/sim/thin_link.rs` counts elections on virtual time, and needs no quiet machine.

use std::time::Duration;

use holdfast_chaos::cluster::{Cluster, ClusterConfig};
use holdfast_chaos::storm::Storm;
use holdfast_chaos_net::seed::Seed;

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
#[ignore = "it needs a quiet machine; ./just test-long runs it"]
fn a_flood_on_a_thin_link_costs_no_election_and_no_client() {
    assert_progress("thin-link", false);
}

#[test]
#[ignore = "it needs a quiet machine; ./just test-long runs it"]
fn a_lossy_link_costs_no_election_and_no_client() {
    assert_progress("lossy-link", true);
}
