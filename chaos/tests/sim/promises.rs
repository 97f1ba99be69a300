//! Simulations of one node and of several: all promises are kept, every kind of fault is injected, and the same seed
//! gives the same history. Failures print the command that repeats them.
//!
//! All seeds are fixed, so a new failure is caused by a change of the code. `SIM_SEED` is the first seed of the
//! blocks of further seeds, and `SIM_SEEDS` the length of each. `./just test-long` chooses a new first seed, and
//! makes each block `SIM_SCALE` times as long.

use holdfast_chaos::sim::{Outcome, Sim};

use crate::parts::{Part, in_parts};

/// The step of an audit in a simulation with tiny sizes.
const CROSSED: &str = "crossed a new segment of the index";
/// What has to happen in simulations of one node, in the words of their summaries.
const KINDS_OF_ONE: &[&str] = &[
    "crashes",
    "stops",
    "takeovers",
    "while starting",
    "clock jumps",
    "acknowledged",
    "restored",
    "reshaped",
    CROSSED,
];
/// The same for three nodes. Power cuts seldom find an unsynced write; `Fault::AckBeforeSync` shows that they lose it.
const KINDS_OF_THREE: &[&str] = &[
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
    "clock jumps",
    "frozen nodes",
    "killed nodes",
    "isolated leaders",
    "nodes frozen or isolated after a publish",
    "publishers that gave up waiting",
    "reshaped",
    CROSSED,
];
/// The same for four to seven nodes. Minorities fall to the second part, which by default has five and seven nodes.
const KINDS_OF_MORE: &[&str] = &["actions on nodes", "minorities of several voters"];
/// Seeds behind a block in which a missing kind may still happen.
const EXTRA_SEEDS_MAX: u64 = 80;

fn run(seed: u64, steps: u32) -> Outcome {
    Sim { steps, ..Sim::new(seed, 1) }.run()
}

/// Judges a part of a block of `count` further seeds, with and without local replicas.
///
/// Each part also has to meet its share of the `kinds`, and goes on behind the block until it has. A block that
/// `SIM_SEEDS` has shortened is only judged.
fn keeps_promises(part: Part, count: u64, nodes_of: fn(u64) -> u8, kinds: &[&str]) {
    let block = further_seeds(count);
    let is_shortened = block.end - block.start < count;
    let mut missing: Vec<&str> = part.of(kinds).copied().filter(|_| !is_shortened).collect();
    for seed in part.of(block.start..block.end + EXTRA_SEEDS_MAX) {
        if seed >= block.end && missing.is_empty() {
            break;
        }
        for ignore_local_replicas in [false, true] {
            let sim = Sim { ignore_local_replicas, ..Sim::new(seed, nodes_of(seed)) };
            let outcome = sim.run();
            let Outcome { summary, violations, .. } = &outcome;
            assert!(violations.is_empty(), "{}\n{summary}\n{}", sim.rerun_command(), violations.join("\n"));
            missing.retain(|kind| times(&outcome, kind) == 0);
        }
    }
    assert!(missing.is_empty(), "no simulation had {missing:?}");
}

/// How often something has happened: its count of faults, or else the number before it in the summary.
fn times(outcome: &Outcome, kind: &str) -> u64 {
    let in_summary = || {
        let (before, _) = outcome.summary.split_once(kind)?;
        before.trim_end().rsplit([' ', '(']).next()?.parse::<u64>().ok()
    };
    outcome.fault_counts.get(kind).copied().or_else(in_summary).unwrap_or(0)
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
fn the_same_seed_gives_the_same_history_of_several_nodes() {
    let run = |seed| Sim { steps: 5_000, ignore_local_replicas: seed == 2, ..Sim::new(seed, 3) }.run();
    for seed in [1, 2] {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(first.summary, second.summary);
        assert_eq!(first.history.events, second.history.events);
    }
}

in_parts! {
    [a b]
    #[test]
    fn one_simulated_node_keeps_every_promise_with_further_seeds(part) {
        keeps_promises(part, 100, |_| 1, KINDS_OF_ONE);
    }
}

in_parts! {
    [a b c d]
    #[test]
    fn three_simulated_nodes_keep_every_promise_with_further_seeds(part) {
        keeps_promises(part, 60, |_| 3, KINDS_OF_THREE);
    }
}

in_parts! {
    [a b]
    #[test]
    fn simulated_nodes_keep_every_promise_while_replicas_move(part) {
        keeps_promises(part, 16, |seed| 4 + (seed % 4) as u8, KINDS_OF_MORE);
    }
}

/// Seeds from `SIM_SEED` and `SIM_SEEDS`. Default: `count` seeds from 1,000,000, times `SIM_SCALE`.
pub(crate) fn further_seeds(count: u64) -> std::ops::Range<u64> {
    let first = number("SIM_SEED").unwrap_or(1_000_000);
    first..first + number("SIM_SEEDS").unwrap_or(count * number("SIM_SCALE").unwrap_or(1))
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("the variable holds a number"))
}

#[test]
fn a_node_whose_meta_group_is_damaged_during_a_reshape_still_creates_its_new_replicas() {
    let sim = Sim { steps: 10_000, ..Sim::new(27_010_402_015, 5) };
    let violations = sim.run().violations;
    assert!(violations.is_empty(), "{}\n{}", sim.rerun_command(), violations.join("\n"));
}
