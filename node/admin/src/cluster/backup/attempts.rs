//! The attempts of a backup since the last complete one. They are one stored setting, so all nodes know them, also after a restart.
//!
//! A command that is killed cannot report that. So it holds a lease while it runs, and an attempt whose lease has expired counts as failed.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AccessKind, AccessOp, BACKUP_ATTEMPTS};
use serde::{Deserialize, Serialize};

use crate::auth::changes::document_change;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time after its last renewal from which an attempt counts as failed. It outlasts an election, and a request to a silent node.
const LEASE_MS: u64 = 30_000;
/// Entries of each list. The oldest makes room.
const ENTRIES_MAX: usize = 16;
/// Tries of a change while other nodes change the setting too.
const TRIES_MAX: usize = 8;

/// The stored setting. Its times are stamps of group time, so a jump of the clock expires nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attempts {
    /// A backup contains its own attempt. A cluster that is restored from it has another id, and begins anew.
    cluster_id: String,
    /// The last renewal of each attempt that has reported no end, by id.
    renewed_at: BTreeMap<String, u64>,
    /// Ids of the attempts that ended last. A late renewal must not revive one, and a repeated report must not count twice.
    ended: Vec<String>,
    /// Failures, without the expired attempts of `renewed_at`.
    failures: u64,
    failed_at: u64,
    /// The time at which a node first had each `backup.schedule`. Nodes differ during a rolling restart.
    declared_at: BTreeMap<String, u64>,
}

/// The attempts that have failed since the last complete backup.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failures {
    pub(super) count: u64,
    /// Stamp of the last one.
    pub(super) last_at: u64,
    /// Whether the last one has reported its cause, or has only fallen silent.
    pub(super) is_last_reported: bool,
}

impl Attempts {
    /// Begins the attempt, or extends its lease.
    pub(super) fn renew(&mut self, id: &str, now: u64) {
        if self.has_ended(id) {
            return;
        }
        self.renewed_at.insert(id.to_owned(), now);
        // An attempt that still runs returns with its next renewal.
        if remove_excess(&mut self.renewed_at).is_some_and(|renewed_at| is_expired(renewed_at, now)) {
            self.failures += 1;
        }
    }

    /// Records the end of an attempt. The command of an earlier release has no `id`.
    pub(super) fn end(&mut self, id: Option<&str>, is_complete: bool, now: u64) {
        if let Some(id) = id {
            if self.has_ended(id) {
                return;
            }
            self.renewed_at.remove(id);
            self.ended.insert(0, id.to_owned());
            self.ended.truncate(ENTRIES_MAX);
        }
        if is_complete {
            // Also an attempt that was killed just now is made up for. One that still runs returns with its next renewal.
            self.renewed_at.clear();
            self.failures = 0;
            self.failed_at = 0;
        } else {
            self.failures += 1;
            self.failed_at = now;
        }
    }

    pub(super) fn failures(&self, now: u64) -> Option<Failures> {
        let expired = self.renewed_at.values().copied().filter(|renewed_at| is_expired(*renewed_at, now));
        let count = self.failures + expired.clone().count() as u64;
        let last_at = expired.fold(self.failed_at, u64::max);
        (count > 0).then_some(Failures { count, last_at, is_last_reported: last_at == self.failed_at })
    }

    /// Notes from when on a schedule counts, so that a restart does not postpone its first backup.
    pub(super) fn declare(&mut self, schedule: &str, now: u64) {
        self.declared_at.entry(schedule.to_owned()).or_insert(now);
        remove_excess(&mut self.declared_at);
    }

    pub(super) fn declared_at(&self, schedule: &str) -> Option<u64> {
        self.declared_at.get(schedule).copied()
    }

    fn has_ended(&self, id: &str) -> bool {
        self.ended.iter().any(|ended| ended == id)
    }

    fn of_document(document: &str, cluster_id: &str) -> Self {
        let stored = serde_json::from_str::<Self>(document).ok().filter(|one| one.cluster_id == cluster_id);
        stored.unwrap_or_else(|| Self { cluster_id: cluster_id.to_owned(), ..Self::default() })
    }
}

fn is_expired(renewed_at: u64, now: u64) -> bool {
    now.saturating_sub(renewed_at) > LEASE_MS
}

/// Removes the oldest entry of a list that is too long, and returns its time.
fn remove_excess(times: &mut BTreeMap<String, u64>) -> Option<u64> {
    if times.len() <= ENTRIES_MAX {
        return None;
    }
    let oldest = times.iter().min_by_key(|(_, time)| **time)?.0.clone();
    times.remove(&oldest)
}

/// The version of the row, and its attempts.
pub(super) async fn read(api: &ApiState, cluster_id: &str) -> Result<(u64, Attempts), Problem> {
    let row = api.row(AccessKind::Setting, BACKUP_ATTEMPTS).await?;
    let attempts = Attempts::of_document(row.as_ref().map_or("", |row| &row.document), cluster_id);
    Ok((row.map_or(0, |row| row.version), attempts))
}

/// Stores what `change` makes of the attempts, without an audit record. The caller has checked the feature level.
pub(super) async fn update(api: &ApiState, change: impl Fn(&mut Attempts)) -> Result<(), Problem> {
    let cluster_id = api.ask(|reply| Query::Cluster { reply }).await?.cluster_id;
    for _ in 0..TRIES_MAX {
        let (version, mut attempts) = read(api, &cluster_id).await?;
        change(&mut attempts);
        let row = document_change(AccessKind::Setting, BACKUP_ATTEMPTS, &attempts).expecting(Some(version));
        let op = AccessOp { changes: vec![row], ..AccessOp::default() };
        // A renewal must not wait for a node that is down.
        let answer = api.ask(|reply| Query::ChangeAccess { op, confirm: false, reply }).await?;
        match answer.map_err(Problem::from) {
            Err(problem) if problem.status() == StatusCode::PRECONDITION_FAILED => {}
            result => return result.map(drop),
        }
    }
    Err(Problem::unavailable("too many backups report at once; send the request again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(attempts: &Attempts, now: u64) -> u64 {
        attempts.failures(now).map_or(0, |failures| failures.count)
    }

    #[test]
    fn a_silent_attempt_has_failed_until_one_is_complete() {
        let mut attempts = Attempts::default();
        attempts.renew("killed", 1_000);
        attempts.renew("killed", 6_000);
        assert_eq!(attempts.failures(6_000 + LEASE_MS), None);
        let silent = Failures { count: 1, last_at: 6_000, is_last_reported: false };
        assert_eq!(attempts.failures(6_001 + LEASE_MS), Some(silent));

        attempts.renew("next", 90_000);
        assert_eq!(count(&attempts, 90_000), 1, "a beginning is no success");
        attempts.end(Some("next"), false, 91_000);
        let reported = Failures { count: 2, last_at: 91_000, is_last_reported: true };
        assert_eq!(attempts.failures(900_000), Some(reported));

        attempts.renew("killed just now", 900_000);
        attempts.end(None, true, 901_000);
        assert_eq!(attempts.failures(u64::MAX), None);
    }

    #[test]
    fn a_late_renewal_and_a_repeated_report_change_nothing() {
        let mut attempts = Attempts::default();
        attempts.end(Some("good"), true, 1);
        attempts.renew("good", 2);
        assert_eq!(count(&attempts, u64::MAX), 0);
        attempts.end(Some("bad"), false, 3);
        attempts.end(Some("bad"), false, 4);
        attempts.end(Some("good"), true, 5);
        assert_eq!(count(&attempts, u64::MAX), 1);
    }

    #[test]
    fn a_year_of_killed_attempts_is_counted_in_a_row_of_bounded_size() {
        let mut attempts = Attempts::default();
        for night in 0..365 {
            attempts.renew(&night.to_string(), night * 86_400_000);
        }
        assert_eq!(count(&attempts, u64::MAX), 365);
        assert_eq!(attempts.renewed_at.len(), ENTRIES_MAX);
    }

    #[test]
    fn a_restored_cluster_inherits_no_attempt_and_a_restart_postpones_no_schedule() {
        let mut attempts = Attempts::of_document("", "old");
        attempts.renew("own", 1);
        attempts.declare("@daily", 1);
        attempts.declare("@daily", 2);
        let document = serde_json::to_string(&attempts).unwrap();
        assert_eq!(Attempts::of_document(&document, "old").declared_at("@daily"), Some(1));
        let restored = Attempts::of_document(&document, "new");
        assert_eq!((count(&restored, u64::MAX), restored.declared_at("@daily")), (0, None));
    }
}
