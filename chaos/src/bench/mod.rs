//! Comparison of brokers on one machine, over the same table of workloads.
//!
//! The brokers take turns within each round, in an order that alternates, so that other load affects all of them. Each run has a new
//! process and an empty directory; each figure is the median of its rounds.

use std::fmt::Write;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use holdfast_chaos_load::{Figures, LoadArgs};
use holdfast_chaos_net::endpoint::ClientArgs;
use serde_json::{Map, Value};

use crate::broker::{self, Instance, find_holdfast};
pub use access::memory;
pub use habits::HabitsArgs;
pub use links::LinksArgs;
pub use moves::MovesArgs;
pub use outage::OutageArgs;
pub use scale::ScaleArgs;
use table::{Better, Setup, TABLE, Workload};

mod links;
mod moves;
mod outage;
mod scale;
mod habits;
mod capacity;
mod quotas;
mod full_loads;
mod rounds;
mod cgroup;
mod plot;
mod message_costs;
mod fleet_table;
mod topics_table;
mod machine;
mod rabbitmq;
mod table;
mod disk;
mod access;
mod integrations;
mod cluster;
mod metrics;

/// Time that a broker has to accept clients after its start, and to stop.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `holdfast-chaos bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// Path of the holdfast binary, a release build [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    pub holdfast: Option<PathBuf>,
    /// Path of another holdfast binary to compare with, such as the build before a change
    #[arg(long)]
    pub baseline: Option<PathBuf>,
    /// Path of the mosquitto binary
    #[arg(long)]
    pub mosquitto: Option<PathBuf>,
    /// Path of rabbitmq-server; it runs the durable pairs at QoS 1 with quorum queues, and as a cluster too with --nodes
    #[arg(long)]
    pub rabbitmq: Option<PathBuf>,
    /// Path of the Kafka server tansu; without it the rows for Kafka stay empty
    #[arg(long)]
    pub tansu: Option<PathBuf>,
    /// Also compare with a cluster of this many holdfast nodes; connections are spread over them
    #[arg(long, value_parser = clap::value_parser!(u16).range(3..=7))]
    pub nodes: Option<u16>,
    /// Runs of each workload and broker
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Measured seconds of a steady workload
    #[arg(long, default_value_t = 8.0)]
    pub duration: f64,
    /// One short round with small numbers, for a first impression
    #[arg(long)]
    pub quick: bool,
    /// Fill payloads with random bytes, which the log cannot compress
    #[arg(long)]
    pub random_payload: bool,
    /// Only workloads whose name contains this
    #[arg(long, value_name = "TEXT")]
    pub only: Option<String>,
    /// Parent of the data directories, which are removed after each run
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Also write the figures of all rounds to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

struct TestedBroker {
    name: String,
    deployment: Deployment,
}

enum Deployment {
    /// One process.
    Single(broker::Launcher),
    /// Path of the `holdfast` binary, and the number of nodes of the cluster.
    Cluster(PathBuf, u16),
    /// Path of `rabbitmq-server`, and the number of nodes.
    RabbitMq(PathBuf, u16),
}

/// Results of one broker in one workload, one for each round: the figures, or the reason of the failure.
type Rounds = Vec<Result<Figures, String>>;

impl BenchArgs {
    /// Runs all workloads and returns a Markdown report.
    ///
    /// # Errors
    /// [`io::Error`] if there is no `holdfast` binary, or the machine cannot be described or `--json` not written. The caller
    /// prints it and exits with 1. A run that fails is counted in the report instead.
    pub fn run(&self) -> io::Result<String> {
        let brokers = self.brokers()?;
        let mut report = machine::describe(self, &brokers)?;
        header(&mut report, &brokers);
        let mut raw = Map::new();
        for workload in TABLE
            .iter()
            .chain(topics_table::TOPICS_TABLE)
            .chain(fleet_table::FLEET_TABLE)
            .filter(|w| self.only.as_ref().is_none_or(|o| w.name.contains(o)))
        {
            let results = self.compare(workload, &brokers);
            rows(&mut report, workload, &results);
            raw.insert(workload.name.to_owned(), json(&brokers, &results)?);
            if let Some(path) = &self.json {
                std::fs::write(path, serde_json::to_vec_pretty(&raw)?)?;
            }
        }
        Ok(report)
    }

    fn brokers(&self) -> io::Result<Vec<TestedBroker>> {
        let holdfast = find_holdfast(self.holdfast.as_deref())?;
        let mut builds = vec![("holdfast", holdfast)];
        builds.extend(self.baseline.clone().map(|path| ("baseline", path)));
        let mut brokers = Vec::new();
        for (name, path) in &builds {
            let deployment = Deployment::Single(broker::Launcher::Holdfast(path.clone()));
            brokers.push(TestedBroker { name: (*name).to_owned(), deployment });
        }
        if let Some(nodes) = self.nodes {
            for (name, path) in builds {
                let name = format!("{name}, {nodes} nodes");
                brokers.push(TestedBroker { name, deployment: Deployment::Cluster(path, nodes) });
            }
        }
        if let Some(path) = &self.mosquitto {
            brokers.push(TestedBroker {
                name: "mosquitto".to_owned(),
                deployment: Deployment::Single(broker::Launcher::Mosquitto(path.clone())),
            });
        }
        if let Some(path) = &self.rabbitmq {
            let deployment = Deployment::RabbitMq(path.clone(), 1);
            brokers.push(TestedBroker { name: "rabbitmq".to_owned(), deployment });
            if let Some(nodes) = self.nodes {
                let deployment = Deployment::RabbitMq(path.clone(), nodes);
                brokers.push(TestedBroker { name: format!("rabbitmq, {nodes} nodes"), deployment });
            }
        }
        Ok(brokers)
    }

    /// Whether this broker takes part in a workload.
    fn runs(&self, workload: &Workload, deployment: &Deployment) -> bool {
        match deployment {
            Deployment::Single(broker::Launcher::Holdfast(_)) => true,
            Deployment::Single(_) => !workload.setup.is_for_holdfast_alone(),
            // Rules, TLS and WebSocket cost the same there.
            Deployment::Cluster(..) => matches!(workload.setup, Setup::Default | Setup::SlowDisk { .. }),
            Deployment::RabbitMq(..) => {
                let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
                rabbitmq::is_comparable(workload, &self.load(workload, nowhere))
            }
        }
    }

    fn compare(&self, workload: &Workload, brokers: &[TestedBroker]) -> Vec<Rounds> {
        let mut results: Vec<Rounds> = brokers.iter().map(|_| Vec::new()).collect();
        if workload.setup.needs_kafka() && self.tansu.is_none() {
            return results;
        }
        for round in 1..=self.rounds() {
            let mut turns: Vec<_> = brokers.iter().zip(&mut results).collect();
            // A run inherits the dirty pages and the warm caches of the one before it.
            if round.is_multiple_of(2) {
                turns.reverse();
            }
            for (broker, rounds) in turns {
                if !self.runs(workload, &broker.deployment) {
                    continue;
                }
                let result = self.measure(workload, &broker.deployment).map_err(|error| error.to_string());
                let outcome = match &result {
                    Ok(figures) => figures.json(),
                    Err(error) => error.clone(),
                };
                eprintln!("{}, round {round}, {}: {outcome}", workload.name, broker.name);
                rounds.push(result);
            }
        }
        results
    }

    fn measure(&self, workload: &Workload, deployment: &Deployment) -> io::Result<Figures> {
        match deployment {
            Deployment::Single(broker::Launcher::Holdfast(path))
                if matches!(workload.setup, Setup::SlowDisk { .. }) =>
            {
                cluster::measure(self, workload, (path, 1))
            }
            Deployment::Single(launcher) => self.measure_one(workload, launcher),
            Deployment::Cluster(path, nodes) => cluster::measure(self, workload, (path, *nodes)),
            Deployment::RabbitMq(path, nodes) => rabbitmq::measure(self, workload, path, *nodes),
        }
    }

    /// Arguments of the load for one workload, without the processes that are measured.
    fn load(&self, workload: &Workload, address: SocketAddr) -> LoadArgs {
        let mut load = LoadArgs::new(workload.kind, address, 0);
        load.duration = if self.quick { self.duration.min(3.0) } else { self.duration };
        load.warmup = if self.quick { 1.0 } else { 2.0 };
        load.random_payload = self.random_payload;
        (workload.adjust)(&mut load, self.quick);
        load
    }

    fn measure_one(&self, workload: &Workload, launcher: &broker::Launcher) -> io::Result<Figures> {
        let mut instance = Instance::new(self.dir.as_deref())?;
        let mut load = self.load(workload, instance.address());
        match workload.setup {
            Setup::Default | Setup::Credentials | Setup::ChangedRoles | Setup::SlowDisk { .. } => {}
            Setup::Integration(setup) => return integrations::measure(self, workload, setup, launcher),
            Setup::SmallCaches => {
                instance.set_variable("HOLDFAST_MEMORY_MAX", "256MiB");
                instance.set_variable("HOLDFAST_STORAGE_TAIL_CACHE_AGE", "1s");
                // Otherwise the timing decides how much freed memory is still resident.
                instance.set_variable("MIMALLOC_PURGE_DELAY", "0");
            }
            Setup::Acl(acl) => instance.set_acl(acl)?,
            Setup::Listener(transport) => {
                load.port = instance.add_listener(transport)?.port();
                load.clients =
                    ClientArgs { transport, ca: Some(instance.authority()), ..ClientArgs::default() };
            }
        }
        let mut broker = launcher.start(&instance)?;
        broker.wait_until_ready(&instance, TIMEOUT)?;
        load.pid = vec![broker.pid()];
        let measured = match workload.setup {
            Setup::Credentials => {
                let count = if self.quick { 50_000 } else { 1_000_000 };
                access::import(&instance.api(), broker.pid(), count)
            }
            Setup::ChangedRoles => access::change_roles(&instance.api(), &load),
            _ if matches!(launcher, broker::Launcher::Holdfast(_)) => {
                cluster::with_window_commits(&load, &[instance.api()])
            }
            _ => load.measure(),
        };
        let mut figures = measured.map_err(|error| match broker.exited() {
            Ok(Some(status)) => {
                io::Error::other(format!("the broker ended ({status}): {}", instance.log_tail()))
            }
            _ => error,
        })?;
        if let broker::Launcher::Holdfast(_) = launcher
            && let Some(messages) = metrics::messages_per_sync(&instance.api())?
        {
            figures.set_round("messages_per_sync", messages);
        }
        broker.stop(TIMEOUT)?;
        Ok(figures)
    }

    fn rounds(&self) -> u32 {
        if self.quick { 1 } else { self.rounds }
    }
}

fn header(report: &mut String, brokers: &[TestedBroker]) {
    report.push_str("| workload | figure |");
    brokers.iter().for_each(|broker| *report += &format!(" {} |", broker.name));
    report.push_str(" ratio |\n|---|---|");
    brokers.iter().for_each(|_| report.push_str("---:|"));
    report.push_str("---:|\n");
}

/// Adds one table row for each figure. The ratio says how many times better the first broker is.
fn rows(report: &mut String, workload: &Workload, results: &[Rounds]) {
    for figure in workload.figures {
        let medians: Vec<Option<f64>> = results.iter().map(|rounds| median(rounds, figure.key)).collect();
        *report += &format!("| {} | {} |", workload.name, figure.label);
        for (median, rounds) in medians.iter().zip(results) {
            let failed = rounds.iter().filter(|round| round.is_err()).count();
            let mut cell = median.map(number).unwrap_or("-".to_owned());
            if failed > 0 {
                // Writing to a string does not fail.
                let _ = write!(cell, " ({failed} failed)");
            }
            *report += &format!(" {cell} |");
        }
        let ratio =
            match (medians.first().copied().flatten(), medians.get(1).copied().flatten(), figure.better) {
                (Some(first), Some(second), Better::Higher) if second > 0.0 => {
                    format!("{:.2}", first / second)
                }
                (Some(first), Some(second), Better::Lower) if first > 0.0 => format!("{:.2}", second / first),
                _ => "-".to_owned(),
            };
        *report += &format!(" {ratio} |\n");
    }
}

fn median(rounds: &Rounds, key: &str) -> Option<f64> {
    median_of(rounds.iter().flatten().filter_map(|figures| figures.get(key)).collect())
}

fn median_of(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        n if n % 2 == 1 => Some(values[middle]),
        _ => Some((values[middle - 1] + values[middle]) / 2.0),
    }
}

/// Formats a number: with thousands separators, or with up to two decimals below 100.
fn number(value: f64) -> String {
    if value.abs() < 100.0 {
        return format!("{:.*}", if value.fract() == 0.0 { 0 } else { 2 }, value);
    }
    let digits = format!("{:.0}", value.abs());
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    if value < 0.0 { format!("-{text}") } else { text }
}

fn json(brokers: &[TestedBroker], results: &[Rounds]) -> io::Result<Value> {
    let mut all = Map::new();
    for (broker, rounds) in brokers.iter().zip(results) {
        let rounds = rounds.iter().map(|round| match round {
            Ok(figures) => serde_json::from_str(&figures.json()),
            Err(error) => Ok(Value::from(error.as_str())),
        });
        all.insert(broker.name.clone(), Value::Array(rounds.collect::<Result<_, _>>()?));
    }
    Ok(Value::Object(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        let texts: Vec<String> = [0.0, 7.256, 99.0, 123.4, 1234567.8, -4096.0].map(number).into();
        assert_eq!(texts, ["0", "7.26", "99", "123", "1,234,568", "-4,096"]);
    }

    #[test]
    fn workload_names_are_unique_and_each_has_a_figure() {
        let mut names: Vec<_> = TABLE.iter().map(|workload| workload.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), TABLE.len());
        assert!(TABLE.iter().all(|workload| !workload.figures.is_empty()));
    }
}
