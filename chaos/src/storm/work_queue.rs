//! A shared subscription with a policy, whose members crash on some jobs, hang on others and refuse a third kind.
//!
//! Its topics begin with `$`, so the other clients of a storm do not see them.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::jobs::JobLedger;
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet};
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_cli::client::ApiClient;
use serde_json::json;

use super::context::StormContext;
use super::side_client::{SILENCE_MAX, is_running, publish_once, stay_connected};
use crate::wait::wait_until;

const MEMBERS: u64 = 3;
const DISPATCHERS: u16 = 3;
/// Each has topics of its own, so some keys go on while others wait for a bad job.
const PRODUCERS: u64 = 2;
const JOB_INTERVAL: Duration = Duration::from_millis(100);
/// Topics of the jobs after the storm. There are enough for every dispatcher to get some.
const LATE_TOPICS: u64 = 128;
/// Time for the last jobs. A bad one may need two more attempts, each after the longest delay.
const SETTLE_MAX: Duration = Duration::from_secs(150);

/// What a member does with a job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reaction {
    Finish,
    Refuse,
    Crash,
    Hang,
}

impl Reaction {
    /// Only the first producer has even numbers, and so bad jobs.
    fn to(job: u64) -> Self {
        match job % 400 {
            10 | 210 => Self::Crash,
            30 => Self::Hang,
            rest if rest % 40 == 20 => Self::Refuse,
            _ => Self::Finish,
        }
    }
}

pub(super) struct WorkQueue<'a> {
    context: &'a StormContext<'a>,
    ledger: Mutex<JobLedger>,
    /// Subscribers that have got their first SUBACK.
    subscribed: AtomicU64,
    seed: u64,
}

impl<'a> WorkQueue<'a> {
    /// Sets the policy. `None`: the cluster is somebody else's, or of a release without policies.
    pub(super) fn new(context: &'a StormContext<'a>, seed: u64) -> io::Result<Option<Self>> {
        let node = context.node(0);
        let Some(api) = node.api().filter(|_| context.cluster.directory().is_some()) else { return Ok(None) };
        if node.request("GET /api/v1/shared_policies", context.recovery_timeout)?.0 == 404 {
            return Ok(None);
        }
        let strategy = SharedStrategy::NAMES[seed as usize % SharedStrategy::NAMES.len()];
        let policy = json!({ "ack_timeout": "1s", "attempts_max": 2, "strategy": strategy });
        let put = || ApiClient::new(api)?.put("/api/v1/shared_policies/jobs", &policy);
        // A new cluster may not have raised its feature level yet.
        if !wait_until(context.recovery_timeout, || put().is_ok()) {
            put().map_err(io::Error::other)?;
        }
        // Earlier releases refuse this, and so do the strategies that keep the order of a publisher. Then the first policy stays.
        let divided = json!({ "ack_timeout": "1s", "attempts_max": 2, "strategy": strategy, "dispatchers": DISPATCHERS });
        ApiClient::new(api).and_then(|client| client.put("/api/v1/shared_policies/jobs", &divided)).ok();
        Ok(Some(Self { context, ledger: Mutex::default(), subscribed: AtomicU64::new(0), seed }))
    }

    /// Starts its clients. They end with the other clients of the storm.
    pub(super) fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let mut seeds = Seed::new(self.seed);
        for number in 0..=MEMBERS {
            let seed = seeds.branch();
            let is_member = number < MEMBERS;
            let name = if is_member { format!("job-member-{number}") } else { "job-dead-letters".to_owned() };
            let mut is_subscribed = false;
            scope.spawn(move || {
                stay_connected(self.context, &name, seed, |client| {
                    self.consume(client, is_member, &mut is_subscribed)
                })
            });
        }
        for number in 0..PRODUCERS {
            let seed = seeds.branch();
            let mut job = number;
            scope.spawn(move || {
                stay_connected(self.context, &format!("job-producer-{number}"), seed, |client| {
                    self.produce(client, &mut job)
                })
            });
        }
    }

    /// Waits for the results of all jobs. Returns their numbers in words, or the violation.
    pub(super) fn settle(&self) -> Result<String, String> {
        wait_until(SETTLE_MAX, || self.ledger().unsettled().is_empty());
        let ledger = self.ledger();
        let letters = ledger.dead_letters.len();
        let good = ledger.dead_letters.iter().filter(|job| Reaction::to(**job) == Reaction::Finish).count();
        let summary = format!(
            "work queue: each of {} jobs is done or a dead letter ({letters} dead letters, {good} of good jobs)",
            ledger.acked.len()
        );
        ledger.violation().map_or(Ok(summary), Err)
    }

    fn ledger(&self) -> MutexGuard<'_, JobLedger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes one job at a time. Good ones go on after the storm, because attempts count only while other jobs of the same
    /// dispatcher succeed.
    fn produce(&self, client: &mut Client, job: &mut u64) -> io::Result<()> {
        while is_running(self.context) {
            thread::sleep(JOB_INTERVAL);
            let is_checked = self.context.signals.publish.load(Ordering::SeqCst);
            if self.subscribed.load(Ordering::SeqCst) <= MEMBERS || !is_checked && job.is_multiple_of(2) {
                continue;
            }
            *job += PRODUCERS;
            let topic = topic_of(*job, is_checked);
            if publish_once(client, &topic, &job.to_be_bytes())? && is_checked {
                self.ledger().acked.insert(*job);
            }
        }
        Ok(())
    }

    /// Works on jobs as a member, or collects the dead letters.
    fn consume(&self, client: &mut Client, is_member: bool, is_subscribed: &mut bool) -> io::Result<()> {
        let filter = if is_member { "$share/jobs/$jobs/#" } else { "$dead_letter_shared/jobs/#" };
        let mut out = Vec::new();
        wire::subscribe(&mut out, Level::V5, 1, &[(filter, 1)]);
        let mut reaction = Reaction::Finish;
        let mut pinged_at = Instant::now();
        while is_running(self.context) && reaction != Reaction::Crash && client.idle_time() < SILENCE_MAX {
            if pinged_at.elapsed() > SILENCE_MAX / 5 {
                pinged_at = Instant::now();
                wire::ping(&mut out);
            }
            client.send(&std::mem::take(&mut out))?;
            client.read(|packet| {
                match packet {
                    Packet::Suback { codes: [1], .. } if !*is_subscribed => {
                        *is_subscribed = true;
                        self.subscribed.fetch_add(1, Ordering::SeqCst);
                    }
                    Packet::Publish { packet_id, payload, .. } if reaction != Reaction::Hang => {
                        reaction = self.handle(payload, packet_id, is_member, &mut out);
                    }
                    _ => {}
                }
                reaction != Reaction::Crash
            })?;
        }
        Ok(())
    }

    fn handle(&self, payload: &[u8], packet_id: u16, is_member: bool, out: &mut Vec<u8>) -> Reaction {
        // A damaged job is missed by its number.
        let job = u64::from_be_bytes(payload.try_into().unwrap_or_default());
        let reaction = if is_member { Reaction::to(job) } else { Reaction::Finish };
        match reaction {
            Reaction::Finish => {
                let ledger = &mut *self.ledger();
                let results = if is_member { &mut ledger.done } else { &mut ledger.dead_letters };
                results.insert(job);
                wire::ack(out, Ack::Puback, packet_id);
            }
            Reaction::Refuse => {
                let [high, low] = packet_id.to_be_bytes();
                // PUBACK with Unspecified error.
                out.extend([0x40, 3, high, low, 0x80]);
            }
            Reaction::Crash | Reaction::Hang => {}
        }
        reaction
    }
}

fn topic_of(job: u64, is_checked: bool) -> String {
    if is_checked { format!("$jobs/{}", job % 14) } else { format!("$jobs/late/{}", job % LATE_TOPICS) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_node_base::routing::Routing;

    use super::*;

    #[test]
    fn good_jobs_after_the_storm_reach_every_dispatcher() {
        for partitions in 3..=64 {
            let routing = Routing::new(partitions, 8);
            let good_jobs = (1..LATE_TOPICS).step_by(PRODUCERS as usize);
            let dispatchers: BTreeSet<u16> =
                good_jobs.map(|job| routing.partition(&topic_of(job, false)).get() % DISPATCHERS).collect();
            assert_eq!(dispatchers.len(), usize::from(DISPATCHERS), "{partitions} partitions");
        }
    }
}
