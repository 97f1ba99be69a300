//! Trials of the changes that give up messages. Each gives a new receiver a backlog, asks for the harm of a change, makes the change,
//! and lets the receiver return. What is missing then must be what was announced, and `trace` must agree with what has arrived.
//!
//! During the faults, one trial follows the other, with random changes. Afterwards each change is tried once more, with a receiver
//! that has unfinished messages. Those may move at any time while nodes fail, so no count of them would stay true.

mod trial;
mod session;
mod target;
mod changes;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;
use serde_json::json;

use self::changes::Change;
use self::target::Target;
use self::trial::{EXPIRING, Trial, Verdict};
use super::super::api;
use super::super::context::{StormContext, random_duration};
use super::super::side_client::is_running;
use super::world::lock;
use crate::wait::wait_until;
use crate::workload::recorder::Signals;

/// Attempts of a trial after the faults. One fails if a count takes too long on a busy machine.
const ATTEMPTS_MAX: usize = 3;

pub(super) struct Trials {
    target: Target,
    next_number: AtomicU64,
    /// The time at which the faults and the operator's other actions have ended.
    calm_since: OnceLock<Instant>,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    /// The trials that were judged.
    judged: BTreeMap<Change, u64>,
    /// The trials in which a request has failed, so that it is not known what the cluster has done.
    abandoned: u64,
    announced: usize,
    traces: usize,
    violations: Vec<String>,
}

impl Trials {
    pub(super) fn new(context: &StormContext<'_>) -> io::Result<Self> {
        let rule = json!({ "filter": format!("$cross/trial/+/b/{EXPIRING}"), "expiry": "1s" });
        api::change(context, "PUT access/topic_rules/trial", &rule)?;
        Ok(Self {
            target: Target::start()?,
            next_number: AtomicU64::new(1),
            calm_since: OnceLock::new(),
            results: Mutex::default(),
        })
    }

    /// Lets [`Trials::run`] go on to its last trials.
    pub(super) fn end_faults(&self) {
        self.calm_since.get_or_init(Instant::now);
    }

    pub(super) fn run(&self, context: &StormContext<'_>, mut seed: Seed) {
        let has_faults = || self.calm_since.get().is_none() && is_running(context);
        wait_until(Duration::from_secs(3_600), || Signals::on(&context.signals.publish) || !has_faults());
        let mut seeds = seed.branch();
        thread::scope(|scope| {
            // Its dead letters wait through all faults, while retention deletes the history around them.
            let of_letters = seeds.branch();
            scope.spawn(|| self.until_judged(context, Change::RetryDeadLetters, of_letters));
            while has_faults() {
                let change = Change::DRAWN[seed.below(Change::DRAWN.len() as u64) as usize];
                self.attempt(context, change, seed.branch()).ok();
                context.sleep(random_duration(&mut seed, 100, 1_000));
            }
            for change in Change::DRAWN.into_iter().chain([Change::RemoveWithDeadLetters]) {
                let seed = seeds.branch();
                scope.spawn(move || self.until_judged(context, change, seed));
            }
        });
    }

    /// Repeats a trial that is abandoned. After the faults that is a failure in the end.
    fn until_judged(&self, context: &StormContext<'_>, change: Change, mut seed: Seed) {
        let mut attempts = 0;
        while is_running(context) && !context.is_aborted() {
            attempts += usize::from(self.calm_since.get().is_some());
            match self.attempt(context, change, seed.branch()) {
                Ok(()) => return,
                Err(why) if attempts == ATTEMPTS_MAX => {
                    return self.results().violations.push(format!("{change:?} cannot be tried: {why}"));
                }
                Err(_) => context.sleep(Duration::from_secs(1)),
            }
        }
    }

    /// Fails with the reason for which the trial is abandoned.
    fn attempt(&self, context: &StormContext<'_>, change: Change, seed: Seed) -> io::Result<()> {
        let number = self.next_number.fetch_add(1, Ordering::SeqCst);
        let began = context.now().as_secs_f64();
        let verdict = Trial::new(context, &self.target, &self.calm_since, change, number, seed).run();
        let mut results = self.results();
        let Verdict { announced, traces, violations } = verdict.inspect_err(|_| results.abandoned += 1)?;
        *results.judged.entry(change).or_default() += 1;
        results.announced += announced;
        results.traces += traces;
        let named = |violation| format!("trial {number} of {change:?}, from {began:.1} s: {violation}");
        results.violations.extend(violations.into_iter().map(named));
        Ok(())
    }

    /// A summary, and the violations.
    pub(super) fn lines(&self) -> Vec<Result<String, String>> {
        let Results { judged, abandoned, announced, traces, violations } = &*self.results();
        let summary = format!(
            "trials: {} judged, of {} kinds of change, with {announced} announced messages and {traces} traces; {abandoned} abandoned",
            judged.values().sum::<u64>(),
            judged.len(),
        );
        let violations = violations.iter().map(|violation| Err(format!("books_balance: {violation}")));
        [Ok(summary)].into_iter().chain(violations).collect()
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        lock(&self.results)
    }
}
