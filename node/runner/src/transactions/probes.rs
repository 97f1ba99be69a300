//! Decides about a transaction in which every row was refused: the fault may be the table's, or that of the messages.
//!
//! A probe writes a later message and rolls it back, so rows keep their order and are stored once.

use std::time::Duration;

use foldhash::HashSet;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::logged::for_target;
use holdfast_node_integration::settings::IntegrationSettings;
use tokio::time::Instant;

use super::transaction::{Claim, Evidence, Queued};
use crate::postgres::PostgresTarget;
use crate::postgres::table::Refusals;
use crate::refusal_streak::{RefusalStreak, fills_window};

/// Probes of one transaction.
const PROBES_MAX: usize = 256;

pub(super) enum Verdict {
    /// The refused messages are dead letters.
    GiveUp,
    /// A probe has succeeded. The table may just have been repaired, so they get a last attempt.
    TryAgain,
    /// All messages wait because of this failure.
    Wait(Failure),
}

pub(super) struct Prober<'a> {
    pub(super) target: &'a PostgresTarget,
    pub(super) settings: &'a IntegrationSettings,
    pub(super) streak: RefusalStreak,
}

impl Prober<'_> {
    /// Judges the refusals of the open transaction.
    pub(super) async fn judge(
        &mut self,
        claim: &Claim,
        queue: &mut [Queued],
        refusals: &Refusals,
        now: Duration,
    ) -> Result<Verdict, Failure> {
        let open: Vec<_> = refusals.iter().filter(|(at, failure)| queue[*at].may_wait(failure)).collect();
        let Some((last, _)) = open.last() else { return Ok(Verdict::GiveUp) };
        for (at, failure) in &open {
            self.count(&mut queue[*at], failure);
        }
        let is_held = open.iter().any(|(_, failure)| self.holds(failure));
        let end = Instant::now() + self.target.timeout() / 4;
        for at in candidates(queue, last + 1, is_held).into_iter().take_while(|_| Instant::now() < end) {
            let Some(failure) = self.probe(claim, &queue[at]).await? else {
                self.succeeded(queue);
                queue[..at].iter_mut().for_each(|queued| queued.evidence = Evidence::Overtaken);
                return Ok(Verdict::TryAgain);
            };
            self.count(&mut queue[at], &failure);
        }
        let Some((_, failure)) = open.iter().find(|(_, failure)| self.holds(failure)) else {
            return Ok(Verdict::GiveUp);
        };
        if self.streak.probe_at.is_none_or(|at| at <= now) {
            self.streak.schedule_round(&self.settings.schedule, now);
            let sizes = queue.iter().map(|queued| queued.message.record.len());
            let makes_room =
                failure.kind == FailureKind::Refused && self.streak.makes_room(&self.settings.schedule);
            if makes_room && fills_window(sizes, self.settings.window.into()) {
                return Ok(Verdict::GiveUp);
            }
        }
        Ok(Verdict::Wait(failure.clone()))
    }

    /// The table has taken a row, so earlier refusals say nothing about it any more.
    pub(super) fn succeeded(&mut self, queue: &mut [Queued]) {
        if std::mem::take(&mut self.streak).probe_at.is_some() {
            for queued in queue.iter_mut().filter(|queued| queued.evidence == Evidence::Refused) {
                queued.evidence = Evidence::Untried;
            }
        }
    }

    fn count(&mut self, queued: &mut Queued, failure: &Failure) {
        queued.evidence = Evidence::Refused;
        self.streak.count(failure, queued.publisher);
    }

    fn holds(&self, failure: &Failure) -> bool {
        failure.kind != FailureKind::Refused || self.streak.is_shared(failure)
    }

    /// The reason why the table would refuse a message.
    async fn probe(&self, claim: &Claim, queued: &Queued) -> Result<Option<Failure>, Failure> {
        let message = for_target(&queued.message);
        let rows = [Values::new(&message, &self.target.context)];
        claim.connection.execute("SAVEPOINT probe").await?;
        let refusal = match claim.table.write(&claim.connection, &self.target.format, &rows).await {
            Ok(mut refusals) => refusals.pop().map(|(_, failure)| failure),
            Err(failure) if failure.kind == FailureKind::Unavailable => return Err(failure),
            Err(failure) => Some(failure),
        };
        claim.connection.execute("ROLLBACK TO probe; RELEASE probe").await?;
        Ok(refusal)
    }
}

/// The messages to probe from `start` on: one of each publisher without a refusal, and if the queue is held, the others too.
fn candidates(queue: &[Queued], start: usize, is_held: bool) -> Vec<usize> {
    let refused = queue.iter().filter(|queued| queued.evidence == Evidence::Refused);
    let mut publishers: HashSet<_> = refused.map(|queued| queued.publisher).collect();
    let untried = (start..queue.len()).filter(|at| queue[*at].evidence == Evidence::Untried);
    let (mut chosen, others): (Vec<_>, Vec<_>) =
        untried.partition(|at| publishers.insert(queue[*at].publisher));
    if is_held {
        chosen.extend(others.into_iter().rev());
        if chosen.is_empty() {
            // A repair may help only the newer messages.
            chosen.extend((start..queue.len()).next_back());
        }
    }
    chosen.truncate(PROBES_MAX);
    chosen
}
