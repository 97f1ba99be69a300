//! Simulations in which features meet, and an operator acts under traffic.

use holdfast_chaos::sim::{Outcome, Scenario, Sim};

use crate::promises::further_seeds;

/// Sizes of the cluster, which the seeds take in turn. Their number is odd, so each meets both modes of replicas.
const NODES: [u8; 3] = [1, 3, 5];

#[track_caller]
fn assert_no_violation(sim: Sim) {
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}

#[test]
fn the_oracle_of_truth_judges_each_kind_of_statement() {
    // It passes over an answer that it cannot read, as after a renamed field.
    let mut unjudged = vec!["counts of waiting messages", "harms", "traces"];
    for seed in 1..=50 {
        let counts = Sim { scenario: Scenario::Crossings, ..Sim::new(seed, 1) }.run().fault_counts;
        unjudged.retain(|statements| !counts.contains_key(&*format!("{statements} that were judged")));
        if unjudged.is_empty() {
            return;
        }
    }
    panic!("never judged: {unjudged:?}");
}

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
fn the_same_seed_gives_the_same_history_with_an_operator_and_an_integration() {
    for (seed, nodes) in [(2, 1), (2, 3)] {
        let run = || Sim { scenario: Scenario::Crossings, ..Sim::new(seed, nodes) }.run();
        let first = run();
        assert!(first.fault_counts.contains_key("commands for the integration"), "take a seed that has some");
        assert_eq!(first.history.events, run().history.events);
    }
}

#[test]
fn a_leader_that_still_copies_its_history_takes_no_owed_message_for_deleted() {
    assert_no_violation(Sim { scenario: Scenario::Crossings, steps: 10_000, ..Sim::new(27_010_400_034, 3) });
}

#[test]
fn a_message_in_the_first_step_of_a_round_of_truth_is_not_taken_for_a_retry() {
    assert_no_violation(Sim { scenario: Scenario::Crossings, ..Sim::new(270_110_049, 1) });
}

#[test]
fn a_slip_needs_no_question_for_a_message_that_is_due_later_or_for_a_clean_session() {
    for seed in [270_120_115, 270_120_634] {
        assert_no_violation(Sim { scenario: Scenario::Crossings, ..Sim::new(seed, 1) });
    }
}

#[test]
fn a_refused_message_is_not_owed_after_a_restore_or_beyond_the_room_of_its_letters() {
    for seed in [271_170_021, 271_190_095] {
        assert_no_violation(Sim { scenario: Scenario::Crossings, ..Sim::new(seed, 1) });
    }
}
