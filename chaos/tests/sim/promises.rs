//! Simulations of one node and of several: all promises are kept, the same seed gives the same history, and faults in
//! the node's code are found. Failures print the command that repeats them.
//!
//! All seeds are fixed, so a new failure is caused by a change of the code. `SIM_SEED` is the first seed of the
//! blocks of further seeds, and `SIM_SEEDS` the length of each. `./just test-long` chooses a new first seed, and
//! makes each block `SIM_SCALE` times as long.

use holdfast_chaos::sim::{Outcome, Sim, steps};
use holdfast_node::config::Fault;

use crate::parts::in_parts;

/// Seeds that once broke a promise: the next owner acted on a session before the handover of the last one was
/// committed, or (the last seed) a full disk refused what the log contained. Changes of scheduler or clients turn them
/// into other storms.
const REGRESSIONS: [u64; 8] = [1265, 1911, 2782, 13020, 14424, 20125, 24395, 24221];
/// Seeds that once broke a promise over three nodes, with the scheduler and clients of their time. The faults were: a
/// finished message of QoS 2 was given to a member again (the first seven); a node that had just started used its own
/// clock as group time (the next four); a former owner handed a session over; two connections were served; a message
/// whose refusal was lost came after later ones; a node that did not hear of a takeover served on; the former
/// connection of a member of a shared subscription replaced its later one; the simulation did not repeat a read after the
/// repair of its entry; a router forwarded QoS 0 that was given up while its link was broken; a node served before it had
/// added the downtime to its group time.
const REGRESSIONS_OF_SEVERAL: [u64; 19] = [
    12,
    24,
    33,
    48,
    67,
    70,
    223,
    4,
    31,
    43,
    52,
    6_344,
    108_130_493_868_041,
    20_273,
    30_217,
    430_713,
    12_250_573,
    5_730_022,
    6_202_095,
];
/// Seeds that once failed over four nodes: drains at the same time left no node that could undo them; the last node that
/// was not drained died.
const REGRESSIONS_OF_FOUR: [u64; 2] = [126_000_250, 133_007_607];
/// Seeds that once failed over five nodes: a late handover of an earlier owner was taken for that of the last one; the
/// checker took two of three voters for a minority; it compared what a crash had left of a deleted replica; messages of
/// QoS 2 passed earlier ones whose refusal came in the same turn of the worker; a leader that had just started stamped
/// messages with the time before its stop.
const REGRESSIONS_OF_FIVE: [u64; 5] = [70_147, 122_800_443, 126_050_954, 127_100_058, 6_203_011];
/// Seeds that once failed over six nodes: a subscription got QoS 0 of a former leader before its barrier; all nodes were
/// drained but one whose join was not complete.
const REGRESSIONS_OF_SIX: [u64; 2] = [132_100_427, 132_101_907];
/// Seed that once failed over seven nodes: a new replica kept its first term after a snapshot of a later one.
const REGRESSION_OF_SEVEN: u64 = 132_000_951;
/// Seeds until a fault of one node must be found.
const FAULT_SEEDS_MAX: u64 = 60;
/// Seeds until a fault of several nodes must be found.
const FAULT_SEEDS_MAX_OF_SEVERAL: u64 = 40;

fn run(seed: u64, steps: u32) -> Outcome {
    Sim { steps, ..Sim::new(seed, 1) }.run()
}

#[track_caller]
fn keeps_promises(seed: u64, steps: u32) {
    keeps_promises_of(1, seed, steps);
}

#[track_caller]
fn keeps_promises_of(nodes: u8, seed: u64, steps: u32) {
    for ignore_local_replicas in [false, true] {
        let sim = Sim { steps, ignore_local_replicas, ..Sim::new(seed, nodes) };
        let Outcome { summary, violations, .. } = sim.run();
        assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
    }
}

#[test]
fn the_same_seed_gives_the_same_history_of_one_node() {
    for seed in [1, 2, 3] {
        let (first, second) = (run(seed, 1_000), run(seed, 1_000));
        assert_eq!(first.summary, second.summary);
        assert_eq!(first.history.events, second.history.events);
    }
    assert_ne!(run(1, 1_000).summary.split("digest").last(), run(2, 1_000).summary.split("digest").last());
}

#[test]
fn one_simulated_node_keeps_every_promise() {
    (1..=60).chain(REGRESSIONS).for_each(|seed| keeps_promises(seed, 2_000));
}

in_parts! {
    [a b c d]
    #[test]
    fn several_simulated_nodes_keep_every_promise(part) {
        let of_three = (1..=30).chain(REGRESSIONS_OF_SEVERAL).map(|seed| (3, seed));
        let cases = of_three
            .chain(REGRESSIONS_OF_FOUR.map(|seed| (4, seed)))
            .chain(REGRESSIONS_OF_FIVE.map(|seed| (5, seed)))
            .chain(REGRESSIONS_OF_SIX.map(|seed| (6, seed)))
            .chain([(7, REGRESSION_OF_SEVEN)]);
        part.of(cases).for_each(|(nodes, seed)| keeps_promises_of(nodes, seed, steps(nodes)));
        part.of(1..=5).for_each(|seed| keeps_promises_of(5, seed, 5_000));
    }
}

#[test]
fn the_same_seed_gives_the_same_history_of_several_nodes() {
    let run = |seed| Sim { steps: 5_000, ignore_local_replicas: seed == 2, ..Sim::new(seed, 3) }.run();
    for seed in [1, 2] {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(first.summary, second.summary);
        assert_eq!(first.history.events, second.history.events);
    }
}

#[test]
fn simulations_of_several_nodes_reveal_acknowledgements_before_the_sync() {
    let violated = |seed: &u64| {
        let fault = Some(Fault::AckBeforeSync);
        !Sim { fault, ..Sim::new(*seed, 3) }.run().violations.is_empty()
    };
    assert!(
        (1..=FAULT_SEEDS_MAX_OF_SEVERAL).any(|seed| violated(&seed)),
        "no simulation has found the fault"
    );
}

in_parts! {
    [a b]
    #[test]
    fn one_simulated_node_keeps_every_promise_with_further_seeds(part) {
        part.of(further_seeds(100)).for_each(|seed| keeps_promises(seed, steps(1)));
    }
}

in_parts! {
    [a b c d]
    #[test]
    fn three_simulated_nodes_keep_every_promise_with_further_seeds(part) {
        part.of(further_seeds(60)).for_each(|seed| keeps_promises_of(3, seed, steps(3)));
    }
}

in_parts! {
    [a b]
    #[test]
    fn simulated_nodes_keep_every_promise_while_replicas_move(part) {
        part.of(further_seeds(16)).for_each(|seed| keeps_promises_of(4 + (seed % 4) as u8, seed, steps(4)));
    }
}

/// Seeds from `SIM_SEED` and `SIM_SEEDS`. Default: `count` seeds from 1,000,000, times `SIM_SCALE`.
pub(crate) fn further_seeds(count: u64) -> std::ops::Range<u64> {
    let first = number("SIM_SEED").unwrap_or(1_000_000);
    first..first + number("SIM_SEEDS").unwrap_or(count * number("SIM_SCALE").unwrap_or(1))
}

#[test]
fn simulations_of_several_nodes_inject_every_kind_of_fault() {
    let mut missing = vec![
        "frames on slow links",
        "frames lost",
        "frames duplicated",
        "frames reordered",
        "one-way cuts",
        "partitions that moved",
        "isolated nodes",
        "broken connections between nodes",
        "slow links",
        "slow disks",
        "full disks",
        "failed syncs",
        "disks that failed after some writes",
        "power cuts that lost unsynced writes",
        "clock jumps",
        "frozen nodes",
        "killed nodes",
        "isolated leaders",
        "nodes frozen or isolated after a publish",
        "publishers that gave up waiting",
    ];
    // Few seeds lose unsynced writes. The first one does; if a change spoils it, the search only takes longer.
    for seed in [185].into_iter().chain(1..=200) {
        let fault_counts = Sim::new(seed, 3).run().fault_counts;
        missing.retain(|what| fault_counts.get(what).is_none_or(|times| *times == 0));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no simulation has injected {missing:?}");
}

#[test]
fn simulations_of_five_nodes_check_minorities_of_several_voters() {
    let checks = |seed| {
        let counts = Sim::new(seed, 5).run().fault_counts;
        counts.into_iter().any(|(what, times)| what == "minorities of several voters" && times > 0)
    };
    assert!((1..=20).any(checks), "no isolated nodes have confirmed that they are a minority");
}

#[test]
fn simulations_of_one_node_inject_every_kind_of_fault() {
    let summaries: Vec<String> = (1..=20).map(|seed| run(seed, 2_000).summary).collect();
    for what in ["crashes", "stops", "takeovers", "while starting", "clock jumps", "acknowledged"] {
        let number = |summary: &String| {
            let before = summary.split(what).next().unwrap_or_default().trim_end();
            before.rsplit([' ', '(']).next().and_then(|word| word.parse::<u64>().ok()).unwrap_or(0)
        };
        assert!(summaries.iter().map(number).sum::<u64>() > 0, "no {what} in twenty simulations");
    }
}

#[test]
fn simulations_of_one_node_reveal_acknowledgements_before_the_sync() {
    let violated = |seed: &u64| {
        let outcome = Sim { fault: Some(Fault::AckBeforeSync), ..Sim::new(*seed, 1) }.run();
        !outcome.violations.is_empty()
    };
    let caught = (1..=FAULT_SEEDS_MAX).find(violated);
    assert!(caught.is_some(), "{FAULT_SEEDS_MAX} simulations have not found the fault");
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("the variable holds a number"))
}
