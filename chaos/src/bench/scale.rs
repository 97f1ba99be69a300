//! Costs of the same work on clusters of different sizes. Each figure is a sum over all nodes.
//!
//! If capacity grows with the nodes, the sums stay the same. If every node keeps everything, they grow with the nodes.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;

use super::cluster::{spread_load, start_balanced};
use super::syncs::sum;
use super::{TIMEOUT, number};
use crate::broker::find_holdfast;
use crate::cluster::{Cluster, Node};
use crate::load::{DurableClients, LoadArgs, Workload, store_backlog};
use crate::{http, process};

/// Messages per second of the slow load. The machine is never its limit.
const RATE: u64 = 200;
/// Time after which the gauges of a node show what has happened before.
const GAUGE_DELAY: Duration = Duration::from_millis(1_500);

/// Arguments of `holdfast-chaos scale`.
#[derive(Clone, Debug, Args)]
pub struct ScaleArgs {
    /// Path of the holdfast binary, a release build [default: the one beside this program, else on the PATH]
    #[arg(long)]
    pub holdfast: Option<PathBuf>,
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "3,6,9", value_parser = clap::value_parser!(u16).range(3..=15))]
    pub nodes: Vec<u16>,
    /// Measured seconds of a steady load
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub duration: u64,
    /// Durable sessions whose clients are absent
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub sessions: u32,
    /// Messages of the backlog; each takes about 150 bytes in the log
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub messages: u32,
    /// A tenth of the sessions and messages
    #[arg(long)]
    pub quick: bool,
    /// Parent of the data directories, which are removed after each run
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

/// Label and value of each figure.
type Rows = Vec<(String, f64)>;

impl ScaleArgs {
    /// Measures each size and returns a Markdown table. Its ratio is the last size to the first.
    ///
    /// # Errors
    /// [`io::Error`] if a cluster does not start, a load fails, or a session is lost. The caller prints it and exits with 1.
    pub fn run(&self) -> io::Result<String> {
        process::raise_open_files();
        let columns: Vec<Rows> =
            self.nodes.iter().map(|nodes| self.measure(*nodes)).collect::<Result<_, _>>()?;
        let sizes: String = self.nodes.iter().map(|nodes| format!(" {nodes} nodes |")).collect();
        let mut table = format!("| figure |{sizes} ratio |\n|---|{}\n", "---:|".repeat(columns.len() + 1));
        for (row, (label, first)) in columns.first().into_iter().flatten().enumerate() {
            let cells: String =
                columns.iter().map(|column| format!(" {} |", number(column[row].1))).collect();
            table += &format!("| {label} |{cells} {:.2} |\n", columns[columns.len() - 1][row].1 / first);
        }
        Ok(table)
    }

    fn measure(&self, nodes: u16) -> io::Result<Rows> {
        let cluster = start_balanced(&find_holdfast(self.holdfast.as_deref())?, nodes, self.dir.clone())?;
        let mut rows = self.steady_costs(&cluster)?;
        rows.extend(self.stored_costs(&cluster)?);
        let full = self.load(cluster.nodes()).measure()?.get("messages_per_broker_cpu_second");
        rows.push(("qos1 p2p 50: messages per CPU second".into(), full.unwrap_or_default()));
        rows.extend(self.takeover(&cluster)?);
        cluster.nodes()[1..].iter().try_for_each(|node| node.stop(TIMEOUT))?;
        Ok(rows)
    }

    /// Pairs at QoS 1 on these nodes.
    fn load(&self, nodes: &[Node]) -> LoadArgs {
        let load = LoadArgs::new(Workload::P2p, nodes[0].mqtt().address, 0);
        spread_load(
            LoadArgs { qos: 1, duration: self.duration as f64, warmup: 0.0, window: Some(5_000), ..load },
            nodes,
        )
    }

    fn count(&self, full: usize) -> usize {
        if self.quick { full / 10 } else { full }
    }

    /// Costs without clients, and what a slow load adds to them.
    fn steady_costs(&self, cluster: &Cluster) -> io::Result<Rows> {
        let load = LoadArgs { rate: RATE, ..self.load(cluster.nodes()) };
        let totals = || -> io::Result<(Instant, [f64; 3])> {
            let link = metric(cluster.nodes(), |series| {
                series.starts_with("holdfast_peer_bytes_total") && series.contains("\"out\"")
            })?;
            let usage = process::usage(&load.pid)?;
            Ok((Instant::now(), [usage.cpu_seconds, usage.written_bytes as f64, link]))
        };
        let (started_at, start) = totals()?;
        std::thread::sleep(Duration::from_secs(self.duration));
        let (loaded_at, before) = totals()?;
        let messages = load.measure()?.get("published").unwrap_or_default();
        let (ended_at, after) = totals()?;
        let idle = |at: usize| (before[at] - start[at]) / (loaded_at - started_at).as_secs_f64();
        let added =
            |at: usize| (after[at] - before[at] - idle(at) * (ended_at - loaded_at).as_secs_f64()) / messages;
        Ok(vec![
            ("idle: CPU, % of a core".into(), idle(0) * 100.0),
            (format!("qos1 p2p at {RATE}/s: CPU per message, us"), added(0) * 1e6),
            ("the same: bytes to disk per payload byte".into(), added(1) / f64::from(load.payload)),
            ("the same: bytes on the links per message".into(), added(2)),
        ])
    }

    /// Memory of absent sessions, and disk space of a backlog.
    fn stored_costs(&self, cluster: &Cluster) -> io::Result<Rows> {
        let (load, sessions, messages) = (
            self.load(cluster.nodes()),
            self.count(self.sessions as usize),
            self.count(self.messages as usize),
        );
        let stored = || metric(cluster.nodes(), |series| series == "holdfast_storage_bytes");
        let memory = || io::Result::Ok(process::usage(&load.pid)?.rss_bytes as f64);
        let (empty_disk, empty_memory) = (stored()?, memory()?);
        // Few connections exist at a time, so that their memory hardly counts.
        (0..sessions / 100).try_for_each(|_| DurableClients::connect(&load, 100).map(drop))?;
        let before = stored()?;
        let resident = memory()? - empty_memory;
        store_backlog(&load, messages as u64)?;
        let (after, nodes) = (stored()?, cluster.nodes().len() as f64);
        Ok(vec![
            (
                format!("{} absent sessions: resident bytes per session", number(sessions as f64)),
                resident / sessions as f64,
            ),
            (format!("backlog {}: bytes on disk", number(messages as f64)), after - before),
            ("both: bytes that a node adds to its disk".into(), (after - empty_disk) / nodes),
            ("both: bytes that a node adds to its memory".into(), (memory()? - empty_memory) / nodes),
        ])
    }

    /// Kills the first node, whose clients then connect to the others.
    fn takeover(&self, cluster: &Cluster) -> io::Result<Rows> {
        let ((killed, others), count) = (cluster.nodes().split_at(1), self.count(3_000));
        let entries = || metric(others, |series| series.starts_with("holdfast_partition_committed_index"));
        let mut clients = DurableClients::connect(&self.load(killed), count)?;
        let (before, killed_at) = (entries()?, Instant::now());
        killed[0].kill()?;
        clients.resume(&self.load(others))?;
        let time = killed_at.elapsed();
        Ok(vec![
            (
                format!("{} sessions of a killed node: all are back, ms", number(count as f64)),
                time.as_secs_f64() * 1e3,
            ),
            ("the same: entries in partitions".into(), entries()? - before),
        ])
    }
}

/// Sum of some series over these nodes, after their next update.
pub(super) fn metric(nodes: &[Node], wanted: fn(&str) -> bool) -> io::Result<f64> {
    std::thread::sleep(GAUGE_DELAY);
    nodes
        .iter()
        .filter_map(Node::api)
        .map(|api| Ok(sum(&http::get(api, "/metrics", TIMEOUT)?.1, wanted)))
        .sum()
}
