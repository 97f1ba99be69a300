//! Simulation of whole nodes on virtual time. One seed decides every byte, every fault and every turn of every thread.
//!
//! The nodes are real, but run without threads, sockets and disks. Clients speak MQTT through `wire`. A seeded
//! scheduler runs nodes and clients step by step and injects faults. Then all faults end, the clients receive what is
//! due, and `check` reads the history. The same seed gives the same history, byte for byte.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Args, ValueEnum};
use holdfast_chaos_checkers::check;
use holdfast_chaos_checkers::history::{EventKind, History};
use holdfast_node_base::fault::Fault;

mod testbed;
mod costs;
mod audit;
mod crossings;
mod kafka;
mod forgotten;
mod thin_link;
mod healthy_nodes;
mod one_node;
mod several_nodes;
mod operator;
mod targeted_faults;
mod faults;
mod rot;
mod world;
mod reshapes;
mod order_observer;
mod webhook;
mod devices;
mod cast;
mod features;
mod isolation;
mod minority;
mod host;
mod owner;
mod node;
mod backup;
mod tasks;
mod exchange;
mod http_target;
mod targets;
mod worker_thread;
mod history_thread;
mod inbox;
mod writer;
mod net;
mod raft;
mod node_config;
mod node_files;
mod scenario;
mod client;
mod consumer;
mod subscriber;
mod publisher;
mod bridge;
mod bursts;
mod recorder;
mod ledger;
mod socket;
mod trace;
mod durability;
mod disk;
mod small_disk;
mod clock;

pub use costs::{CostsArgs, LoadCounts, OpenLoad};
pub use exchange::{ApiRequest, ApiResponse, Exchange};
pub use http_target::{HttpTarget, TargetAnswer, TargetRequest};
pub use scenario::Scenario;
pub use targets::{TargetConnection, Targets};
pub use testbed::{STOP_PHASE, Testbed};

/// Violations of one seed that are printed, at most.
const WITNESSES_MAX: usize = 5;
/// Events that are printed for a violation, at most.
const EXCERPT_MAX: usize = 60;

/// Arguments of `holdfast-chaos sim`.
#[derive(Args, Clone, Debug)]
pub struct SimArgs {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Steps with faults; default: 2000 for one node, 10000 for several
    #[arg(long)]
    pub steps: Option<u32>,
    /// Number of seeds, counted up from the first
    #[arg(long, default_value_t = 1)]
    pub seeds: u64,
    /// The clients, and what may fail
    #[arg(long, value_enum, default_value_t = Scenario::Standard)]
    pub scenario: Scenario,
    /// Print all events and the logs of the nodes to stderr
    #[arg(long)]
    pub trace: bool,
    /// Let each node serve as if it had no replicas of partitions and session groups
    #[arg(long)]
    pub ignore_local_replicas: bool,
    /// Bug to inject into the node, which the checkers must find; only in builds with debug assertions
    #[arg(long, value_parser = parse_fault)]
    pub fault: Option<Fault>,
}

/// One simulation.
#[derive(Clone, Copy, Debug)]
pub struct Sim {
    /// Seed of all random decisions.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: u8,
    /// Number of steps with faults.
    pub steps: u32,
    /// The clients, and what may fail.
    pub scenario: Scenario,
    /// Whether each node serves as if it had no replicas of partitions and session groups.
    pub ignore_local_replicas: bool,
    /// Fault of the node's code that the checkers have to find.
    pub fault: Option<Fault>,
}

/// Result of a simulation.
pub struct Outcome {
    /// Totals and the digest of the history, in one line.
    pub summary: String,
    /// Violations and other failures, each with an excerpt of the history.
    pub violations: Vec<String>,
    /// Names of the broken promises.
    pub broken: BTreeSet<&'static str>,
    /// Number of injected faults, of steps of the audit, and of excuses for late messages, by kind.
    pub fault_counts: BTreeMap<&'static str, u64>,
    /// The history that was checked.
    pub history: History,
}

/// Promises of Raft.
const RAFT_PROMISES: [&str; 4] =
    ["election_safety", "leader_completeness", "log_matching", "state_machine_safety"];
/// Liveness promises, which cannot be checked after a simulation that failed early.
const LIVENESS: [&str; 4] = ["acked_is_delivered", "shared_loses_none", "will_once", "retained_converges"];

impl Sim {
    /// A simulation with the default number of steps, local replicas, and no fault in the code.
    pub fn new(seed: u64, nodes: u8) -> Self {
        Self {
            seed,
            nodes,
            steps: steps(nodes),
            scenario: Scenario::Standard,
            ignore_local_replicas: false,
            fault: None,
        }
    }

    /// Command that repeats the simulation.
    pub fn rerun_command(self) -> String {
        let Self { seed, nodes, steps, .. } = self;
        let mode = if self.ignore_local_replicas { " --ignore-local-replicas" } else { "" };
        let fault = self.fault.map_or(String::new(), |fault| format!(" --fault {}", fault.name()));
        let scenario = self.scenario.to_possible_value().filter(|_| self.scenario != Scenario::Standard);
        let scenario = scenario.map_or(String::new(), |value| format!(" --scenario {}", value.get_name()));
        format!(
            "again with: holdfast-chaos sim --seed {seed} --nodes {nodes} --steps {steps}{scenario}{mode}{fault}"
        )
    }

    /// Connects the clients and runs the steps.
    fn run_steps(&self) -> world::World {
        let mut world = world::World::new(self);
        match (self.scenario, self.nodes) {
            // Its clients need their credentials first.
            (Scenario::Crossings, _) => {}
            (_, 1) => one_node::connect_clients(&mut world, self),
            _ => several_nodes::connect_clients(&mut world, self),
        }
        match (self.scenario, self.nodes) {
            (Scenario::OrderCalm | Scenario::OrderReconnects, _) => healthy_nodes::run(&mut world, self),
            (Scenario::Forgotten, _) => forgotten::run(&mut world, self),
            (Scenario::Crossings, _) => crossings::run(&mut world, self),
            (Scenario::Kafka, _) => kafka::run(&mut world, self),
            (Scenario::ThinLink, _) => thin_link::run(&mut world, self),
            (_, 1) => one_node::run_storm(&mut world, self),
            _ => several_nodes::run_storm(&mut world, self),
        }
        world
    }

    /// Ends all faults, and waits for all deliveries.
    fn drain(&self, world: &mut world::World) {
        match (self.scenario, self.nodes) {
            // It has healed by itself.
            (Scenario::Crossings, 1) => world.read_log(0),
            (Scenario::Crossings, _) => several_nodes::read_logs(world),
            (_, 1) => one_node::drain(world),
            _ => several_nodes::drain(world, self),
        }
        let timeouts = world.order.timeouts;
        world.counts.fault_counts.insert("waits for an earlier message that timed out", timeouts);
        if self.scenario == Scenario::OrderCalm && timeouts > 0 {
            world.failures.push(format!("{timeouts} waits for an earlier message timed out without a fault"));
        }
    }

    /// Runs the simulation and checks its history.
    pub fn run(self) -> Outcome {
        let mut world = self.run_steps();
        // If a promise of Raft is broken, the cluster may never become quiet.
        let is_of_raft = |found: &check::Violation| RAFT_PROMISES.contains(&found.promise);
        let broken = check::all(&world.recorder.history).iter().any(is_of_raft);
        world.recorder.history.forget_times();
        let incomplete = broken || !world.failures.is_empty();
        if !incomplete {
            self.drain(&mut world);
        } else if self.nodes > 1 {
            world.read_disks();
        }
        let mut fault_counts = take_fault_counts(&mut world);
        let incomplete = incomplete || !world.failures.is_empty();
        // Before the audit, which ends all connections.
        let is_crossed = self.scenario == Scenario::Crossings && !incomplete;
        let mut crossed = if is_crossed {
            crossings::check(&world.recorder.history, &world.recorder.ledger)
        } else {
            Vec::new()
        };
        let loses_site = is_crossed && features::Features::draw(&self).has(features::Feature::LostSite);
        if loses_site {
            let witnesses = crossings::lost_site::run(&mut world).into_iter();
            crossed.extend(witnesses.map(|witness| check::Violation { promise: "restore", witness }));
            *fault_counts.entry("restores of a backup").or_default() += 1;
        }
        let is_audited = !incomplete && !loses_site && audit::is_due(&self);
        let audit = if is_audited { audit::run(&mut world, &self) } else { audit::Audit::default() };
        let history = world.recorder.history;
        // A message that is refused, and sent again because the refusal was lost, arrives after later ones, so no order
        // is promised while the disk is full. The history of several nodes has the times; that of one node has not.
        let reordered =
            ["order_per_publisher", "retained_converges", "retained_never_goes_back", "retained_before_live"];
        let is_reordered =
            |promise: &str| self.nodes == 1 && world.conditions.may_be_full && reordered.contains(&promise);
        let is_judged = |promise: &str| {
            let is_replaced =
                self.scenario == Scenario::Crossings && crossings::NOT_JUDGED.contains(&promise);
            !(is_replaced || incomplete && LIVENESS.contains(&promise))
        };
        let mut violations = world.failures;
        let found = check::all(&history).into_iter().chain(check::progress(&history));
        let (excused, mut found): (Vec<_>, Vec<_>) =
            found.filter(|found| is_judged(found.promise)).partition(|found| is_reordered(found.promise));
        let judges_order = is_judged("order_per_publisher");
        let mut excuses =
            if judges_order { check::order_excuses(&history) } else { check::Excuses::default() };
        excused.iter().for_each(|_| excuses.add_full_disk());
        fault_counts.extend(excuses.counts());
        audit.steps.iter().for_each(|step| *fault_counts.entry(step).or_default() += 1);
        found.extend(crossed);
        let broken = found.iter().chain(&audit.violations).map(|found| found.promise).collect();
        violations
            .extend(found.iter().take(WITNESSES_MAX).map(|violation| with_excerpt(violation, &history)));
        // The history has no events of the audit.
        violations.extend(audit.violations.iter().map(ToString::to_string));
        let summary = self.summary(&history, &world.counts, &audit.steps, &excuses);
        Outcome { summary, violations, broken, fault_counts, history }
    }

    /// Totals and the digest of the history, in one line.
    fn summary(
        &self,
        history: &History,
        counts: &world::Counts,
        audited: &[&str],
        excuses: &check::Excuses,
    ) -> String {
        let count = |wanted: fn(&EventKind) -> bool| {
            history.events.iter().filter(|event| wanted(&event.kind)).count()
        };
        format!(
            "seed {} nodes {} steps {}: {} sent, {} acknowledged, {} delivered, {} connections, {} takeovers, {} crashes \
             ({} while starting), {} stops, {} clock jumps, {} entries read, {} events; {}; excused: {excuses}; digest {:016x}",
            self.seed,
            self.nodes,
            self.steps,
            count(|kind| matches!(kind, EventKind::Sent(_))),
            count(|kind| matches!(kind, EventKind::Acked(_))),
            count(|kind| matches!(kind, EventKind::Delivered { .. })),
            count(|kind| matches!(kind, EventKind::Opened { .. })),
            counts.takeovers,
            counts.crashes,
            counts.failed_starts,
            counts.stops,
            counts.jumps,
            counts.entries,
            history.events.len(),
            if audited.is_empty() { "not audited".to_owned() } else { audited.join(", ") },
            digest(history),
        )
    }
}

impl SimArgs {
    /// Runs the simulations, and stops at the first one that breaks a promise. Returns whether all were kept. The
    /// output depends on the arguments alone.
    ///
    /// # Errors
    /// [`io::Error`] if `out` cannot be written, or the build has no faults to put in. The caller prints it and exits
    /// with 1.
    pub fn run(&self, out: &mut dyn Write) -> io::Result<bool> {
        let current = Arc::new(AtomicU64::new(self.seed));
        let (nodes, scenario) = (self.nodes, self.scenario);
        let steps = self.steps.unwrap_or_else(|| steps(nodes));
        let at = Arc::clone(&current);
        let (fault, ignore_local_replicas) = (self.fault, self.ignore_local_replicas);
        let sim = move |seed| Sim { seed, nodes, steps, scenario, ignore_local_replicas, fault };
        if fault.is_some() && !cfg!(debug_assertions) {
            return Err(io::Error::other("--fault needs a build with debug assertions"));
        }
        let mut fault_counts: BTreeMap<&'static str, u64> = BTreeMap::new();
        if self.trace {
            trace::begin();
        }
        let default_hook = std::panic::take_hook();
        // A panic of a node may end the process, so the command that repeats this seed is printed first.
        std::panic::set_hook(Box::new(move |panic| {
            let seed = at.load(Ordering::Relaxed);
            let _ = writeln!(io::stderr(), "{}", sim(seed).rerun_command());
            default_hook(panic);
        }));
        let mut is_kept = true;
        for seed in self.seed..self.seed.saturating_add(self.seeds) {
            current.store(seed, Ordering::Relaxed);
            let outcome = sim(seed).run();
            writeln!(out, "{}", outcome.summary)?;
            outcome
                .fault_counts
                .iter()
                .for_each(|(fault, times)| *fault_counts.entry(fault).or_default() += times);
            is_kept = outcome.violations.is_empty();
            if !is_kept {
                writeln!(out, "{}\n{}", sim(seed).rerun_command(), outcome.violations.join("\n"))?;
                break;
            }
        }
        print_fault_counts(&fault_counts)?;
        Ok(is_kept)
    }
}

/// A violation with the events around it.
fn with_excerpt(violation: &check::Violation, history: &History) -> String {
    let excerpt = check::excerpt(history, &violation.witness, EXCERPT_MAX);
    format!("{violation}\n    {}", excerpt.join("\n    "))
}

/// The number of injected faults, by kind.
fn take_fault_counts(world: &mut world::World) -> BTreeMap<&'static str, u64> {
    let mut fault_counts = std::mem::take(&mut world.counts.fault_counts);
    if let Some(counts) = world.network.as_ref().map(|network| network.frame_counts()) {
        let frames = [
            ("frames sent", counts.sent),
            ("frames on slow links", counts.slowed),
            ("frames lost", counts.lost),
            ("frames duplicated", counts.duplicated),
            ("frames reordered", counts.reordered),
        ];
        fault_counts.extend(frames);
    }
    fault_counts
}

/// Prints the number of injected faults to stderr.
fn print_fault_counts(fault_counts: &BTreeMap<&'static str, u64>) -> io::Result<()> {
    fault_counts.iter().try_for_each(|(fault, times)| writeln!(io::stderr(), "{times:>12} {fault}"))
}

fn parse_fault(name: &str) -> Result<Fault, String> {
    let names = Fault::ALL.map(|(name, _)| name).join(", ");
    Fault::named(name).ok_or_else(|| format!("unknown fault; known are {names}"))
}

/// Default number of steps with faults.
pub fn steps(nodes: u8) -> u32 {
    if nodes == 1 { 2_000 } else { 10_000 }
}

/// FNV-1a hash of all events.
fn digest(history: &History) -> u64 {
    let mut digest = 0xcbf2_9ce4_8422_2325_u64;
    let mut line = String::new();
    for event in &history.events {
        line.clear();
        let _ = write!(line, "{} {:?}", event.at.as_nanos(), event.kind);
        for byte in line.bytes() {
            digest = (digest ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    digest
}
