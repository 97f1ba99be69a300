//! Simulations in which a client publishes more than the links between the nodes carry.

use holdfast_chaos::sim::{Outcome, Scenario, Sim};

use crate::promises::further_seeds;

#[test]
fn a_flood_on_a_thin_link_costs_no_election_and_no_client_with_further_seeds() {
    for seed in further_seeds(2) {
        let sim =
            Sim { scenario: Scenario::ThinLink, ignore_local_replicas: seed % 2 == 1, ..Sim::new(seed, 3) };
        let Outcome { summary, violations, fault_counts, .. } = sim.run();
        assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
        // Ten seconds at 20 Mbit/s. More would mean that the link is not the limit.
        assert!((1..25_000_000).contains(&fault_counts["acknowledged bytes of floods"]), "{fault_counts:?}");
    }
}
