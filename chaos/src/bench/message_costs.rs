//! Costs of one message at a low rate, less the costs of the same nodes without traffic.
//!
//! The clusters of all trials run at the same time and get their loads in turns, because the speed of a shared machine changes within a minute.

use holdfast_chaos_load::LoadArgs;

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_load::process;

use super::cluster::{WARMUP, during_load, pairs_load};
use super::median_of;
use super::metrics::total;
use crate::cluster::{Cluster, Node};

/// Messages per second of the load. The machine is never its limit.
pub(super) const RATE: u64 = 200;
/// Pairs of publisher and subscriber that share them.
const PAIRS: usize = 50;

/// Clusters and the load that they share.
pub(super) struct Trial<'a> {
    /// Each gets an equal part of the clients and messages.
    pub(super) clusters: &'a [Cluster],
    /// Multiple of [`RATE`] and of its clients that all clusters get together.
    pub(super) load_factor: u16,
}

/// Costs of one trial, as sums over its nodes.
pub(super) struct MessageCosts {
    /// Processor time without clients, in cores.
    pub(super) idle_cores: f64,
    /// Processor time that a message adds.
    pub(super) cpu_seconds: f64,
    /// Bytes that a message adds to the writes.
    pub(super) disk_bytes: f64,
    /// Bytes that a message adds to the frames between nodes.
    pub(super) link_bytes: f64,
}

/// Usage of all nodes in one second.
struct UsageRates {
    cpu_seconds: f64,
    disk_bytes: f64,
    link_bytes: f64,
}

/// Returns the costs of each trial. Each figure is the median of `rounds` measurements of this duration.
///
/// # Errors
/// [`io::Error`] if a load fails or a node does not answer. The caller reports it.
pub(super) fn measure(
    trials: &[Trial<'_>],
    duration: Duration,
    rounds: u16,
) -> io::Result<Vec<MessageCosts>> {
    let mut measured: Vec<Vec<MessageCosts>> = trials.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (trial, costs) in trials.iter().zip(&mut measured) {
            costs.push(measure_once(trial, duration)?);
        }
    }
    Ok(measured.iter().map(|rounds| medians(rounds)).collect())
}

fn medians(rounds: &[MessageCosts]) -> MessageCosts {
    let median = |figure: fn(&MessageCosts) -> f64| {
        median_of(rounds.iter().map(figure).collect()).expect("there is at least one round")
    };
    MessageCosts {
        idle_cores: median(|costs| costs.idle_cores),
        cpu_seconds: median(|costs| costs.cpu_seconds),
        disk_bytes: median(|costs| costs.disk_bytes),
        link_bytes: median(|costs| costs.link_bytes),
    }
}

fn measure_once(trial: &Trial<'_>, duration: Duration) -> io::Result<MessageCosts> {
    let (clusters, factor) = (trial.clusters, trial.load_factor);
    let rate = (RATE * u64::from(factor)).div_ceil(clusters.len() as u64);
    let publishers = Some((PAIRS * usize::from(factor)).div_ceil(clusters.len()));
    let load =
        |cluster: &Cluster| LoadArgs { rate, publishers, ..pairs_load(cluster.nodes(), Duration::ZERO) };
    let loads: Vec<LoadArgs> = clusters.iter().map(load).collect();
    // The counters of the links follow a second later, and must not include the end of an earlier load.
    std::thread::sleep(WARMUP);
    let idle = usage_rates(clusters, duration)?;
    let (messages, loaded) = during_loads(&loads, &|| usage_rates(clusters, duration))?;
    Ok(MessageCosts {
        idle_cores: idle.cpu_seconds,
        cpu_seconds: (loaded.cpu_seconds - idle.cpu_seconds) / messages,
        disk_bytes: (loaded.disk_bytes - idle.disk_bytes) / messages,
        link_bytes: (loaded.link_bytes - idle.link_bytes) / messages,
    })
}

/// Measures while all loads run. Also returns the sum of the rates that they have reached.
fn during_loads(
    loads: &[LoadArgs],
    measure: &(dyn Fn() -> io::Result<UsageRates> + Sync),
) -> io::Result<(f64, UsageRates)> {
    let Some((first, others)) = loads.split_first() else { return Ok((0.0, measure()?)) };
    let (figures, (messages, usage)) = during_load(first, || during_loads(others, measure))?;
    Ok((messages + figures.get("published_per_second").unwrap_or_default(), usage))
}

/// Measures the usage. `duration` is whole seconds, because nodes update the counters of their links once a second.
fn usage_rates(clusters: &[Cluster], duration: Duration) -> io::Result<UsageRates> {
    let pids: Vec<u32> = clusters.iter().flat_map(Cluster::nodes).filter_map(Node::pid).collect();
    let is_sent =
        |series: &str| series.starts_with("holdfast_peer_bytes_total") && series.contains("\"out\"");
    let link_bytes =
        || clusters.iter().map(|cluster| total(cluster.nodes(), is_sent)).sum::<io::Result<f64>>();
    let link_before = link_bytes()?;
    let (before, began) = (process::usage(&pids)?, Instant::now());
    std::thread::sleep(duration);
    let (after, seconds) = (process::usage(&pids)?, began.elapsed().as_secs_f64());
    Ok(UsageRates {
        cpu_seconds: (after.cpu_seconds - before.cpu_seconds) / seconds,
        disk_bytes: (after.written_bytes - before.written_bytes) as f64 / seconds,
        link_bytes: (link_bytes()? - link_before) / seconds,
    })
}
