//! Course of a storm: connect the clients, inject faults round by round, wait for all deliveries, check the history.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::check;
use holdfast_chaos_checkers::history::{Event, History};
use holdfast_chaos_net::seed::Seed;

use super::audit::{self, Past};
use super::context::{FaultLog, StormContext};
use super::crossings::Crossings;
use super::health::HealthWatch;
use super::nemesis::NEED_ETHERNET_MTU;
use super::republish::Republish;
use super::schedule::{Round, Schedule};
use super::watch::{self, NodeObservation};
use super::work_queue::WorkQueue;
use super::{Storm, disk_logs};
use crate::audit::Auditor;
use crate::cluster::Cluster;
use crate::report::{Report, RoundResult, StormRecord};
use crate::wait::wait_until;
use crate::workload::drain::{drain, read_retained};
use crate::workload::recorder::{ProgressCheck, Recorder, Signals};
use crate::workload::{ClientThread, clients};

/// Time that all clients have to connect and subscribe before the first fault.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Deliveries are complete when nothing has arrived for this long.
const QUIET: Duration = Duration::from_secs(3);
/// Time between two progress lines while faults last.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Time that a node has to stop at the end.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The messages of the other clients that the audit searches and replays.
const AUDITED_FILTER: &str = "plain/0/0";

/// State of a running storm.
struct StormRun<'a> {
    context: &'a StormContext<'a>,
    work_queue: Option<&'a WorkQueue<'a>>,
    republish: Option<&'a Republish<'a>>,
    crossings: Option<&'a Crossings>,
    /// `None`: the cluster is somebody else's, so neither its readers nor its health are checked.
    auditor: Option<&'a Auditor>,
    health: &'a HealthWatch<'a>,
    /// Number of clients that must be ready before the first fault.
    awaited: u64,
    progress_checks: Vec<ProgressCheck>,
    rounds: Vec<RoundResult>,
    /// What the audit and the check of the health have seen.
    checks: Vec<String>,
    failures: Vec<String>,
    progress: &'a mut dyn Write,
}

/// Runs a storm, from the start of the nodes to the report.
pub(super) fn run(storm: &Storm, progress: &mut dyn Write) -> io::Result<(Report, History)> {
    let mut seed = Seed::new(storm.seed);
    let (mut history, clients) = clients::for_storm(storm.seed, storm.rate, &mut seed);
    history.nodes = storm.cluster.founders() as u16;
    print(progress, &format!("{} nodes, seed {}: waiting until all serve", history.nodes, storm.seed))?;
    start_nodes(storm)?;
    let signals = Signals::new();
    let context = StormContext::new(&storm.cluster, &signals, storm.recovery_timeout);
    let awaited = clients.iter().filter(|client| client.is_awaited()).count() as u64;
    let work_queue = if storm.checks_features { WorkQueue::new(&context, storm.seed)? } else { None };
    let republish = if storm.checks_features { Republish::new(&context)? } else { None };
    let crossings =
        storm.restored_node.as_ref().map(|_| Crossings::new(&context, Seed::new(storm.seed))).transpose()?;
    let auditor =
        storm.cluster.directory().map(|_| audit::begin(&context)).transpose().map_err(io::Error::other)?;
    let health = HealthWatch::new(&context);
    let mut run = StormRun {
        context: &context,
        work_queue: work_queue.as_ref(),
        republish: republish.as_ref(),
        crossings: crossings.as_ref(),
        auditor: auditor.as_ref(),
        health: &health,
        awaited,
        progress_checks: Vec::new(),
        rounds: Vec::new(),
        checks: Vec::new(),
        failures: Vec::new(),
        progress,
    };
    run.report_not_tried(storm)?;
    let schedule = Schedule::new(storm.nemeses.clone(), seed.branch());
    let observed = run.run_clients(storm, clients, schedule, &mut history)?;
    let seconds = context.now().as_secs_f64();
    let rss_bytes_max = observed.iter().map(|observed| observed.rss_bytes_max).collect();
    run.audit(storm, &history)?;
    run.finish(storm, observed, &mut history)?;
    let StormRun { mut failures, rounds, checks, .. } = run;
    let FaultLog { events, spans } = context.into_log();
    history.events.extend(events);
    history.events.sort_by_key(|event| event.at);
    print(progress, &format!("checking {} events", history.events.len()))?;
    failures.extend(check::progress(&history).iter().map(ToString::to_string));
    let record = StormRecord {
        command: storm.command.clone(),
        seed: storm.seed,
        seconds,
        checks,
        failures,
        not_tried: storm.not_tried.clone(),
        rounds,
        spans: spans.iter().map(serde_json::to_value).collect::<Result<_, _>>()?,
        rss_bytes_max,
    };
    Ok((Report::new(record, &history), history))
}

/// Starts the nodes, and waits until all serve.
fn start_nodes(storm: &Storm) -> io::Result<()> {
    let needs_mtu = storm.nemeses.iter().any(|nemesis| NEED_ETHERNET_MTU.contains(&nemesis.name));
    if let Some(proxy) = storm.cluster.proxy().filter(|_| needs_mtu) {
        proxy.set_ethernet_mtu();
    }
    storm.cluster.start_all(storm.recovery_timeout)
}

/// Starts the threads of all clients.
fn start_clients<'scope>(
    scope: &'scope thread::Scope<'scope, '_>,
    context: &StormContext<'_>,
    clients: Vec<ClientThread>,
    progress_checks: &mut Vec<ProgressCheck>,
) -> Vec<thread::ScopedJoinHandle<'scope, Vec<Event>>> {
    let mut threads = Vec::new();
    for client in clients {
        let (addresses, recorder) = (context.addresses.clone(), Recorder::new(&context.signals));
        if client.must_progress() {
            progress_checks.push(ProgressCheck {
                name: client.name.clone(),
                last_progress: Arc::clone(&recorder.last_progress),
            });
        }
        threads.push(scope.spawn(move || client.work(&addresses, recorder)));
    }
    threads
}

impl StormRun<'_> {
    fn print(&mut self, words: &str) -> io::Result<()> {
        let now = self.context.now().as_secs_f64();
        print(self.progress, &format!("{now:7.1} s  {words}"))
    }

    /// Runs all clients and the rounds of faults. Adds the events of the clients to the history, and returns those of the nodes.
    fn run_clients(
        &mut self,
        storm: &Storm,
        clients: Vec<ClientThread>,
        schedule: Schedule,
        history: &mut History,
    ) -> io::Result<Vec<NodeObservation>> {
        let Self { context, work_queue, republish, crossings, auditor, health, .. } = *self;
        let mut recorder = Recorder::new(&context.signals);
        thread::scope(|scope| {
            let watch = |index| scope.spawn(move || watch::watch(context, index));
            let watchers: Vec<_> = (0..storm.cluster.nodes().len()).map(watch).collect();
            let threads = start_clients(scope, context, clients, &mut self.progress_checks);
            work_queue.iter().for_each(|queue| queue.start(scope));
            republish.iter().for_each(|republish| republish.start(scope, Seed::new(storm.seed)));
            if let Some(auditor) = auditor {
                audit::start(scope, context, auditor, health);
                health.start(scope, self.progress_checks.clone());
                crossings
                    .iter()
                    .for_each(|crossings| crossings.start(scope, context, auditor, storm.duration));
            }
            let ran = self.run_rounds(storm, schedule, &mut recorder);
            context.signals.stop.store(true, Ordering::SeqCst);
            history.events = threads.into_iter().flat_map(|thread| joined(thread.join())).collect();
            history.events.append(&mut recorder.events);
            let observed = watchers.into_iter().map(|watcher| joined(watcher.join())).collect();
            ran.map(|()| observed)
        })
    }

    /// Judges the health, and asks the readers of a cluster that has healed.
    fn audit(&mut self, storm: &Storm, history: &History) -> io::Result<()> {
        let Some(auditor) = self.auditor else { return Ok(()) };
        self.note_checks(self.health.finish())?;
        if self.context.is_aborted() {
            return Ok(());
        }
        auditor.record().add_history(history);
        let past = if self.crossings.is_some() { Past::Crossings } else { Past::Faults };
        self.note_checks(audit::finish(
            self.context,
            auditor,
            past,
            Some(AUDITED_FILTER),
            Seed::new(storm.seed),
        ))
    }

    /// As [`StormRun::note`], and keeps the summaries for the report.
    fn note_checks(&mut self, results: Vec<Result<String, String>>) -> io::Result<()> {
        self.checks.extend(results.iter().flatten().cloned());
        self.note(results)
    }

    fn report_not_tried(&mut self, storm: &Storm) -> io::Result<()> {
        for (name, why) in &storm.not_tried {
            print(self.progress, &format!("{name} cannot be injected: {why}"))?;
            if storm.strict {
                self.failures.push(format!("{name} was requested and cannot be injected: {why}"));
            }
        }
        Ok(())
    }

    /// Prints the results, and notes the violations.
    fn note(&mut self, results: impl IntoIterator<Item = Result<String, String>>) -> io::Result<()> {
        for result in results {
            match result {
                Ok(summary) => self.print(&summary)?,
                Err(violation) => {
                    self.print(&violation)?;
                    self.failures.push(violation);
                }
            }
        }
        Ok(())
    }

    /// Stops the nodes, adds what they know to the history, and tries the backup if there is one.
    fn finish(
        &mut self,
        storm: &Storm,
        observed: Vec<NodeObservation>,
        history: &mut History,
    ) -> io::Result<()> {
        history.incomplete = self.context.is_aborted();
        self.failures.extend(view_failures(&observed));
        history.events.extend(observed.into_iter().flat_map(|observed| observed.events));
        if storm.cluster.directory().is_some() {
            print(self.progress, "stopping the nodes and reading their logs")?;
        }
        collect_logs(&storm.cluster, self.context.now(), history, &mut self.failures);
        if let Some((crossings, config)) = self.crossings.zip(storm.restored_node.as_ref())
            && !self.context.is_aborted()
        {
            self.print("restoring the backup")?;
            self.note_checks(crossings.restore(
                config,
                self.context.signals.start,
                storm.recovery_timeout,
            )?)?;
        }
        Ok(())
    }

    /// Waits for the clients, runs the rounds, and waits for all deliveries.
    fn run_rounds(
        &mut self,
        storm: &Storm,
        mut schedule: Schedule,
        recorder: &mut Recorder,
    ) -> io::Result<()> {
        let signals = Arc::clone(&self.context.signals);
        let expected = self.awaited;
        if !wait_until(CONNECT_TIMEOUT, || signals.ready_clients.load(Ordering::SeqCst) >= expected) {
            let here = signals.ready_clients.load(Ordering::SeqCst);
            self.failures
                .push(format!("only {here} of {expected} clients could connect before the first fault"));
            self.context.abort();
            return Ok(());
        }
        self.note(self.crossings.map(|crossings| Ok(crossings.description())))?;
        signals.publish.store(true, Ordering::SeqCst);
        signals.may_leave.store(true, Ordering::SeqCst);
        let end = Instant::now() + storm.duration;
        while Instant::now() < end && !self.context.is_aborted() {
            match schedule.next() {
                Some(round) => self.run_round(&round)?,
                None => self.context.sleep(end - Instant::now()),
            }
        }
        self.print("no more faults: waiting for all deliveries")?;
        if !self.context.is_aborted() {
            self.note_checks(self.crossings.map(Crossings::finish_actions).unwrap_or_default())?;
            self.failures.extend(drain(&signals, QUIET));
            self.note(self.work_queue.map(WorkQueue::settle))?;
            self.note(self.republish.map(Republish::settle))?;
            self.note(self.crossings.map(|crossings| crossings.settle(self.context)).unwrap_or_default())?;
            for node in self.context.cluster.members() {
                let address = self.context.node(node).mqtt();
                self.failures.extend(read_retained(address, recorder).err());
            }
            self.failures.extend(self.auditor.and_then(|_| self.health.settle().err()));
        }
        Ok(())
    }

    /// Injects the faults of one round, and waits until all clients are served again.
    fn run_round(&mut self, round: &Round) -> io::Result<()> {
        let names: Vec<&str> = round.nemeses.iter().map(|nemesis| nemesis.name).collect();
        let names = names.join(" + ");
        let from = self.context.now();
        self.print(&format!("{names}, {:.1} s", round.duration.as_secs_f64()))?;
        self.inject(round)?;
        let healed = self.context.now();
        let mut result =
            RoundResult { names, from: from.as_secs_f64(), healed: healed.as_secs_f64(), recovered: None };
        if !self.context.is_aborted() {
            match self.recover(healed) {
                Ok(took) => result.recovered = Some((healed + took).as_secs_f64()),
                Err(why) => {
                    self.failures.push(format!("after {}: {why}", result.names));
                    self.context.abort();
                }
            }
        }
        let line = match result.recovered {
            Some(at) => {
                format!("all clients are served, {:.1} s after the end of the faults", at - result.healed)
            }
            None => self.failures.last().cloned().unwrap_or_default(),
        };
        self.rounds.push(result);
        self.print(&line)?;
        self.context.sleep(round.pause);
        self.check_nodes();
        Ok(())
    }

    /// Injects faults in parallel, and prints progress meanwhile.
    fn inject(&mut self, round: &Round) -> io::Result<()> {
        let (context, duration) = (self.context, round.duration);
        let mut seed = round.seed.clone();
        context.is_single_fault.store(round.nemeses.len() == 1, Ordering::Relaxed);
        thread::scope(|scope| {
            let injections: Vec<_> = round
                .nemeses
                .iter()
                .map(|nemesis| {
                    let (inject, mut seed) = (nemesis.inject, seed.branch());
                    (nemesis.name, scope.spawn(move || inject(context, &mut seed, duration)))
                })
                .collect();
            let mut printed = Instant::now();
            while injections.iter().any(|(_, inject)| !inject.is_finished()) {
                self.check_nodes();
                if printed.elapsed() > PROGRESS_INTERVAL {
                    printed = Instant::now();
                    self.print(&self.counts())?;
                }
                thread::sleep(Duration::from_millis(20));
            }
            for (name, inject) in injections {
                if let Err(error) = joined(inject.join()) {
                    self.failures.push(format!("{name}: {error}"));
                    context.abort();
                }
            }
            Ok(())
        })
    }

    fn counts(&self) -> String {
        let of = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let Signals { sent, acked, delivered, .. } = &*self.context.signals;
        format!("{} sent, {} acknowledged, {} delivered so far", of(sent), of(acked), of(delivered))
    }

    /// Reports nodes that have ended by themselves.
    fn check_nodes(&mut self) {
        for (index, node) in self.context.cluster.nodes().iter().enumerate() {
            if let Some(status) = node.unexpected_exit() {
                let log = node.log_tail();
                let node = index + 1;
                self.failures.push(format!("node {node} ended by itself ({status}); end of its log:\n{log}"));
                self.context.abort();
            }
        }
    }

    /// Waits until all nodes serve, and all steady clients have made progress. Returns the time since the end of the
    /// faults.
    fn recover(&mut self, healed: Duration) -> Result<Duration, String> {
        let recovery_timeout = self.context.recovery_timeout;
        self.context.cluster.start_all(recovery_timeout).map_err(|error| error.to_string())?;
        let idle = || self.progress_checks.iter().filter(|client| client.last_progress.last() < healed);
        if wait_until(recovery_timeout.saturating_sub(self.context.now() - healed), || {
            idle().next().is_none()
        }) {
            return Ok(self.context.now() - healed);
        }
        let names: Vec<&str> = idle().map(|client| client.name.as_str()).collect();
        Err(format!(
            "{recovery_timeout:?} after the end of the faults there was no progress of {}",
            names.join(", ")
        ))
    }
}

/// A failure for each node that never returned a valid view.
fn view_failures(observed: &[NodeObservation]) -> impl Iterator<Item = String> {
    (1..).zip(observed).filter_map(|(node, observed)| {
        let why = observed.view_error.as_ref()?;
        Some(format!("node {node} never returned a valid state of the cluster: {why}"))
    })
}

/// Stops the nodes and reads their logs from disk.
fn collect_logs(cluster: &Cluster, at: Duration, history: &mut History, failures: &mut Vec<String>) {
    for (index, node) in cluster.nodes().iter().enumerate() {
        let number = index + 1;
        if node.binary().is_some() {
            failures.extend(
                node.stop(STOP_TIMEOUT)
                    .err()
                    .map(|error| format!("node {number} did not stop properly: {error}")),
            );
        }
        for data in node.data_directories() {
            match disk_logs::read(&data, index as u16, at) {
                Ok(events) => history.events.extend(events),
                Err(error) => failures.push(format!("the log of node {number} cannot be read: {error}")),
            }
        }
    }
}

fn print(progress: &mut dyn Write, words: &str) -> io::Result<()> {
    writeln!(progress, "{words}")
}

fn joined<T>(result: thread::Result<T>) -> T {
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
