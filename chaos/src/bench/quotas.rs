//! Measures how the capacity grows with the nodes. Each node has the same CPU quota, so one machine stands for many slow ones.
//!
//! Windows grow with the nodes, and so do the clients, except in the load of filters. The partners of a node's clients are on all
//! nodes. The quota applies only while the load runs.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_chaos_load::{Figures, LoadArgs, Stage, Workload};

use super::cgroup::Cgroup;
use super::cluster::{spread_load, start_settled};
use super::full_loads::{
    Load, check_delivered, of_gateways, of_single_devices, set_dispatchers, with_window,
};
use super::number;
use super::plot::{Line, Plot};
use super::rounds::{Build, Samples, measure_in_rounds};
use crate::cluster::ClusterConfig;

const WARMUP: Duration = Duration::from_secs(3);
/// Clients for each node.
const PAIRS: u32 = 32;
const SHARE_PUBLISHERS: u32 = 18;
const SHARE_MEMBERS: u32 = 6;
const BROADCAST_SUBSCRIBERS: u32 = 64;
const SESSIONS: u32 = 1_000;
const DEVICES: u32 = 1_500;
const RESUMING_AT_A_TIME: u32 = 500;
const TOPICS_PER_PAIR: u32 = 50;
/// Broadcasts in flight. Each goes to all nodes, so the deliveries in flight grow with them.
const BROADCAST_WINDOW: u32 = 1_000;
/// The figures that are added to those of a load.
const RATE: &str = "per_second";
const QUOTA_USED: &str = "quota_used_percent";

/// What is to be measured.
pub(super) struct Quotas<'a> {
    pub(super) builds: &'a [Build],
    pub(super) directory: Option<PathBuf>,
    pub(super) loads: &'a [Load],
    pub(super) nodes: &'a [u16],
    /// Of each node.
    pub(super) cores: f64,
    /// Messages in flight for each node.
    pub(super) window: u32,
    pub(super) duration: Duration,
    pub(super) rounds: u16,
    /// Of the shared subscription. `None`: one for each node.
    pub(super) dispatchers: Option<u16>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Point {
    load: Load,
    nodes: u16,
}

impl Quotas<'_> {
    /// Checks that this user can give nodes a quota.
    pub(super) fn check_permission(&self) -> io::Result<()> {
        Cgroup::with_quota(self.cores).map(drop).map_err(|error| {
            io::Error::other(format!(
                "the capacity by nodes is not measured, because it needs the permission to make cgroups with a CPU quota, \
                 such as root has: {error}"
            ))
        })
    }

    /// Returns a Markdown table, and writes the plot of the first build into a directory.
    pub(super) fn run(&self, plots: Option<&Path>) -> io::Result<String> {
        let of_load = |load: Load| self.nodes.iter().map(move |&nodes| Point { load, nodes });
        let points: Vec<_> = self.loads.iter().copied().flat_map(of_load).collect();
        let all =
            measure_in_rounds(self.builds, &points, self.rounds, |build, point| self.measure(build, point))?;
        if let Some(directory) = plots {
            std::fs::write(directory.join("capacity-nodes.svg"), self.plot(&all).svg())?;
        }
        let rows: String = all.iter().map(|samples| self.row(samples, &all)).collect();
        Ok(format!(
            "Deliveries or resumes, with a quota of {} cores for each node.\n\n\
             | load | nodes | build | per second | against {} nodes | CPU us for each | quota used, % |\n|---|---:|---|{}\n{rows}",
            self.cores,
            self.nodes[0],
            "---:|".repeat(4)
        ))
    }

    fn measure(&self, build: &Build, point: Point) -> io::Result<Figures> {
        // They are declared first, so that they are dropped after the nodes.
        let cgroups: Vec<_> =
            (0..point.nodes).map(|_| Cgroup::with_quota(self.cores)).collect::<io::Result<_>>()?;
        let cluster = start_settled(&ClusterConfig {
            directory: self.directory.clone(),
            environment: vec![("HOLDFAST_WORKERS".to_owned(), self.cores.ceil().to_string())],
            ..ClusterConfig::new(build.binary.clone(), point.nodes.into())
        })?;
        if point.load == Load::Share {
            set_dispatchers(cluster.nodes(), self.dispatchers)?;
        }
        let first = LoadArgs::new(Workload::P2p, cluster.nodes()[0].mqtt().address, 0);
        let load = spread_load(self.arguments(point, first), cluster.nodes());
        let mut figures = check_delivered(load.measure_observed(&mut |stage| match stage {
            Stage::WarmUp => cgroups.iter().zip(&load.pid).try_for_each(|(cgroup, pid)| cgroup.add(*pid)),
            Stage::Measurement => Ok(()),
            Stage::Drain => cgroups.iter().try_for_each(Cgroup::lift_quota),
        })?)?;
        let figure = |name| figures.get(name).unwrap_or(0.0);
        let rate =
            figure(if point.load == Load::Resumes { "resumes_per_second" } else { "delivered_per_second" });
        let quota_seconds = figure("seconds") * self.cores * f64::from(point.nodes);
        let used_percent = 100.0 * figure("broker_cpu_seconds") / quota_seconds;
        figures.set(RATE, rate);
        figures.set(QUOTA_USED, used_percent);
        let (name, nodes) = (point.load.name(), point.nodes);
        eprintln!(
            "{}, {name}, {nodes} nodes: {rate:.0} a second, {used_percent:.0} % of the quota",
            build.name
        );
        Ok(figures)
    }

    fn arguments(&self, point: Point, first: LoadArgs) -> LoadArgs {
        let nodes = u32::from(point.nodes);
        let window = self.window * nodes;
        let common = LoadArgs {
            qos: 1,
            random_payload: true,
            duration: self.duration.as_secs_f64(),
            warmup: WARMUP.as_secs_f64(),
            keeps_sessions: true,
            ..first
        };
        match point.load {
            Load::Pairs => LoadArgs {
                topics: TOPICS_PER_PAIR,
                scatter: true,
                ..with_window(common, Workload::P2p, PAIRS * nodes, window)
            },
            Load::Share => LoadArgs {
                subscribers: Some((SHARE_MEMBERS * nodes) as usize),
                shared: true,
                ..with_window(common, Workload::FanIn, SHARE_PUBLISHERS * nodes, window)
            },
            Load::Broadcast => LoadArgs {
                subscribers: Some((BROADCAST_SUBSCRIBERS * nodes) as usize),
                ..with_window(common, Workload::FanOut, 1, BROADCAST_WINDOW)
            },
            Load::Resumes => LoadArgs {
                workload: Workload::Resumes,
                subscribers: Some((SESSIONS * nodes) as usize),
                window: Some((RESUMING_AT_A_TIME * nodes).into()),
                ..common
            },
            Load::Fleet => of_single_devices(common, DEVICES * nodes),
            Load::Filters => of_gateways(common, window),
        }
    }

    fn row(&self, samples: &Samples<'_, Point>, all: &[Samples<'_, Point>]) -> String {
        let Point { load, nodes } = samples.point;
        let first_point = Point { load, nodes: self.nodes[0] };
        let first =
            all.iter().find(|other| other.build.name == samples.build.name && other.point == first_point);
        let median = |name| samples.median(name).unwrap_or(0.0);
        format!(
            "| {} | {nodes} | {} | {} | {} | {:.2} | {:.0} |\n",
            load.name(),
            samples.build.name,
            number(median(RATE)),
            samples.ratio_to(first, RATE),
            median("each_all_threads_us"),
            median(QUOTA_USED)
        )
    }

    fn plot(&self, all: &[Samples<'_, Point>]) -> Plot {
        let line = |load: &Load| {
            let own =
                all.iter().filter(|one| one.point.load == *load && one.build.name == self.builds[0].name);
            let mut points: Vec<_> =
                own.filter_map(|one| Some((one.point.nodes, one.median(RATE)?))).collect();
            points.sort_by_key(|(nodes, _)| *nodes);
            Line { name: load.name(), points }
        };
        Plot {
            title: "Measured capacity of a cluster",
            subtitle: format!(
                "Deliveries or resumes a second, with a quota of {} cores for each node",
                self.cores
            ),
            across: "nodes, all on one machine",
            lines: self.loads.iter().map(line).collect(),
        }
    }
}
