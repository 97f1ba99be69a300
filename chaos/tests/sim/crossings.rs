//! Simulations in which features meet, and an operator acts under traffic.

use std::collections::BTreeSet;

use holdfast_chaos::sim::{KnownFinding, Outcome, Scenario, Sim};

use crate::promises::further_seeds;

/// Sizes of the cluster, which the seeds take in turn. Their number is odd, so each meets both modes of replicas.
const NODES: [u8; 3] = [1, 3, 5];
/// Each known finding with a number of nodes, and the seed to try first. If a change has spoilt that seed, the search only takes
/// longer; the test prints the new one.
const KNOWN_FINDINGS: &[(KnownFinding, u8, u64)] = &[
    (KnownFinding::SlipLosesDelayed, 1, 177),
    (KnownFinding::ShareDropsDenied, 1, 177),
    (KnownFinding::ShareDropsWithCleanMember, 1, 159),
    (KnownFinding::ShareDropsTooLarge, 1, 159),
    (KnownFinding::BridgeStuckAtForbidden, 1, 177),
    (KnownFinding::MoveRepeatsInShare, 3, 111),
    (KnownFinding::RestoreReusesIdentifier, 1, 67),
    (KnownFinding::RetryAtTwoNodesRepeats, 3, 4),
];
/// Simulations for each known finding, at most.
const SEEDS_MAX: u64 = 200;

#[test]
fn simulations_still_find_each_known_finding() {
    let mut found = BTreeSet::new();
    let mut counted = BTreeSet::new();
    for &(kind, nodes, first_seed) in KNOWN_FINDINGS {
        let mut seeds = [first_seed].into_iter().chain(1..=SEEDS_MAX);
        while !found.contains(&kind)
            && let Some(seed) = seeds.next()
        {
            let sim = Sim { scenario: Scenario::Crossings, ..Sim::new(seed, nodes) };
            let Outcome { known, fault_counts, .. } = sim.run();
            counted.extend(fault_counts.into_keys());
            for new in known.into_keys().filter(|kind| found.insert(*kind)) {
                eprintln!("(KnownFinding::{new:?}, {nodes}, {seed}),");
            }
        }
    }
    let missed: Vec<_> = KnownFinding::ALL.iter().filter(|(kind, _)| !found.contains(kind)).collect();
    assert!(missed.is_empty(), "delete a kind whose fault is mended, and give a new one a seed: {missed:?}");
    // The oracle of truth passes over an answer that it cannot read, as after a renamed field.
    for statements in ["counts of waiting messages", "harms", "traces"] {
        assert!(counted.contains(&*format!("{statements} that were judged")), "no {statements} were judged");
    }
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
    let sim = Sim { scenario: Scenario::Crossings, steps: 10_000, ..Sim::new(27_010_400_034, 3) };
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}

#[test]
fn a_message_in_the_first_step_of_a_round_of_truth_is_not_taken_for_a_retry() {
    let sim = Sim { scenario: Scenario::Crossings, ..Sim::new(270_110_049, 1) };
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}

#[test]
fn a_slip_needs_no_question_for_a_message_that_is_due_later_or_for_a_clean_session() {
    for seed in [270_120_115, 270_120_634] {
        let sim = Sim { scenario: Scenario::Crossings, ..Sim::new(seed, 1) };
        let violations = sim.run().violations;
        assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
    }
}
