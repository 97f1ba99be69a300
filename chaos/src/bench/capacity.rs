//! The capacity of one node with more cores, derived from the CPU time of its threads.
//!
//! A thread can use one core, so the busiest one sets a ceiling for any machine. That shows with more workers than cores.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_chaos_load::{Figures, LoadArgs, Workload};

use super::cluster::{WARMUP, spread_load, start_configured};
use super::full_loads::{
    Load, check_delivered, of_gateways, of_single_devices, set_dispatchers, with_window,
};
use super::number;
use super::plot::{Line, Plot};
use crate::cluster::ClusterConfig;

/// Messages in flight for each worker. With a fixed total, more workers would only show the cost of smaller batches.
const IN_FLIGHT_PER_WORKER: u32 = 1_000;
/// Pairs, and the devices of each. Every worker of the largest set-ups has several subscribers.
const PAIRS: u32 = 128;
const DEVICES_PER_PAIR: u32 = 50;
const SHARE_PUBLISHERS: u32 = 54;
const SHARE_MEMBERS: usize = 18;
const BROADCAST_SUBSCRIBERS: u32 = 576;
/// Devices of the fleet, at most: their sockets fit a limit of 20,000 open files.
const DEVICES_MAX: u32 = 16_000;
/// The kinds of threads that the table has, by the first word of their names.
const KINDS: [&str; 4] = ["worker", "hub", "link", "log"];

/// What is to be measured.
pub(super) struct Capacity<'a> {
    pub(super) binary: PathBuf,
    pub(super) directory: Option<PathBuf>,
    pub(super) loads: &'a [Load],
    pub(super) workers: &'a [u16],
    pub(super) duration: Duration,
    pub(super) sessions: usize,
    /// Of the shared subscription. `None`: one.
    pub(super) dispatchers: Option<u16>,
}

/// One load with one number of workers.
struct Measurement {
    load: Load,
    workers: u16,
    figures: Figures,
}

impl Measurement {
    /// CPU time for each delivery or resume. A kind of thread below a hundredth of all has none. Unit: microseconds.
    fn micros(&self, name: &str) -> f64 {
        self.figures.get(&format!("each_{name}_us")).unwrap_or(0.0)
    }

    /// The rate at which the busiest thread fills its core.
    fn ceiling(&self) -> f64 {
        1e6 / self.micros("busiest_thread")
    }

    /// The rate on machines with a core for each worker, as by default. All other threads need their part of these cores too.
    fn on_its_cores(&self) -> f64 {
        self.ceiling().min(f64::from(self.workers) * 1e6 / self.micros("all_threads"))
    }

    fn row(&self) -> String {
        let pair =
            |all: &str, busiest: &str| format!(" {:.2} / {:.2} |", self.micros(all), self.micros(busiest));
        let kinds: String =
            KINDS.map(|kind| pair(&format!("all_{kind}"), &format!("busiest_{kind}"))).concat();
        let all = pair("all_threads", "busiest_thread");
        format!("| {} | 1 | {} |{kinds}{all} {} |\n", self.load.name(), self.workers, number(self.ceiling()))
    }
}

impl Capacity<'_> {
    /// Returns a Markdown table, and writes the plot into a directory.
    pub(super) fn run(&self, plots: Option<&Path>) -> io::Result<String> {
        let mut worker_counts = self.workers.to_vec();
        worker_counts.sort_unstable();
        worker_counts.dedup();
        let mut all = Vec::new();
        for load in self.loads.iter().copied() {
            for workers in worker_counts.iter().copied() {
                eprintln!("{}: one node with {workers} workers", load.name());
                all.push(Measurement { load, workers, figures: self.measure(load, workers)? });
            }
        }
        if let Some(directory) = plots {
            std::fs::write(directory.join("capacity-cores.svg"), self.plot(&all).svg())?;
        }
        let rows: String = all.iter().map(Measurement::row).collect();
        Ok(format!(
            "Microseconds of CPU time for each delivery or resume: all threads of a kind / the busiest one.\n\n\
             | load | nodes | workers | worker | hub | link | log writer | any thread | ceiling, per second |\n|---|{}\n{rows}",
            "---:|".repeat(8)
        ))
    }

    /// Each load gets a new node, so that none pays for the log of another.
    fn measure(&self, load: Load, workers: u16) -> io::Result<Figures> {
        let cluster = start_configured(&ClusterConfig {
            directory: self.directory.clone(),
            environment: vec![("HOLDFAST_WORKERS".to_owned(), workers.to_string())],
            ..ClusterConfig::new(self.binary.clone(), 1)
        })?;
        if load == Load::Share {
            set_dispatchers(cluster.nodes(), self.dispatchers)?;
        }
        let first = LoadArgs::new(Workload::P2p, cluster.nodes()[0].mqtt().address, 0);
        check_delivered(spread_load(self.arguments(load, workers, first), cluster.nodes()).measure()?)
    }

    fn arguments(&self, load: Load, workers: u16, first: LoadArgs) -> LoadArgs {
        let in_flight = IN_FLIGHT_PER_WORKER * u32::from(workers);
        let common =
            LoadArgs { qos: 1, duration: self.duration.as_secs_f64(), warmup: WARMUP.as_secs_f64(), ..first };
        match load {
            Load::Pairs => LoadArgs {
                topics: DEVICES_PER_PAIR,
                filter_per_topic: true,
                ..with_window(common, Workload::P2p, PAIRS, in_flight)
            },
            Load::Share => LoadArgs {
                subscribers: Some(SHARE_MEMBERS),
                shared: true,
                ..with_window(common, Workload::FanIn, SHARE_PUBLISHERS, in_flight)
            },
            // Each worker writes all messages in flight to its subscribers, so their number is its batch.
            Load::Broadcast => LoadArgs {
                subscribers: Some(BROADCAST_SUBSCRIBERS as usize),
                ..with_window(common, Workload::FanOut, 1, IN_FLIGHT_PER_WORKER / 10)
            },
            Load::Resumes => {
                LoadArgs { workload: Workload::Resumes, subscribers: Some(self.sessions), ..common }
            }
            Load::Fleet => {
                of_single_devices(LoadArgs { keeps_sessions: true, ..common }, in_flight.min(DEVICES_MAX))
            }
            Load::Filters => of_gateways(common, in_flight),
        }
    }

    fn plot(&self, all: &[Measurement]) -> Plot {
        let point = |one: &Measurement| (one.workers, one.on_its_cores());
        let line = |load: &Load| Line {
            name: load.name(),
            points: all.iter().filter(|one| one.load == *load).map(point).collect(),
        };
        Plot {
            title: "Derived capacity of one node",
            subtitle: "Deliveries or resumes a second, from the CPU time of the threads on one machine"
                .to_owned(),
            across: "cores, with one worker for each",
            lines: self.loads.iter().map(line).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capacity_is_bound_by_the_cores_until_the_busiest_thread_fills_one() {
        let mut figures = Figures::default();
        figures.set("each_all_threads_us", 8.0);
        figures.set("each_busiest_thread_us", 2.0);
        let on = |workers| Measurement { load: Load::Pairs, workers, figures: figures.clone() };
        assert_eq!([2, 4, 32].map(|workers| on(workers).on_its_cores()), [250_000.0, 500_000.0, 500_000.0]);
        assert!(on(2).row().ends_with("| 8.00 / 2.00 | 500,000 |\n"), "{}", on(2).row());
    }
}
