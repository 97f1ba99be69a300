//! Duration of a failover, measured by a publisher that waits for PUBACK and by a subscriber.
//!
//! The node that leads the partition of a topic is killed, again and again. Publisher and subscriber are connected to
//! other nodes, so the figures contain the election and what follows from it, but no reconnect.

mod traffic;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_chaos_net::seed::Seed;
use serde::Serialize;

use self::traffic::{TOPIC, Traffic};
use crate::broker::find_holdfast;
use crate::cluster::{Cluster, ClusterConfig};
use crate::wait::wait_until;

/// Messages that are published to find the partition of the topic.
const PROBES: u64 = 200;
/// Pause between two requests for the state of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Arguments of `holdfast-chaos failover`.
#[derive(Args, Debug)]
pub struct FailoverArgs {
    /// Path of the holdfast binary [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    pub holdfast: Option<PathBuf>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    pub nodes: u16,
    /// Number of times that the leader is killed
    #[arg(long, default_value_t = 50)]
    pub kills: u32,
    /// Published messages per second
    #[arg(long, default_value_t = 100)]
    pub rate: u32,
    /// Seed of the random times between kills
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Longest time until all replicas are complete again, or a message is delivered, in seconds
    #[arg(long, default_value_t = 60)]
    pub patience: u64,
    /// Parent of the nodes' directories, which are removed at the end
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Also write the figures to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

/// Distribution of measured times. Unit: milliseconds.
#[derive(Clone, Debug, Serialize)]
pub struct Distribution {
    /// 50th percentile.
    pub median: f64,
    /// 90th percentile.
    pub p90: f64,
    /// 99th percentile.
    pub p99: f64,
    /// Longest time.
    pub max: f64,
    /// All times, in the order of the kills.
    pub each: Vec<f64>,
}

/// Result of a measurement.
#[derive(Clone, Debug, Serialize)]
pub struct FailoverReport {
    /// Number of nodes.
    pub nodes: u16,
    /// Number of kills.
    pub kills: u32,
    /// Published messages per second.
    pub rate: u32,
    /// Time from the kill to the first PUBACK of a message that was sent after it.
    pub acknowledged_ms: Distribution,
    /// Time from the kill to the first delivery of a message that was sent after it.
    pub delivered_ms: Distribution,
}

impl FailoverArgs {
    /// Runs the measurement, and writes one line per kill to `progress`.
    ///
    /// # Errors
    /// [`io::Error`] if the cluster does not recover within `patience`, or this machine cannot run it. The caller
    /// prints it and exits with 1.
    pub fn run(&self, progress: &mut dyn Write) -> io::Result<FailoverReport> {
        let mut seed = Seed::new(self.seed);
        let binary = find_holdfast(self.holdfast.as_deref())?;
        let config = ClusterConfig {
            directory: self.dir.clone(),
            ..ClusterConfig::new(binary, usize::from(self.nodes))
        };
        let cluster = Cluster::local(&config, &mut seed)?;
        let timeout = Duration::from_secs(self.patience);
        cluster.start_all(timeout)?;
        let partition = self.find_partition(&cluster)?;
        writeln!(progress, "{TOPIC} is in partition {partition}")?;
        let (mut acknowledged, mut delivered) = (Vec::new(), Vec::new());
        for kill in 1..=self.kills {
            let leader = wait_until_replicated(&cluster, partition, timeout)?;
            let (ack, delivery) = self.kill(&cluster, leader, &mut seed)?;
            let (ack, delivery) = (millis(ack), millis(delivery));
            writeln!(
                progress,
                "kill {kill:3}: leader was node {}; acknowledged after {ack:.0} ms, delivered after {delivery:.0} ms",
                leader + 1
            )?;
            acknowledged.push(ack);
            delivered.push(delivery);
            cluster.start_all(timeout)?;
        }
        let report = FailoverReport {
            nodes: self.nodes,
            kills: self.kills,
            rate: self.rate,
            acknowledged_ms: Distribution::of(acknowledged),
            delivered_ms: Distribution::of(delivered),
        };
        if let Some(path) = &self.json {
            std::fs::write(path, serde_json::to_vec_pretty(&report)?)?;
        }
        Ok(report)
    }

    /// Finds the partition of the topic: the one that grows when messages are published to it.
    fn find_partition(&self, cluster: &Cluster) -> io::Result<u16> {
        let before = cluster.nodes()[0].view()?;
        traffic::publish(cluster.nodes()[0].mqtt(), PROBES)?;
        let mut found = None;
        let timeout = Duration::from_secs(self.patience);
        wait_until(timeout, || {
            let grown = cluster.nodes()[0].view().map(|after| {
                let pairs = before.partitions.iter().zip(&after.partitions);
                let mut grown = pairs.filter(|(old, new)| new.next_offset >= old.next_offset + PROBES);
                grown.next().map(|(_, new)| new.id)
            });
            found = grown.ok().flatten();
            found.is_some()
        });
        found.ok_or_else(|| io::Error::other("no partition grew after messages were published"))
    }

    /// Kills the leader while messages are published and delivered through other nodes. Returns the times until the
    /// first acknowledgement and the first delivery after it.
    fn kill(&self, cluster: &Cluster, leader: usize, seed: &mut Seed) -> io::Result<(Duration, Duration)> {
        let nodes = cluster.founders();
        let first = 1 + seed.below(nodes as u64 - 1) as usize;
        let publisher = cluster.nodes()[(leader + first) % nodes].mqtt();
        let second = 1 + seed.below(nodes as u64 - 1) as usize;
        let subscriber = cluster.nodes()[(leader + second) % nodes].mqtt();
        let traffic = Arc::new(Traffic::new(Duration::from_secs(self.patience), self.rate));
        thread::scope(|scope| {
            let receiving = scope.spawn(|| traffic.subscribe(subscriber));
            let sending = scope.spawn(|| traffic.publish(publisher));
            let flows = wait_until(Duration::from_secs(self.patience), || traffic.is_flowing());
            if flows {
                // Longer than any periodic work of a node, so that kills hit every phase of it.
                thread::sleep(Duration::from_millis(300 + seed.below(1500)));
                let killed = Instant::now();
                cluster.nodes()[leader].kill()?;
                traffic.killed(killed);
            }
            let flowed =
                wait_until(Duration::from_secs(self.patience), || traffic.recovery_times().is_some());
            traffic.stop();
            for end in [receiving, sending] {
                end.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            let stuck = || {
                io::Error::other(format!(
                    "no message was acknowledged and delivered after node {} was killed",
                    leader + 1
                ))
            };
            traffic.recovery_times().filter(|_| flowed).ok_or_else(stuck)
        })
    }
}

impl FailoverReport {
    /// The figures as a Markdown table.
    pub fn summary(&self) -> String {
        let row = |name: &str, Distribution { median, p90, p99, max, .. }: &Distribution| {
            format!("| {name} | {median:.0} | {p90:.0} | {p99:.0} | {max:.0} |\n")
        };
        format!(
            "{} kills of the leader, {} nodes, {} messages/s; times in milliseconds\n\n\
             | from the kill to | median | p90 | p99 | max |\n|---|---:|---:|---:|---:|\n{}{}",
            self.kills,
            self.nodes,
            self.rate,
            row("the next PUBACK", &self.acknowledged_ms),
            row("the next delivery", &self.delivered_ms)
        )
    }
}

impl Distribution {
    fn of(each: Vec<f64>) -> Distribution {
        let mut sorted = each.clone();
        sorted.sort_by(f64::total_cmp);
        // Nearest-rank percentile.
        let at = |part: usize| {
            let rank = (sorted.len() * part).div_ceil(100).max(1);
            sorted.get(rank - 1).copied().unwrap_or(0.0)
        };
        Distribution { median: at(50), p90: at(90), p99: at(99), max: at(100), each }
    }
}

/// Waits until all nodes agree on the leader and all replicas are complete. Returns the index of the leader.
fn wait_until_replicated(cluster: &Cluster, partition: u16, timeout: Duration) -> io::Result<usize> {
    let mut agreed = None;
    wait_until(timeout, || {
        agreed = leader(cluster, partition);
        if agreed.is_none() {
            thread::sleep(POLL_INTERVAL);
        }
        agreed.is_some()
    });
    agreed.ok_or_else(|| {
        io::Error::other(format!("the replicas of partition {partition} did not become complete in time"))
    })
}

fn leader(cluster: &Cluster, partition: u16) -> Option<usize> {
    let mut leader = None;
    for (index, node) in cluster.nodes().iter().enumerate() {
        let view = node.view().ok()?;
        let seen = view.partitions.iter().find(|seen| seen.id == partition)?;
        let id = seen.leader?;
        if *leader.get_or_insert(id) != id {
            return None;
        }
        // Only the leader knows the progress of all replicas.
        let lags =
            |replica: &crate::cluster::Replica| replica.r#match.is_none_or(|held| held < seen.committed);
        if cluster.index_of(id) == Some(index) && seen.replicas.iter().any(lags) {
            return None;
        }
    }
    cluster.index_of(leader?)
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_a_measured_value() {
        let spread = Distribution::of((1..=50).rev().map(f64::from).collect());
        assert_eq!((spread.median, spread.p90, spread.p99, spread.max), (25.0, 45.0, 50.0, 50.0));
        assert_eq!(spread.each[0], 50.0);
        assert_eq!(Distribution::of(vec![7.0]).median, 7.0);
    }
}
