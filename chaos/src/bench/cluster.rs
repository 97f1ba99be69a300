//! One workload on a cluster of holdfast nodes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::table::Workload;
use super::{BenchArgs, TIMEOUT};
use crate::cluster::{Cluster, ClusterConfig, Node};
use crate::load::{Figures, LoadArgs};
use crate::seed::Seed;

/// Starts the nodes with default settings, waits until leaders are balanced, and runs the load.
pub(super) fn measure(
    args: &BenchArgs,
    workload: &Workload,
    (binary, nodes): (&Path, u16),
) -> io::Result<Figures> {
    let cluster = start_balanced(binary, nodes, args.dir.clone())?;
    let load = args.load(workload, cluster.nodes()[0].mqtt().address);
    let figures = spread_load(load, cluster.nodes()).measure()?;
    cluster.nodes().iter().try_for_each(|node| node.stop(TIMEOUT))?;
    Ok(figures)
}

/// Starts nodes with default settings below `directory`, and waits until their leaders are balanced.
pub(super) fn start_balanced(binary: &Path, nodes: u16, directory: Option<PathBuf>) -> io::Result<Cluster> {
    let config = ClusterConfig { directory, ..ClusterConfig::new(binary.to_owned(), usize::from(nodes)) };
    let cluster = Cluster::local(&config, &mut Seed::new(1))?;
    cluster.start_all(TIMEOUT)?;
    wait_for_balanced_leaders(&cluster)?;
    Ok(cluster)
}

/// Lets a load for the first of `nodes` use and measure all of them.
pub(super) fn spread_load(load: LoadArgs, nodes: &[Node]) -> LoadArgs {
    let also = nodes.iter().skip(1).map(|node| node.mqtt().address).collect();
    LoadArgs { also, pid: nodes.iter().filter_map(Node::pid).collect(), ..load }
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
            if view.nodes.iter().all(|node| led(node.id) >= least) && (is_placed || view.feature_level < 4) {
                return Ok(());
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Err(io::Error::other("the leaders were not balanced over the nodes in time"))
}
