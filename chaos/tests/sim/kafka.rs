//! Simulations with Kafka consumers.

use holdfast_chaos::sim::{Outcome, Scenario, Sim};

use crate::promises::further_seeds;

#[test]
fn consumer_groups_get_every_record_of_their_view_with_further_seeds() {
    for seed in further_seeds(3) {
        let sim = Sim {
            scenario: Scenario::Kafka,
            ignore_local_replicas: seed % 2 == 1,
            ..Sim::new(seed, [1, 3, 5][seed as usize % 3])
        };
        let Outcome { summary, violations, fault_counts, .. } = sim.run();
        assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
        assert!(fault_counts["records of Kafka consumers"] > 0, "{summary}");
    }
}
