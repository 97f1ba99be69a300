//! What the habits of real devices cost. Each fleet sends the same messages at the same rate, on new nodes.

use std::io;
use std::path::PathBuf;

use clap::Args;
use holdfast_chaos_load::{Figures, Habits, LoadArgs, Stage, Workload};

use super::cluster::{spread_load, start_settled};
use super::full_loads::check_delivered;
use super::metrics::totals;
use super::number;
use super::rounds::{Build, Samples, builds, measure_in_rounds};
use crate::cluster::{ClusterConfig, Node};

/// The value of `--commit-interval` that leaves the setting unset.
const UNSET: &str = "default";
/// The figures that come from the metrics, each for 1,000 messages, in the order of [`read_counters`].
const COUNTERS: [&str; 3] = ["syncs", "raft_messages", "window_commits"];
const CPU: &str = "broker_cpu_us_per_publish";

/// Arguments of `holdfast-chaos habits`.
#[derive(Clone, Debug, Args)]
pub struct HabitsArgs {
    /// Path of the holdfast binary, a release build [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    holdfast: Option<PathBuf>,
    /// Path of another holdfast binary to compare with, such as the build before a change
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// One fleet for each row: plain, real, or some of quick+reconnects+late-acks+wildcards
    #[arg(long, value_delimiter = ',', default_value = "plain,real")]
    habits: Vec<Habits>,
    /// Values of storage.commit_interval; "default" leaves it unset
    #[arg(long, value_delimiter = ',', default_value = "default,16ms", value_parser = commit_interval)]
    commit_interval: Vec<String>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=15))]
    nodes: u16,
    /// Messages a second in all
    #[arg(long, default_value_t = 4_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Durable devices in all
    #[arg(long, default_value_t = 8_000, value_parser = clap::value_parser!(u32).range(1..))]
    devices: u32,
    /// Seconds of load before each measurement
    #[arg(long, default_value_t = 3)]
    warmup: u16,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    duration: u16,
    /// Measurements of each row; the medians are reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Parent of the data directories, which are removed after each run
    #[arg(long)]
    dir: Option<PathBuf>,
}

fn commit_interval(text: &str) -> Result<String, &'static str> {
    let is_valid = text == UNSET || holdfast_node_base::units::duration(text).is_some();
    is_valid.then(|| text.to_owned()).ok_or("expected \"default\", or a time such as 16ms")
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Point<'a> {
    commit_interval: &'a str,
    habits: Habits,
}

impl HabitsArgs {
    /// Measures each fleet and returns a Markdown table.
    ///
    /// # Errors
    /// [`io::Error`] if a cluster does not start, a connection breaks, or a message is missing. The caller prints it and exits with 1.
    pub fn run(&self) -> io::Result<String> {
        let mut points = Vec::new();
        for commit_interval in &self.commit_interval {
            points.extend(self.habits.iter().map(|&habits| Point { commit_interval, habits }));
        }
        let builds = builds(self.holdfast.as_deref(), self.baseline.as_deref())?;
        let all =
            measure_in_rounds(&builds, &points, self.rounds, |build, point| self.measure(build, point))?;
        let rows: String = all.iter().map(|samples| row(samples, &all)).collect();
        Ok(format!(
            "{} durable devices send {} messages a second. Syncs, Raft messages and window commits are for 1,000 messages.\n\n\
             | build | commit interval | habits | messages/s | cores | CPU us for a message | against plain | syncs | against plain | \
             Raft messages | window commits | latency p50, ms | p99 | PUBACK of a quick client p50, ms | CONNACK p50, ms |\n\
             |---|---|---|{}\n{rows}",
            number(self.devices.into()),
            number(self.rate.into()),
            "---:|".repeat(12)
        ))
    }

    fn measure(&self, build: &Build, Point { commit_interval, habits }: Point<'_>) -> io::Result<Figures> {
        let setting = ("HOLDFAST_STORAGE_COMMIT_INTERVAL".to_owned(), commit_interval.to_owned());
        let cluster = start_settled(&ClusterConfig {
            directory: self.dir.clone(),
            environment: Vec::from_iter((commit_interval != UNSET).then_some(setting)),
            ..ClusterConfig::new(build.binary.clone(), self.nodes.into())
        })?;
        let nodes = cluster.nodes();
        let load = LoadArgs {
            publishers: Some(self.devices as usize),
            rate: self.rate.into(),
            habits,
            mqtt: 5,
            warmup: self.warmup.into(),
            duration: self.duration.into(),
            keeps_sessions: true,
            ..LoadArgs::new(Workload::Devices, nodes[0].mqtt().address, 0)
        };
        let mut before = [0.0; COUNTERS.len()];
        let mut after = before;
        let figures = spread_load(load, nodes).measure_observed(&mut |stage| {
            match stage {
                Stage::WarmUp => {}
                Stage::Measurement => before = read_counters(nodes)?,
                Stage::Drain => after = read_counters(nodes)?,
            }
            Ok(())
        })?;
        let mut figures = check_delivered(figures)?;
        let thousands = figures.get("published").unwrap_or(0.0) / 1e3;
        for (at, name) in COUNTERS.into_iter().enumerate() {
            figures.set_round(name, (after[at] - before[at]) / thousands);
        }
        let [cpu, syncs] = [CPU, "syncs"].map(|name| figures.get(name).unwrap_or(0.0));
        eprintln!(
            "{}, {commit_interval}, {habits}: {cpu} us of CPU time for a message, {syncs} syncs",
            build.name
        );
        Ok(figures)
    }
}

fn read_counters(nodes: &[Node]) -> io::Result<[f64; 3]> {
    totals(
        nodes,
        [
            |series| series == "holdfast_fsync_seconds_count",
            |series| {
                series.starts_with("holdfast_raft_messages_total{") && series.contains("direction=\"out\"")
            },
            |series| series == "holdfast_window_commits_total",
        ],
    )
}

fn row(samples: &Samples<'_, Point<'_>>, all: &[Samples<'_, Point<'_>>]) -> String {
    let Point { commit_interval, habits } = samples.point;
    let plain_point = Point { commit_interval, habits: Habits::PLAIN };
    let plain = all.iter().find(|other| other.build.name == samples.build.name && other.point == plain_point);
    let count = |name| samples.median(name).map_or("-".to_owned(), number);
    let millis = |name| samples.median(name).map_or("-".to_owned(), |micros| format!("{:.1}", micros / 1e3));
    let cells = [
        count("delivered_per_second"),
        format!("{:.2}", samples.median("broker_cores").unwrap_or(0.0)),
        count(CPU),
        samples.ratio_to(plain, CPU),
        count("syncs"),
        samples.ratio_to(plain, "syncs"),
        count("raft_messages"),
        count("window_commits"),
        millis("latency_p50_us"),
        millis("latency_p99_us"),
        millis("quick_ack_latency_p50_us"),
        millis("connack_latency_p50_us"),
    ];
    format!("| {} | {commit_interval} | {habits} | {} |\n", samples.build.name, cells.join(" | "))
}
