//! Tests of the checkers: a fault in the node's code breaks each promise, and its checker has to find it in
//! simulations. `./just test-rest` tries one fault for each promise, and `./just test-long` all.
//! `./just test find_each_fault --run-ignored all --no-capture` prints the seed that reveals each.

#![cfg(debug_assertions)]

use std::collections::BTreeSet;

use holdfast_chaos::sim::{Scenario, Sim};
use holdfast_chaos_checkers::check::PROMISES;
use holdfast_node_base::fault::Fault;

use crate::parts::in_parts;

/// Fault, broken promise, number of nodes, and the seed to try first. If a change has spoilt that seed, the search
/// only takes longer; the test prints the new one.
type Planted = (Fault, &'static str, u8, u64);

const FAULTS: &[Planted] = &[
    (Fault::AckBeforeSync, "acked_is_delivered", 1, 7),
    (Fault::AckBeforeSync, "acked_is_delivered", 3, 1),
    (Fault::ForgetCursor, "acked_is_delivered", 3, 1),
    (Fault::FloorIgnoresSession, "acked_is_delivered", 3, 1),
    (Fault::CleaningIgnoresAbsent, "acked_is_delivered", 1, 1),
    (Fault::CleaningIgnoresFlights, "acked_is_delivered", 1, 3),
    (Fault::ForgetTokens, "qos2_once", 3, 1),
    (Fault::ReverseBatch, "order_per_publisher", 3, 2),
    (Fault::SkipFence, "order_per_publisher", 3, 21),
    (Fault::SkipOneFence, "order_per_publisher", 3, 55),
    (Fault::KeepRetained, "retained_converges", 3, 23),
    (Fault::KeepRetained, "retained_never_goes_back", 3, 15),
    (Fault::LiveBeforeRetained, "retained_before_live", 1, 5),
    (Fault::ScanOmitsReplaced, "retained_before_live", 1, 44),
    (Fault::RetainedRowUnchecked, "retained_before_live", 1, 11),
    (Fault::SurveyLosesMessage, "retained_converges", 3, 2),
    (Fault::SkipReadIndex, "nothing_from_the_minority", 3, 25),
    (Fault::AcceptFormerFeed, "acked_is_delivered", 3, 33),
    (Fault::PieceLosesEntry, "acked_is_delivered", 3, 1),
    (Fault::ProgressPassesFeed, "order_per_connection", 3, 1),
    (Fault::DenySession, "session_present_is_honest", 3, 1),
    (Fault::IgnoreFilter, "intact", 3, 1),
    (Fault::LoseShared, "shared_loses_none", 3, 3),
    (Fault::ShareTwice, "shared_once", 3, 1),
    (Fault::DropWill, "will_once", 3, 3),
    (Fault::WillTwice, "will_once", 3, 1),
    (Fault::KeepOldOwner, "one_owner", 3, 2),
    (Fault::IgnoreLease, "one_owner", 3, 30),
    (Fault::NeverSync, "offsets_never_change", 1, 9),
    (Fault::LiveTwice, "qos0_once", 3, 3),
    (Fault::AckAlone, "nothing_from_the_minority", 3, 27),
    (Fault::VoteTwice, "election_safety", 3, 7),
    (Fault::VoteBlindly, "leader_completeness", 3, 1),
    (Fault::VoteBlindly, "log_matching", 3, 1),
    (Fault::AppendBlindly, "log_matching", 3, 7),
    (Fault::SkipApply, "state_machine_safety", 3, 4),
    (Fault::ReportPassesFlight, "acked_is_delivered", 3, 16),
    (Fault::SkipDependency, "order_per_connection", 3, 1),
    (Fault::WatermarkPassesWaiting, "acked_is_delivered", 3, 16),
    (Fault::ReorderRetained, "order_per_connection", 3, 2),
    (Fault::ForgetAhead, "qos2_once", 3, 1),
    (Fault::LagsTakeTurns, "order_per_connection", 1, 1),
    (Fault::Qos0Unnumbered, "order_per_connection", 1, 1),
    (Fault::WillWithoutDependencies, "order_per_connection", 3, 2),
    (Fault::OvertakeWill, "order_per_connection", 3, 26),
    (Fault::MoveHeldBucket, "shared_key_order", 1, 5),
    (Fault::OpenBeforeSealed, "order_per_publisher", 1, 14),
    (Fault::WindowDropsSealed, "qos2_once", 1, 25),
    (Fault::StartNotAdded, "acked_is_delivered", 1, 1),
    (Fault::IntentNotMarked, "qos2_once", 1, 1),
    (Fault::SessionKeptTwice, "acked_is_delivered", 1, 1),
    (Fault::RetainedNotMoved, "retained_converges", 1, 111),
];

/// The same for faults that the simulation finds while it runs, with the text of its failure.
const FOUND_AT_ONCE: &[Planted] = &[
    (Fault::AnswerBeforeSync, "a message is ahead of the disk", 3, 1),
    (Fault::EmptyReadyPassesWrite, "a message is ahead of the disk", 3, 1),
    (Fault::ConfirmOpenWrite, "a message is ahead of the disk", 3, 1),
    (Fault::RevealChangeEarly, "a change of members is revealed early", 5, 1),
    (Fault::LeadWhileStalled, "a stalled node leads", 3, 53),
    (Fault::RenewWhileStalled, "a stalled node has renewed its lease", 3, 13),
    (Fault::OutOfRangeAtFollower, "a position is reset", 3, 2),
    (Fault::MarkerTooFar, "a consumer has passed uncommitted offsets", 3, 4),
    (Fault::CommitOfOldGeneration, "a commit of an old generation counts", 3, 1),
    (Fault::NeededPassesRecord, "a fetch differs from the log", 3, 1),
    (Fault::FloorIgnoresGroup, "a fetch differs from the log", 3, 1),
    (Fault::DiscardDenied, "books_balance", 1, 10),
    (Fault::AcknowledgeDenied, "books_balance", 1, 5),
    (Fault::RuleDropsRefused, "books_balance", 1, 7),
    (Fault::FloorIgnoresLetters, "books_balance", 1, 27),
    (Fault::ForgetKeepsSession, "it was given up with the session", 1, 9),
    (Fault::MemberStaysOut, "heals", 1, 18),
    (Fault::WillTakenForLate, "retained_state", 1, 19),
    (Fault::RepeatIgnoresNoLocal, "it has No Local", 1, 88),
    (Fault::FloorIgnoresResumed, "books_balance", 1, 44),
    (Fault::ShareDropsUndelivered, "books_balance", 1, 2),
    (Fault::RefusalDisconnects, "stay behind the forbidden", 1, 8),
    (Fault::DelayDropsForbidden, "books_balance", 1, 9),
    (Fault::RetryWithoutToken, "times without a fault", 3, 6),
    (Fault::MoveForgetsFinished, "planned_move", 3, 132),
    (Fault::RestoreKeepsIdentifiers, "has the identifier", 1, 77),
    (Fault::RestrictionIsHarmless, "books_balance", 1, 5),
    (Fault::DropIsHarmless, "books_balance", 1, 1),
    (Fault::CountIncludesExpired, "truth", 1, 2),
    (Fault::CountOmitsRetries, "truth", 1, 16),
    (Fault::DrainedAsReserve, "truth", 3, 50),
    (Fault::AckBeforeSync, "history_agrees", 1, 14),
    (Fault::ForgetTokens, "replay_agrees", 3, 1),
    (Fault::StartNotAdded, "backlog_agrees", 1, 68),
    (Fault::ForgetCursor, "backlog_is_delivered", 1, 1),
];
/// Faults that show only in the admin API. `chaos/tests/process/storm.rs` has their tests.
const FOUND_BY_STORMS: &[Fault] = &[Fault::StatusOmitsFlights];
/// Faults in code that runs only without a local replica.
const WITHOUT_REPLICAS: &[Fault] =
    &[Fault::SurveyLosesMessage, Fault::AcceptFormerFeed, Fault::PieceLosesEntry, Fault::ProgressPassesFeed];
/// Simulations of each fault, at most.
const SEEDS_MAX: u64 = 200;

/// The scenario whose clients reveal a fault.
fn scenario_of(fault: Fault) -> Scenario {
    match fault {
        Fault::SkipDependency
        | Fault::ProgressPassesFeed
        | Fault::ReorderRetained
        | Fault::Qos0Unnumbered
        | Fault::WillWithoutDependencies => Scenario::OrderCalm,
        Fault::ForgetAhead | Fault::LagsTakeTurns | Fault::OvertakeWill | Fault::MoveHeldBucket => {
            Scenario::OrderReconnects
        }
        Fault::FloorIgnoresSession | Fault::CleaningIgnoresAbsent | Fault::CleaningIgnoresFlights => {
            Scenario::Forgotten
        }
        Fault::WatermarkPassesWaiting => Scenario::OrderFaults,
        Fault::OutOfRangeAtFollower
        | Fault::MarkerTooFar
        | Fault::CommitOfOldGeneration
        | Fault::NeededPassesRecord
        | Fault::FloorIgnoresGroup => Scenario::Kafka,
        Fault::DiscardDenied
        | Fault::MemberStaysOut
        | Fault::AcknowledgeDenied
        | Fault::RuleDropsRefused
        | Fault::FloorIgnoresLetters
        | Fault::WillTakenForLate
        | Fault::RepeatIgnoresNoLocal
        | Fault::FloorIgnoresResumed
        | Fault::ShareDropsUndelivered
        | Fault::RefusalDisconnects
        | Fault::DelayDropsForbidden
        | Fault::RetryWithoutToken
        | Fault::MoveForgetsFinished
        | Fault::RestoreKeepsIdentifiers
        | Fault::RestrictionIsHarmless
        | Fault::DropIsHarmless
        | Fault::CountIncludesExpired
        | Fault::CountOmitsRetries
        | Fault::DrainedAsReserve
        | Fault::ForgetKeepsSession => Scenario::Crossings,
        _ => Scenario::Standard,
    }
}

fn assert_found<'a>(faults: impl Iterator<Item = &'a Planted>) {
    let mut missed = Vec::new();
    for &(fault, promise, nodes, first_seed) in faults {
        let found = |seed: &u64| {
            let ignore_local_replicas = WITHOUT_REPLICAS.contains(&fault);
            let scenario = scenario_of(fault);
            let sim = Sim { fault: Some(fault), scenario, ignore_local_replicas, ..Sim::new(*seed, nodes) };
            let outcome = sim.run();
            outcome.broken.contains(promise) || outcome.violations.iter().any(|text| text.contains(promise))
        };
        match [first_seed].into_iter().chain(1..=SEEDS_MAX).find(found) {
            Some(seed) => eprintln!("| `{}` | `{promise}` | {nodes} | {seed} |", fault.name()),
            None => missed.push(format!("{} is not found by {promise}", fault.name())),
        }
    }
    assert!(missed.is_empty(), "within {SEEDS_MAX} seeds: {missed:#?}");
}

in_parts! {
    [a b]
    #[test]
    fn the_checker_of_each_promise_finds_a_fault(part) {
        // A fault that an early seed reveals is soon found again after a change.
        let easiest = PROMISES.iter().filter_map(|promise| {
            let breaking = FAULTS.iter().filter(|(_, broken, ..)| *broken == promise.name);
            breaking.min_by_key(|(.., seed)| seed)
        });
        assert_found(part.of(easiest));
    }
}

in_parts! {
    [a b c d e f]
    #[test]
    #[ignore = "./just test-long runs it"]
    fn simulations_find_each_fault_by_the_checker_of_the_promise_that_it_breaks(part) {
        assert_found(part.of(FAULTS.iter().chain(FOUND_AT_ONCE)));
    }
}

#[test]
fn every_promise_and_every_fault_is_tested() {
    let promises: BTreeSet<&str> = FAULTS.iter().map(|(_, promise, ..)| *promise).collect();
    assert_eq!(promises, PROMISES.iter().map(|promise| promise.name).collect());
    let simulated = FAULTS.iter().chain(FOUND_AT_ONCE).map(|(fault, ..)| fault);
    let faults: BTreeSet<&str> = simulated.chain(FOUND_BY_STORMS).map(|fault| fault.name()).collect();
    assert_eq!(faults, Fault::ALL.iter().map(|(name, _)| *name).collect());
}
