//! The `holdfast-chaos` command: load, faults and comparisons for MQTT brokers.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use holdfast_chaos::bench::{BenchArgs, HabitsArgs, LinksArgs, MovesArgs, OutageArgs, ScaleArgs};
use holdfast_chaos::broker::{Launcher, find_holdfast};
use holdfast_chaos::failover::FailoverArgs;
use holdfast_chaos::fleet::{self, FleetArgs};
use holdfast_chaos::kill::KillTest;
use holdfast_chaos::sim::CostsArgs;
use holdfast_chaos::sim::SimArgs;
use holdfast_chaos::storm::StormArgs;
use holdfast_chaos_load::LoadArgs;
use mimalloc as _;

/// The allocator of a node, because `fleet` runs nodes. It calls the `malloc` of mimalloc.
#[global_allocator]
static ALLOCATOR: std::alloc::System = std::alloc::System;

#[derive(Parser)]
#[command(name = "holdfast-chaos", about = "Load, faults and checks for MQTT brokers", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one workload against a running broker; prints one JSON object
    Load(LoadArgs),
    /// Kill a broker repeatedly under load, then check its guarantees; exit code 1 if one was broken
    Kill(KillArgs),
    /// Compare holdfast with mosquitto over a table of workloads; prints a Markdown table
    Bench(BenchArgs),
    /// Measure costs and capacity with different numbers of nodes and workers; prints Markdown tables
    Scale(ScaleArgs),
    /// Measure what the habits of real devices cost, beside a plain fleet; prints a Markdown table
    Habits(HabitsArgs),
    /// Measure acknowledgements while a node joins, is drained or dies; prints a Markdown table
    Moves(MovesArgs),
    /// Measure how a fleet gets back into a broker that is short of CPU time; prints a Markdown table
    Outage(OutageArgs),
    /// Measure three nodes on slow and lossy links, and a node that rejoins; prints a Markdown table
    Links(LinksArgs),
    /// Inject faults into a cluster under load, and check its guarantees; exit code 1 if one was broken
    Storm(StormArgs),
    /// Kill the leader of a partition repeatedly, and measure the interruption; prints a Markdown table
    Failover(FailoverArgs),
    /// Simulate a cluster deterministically from a seed, in virtual time; exit code 1 if a guarantee was broken
    Sim(SimArgs),
    /// Count what each node of a large simulated cluster does for its clients; prints a Markdown table
    Costs(CostsArgs),
    /// Run traffic and failures on real nodes with millions of in-memory clients; exit code 1 if an event fails
    Fleet(FleetArgs),
    #[command(hide = true)]
    FleetNode,
}

#[derive(Args)]
struct KillArgs {
    /// Path of the holdfast binary [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long, group = "broker")]
    holdfast: Option<PathBuf>,
    /// Path of a mosquitto binary, which is started without persistence
    #[arg(long, group = "broker")]
    mosquitto: Option<PathBuf>,
    /// Any broker: a program and its arguments, in which {port} and {dir} are replaced
    #[arg(long, group = "broker", value_name = "WORDS")]
    broker_cmd: Option<String>,
    /// Number of kills; with 0 the broker runs for one round
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// Seed of the times at which the broker is killed and clients disconnect
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Longest time between two kills, in milliseconds
    #[arg(long, default_value_t = 2000, value_name = "MS")]
    duration_per_round: u64,
    /// Maximum messages per second for each of the six publishers
    #[arg(long, default_value_t = 200)]
    rate: u32,
    /// Longest time from a start of the broker to its first CONNACK, in seconds
    #[arg(long, default_value_t = 20)]
    patience: u64,
    /// Parent of the broker's data directory, which is removed at the end
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Also write the verdict to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

fn main() -> ExitCode {
    let outcome = holdfast_chaos::children::kill_at_signal().and_then(|()| match Cli::parse().command {
        Command::Load(args) => args.run().and_then(|report| print(&report)).map(|()| true),
        Command::Kill(args) => kill(args),
        Command::Costs(args) => args.run(&mut io::stdout()).map(|()| true),
        Command::Fleet(args) => args.run(&mut io::stdout()),
        Command::FleetNode => fleet::run_node().map(|()| true),
        Command::Storm(args) => args.run(&mut io::stderr(), &mut io::stdout()),
        Command::Failover(args) => failover(&args).map(|()| true),
        Command::Sim(args) => args.run(&mut io::stdout().lock()),
        Command::Links(args) => args.run(&mut io::stdout()).map(|()| true),
        Command::Outage(args) => args.run(&mut io::stdout()).map(|()| true),
        Command::Moves(args) => args.run().and_then(|table| print(&table)).map(|()| true),
        Command::Scale(args) => args.run().and_then(|table| print(&table)).map(|()| true),
        Command::Habits(args) => args.run().and_then(|table| print(&table)).map(|()| true),
        Command::Bench(args) => args.run().and_then(|table| print(&table)).map(|()| true),
    });
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("holdfast-chaos: {error}");
            ExitCode::FAILURE
        }
    }
}

fn failover(args: &FailoverArgs) -> io::Result<()> {
    let report = args.run(&mut io::stderr())?;
    print(report.summary().trim_end())
}

fn kill(args: KillArgs) -> io::Result<bool> {
    let launcher = match (args.mosquitto, args.broker_cmd) {
        (Some(path), _) => Launcher::Mosquitto(path),
        (_, Some(words)) => Launcher::Command(words.split_whitespace().map(str::to_owned).collect()),
        (None, None) => Launcher::Holdfast(find_holdfast(args.holdfast.as_deref())?),
    };
    let test = KillTest {
        launcher,
        rounds: args.rounds,
        seed: args.seed,
        round: Duration::from_millis(args.duration_per_round),
        rate: args.rate,
        directory: args.dir,
        start_timeout: Duration::from_secs(args.patience),
    };
    let verdict = test.run()?;
    if let Some(path) = args.json {
        std::fs::write(path, serde_json::to_vec_pretty(&verdict)?)?;
    }
    print(verdict.summary().trim_end())?;
    Ok(verdict.passed())
}

fn print(text: &str) -> io::Result<()> {
    writeln!(io::stdout(), "{text}")
}
