//! Latency of acknowledgements while replicas move: a fifth node joins, the fourth is drained, and the fifth dies.
//! On request a second cluster follows, in which one of five disks becomes slow.
//!
//! The clients are on the first three nodes. The measurement fails if one is disconnected, or misses a message.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_chaos_load::process;
use holdfast_chaos_load::{Figures, LoadArgs, store_backlog};
use holdfast_chaos_net::seed::Seed;

use super::cluster::{during_load, pairs_load, start_balanced, wait_for_balanced_leaders};
use super::metrics::updated_total;
use super::{TIMEOUT, number};
use crate::broker::find_holdfast;
use crate::cluster::{Cluster, ClusterConfig, Member, Moves, Node};
use crate::wait::wait_for;

/// Longest time for the moves of one change.
const MOVES_TIMEOUT: Duration = Duration::from_secs(900);
/// Pause between two requests for the state of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Nodes with clients. They come first.
const CLIENT_NODES: usize = 3;
/// Index of the node that is drained.
const DRAINED_NODE: usize = 3;
/// Index of the node that joins and dies, or whose disk is slow.
const SPARE_NODE: usize = 4;
/// Additional time of each sync of a slow disk, in microseconds.
const SLOW_SYNC_MICROS: u32 = 500_000;

/// Arguments of `holdfast-chaos moves`.
#[derive(Clone, Debug, Args)]
pub struct MovesArgs {
    /// Path of the holdfast binary, a release build [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    pub holdfast: Option<PathBuf>,
    /// Measured seconds of a load without moves
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub duration: u64,
    /// Messages of a backlog that is stored first; each takes about 150 bytes in the log
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub messages: u32,
    /// Messages per second of the load [default: half of what the cluster can carry]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// Also measure five nodes of which one needs half a second for each sync
    #[arg(long)]
    pub slow_disk: bool,
    /// Parent of the data directories, which are removed at the end
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

/// What happens to the cluster during one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Join,
    Drain,
    Kill,
}

impl MovesArgs {
    /// Measures each change, with a load without moves before and after it. Returns a Markdown table.
    ///
    /// # Errors
    /// [`io::Error`] if the cluster does not start, moves do not end, a client is disconnected, or a message is lost. The
    /// caller prints it and exits with 1.
    pub fn run(&self) -> io::Result<String> {
        process::raise_open_files();
        let config = ClusterConfig::new(find_holdfast(self.holdfast.as_deref())?, 4);
        let config = ClusterConfig { spares: 1, directory: self.dir.clone(), ..config };
        let cluster = Cluster::local(&config, &mut Seed::new(1))?;
        cluster.start_all(TIMEOUT)?;
        wait_for_balanced_leaders(&cluster)?;
        let nodes = cluster.nodes();
        let load = self.load(nodes);
        store_backlog(&load, self.messages.into())?;
        let rate = match self.rate {
            Some(rate) => rate,
            None => (load.measure()?.get("published_per_second").unwrap_or_default() / 2.0) as u64,
        };
        let mut table = format!(
            "50 pairs at QoS 1 and {} messages a second.\n\n\
             | a node | seconds | messages/s | PUBACK p50, ms | p99 | max | its GB on disk | seconds per GB |\n|---|{}\n",
            number(rate as f64),
            "---:|".repeat(7)
        );
        let load = LoadArgs { rate, ..load };
        for change in [Change::Join, Change::Drain, Change::Kill] {
            table += &steady_row("(no moves)", &load)?;
            table += &change_row(nodes, &load, change)?;
        }
        table += &steady_row("(no moves)", &load)?;
        drop(cluster);
        if self.slow_disk {
            table += &self.slow_disk_rows(rate)?;
        }
        Ok(table)
    }

    fn load(&self, nodes: &[Node]) -> LoadArgs {
        pairs_load(&nodes[..CLIENT_NODES], Duration::from_secs(self.duration))
    }

    /// Measures a new cluster before one disk is slow, until its node leads nothing, and afterwards.
    fn slow_disk_rows(&self, rate: u64) -> io::Result<String> {
        let cluster = start_balanced(&find_holdfast(self.holdfast.as_deref())?, 5, self.dir.clone())?;
        let nodes = cluster.nodes();
        let no_faults = || io::Error::other(cluster.why_no_injection().unwrap_or("no faults").to_owned());
        let faults = nodes[SPARE_NODE].faults().ok_or_else(no_faults)?;
        let load = LoadArgs { rate, ..self.load(nodes) };
        let before = steady_row("(five good disks)", &load)?;
        let (figures, seconds) = timed(&load, || {
            faults.set_sync_micros(SLOW_SYNC_MICROS)?;
            wait_for("the slow node to lead nothing", (MOVES_TIMEOUT, POLL_INTERVAL), || {
                Ok(nodes[0].view()?.nodes.iter().any(|node| node.disk_slow && node.leads == 0))
            })
        })?;
        let during =
            format!("| has a slow disk, and leads | {seconds:.0} | {} | | |\n", client_cells(&figures));
        Ok(before + &during + &steady_row("has a slow disk, and leads nothing", &load)?)
    }
}

/// Runs the load for its duration.
fn steady_row(label: &str, load: &LoadArgs) -> io::Result<String> {
    let (figures, ()) = during_load(load, || Ok(()))?;
    Ok(format!("| {label} | {} | {} | | |\n", load.duration, client_cells(&figures)))
}

/// Runs the load until the moves of a change are complete.
fn change_row(nodes: &[Node], load: &LoadArgs, change: Change) -> io::Result<String> {
    let stored =
        |index: usize| updated_total(&nodes[index..=index], |series| series == "holdfast_storage_bytes");
    let (label, before) = match change {
        Change::Join => ("joins", None),
        Change::Drain => ("is drained", Some(stored(DRAINED_NODE)?)),
        Change::Kill => ("dies, and is replaced", Some(stored(SPARE_NODE)?)),
    };
    let (figures, seconds) = timed(load, || carry_out(nodes, change))?;
    let (clients, gigabytes) = (client_cells(&figures), before.map_or_else(|| stored(SPARE_NODE), Ok)? / 1e9);
    Ok(format!("| {label} | {seconds:.0} | {clients} | {gigabytes:.2} | {:.0} |\n", seconds / gigabytes))
}

/// Runs the load for as long as `work` takes. Returns its figures and the seconds.
fn timed(load: &LoadArgs, work: impl FnOnce() -> io::Result<()> + Send) -> io::Result<(Figures, f64)> {
    during_load(&LoadArgs { duration: 0.0, ..load.clone() }, || {
        let began = Instant::now();
        work().map(|()| began.elapsed().as_secs_f64())
    })
}

/// Rate and latencies, as cells of a row.
fn client_cells(figures: &Figures) -> String {
    let figure = |name: &str| figures.get(name).unwrap_or_default();
    let latencies = ["p50", "p99", "max"].map(|name| number(figure(&format!("ack_latency_{name}_us")) / 1e3));
    format!("{} | {}", number(figure("published_per_second")), latencies.join(" | "))
}

/// Changes the cluster, and waits until no replica has to move.
fn carry_out(nodes: &[Node], change: Change) -> io::Result<()> {
    let id = if change == Change::Drain { DRAINED_NODE } else { SPARE_NODE } as u64 + 1;
    let post = |action: &str| {
        let request = format!("POST /api/v1/cluster/nodes/{id}/{action}");
        wait_for(&format!("{request} to succeed"), (MOVES_TIMEOUT, POLL_INTERVAL), || {
            Ok(nodes[0].request(&request, TIMEOUT)?.0 < 300)
        })
    };
    match change {
        Change::Join => {
            nodes[SPARE_NODE].prepare_join()?;
            nodes[SPARE_NODE].start()?;
        }
        Change::Drain => post("drain")?,
        Change::Kill => {
            nodes[SPARE_NODE].kill()?;
            // The request is refused until the lease has ended.
            post("replace")?;
        }
    }
    wait_for("the end of the moves", (MOVES_TIMEOUT, POLL_INTERVAL), || {
        let view = nodes[0].view()?;
        let replicas = |node: &Member| node.replicas;
        let own = view.nodes.iter().find(|node| node.id == id).map_or(0, replicas);
        // The count of moves may be a second old, so the replicas are checked too.
        let is_placed = match change {
            // Shares differ by one partition and one session group at most.
            Change::Join => view.nodes.iter().map(replicas).all(|other| other <= own + 2),
            // Every node has the meta group.
            Change::Drain | Change::Kill => own <= 1,
        };
        Ok(is_placed && view.moves == Moves::default())
    })
}
