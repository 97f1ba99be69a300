//! Workloads on a cluster of holdfast nodes.

use std::cell::{Cell, OnceCell};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_chaos_load::{self as load, Figures, LoadArgs};
use holdfast_chaos_net::seed::Seed;
use holdfast_node_cli::client::ApiArgs;

use super::metrics::metric;
use super::table::{Setup, Workload};
use super::{BenchArgs, TIMEOUT};
use crate::cluster::{Cluster, ClusterConfig, Moves, Node, wait_for_preferred_leaders};
use crate::http;
use crate::wait::wait_for;

/// Time for which a load runs before it is measured.
pub(super) const WARMUP: Duration = Duration::from_secs(1);
/// Pause between two looks at a cluster that starts.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the nodes with default settings, waits until leaders are balanced, and runs the load.
pub(super) fn measure(
    args: &BenchArgs,
    workload: &Workload,
    (binary, nodes): (&Path, u16),
) -> io::Result<Figures> {
    let cluster = start_balanced(binary, nodes, args.dir.clone())?;
    let load = args.load(workload, cluster.nodes()[0].mqtt().address);
    if let Setup::SlowDisk { sync_micros } = workload.setup {
        let no_faults = || io::Error::other(cluster.why_no_injection().unwrap_or("no faults").to_owned());
        cluster
            .nodes()
            .iter()
            .try_for_each(|node| node.faults().ok_or_else(no_faults)?.set_sync_micros(sync_micros))?;
    }
    let apis: Vec<_> = cluster.nodes().iter().filter_map(Node::api).cloned().collect();
    let figures = with_window_commits(&spread_load(load, cluster.nodes()), &apis)?;
    cluster.nodes().iter().try_for_each(|node| node.stop(TIMEOUT))?;
    Ok(figures)
}

/// Starts nodes with default settings below `directory`, and waits until their leaders are balanced.
pub(super) fn start_balanced(binary: &Path, nodes: u16, directory: Option<PathBuf>) -> io::Result<Cluster> {
    start_configured(&ClusterConfig {
        directory,
        ..ClusterConfig::new(binary.to_owned(), usize::from(nodes))
    })
}

/// The same with other settings.
pub(super) fn start_configured(config: &ClusterConfig) -> io::Result<Cluster> {
    let cluster = Cluster::local(config, &mut Seed::new(1))?;
    cluster.start_all(TIMEOUT)?;
    wait_for_balanced_leaders(&cluster)?;
    Ok(cluster)
}

/// Like [`start_configured`], and waits for the session groups too. No replica and no leader moves afterwards.
pub(super) fn start_settled(config: &ClusterConfig) -> io::Result<Cluster> {
    let cluster = start_configured(config)?;
    let first = &cluster.nodes()[0];
    let is_placed = || Ok(first.view().is_ok_and(|view| view.moves == Moves::default()));
    wait_for("the replicas to reach their nodes", (TIMEOUT, POLL_INTERVAL), is_placed)?;
    wait_for_preferred_leaders(&[first], TIMEOUT)?;
    Ok(cluster)
}

/// Lets a load for the first of `nodes` use and measure all of them.
pub(super) fn spread_load(load: LoadArgs, nodes: &[Node]) -> LoadArgs {
    let also = nodes.iter().skip(1).map(|node| node.mqtt().address).collect();
    LoadArgs { also, pid: nodes.iter().filter_map(Node::pid).collect(), ..load }
}

/// Pairs at QoS 1 on these nodes, measured for `duration`.
pub(super) fn pairs_load(nodes: &[Node], duration: Duration) -> LoadArgs {
    let load = LoadArgs::new(load::Workload::P2p, nodes[0].mqtt().address, 0);
    let (duration, warmup) = (duration.as_secs_f64(), WARMUP.as_secs_f64());
    spread_load(LoadArgs { qos: 1, duration, warmup, window: Some(5_000), ..load }, nodes)
}

/// Runs a load for its duration, and then for as long as `work` takes on another thread. Fails if a message is lost.
pub(super) fn during_load<T: Send>(
    load: &LoadArgs,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<(Figures, T)> {
    let (figures, result) = std::thread::scope(|scope| {
        let (work, thread) = (Cell::new(Some(work)), OnceCell::new());
        let spawn = || scope.spawn(work.take().expect("it is started once"));
        let figures = load.measure_until(&|| thread.get_or_init(spawn).is_finished());
        (figures, thread.into_inner().map(|thread| thread.join().expect("the thread does not panic")))
    });
    let figures = figures?;
    match figures.get("lost_deliveries") {
        Some(lost) if lost > 0.0 => Err(io::Error::other(format!("{lost} messages did not arrive"))),
        _ => Ok((figures, result.expect("a load that ends well has started the work")?)),
    }
}

/// Waits until each node has and leads its share of the partitions, as in a cluster that has run for a while.
pub(super) fn wait_for_balanced_leaders(cluster: &Cluster) -> io::Result<()> {
    let nodes = &cluster.nodes()[..cluster.founders()];
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(view) = nodes[0].view() {
            let led = |id| view.partitions.iter().filter(|partition| partition.leader == Some(id)).count();
            let least = view.partitions.len() / nodes.len();
            let is_placed = view.partitions.iter().all(|partition| partition.replicas.len() <= 3);
            if view.nodes.iter().all(|node| led(node.id) >= least) && is_placed {
                return Ok(());
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(io::Error::other("the leaders were not balanced over the nodes in time"))
}

/// Runs a load. If its subscribers acknowledge late and the nodes count commits of windows, those after the warm-up are a figure.
pub(super) fn with_window_commits(load: &LoadArgs, apis: &[ApiArgs]) -> io::Result<Figures> {
    const COUNTER: &str = "holdfast_window_commits_total";
    if load.ack_delay == 0 || !http::get(&apis[0], "/metrics", TIMEOUT)?.1.contains(COUNTER) {
        return load.measure();
    }
    let total = || apis.iter().map(|api| metric(api, COUNTER)).sum::<io::Result<f64>>();
    let (mut figures, commits) = during_load(&LoadArgs { duration: 0.0, ..load.clone() }, || {
        let before = total()?;
        std::thread::sleep(Duration::from_secs_f64(load.duration));
        Ok(total()? - before)
    })?;
    figures.set_round("window_commits_per_message", commits / figures.get("delivered").unwrap_or(f64::NAN));
    Ok(figures)
}
