//! Real nodes with millions of clients. Each node is a process of this program, whose workers have connections in memory.

mod report;
mod events;
mod lease_check;
mod nodes;
mod node_process;
mod worker_thread;
mod devices;
mod counters;
mod command;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use self::events::{Event, Load, Run};
pub use self::node_process::run_node;
use self::nodes::Nodes;

/// Arguments of `holdfast-chaos fleet`.
#[derive(Args, Clone, Debug)]
pub struct FleetArgs {
    /// Clients per node; several numbers give several runs
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000", value_parser = clap::value_parser!(u32).range(100..=50_000_000))]
    clients: Vec<u32>,
    /// Number of nodes; with three or more, one may fail
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: u32,
    /// The events after the first connect [default: all that the cluster allows]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Event>,
    /// Messages per second in the events fan-in and pairs
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    rate: u32,
    /// Duration of each of the events fan-in and pairs
    #[arg(long, default_value = "60s", value_parser = duration)]
    duration: Duration,
    /// Parent of the data directories, which are removed unless an event fails
    #[arg(long)]
    dir: Option<PathBuf>,
    /// File for the report with plots
    #[arg(long, default_value = "fleet.html", value_name = "FILE")]
    report: PathBuf,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let time = holdfast_node_base::units::duration(text).filter(|time| (1..=600).contains(&time.as_secs()));
    time.ok_or("expected a time from 1s to 10m")
}

impl FleetArgs {
    /// Runs all sizes, and writes a row for each event. Returns whether all have succeeded.
    ///
    /// # Errors
    /// [`io::Error`] if an event needs other nodes, or a file cannot be written.
    pub fn run(&self, out: &mut dyn Write) -> io::Result<bool> {
        if let Some(event) = self.only.iter().find(|event| !event.suits(self.nodes)) {
            return Err(io::Error::other(format!(
                "--only {} does not work with --nodes {}",
                event.name(),
                self.nodes
            )));
        }
        let is_wanted =
            |event: &Event| event.suits(self.nodes) && (self.only.is_empty() || self.only.contains(event));
        let events: Vec<_> = Event::value_variants().iter().copied().filter(is_wanted).collect();
        let mut rows = Vec::new();
        let save = |rows: &[_], failure: Option<&str>| {
            let written = std::fs::write(&self.report, report::page(self.nodes, rows, failure));
            written
                .map_err(|error| io::Error::other(format!("cannot write {}: {error}", self.report.display())))
        };
        save(&rows, None)?;
        writeln!(out, "| {} |\n|{}", report::COLUMNS.join(" | "), " --- |".repeat(report::COLUMNS.len()))?;
        for &clients in &self.clients {
            let load = Load {
                clients,
                rate: self.rate,
                seconds: self.duration.as_secs() as u32,
                is_wide: events.contains(&Event::Broadcast),
            };
            let mut nodes = Nodes::new(self.nodes as usize, self.dir.as_deref())?;
            let mut add = |row| {
                writeln!(out, "| {} |", report::cells(&row).join(" | "))?;
                rows.push(row);
                save(&rows, None)
            };
            if let Err(error) = Run::new(&mut nodes, load, &mut add).all(&events) {
                save(&rows, Some(&format!("With {clients} clients on each node, {error}")))?;
                writeln!(out, "FAILED: {error}; the logs are in {}", nodes.keep().display())?;
                return Ok(false);
            }
        }
        Ok(true)
    }
}
