//! Records what each node says of the health, and how long clients wait. `holdfast_chaos_checkers::health` judges it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, Scope};
use std::time::Duration;

use holdfast_chaos_checkers::health::{Finding, HealthRecord, Sample, Wait};
use serde_json::Value;

use super::context::StormContext;
use super::side_client::is_running;
use crate::wait::wait_until;
use crate::workload::recorder::{ProgressCheck, Signals};

/// Time between two samples of a node.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A node that takes longer gives no answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time in which the findings about outcomes have to end after the last delivery.
const HEAL_MAX: Duration = Duration::from_secs(30);

pub(super) struct HealthWatch<'a> {
    context: &'a StormContext<'a>,
    record: Mutex<HealthRecord>,
}

impl<'a> HealthWatch<'a> {
    pub(super) fn new(context: &'a StormContext<'a>) -> Self {
        Self { context, record: Mutex::default() }
    }

    fn record(&self) -> MutexGuard<'_, HealthRecord> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches until the storm ends. Each node has a thread, because a frozen one does not answer.
    pub(super) fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, steady: Vec<ProgressCheck>) {
        for node in 0..self.context.cluster.nodes().len() {
            scope.spawn(move || {
                while !wait_until(SAMPLE_INTERVAL, || !is_running(self.context)) {
                    if self.context.addresses.has(node as u16) {
                        self.sample(node);
                    }
                }
            });
        }
        scope.spawn(move || self.watch_clients(&steady));
    }

    /// Notes that a client was not served from `since` until now. `node` is the only one that it uses.
    pub(super) fn add_wait(&self, client: &str, node: Option<usize>, since: Duration) {
        // A shorter wait has no two samples.
        let time = since..self.context.now();
        if time.end.saturating_sub(time.start) > SAMPLE_INTERVAL {
            self.record().waits.push(Wait { client: client.to_owned(), node, time });
        }
    }

    /// Notes the waits of the clients that have work as long as there is traffic.
    fn watch_clients(&self, steady: &[ProgressCheck]) {
        let has_traffic = || Signals::on(&self.context.signals.publish) && is_running(self.context);
        while !has_traffic() && is_running(self.context) {
            thread::sleep(SAMPLE_INTERVAL / 10);
        }
        let mut served_at = vec![self.context.now(); steady.len()];
        loop {
            let is_over = !has_traffic();
            for (client, served_at) in steady.iter().zip(&mut served_at) {
                let last = client.last_progress.last();
                if last > *served_at || is_over {
                    self.add_wait(&client.name, None, std::mem::replace(served_at, last));
                }
            }
            if is_over {
                return;
            }
            thread::sleep(SAMPLE_INTERVAL / 10);
        }
    }

    fn sample(&self, node: usize) {
        let at = self.context.now();
        let response = self.context.node(node).request("GET /api/v1/health", REQUEST_TIMEOUT).ok();
        let findings =
            response.filter(|(status, _)| *status == 200).and_then(|(_, body)| parse_findings(&body));
        self.record().samples.push(Sample { node, at, findings });
    }

    /// Waits until the findings about outcomes have ended. The clients are still connected.
    ///
    /// # Errors
    /// Description of the finding that stays. The caller reports it.
    pub(super) fn settle(&self) -> Result<(), String> {
        let healed_at = self.context.now();
        let members = self.context.cluster.members();
        members.iter().for_each(|node| self.sample(*node));
        let check = || self.record().check_healed(&members, healed_at);
        wait_until(HEAL_MAX, || check().is_ok());
        check().map_err(|why| format!("health_is_true: {why}"))
    }

    /// Judges all that was recorded. Returns the summary, and each violation.
    pub(super) fn finish(&self) -> Vec<Result<String, String>> {
        let mut record = self.record();
        record.stalls = self.context.times_of("disk-stall");
        let violations = record.violations().into_iter().map(|why| Err(format!("health_is_true: {why}")));
        violations.chain([Ok(format!("health: {}", record.summary()))]).collect()
    }
}

fn parse_findings(body: &str) -> Option<Vec<Finding>> {
    let health: Value = serde_json::from_str(body).ok()?;
    let finding = |finding: &Value| {
        let text = |field: &str| finding[field].as_str().map(str::to_owned);
        Some(Finding {
            code: text("code")?,
            subject: text("subject")?,
            is_plain: finding["level"] == "plain",
        })
    };
    health["findings"].as_array()?.iter().map(finding).collect()
}
