//! Connects to the database, cuts the queue into transactions, and tries again after a failure.
//!
//! Dead letters are stored before the COMMIT that passes their messages.

use std::ops::ControlFlow;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_node_base::housekeeping;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_integration::batch::check_may_send;
use holdfast_node_integration::dead_letter::DeadLetter;
use holdfast_node_integration::failure::{Failure, FailureKind, Steps};
use holdfast_node_integration::settings::{DeadLetterAction, ScheduleSettings};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::time::sleep;

use super::confirmed::Confirmed;
use super::probes::{Prober, Verdict};
use super::transaction::{Claim, Evidence, Prepared, Queued, RowWriter};
use crate::postgres::PostgresTarget;
use crate::postgres::table::{Refusals, Table};
use crate::refusal_streak::RefusalStreak;
use crate::run::Run;

/// Time between two looks at positions and columns. Behind a pooler a failover does not close the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Dead letters that wait for the log together.
const PUBLISHES_MAX: usize = 256;

/// The result of a transaction, for the session.
pub(super) struct Progress {
    pub(super) confirmed: Confirmed,
    pub(super) packet_ids: Vec<u16>,
    /// Size of their records.
    pub(super) bytes: usize,
}

/// Why a transaction was rolled back.
enum Halt {
    /// The first message is a dead letter, and those stop the integration.
    Stop(Failure),
    /// The table seems to take no message.
    Wait(Failure),
}

pub(super) struct Writer<'a> {
    run: &'a Run,
    target: &'a PostgresTarget,
    limits: ScheduleSettings,
    rows: RowWriter<'a>,
    prober: Prober<'a>,
    confirmed: Confirmed,
    arrivals: UnboundedReceiver<Vec<Queued>>,
    queue: Vec<Queued>,
    progress: UnboundedSender<Progress>,
    /// Failures since the last commit.
    failures: u32,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        run: &'a Run,
        target: &'a PostgresTarget,
        confirmed: Confirmed,
        arrivals: UnboundedReceiver<Vec<Queued>>,
        progress: UnboundedSender<Progress>,
    ) -> Self {
        Self {
            run,
            target,
            limits: run.assignment.settings.schedule,
            rows: RowWriter::new(target),
            prober: Prober { target, settings: &run.assignment.settings, streak: RefusalStreak::default() },
            confirmed,
            arrivals,
            queue: Vec::new(),
            progress,
            failures: 0,
        }
    }

    /// Writes until the run is stopped or must rewind.
    pub(super) async fn run(mut self) {
        while let Err(failure) = self.connect_and_write().await
            && self.run.may_send()
        {
            self.failures = self.failures.saturating_add(1);
            let delay = self
                .limits
                .retry_delay(self.failures, self.run.assignment.publisher ^ u64::from(self.failures));
            self.run.record_failure(&failure);
            self.run.set_waiting(&failure, Some(self.run.now() + delay));
            if tokio::time::timeout(delay, self.run.stopped()).await.is_ok() {
                return;
            }
        }
    }

    async fn connect_and_write(&mut self) -> Result<(), Failure> {
        let mut checked_at = self.run.now();
        let mut claim =
            self.claim().await.inspect_err(|failure| self.count_request(Some(failure), checked_at))?;
        if self.confirmed.rewind_to(&claim.offsets) {
            self.run.record_failure(&Failure::unavailable(
                "the database has lost commits; their messages are written again",
            ));
            self.finish(0);
            return Ok(());
        }
        loop {
            if self.queue.is_empty() {
                self.succeeded();
            }
            let count = self.next_batch(&mut claim).await;
            check_may_send(&|| self.run.may_send())?;
            let now = self.run.now();
            if now >= checked_at + housekeeping::period(CHECK_INTERVAL) || claim.connection.client.is_closed()
            {
                checked_at = now;
                claim.table = Table::describe(&claim.connection, &self.target.format).await?;
                if let Some(tables) = self.target.positions() {
                    tables.verify(&claim.connection, &claim.offsets).await?;
                }
            }
            if count > 0 {
                let result = self.commit(&mut claim, count).await;
                let failure = match &result {
                    Err(failure) | Ok(Some(Halt::Wait(failure))) => Some(failure),
                    Ok(_) => None,
                };
                self.count_request(failure, now);
                match result? {
                    Some(Halt::Stop(refusal)) => self.stop(&refusal).await,
                    Some(Halt::Wait(refusal)) => self.wait(&refusal).await,
                    None => {}
                }
            }
        }
    }

    async fn stop(&self, refusal: &Failure) {
        let position = self.queue[0].position;
        self.run.record_failure(refusal);
        self.run.set_held(position.partition, position.offset, refusal);
        self.run.stopped().await;
    }

    /// Waits for the next round of probes. A message that was not tried yet waits only for `retry.delay`.
    async fn wait(&mut self, refusal: &Failure) {
        let streak = &self.prober.streak;
        self.run.record_failure(refusal);
        let unknown = (refusal.kind != FailureKind::Refused).then(|| refusal.clone());
        if let Some(finding) = unknown.or_else(|| streak.finding(refusal)) {
            self.failures = 1;
            self.run.set_waiting(&finding, streak.probe_at);
        }
        let until_round = streak.probe_at.unwrap_or_default().saturating_sub(self.run.now());
        let untried = async {
            sleep(self.limits.delay).await;
            let is_untried = |queued: &Queued| queued.evidence == Evidence::Untried;
            if !self.queue.iter().any(is_untried) {
                self.queue.extend(self.arrivals.recv().await.unwrap_or_default());
            }
        };
        tokio::select! {
            () = untried => {}
            () = sleep(until_round) => {}
            () = self.run.stopped() => {}
        }
    }

    async fn claim(&self) -> Result<Claim, Failure> {
        let (connection, table) = self.target.connect(&mut Steps::default()).await?;
        check_may_send(&|| self.run.may_send())?;
        let offsets = match self.target.positions() {
            Some(tables) => tables.claim(&connection, &self.confirmed.generations()).await?,
            None => Vec::new(),
        };
        Ok(Claim { connection, table, offsets })
    }

    /// Waits until a batch or a check is due. Returns the number of messages for the batch.
    async fn next_batch(&mut self, claim: &mut Claim) -> usize {
        let (check_at, mut due, mut count, mut bytes) =
            (self.run.now() + housekeeping::period(CHECK_INTERVAL), None, 0, 0);
        loop {
            while let Some(queued) = self.queue.get(count) {
                bytes += queued.message.record.len();
                if bytes > self.limits.bytes_max {
                    return count.max(1);
                }
                count += 1;
                if count == self.limits.messages_max {
                    return count;
                }
            }
            if let Ok(messages) = self.arrivals.try_recv() {
                self.queue.extend(messages);
                continue;
            }
            let now = self.run.now();
            let until = if count == 0 { check_at } else { *due.get_or_insert(now + self.limits.wait) };
            if now >= until {
                return count;
            }
            tokio::select! {
                Some(messages) = self.arrivals.recv() => self.queue.extend(messages),
                () = sleep(until - now) => {}
                () = claim.connection.closed() => return 0,
                () = self.run.stopped() => return 0,
            }
        }
    }

    /// Commits up to `count` messages. Returns the reason if it commits none.
    async fn commit(&mut self, claim: &mut Claim, mut count: usize) -> Result<Option<Halt>, Failure> {
        let (now, status) = (self.run.now(), &self.run.assignment.status);
        for queued in self.queue[..count]
            .iter_mut()
            .filter(|queued| queued.result.is_none() && queued.expires_at.is_some_and(|at| at <= now))
        {
            status.count(*queued.result.insert(MessageResult::Expired), 1);
        }
        let open = self.queue[..count].iter().enumerate().filter(|(_, queued)| queued.result.is_none());
        let unmet: Refusals =
            open.filter_map(|(at, queued)| Some((at, queued.condition_failure.clone()?))).collect();
        match unmet.first().filter(|_| self.limits.dead_letter == DeadLetterAction::Stop) {
            Some((0, failure)) => return Ok(Some(Halt::Stop(failure.clone()))),
            Some((at, _)) => count = *at,
            None => self.give_up(unmet).await,
        }
        if self.prober.streak.probe_at.is_some() {
            // One message shows whether the table is repaired.
            let first = self.queue[..count].iter().position(|queued| queued.result.is_none());
            count = first.map_or(count, |first| first + 1);
        }
        let Prepared { count, repeats, refusals, last_written, offsets } =
            match self.prepare(claim, count).await? {
                ControlFlow::Continue(prepared) => prepared,
                ControlFlow::Break(halt) => return Ok(Some(halt)),
            };
        self.give_up(refusals).await;
        check_may_send(&|| self.run.may_send())?;
        claim.connection.execute("COMMIT").await?;
        claim.offsets = offsets;
        let delivered =
            self.queue[..count].iter().filter(|queued| queued.result.is_none()).count() - repeats.len();
        status.count(MessageResult::Delivered, delivered as u64);
        status.count(MessageResult::Skipped, repeats.len() as u64);
        self.finish(count);
        if last_written.is_some() {
            self.prober.succeeded(&mut self.queue);
        }
        if self.prober.streak.probe_at.is_none() {
            self.succeeded();
        }
        Ok(None)
    }

    /// Writes a transaction whose refusals are all dead letters.
    async fn prepare(
        &mut self,
        claim: &mut Claim,
        mut count: usize,
    ) -> Result<ControlFlow<Halt, Prepared>, Failure> {
        loop {
            let prepared = self.rows.prepare(claim, &self.queue[..count], &self.confirmed).await?;
            let Some((at, refusal)) = prepared.refusals.first() else {
                return Ok(ControlFlow::Continue(prepared));
            };
            // A column may have got another type.
            let table = Table::describe(&claim.connection, &self.target.format).await?;
            let mut halt = None;
            if table != claim.table {
                claim.table = table;
            } else {
                let stops = self.limits.dead_letter == DeadLetterAction::Stop;
                match self.judge(claim, &prepared).await? {
                    Verdict::GiveUp if !stops => return Ok(ControlFlow::Continue(prepared)),
                    Verdict::GiveUp if *at == 0 => halt = Some(Halt::Stop(refusal.clone())),
                    Verdict::GiveUp => count = *at,
                    Verdict::TryAgain => {}
                    Verdict::Wait(failure) => halt = Some(Halt::Wait(failure)),
                }
            }
            claim.connection.execute("ROLLBACK").await?;
            if let Some(halt) = halt {
                return Ok(ControlFlow::Break(halt));
            }
        }
    }

    async fn judge(&mut self, claim: &Claim, prepared: &Prepared) -> Result<Verdict, Failure> {
        if prepared.last_written.is_some() {
            return Ok(Verdict::GiveUp);
        }
        while let Ok(messages) = self.arrivals.try_recv() {
            self.queue.extend(messages);
        }
        self.prober.judge(claim, &mut self.queue, &prepared.refusals, self.run.now()).await
    }

    async fn give_up(&mut self, refusals: Refusals) {
        for some in refusals.chunks(PUBLISHES_MAX) {
            let mut letters = Vec::new();
            for (at, failure) in some {
                let queued = &mut self.queue[*at];
                queued.result = Some(MessageResult::DeadLetter);
                self.run.record_failure(failure);
                letters.push(self.run.dead_letter(DeadLetter {
                    message: queued.message.clone(),
                    failure: failure.clone(),
                    attempts: queued.condition_failure.is_none().into(),
                }));
            }
            join_all(letters).await;
        }
    }

    fn finish(&mut self, count: usize) {
        let (mut packet_ids, mut bytes) = (Vec::with_capacity(count), 0);
        for queued in self.queue.drain(..count) {
            if !queued.is_retained {
                self.confirmed.add(queued.position);
            }
            packet_ids.push(queued.packet_id);
            bytes += queued.message.record.len();
        }
        // The relay outlives the writer.
        let _ = self.progress.send(Progress { confirmed: self.confirmed.clone(), packet_ids, bytes });
    }

    fn succeeded(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            self.run.clear_waiting();
        }
    }

    fn count_request(&self, failure: Option<&Failure>, began: Duration) {
        self.run.assignment.status.request(failure.map(|failure| failure.kind), self.run.now() - began);
    }
}
