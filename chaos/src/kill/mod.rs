//! Kill test: a broker is killed again and again under load, then its promises are checked.
//!
//! Publishers and subscribers with durable sessions work all the time and reconnect by themselves. The broker gets
//! SIGKILL at random times, sometimes within milliseconds of its start, and is started again on the same directory and
//! port. At the end all messages are delivered, and `check` reads the history.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::broker::{Instance, Launcher};
use crate::verdict::{self, PromiseResult};
use holdfast_chaos_checkers::history::{EventKind, History};

mod run;

/// Settings of a kill test.
#[derive(Clone, Debug)]
pub struct KillTest {
    /// Program that is tested.
    pub launcher: Launcher,
    /// Number of kills. With 0 the broker runs for one round, while clients still connect and disconnect.
    pub rounds: u32,
    /// Seed of the random times at which the broker is killed and clients disconnect.
    pub seed: u64,
    /// Longest time between two kills, or length of the test if there are none.
    pub round: Duration,
    /// Messages per second of each publisher, at most.
    pub rate: u32,
    /// Parent of the broker's directory; default: the system's temporary directory.
    pub directory: Option<PathBuf>,
    /// Time that the broker has to accept clients after each start.
    pub start_timeout: Duration,
}

/// Result of a kill test.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// Seed of the test.
    pub seed: u64,
    /// Number of kills.
    pub kills: u32,
    /// Number of kills before the broker accepted clients.
    pub kills_while_starting: u32,
    /// Length of the test, in seconds.
    pub seconds: f64,
    /// Longest time from a start to the first CONNACK, in seconds.
    pub slowest_start_seconds: f64,
    /// Number of connections of durable clients.
    pub connections: u64,
    /// Number of messages sent.
    pub sent: u64,
    /// Number of messages acknowledged.
    pub acked: u64,
    /// Number of messages delivered.
    pub delivered: u64,
    /// Result of each promise.
    pub promises: Vec<PromiseResult>,
    /// Other failures: a broker that did not start again, clients that did not finish.
    pub failures: Vec<String>,
    /// Directory with the broker's data and the history; kept only after a failure.
    pub evidence: Option<PathBuf>,
}

impl KillTest {
    /// Runs the test and checks the history.
    ///
    /// # Errors
    /// [`io::Error`] if this machine cannot run the test. The caller prints it and exits with 1. Failures of the broker
    /// are in the verdict instead.
    pub fn run(&self) -> io::Result<Verdict> {
        let start = Instant::now();
        let instance = Instance::new(self.directory.as_deref())?;
        let (history, stats) = run::run(self, &instance)?;
        let mut verdict = evaluate(&history);
        verdict.seed = self.seed;
        verdict.kills_while_starting = stats.kills_while_starting;
        verdict.slowest_start_seconds = stats.slowest_start.as_secs_f64();
        verdict.failures = stats.failures;
        verdict.seconds = start.elapsed().as_secs_f64();
        if !verdict.passed() {
            verdict.evidence = Some(self.keep_evidence(instance, &history)?);
        }
        Ok(verdict)
    }

    /// Keeps the broker's directory and writes the history into it, one event per line.
    fn keep_evidence(&self, instance: Instance, history: &History) -> io::Result<PathBuf> {
        let directory = instance.keep();
        let mut out = io::BufWriter::new(File::create(directory.join("history.txt"))?);
        for event in &history.events {
            writeln!(out, "{:.6} {:?}", event.at.as_secs_f64(), event.kind)?;
        }
        out.flush()?;
        Ok(directory)
    }
}

impl Verdict {
    /// Whether all promises were kept and nothing failed.
    pub fn passed(&self) -> bool {
        self.failures.is_empty() && self.promises.iter().all(|promise| promise.violations == 0)
    }

    /// The verdict as text for the terminal.
    pub fn summary(&self) -> String {
        let mut text = format!(
            "{} kills ({} before the broker accepted clients) in {:.1} s, seed {}, slowest start {:.2} s\n\
             {} connections, {} messages sent, {} acknowledged, {} deliveries\n",
            self.kills,
            self.kills_while_starting,
            self.seconds,
            self.seed,
            self.slowest_start_seconds,
            self.connections,
            self.sent,
            self.acked,
            self.delivered
        );
        text += &verdict::lines(&self.promises);
        for failure in &self.failures {
            text += &format!("  FAILED: {failure}\n");
        }
        if let Some(evidence) = &self.evidence {
            text += &format!("  data, broker.log and history.txt are in {}\n", evidence.display());
        }
        text += if self.passed() { "every promise was kept\n" } else { "promises were broken\n" };
        text
    }
}

fn evaluate(history: &History) -> Verdict {
    let count =
        |wanted: fn(&EventKind) -> bool| history.events.iter().filter(|e| wanted(&e.kind)).count() as u64;
    Verdict {
        seed: 0,
        kills: count(|kind| matches!(kind, EventKind::Killed(_))) as u32,
        kills_while_starting: 0,
        seconds: 0.0,
        slowest_start_seconds: 0.0,
        connections: count(|kind| matches!(kind, EventKind::Connected { .. })),
        sent: count(|kind| matches!(kind, EventKind::Sent(_))),
        acked: count(|kind| matches!(kind, EventKind::Acked(_))),
        delivered: count(|kind| matches!(kind, EventKind::Delivered { .. })),
        promises: verdict::evaluate(history),
        failures: Vec::new(),
        evidence: None,
    }
}
