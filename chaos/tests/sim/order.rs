//! Simulations of devices that publish bursts over several topics and QoS levels keep every promise.

use holdfast_chaos::sim::{Outcome, Scenario, Sim};
use holdfast_chaos_checkers::history::EventKind;

use crate::promises::further_seeds;

/// Sizes of the cluster, which the seeds take in turn. Their number is odd, so each meets both modes of replicas.
const NODES: [u8; 5] = [1, 3, 3, 1, 5];

fn keeps_promises(scenario: Scenario) {
    for seed in further_seeds(NODES.len() as u64) {
        let nodes = NODES[seed as usize % NODES.len()];
        let sim = Sim { scenario, ignore_local_replicas: seed % 2 == 1, ..Sim::new(seed, nodes) };
        let Outcome { summary, violations, history, .. } = sim.run();
        assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
        assert!(
            history.events.iter().any(|event| matches!(event.kind, EventKind::Delivered { .. })),
            "{summary}"
        );
    }
}

#[test]
fn bursts_keep_their_order_without_a_timeout_with_further_seeds() {
    keeps_promises(Scenario::OrderCalm);
}

#[test]
fn bursts_keep_their_order_while_subscribers_reconnect_with_further_seeds() {
    keeps_promises(Scenario::OrderReconnects);
}

#[test]
fn bursts_keep_their_order_under_faults_with_further_seeds() {
    keeps_promises(Scenario::OrderFaults);
}

#[test]
fn a_will_need_not_wait_if_an_abandoned_connect_takes_its_connection_over() {
    let sim = Sim { scenario: Scenario::OrderFaults, steps: 10_000, ..Sim::new(9_315_024, 5) };
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}

#[test]
fn forgotten_sessions_get_their_messages_from_cleaned_logs_with_further_seeds() {
    keeps_promises(Scenario::Forgotten);
}
