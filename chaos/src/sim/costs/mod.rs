//! Counts what the nodes of a large simulated cluster do for their clients. There are no faults, and all nodes take turns.

mod open_load;
mod device_sockets;
mod phases;
#[cfg(test)]
mod wildcards;
mod cluster;

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use clap::builder::ArgPredicate;
use holdfast_chaos_load::Habits;

use cluster::{Cluster, ClusterPlan};
use phases::{Devices, MESSAGES, PAIRS, PHASES};

pub use open_load::{LoadCounts, OpenLoad};

/// Sizes without `--rate`.
const PARTITIONS: u16 = 128;
const SESSION_GROUPS: u16 = 256;
const CLIENTS: u16 = 1_000;

/// Arguments of `holdfast-chaos costs`.
#[derive(Args, Clone, Debug)]
pub struct CostsArgs {
    /// Sizes of the clusters; with --rate the default is 3,9,27
    #[arg(long, value_delimiter = ',', default_value = "10,25,40", value_parser = clap::value_parser!(u16).range(3..=64))]
    #[arg(default_value_if("rate", ArgPredicate::IsPresent, "3,9,27"))]
    nodes: Vec<u16>,
    /// Partitions [default: 128; with --rate two for each node, rounded up to a power of two, and at least 16]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    partitions: Option<u16>,
    /// Session groups [default: 256; with --rate half the default of the partitions]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=512))]
    session_groups: Option<u16>,
    /// Devices per node; each has its own topic, and without --rate all share one wildcard filter [default: 1000; with --rate twice the rate]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    clients: Option<u16>,
    /// Count per 1,000 messages of 50 busy pairs instead
    #[arg(long, conflicts_with = "clients")]
    full_load: bool,
    /// Count per 1,000 messages of durable devices instead, which send so many a second on each node to random partners
    #[arg(long, conflicts_with = "full_load", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// One fleet for each row: plain, real, or some of quick+reconnects+late-acks+wildcards
    #[arg(long, requires = "rate", value_delimiter = ',', default_value = "plain,real")]
    habits: Vec<Habits>,
    /// Fixed commit interval of all nodes
    #[arg(long, requires = "rate", default_value = "16ms", value_parser = time_up_to::<20>)]
    commit_interval: Duration,
    /// Time of a sync, in microseconds
    #[arg(long, requires = "rate", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(..=100_000))]
    sync_micros: u64,
    /// Simulated time of load before the count
    #[arg(long, requires = "rate", default_value = "1500ms", value_parser = time_up_to::<600_000>)]
    warmup: Duration,
    /// Simulated time that is counted
    #[arg(long, requires = "rate", default_value = "1s", value_parser = time_up_to::<600_000>)]
    duration: Duration,
    /// Seed of the partners and habits
    #[arg(long, requires = "rate", default_value_t = 1)]
    seed: u64,
}

fn time_up_to<const MS_MAX: u64>(text: &str) -> Result<Duration, String> {
    let time =
        holdfast_node_base::units::duration(text).filter(|time| *time <= Duration::from_millis(MS_MAX));
    time.ok_or_else(|| format!("expected a time from 0s to {MS_MAX}ms"))
}

impl CostsArgs {
    /// Writes a table with the mean counts of a node.
    ///
    /// # Errors
    /// [`io::Error`] if a node fails, or a device misses an answer.
    pub fn run(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.rate {
            Some(rate) => self.count_open_load(rate, out),
            None if self.full_load => self.count_full_load(out),
            None => self.count_phases(out),
        }
    }

    fn count_open_load(&self, rate: u32, out: &mut dyn Write) -> io::Result<()> {
        let columns = LoadCounts::COLUMNS;
        writeln!(
            out,
            "| nodes | habits | {} |\n|{}",
            columns.join(" | "),
            " --- |".repeat(2 + columns.len())
        )?;
        for &nodes in &self.nodes {
            for &habits in &self.habits {
                let usual = OpenLoad::new(nodes, rate, habits);
                let load = OpenLoad {
                    partitions: self.partitions.unwrap_or(usual.partitions),
                    session_groups: self.session_groups.unwrap_or(usual.session_groups),
                    devices_per_node: self.clients.map_or(usual.devices_per_node, u32::from),
                    commit_interval: self.commit_interval,
                    sync: Duration::from_micros(self.sync_micros),
                    warmup: self.warmup,
                    duration: self.duration,
                    seed: self.seed,
                    ..usual
                };
                let counts = load
                    .count()
                    .map_err(|error| io::Error::other(format!("{nodes} nodes, {habits}: {error}")))?;
                writeln!(out, "| {nodes} | {habits} | {} |", counts.cells().join(" | "))?;
            }
        }
        Ok(())
    }

    fn found(&self, nodes: u16, devices: usize) -> Result<Devices, String> {
        let plan = ClusterPlan {
            nodes: nodes.into(),
            partitions: self.partitions.unwrap_or(PARTITIONS),
            session_groups: self.session_groups.unwrap_or(SESSION_GROUPS),
            is_fleet: false,
            timing: None,
        };
        Devices::new(Cluster::found(&plan)?, devices)
    }

    fn count_full_load(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "| nodes | frames | entries | syncs |\n|{}", " --- |".repeat(4))?;
        for &nodes in &self.nodes {
            let counts =
                self.found(nodes, PAIRS).and_then(Devices::run_full_load).map_err(io::Error::other)?;
            let [frames, entries, syncs] = counts.map(|count| count as f64 * 1e3 / MESSAGES as f64);
            writeln!(out, "| {nodes} | {frames:.0} | {entries:.0} | {syncs:.1} |")?;
        }
        Ok(())
    }

    fn count_phases(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "| nodes | phase | seconds | frames | entries | queries | reads |\n|{}",
            " --- |".repeat(7)
        )?;
        for &nodes in &self.nodes {
            let count = usize::from(nodes) * usize::from(self.clients.unwrap_or(CLIENTS));
            let mut devices = self.found(nodes, count).map_err(io::Error::other)?;
            for (name, act, answers) in PHASES {
                let (began, before) = (devices.cluster.time.micros(), devices.counts());
                devices
                    .run_phase(act, answers)
                    .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
                let counts = devices
                    .counts()
                    .into_iter()
                    .zip(before)
                    .map(|(after, before)| (after.saturating_sub(before) / u64::from(nodes)).to_string());
                let seconds = (devices.cluster.time.micros() - began) as f64 / 1e6;
                writeln!(
                    out,
                    "| {nodes} | {name} | {seconds:.1} | {} |",
                    Vec::from_iter(counts).join(" | ")
                )?;
            }
        }
        Ok(())
    }
}
