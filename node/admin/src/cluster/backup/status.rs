//! Whether backups arrive: the findings and the metrics about failed and missed ones.
//!
//! The schedule is a setting of the node, and not of the job. So a job that never starts, or that has a wrong token, is missed too.

use std::sync::Arc;

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{duration, number};
use holdfast_node_base::cluster_time::{date_of, group_time, stamp_of};
use holdfast_node_base::metrics::set_backup_status;
use holdfast_node_config::Schedule;
use holdfast_node_state::access::{AccessKind, LAST_BACKUP};
use serde::{Deserialize, Serialize};

use super::attempts::{self, Attempts, Failures};
use crate::context::state::ApiState;
use crate::findings::FindingCode;
use crate::http::problem::Problem;

/// A backup may be late by half of the wait for its run, and at most by this. It covers the change to winter time.
const GRACE_MAX_MS: u64 = 2 * 3_600_000;

const SILENT_ADVICE: &str =
    "Its command was killed, hangs, or has lost the cluster. Read its output, and run the backup again.";

/// The stored setting about the last complete backup.
#[derive(Serialize, Deserialize)]
pub(super) struct LastBackup {
    /// Its end, ms since 1970.
    pub(super) date: u64,
}

/// The backups of a cluster at one moment.
pub(crate) struct BackupStatus<'a> {
    now: u64,
    failures: Option<Failures>,
    expected: Option<ExpectedBackup<'a>>,
}

/// The next backup of a schedule. Its times are stamps.
struct ExpectedBackup<'a> {
    schedule: &'a Schedule,
    /// The end of the last complete backup, or the declaration of the schedule if that is later.
    since: u64,
    due_at: u64,
}

impl<'a> BackupStatus<'a> {
    /// # Errors
    /// [`Problem`] if the broker does not answer, or this node has no state of the meta group.
    pub(crate) async fn read(api: &'a ApiState, cluster_id: &str) -> Result<Self, Problem> {
        let (_, attempts) = attempts::read(api, cluster_id).await?;
        let expected = expected_backup(api, &attempts).await?;
        let now = group_time();
        Ok(Self { now, failures: attempts.failures(now), expected })
    }

    /// The cause of a failure is not in its finding: viewers read the health, and only administrators the audit log.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let age = |stamp: u64| duration(self.now.saturating_sub(stamp) / 1_000);
        let failed = self.failures.as_ref().map(|Failures { count, last_at, is_last_reported }| {
            let what = if *is_last_reported { "failed" } else { "stopped reporting" };
            let mut detail = format!("The last backup {what} {} ago.", age(*last_at));
            if *count > 1 {
                detail += &format!(" {} attempts in a row have failed.", number(*count));
            }
            let advice = if *is_last_reported { FindingCode::BackupFailed.advice() } else { SILENT_ADVICE };
            FindingCode::BackupFailed.with_advice("", detail, advice)
        });
        let missed = self.expected.as_ref().filter(|expected| self.now > expected.due_at).map(|expected| {
            let schedule = expected.schedule.text();
            let detail = format!(
                "No backup was completed for {}, although backup.schedule is \"{schedule}\".",
                age(expected.since)
            );
            FindingCode::BackupMissed.finding("", detail)
        });
        failed.into_iter().chain(missed).collect()
    }
}

async fn expected_backup<'a>(
    api: &'a ApiState,
    attempts: &Attempts,
) -> Result<Option<ExpectedBackup<'a>>, Problem> {
    let Some(schedule) = own_schedule(api) else { return Ok(None) };
    let Some(declared_at) = attempts.declared_at(schedule.text()) else { return Ok(None) };
    let last = api.document::<LastBackup>(AccessKind::Setting, LAST_BACKUP).await?;
    let since = last.map_or(declared_at, |last| declared_at.max(stamp_of(last.date)));
    let due_at = schedule.longest_wait(date_of(since)).map(|wait| since + wait + GRACE_MAX_MS.min(wait / 2));
    Ok(due_at.map(|due_at| ExpectedBackup { schedule, since, due_at }))
}

fn own_schedule(api: &ApiState) -> Option<&Schedule> {
    api.node.get().ok()?.config.backup_schedule.as_ref()
}

/// Shows the status in the metrics, and declares the schedule. The sampler repeats this each second.
pub(crate) async fn sample(api: Arc<ApiState>, cluster_id: String) -> Result<(), Problem> {
    let BackupStatus { failures, expected, .. } = BackupStatus::read(&api, &cluster_id).await?;
    let due_seconds = expected.map_or(0, |expected| date_of(expected.due_at) / 1_000);
    set_backup_status(failures.map_or(0, |failures| failures.count), due_seconds);
    declare_schedule(&api, &cluster_id).await
}

/// Stores the schedule of this node, unless the cluster knows it.
async fn declare_schedule(api: &ApiState, cluster_id: &str) -> Result<(), Problem> {
    let Some(schedule) = own_schedule(api).map(Schedule::text) else { return Ok(()) };
    if attempts::read(api, cluster_id).await?.1.declared_at(schedule).is_some() {
        return Ok(());
    }
    attempts::update(api, |attempts| attempts.declare(schedule, group_time())).await
}
