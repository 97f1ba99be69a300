//! Simulations in which features meet, and an operator acts under traffic.

use holdfast_chaos::sim::{Outcome, Scenario, Sim};

use crate::promises::further_seeds;

/// Sizes of the cluster, which the seeds take in turn. Their number is odd, so each meets both modes of replicas.
const NODES: [u8; 3] = [1, 3, 5];

#[test]
fn the_books_balance_and_the_cluster_heals_with_further_seeds() {
    for seed in further_seeds(NODES.len() as u64) {
        let nodes = NODES[seed as usize % NODES.len()];
        let ignore_local_replicas = seed % 2 == 1;
        let sim = Sim { scenario: Scenario::Crossings, ignore_local_replicas, ..Sim::new(seed, nodes) };
        let Outcome { summary, violations, .. } = sim.run();
        assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
    }
}

#[test]
fn a_leader_that_still_copies_its_history_takes_no_owed_message_for_deleted() {
    let sim = Sim { scenario: Scenario::Crossings, steps: 10_000, ..Sim::new(27_010_400_034, 3) };
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}
