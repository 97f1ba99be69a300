//! Latency of acknowledgements while replicas move: a fifth node joins, the fourth is drained, and the fifth dies.
//!
//! The clients are on the first three nodes. The measurement fails if one is disconnected, or misses a message.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;

use super::cluster::{spread_load, wait_for_balanced_leaders};
use super::scale::metric;
use super::{TIMEOUT, number};
use crate::broker::find_holdfast;
use crate::cluster::{Cluster, ClusterConfig, Node};
use crate::load::{LoadArgs, Workload, store_backlog};
use crate::process;
use crate::seed::Seed;

/// Longest time for the moves of one change.
const MOVES_TIMEOUT: Duration = Duration::from_secs(900);
/// Pause between two requests for the state of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which the load runs before it is measured, and before a change begins.
const WARMUP: Duration = Duration::from_secs(1);

/// Arguments of `holdfast-chaos moves`.
#[derive(Clone, Debug, Args)]
pub struct MovesArgs {
    /// Path of the holdfast binary, a release build [default: the one beside this program, else on the PATH]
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
    /// Parent of the data directories, which are removed at the end
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

/// What happens to the cluster during one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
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
        let load = LoadArgs::new(Workload::P2p, nodes[0].mqtt().address, 0);
        let (duration, warmup) = (self.duration as f64, WARMUP.as_secs_f64());
        let load =
            spread_load(LoadArgs { qos: 1, duration, warmup, window: Some(5_000), ..load }, &nodes[..3]);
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
            table += &row(nodes, &load, Change::None)?;
            table += &row(nodes, &LoadArgs { duration: 0.0, ..load.clone() }, change)?;
        }
        table += &row(nodes, &load, Change::None)?;
        Ok(table)
    }
}

/// Runs the load until the moves of a change are complete.
fn row(nodes: &[Node], load: &LoadArgs, change: Change) -> io::Result<String> {
    let stored = |index: usize| metric(&nodes[index..=index], |series| series == "holdfast_storage_bytes");
    let before = match change {
        Change::Drain => Some(stored(3)?),
        Change::Kill => Some(stored(4)?),
        Change::None | Change::Join => None,
    };
    let (figures, time) = std::thread::scope(|scope| {
        let moves = scope.spawn(|| {
            std::thread::sleep(WARMUP);
            let began = Instant::now();
            carry_out(nodes, change).map(|()| began.elapsed())
        });
        let figures = load.measure_until(&|| moves.is_finished());
        (figures, moves.join().expect("the thread does not panic"))
    });
    let (figures, time) = (figures?, time?.as_secs_f64());
    let figure = |name: &str| figures.get(name).unwrap_or_default();
    if figure("lost_deliveries") > 0.0 {
        return Err(io::Error::other(format!("{} messages did not arrive", figure("lost_deliveries"))));
    }
    let latencies =
        ["p50", "p99", "max"].map(|name| number(figure(&format!("ack_latency_{name}_us")) / 1e3)).join(" | ");
    let clients = format!("{} | {latencies}", number(figure("published_per_second")));
    let label = match change {
        Change::None => return Ok(format!("| (no moves) | {} | {clients} | | |\n", load.duration)),
        Change::Join => "joins",
        Change::Drain => "is drained",
        Change::Kill => "dies, and is replaced",
    };
    let gigabytes = before.map_or_else(|| stored(4), Ok)? / 1e9;
    Ok(format!("| {label} | {time:.0} | {clients} | {gigabytes:.2} | {:.0} |\n", time / gigabytes))
}

/// Changes the cluster, and waits until no replica has to move.
fn carry_out(nodes: &[Node], change: Change) -> io::Result<()> {
    let post =
        |path: &str| Ok(nodes[0].request(&format!("POST /api/v1/cluster/nodes/{path}"), TIMEOUT)?.0 < 300);
    let (id, stays) = match change {
        Change::None => return Ok(()),
        Change::Join => {
            nodes[4].prepare_join()?;
            nodes[4].start()?;
            (5, true)
        }
        Change::Drain => {
            wait_until(|| post("4/drain"))?;
            (4, false)
        }
        Change::Kill => {
            nodes[4].kill()?;
            // The request is refused until the lease has ended.
            wait_until(|| post("5/replace"))?;
            (5, false)
        }
    };
    wait_until(|| {
        let view: Value = serde_json::from_str(&nodes[0].request("GET /api/v1/cluster", TIMEOUT)?.1)?;
        let node = view["nodes"].as_array().into_iter().flatten().find(|node| node["id"] == id);
        // Every node has the meta group.
        let has_share = node.is_some_and(|node| node["replicas"].as_u64() > Some(1));
        Ok(has_share == stays && view["moves"]["running"] == 0 && view["moves"]["waiting"] == 0)
    })
}

fn wait_until(is_done: impl Fn() -> io::Result<bool>) -> io::Result<()> {
    let deadline = Instant::now() + MOVES_TIMEOUT;
    while !is_done()? {
        if Instant::now() > deadline {
            return Err(io::Error::other(format!("the moves did not end within {MOVES_TIMEOUT:?}")));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
