//! The scenario `crossings`: many features have unfinished work at once, while an operator acts and nodes fail.
//!
//! At the end the books must balance and every node must accept messages. The same then holds for a node that is restored from a
//! backup which was made under traffic.

mod backup;
mod trials;
mod operator;
mod consumers;
mod sources;
mod world;
mod parts;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;
use serde_json::Value;

use self::backup::Backup;
use self::operator::Operator;
use self::parts::HOOK;
use self::trials::Trials;
use self::world::World;
use super::api;
use super::audit::{self, Past};
use super::context::{StormContext, random_duration};
use super::side_client::{HEAL_MAX, is_running, wait_until_all_accept};
use crate::audit::Auditor;
use crate::cluster::{Cluster, ClusterConfig};
use crate::wait::wait_until;
use crate::workload::recorder::Signals;

/// Settings of the nodes, beside those of every storm.
pub(super) const SETTINGS: [(&str, &str); 2] =
    [("HOLDFAST_ALLOW_ANONYMOUS", "true"), ("HOLDFAST_INTEGRATIONS_TARGETS_ALLOWED", "127.0.0.1")];
/// The limit that `fill-disk` reaches.
pub(super) const SMALL_DISK: (&str, &str) = ("HOLDFAST_STORAGE_BYTES_MAX", "96MiB");
/// Reshapes of one storm. One that the faults do not allow until their end is left out.
const RESHAPES: usize = 2;
/// Pause after a backup that has failed.
const BACKUP_RETRY: Duration = Duration::from_secs(5);
/// Length of the new traffic of the restored node.
const RESTORED_TRAFFIC: Duration = Duration::from_secs(5);

pub(super) struct Crossings {
    world: World,
    trials: Trials,
    seed: Seed,
    /// Tells the operator that the faults are over.
    is_ending: AtomicBool,
    /// Reshapes that have begun.
    reshapes: AtomicUsize,
    /// Set when the operator has finished: the number of actions, and the backup.
    operator_result: Mutex<Option<io::Result<(u64, Backup)>>>,
}

impl Crossings {
    pub(super) fn new(context: &StormContext<'_>, mut seed: Seed) -> io::Result<Self> {
        let world = World::create(context, &mut seed)?;
        Ok(Self {
            world,
            trials: Trials::new(context)?,
            seed,
            is_ending: AtomicBool::new(false),
            reshapes: AtomicUsize::new(0),
            operator_result: Mutex::default(),
        })
    }

    /// The parts that the seed has turned on, in words.
    pub(super) fn description(&self) -> String {
        let names: Vec<&str> = self.world.parts.iter().map(|part| part.name).collect();
        format!("crossings of {}", names.join(", "))
    }

    /// Starts the clients, and the operator, who makes a backup at a random time within `duration`.
    pub(super) fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        context: &'scope StormContext<'_>,
        auditor: &'scope Auditor,
        duration: Duration,
    ) {
        self.start_clients(scope, context);
        scope.spawn(move || {
            let result = thread::scope(|scope| {
                scope.spawn(|| self.trials.run(context, self.seed.clone().branch().branch()));
                let result = self.operate(context, auditor, duration);
                self.world.are_sources_paused.store(true, Ordering::SeqCst);
                self.trials.end_faults();
                result
            });
            self.world.are_sources_paused.store(false, Ordering::SeqCst);
            *self.operator_result.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
        });
    }

    fn start_clients<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        context: &'scope StormContext<'_>,
    ) {
        let mut seeds = self.seed.clone();
        for part in &self.world.parts {
            let seed = seeds.branch();
            scope.spawn(move || sources::run(&self.world, context, part, seed));
            for consumer in part.consumers {
                let seed = seeds.branch();
                scope.spawn(move || consumers::run(&self.world, context, part, consumer, seed));
            }
        }
    }

    fn operate(
        &self,
        context: &StormContext<'_>,
        auditor: &Auditor,
        duration: Duration,
    ) -> io::Result<(u64, Backup)> {
        let has_traffic = || self.world.have_all_subscribed() && Signals::on(&context.signals.publish);
        if !wait_until(HEAL_MAX, || has_traffic() || !is_running(context)) {
            return Err(io::Error::other("not all consumers could subscribe"));
        }
        let mut operator =
            Operator { world: &self.world, context, seed: Seed::new(!self.seed.clone().bits()) };
        let mut backup_at =
            Instant::now() + random_duration(&mut operator.seed, 0, duration.as_millis() as u64);
        let mut reshape_times = [(); RESHAPES]
            .map(|()| Instant::now() + random_duration(&mut operator.seed, 0, duration.as_millis() as u64))
            .to_vec();
        reshape_times.sort_unstable_by_key(|time| std::cmp::Reverse(*time));
        let mut backup = None;
        let mut actions = 0;
        while !self.is_ending.load(Ordering::SeqCst) && is_running(context) {
            if backup.is_none() && Instant::now() > backup_at {
                backup = backup::take(&self.world, context, auditor).ok();
                backup_at = Instant::now() + BACKUP_RETRY;
            }
            if reshape_times.last().is_some_and(|time| Instant::now() > *time) && operator.reshape() {
                reshape_times.pop();
                self.reshapes.fetch_add(1, Ordering::SeqCst);
            }
            actions += u64::from(operator.act()?);
            thread::sleep(random_duration(&mut operator.seed, 10, 100));
        }
        wait_for_reshape(context)?;
        // Without faults it has to succeed.
        Ok((actions, backup.map_or_else(|| backup::take(&self.world, context, auditor), Ok)?))
    }

    /// Lets the operator and the trials finish while the clients still publish. Returns lines as [`Crossings::settle`] does.
    pub(super) fn finish_actions(&self) -> Vec<Result<String, String>> {
        self.is_ending.store(true, Ordering::SeqCst);
        let mut lines = vec![self.wait_for_operator()];
        lines.extend(self.trials.lines());
        lines
    }

    /// Returns a summary, or the action that has failed.
    fn wait_for_operator(&self) -> Result<String, String> {
        loop {
            match &*self.operator_result.lock().unwrap_or_else(PoisonError::into_inner) {
                Some(Ok((actions, _))) => {
                    let reshapes = self.reshapes.load(Ordering::SeqCst);
                    return Ok(format!(
                        "the operator has acted {actions} times, and begun {reshapes} reshapes"
                    ));
                }
                Some(Err(error)) => return Err(format!("operator: {error}")),
                None => {}
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits for all that is owed. Returns a line for each account, as a summary or as a violation.
    pub(super) fn settle(&self, context: &StormContext<'_>) -> Vec<Result<String, String>> {
        let mut lines: Vec<_> =
            wait_until_all_accept(context).err().map(|error| Err(error.to_string())).into_iter().collect();
        wait_until(HEAL_MAX, || {
            self.world.books().accounts.values().all(|account| account.is_settled_below(u64::MAX))
        });
        let status = api::change(context, &format!("GET integrations/{HOOK}/status"), &Value::Null);
        let delivered = status.ok().and_then(|status| status["messages"]["delivered"].as_u64()).unwrap_or(0);
        let books = self.world.books();
        if delivered > books.accepted_requests {
            let accepted = books.accepted_requests;
            lines.push(Err(format!(
                "books_balance: {delivered} requests count as delivered, and {accepted} have arrived"
            )));
        }
        for (name, account) in &books.accounts {
            let violations = account.violations();
            if violations.is_empty() {
                lines.push(Ok(format!("{name}: {}", account.summary())));
            }
            lines.extend(
                violations.iter().map(|violation| Err(format!("books_balance: {name}: {violation}"))),
            );
        }
        lines
    }

    /// Starts one node on the backup, and lets the clients work with it. Returns lines as [`Crossings::settle`] does. The
    /// directory of the node stays if there is a violation. `start` is that of the storm.
    pub(super) fn restore(
        &self,
        config: &ClusterConfig,
        start: Instant,
        timeout: Duration,
    ) -> io::Result<Vec<Result<String, String>>> {
        let result = self.operator_result.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(Ok((_, backup))) = result else { return Ok(Vec::new()) };
        *self.world.books() = backup.books;
        let mut cluster = Cluster::local(config, &mut self.seed.clone())?;
        cluster.nodes()[0].restore(&backup.directory)?;
        let context = StormContext::new(&cluster, &Signals::since(start), timeout);
        let mut lines = self.run_restored(&context).unwrap_or_else(|error| vec![Err(error.to_string())]);
        if lines.iter().all(Result::is_ok) {
            lines.extend(audit::finish(&context, &backup.auditor, Past::Restore, None, self.seed.clone()));
        }
        if lines.iter().any(Result::is_err) {
            cluster.keep();
        }
        let prefixed = |line: String| format!("after the restore: {line}");
        Ok(lines.into_iter().map(|line| line.map(prefixed).map_err(prefixed)).collect())
    }

    fn run_restored(&self, context: &StormContext<'_>) -> io::Result<Vec<Result<String, String>>> {
        context.cluster.start_all(context.recovery_timeout)?;
        let signals = &context.signals;
        // A restore pauses them, and the backup may be from a time in which the operator had.
        api::on_all_integrations(context, "resume")?;
        Ok(thread::scope(|scope| {
            self.start_clients(scope, context);
            // New messages are owed only if the node accepts them. `settle` reports one that does not.
            wait_until_all_accept(context).ok();
            signals.publish.store(true, Ordering::SeqCst);
            thread::sleep(RESTORED_TRAFFIC);
            signals.publish.store(false, Ordering::SeqCst);
            let lines = self.settle(context);
            signals.stop.store(true, Ordering::SeqCst);
            lines
        }))
    }
}

/// Waits until no reshape is under way and all nodes serve. The last one may have begun just before the end of the faults.
fn wait_for_reshape(context: &StormContext<'_>) -> io::Result<()> {
    let has_finished = |node: usize| {
        let Ok((200, text)) = api::send(context, node, "GET cluster", &Value::Null) else { return false };
        serde_json::from_str::<Value>(&text).is_ok_and(|cluster| cluster["reshape"].is_null())
    };
    let have_all_finished = || context.cluster.members().into_iter().all(has_finished);
    if !wait_until(HEAL_MAX, || context.is_aborted() || have_all_finished()) {
        return Err(io::Error::other("a reshape does not end"));
    }
    wait_until_all_accept(context)
}
