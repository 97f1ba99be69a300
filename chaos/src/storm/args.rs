//! Command line of a storm.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_chaos_net::endpoint::{ClientArgs, Endpoint};
use holdfast_chaos_net::seed::Seed;
use holdfast_node_cli::client::ApiArgs;

use super::nemesis::FILL_DISK;
use super::{Outcome, Storm, crossings, nemesis};
use crate::broker::find_holdfast;
use crate::cluster::{Cluster, ClusterConfig, Hooks};

/// Settings of the nodes: logs are compacted early, so that a node that was away for long needs a snapshot.
const SETTINGS: [(&str, &str); 2] = [("HOLDFAST_RETENTION_AGE", "1m"), ("HOLDFAST_RETENTION_BYTES", "1MiB")];
/// In the scenario `crossings`, one of this many seeds leaves retention and storage at their defaults.
const SEEDS_FOR_DEFAULTS: u64 = 4;

/// The clients and faults of a storm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// Publishers, subscribers, wills and shared subscriptions
    Standard,
    /// Also integrations, delayed messages, tenants and topic rules, an operator who changes them, and a restore
    Crossings,
}

/// Arguments of `holdfast-chaos storm`.
#[derive(Args, Debug)]
pub struct StormArgs {
    /// Path of the holdfast binary; nodes are started on this machine [default: the one beside holdfast-chaos, else on
    /// the PATH]
    #[arg(long, conflicts_with = "targets")]
    holdfast: Option<PathBuf>,
    /// Nodes to start; each group has three replicas, and a dead node is replaced after five seconds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    /// What the clients and the operator do; `crossings` needs nodes of its own, without --secured
    #[arg(long, value_enum, default_value = "standard")]
    scenario: Scenario,
    /// MQTT addresses of the nodes of a running cluster
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    targets: Vec<String>,
    /// HTTP addresses of the same nodes, in the same order: HOST:PORT or https://HOST:PORT
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',', requires = "targets")]
    http: Vec<String>,
    /// File with an API token of the cluster, with the role admin or operator
    #[arg(long, value_name = "FILE", requires = "http")]
    token_file: Option<PathBuf>,
    /// How the clients connect to the running cluster
    #[command(flatten)]
    clients: ClientArgs,
    /// Start the nodes with TLS, a user, rules for topics and an administrator
    #[arg(long, conflicts_with = "targets")]
    secured: bool,
    /// Let each node serve as if it had no replicas of partitions and session groups
    #[arg(long, conflicts_with = "targets")]
    ignore_local_replicas: bool,
    /// Command that kills a node; {node} is its number in --targets, from 1
    #[arg(long, value_name = "CMD", requires = "targets")]
    hook_kill: Option<String>,
    /// Command that starts the node again
    #[arg(long, value_name = "CMD", requires = "targets")]
    hook_start: Option<String>,
    /// Command that stops the node gracefully, and returns when it has exited
    #[arg(long, value_name = "CMD", requires = "targets")]
    hook_stop: Option<String>,
    /// Command that freezes the node
    #[arg(long, value_name = "CMD", requires = "targets")]
    hook_pause: Option<String>,
    /// Command that resumes the frozen node
    #[arg(long, value_name = "CMD", requires = "targets")]
    hook_resume: Option<String>,
    /// How long to inject faults: a number followed by s, m or h
    #[arg(long, default_value = "60s", value_parser = duration)]
    duration: Duration,
    /// Seed of the faults, and of what the clients do
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Names of faults, or `all` for every possible fault; see chaos/README.md
    #[arg(long, default_value = "all", value_name = "NAMES", value_delimiter = ',')]
    nemesis: Vec<String>,
    /// Maximum messages per second for each publisher
    #[arg(long, default_value_t = 50)]
    rate: u32,
    /// Longest time from the end of a fault until all clients are served again
    #[arg(long, default_value = "30s", value_parser = duration)]
    patience: Duration,
    /// Parent of the nodes' directories, which are removed at the end unless something failed
    #[arg(long)]
    dir: Option<PathBuf>,
    /// File of the HTML report; the JSON report is written beside it, with the extension .json
    #[arg(long, value_name = "FILE", default_value = "storm.html")]
    report: PathBuf,
}

impl StormArgs {
    /// Runs the storm and writes its reports. Progress goes to `progress`, the summary to `out`. Returns whether all
    /// promises were kept and nothing failed.
    ///
    /// # Errors
    /// [`io::Error`] if this machine cannot run the storm, or a report cannot be written. The caller prints it and
    /// exits with 1.
    pub fn run(&self, progress: &mut dyn Write, out: &mut dyn Write) -> io::Result<bool> {
        let outcome = self.storm()?.run(progress)?;
        self.write(&outcome)?;
        write!(out, "{}", outcome.summary())?;
        writeln!(out, "the report is in {}", self.report.display())?;
        Ok(outcome.passed())
    }

    fn storm(&self) -> io::Result<Storm> {
        let names: &[String] =
            if self.nemesis.iter().any(|name| name == "all") { &[] } else { &self.nemesis };
        let mut storm = match self.scenario {
            Scenario::Standard => Storm::new(self.cluster()?, self.seed, names)?,
            Scenario::Crossings => self.crossings(names)?,
        };
        (storm.duration, storm.rate, storm.recovery_timeout) = (self.duration, self.rate, self.patience);
        storm.command = self.rerun_command();
        Ok(storm)
    }

    fn crossings(&self, names: &[String]) -> io::Result<Storm> {
        if self.secured || !self.targets.is_empty() {
            return Err(io::Error::other(
                "--scenario crossings works neither with --targets nor with --secured",
            ));
        }
        let mut faults = nemesis::of_crossings();
        faults.retain(|fault| fault.name != FILL_DISK || !self.has_default_storage());
        let mut storm = Storm::with_faults(self.cluster()?, self.seed, names, &faults)?;
        let directory = storm.cluster.directory().map(PathBuf::from);
        storm.restored_node = Some(ClusterConfig { nodes: 1, spares: 0, directory, ..self.config()? });
        Ok(storm)
    }

    fn cluster(&self) -> io::Result<Cluster> {
        if !self.targets.is_empty() {
            if !self.http.is_empty() && self.http.len() != self.targets.len() {
                return Err(io::Error::other(
                    "--http needs as many addresses as --targets, in the same order",
                ));
            }
            let hooks = Hooks {
                kill: self.hook_kill.clone(),
                start: self.hook_start.clone(),
                stop: self.hook_stop.clone(),
                pause: self.hook_pause.clone(),
                resume: self.hook_resume.clone(),
            };
            return Cluster::external(&self.endpoints()?, &self.apis(), &hooks);
        }
        if !self.clients.words().is_empty() {
            return Err(io::Error::other(
                "--transport, --ca, --user and --password-file need --targets; --secured starts nodes with TLS and a user",
            ));
        }
        Cluster::local(&self.config()?, &mut Seed::new(!self.seed))
    }

    /// A disk of the default size cannot be filled.
    fn has_default_storage(&self) -> bool {
        self.scenario == Scenario::Crossings
            && self.seed % SEEDS_FOR_DEFAULTS == SEEDS_FOR_DEFAULTS - 1
            && !self.nemesis.iter().any(|name| name == FILL_DISK)
    }

    fn config(&self) -> io::Result<ClusterConfig> {
        let of_scenario = match self.scenario {
            Scenario::Standard => SETTINGS.to_vec(),
            Scenario::Crossings if self.has_default_storage() => crossings::SETTINGS.to_vec(),
            Scenario::Crossings => [&SETTINGS[..], &crossings::SETTINGS, &[crossings::SMALL_DISK]].concat(),
        };
        let mode = self.ignore_local_replicas.then_some(("HOLDFAST_IGNORE_LOCAL_REPLICAS", "1"));
        let replacement = (self.nodes > 3).then_some(("HOLDFAST_CLUSTER_REPLACE_AFTER", "5s"));
        let environment = of_scenario.into_iter().chain(mode).chain(replacement);
        Ok(ClusterConfig {
            binary: find_holdfast(self.holdfast.as_deref())?,
            nodes: usize::from(self.nodes),
            spares: usize::from(self.nodes > 1),
            directory: self.dir.clone(),
            environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            proxied: true,
            secured: self.secured,
        })
    }

    fn endpoints(&self) -> io::Result<Vec<Endpoint>> {
        let access = self.clients.access()?;
        let endpoint = |target: &String| {
            let split = target.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
            let target = split.ok_or_else(|| io::Error::other(format!("{target} is not HOST:PORT")))?;
            Endpoint::resolve(target, &access)
        };
        self.targets.iter().map(endpoint).collect()
    }

    fn apis(&self) -> Vec<ApiArgs> {
        let (ca, token_file) = (self.clients.ca.clone(), self.token_file.clone());
        let api = ApiArgs { ca, token_file, ..ApiArgs::default() };
        self.http.iter().map(|http| ApiArgs { http: http.clone(), ..api.clone() }).collect()
    }

    /// Command with all arguments that influence the storm.
    fn rerun_command(&self) -> String {
        let nodes = match &self.holdfast {
            Some(binary) => format!("--holdfast {} --nodes {}", binary.display(), self.nodes),
            None if self.targets.is_empty() => format!("--nodes {}", self.nodes),
            None => self.target_arguments(),
        };
        let nodes =
            if self.scenario == Scenario::Crossings { nodes + " --scenario crossings" } else { nodes };
        let nodes = if self.secured { nodes + " --secured" } else { nodes };
        let nodes = if self.ignore_local_replicas { nodes + " --ignore-local-replicas" } else { nodes };
        format!(
            "holdfast-chaos storm {nodes} --duration {}s --seed {} --nemesis {} --rate {} --patience {}s",
            self.duration.as_secs(),
            self.seed,
            self.nemesis.join(","),
            self.rate,
            self.patience.as_secs()
        )
    }

    /// Arguments for a cluster that runs elsewhere, quoted for the shell.
    fn target_arguments(&self) -> String {
        let mut words = format!("--targets {}", self.targets.join(","));
        if !self.http.is_empty() {
            words += &format!(" --http {}", self.http.join(","));
        }
        if let Some(path) = &self.token_file {
            words += &format!(" --token-file {}", path.display());
        }
        words += &self.clients.words();
        let hooks = [
            ("kill", &self.hook_kill),
            ("start", &self.hook_start),
            ("stop", &self.hook_stop),
            ("pause", &self.hook_pause),
            ("resume", &self.hook_resume),
        ];
        for (name, hook) in hooks {
            if let Some(hook) = hook {
                words += &format!(" --hook-{name} '{}'", hook.replace('\'', r"'\''"));
            }
        }
        words
    }

    fn write(&self, outcome: &Outcome) -> io::Result<()> {
        fs::write(&self.report, outcome.page()?)?;
        fs::write(self.report.with_extension("json"), outcome.json()?)
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let number: u64 = number.parse().map_err(|_| "expected a number and s, m or h".to_owned())?;
    let seconds = match unit {
        "" | "s" => number,
        "m" => number * 60,
        "h" => number * 3600,
        _ => return Err("expected a number and s, m or h".to_owned()),
    };
    Ok(Duration::from_secs(seconds))
}
