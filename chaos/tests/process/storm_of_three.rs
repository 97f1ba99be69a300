//! Storms over three real nodes, with two fixed seeds.
//!
//! Each lasts for `STORM_SECONDS` (default 20), so that both take about a minute. `STORM_SEED` replaces the second
//! seed. The binary is `HOLDFAST_BIN`, or the one in the target directory of this test, which is built if missing.

use std::time::Duration;

use holdfast_chaos::cluster::{Cluster, ClusterConfig};
use holdfast_chaos::storm::Storm;
use holdfast_chaos_net::client::accepts_connections;
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::seed::Seed;

use crate::binary;

/// Generous, for busy machines.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Short faults of different kinds. Long storms use all.
const FAULTS: [&str; 6] = ["kill", "pause", "partition", "rolling-restart", "leader-hunt", "stampede"];

/// One storm after the other, because small machines cannot run six nodes.
#[test]
fn three_nodes_in_a_storm_keep_every_promise() {
    run_storm(1, false);
    run_storm(number("STORM_SEED").unwrap_or(2), true);
}

/// With `secured` the clients use TLS and a password, and rules decide about each message.
fn run_storm(seed: u64, secured: bool) {
    let config = ClusterConfig { proxied: true, secured, ..ClusterConfig::new(binary::holdfast(), 3) };
    let cluster = Cluster::local(&config, &mut Seed::new(!seed)).expect("there is room for three nodes");
    if secured {
        cluster.start_all(TIMEOUT).expect("all nodes serve");
        let without_user = Endpoint::from(cluster.nodes()[0].mqtt().address);
        assert!(!accepts_connections(&without_user, TIMEOUT), "a client needs neither TLS nor a user");
    }
    let mut storm = Storm::new(cluster, seed, &FAULTS.map(str::to_owned)).expect("the faults are known");
    storm.duration = Duration::from_secs(number("STORM_SECONDS").unwrap_or(20));
    (storm.rate, storm.recovery_timeout) = (20, TIMEOUT);
    let outcome = storm.run(&mut std::io::stderr()).expect("this machine can run a storm");
    assert!(
        outcome.passed(),
        "{}again with: STORM_SEED={seed} ./just test storm_of_three",
        outcome.summary()
    );
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect("the variable holds a number"))
}
