//! Simulations of devices that publish bursts over several topics and QoS levels keep every promise.

use holdfast_chaos::history::EventKind;
use holdfast_chaos::sim::{Outcome, Scenario, Sim};

use crate::promises::further_seeds;

/// Sizes of the cluster, which the seeds take in turn. Their number is odd, so each meets both modes of replicas.
const NODES: [u8; 5] = [1, 3, 3, 1, 5];

/// Nodes and seeds that once broke the order under faults: retained QoS 0 passed a flight that waited for its commit; QoS 0 passed
/// a backlog without a count; QoS 2 of a returning member passed an earlier message of its key, and came while another
/// member had that key.
const REGRESSIONS: [(u8, u64); 8] = [
    (1, 34),
    (3, 72),
    (5, 2),
    (1, 4_640_038),
    // A new node whose clock was ahead took young entries for old ones.
    (5, 4_755_076),
    // The checkers lacked the times of messages that were sent after the faults.
    (5, 5_830_048),
    // Stored QoS 0 was dropped for room, and came late after a crash.
    (1, 6_434_080),
    // Retained QoS 0 that a full disk had refused was routed without a number, because its connection had ended.
    (1, 6_701_014),
];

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
fn seeds_that_once_broke_the_order_keep_it() {
    for (nodes, seed) in REGRESSIONS {
        let sim = Sim { scenario: Scenario::OrderFaults, ..Sim::new(seed, nodes) };
        let violations = sim.run().violations;
        assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
    }
}

#[test]
fn qos_0_waits_for_the_backlog_of_a_dispatcher_that_has_just_started() {
    let sim = Sim { scenario: Scenario::Forgotten, ..Sim::new(6_703_011, 1) };
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}

#[test]
fn a_node_that_was_cut_off_during_a_restart_of_the_others_makes_no_group_time_jump() {
    let sim = Sim { scenario: Scenario::Forgotten, ..Sim::new(7_610_800, 3) };
    assert_eq!(sim.run().violations, [""; 0], "{}", sim.rerun_command());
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
fn forgotten_sessions_get_their_messages_from_cleaned_logs_with_further_seeds() {
    keeps_promises(Scenario::Forgotten);
}

#[test]
fn resent_qos_2_of_a_member_does_not_pass_earlier_qos_1_of_its_key() {
    let sim = Sim { scenario: Scenario::OrderReconnects, ..Sim::new(6_611_016, 3) };
    assert_eq!(sim.run().violations, [""; 0], "{}", sim.rerun_command());
}

#[test]
fn a_cycle_of_retained_messages_through_a_reconnect_inverts_no_connection() {
    let sim = Sim { scenario: Scenario::OrderReconnects, ..Sim::new(6_706_025, 3) };
    assert_eq!(sim.run().violations, [""; 0], "{}", sim.rerun_command());
}
