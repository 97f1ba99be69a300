//! Three nodes on thin or lossy links: does a load slow only its publisher, and what does a returning node cost?
//!
//! Each case has a new cluster, and is one row of a table.

mod returning;
mod loads;
mod row;
mod network;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_chaos_net::proxy::Bandwidth;

use self::loads::Load;
use self::network::{Network, ProxiedCluster};
use self::returning::Absence;
use self::row::Row;
use crate::broker::find_holdfast;
use crate::cluster::ClusterConfig;

/// Bytes of a megabyte.
const MB: f64 = 1e6;

/// A load on a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// 20 Mbit/s; one client floods 64 topics with messages of 20 KB
    Flood,
    /// The same with one topic, at the node that leads its partition
    OneTopic,
    /// The same with one topic, at another node
    Forwarded,
    /// 100 Mbit/s; 20 messages of 4 MB
    Large,
    /// 82 ms round trip and 5 % loss; 80 small messages a second
    Lossy,
    /// 100 Mbit/s; a node rejoins after missing 150 MB, while 2 MB/s of new messages arrive
    ReturnBusy,
    /// 20 Mbit/s; a node rejoins after missing 30 MB
    ReturnIdle,
    /// 100 Mbit/s, 20 ms round trip and 1 % loss; the load of one-topic
    Throughput,
}

/// Arguments of `holdfast-chaos links`.
#[derive(Clone, Debug, Args)]
pub struct LinksArgs {
    /// Path of the holdfast binary [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    holdfast: Option<PathBuf>,
    /// Cases to run [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "CASE")]
    only: Vec<Case>,
    /// Seconds of each load
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    duration: u64,
    /// Seconds within which a rejoining node must serve and catch up
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    patience: u64,
    /// Mbit/s that each node can send, and receive; 0 for no limit [default: that of the case]
    #[arg(long)]
    mbit: Option<u32>,
    /// Queue of each uplink and downlink, as the milliseconds that it takes to send
    #[arg(long, default_value_t = Bandwidth::QUEUE.as_millis() as u32, value_name = "MS")]
    queue_ms: u32,
    /// Round trip between two nodes, in milliseconds [default: that of the case]
    #[arg(long, value_name = "MS")]
    round_trip_ms: Option<u32>,
    /// Datagrams that are lost in each direction, in percent; with several values each case is run for each [default: that of the case]
    #[arg(long, value_delimiter = ',', value_name = "PERCENT", value_parser = per_thousand)]
    loss: Vec<u32>,
    /// Megabytes that a returning node has missed [default: that of the case]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    missed_mb: Option<u32>,
    /// Kilobytes a second of new messages while a node returns [default: that of the case]
    #[arg(long, value_name = "KB")]
    new_kb_per_second: Option<u32>,
    /// Keep data and logs of the nodes, and print where they are
    #[arg(long)]
    keep: bool,
    /// Parent of the data directories, which are removed at the end
    #[arg(long)]
    dir: Option<PathBuf>,
}

fn per_thousand(percent: &str) -> Result<u32, String> {
    let percent = percent.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent));
    percent
        .map(|percent| (percent * 10.0).round() as u32)
        .ok_or_else(|| "not a number from 0 to 100".to_owned())
}

impl Case {
    fn network(self) -> Network {
        let (mbit, round_trip_ms, loss_per_thousand) = match self {
            Case::Flood | Case::OneTopic | Case::Forwarded | Case::ReturnIdle => (20, 0, 0),
            Case::Large | Case::ReturnBusy => (100, 0, 0),
            Case::Lossy => (0, 82, 50),
            Case::Throughput => (100, 20, 10),
        };
        let round_trip = Duration::from_millis(round_trip_ms);
        Network { bandwidth: Bandwidth::from_mbit(mbit), round_trip, loss_per_thousand }
    }
}

impl LinksArgs {
    /// Runs the cases, and writes a Markdown table row by row.
    ///
    /// # Errors
    /// [`io::Error`] if a cluster does not start, or cannot be prepared for its case. The caller prints it and exits with 1.
    pub fn run(&self, out: &mut dyn Write) -> io::Result<()> {
        let config = ClusterConfig::new(find_holdfast(self.holdfast.as_deref())?, 3);
        let config = ClusterConfig { proxied: true, directory: self.dir.clone(), ..config };
        let cases = if self.only.is_empty() { Case::value_variants() } else { &self.only };
        writeln!(out, "{}", Row::heading())?;
        for case in cases {
            let name = case.to_possible_value().expect("each case has a name");
            for network in self.networks(*case) {
                let mut cluster = ProxiedCluster::start(&config, network)?;
                if self.keep
                    && let Some(directory) = cluster.keep()
                {
                    eprintln!("data and logs of {} are in {}", name.get_name(), directory.display());
                }
                let row = self.measure(*case, &cluster)?;
                writeln!(out, "| {} | {network} | {row} |", name.get_name())?;
            }
        }
        Ok(())
    }

    /// The network of a case with what the arguments change, once for each loss.
    fn networks(&self, case: Case) -> Vec<Network> {
        let default = case.network();
        let queue = Duration::from_millis(self.queue_ms.into());
        let bandwidth = self.mbit.map_or(default.bandwidth, Bandwidth::from_mbit);
        let bandwidth = bandwidth.map(|bandwidth| Bandwidth { queue, ..bandwidth });
        let round_trip = self.round_trip_ms.map_or(default.round_trip, |ms| Duration::from_millis(ms.into()));
        let losses = if self.loss.is_empty() { vec![default.loss_per_thousand] } else { self.loss.clone() };
        losses
            .into_iter()
            .map(|loss_per_thousand| Network { bandwidth, round_trip, loss_per_thousand })
            .collect()
    }

    fn measure(&self, case: Case, cluster: &ProxiedCluster) -> io::Result<Row> {
        let run = |load| loads::measure(cluster, load, Duration::from_secs(self.duration));
        let run_return = |missed_mb, new_kb_per_second| {
            let absence = Absence {
                missed_bytes: u64::from(self.missed_mb.unwrap_or(missed_mb)) * 1_000_000,
                new_bytes_per_second: u64::from(self.new_kb_per_second.unwrap_or(new_kb_per_second)) * 1_000,
            };
            returning::measure(cluster, absence, Duration::from_secs(self.patience))
        };
        match case {
            Case::Flood => run(Load::ManyTopics),
            Case::OneTopic | Case::Throughput => run(Load::OneTopicAtLeader),
            Case::Forwarded => run(Load::OneTopicAtFollower),
            Case::Large => run(Load::LargeMessages),
            Case::Lossy => run(Load::SmallMessages),
            Case::ReturnBusy => run_return(150, 2_000),
            Case::ReturnIdle => run_return(30, 0),
        }
    }
}
