//! Simulations in which features meet, and an operator acts under traffic.

use std::collections::BTreeMap;

use holdfast_chaos::sim::{Outcome, Scenario, Sim};

use crate::promises::further_seeds;

/// Sizes of the cluster, which the seeds take in turn. Their number is odd, so each meets both modes of replicas.
const NODES: [u8; 3] = [1, 3, 5];

/// Nodes and seeds that have found a fault.
const REGRESSIONS: [(u8, u64); 2] = [
    // Messages of QoS 2 reached nobody, or stayed bound, when the role of a member was withdrawn.
    (1, 10),
    (3, 8),
];

fn fault_counts(sim: Sim) -> BTreeMap<&'static str, u64> {
    let Outcome { summary, violations, fault_counts, .. } = sim.run();
    assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
    fault_counts
}

#[test]
fn the_books_balance_and_the_cluster_heals_with_further_seeds() {
    for seed in further_seeds(NODES.len() as u64) {
        let nodes = NODES[seed as usize % NODES.len()];
        fault_counts(Sim {
            scenario: Scenario::Crossings,
            ignore_local_replicas: seed % 2 == 1,
            ..Sim::new(seed, nodes)
        });
    }
}

#[test]
fn seeds_that_once_lost_messages_keep_them() {
    for (nodes, seed) in REGRESSIONS {
        let counts = fault_counts(Sim { scenario: Scenario::Crossings, ..Sim::new(seed, nodes) });
        assert!(counts.contains_key("withdrawn permissions"), "seed {seed} no longer has what it found");
    }
}

#[test]
fn an_isolated_node_may_refuse_a_message_of_an_old_device() {
    fault_counts(Sim { scenario: Scenario::Crossings, ..Sim::new(8_311_127, 3) });
}
