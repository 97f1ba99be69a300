//! Costs of the same work on clusters of different sizes. Each figure is a sum over all nodes.
//!
//! If capacity grows with the nodes, the sums stay the same. If every node keeps everything, they grow with the nodes.

use std::io;
use std::iter;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use holdfast_chaos_load::process;
use holdfast_chaos_load::{DurableClients, LoadArgs, store_backlog};

use super::capacity::Capacity;
use super::cluster::{pairs_load, start_balanced, wait_for_balanced_leaders};
use super::full_loads::Load;
use super::message_costs::{self, MessageCosts, RATE, Trial};
use super::metrics::updated_total;
use super::quotas::Quotas;
use super::rounds::builds;
use super::{TIMEOUT, number};
use crate::broker::find_holdfast;
use crate::cluster::{Cluster, Node};
use crate::wait::wait_for;

/// Replicas of each group with default settings.
const REPLICAS: f64 = 3.0;
/// Clients that are connected at a time while sessions are created. They are few, so that their memory hardly counts.
const SESSIONS_AT_A_TIME: usize = 250;

/// Time after which idle nodes with default settings have freed their caches: `storage.tail_cache_age`, and a flush.
const CACHE_EXPIRY: Duration = Duration::from_secs(70);

/// Arguments of `holdfast-chaos scale`.
#[derive(Clone, Debug, Args)]
pub struct ScaleArgs {
    /// Path of the holdfast binary, a release build [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    pub holdfast: Option<PathBuf>,
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "3,9", value_parser = clap::value_parser!(u16).range(3..=15))]
    pub nodes: Vec<u16>,
    /// Measured seconds of a steady load; use a multiple of 10, because nodes exchange their rates every 10 seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub duration: u64,
    /// Measurements of the slow load and of each load with quotas; the medians are reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub rounds: u16,
    /// Durable sessions whose clients are offline
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub sessions: u32,
    /// Messages of the backlog; each takes about 150 bytes in the log
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub messages: u32,
    /// Use a tenth of the sessions and messages, and do not wait for caches to expire
    #[arg(long)]
    pub quick: bool,
    /// Parent of the data directories, which are removed after each run
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Run only a part
    #[arg(long, value_enum)]
    pub only: Option<Part>,
    /// Capacity: numbers of workers on one node; there may be more than cores
    #[arg(long, value_delimiter = ',', default_value = "2,8,32", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: Vec<u16>,
    /// Capacity: the loads
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "pairs,share,broadcast,resumes,fleet,filters"
    )]
    pub loads: Vec<Load>,
    /// Capacity: dispatchers of the shared subscription [default: one for each node]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub dispatchers: Option<u16>,
    /// Capacity: write capacity-cores.svg and capacity-nodes.svg into this directory
    #[arg(long, value_name = "DIR")]
    pub plots: Option<PathBuf>,
    /// Capacity by nodes: CPU quota of each node, in cores
    #[arg(long, default_value_t = 0.15, value_name = "CORES", value_parser = cores)]
    pub quota: f64,
    /// Capacity by nodes: messages in flight for each node, of pairs, the shared subscription and the filters
    #[arg(long, default_value_t = 8_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    pub window: u32,
    /// Capacity by nodes: another holdfast binary to compare with, such as the build before a change
    #[arg(long)]
    pub baseline: Option<PathBuf>,
}

fn cores(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|cores| (0.01..=64.0).contains(cores)).ok_or("expected a number from 0.01 to 64")
}

/// A part of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Disk, memory and CPU time of the same work
    Costs,
    /// Both of the following
    Capacity,
    /// CPU time of each kind of thread of one node at full load, and the capacity that follows for more cores
    Cores,
    /// Measured capacity of clusters whose nodes have equal CPU quotas
    Nodes,
}

/// Label and value of each figure.
type Rows = Vec<(String, f64)>;

impl ScaleArgs {
    /// Measures each size and returns Markdown tables. The ratio of a cost is the last size to the first.
    ///
    /// # Errors
    /// [`io::Error`] if a cluster does not start, a load fails, or a session is lost. The caller prints it and exits with 1.
    pub fn run(&self) -> io::Result<String> {
        process::raise_open_files();
        let mut parts = Vec::new();
        if let Some(directory) = &self.plots {
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("cannot create {}: {error}", directory.display()))
            };
            std::fs::create_dir_all(directory).map_err(named)?;
        }
        if matches!(self.only, None | Some(Part::Costs)) {
            parts.push(self.costs()?);
        }
        if matches!(self.only, None | Some(Part::Capacity | Part::Cores)) {
            parts.push(self.capacity_by_cores()?);
        }
        if matches!(self.only, None | Some(Part::Capacity | Part::Nodes)) {
            parts.push(self.capacity_by_nodes()?);
        }
        Ok(parts.join("\n"))
    }

    fn capacity_duration(&self) -> Duration {
        Duration::from_secs(if self.quick { self.duration.min(2) } else { self.duration })
    }

    /// Without the permission for cgroups the text says so, unless this is the only part.
    fn capacity_by_nodes(&self) -> io::Result<String> {
        let quotas = Quotas {
            builds: &builds(self.holdfast.as_deref(), self.baseline.as_deref())?,
            directory: self.dir.clone(),
            loads: &self.loads,
            nodes: &self.nodes,
            cores: self.quota,
            window: self.window,
            duration: self.capacity_duration(),
            rounds: if self.quick { 1 } else { self.rounds },
            dispatchers: self.dispatchers,
        };
        match quotas.check_permission() {
            Ok(()) => quotas.run(self.plots.as_deref()),
            Err(error) if self.only == Some(Part::Nodes) => Err(error),
            Err(error) => Ok(format!("Note: {error}\n")),
        }
    }

    fn capacity_by_cores(&self) -> io::Result<String> {
        let capacity = Capacity {
            binary: find_holdfast(self.holdfast.as_deref())?,
            directory: self.dir.clone(),
            loads: &self.loads,
            workers: &self.workers,
            duration: self.capacity_duration(),
            sessions: self.count(self.sessions as usize),
            dispatchers: self.dispatchers,
        };
        capacity.run(self.plots.as_deref())
    }

    fn costs(&self) -> io::Result<String> {
        let (mut columns, comparison) = self.message_costs()?;
        for (nodes, rows) in self.nodes.iter().zip(&mut columns) {
            rows.extend(self.measure_alone(*nodes)?);
        }
        let sizes: String = self.nodes.iter().map(|nodes| format!(" {nodes} nodes |")).collect();
        let mut table = format!("| figure |{sizes} ratio |\n|---|{}\n", "---:|".repeat(columns.len() + 1));
        for (row, (label, first)) in columns.first().into_iter().flatten().enumerate() {
            let cells: String =
                columns.iter().map(|column| format!(" {} |", number(column[row].1))).collect();
            table += &format!("| {label} |{cells} {:.2} |\n", columns[columns.len() - 1][row].1 / first);
        }
        Ok(table + &comparison)
    }

    fn start(&self, nodes: u16) -> io::Result<Cluster> {
        start_balanced(&find_holdfast(self.holdfast.as_deref())?, nodes, self.dir.clone())
    }

    /// Costs of a slow load on each size. If the last size is a multiple of the first, the text has two more comparisons.
    fn message_costs(&self) -> io::Result<(Vec<Rows>, String)> {
        eprintln!("measuring {RATE} messages a second, {} rounds", self.rounds);
        let (first, last) = (self.nodes[0], self.nodes[self.nodes.len() - 1]);
        let factor = (last > first && last.is_multiple_of(first)).then_some(last / first);
        let sizes = self.nodes.iter().copied().chain(iter::repeat_n(first, factor.map_or(0, usize::from)));
        let clusters: Vec<Cluster> = sizes.map(|nodes| self.start(nodes)).collect::<io::Result<_>>()?;
        let (sized, separate) = clusters.split_at(self.nodes.len());
        let mut trials: Vec<_> = sized.chunks(1).map(|clusters| Trial { clusters, load_factor: 1 }).collect();
        if let Some(load_factor) = factor {
            trials.push(Trial { clusters: separate, load_factor: 1 });
            trials.push(Trial { clusters: &sized[sized.len() - 1..], load_factor });
        }
        let costs = message_costs::measure(&trials, Duration::from_secs(self.duration), self.rounds)?;
        let text = factor.map(|factor| comparisons(first, factor, &costs));
        Ok((costs[..sized.len()].iter().map(cost_rows).collect(), text.unwrap_or_default()))
    }

    /// The figures for which a cluster needs the whole machine.
    fn measure_alone(&self, nodes: u16) -> io::Result<Rows> {
        let cluster = self.start(nodes)?;
        let mut rows = self.stored_costs(&cluster)?;
        eprintln!("{nodes} nodes: measuring the full load, and a killed node");
        let full = self.load(cluster.nodes()).measure()?.get("messages_per_broker_cpu_second");
        rows.push(("qos1 p2p 50: messages per CPU second".into(), full.unwrap_or_default()));
        rows.extend(self.takeover(&cluster)?);
        cluster.nodes()[1..].iter().try_for_each(|node| node.stop(TIMEOUT))?;
        Ok(rows)
    }

    fn load(&self, nodes: &[Node]) -> LoadArgs {
        pairs_load(nodes, Duration::from_secs(self.duration))
    }

    fn count(&self, full: usize) -> usize {
        if self.quick { full / 10 } else { full }
    }

    /// Memory of absent sessions, and disk space of a backlog.
    fn stored_costs(&self, cluster: &Cluster) -> io::Result<Rows> {
        let (nodes, load) = (cluster.nodes(), self.load(cluster.nodes()));
        let (sessions, messages) = (self.count(self.sessions as usize), self.count(self.messages as usize));
        let empty = Footprint::of(nodes)?;
        eprintln!("{} nodes: creating {sessions} sessions", nodes.len());
        for created in (0..sessions).step_by(SESSIONS_AT_A_TIME) {
            DurableClients::connect(&load, SESSIONS_AT_A_TIME.min(sessions - created))?.close();
        }
        let (new_sessions, with_sessions) = (Footprint::of(nodes)?, self.idle_footprint(nodes)?);
        eprintln!("{} nodes: storing {messages} messages", nodes.len());
        store_backlog(&load, messages as u64)?;
        let (new_both, with_both) = (Footprint::of(nodes)?, self.idle_footprint(nodes)?);
        restart(cluster, sessions)?;
        let restarted = Footprint::of(nodes)?;
        let per_replica = |with: &Footprint| (with.resident - empty.resident) / sessions as f64 / REPLICAS;
        let per_node = |bytes: f64| bytes / nodes.len() as f64;
        let added_memory = |with: &Footprint| per_node(with.resident - empty.resident);
        Ok(vec![
            (
                format!("{} absent sessions: resident bytes per replica", number(sessions as f64)),
                per_replica(&with_sessions),
            ),
            ("the same before the caches have expired".into(), per_replica(&new_sessions)),
            (
                format!("backlog {}: bytes on disk", number(messages as f64)),
                with_both.disk - with_sessions.disk,
            ),
            ("both: bytes that a node adds to its disk".into(), per_node(with_both.disk - empty.disk)),
            ("both: bytes that a node adds to its memory".into(), added_memory(&with_both)),
            ("the same before the caches have expired".into(), added_memory(&new_both)),
            ("the same after a restart".into(), added_memory(&restarted)),
        ])
    }

    /// The footprint after the caches have expired.
    fn idle_footprint(&self, nodes: &[Node]) -> io::Result<Footprint> {
        if !self.quick {
            std::thread::sleep(CACHE_EXPIRY);
        }
        Footprint::of(nodes)
    }

    /// Kills the first node, whose clients then connect to the others.
    fn takeover(&self, cluster: &Cluster) -> io::Result<Rows> {
        let ((killed, others), count) = (cluster.nodes().split_at(1), self.count(3_000));
        let entries =
            || updated_total(others, |series| series.starts_with("holdfast_partition_committed_index"));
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

fn cost_rows(costs: &MessageCosts) -> Rows {
    vec![
        ("idle: CPU, % of a core".into(), costs.idle_cores * 100.0),
        (format!("qos1 p2p at {RATE}/s: CPU per message, us"), costs.cpu_seconds * 1e6),
        ("the same: bytes to disk per message".into(), costs.disk_bytes),
        ("the same: bytes on the links per message".into(), costs.link_bytes),
    ]
}

/// Shows how much of the ratio is due to the machine: a message costs more in a process that runs less often.
///
/// `costs` begins with `nodes` nodes. It ends with `factor` times as many: as one cluster, as separate clusters, and as one
/// cluster with `factor` times the load.
fn comparisons(nodes: u16, factor: u16, costs: &[MessageCosts]) -> String {
    let [small, .., large, separate, loaded] = costs else { unreachable!("there are at least four trials") };
    let (all_nodes, rate) = (nodes * factor, RATE * u64::from(factor));
    let cost = |costs: &MessageCosts| {
        let (micros, ratio) = (number(costs.cpu_seconds * 1e6), costs.cpu_seconds / small.cpu_seconds);
        format!("{micros} us of CPU per message, {ratio:.2} times that of {nodes} nodes")
    };
    format!(
        "\n{factor} clusters of {nodes} nodes that share these {RATE} messages a second: {}. \
         One cluster of {all_nodes} needs {:.2} times as much as they.\n\
         {all_nodes} nodes with the same load per node, {rate} messages a second: {}.\n",
        cost(separate),
        large.cpu_seconds / separate.cpu_seconds,
        cost(loaded),
    )
}

/// Bytes that all nodes of a cluster use together.
struct Footprint {
    disk: f64,
    resident: f64,
}

impl Footprint {
    fn of(nodes: &[Node]) -> io::Result<Self> {
        let disk = updated_total(nodes, |series| series == "holdfast_storage_bytes")?;
        let pids: Vec<u32> = nodes.iter().filter_map(Node::pid).collect();
        Ok(Self { disk, resident: process::usage(&pids)?.rss_bytes as f64 })
    }
}

/// Restarts all nodes, which empties their caches. Fails unless they then have at least this many sessions.
fn restart(cluster: &Cluster, sessions: usize) -> io::Result<()> {
    cluster.nodes().iter().try_for_each(|node| node.stop(TIMEOUT))?;
    cluster.start_all(TIMEOUT)?;
    wait_for_balanced_leaders(cluster)?;
    // Only leaders count sessions, so the sum is too low during an election.
    let counted = || updated_total(cluster.nodes(), |series| series.starts_with("holdfast_sessions{"));
    let what = format!("{sessions} sessions after a restart");
    wait_for(&what, (TIMEOUT, Duration::ZERO), || Ok(counted()? >= sessions as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_use_the_first_size_the_last_size_and_both_further_trials() {
        let costs = [100.0, 999.0, 150.0, 125.0, 110.0].map(|micros| MessageCosts {
            idle_cores: 0.0,
            cpu_seconds: micros / 1e6,
            disk_bytes: 0.0,
            link_bytes: 0.0,
        });
        let text = comparisons(3, 3, &costs);
        let [_, separate, loaded] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
        assert!(separate.contains("1.25 times that of 3 nodes. One cluster of 9 needs 1.20 times"), "{text}");
        assert!(
            loaded.contains("600 messages a second") && loaded.contains("1.10 times that of 3"),
            "{text}"
        );
    }
}
