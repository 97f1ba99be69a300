//! The capacity of a cluster, derived from the CPU time of its threads.
//!
//! A thread can use one core, so the busiest one sets a ceiling for any machine. That shows with more workers and nodes than cores.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use holdfast_chaos_load::{Figures, LoadArgs, Workload};
use holdfast_node::admin::ApiClient;
use serde_json::json;

use super::cluster::{WARMUP, spread_load, start_configured};
use super::number;
use super::plot::{Line, Plot};
use crate::cluster::{ClusterConfig, Node};
use crate::wait::wait_until;

/// Workers of each node while the nodes vary.
const NODE_WORKERS: u16 = 2;
/// Messages in flight for each worker of the cluster. With a fixed total, more workers would only show the cost of smaller batches.
const IN_FLIGHT_PER_WORKER: u32 = 1_000;
/// Pairs, and the devices of each. Every worker of the largest set-ups has several subscribers.
const PAIRS: u32 = 128;
const DEVICES_PER_PAIR: u32 = 50;
const SHARE_PUBLISHERS: u32 = 54;
const SHARE_MEMBERS: usize = 18;
/// The most that a policy accepts.
const DISPATCHERS_MAX: u16 = 16;
const LEVEL_WAIT: Duration = Duration::from_secs(10);
const BROADCAST_SUBSCRIBERS: u32 = 576;
/// The kinds of threads that the table has, by the first word of their names.
const KINDS: [&str; 4] = ["worker", "hub", "link", "log"];

/// A load at QoS 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// Each subscriber has many filters, and one publisher sends to them in turn
    Pairs,
    /// Many publishers send to one shared subscription
    Share,
    /// One publisher sends to all subscribers
    Broadcast,
    /// All durable sessions resume at once
    Resumes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SetUp {
    nodes: u16,
    workers: u16,
}

/// What is to be measured.
pub(super) struct Capacity<'a> {
    pub(super) binary: PathBuf,
    pub(super) directory: Option<PathBuf>,
    pub(super) loads: &'a [Load],
    /// On one node.
    pub(super) workers: &'a [u16],
    /// Besides one node.
    pub(super) nodes: &'a [u16],
    pub(super) duration: Duration,
    pub(super) sessions: usize,
    /// Of the shared subscription. `None`: one for each node.
    pub(super) dispatchers: Option<u16>,
}

/// One load on one set-up.
struct Measurement {
    load: Load,
    set_up: SetUp,
    figures: Figures,
}

impl Load {
    fn name(self) -> &'static str {
        match self {
            Self::Pairs => "pairs",
            Self::Share => "one shared subscription",
            Self::Broadcast => "broadcast",
            Self::Resumes => "resumes",
        }
    }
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
        let cores = f64::from(self.set_up.nodes) * f64::from(self.set_up.workers);
        self.ceiling().min(cores * 1e6 / self.micros("all_threads"))
    }

    fn row(&self) -> String {
        let pair =
            |all: &str, busiest: &str| format!(" {:.2} / {:.2} |", self.micros(all), self.micros(busiest));
        let kinds: String =
            KINDS.map(|kind| pair(&format!("all_{kind}"), &format!("busiest_{kind}"))).concat();
        let SetUp { nodes, workers } = self.set_up;
        let all = pair("all_threads", "busiest_thread");
        format!("| {} | {nodes} | {workers} |{kinds}{all} {} |\n", self.load.name(), number(self.ceiling()))
    }
}

/// Gives the shared subscription of the load several dispatchers.
fn set_dispatchers(node: &Node, count: u16) -> io::Result<()> {
    let api = node.api().ok_or(io::ErrorKind::Unsupported)?;
    let policy = json!({ "strategy": "round_robin", "dispatchers": count });
    let put = || ApiClient::new(api)?.put("/api/v1/shared_policies/load", &policy);
    // A new cluster may not have raised its feature level yet.
    if !wait_until(LEVEL_WAIT, || put().is_ok()) {
        put().map_err(|error| io::Error::other(format!("cannot set {count} dispatchers: {error}")))?;
    }
    Ok(())
}

impl Capacity<'_> {
    /// Returns a Markdown table, and writes the plots into a directory.
    pub(super) fn run(&self, plots: Option<&Path>) -> io::Result<String> {
        if let Some(directory) = plots {
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("cannot create {}: {error}", directory.display()))
            };
            std::fs::create_dir_all(directory).map_err(named)?;
        }
        let mut set_ups: Vec<_> =
            self.workers.iter().map(|workers| SetUp { nodes: 1, workers: *workers }).collect();
        set_ups
            .extend([1].iter().chain(self.nodes).map(|nodes| SetUp { nodes: *nodes, workers: NODE_WORKERS }));
        set_ups.sort_by_key(|set_up| (set_up.nodes, set_up.workers));
        set_ups.dedup();
        let mut all = Vec::new();
        for load in self.loads.iter().copied() {
            for set_up in set_ups.iter().copied() {
                eprintln!("{}: {} nodes with {} workers", load.name(), set_up.nodes, set_up.workers);
                all.push(Measurement { load, set_up, figures: self.measure(load, set_up)? });
            }
        }
        if let Some(directory) = plots {
            std::fs::write(directory.join("capacity-cores.svg"), self.against_cores(&all).svg())?;
            std::fs::write(directory.join("capacity-nodes.svg"), self.against_nodes(&all).svg())?;
        }
        let rows: String = all.iter().map(Measurement::row).collect();
        Ok(format!(
            "Microseconds of CPU time for each delivery or resume: all threads of a kind / the busiest one.\n\n\
             | load | nodes | workers | worker | hub | link | log writer | any thread | ceiling, per second |\n|---|{}\n{rows}",
            "---:|".repeat(8)
        ))
    }

    /// Each load gets new nodes, so that none pays for the log of another.
    fn measure(&self, load: Load, set_up: SetUp) -> io::Result<Figures> {
        let cluster = start_configured(&ClusterConfig {
            directory: self.directory.clone(),
            environment: vec![("HOLDFAST_WORKERS".to_owned(), set_up.workers.to_string())],
            ..ClusterConfig::new(self.binary.clone(), set_up.nodes.into())
        })?;
        let dispatchers = self.dispatchers.unwrap_or(set_up.nodes.min(DISPATCHERS_MAX));
        if load == Load::Share && dispatchers > 1 {
            set_dispatchers(&cluster.nodes()[0], dispatchers)?;
        }
        let first = LoadArgs::new(Workload::P2p, cluster.nodes()[0].mqtt().address, 0);
        let figures = spread_load(self.arguments(load, set_up, first), cluster.nodes()).measure()?;
        match (figures.get("lost_deliveries"), figures.get("each_busiest_thread_us")) {
            (Some(lost), _) if lost > 0.0 => Err(io::Error::other(format!("{lost} messages did not arrive"))),
            (_, None) => Err(io::Error::other("no message was delivered in the measured time")),
            _ => Ok(figures),
        }
    }

    fn arguments(&self, load: Load, set_up: SetUp, first: LoadArgs) -> LoadArgs {
        let in_flight = IN_FLIGHT_PER_WORKER * u32::from(set_up.nodes) * u32::from(set_up.workers);
        let common =
            LoadArgs { qos: 1, duration: self.duration.as_secs_f64(), warmup: WARMUP.as_secs_f64(), ..first };
        let steady = |workload, publishers: u32, messages: u32| LoadArgs {
            workload,
            publishers: Some(publishers as usize),
            inflight: messages.div_ceil(publishers),
            window: Some(messages.into()),
            ..common.clone()
        };
        match load {
            Load::Pairs => LoadArgs {
                topics: DEVICES_PER_PAIR,
                filter_per_topic: true,
                ..steady(Workload::P2p, PAIRS, in_flight)
            },
            Load::Share => LoadArgs {
                subscribers: Some(SHARE_MEMBERS),
                shared: true,
                ..steady(Workload::FanIn, SHARE_PUBLISHERS, in_flight)
            },
            // Each worker writes all messages in flight to its subscribers, so their number is its batch.
            Load::Broadcast => LoadArgs {
                subscribers: Some(BROADCAST_SUBSCRIBERS as usize),
                ..steady(Workload::FanOut, 1, IN_FLIGHT_PER_WORKER / 10)
            },
            Load::Resumes => {
                LoadArgs { workload: Workload::Resumes, subscribers: Some(self.sessions), ..common }
            }
        }
    }

    fn lines(&self, all: &[Measurement], point: impl Fn(&Measurement) -> Option<(u16, f64)>) -> Vec<Line> {
        let line = |load: &Load| Line {
            name: load.name(),
            points: all.iter().filter(|one| one.load == *load).filter_map(&point).collect(),
        };
        self.loads.iter().map(line).collect()
    }

    fn against_cores(&self, all: &[Measurement]) -> Plot {
        let point =
            |one: &Measurement| (one.set_up.nodes == 1).then(|| (one.set_up.workers, one.on_its_cores()));
        Plot {
            title: "Derived capacity of one node",
            across: "cores, with one worker for each",
            lines: self.lines(all, point),
        }
    }

    fn against_nodes(&self, all: &[Measurement]) -> Plot {
        let point = |one: &Measurement| {
            (one.set_up.workers == NODE_WORKERS).then(|| (one.set_up.nodes, one.ceiling()))
        };
        Plot {
            title: "Derived capacity of a cluster",
            across: "nodes, with two workers and a core for each thread",
            lines: self.lines(all, point),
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
        let on = |workers| Measurement {
            load: Load::Pairs,
            set_up: SetUp { nodes: 1, workers },
            figures: figures.clone(),
        };
        assert_eq!([2, 4, 32].map(|workers| on(workers).on_its_cores()), [250_000.0, 500_000.0, 500_000.0]);
        assert!(on(2).row().ends_with("| 8.00 / 2.00 | 500,000 |\n"), "{}", on(2).row());
    }
}
