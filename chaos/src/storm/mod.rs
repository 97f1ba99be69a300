//! A storm over a real cluster: faults chosen by a seed while clients work, and a report.

mod run;
mod disk_logs;
mod crossings;
mod audit;
mod health;
mod work_queue;
mod republish;
mod watch;
mod schedule;
mod nemesis;
mod side_client;
mod api;
mod context;
mod args;

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

pub use args::StormArgs;

use self::nemesis::Nemesis;
use crate::cluster::{Cluster, ClusterConfig};
use crate::report::Report;
use holdfast_chaos_checkers::check;

/// Settings of a storm.
pub struct Storm {
    /// The cluster. Local processes are not started yet.
    pub cluster: Cluster,
    /// Seed of all random decisions.
    pub seed: u64,
    /// Length of the time with faults.
    pub duration: Duration,
    /// Messages per second of each publisher, at most.
    pub rate: u32,
    /// Time that the cluster has to serve all clients after the faults of a round have ended.
    pub recovery_timeout: Duration,
    /// Whether a work queue and a republish run beside the plain clients. Their checks wait minutes for a message that is lost.
    pub checks_features: bool,
    /// Faults to inject.
    nemeses: Vec<Nemesis>,
    /// Faults that were requested and cannot be injected, with the reasons.
    not_tried: Vec<(String, String)>,
    /// Whether such a fault is a failure: it was requested by name.
    strict: bool,
    /// Command that starts the same storm again.
    command: String,
    /// In the scenario `crossings`: the settings of the node that is restored at its end.
    restored_node: Option<ClusterConfig>,
}

impl Storm {
    /// Creates a storm with the named faults, or with all that are possible if `names` is empty.
    ///
    /// # Errors
    /// [`io::Error`] that lists the known faults, if a name is unknown. The caller prints it and exits with 1.
    pub fn new(cluster: Cluster, seed: u64, names: &[String]) -> io::Result<Storm> {
        Self::with_faults(cluster, seed, names, &nemesis::ALL)
    }

    /// As [`Storm::new`], with other faults to choose from.
    fn with_faults(cluster: Cluster, seed: u64, names: &[String], known: &[Nemesis]) -> io::Result<Storm> {
        let wanted = match names {
            [] => known.to_vec(),
            names => names.iter().map(|name| find_nemesis(name, known)).collect::<io::Result<Vec<_>>>()?,
        };
        let mut nemeses = Vec::new();
        let mut not_tried = Vec::new();
        for nemesis in wanted {
            match (nemesis.unavailable)(&cluster) {
                None => nemeses.push(nemesis),
                Some(why) => not_tried.push((nemesis.name.to_owned(), why)),
            }
        }
        Ok(Storm {
            cluster,
            seed,
            duration: Duration::from_secs(60),
            rate: 50,
            recovery_timeout: Duration::from_secs(30),
            checks_features: true,
            nemeses,
            not_tried,
            strict: !names.is_empty(),
            command: String::new(),
            restored_node: None,
        })
    }

    /// Runs the storm, and writes its progress to `progress`.
    ///
    /// # Errors
    /// [`io::Error`] if this machine cannot run the storm, or a node does not serve before it begins. The caller prints
    /// it and exits with 1. Failures during the storm are in the [`Outcome`] instead.
    pub fn run(mut self, progress: &mut dyn Write) -> io::Result<Outcome> {
        for (name, value) in audit::variables(self.seed) {
            self.cluster.set_variable(&name, &value);
            self.restored_node
                .iter_mut()
                .for_each(|config| config.environment.push((name.clone(), value.clone())));
        }
        let (report, history) = run::run(&self, progress)?;
        let evidence = if report.passed() { None } else { self.cluster.keep() };
        if let Some(evidence) = &evidence {
            let mut out = io::BufWriter::new(File::create(evidence.join("history.txt"))?);
            check::lines(&history).try_for_each(|line| writeln!(out, "{line}"))?;
            out.flush()?;
        }
        Ok(Outcome { report, evidence })
    }
}

/// Result of a storm.
pub struct Outcome {
    report: Report,
    /// Directory with data and logs of the nodes; kept only after a failure.
    pub evidence: Option<PathBuf>,
}

impl Outcome {
    /// Whether all promises were kept and nothing failed.
    pub fn passed(&self) -> bool {
        self.report.passed()
    }

    /// The report as text for the terminal.
    pub fn summary(&self) -> String {
        let mut text = self.report.summary();
        if let Some(evidence) = &self.evidence {
            text += &format!("  data and logs of the nodes and history.txt are in {}\n", evidence.display());
        }
        text
    }

    /// Number of violations of this promise.
    pub fn violations(&self, promise: &str) -> usize {
        self.report.violations(promise)
    }

    /// The report as JSON.
    pub fn json(&self) -> io::Result<String> {
        self.report.json()
    }

    /// The report as an HTML page without external files.
    pub fn page(&self) -> io::Result<String> {
        self.report.page()
    }
}

fn find_nemesis(name: &str, known: &[Nemesis]) -> io::Result<Nemesis> {
    known.iter().copied().find(|nemesis| nemesis.name == name).ok_or_else(|| {
        let line = |nemesis: &Nemesis| format!("\n  {:<16} {}", nemesis.name, nemesis.description);
        let lines: String = known.iter().map(line).collect();
        io::Error::other(format!("unknown fault `{name}`; known are{lines}"))
    })
}
